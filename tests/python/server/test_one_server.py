"""Checks histories of concurrent clients for orders that a server with one thread could never show."""

import contextlib
import random
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis

from support.cold import switch
from support.nodes import Cluster, connect
from support.server import Server

KEYS = [f"key:{number}" for number in range(8)]
ROUNDS = 40
DEPTH = 10


@contextlib.contextmanager
def serving(kind, directory):
    """Yields a function that connects a new client."""
    if kind in ("standalone", "guests"):
        # The switch keeps the clients on different lanes.
        with Server(lanes=8, environment=switch(kind) if kind == "guests" else None) as server:
            yield lambda: redis.Redis(port=server.port)
    else:
        with Cluster(directory, layout=kind, lanes=4) as cluster:
            cluster.start_all()
            yield lambda: connect(cluster.ports[0])


@pytest.fixture(
    scope="module", params=["standalone", "guests", pytest.param("single", marks=pytest.mark.long)]
)
def server(request, tmp_path_factory):
    with serving(request.param, tmp_path_factory.mktemp("nodes")) as open_client:
        yield open_client


def together(server, *steps):
    """Gives each step a client, which sends it in pipelines with rising numbers. Returns the replies of each."""

    def run(step):
        replies = []
        with server() as client:
            for first in range(1, ROUNDS * DEPTH, DEPTH):
                pipeline = client.pipeline(transaction=False)
                for number in range(first, first + DEPTH):
                    step(pipeline, number)
                replies += pipeline.execute()
        return replies

    server().flushall()
    with ThreadPoolExecutor(len(steps)) as pool:
        return list(pool.map(run, steps))


def test_readers_see_a_growing_prefix_of_a_pipeline(server):
    """The writes have one order, so each read bounds how many of them have run, and that number never falls."""
    asked = [[], [], []]

    def write(pipeline, number):
        for key in KEYS:
            pipeline.set(key, number)

    def reader(reads):
        def read(pipeline, _):
            for count in 1, 1, 1, 4:
                reads.append(random.sample(range(len(KEYS)), count))
                pipeline.mget(KEYS[at] for at in reads[-1]) if count > 1 else pipeline.get(KEYS[reads[-1][0]])

        return read

    for reads, replies in zip(asked, together(server, write, *map(reader, asked))[1:], strict=True):
        done = 0
        for positions, reply in zip(reads, replies, strict=True):
            values = reply if isinstance(reply, list) else [reply]
            overwritten_by = [int(it or 0) * len(KEYS) + at for at, it in zip(positions, values, strict=True)]
            done = max(done, max(overwritten_by) - len(KEYS) + 1)
            assert done <= min(overwritten_by), (positions, values)


def test_no_read_sees_half_of_an_mset_or_a_del(server):
    _, deleted, counts, values = together(
        server,
        lambda it, number: it.mset(dict.fromkeys(KEYS, number)),
        lambda it, _: it.delete(*KEYS),
        lambda it, _: it.exists(*KEYS),
        lambda it, _: it.mget(KEYS),
    )
    assert {*deleted, *counts} <= {0, len(KEYS)}
    assert all(len(set(it)) == 1 for it in values)


def test_a_single_mget_sees_no_half_of_a_script_with_an_undeclared_key(server):
    script = "redis.call('INCR', KEYS[1]) for _ = 1, 20000 do end redis.call('DECR', ARGV[1])"
    writer, reader = server(), server()
    writer.mset(dict.fromkeys(KEYS, 0))
    with ThreadPoolExecutor(1) as pool:
        transfers = pool.submit(lambda: [writer.eval(script, 1, *random.sample(KEYS, 2)) for _ in range(300)])
        while not transfers.done():
            assert sum(map(int, reader.mget(KEYS))) == 0
        transfers.result()


def test_messages_arrive_in_the_order_of_their_writes(server):
    def transaction(name, *keys):
        def send(pipeline, number):
            pipeline.execute_command("MULTI")
            for key in keys:
                pipeline.rpush(key, f"{name}{number}")
            pipeline.publish("news", f"{name}{number}").execute_command("EXEC")

        return send

    def script(pipeline, number):
        pipeline.eval(
            "redis.call('RPUSH', KEYS[1], ARGV[1]) redis.call('PUBLISH', 'news', ARGV[1])", 1, "log", number
        )

    with server().pubsub() as subscriber:
        subscriber.subscribe("news")
        assert subscriber.get_message(timeout=60)["type"] == "subscribe"
        together(server, transaction("a", "log"), transaction("b", "log", "other"), script)
        written = server().lrange("log", 0, -1)
        assert [subscriber.get_message(timeout=60)["data"] for _ in written] == written


