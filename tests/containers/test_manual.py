"""Runs the commands of the section "Containers" in docs/install.md as they are written, each in a new shell.

`VERSION` and the architecture are filled in. `docker build` cannot run, because the engine cannot pull a base image.
"""

from __future__ import annotations

import pathlib
import platform
import re
import sys

import pytest
import redis

from engine import (
    IMAGE,
    PACKAGES,
    REDIS_IMAGE,
    ROOT,
    VERSION,
    Container,
    Project,
    attempt,
    connect,
    docker,
    has_console,
    run,
    until,
)

ARCHITECTURE = {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()]
PAGE = (ROOT / "docs/install.md").read_text().replace("VERSION", VERSION).replace("amd64", ARCHITECTURE)
INTRODUCTION, *PARTS = PAGE.split("\n## Containers\n")[1].split("\n## ")[0].split("\n### ")
SECTIONS = dict(part.split("\n", 1) for part in PARTS)
# A command ends with its here-document, or else with the first line that is not continued.
COMMAND = re.compile(r"^.*<<END\n(?:.*\n)*?END$|^(?:.*\\\n)*.+$", re.M)


def blocks(heading: str, language: str) -> list[str]:
    return re.findall(rf"^```{language}\n(.*?)^```", SECTIONS[heading], re.M | re.S)


def commands(heading: str) -> list[str]:
    return COMMAND.findall("".join(blocks(heading, "sh")))


def enter(command: str) -> str:
    # The tests run as root, on machines that may have no sudo.
    shell = ["bash", "-o", "pipefail", "-c", 'sudo() { "$@"; }\n' + command]
    # A server starts sooner than a reader can type the next command.
    if command.startswith("docker exec"):
        container = re.match(r"docker exec (?:-e \S+ )*(\S+)", command)[1]
        until(lambda: attempt("docker", "exec", container, "ringlane", "ping", "--ready").returncode == 0)
    return run(*shell)


def follow(heading: str) -> list[str]:
    return [enter(command) for command in commands(heading)]


def test_every_section_has_a_test() -> None:
    assert "```" not in INTRODUCTION
    names = ["test_" + heading.lower().replace(" ", "_") for heading in SECTIONS]
    assert [name for name in names if not hasattr(sys.modules[__name__], name)] == []


def test_get_the_images(monkeypatch: pytest.MonkeyPatch) -> None:
    *loads, build, build_redis = commands("Get the images")
    docker("image", "rm", IMAGE, REDIS_IMAGE)
    monkeypatch.chdir(PACKAGES)
    assert [enter(command).split()[-1] for command in loads] == [IMAGE, REDIS_IMAGE]
    for image in (IMAGE, REDIS_IMAGE):
        assert docker("run", "--rm", image, "--version").startswith(f"ringlane {VERSION} ")
        assert docker("run", "--rm", image, "ringlane", "--version").startswith(f"ringlane {VERSION} ")
    assert build.startswith("docker build -f packaging/Dockerfile ") and "--target" not in build
    (target,) = re.findall(r"--target (\S+)", build_redis)
    assert f"\nFROM scratch AS {target}\n" in (ROOT / "packaging/Dockerfile").read_text()


def test_replace_redis_in_a_service() -> None:
    (service,) = blocks("Replace Redis in a service", "yaml")
    pathlib.Path("compose.yaml").write_text(service)
    assert follow("Replace Redis in a service")[-1] == "0"
    assert Project("compose.yaml").container("redis").client().set("greeting", "hello")


def test_run_a_server() -> None:
    assert follow("Run a server")[1] == "OK"
    assert connect(password="secret").get("greeting") == "hello"
    with pytest.raises(redis.AuthenticationError):
        connect().get("greeting")
    assert has_console()
    cache = Container("cache")
    assert cache.first_process()["Uid"] == ["65532"] * 4
    until(lambda: cache.inspect()["State"]["Health"]["Status"] == "healthy")
    cache.stop()


def test_keep_the_data() -> None:
    follow("Keep the data")
    store = Container("store")
    store.client("secret").set("order", "paid")
    store.stop()
    docker("rm", "store")
    enter(commands("Keep the data")[-1])
    assert store.client("secret").get("order") == "paid"

    # Without the first command, Docker creates the directory for root.
    docker("rm", "--force", "store")
    pathlib.Path("data").rename("elsewhere")
    enter(commands("Keep the data")[-1])
    log = store.refusal()
    assert "/data" in log and "65532" in log


def test_keep_passwords_in_files() -> None:
    follow("Keep passwords in files")
    private, password = Container("private"), pathlib.Path("secrets/cache").read_text().strip()
    assert private.client(password).set("greeting", "hello")
    with pytest.raises(redis.AuthenticationError):
        connect(private.address()).get("greeting")
    assert password not in str(private.inspect()) + private.log()
    until(lambda: private.inspect()["State"]["Health"]["Status"] == "healthy")


def test_use_the_compose_files() -> None:
    tag, write_passwords, *others = commands("Use the Compose files")
    file = pathlib.Path("packaging/.env")
    enter(tag)
    enter(write_passwords)
    written = file.read_text()
    enter(write_passwords)
    assert (file.read_text(), file.stat().st_mode & 0o777) == (written, 0o600)
    password = dict(line.split("=") for line in written.splitlines())["RINGLANE_REQUIREPASS"]
    assert len(password) == 48
    for ignored in (".gitignore", "packaging/Dockerfile.dockerignore"):
        assert "packaging/.env\n" in (ROOT / ignored).read_text()

    for command in others:
        if command.endswith("cluster status"):
            # The reader repeats it until the failure shows.
            until(lambda command=command: "DEGRADED" in attempt("bash", "-c", command).stdout)
            assert has_console(port=8380)
            continue
        enter(command)
        if " up " in command:
            until(lambda: connect(password=password).set("greeting", "hello"))
            assert has_console()
    assert docker("ps", "--all", "--quiet") == ""


def test_allow_io_uring() -> None:
    info = follow("Allow io_uring")[-1]
    # The kernel may be too old or forbid io_uring, but the profile must do as well as no filter.
    free = Container.start("--security-opt=seccomp=unconfined", "--env=RINGLANE_REQUIREPASS=secret", IMAGE)
    backend = free.client("secret").info("server")["multiplexing_api"]
    assert f"multiplexing_api:{backend}" in info
    if docker("version", "--format={{.Server.Version}}").startswith("20.10."):
        default = Container.start("--env=RINGLANE_REQUIREPASS=secret", IMAGE)
        assert default.client("secret").info("server")["multiplexing_api"] == backend
