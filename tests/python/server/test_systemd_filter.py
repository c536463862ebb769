"""Compares the server's system calls with the filter of packaging/ringlane.service."""

import re
import shlex
import signal
import subprocess

import pytest

from support.cluster import free_port, until
from support.cold import COLD, switch
from support.nodes import PASSWORD, Cluster, connect
from support.origins import fails, write_settings
from support.persistence import BACKENDS, rewrite
from support.server import BINARY, ROOT, Server
from support.web import Web, bearer

UNIT = (ROOT / "packaging/ringlane.service").read_text()


def expand(*names):
    """The system calls that these names and groups stand for."""
    calls = {name for name in names if not name.startswith("@")}
    for group in set(names) - calls:
        listing = subprocess.check_output(["systemd-analyze", "syscall-filter", group], text=True)
        calls |= expand(*re.findall(r"^ +([@\w-]+)$", listing, re.MULTILINE))
    return calls


@pytest.fixture(scope="module")
def allowed():
    return expand("@default", *" ".join(re.findall(r"^SystemCallFilter=(.*)", UNIT, re.MULTILINE)).split())


class Tracer:
    """`binary` starts the server under strace, in the same process."""

    def __init__(self, directory, *options):
        self.binary, self.log = directory / "traced", directory / "calls"
        words = ["strace", "--daemonize", "--follow-forks", f"--output={self.log}", *options, BINARY]
        self.binary.write_text(f'#!/bin/sh\nexec {shlex.join(words)} "$@"\n')
        self.binary.chmod(0o755)

    def calls(self):
        until(lambda: "exit_group(" in self.log.read_text())
        return set(re.findall(r"^\d+ +(\w+)\(", self.log.read_text(), re.MULTILINE))


@pytest.mark.parametrize("io", BACKENDS)
def test_the_filter_allows_the_calls_of_a_server(allowed, tmp_path, identity, io):
    tracer = Tracer(tmp_path)
    file = write_settings(tmp_path, {"api": {"url": f"http://localhost:{free_port()}/{{key}}"}})
    settings = COLD | {name: tmp_path / name for name in ["logfile", "pidfile", "unixsocket"]}
    settings |= {"io": io, "port": free_port(), "tls": identity, "appendonly": "yes", "requirepass": PASSWORD}
    tls = {"ssl_ca_certs": identity.ca, "ssl_certfile": identity.cert, "ssl_keyfile": identity.key}
    with (
        Server(file, binary=tracer.binary, environment=switch("compressed,cold"), **settings) as server,
        connect(server.tls_port, ssl=True, **tls) as client,
    ):
        client.mset({"short": "value", "long": bytes(5 << 20)})
        assert client.eval("return redis.call('GET', 'short')", 0) == b"value"
        with fails(""):
            client.get("api:1")
        rewrite(client)
        assert client.save() and client.config_rewrite() and client.flushall()
        server.process.send_signal(signal.SIGHUP)
        assert Web(server, bearer(PASSWORD)).ask("GET /metrics").status == 200
    assert tracer.calls() - allowed == set()


def test_the_filter_allows_the_calls_of_a_cluster_node(allowed, tmp_path):
    tracer = Tracer(tmp_path)
    with Cluster(tmp_path, appendonly="yes") as cluster:
        traced, *others = cluster.ports
        cluster.start(traced, tracer.binary)
        for port in others:
            cluster.start(port)
        cluster.wait_until_replicated(traced)
        with connect(traced) as client:
            client.mset(dict.fromkeys(range(100), "value"))
        cluster.stop(traced)
    assert tracer.calls() - allowed == set()


def test_the_filter_allows_the_calls_that_the_sources_name(allowed):
    """This covers the paths that a short run does not take."""
    files = [file for part in ["bin", "cluster", "engine", "net"] for file in ROOT.glob(f"{part}/**/*.rs")]
    pattern = re.compile(r"\b(?:libc::(?:SYS_)?|rustix::\w+::)(\w+)[(,]")
    named = {name for file in files for name in pattern.findall(file.read_text())} & expand("@known")
    assert "mincore" in named
    # `syscall` is the function of the C library here, although it is also a call on some architectures.
    assert named - allowed <= {"syscall"}


@pytest.mark.parametrize("calls", ["mincore", "io_uring_setup", "clone3,statx,membarrier,sched_setattr"])
def test_a_call_outside_the_filter_does_not_end_the_server(tmp_path, calls):
    """Without an error number, systemd would kill the process. Older versions allow fewer calls."""
    (error,) = re.findall(r"^SystemCallErrorNumber=(E\w+)$", UNIT, re.MULTILINE)
    tracer = Tracer(tmp_path, f"--inject={calls}:error={error}")
    with Server(binary=tracer.binary, io="auto") as server, connect(server.port, None) as client:
        assert client.incr("count") == 1
        assert client.info("memory")["used_memory_rss"] > 0
        assert client.save()
