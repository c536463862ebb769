"""Tests the package files themselves, however they are installed."""

from __future__ import annotations

import json
import os
import pathlib
import re
import shutil
import ssl
import subprocess
import tarfile

import pytest
import yaml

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
    assert said.stdout.count(": OK") == 5


def test_the_tarball_serves_where_there_is_only_a_c_library(
    unpacked: pathlib.Path, podman: Podman, network: Network, tmp_path: pathlib.Path
) -> None:
    root = tmp_path / "root"
    run(ROOT / "packaging/root", unpacked / "bin/ringlane", unpacked / "THIRD-PARTY-NOTICES", root)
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


def test_the_program_and_the_chart_have_the_version_of_the_sources(unpacked: pathlib.Path) -> None:
    (version,) = re.findall(r'^version = "(.*)"$', (ROOT / "Cargo.toml").read_text(), re.M)
    name, shown, commit = run(unpacked / "bin/ringlane", "--version").split()
    assert (name, shown) == ("ringlane", version)
    if given := os.environ.get("SOURCE_COMMIT"):
        assert commit == f"({given[:8]})"
    elif (ROOT / ".git").exists():
        run("git", "-C", ROOT, "merge-base", "--is-ancestor", commit.strip("()"), "HEAD")
    with tarfile.open(PACKAGES / f"ringlane-{version}.tgz") as archive:
        chart = yaml.safe_load(archive.extractfile("ringlane/Chart.yaml"))
        # The same commit gives the same archive.
        assert len({(entry.mtime, entry.uid, entry.gid) for entry in archive}) == 1
        assert {entry.mode for entry in archive} == {0o644, 0o755}
    assert (chart["version"], chart["appVersion"]) == (version, version)


def test_the_packages_have_the_whole_manual_with_its_index(unpacked: pathlib.Path) -> None:
    pages = {path.relative_to(ROOT) for path in (ROOT / "docs").rglob("*")}
    assert pathlib.Path("docs/README.md") in pages
    assert [page for page in pages if not (unpacked / page).exists()] == []
    (package,) = PACKAGES.glob("ringlane_*.deb")
    assert "./usr/share/doc/ringlane/docs/README.md\n" in run("dpkg-deb", "--contents", package)


def test_the_packaged_manual_has_no_dead_link(unpacked: pathlib.Path, tmp_path: pathlib.Path) -> None:
    run("dpkg-deb", "--extract", *PACKAGES.glob("ringlane_*.deb"), tmp_path)
    for directory in (unpacked, tmp_path):
        targets = [
            page.parent / link
            for page in directory.rglob("*.md")
            for link in re.findall(r"\]\(([\w./-]+)[#)]", page.read_text())
        ]
        assert len(targets) > 100
        assert [target for target in targets if not target.exists()] == []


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
        for client in ("redis-cli", "valkey-cli"):
            assert podman("exec", "--env=REDISCLI_AUTH=secret", container, client, "ping") == "PONG\n"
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


def test_the_second_image_behaves_as_that_of_redis(
    redis_image: str, podman: Podman, network: Network, tmp_path: pathlib.Path
) -> None:
    (file,) = PACKAGES.glob("ringlane-*-redis-*.tar")
    assert file.stat().st_size <= IMAGE_BYTES_MAX
    assert redis_image.endswith("-redis")
    options = [f"--volume={tmp_path}:/data", redis_image, "--maxmemory", "100mb"]
    for starts in ("1", "2"):
        with podman.start(network, "cache", *options) as container:
            until(lambda it=container: podman.succeeds(it, "sh", "-c", "redis-cli ping | grep PONG"))
            assert "\nUid:\t999\t999\t999\t999\n" in podman("exec", container, "cat", "/proc/1/status")
            assert network.redis("cache", "-h", network.hosts["cache"], "incr", "starts") == starts
            assert network.redis("cache", "config", "get", "maxmemory-policy").endswith("noeviction")
            podman.stop(container)
    assert (tmp_path / "dump.rdb").stat().st_uid == 999


def test_the_dockerfile_makes_the_same_images(
    unpacked: pathlib.Path, image: str, redis_image: str, podman: Podman, tmp_path: pathlib.Path
) -> None:
    # The first stage runs here, except for the steps that compile the server.
    file = ROOT / "packaging/Dockerfile"
    (tmp_path / "target/release").mkdir(parents=True)
    (tmp_path / "target/release/ringlane").symlink_to(unpacked / "bin/ringlane")
    (tmp_path / "packaging").symlink_to(ROOT / "packaging")
    for step in re.findall(r"^RUN (.* /root-of-.*)$", file.read_text(), re.M):
        run("env", "-C", tmp_path, "sh", "-c", step.replace(" /root-of-", " root-of-"))
    notices = (tmp_path / "root-of-image/usr/share/doc/ringlane/THIRD-PARTY-NOTICES").read_text()
    # The packaged server may also contain the runtime library of its linker, whose notices come last.
    assert len(notices) > 100_000 and (unpacked / "THIRD-PARTY-NOTICES").read_text().startswith(notices)
    build = ["build", "--isolation=chroot", f"--build-context=build={tmp_path}", f"--file={file}"]
    podman(*build, "--tag=built", tmp_path)
    podman(*build, "--tag=built-redis", "--target=redis", tmp_path)

    def settings(name: str) -> dict[str, object]:
        (inspected,) = json.loads(podman("image", "inspect", name))
        return {key: value for key, value in inspected["Config"].items() if key != "Labels"}

    assert settings("built") == settings(image)
    assert settings("built-redis") == settings(redis_image)
