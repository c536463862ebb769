"""Tests the program under the restrictions of containers: without io_uring, and with few resources."""

import ctypes
import os
import resource
import shutil
import struct
import subprocess
import tempfile

import pytest
import redis

from support.control_group import control_group, join
from support.server import BINARY, PATIENCE_SECONDS, Server

# What the default profiles of Docker and containerd answer with EPERM to a process without capabilities, by the
# numbers of x86-64. The last three are io_uring's.
BARRED = [
    136, 139, 153, 155, 163, 164, 165, 166, 167, 168, 169, 172, 173, 175, 176, 179, 212, 227, 237, 238, 239, 246,
    248, 249, 250, 272, 279, 298, 304, 305, 308, 310, 311, 312, 313, 320, 321, 323, 425, 426, 427,
]  # fmt: skip


def enter_seccomp(barred=BARRED):
    """Bars this process from those calls, and all that it starts."""
    load, equal, answer = 0x20, 0x15, 0x06
    steps = [(load, 0, 0, 0)]
    # Each comparison jumps over those behind it, and over the answer that lets a call pass.
    steps += [(equal, len(barred) - at, 0, call) for at, call in enumerate(barred)]
    steps += [(answer, 0, 0, 0x7FFF0000), (answer, 0, 0, 0x00050001)]
    program = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
    filters = struct.pack("HxxxxxxP", len(steps), ctypes.addressof(program))
    libc = ctypes.CDLL(None, use_errno=True)
    no_new_privileges, seccomp, with_filter = 38, 22, 2
    assert libc.prctl(no_new_privileges, 1, 0, 0, 0) == 0
    assert libc.prctl(seccomp, with_filter, filters, 0, 0) == 0


def lock_little():
    """As an ordinary user, who may lock no memory. Root may lock what it likes."""
    resource.setrlimit(resource.RLIMIT_MEMLOCK, (0, 0))
    if os.geteuid() == 0:
        os.setgroups([])
        os.setgid(65534)
        os.setuid(65534)


@pytest.fixture
def binary():
    """The program in a directory that any user can enter."""
    with tempfile.TemporaryDirectory() as directory:
        os.chmod(directory, 0o755)
        yield shutil.copy(BINARY, directory)


def refusal(prepare, binary):
    """The one line of a start that insists on io_uring."""
    done = subprocess.run(
        [binary, "--port", "0", "--io", "uring"],
        preexec_fn=prepare,
        capture_output=True,
        text=True,
        timeout=PATIENCE_SECONDS,
    )
    assert (done.returncode, done.stdout) == (1, ""), done
    (line,) = (line for line in done.stderr.splitlines() if line.startswith("ringlane: "))
    return line


def serves_by_epoll(server):
    """Serves a pipeline, long values and a client that waits for another."""
    with redis.Redis(port=server.port, decode_responses=True) as client:
        assert client.info("server")["multiplexing_api"] == "epoll"
        with client.pipeline(transaction=False) as steps:
            for number in range(1000):
                steps.set(f"key:{number}", "x" * number)
            assert steps.execute() == [True] * 1000
        assert sum(map(len, client.mget(f"key:{number}" for number in range(1000)))) == 499500
        client.set("long", "x" * 5_000_000)
        assert client.strlen("long") == len(client.get("long")) == 5_000_000
        with redis.Redis(port=server.port) as other, other.pubsub() as listener:
            listener.subscribe("news")
            assert listener.get_message(timeout=PATIENCE_SECONDS)["type"] == "subscribe"
            client.publish("news", "it works")
            assert listener.get_message(timeout=PATIENCE_SECONDS)["data"] == b"it works"
    assert server.logged().count("serving by epoll") == 1


@pytest.mark.skipif(os.uname().machine != "x86_64", reason="the filter has the numbers of x86-64")
def test_under_the_seccomp_filter_of_containers(binary):
    server = Server(io="auto")
    server.prepare = enter_seccomp
    with server:
        serves_by_epoll(server)
        assert "kernel.io_uring_disabled" in server.logged()
    line = refusal(enter_seccomp, binary)
    assert "io_uring is forbidden here" in line
    assert "kernel.io_uring_disabled" in line


@pytest.mark.skipif(os.uname().machine != "x86_64", reason="the filter has the numbers of x86-64")
@pytest.mark.parametrize("call", [426, 427], ids=["io_uring_enter", "io_uring_register"])
def test_under_a_filter_that_allows_only_a_part_of_io_uring(call):
    with Server(io="auto", prepare=lambda: enter_seccomp([call])) as server:
        serves_by_epoll(server)
        info = redis.Redis(port=server.port).execute_command("INFO server")
    [line] = [it for it in info.decode().splitlines() if it.startswith("io_uring_error:")]
    assert "io_uring_enter and io_uring_register" in line
    # Clients would take these for the separators of fields.
    assert line.count(":") == 1 and "=" not in line


@pytest.fixture
def group():
    """A control group with half a CPU and 128 MB; its directories, one for each hierarchy."""
    try:
        with control_group(128 << 20, half_a_cpu=True) as directories:
            yield directories
    except OSError as error:
        pytest.skip(f"no control group may be made here: {error}")


def test_with_little_locked_memory_half_a_cpu_and_128_mb(binary, group):
    def prepare():
        join(group, os.getpid())
        lock_little()

    server = Server(io="auto")
    # The program's own defaults: as many lanes and as much memory as the group gives.
    server.command = [binary, "--port", "0", "--io", "auto"]
    server.prepare = prepare
    with server:
        serves_by_epoll(server)
        assert len(server.lane_ports) == 1
        with redis.Redis(port=server.port) as client:
            # Twice what there is room for.
            for begin in range(0, 25_000, 100):
                client.mset({f"key:{number}": b"x" * 10_000 for number in range(begin, begin + 100)})
            info = client.info()
        assert info["evicted_keys"] > 0
        assert info["used_memory_rss"] < 128 << 20


def test_too_little_locked_memory_is_named_where_io_uring_must_be(binary):
    assert "ulimit -l" in refusal(lock_little, binary)
