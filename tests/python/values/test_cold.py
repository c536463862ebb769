"""Every way by which a command reaches a cold value, through the real port."""

import json
import socket
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis

from support.cluster import until
from support.cold import COLD, MB, check, fill, stats, switch, value, wait_for_disk
from support.server import PATIENCE_SECONDS, Server, peak_bytes

KEYS = [f"key:{number}" for number in range(12)]
VALUES = [value(key, 600) for key in KEYS]
TOO_MUCH = "more cold data"
GET_ALL = "local all = {} for i, key in ipairs(%s) do all[i] = redis.call('get', key) end return all"


def connect(server):
    return redis.Redis(port=server.port, socket_timeout=PATIENCE_SECONDS, retry=None)


def run(client, commands, transaction=False):
    pipeline = client.pipeline(transaction=transaction)
    for command in commands:
        pipeline.execute_command(*(command.split() if isinstance(command, str) else command))
    return pipeline.execute(raise_on_error=False)


@pytest.fixture(
    scope="module",
    params=[("auto", 1, "cold"), ("auto", 3, "compressed,cold"), ("epoll", 2, "cold")],
    ids=lambda param: "-".join(map(str, param)),
)
def all_cold(request):
    io, lanes, values = request.param
    with Server(io=io, lanes=lanes, environment=switch(values), **COLD) as server:
        yield server


@pytest.fixture
def client(all_cold):
    """A client of a server in which `KEYS` are cold."""
    with connect(all_cold) as client:
        client.flushall()
        client.mset(dict(zip(KEYS, VALUES, strict=True)))
        until(lambda: stats(client)["cold_keys"] == len(KEYS))
        client.config_resetstat()
        yield client
        assert client.info("stats")["evicted_keys"] == 0


def test_a_cold_read_counts_once(client):
    assert check(client, KEYS, 600) == []
    assert stats(client)["cold_hits"] == client.info("stats")["keyspace_hits"] == len(KEYS)
    assert client.info("commandstats")["cmdstat_get"]["calls"] == len(KEYS)


def test_commands_that_need_no_value_do_not_read_the_disk(client):
    replies = {
        "EXISTS key:0 key:1": 2,
        "EXPIRE key:0 1000": 1,
        "PERSIST key:0": 1,
        "TTL key:0": -1,
        "TYPE key:0": b"string",
        "STRLEN key:0": 600,
        "TOUCH key:0": 1,
        "TAG.ADD key:0 tag": 1,
        "SETNX key:0 other": 0,
        "SET key:0 other NX": None,
        "MSETNX key:0 a key:1 b key:2 c key:3 d": 0,
        "SET key:4 new XX EX 1000": True,
        "MSET key:5 a key:6 b key:7 c key:8 d": True,
        "DEL key:9 key:10 key:11": 3,
    }
    assert run(client, replies) == list(replies.values())
    assert run(client, [f"EXPIRE {key} 1000" for key in KEYS[:4]], transaction=True) == [1] * 4
    assert len(list(client.scan_iter(_type="string"))) == 9
    assert client.object("encoding", "key:0") == b"raw"
    assert stats(client)["cold_hits"] == 0
    assert client.mget(KEYS) == [*VALUES[:4], b"new", b"a", b"b", b"c", b"d", None, None, None]
    assert all(client.ttl(key) > 0 for key in KEYS[:5])


@pytest.mark.parametrize("transaction", [False, True])
def test_commands_keep_their_order(client, transaction):
    commands, replies = [], []
    for key, old in zip(KEYS, VALUES, strict=True):
        commands += [
            f"APPEND {key} x",
            f"STRLEN {key}",
            f"MGET {key} none",
            f"SET {key} y",
            f"RENAME {key} to",
        ]
        replies += [601, 601, [old + b"x", None], True, True]
    assert run(client, [*commands, "GETDEL to", "DBSIZE"], transaction) == [*replies, b"y", 0]


def test_a_watch_follows_the_write_before_it(client):
    connection = client.connection_pool.get_connection()
    connection.send_packed_command([b"APPEND key:0 x\r\nWATCH key:0\r\nMULTI\r\nSTRLEN key:0\r\nEXEC\r\n"])
    assert [connection.read_response() for _ in range(5)] == [601, b"OK", b"OK", b"QUEUED", [601]]


