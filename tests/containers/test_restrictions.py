"""Tests containers that nobody can reach, and containers without io_uring."""

from __future__ import annotations

import json
import pathlib

import pytest

from engine import IMAGE, REDIS_IMAGE, Container, attempt, until

PASSWORD = "--env=RINGLANE_REQUIREPASS=secret"


def advice(container: Container) -> tuple[str, str]:
    """Returns the log of a server that has started, and the report of `ringlane doctor`."""
    until(lambda: "ready port=" in container.log())
    return container.log(), attempt("docker", "exec", container.name, "ringlane", "doctor").stdout


def test_a_missing_password_is_named() -> None:
    for text in advice(Container.start(IMAGE)):
        assert "RINGLANE_REQUIREPASS" in text


def test_a_mounted_file_without_bind_is_named(tmp_path: pathlib.Path) -> None:
    file = tmp_path / "ringlane.toml"
    file.write_text('maxmemory = "200mb"\n')
    file.chmod(0o644)
    options = [PASSWORD, f"--volume={file}:/etc/ringlane/ringlane.toml:ro"]
    container = Container.start(*options, IMAGE)
    for text in advice(container):
        assert "RINGLANE_BIND" in text
    assert not container.listens(6379)
    assert Container.start(*options, "--env=RINGLANE_BIND=*", IMAGE).client("secret").ping()


@pytest.mark.parametrize("image", [IMAGE, REDIS_IMAGE])
def test_a_reachable_server_gets_no_such_advice(image: str) -> None:
    for text in advice(Container.start(PASSWORD, image)):
        assert "RINGLANE_BIND" not in text and "RINGLANE_REQUIREPASS" not in text


def test_the_password_variable_of_other_images_gets_a_warning() -> None:
    container = Container.start("--env=REDIS_PASSWORD=not-for-the-log", REDIS_IMAGE)
    assert container.client().ping()
    assert "REDIS_PASSWORD" in container.log() and "not-for-the-log" not in container.log()


@pytest.mark.parametrize("image", [IMAGE, REDIS_IMAGE])
def test_epoll_serves_where_io_uring_is_forbidden(image: str) -> None:
    calls = {"names": ["io_uring_setup", "io_uring_enter", "io_uring_register"], "action": "SCMP_ACT_ERRNO"}
    profile = pathlib.Path("seccomp.json")
    profile.write_text(json.dumps({"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [calls]}))
    container = Container.start(f"--security-opt=seccomp={profile}", PASSWORD, image)
    client = container.client("secret")
    info = client.info("server")
    assert info["multiplexing_api"] == "epoll" and "seccomp" in str(info["io_uring_error"])
    assert client.set("greeting", "hello") and client.get("greeting") == "hello"
    container.stop()
