"""Runs a real Redis or Valkey for a test."""

import contextlib
import pathlib
import shutil
import subprocess
import tempfile

import pytest

from support.cluster import free_port, until
from support.server import ROOT

# `scripts/test` unpacks Debian's packages here.
DEBIAN = ROOT / ".tools" / "debian"
DEBIAN_REDIS = str(DEBIAN / "usr/bin/redis-server")
DEBIAN_CONFIGURATION = DEBIAN / "etc/redis/redis.conf"


def peer_parameter(name, program, *values):
    """A test parameter that is skipped if the program is missing."""
    missing = pytest.mark.skipif(not shutil.which(program), reason=f"{name} is not installed")
    return pytest.param(program, *values, id=name, marks=missing)


PEERS = [
    peer_parameter("debian-redis", DEBIAN_REDIS),
    peer_parameter("redis", "redis-server"),
    peer_parameter("valkey", "valkey-server"),
]


@contextlib.contextmanager
def running_peer(program, directory, *arguments, configuration=None):
    """Yields the port of a server that has loaded the directory. A test that fails shows the server's log.

    Apart from its address and directory, the server has its default settings, or those of a configuration file.
    """
    port = free_port()
    in_foreground = ["--daemonize", "no", "--logfile", "", "--pidfile", ""]
    command = [program, *([configuration, *in_foreground] if configuration else [])]
    command += ["--bind", "127.0.0.1", "--port", str(port), "--dir", directory]
    with (
        tempfile.NamedTemporaryFile() as log,
        subprocess.Popen([*command, *arguments], stdout=log, stderr=log) as process,
    ):

        def logged():
            return pathlib.Path(log.name).read_text(errors="replace")

        try:
            # A reply at the port would not prove that it comes from this process.
            until(lambda: "Ready to accept connections" in logged() or process.poll() is not None)
            assert process.poll() is None, f"{program} did not start: {logged()}"
            yield port
            assert process.poll() is None, f"{program} ended during the test"
        finally:
            print(f"log of {program} at port {port}:\n{logged()}")
            process.kill()
