"""Runs a real server for a test. It picks a free port and prints it, and is stopped by its process id."""

import contextlib
import ctypes
import os
import pathlib
import re
import subprocess
import tempfile
import time

from support.cluster import free_port

ROOT = pathlib.Path(__file__).resolve().parents[3]
# The stored samples, which every later version must load.
DATA = ROOT / "tests/python/data"
TARGET = pathlib.Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target"))
BINARY = os.path.abspath(os.environ.get("RINGLANE_BINARY", TARGET / "test-server" / "ringlane"))
# Only a server that hangs ever takes this long.
PATIENCE_SECONDS = 60


class Server:
    """Starts with the given settings (underscores for dashes); use it in a `with`.

    With `tls`, an identity from certificates.py, it has a TLS port, and no plain port unless `port` is given.
    As with `port`, a `memcached_port` or `memcached_tls_port` of 0 asks for a free one.
    """

    def __init__(self, *arguments, binary=BINARY, environment=None, tls=None, prepare=None, **settings):
        if tls:
            files = {"tls_cert_file": tls.cert, "tls_key_file": tls.key, "tls_ca_cert_file": tls.ca}
            settings = {"tls_port": free_port()} | files | settings
        settings = {"port": 0, "lanes": 2, "maxmemory": "256mb"} | settings
        settings |= {
            name: "auto" for name in ("memcached_port", "memcached_tls_port") if settings.get(name) == 0
        }
        self.command = [binary, *arguments]
        for name, value in settings.items():
            self.command += [f"--{name.replace('_', '-')}", str(value)]
        # These variables run the same tests with epoll, and with compressed or cold values.
        own = {"RINGLANE_IO", "RINGLANE_TEST_VALUES"}
        inherited = {k: v for k, v in os.environ.items() if k in own or not k.startswith("RINGLANE_")}
        self.environment = inherited | (environment or {})
        self.expected_code = 0
        # The ready line fills these in. A server that was only launched has none.
        self.lane_ports, self.memcached_port, self.memcached_tls_port = [], 0, 0
        # Called in the server's process before it begins.
        self.prepare = prepare

    def __enter__(self):
        self.launch()
        return self.wait_until_ready()

    def launch(self):
        # A server saves to its working directory by default, and loads from it.
        self.working_directory = tempfile.TemporaryDirectory()
        os.chmod(self.working_directory.name, 0o755)
        self.log = tempfile.TemporaryFile("w+")
        self.process = subprocess.Popen(
            self.command,
            cwd=self.working_directory.name,
            env=self.environment,
            preexec_fn=self.prepare,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=self.log,
            text=True,
        )

    def wait_until_ready(self):
        line = self.process.stdout.readline()
        match = re.fullmatch(
            r"ready port=(\d+) lane-ports=([\d,]*)(?: http-port=(\d+))?"
            r"(?: tls-port=(\d+) tls-lane-ports=([\d,]+))?"
            r"(?: memcached-port=(\d+))?(?: memcached-tls-port=(\d+))?"
            r"(?: (?:memcached-)?unixsocket=.+)?\n",
            line,
        )
        if not match:
            self.process.wait(PATIENCE_SECONDS)
            raise AssertionError(f"{self.command} did not start: {line!r} {self.logged()}")
        self.ready_line = line
        self.port = int(match[1])
        self.lane_ports = [int(port) for port in match[2].split(",") if port]
        self.tls_port = int(match[4] or 0)
        self.tls_lane_ports = [int(port) for port in (match[5] or "").split(",") if port]
        self.http_port = int(match[3] or 0)
        self.memcached_port = int(match[6] or 0)
        self.memcached_tls_port = int(match[7] or 0)
        self.url = f"http://127.0.0.1:{match[3]}"
        return self

    def __exit__(self, kind, *_):
        if self.process.poll() is None:
            self.process.terminate()
        code = self.process.wait(PATIENCE_SECONDS)
        self.process.stdout.close()
        text = self.logged()
        self.log.close()
        self.working_directory.cleanup()
        if kind is None:
            assert code == self.expected_code, f"the server ended with {code}: {text}"

    def logged(self):
        """Everything on standard error so far."""
        # The server writes at this file's position, so that must not move.
        file = self.log.fileno()
        return os.pread(file, os.fstat(file).st_size, 0).decode(errors="replace")


def status_bytes(pid, field):
    status = pathlib.Path(f"/proc/{pid}/status").read_text()
    return int(re.search(rf"{field}:\s+(\d+)", status)[1]) << 10


def resident_bytes(server):
    return status_bytes(server.process.pid, "VmRSS")


def peak_bytes(server):
    return status_bytes(server.process.pid, "VmHWM")


def lanes(client):
    """INFO's line of each lane: a list of dicts with integers where they are."""
    info = client.info("lanes")
    return [info[f"lane{number}"] for number in range(info.get("lanes", 99)) if f"lane{number}" in info]


def ttls_since(seconds, began):
    """The TTLs that a key can report if it was given this many seconds after `began`, on the monotonic clock."""
    return range(seconds - int(time.monotonic() - began + 0.6), seconds + 1)


@contextlib.contextmanager
def stopped_thread(server, name):
    """Stops one thread of a server, as a machine that is short of CPU time or memory may. A signal would stop all."""
    seize, interrupt, detach, any_thread = 0x4206, 0x4207, 17, 0x40000000
    tasks = pathlib.Path(f"/proc/{server.process.pid}/task")
    [thread] = [int(it.name) for it in tasks.iterdir() if (it / "comm").read_text().strip() == name]

    def trace(request):
        if ctypes.CDLL(None, use_errno=True).ptrace(request, thread, None, None) != 0:
            raise OSError(ctypes.get_errno(), f"cannot trace the thread {name}")

    trace(seize)
    trace(interrupt)
    os.waitpid(thread, any_thread)
    try:
        yield
    finally:
        trace(detach)
