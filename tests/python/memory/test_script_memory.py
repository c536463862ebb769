"""Scripts may borrow memory beyond the default `script-memory-limit`, so that they are not aborted half done."""

import pytest
import redis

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
