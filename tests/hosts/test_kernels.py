"""An ordinary user with default limits runs the server on Debian's kernels."""

import os
import re

import pytest

from guest import AS_USER, Guest
from support.server import BINARY

# These tests of net/serve depend on how the kernel accepts, receives, sends and closes.
SOCKET_TESTS = """connections::a_reply_leaves connections::connections_are_spread connections::more_senders
    main_port::a_half_closed main_port::one_byte_at main_port::values_of_any_size blocking::a_disconnected
    blocking::a_wait_ends hostile::a_client_that_never_reads hostile::half_frames hostile::malformed
    hostile::output_beyond pushes::a_client_receives_its_own""".split()

TIME_TO_CLOSE = """python3 -c '
import socket, time
client = socket.create_connection(("127.0.0.1", 6379))
client.sendall(b"QUIT\\r\\n")
assert client.recv(9) == b"+OK\\r\\n"
start = time.monotonic()
assert client.recv(9) == b""
print(time.monotonic() - start)'"""


@pytest.mark.parametrize(
    ("kernel", "backend"), [("5.10", "epoll"), ("6.1", "io_uring"), ("6.12", "io_uring")]
)
def test_sockets_work_and_the_log_has_no_warning(tmp_path, kernel, backend):
    files = {"ringlane": BINARY, "socket-tests": os.environ["TEST_SOCKETS_PROGRAM"]}
    with Guest(tmp_path, files).booted(kernel) as guest:
        guest.serve()
        info = guest.info()
        assert f"Linux {kernel}." in info["os"] and info["multiplexing_api"] == backend
        # Linux 6.1 would keep each registered socket open for a second.
        assert any(float(guest.run(TIME_TO_CLOSE)) < 0.5 for _ in range(10))
        log = guest.run("redis-cli shutdown; cat /run/log")
        assert not re.search("WARN|ERROR|locked", log), log
        assert ("use Linux 6.1 or newer" in log) == (backend == "epoll")
        report = guest.run(
            f"cd /home/user; ulimit -n hard; {AS_USER} socket-tests --quiet {' '.join(SOCKET_TESTS)}"
        )
        assert f"ok. {len(SOCKET_TESTS)} passed" in report, report
