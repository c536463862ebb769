"""Drives the private Docker engine of `with-docker`. Published ports and the addresses of containers exist only in its
network namespace, where the tests run too."""

from __future__ import annotations

import json
import os
import pathlib
import re
import socket
import subprocess
import time
import urllib.request
from collections.abc import Callable
from typing import Any, TypeVar

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

ROOT = pathlib.Path(__file__).resolve().parents[2]
PACKAGES = pathlib.Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).resolve() / "packages"
(VERSION,) = re.findall(r'^version = "(.*)"$', (ROOT / "Cargo.toml").read_text(), re.M)
IMAGE, REDIS_IMAGE = f"ringlane:{VERSION}", f"ringlane:{VERSION}-redis"
# Only what hangs ever takes this long.
PATIENCE_SECONDS = 90
T = TypeVar("T")


def attempt(*command: object, **variables: str) -> subprocess.CompletedProcess[str]:
    """Runs a command with these variables, and without the caller's settings for Ringlane."""
    inherited = {name: value for name, value in os.environ.items() if not name.startswith("RINGLANE_")}
    return subprocess.run(
        [str(word) for word in command],
        env=inherited | variables,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=2 * PATIENCE_SECONDS,
    )


def run(*command: object, **variables: str) -> str:
    """Returns the output of a command, which must succeed."""
    done = attempt(*command, **variables)
    assert done.returncode == 0, f"{command} ended with {done.returncode}: {done.stdout}"
    return done.stdout.strip()


def docker(*words: object, **variables: str) -> str:
    return run("docker", *words, **variables)


def until(look: Callable[[], T]) -> T:
    """Polls until the result is true. An error of a server that is starting or failing over counts as false."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    while True:
        try:
            if found := look():
                return found
        except redis.RedisError as error:
            found = error
        assert time.monotonic() < deadline, f"the last result was {found!r}"
        time.sleep(0.1)


def connect(host: str = "127.0.0.1", port: int = 6379, password: str | None = None) -> redis.Redis:
    return redis.Redis(
        host,
        port,
        password=password,
        protocol=2,
        decode_responses=True,
        socket_timeout=PATIENCE_SECONDS,
        retry=Retry(NoBackoff(), 0),
    )


def has_console(host: str = "127.0.0.1", port: int = 8379) -> bool:
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(f"http://{host}:{port}/console", timeout=PATIENCE_SECONDS) as response:
        return b"<html" in response.read()


class Container:
    """A container with this name or id."""

    def __init__(self, name: str) -> None:
        self.name = name

    @classmethod
    def start(cls, *options: object) -> Container:
        """The options end with the image and its arguments."""
        return cls(docker("run", "--detach", *options).split()[-1])

    def inspect(self) -> dict[str, Any]:
        return json.loads(docker("container", "inspect", self.name))[0]

    def address(self) -> str:
        (network,) = self.inspect()["NetworkSettings"]["Networks"].values()
        assert network["IPAddress"], f"the container has ended: {self.log()}"
        return network["IPAddress"]

    def log(self) -> str:
        return docker("logs", self.name)

    def client(self, password: str | None = None) -> redis.Redis:
        """Returns a client outside the container, once the server has loaded its data."""
        client = connect(self.address(), password=password)
        until(lambda: not client.info("persistence")["loading"])
        return client

    def listens(self, port: int) -> bool:
        """Whether the port is open from outside."""
        with socket.socket() as probe:
            probe.settimeout(PATIENCE_SECONDS)
            return probe.connect_ex((self.address(), port)) == 0

    def first_process(self) -> dict[str, list[str]]:
        """Returns the kernel's status of the process that receives the engine's signals."""
        text = pathlib.Path(f"/proc/{self.inspect()['State']['Pid']}/status").read_text()
        return {name: value.split() for name, value in re.findall(r"^(\w+):(.*)$", text, re.M)}

    def stop(self) -> None:
        """The server must exit by itself, and without an error."""
        docker("stop", f"--time={PATIENCE_SECONDS}", self.name)
        assert self.inspect()["State"]["ExitCode"] == 0, self.log()

    def refusal(self) -> str:
        """Returns the log of a server that must fail to start, whether or not the engine restarts it."""
        until(lambda: (it := self.inspect())["State"]["ExitCode"] != 0 or it["RestartCount"] > 0)
        log = self.log()
        assert "ready port=" not in log
        return log


class Project:
    """The services of these Compose files. Each command gets only the variables that are passed to it."""

    def __init__(self, *files: str | pathlib.Path) -> None:
        self.options = [f"--file={file}" for file in files]

    def __call__(self, *words: object, **variables: str) -> str:
        return docker("compose", *self.options, *words, **variables)

    def up(self, **variables: str) -> None:
        self("up", "--detach", "--wait", **variables)

    def container(self, service: str) -> Container:
        return Container(self("ps", "--all", "--quiet", service).split()[-1])
