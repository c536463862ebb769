"""Tests the key patterns and the largest keys in `ringlane top`."""

import re
import subprocess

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
