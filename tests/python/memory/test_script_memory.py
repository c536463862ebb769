"""Scripts may borrow memory beyond the default `script-memory-limit`, so that they are not aborted half done."""

import pytest
import redis

from support.cluster import PATIENCE_SECONDS
from support.server import Server

# It holds so many megabytes.
HOLD = "local all = {} for n = 1, ARGV[1] do all[n] = string.rep('x', 2^20 + n) end return #all"
WRITE = "redis.call('INCR', 'runs') "


def test_the_default_limit_gives_way_and_a_configured_one_does_not():
    with Server() as server, redis.Redis(port=server.port) as client:
        assert client.eval(WRITE + HOLD, 0, 90) == client.eval(HOLD, 0, 90) == 90
        client.config_set("script-memory-limit", "64mb")
        with pytest.raises(redis.ResponseError, match="script-memory-limit"):
            client.eval(WRITE + HOLD, 0, 90)


@pytest.mark.long
def test_no_key_is_evicted_for_what_a_script_borrows():
    with Server(maxmemory="256mb") as server, redis.Redis(port=server.port) as client:
        client.mset(dict.fromkeys(range(7000), bytes(10_000)))
        assert client.eval(WRITE + HOLD, 0, 400) == 400
        assert client.info()["evicted_keys"] == 0


def test_a_script_that_writes_beyond_maxmemory_finishes():
    """Its keys cannot be evicted before it ends, so waiting for memory would be in vain."""
    script = "for n = 1, 200000 do redis.call('SET', '{tag}' .. n, ARGV[1]) end return 1"
    with (
        Server(lanes=4, maxmemory="96mb") as server,
        redis.Redis(port=server.port, socket_timeout=PATIENCE_SECONDS) as client,
    ):
        assert client.eval(script, 0, bytes(1000)) == 1