@pytest.mark.parametrize("transaction", [False, True])
def test_the_messages_of_scripts_keep_their_places_among_others(server, transaction):
    script = "redis.call('GET', KEYS[1]) redis.call('PUBLISH', 'steps', ARGV[1])"
    with server().pubsub() as subscriber:
        subscriber.subscribe("steps")
        assert subscriber.get_message(timeout=60)["type"] == "subscribe"
        pipeline = server().pipeline(transaction=transaction)
        for number in range(60):
            pipeline.eval(script, 1, f"step:{number}", number) if number % 3 else pipeline.publish(
                "steps", number
            )
        pipeline.execute()
        assert [int(subscriber.get_message(timeout=60)["data"]) for _ in range(60)] == list(range(60))


@pytest.mark.parametrize("kind", ["standalone", pytest.param("spread", marks=pytest.mark.long)])
def test_no_key_or_field_expires_while_a_script_runs(tmp_path, kind):
    script = """
        redis.call('SET', KEYS[1], 0, 'PX', 2)
        redis.call('HSETEX', KEYS[2], 'PX', 2, 'FIELDS', 1, 'field', 0)
        local function now() local time = redis.call('TIME') return time[1] + time[2] / 1e6 end
        local last = now() + 0.15
        repeat until now() > last
        return {redis.call('PTTL', KEYS[1]), redis.call('HPTTL', KEYS[2], 'FIELDS', 1, 'field')[1]}"""
    with serving(kind, tmp_path) as server:
        for keys in [("{a}1", "{a}2"), ("a", "b")][: 1 if kind == "spread" else 2]:
            assert server().eval(script, 2, *keys) == [2, 2]
            assert server().exists(keys[0]) == 0


def test_scripts_can_ask_about_the_server_and_its_channels(server):
    client = server()
    client.flushall()
    client.mset(dict.fromkeys(KEYS, 1))
    with server().pubsub() as subscriber:
        subscriber.subscribe(*KEYS)
        assert all(subscriber.get_message(timeout=60) for _ in KEYS)
        for keys in [], KEYS:

            def call(*words, keys=keys):
                return client.eval("return redis.call(unpack(ARGV))", len(keys), *keys, *words)

            assert b"db0:keys=8," in call("INFO", "keyspace") and b"redis_version:" in call("INFO")
            assert call("PUBSUB", "NUMSUB", *KEYS)[1::2] == [1] * len(KEYS)
            assert call("PUBSUB", "CHANNELS", "key:*") == [key.encode() for key in KEYS]
            assert call("PUBSUB", "NUMPAT") == 0
            with pytest.raises(redis.ResponseError, match="wrong number"):
                call("PUBSUB", "CHANNELS", "a", "b")


def test_monitor_shows_what_a_script_asks_about_the_server(server):
    client = server()
    with server().monitor() as monitor:
        client.eval("redis.call('INFO', 'keyspace') redis.call('GET', KEYS[1])", 1, "last")
        calls = (it["command"] for it in monitor.listen() if it["client_type"] == "lua")
        assert next(calls) == "INFO keyspace"


def test_a_transaction_delivers_more_messages_than_it_holds_back(server):
    script = "for n = ARGV[1], ARGV[1] + 3999 do redis.call('PUBLISH', 'many', n) end"
    with server().pubsub() as subscriber:
        subscriber.subscribe("many")
        assert subscriber.get_message(timeout=60)["type"] == "subscribe"
        transaction = server().pipeline()
        for number, key in enumerate(KEYS[:3]):
            transaction.eval(script, 1, key, 4000 * number)
        transaction.publish("many", 12_000).execute()
        assert all(int(subscriber.get_message(timeout=60)["data"]) == it for it in range(12_001))


def test_a_read_that_waits_for_a_script_sees_one_time(server):
    script = (
        "local last = ARGV[1] + 10 repeat local t = redis.call('TIME') until t[1] * 1e3 + t[2] / 1e3 > last"
    )
    client, deadline = server(), round(time.time() * 1000) + 200
    for key in KEYS:
        client.set(key, 1, pxat=deadline)
    with ThreadPoolExecutor(1) as pool:
        pool.submit(server().eval, script, 1, KEYS[0], deadline)
        while found := client.exists(*KEYS):
            assert found == len(KEYS)
