"""The .deb in a fresh Debian: installed, upgraded, removed, purged."""

from __future__ import annotations

import os
import pathlib
import shlex

import pytest

from machines import PACKAGES, Network, Podman, run, until

SETTINGS = "etc/ringlane/ringlane.toml"


@pytest.fixture(scope="module")
def debian(tmp_path_factory: pytest.TempPathFactory) -> pathlib.Path:
    """The root of a system with no more than systemd and the package's dependencies."""
    root = tmp_path_factory.mktemp("debian") / "root"
    run("mmdebstrap", "--quiet", "--variant=required", "--include=systemd,ca-certificates", "stable", root)
    return root


def version_before(package: pathlib.Path, directory: pathlib.Path) -> pathlib.Path:
    """The same package with an older number, and without what is not in it yet."""
    tree, file = directory / "tree", directory / "before.deb"
    run("dpkg-deb", "--raw-extract", package, tree)
    control = tree / "DEBIAN/control"
    lines = control.read_text().splitlines(keepends=True)
    control.write_text("".join("Version: 0.0.1\n" if line.startswith("Version:") else line for line in lines))
    run("dpkg-deb", "--root-owner-group", "-Znone", "--build", tree, file)
    return file


def test_the_package_from_its_first_version_to_its_removal(
    debian: pathlib.Path, podman: Podman, network: Network, tmp_path: pathlib.Path
) -> None:
    (package,) = PACKAGES.glob("ringlane_*.deb")

    def dpkg(*words: str | pathlib.Path) -> None:
        run("dpkg", f"--root={debian}", *words)

    dpkg("--install", version_before(package, tmp_path))
    settings = debian / SETTINGS
    settings.write_text(settings.read_text() + 'cold-size = "64mb"\nmaxmemory-policy = "allkeys-lru"\n')
    owner = settings.stat().st_uid
    assert owner != 0
    dpkg("--install", package)
    assert settings.read_text().endswith('maxmemory-policy = "allkeys-lru"\n')
    assert settings.stat().st_uid == owner
    assert settings.stat().st_mode & 0o777 == 0o640

    run("systemd-analyze", "verify", f"--root={debian}", "--man=no", "ringlane.service")
    unit = (debian / "usr/lib/systemd/system/ringlane.service").read_text()
    # The limit on restarts is a setting of the section [Unit].
    assert "StartLimitIntervalSec=0" in unit.partition("[Service]")[0].splitlines()
    start = next(line.partition("=")[2] for line in unit.splitlines() if line.startswith("ExecStart="))
    # As systemd starts it: the unit's user, and its state directory.
    state = debian / "var/lib/ringlane"
    state.mkdir()
    os.chown(state, owner, -1)
    options = [
        "--user=ringlane",
        "--workdir=/var/lib/ringlane",
        f"--volume={settings.parent}:/etc/ringlane",
        f"--volume={state}:/var/lib/ringlane",
        "--rootfs",
    ]
    with podman.start(network, "cache", *options, debian, *shlex.split(start)) as container:
        until(lambda: podman.succeeds(container, "ringlane", "ping", "--ready"))
        assert network.redis("cache", "config", "get", "maxmemory-policy").endswith("allkeys-lru")
        assert "cold_status:ok" in network.redis("cache", "info", "cold")
        assert network.redis("cache", "config", "set", "maxclients", "77") == "OK"
        assert network.redis("cache", "config", "rewrite") == "OK"
        assert network.redis("cache", "set", "greeting", "hello") == "OK"
        assert network.redis("cache", "get", "greeting") == "hello"
        podman.stop(container)
    assert "maxclients = 77" in settings.read_text()

    dpkg("--remove", "ringlane")
    assert settings.exists()
    assert b"greeting" in (state / "dump.rdb").read_bytes()
    assert not (debian / "usr/bin/ringlane").exists()
    dpkg("--purge", "ringlane")
    assert not settings.parent.exists()
    assert not state.exists()