def test_commands_of_very_many_keys(client):
    assert client.mget(KEYS * 100) == VALUES * 100
    assert run(client, [f"GET {key}" for key in KEYS * 50], transaction=True) == VALUES * 50
    assert client.eval("return redis.call('mget', unpack(ARGV))", 0, *KEYS * 100) == VALUES * 100
    assert client.eval("return redis.call('del', unpack(ARGV))", 0, *KEYS * 100) == len(KEYS)


def test_scripts_read_declared_and_undeclared_keys(client):
    assert client.eval(GET_ALL % "KEYS", len(KEYS), *KEYS) == VALUES
    assert client.eval(GET_ALL % "ARGV", 0, *KEYS) == VALUES
    # The keys first come to the script without their values.
    assert client.eval("redis.call('exists', unpack(ARGV)) " + GET_ALL % "ARGV", 0, *KEYS) == VALUES
    assert sorted(client.eval(GET_ALL % "redis.call('keys', '*')", 0)) == sorted(VALUES)


def test_more_scripts_wait_for_the_disk_than_a_lane_has_interpreters(client, all_cold):
    keys = fill(client, 150, 600, prefix="script")
    connections = [redis.Connection(port=all_cold.port, socket_timeout=PATIENCE_SECONDS) for _ in keys]
    for connection in connections:
        connection.connect()
    client.client_pause(PATIENCE_SECONDS * 1000, all=False)
    for connection, key in zip(connections, keys, strict=True):
        connection.send_command("EVAL", "return redis.call('get', ARGV[1])", 1, f"{{{key}}}other", key)
    client.client_unpause()
    assert [connection.read_response() for connection in connections] == [value(key, 600) for key in keys]


def test_sort_looks_up_cold_values(client):
    client.rpush("list", *range(len(KEYS)))
    sort = ["SORT", "list", "BY", "nosort", "GET", "key:*"]
    assert client.execute_command(*sort) == VALUES
    assert client.eval("return redis.call(unpack(ARGV))", 0, *sort) == VALUES
    assert run(client, ["EXISTS key:0 key:1 key:2", sort], transaction=True) == [3, VALUES]
    client.mset({f"weight:{number}": f"-{number}.5" for number in range(len(KEYS))})
    assert client.sort("list", by="weight:*", get="key:*", store="key:0") == len(KEYS)
    assert client.lrange("key:0", 0, -1) == VALUES[::-1]


def test_a_helper_thread_gets_cold_values(client):
    client.mset({"{a}1": b"ab" * 1000, "{a}2": b"b" * 2000, "b": b"a" * 2000})
    assert [client.lcs("{a}1", other, len=True) for other in ["{a}2", "b"]] == [1000, 1000]
    assert stats(client)["cold_hits"] > 0


def test_a_blocked_command_whose_key_becomes_a_cold_string(client, all_cold):
    with ThreadPoolExecutor() as pool:
        popped = pool.submit(connect(all_cold).blpop, ["{a}list", "{a}string"])
        until(lambda: client.info("clients")["blocked_clients"] == 1)
        client.set("{a}string", "text")
        until(lambda: stats(client)["cold_keys"] == len(KEYS) + 1)
        assert run(client, ["RPUSH {a}list x", "LPOP {a}list"]) == [1, None]
        assert popped.result() == (b"{a}list", b"x")
    assert client.get("{a}string") == b"text"


def test_caching_commands_and_http(client, all_cold):
    assert client.execute_command("LEASE.GET", "key:0", 1000)[:2] == [b"hit", VALUES[0]]
    assert client.restore("copy", 0, client.dump("key:1"))
    assert client.get("copy") == VALUES[1]
    client.execute_command("SET", "page", "text", "TAGS", 1, "tag")
    with urllib.request.urlopen(f"{all_cold.url}/get/page", timeout=PATIENCE_SECONDS) as response:
        assert json.load(response) == {"result": "text"}
    assert run(client, ["GET page", "INVALIDATE TAGS tag", "GET page"])[::2] == [b"text", None]


