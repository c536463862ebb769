"""Runs the servers and programs with which the memcached port is tested. `scripts/test` installs them."""

import contextlib
import getpass
import socket
import struct
import subprocess
import time
from typing import NamedTuple

import pytest

from support.cluster import free_port, until
from support.nodes import PASSWORD, Cluster, connect, is_listening
from support.peers import DEBIAN
from support.server import PATIENCE_SECONDS, ROOT, Server

DEBIAN_MEMCACHED = DEBIAN / "usr/bin/memcached"
MEMCACHED_TOOL = DEBIAN / "usr/share/memcached/scripts/memcached-tool"
MEMCCAPABLE = "memccapable"

# Only the stage `memcached` of the long tier installs these. The source has the Perl tests in t/, and `memcached-debug`.
REFERENCE_SOURCE = ROOT / ".tools/memcached-1.6.45"
REFERENCE_MEMCACHED = REFERENCE_SOURCE / "memcached"
NUTCRACKER = DEBIAN / "usr/sbin/nutcracker"

# The parameters of a test that runs in CI against one server, and in the long tier against both layouts.
KINDS = ["standalone", *(pytest.param(it, marks=pytest.mark.long) for it in ("single", "spread"))]
DOUBLE_MODULUS = 2**52 - 47
STAMP_TIME_SHIFT = 21
HEADER = struct.Struct(">BBHBxHIIQ")


class OpenCluster(Cluster):
    """Three nodes with memcached ports, whose clients need no password."""

    def __init__(self, directory, **settings):
        super().__init__(directory, memcached_port=0, requirepass="", cluster_password=PASSWORD, **settings)

    def memcached_ports(self):
        """Those of the running nodes."""
        return [server.memcached_port for server in self.servers.values()]


def run_program(name, *arguments):
    """Runs a file of memcached/programs, and returns what it prints."""
    path = ROOT / "tests/python/memcached/programs" / name
    command = [{".mjs": "node", ".php": "php", ".rb": "ruby"}[path.suffix], path, *arguments]
    done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_SECONDS)
    assert (done.returncode, done.stderr) == (0, ""), done.stdout + done.stderr
    return done.stdout


@contextlib.contextmanager
def listening(command, port):
    """Runs a program, and yields the port once the program listens there."""
    with subprocess.Popen(command, stdin=subprocess.DEVNULL) as process:
        try:
            until(lambda: is_listening(port) or process.poll() is not None)
            assert process.poll() is None, f"{command} did not start"
            yield port
            assert process.poll() is None, f"{command} ended during the test"
        finally:
            process.kill()


def running_memcached(*arguments, program=DEBIAN_MEMCACHED):
    """Use it in a `with`, which gives the port."""
    port = free_port()
    return listening([program, "-l", "127.0.0.1", "-p", str(port), "-u", getpass.getuser(), *arguments], port)


@contextlib.contextmanager
def serving(kind, directory, **settings):
    """Starts one of `KINDS`, and yields its memcached ports."""
    if kind == "standalone":
        with Server(memcached_port=0, **settings) as server:
            yield [server.memcached_port]
    else:
        with OpenCluster(directory, layout=kind, **settings) as cluster:
            cluster.start_all()
            yield cluster.memcached_ports()


@contextlib.contextmanager
def running(*arguments, **settings):
    """Yields a server, a connection to its memcached port and a client of its main port."""
    with (
        Server(*arguments, memcached_port=0, **settings) as server,
        Wire(server.memcached_port) as wire,
        connect(server.port, settings.get("requirepass")) as client,
    ):
        yield server, wire, client


def store(key, value, verb=b"set", end=b""):
    return b"%s %s 0 0 %d%s\r\n%s\r\n" % (verb, key, len(value), end, value)


def packet(opcode, key=b"", extras=b"", value=b"", cas=0, opaque=0):
    """A request of the binary dialect."""
    body = extras + key + value
    return HEADER.pack(0x80, opcode, len(key), len(extras), 0, len(body), opaque, cas) + body


class Response(NamedTuple):
    opcode: int
    status: int
    opaque: int
    cas: int
    extras: bytes
    key: bytes
    value: bytes


class Wire:
    """A connection to a port or a Unix socket, without a client library; use it in a `with`."""

    def __init__(self, port):
        if isinstance(port, int):
            self.socket = socket.create_connection(("127.0.0.1", port), PATIENCE_SECONDS)
            self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        else:
            self.socket = socket.socket(socket.AF_UNIX)
            self.socket.settimeout(PATIENCE_SECONDS)
            self.socket.connect(str(port))
        self.input = self.socket.makefile("rb")
        self.send, self.read, self.line = self.socket.sendall, self.input.read, self.input.readline

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.input.close()
        self.socket.close()

    def ask(self, requests):
        """Sends requests of the text or meta dialect, and returns all that is answered."""
        self.send(requests + b"mn\r\n")
        lines = []
        while (line := self.line()) != b"MN\r\n":
            assert line, f"the connection was closed after {lines[-3:]}"
            lines.append(line)
        return b"".join(lines)

    def stats(self, group=b""):
        *lines, end = self.ask(b"stats %s\r\n" % group).decode().splitlines()
        assert end == "END"
        return dict(line.split(" ", 2)[1:] for line in lines)

    def response(self):
        """Reads one response of the binary dialect."""
        header = self.read(HEADER.size)
        assert header[:1] == b"\x81" and header[5] == 0, header
        _, opcode, key_bytes, extras_bytes, status, body_bytes, opaque, cas = HEADER.unpack(header)
        parts = map(self.read, (extras_bytes, key_bytes, body_bytes - extras_bytes - key_bytes))
        return Response(opcode, status, opaque, cas, *parts)


def double_cas(cas):
    """The form of a CAS value that the text and binary dialects report."""
    return cas if cas < 2**52 else cas % DOUBLE_MODULUS + 2**52


def full_cas(reported):
    """Undoes `double_cas` for a stamp of the last few days."""
    tomorrow = int((time.time() + 86400) * 1000) << STAMP_TIME_SHIFT
    return reported if reported < 2**52 else tomorrow - (tomorrow - (reported - 2**52)) % DOUBLE_MODULUS


def short_cas(cas):
    """The form of a CAS value that the meta dialect reports."""
    return cas if cas < 2**32 else (cas >> 8) % 4_000_000_007 + 2
