"""Runs podman containers with the files of a package or an image, and networks between them. All of them are private
to this process and end with it. Needs root."""

from __future__ import annotations

import contextlib
import ctypes
import json
import os
import pathlib
import resource
import subprocess
import time
from collections.abc import Callable, Iterator
from typing import TypeVar

ROOT = pathlib.Path(__file__).resolve().parents[2]
PACKAGES = pathlib.Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")) / "packages"
# Only what hangs ever takes this long.
PATIENCE_SECONDS = 60
NEW_MOUNTS = 0x20000
LIBC = ctypes.CDLL(None, use_errno=True)
T = TypeVar("T")


def run(*command: str | pathlib.Path, code: int = 0) -> str:
    """What a command says, which is to end with this code."""
    done = subprocess.run(
        [str(word) for word in command], capture_output=True, text=True, timeout=4 * PATIENCE_SECONDS
    )
    assert done.returncode == code, f"{command} ended with {done.returncode}: {done.stdout}{done.stderr}"
    return done.stdout + done.stderr


def until(look: Callable[[], T]) -> T:
    """Looks until there is something."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not (found := look()):
        assert time.monotonic() < deadline, "waited in vain"
        time.sleep(0.1)
    return found


def leave_mounts() -> None:
    """Gives this process mounts of its own. It has no control groups then: podman does not take all kinds of them, and
    needs none."""
    assert LIBC.unshare(NEW_MOUNTS) == 0, os.strerror(ctypes.get_errno())
    run("mount", "--make-rprivate", "/")
    run("mount", "-t", "tmpfs", "none", "/sys/fs/cgroup")


class Network:
    """Machines with an address each, and a name for it."""

    def __init__(self, *hosts: str) -> None:
        self.prefix = f"ringlane-{os.getpid()}"
        self.hosts = {name: f"10.79.0.{number}" for number, name in enumerate(hosts, 1)}
        self.spaces: list[str] = []
        self.unused = iter(range(len(hosts) + 1, 255))

    def space(self, host: str) -> str:
        return f"{self.prefix}-{host}"

    def __enter__(self) -> Network:
        hub = self.space("hub")
        self.add(hub)
        run("ip", "-n", hub, "link", "add", "bridge", "up", "type", "bridge")
        for host, address in self.hosts.items():
            self.connect(host, address)
        return self

    def __exit__(self, *_: object) -> None:
        for space in self.spaces:
            run("ip", "netns", "delete", space)

    def add(self, space: str) -> None:
        run("ip", "netns", "add", space)
        self.spaces.append(space)
        run("ip", "-n", space, "link", "set", "lo", "up")

    def connect(self, host: str, address: str) -> None:
        hub, space = self.space("hub"), self.space(host)
        self.add(space)
        port = f"to-{address.rsplit('.')[-1]}"
        run("ip", "-n", hub, "link", "add", port, "type", "veth", "peer", "name", "eth0", "netns", space)
        run("ip", "-n", hub, "link", "set", port, "master", "bridge", "up")
        run("ip", "-n", space, "address", "add", f"{address}/24", "dev", "eth0")
        run("ip", "-n", space, "link", "set", "eth0", "up")

    @contextlib.contextmanager
    def machine(self, host: str) -> Iterator[str]:
        """A further machine, with an address that no other has had, and without a name for it."""
        address = f"10.79.0.{next(self.unused)}"
        self.connect(host, address)
        try:
            yield address
        finally:
            self.spaces.remove(self.space(host))
            run("ip", "netns", "delete", self.space(host))

    @contextlib.contextmanager
    def inside(self, host: str) -> Iterator[None]:
        """The sockets that this thread opens meanwhile belong to that machine."""
        with open("/proc/thread-self/ns/net") as own, open(f"/run/netns/{self.space(host)}") as other:
            assert LIBC.setns(other.fileno(), 0) == 0, os.strerror(ctypes.get_errno())
            try:
                yield
            finally:
                assert LIBC.setns(own.fileno(), 0) == 0, os.strerror(ctypes.get_errno())

    def redis(self, host: str, *words: str, password: str = "") -> str:
        """What redis-cli says on that machine."""
        environment = [f"REDISCLI_AUTH={password}"] if password else []
        return run("ip", "netns", "exec", self.space(host), "env", *environment, "redis-cli", *words).strip()


class Podman:
    """Containers and images in a directory."""

    def __init__(self, directory: pathlib.Path) -> None:
        self.command = ["podman", "--root", str(directory / "root"), "--runroot", str(directory / "run")]

    def __call__(self, *words: str | pathlib.Path, code: int = 0) -> str:
        return run(*self.command, *words, code=code)

    def load(self, file: pathlib.Path) -> str:
        """The name of the image in a file."""
        return self("load", "--quiet", "--input", file).strip().rsplit(": ")[-1]

    @contextlib.contextmanager
    def start(self, network: Network, host: str, *options: str | pathlib.Path) -> Iterator[str]:
        """A container that runs on this machine of the network, under the limits that containers have by default. The
        options end with the image and its arguments."""
        # Those of this process may be fewer than podman's own.
        limits = [
            f"--ulimit={name}={min(most, resource.getrlimit(kind)[1] % 2**63)}"
            for name, kind, most in [
                ("nofile", resource.RLIMIT_NOFILE, 20000),
                ("nproc", resource.RLIMIT_NPROC, 4096),
            ]
        ]
        space = f"ns:/run/netns/{network.space(host)}"
        names = [f"--add-host={name}:{address}" for name, address in network.hosts.items()]
        fixed = ["--detach", "--read-only", "--cgroups=disabled", f"--network={space}", f"--hostname={host}"]
        container = self("run", *fixed, *limits, *names, *options).split()[-1]
        try:
            yield container
        except BaseException:
            print(self("logs", container))
            raise
        finally:
            self("rm", "--force", "--time=0", container)

    def stop(self, container: str) -> None:
        """Ends it as its manager would; it is to end by itself, and well."""
        self("stop", f"--time={PATIENCE_SECONDS}", container)
        state = json.loads(self("inspect", container))[0]["State"]
        assert state["ExitCode"] == 0, self("logs", container)

    def succeeds(self, container: str, *command: str) -> bool:
        """Whether a command does in a container."""
        return (
            subprocess.run([*self.command, "exec", container, *command], capture_output=True).returncode == 0
        )