def test_clients_that_leave_during_their_fetches(client, all_cold):
    for key in KEYS:
        with socket.create_connection(("127.0.0.1", all_cold.port)) as leaving:
            leaving.sendall(f"GET {key}\r\nMULTI\r\nGET {key}\r\nGET key:0\r\nEXEC\r\n".encode() * 20)
    assert run(client, [f"GETDEL {key}" for key in KEYS], transaction=True) == VALUES


@pytest.mark.long
@pytest.mark.parametrize("lanes", [1, 3])
def test_commands_over_more_cold_data_than_memory_lose_no_key(lanes):
    size = MB // 2
    with Server(lanes=lanes, **COLD) as server, connect(server) as client:
        keys = [fill(client, 1, size, prefix=number)[0] for number in range(400)]
        client.rpush("list", *keys)
        before = peak_bytes(server)
        assert client.mget(keys) == [value(key, size) for key in keys]
        assert check(client, keys, size) == []
        lengths = (
            "local sum = 0 for _, key in ipairs(ARGV) do sum = sum + #redis.call('get', key) end return sum"
        )
        assert client.eval(lengths, 0, *keys) == len(keys) * size
        for command in [
            ["MGET", *keys[:250]],
            ["BITOP", "OR", "to", *keys],
            ["SORT", "list", "BY", "nosort", "GET", "*"],
            ["EVAL", "return redis.call('mget', unpack(ARGV))", 0, *keys],
        ]:
            with pytest.raises(redis.ResponseError, match=TOO_MUCH):
                client.execute_command(*command)
        for some in [keys, keys * 2]:
            replies = run(client, [f"GET {key}" for key in some], transaction=True)
            refusals = [reply for key, reply in zip(some, replies, strict=True) if reply != value(key, size)]
            assert refusals
            assert [str(it)[:80] for it in refusals if TOO_MUCH not in str(it)] == [], stats(client)
        replies = run(
            client, [*(f"GET {key}" for key in keys * 2), f"APPEND {keys[200]} x"], transaction=True
        )
        assert replies[-1] == size + 1
        assert client.exists(*keys) == len(keys)
        # The limit is 16 MiB, and the rest is for the fetches and the output.
        assert peak_bytes(server) - before < 32 * MB


@pytest.mark.long
@pytest.mark.parametrize(("io", "lanes"), [("auto", 1), ("epoll", 3)])
def test_writes_under_noeviction_wait_for_the_disk(io, lanes):
    size = 100_000
    with (
        Server(io=io, lanes=lanes, maxmemory_policy="noeviction", **COLD) as server,
        connect(server) as client,
    ):
        keys = fill(client, 2000, size, paced=False)
        wait_for_disk(client)
        assert check(client, keys, size) == []


def test_hits_across_lanes_count_as_hits_on_disk():
    with Server(lanes=3, environment=switch("cold"), **COLD) as server, connect(server) as client:
        keys = fill(client, 20)
        client.hset("hash", "field", "value")
        run(client, [*(f"GET {key}" for key in keys), "HGET hash field"], transaction=True)
        client.eval("for _, key in ipairs(KEYS) do redis.call('get', key) end", len(keys), *keys)
        assert (stats(client)["cold_hits"], stats(client)["memory_hits"]) == (40, 1)


def test_dump_and_copy_count_as_hits_on_disk():
    with Server(lanes=1, environment=switch("cold"), **COLD) as server, connect(server) as client:
        first, second = fill(client, 2)
        assert client.dump(first) and client.copy(second, "copy")
        assert (stats(client)["cold_hits"], stats(client)["memory_hits"]) == (2, 0)


def test_cold_values_of_a_newly_protected_class_leave_the_disk_when_they_are_written():
    with Server(environment=switch("cold"), **COLD) as server, connect(server) as client:
        keys = fill(client, 12)
        until(lambda: stats(client)["cold_keys"] == 12)
        client.execute_command("CLASS SET kept key: evict no")
        assert (stats(client)["cold_keys"], check(client, keys)) == (12, [])
        fill(client, 12)
        assert (stats(client)["cold_keys"], check(client, keys)) == (0, [])
