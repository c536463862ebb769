"""The server under `ulimit -v` and `ulimit -d`, where a failed allocation would end it."""

import contextlib
import re
import resource

import pytest
import redis

from support.lane_load import DATA, MB, clients_of, log_uniform, use_several_lanes, write
from support.nodes import connect
from support.server import Server

LIMITS = {"-v": resource.RLIMIT_AS, "-d": resource.RLIMIT_DATA}


def limited(option, megabytes, **settings):
    server = Server(**settings)
    if "maxmemory" not in settings:
        at = server.command.index("--maxmemory")
        del server.command[at : at + 2]
    server.prepare = lambda: resource.setrlimit(LIMITS[option], (megabytes * MB, megabytes * MB))
    return server


def setting(client, name):
    return int(client.config_get(name)[name])


@pytest.mark.parametrize(
    ("option", "lanes", "megabytes"),
    [
        ("-v", 1, 400),
        pytest.param("-v", 16, 1200, marks=pytest.mark.long),
        pytest.param("-d", 1, 400, marks=pytest.mark.long),
        pytest.param("-d", 16, 1200, marks=pytest.mark.long),
    ],
)
def test_the_cache_is_filled_again_and_again_with_other_sizes(option, lanes, megabytes):
    with limited(option, megabytes, lanes=lanes, maxmemory=0) as server, clients_of(server, 16) as clients:
        limit = setting(clients[0], "maxmemory")
        assert megabytes * MB / 8 < limit < megabytes * MB
        # The data moves from the slabs to the allocator, and then into the slab of one lane after another.
        phases = [(log_uniform(16 << 10), ""), (log_uniform(MB), "")]
        phases += [(lambda _: 12_000, f"{{{tag}}}") for tag in "abc"]
        for size_of, tag in phases:
            write(clients, size_of, 1.1 * limit, tag)
            assert clients[0].info("memory")["used_memory_dataset"] > limit / 3
            clients[0].config_set("maxmemory", limit - limit // 4)
            clients[0].config_set("maxmemory", limit)
        clients[0].flushall()
        use_several_lanes(clients)


HUGE = [
    ("SETRANGE", "huge", 500 * MB, "x"),
    ("SET", "huge", bytes(100 * MB)),
    ("EVAL", "local t = {} for i = 1, 500 do t[i] = string.rep('x', 2^20) .. i end", 0),
    ("EVAL", "return #redis.call('srandmember', KEYS[1], -40000)", 1, "set"),
    ("SRANDMEMBER", "set", -40_000),
]
MANY_KEYS = [("MGET", *["long"] * 40_000), ("MGET", *["long", "other", "missing"] * 20_000)]


@pytest.mark.parametrize("commands", [HUGE, MANY_KEYS], ids=["one-key", "many-keys"])
def test_commands_that_need_more_than_the_limit_do_not_end_the_server(commands):
    with limited("-v", 500, lanes=2) as server:
        with clients_of(server, 1) as clients:
            write(clients, log_uniform(MB), setting(clients[0], "maxmemory"))
            clients[0].mset({"long": DATA[:15_000], "other": DATA[:15_000]})
            clients[0].sadd("set", DATA[:15_000])
        for command in commands:
            with connect(server.port, None) as client, contextlib.suppress(redis.RedisError):
                client.execute_command(*command)
            assert server.process.poll() is None, (command[:2], server.logged())
            with connect(server.port, None) as client:
                assert client.ping()


@pytest.mark.parametrize("option", LIMITS)
def test_settings_that_cannot_fit_name_a_limit_under_which_they_do(option):
    def advice(text, before):
        return int(re.search(rf"{before}.*?`ulimit {option} (\d+)`", text)[1]) // 1024

    with pytest.raises(AssertionError, match=r"too little for --lanes 16: .* or use --lanes \d") as refusal:
        limited(option, 500, lanes=16).__enter__()
    megabytes = advice(str(refusal.value), "too little")
    with (
        limited(option, megabytes, lanes=16, maxmemory="1gb") as server,
        connect(server.port, None) as client,
    ):
        lowered = setting(client, "maxmemory")
        assert f"maxmemory was lowered to {lowered // MB}mb" in server.logged()
        for name, value in [("maxmemory", lowered + 1), ("maxmemory", 0), ("proto-max-bulk-len", "512mb")]:
            with pytest.raises(
                redis.ResponseError, match=rf"between 1 and \d+ .* limited to {megabytes} MiB"
            ):
                client.config_set(name, value)
        megabytes = advice(server.logged(), "maxmemory was lowered")
    with (
        limited(option, megabytes, lanes=16, maxmemory="1gb") as server,
        connect(server.port, None) as client,
    ):
        assert setting(client, "maxmemory") == 1024 * MB


def test_a_script_borrows_no_memory():
    script = "redis.call('INCR', 'runs') local t = {} for i = 1, 90 do t[i] = string.rep('x', 2^20 + i) end"
    with (
        limited("-v", 4000, lanes=1) as server,
        pytest.raises(redis.ResponseError, match="script-memory-limit"),
    ):
        connect(server.port, None).eval(script, 0)
