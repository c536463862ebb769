"""Tests what `ringlane top` shows, and how it treats a terminal."""

import os
import pty
import re
import select
import signal
import subprocess
import termios

import pytest
import redis

from support.server import BINARY, PATIENCE_SECONDS, Server


def top(server):
    command = [BINARY, "top", "--port", str(server.port)]
    page = subprocess.check_output(command, text=True, timeout=PATIENCE_SECONDS)
    assert "longest turn" in page
    return page


def test_top_shows_patterns_and_escapes_the_names_of_keys():
    with Server() as server, redis.Redis(port=server.port, db=1) as client:
        client.mset({f":1:product:{number}": "v" for number in range(500)})
        client.set(b"\x1b[2J\xff", "x" * (1 << 20))
        page = top(server)
        assert re.search(r"^1 .* 100\.0%  :1:product:\*$", page, re.MULTILINE), page
        assert r'MB  string  "\x1b[2J\xff"' in page and "\x1b" not in page, page
        info = client.info("everything")
        assert info["cmdstat_patterns"]["calls"] <= 1 + info["uptime_in_seconds"] // 10


def test_top_tells_a_user_who_may_not_see_patterns():
    with Server() as server, redis.Redis(port=server.port) as client:
        client.execute_command("ACL", "SETUSER", "default", "resetkeys", "~app:*")
        assert re.search("no key patterns: .*NOPERM", top(server))


def test_top_works_with_a_server_that_lacks_the_command():
    with Server("--rename-command", "PATTERNS", "") as server:
        assert "key patterns" not in top(server)


def test_top_cuts_no_line_in_a_pipe():
    with Server(slowlog_log_slower_than=0) as server, redis.Redis(port=server.port) as client:
        client.set("k" * 120, "x" * (1 << 20))
        page = top(server)
        assert "k" * 120 in page and "…" not in page and "hidden" not in page


@pytest.mark.parametrize("ending", [b"q", signal.SIGINT, signal.SIGTERM])
def test_top_says_what_it_hides_and_restores_the_terminal(ending):
    keyboard, terminal = pty.openpty()
    termios.tcsetwinsize(terminal, (24, 80))
    modes = termios.tcgetattr(terminal)
    with Server(lanes=16) as server:
        command = [BINARY, "top", "--port", str(server.port), "--interval", "3600"]
        process = subprocess.Popen(
            command,
            stdin=terminal,
            stdout=terminal,
            preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL),
        )
        try:
            page = b""
            while not page.endswith(b"\x1b[J"):
                assert select.select([keyboard], [], [], PATIENCE_SECONDS)[0]
                page += os.read(keyboard, 4096)
            assert re.search(rb"\d+ rows are hidden", page) and page.count(b"\n") < 24
            assert termios.tcgetattr(terminal) != modes
            if ending == b"q":
                os.write(keyboard, b"xq")
            else:
                process.send_signal(ending)
            assert process.wait(PATIENCE_SECONDS) == (0 if ending == b"q" else -ending)
        finally:
            process.kill()
    assert termios.tcgetattr(terminal) == modes
    os.close(keyboard)
    os.close(terminal)
