"""Tests the package files themselves, however they are installed."""

from __future__ import annotations

import json
import pathlib
import re
import shutil
import ssl
import subprocess
import tarfile

import pytest

from machines import PACKAGES, ROOT, Network, Podman, run, until

IMAGE_BYTES_MAX = 30_000_000


@pytest.fixture(scope="module")
def unpacked(tmp_path_factory: pytest.TempPathFactory) -> pathlib.Path:
    """The directory in the tarball."""
    directory = tmp_path_factory.mktemp("tarball")
    (file,) = PACKAGES.glob("ringlane-*-linux-*.tar.gz")
    run("tar", "-C", directory, "-xf", file)
    (inner,) = directory.iterdir()
    return inner


def test_the_checksums_are_right() -> None:
    said = subprocess.run(
        ["sha256sum", "--check", "SHA256SUMS"], cwd=PACKAGES, capture_output=True, text=True
    )
    assert said.returncode == 0, said.stderr
    assert said.stdout.count(": OK") == 3


def test_the_tarball_serves_where_there_is_only_a_c_library(
    unpacked: pathlib.Path, podman: Podman, network: Network, tmp_path: pathlib.Path
) -> None:
    root = tmp_path / "root"
    run(ROOT / "packaging/root", unpacked / "bin/ringlane", root)
    (root / "usr/bin/ringlane").unlink()
    shutil.copytree(unpacked, root / "opt/ringlane")
    program = "/opt/ringlane/bin/ringlane"
    with podman.start(
        network, "cache", "--rootfs", root, program, "/opt/ringlane/ringlane.toml"
    ) as container:
        until(lambda: podman.succeeds(container, program, "ping", "--ready"))
        assert network.redis("cache", "set", "greeting", "hello") == "OK"
        assert network.redis("cache", "eval", "return redis.call('get', 'greeting')", "0") == "hello"
        podman.stop(container)


def test_the_manual_knows_the_settings(unpacked: pathlib.Path) -> None:
    share = unpacked / "share"
    page = run("man", "--local-file", share / "man/man1/ringlane.1") if shutil.which("man") else ""
    page = page or (share / "man/man1/ringlane.1").read_text().replace("\\-", "-")
    assert "--maxmemory-policy" in page
    assert (share / "man/man1/ringlane-cluster-drain.1").exists()
    words = "COMP_WORDS=(ringlane --maxmemory-p); COMP_CWORD=1; _ringlane ringlane --maxmemory-p ringlane"
    script = f'. {share}/bash-completion/completions/ringlane; {words}; echo "${{COMPREPLY[@]}}"'
    assert run("bash", "-c", script) == "--maxmemory-policy\n"


def health_check(image: pathlib.Path) -> list[str]:
    """The command in the image's configuration, which engines other than Docker may pass over."""
    with tarfile.open(image) as archive:
        (named,) = json.load(archive.extractfile("manifest.json"))
        config = json.load(archive.extractfile(named["Config"]))["config"]
    kind, *command = config["Healthcheck"]["Test"]
    assert kind == "CMD"
    return command


def test_the_image_is_small_and_runs_as_containers_do(image: str, podman: Podman, network: Network) -> None:
    (file,) = PACKAGES.glob("ringlane-*-image-*.tar")
    assert file.stat().st_size <= IMAGE_BYTES_MAX
    with podman.start(network, "cache", "--env=RINGLANE_REQUIREPASS=secret", image) as container:
        until(lambda: podman.succeeds(container, "ringlane", "ping", "--ready"))
        assert podman.succeeds(container, *health_check(file))
        # It runs as PID 1 of its container, unprivileged, under the seccomp filter.
        process = podman("inspect", "--format={{.State.Pid}}", container).strip()
        status = dict(
            re.findall(r"^(\w+):\t(.*)$", pathlib.Path(f"/proc/{process}/status").read_text(), re.M)
        )
        assert status["NSpid"].split()[-1] == "1"
        assert (status["Uid"], status["Seccomp"], int(status["CapEff"], 16)) == (
            "\t".join(["65532"] * 4),
            "2",
            0,
        )
        roots = pathlib.Path(f"/proc/{process}/root/etc/ssl/certs/ca-certificates.crt")
        assert len(ssl.create_default_context(cafile=roots).get_ca_certs()) > 50
        assert roots.stat().st_mode & 0o777 == 0o644
        assert "NOAUTH" in network.redis("cache", "get", "k")
        assert network.redis("cache", "set", "k", "v", password="secret") == "OK"
        assert "multiplexing_api:epoll" in network.redis("cache", "info", "server", password="secret")
        podman.stop(container)


def test_the_dockerfile_makes_the_same_image(
    unpacked: pathlib.Path, image: str, podman: Podman, tmp_path: pathlib.Path
) -> None:
    # In place of the stage that compiles the server.
    run(ROOT / "packaging/root", unpacked / "bin/ringlane", tmp_path / "root-of-image")
    file = ROOT / "packaging/Dockerfile"
    podman(
        "build",
        "--isolation=chroot",
        f"--build-context=build={tmp_path}",
        f"--file={file}",
        "--tag=built",
        tmp_path,
    )

    def settings(name: str) -> dict[str, object]:
        (inspected,) = json.loads(podman("image", "inspect", name))
        return {key: value for key, value in inspected["Config"].items() if key != "Labels"}

    assert settings("built") == settings(image)
