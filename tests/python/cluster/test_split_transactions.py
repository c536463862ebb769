"""Tests `split-transactions`, and what the layout `spread` reports about the commands that it refuses."""

import hashlib
import random
import threading

import pytest
import redis

from support.cluster import until
from support.deployment import Caller
from support.doctor import findings
from support.nodes import PASSWORD, Cluster, connect
from support.server import Server


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("nodes"), layout="spread", split_transactions="yes") as cluster:
        cluster.start_all()
        yield cluster


def random_command(chance):
    def key():
        return f"{{{chance.randrange(12)}}}{chance.randrange(3)}"

    def several(make):
        return " ".join(make() for _ in range(chance.randint(1, 6)))

    return chance.choice(
        [
            *(f"{verb} {key()}" for verb in ("GET", "INCR", "LPOP", "TYPE")),
            *(f"{verb} {key()} {chance.randrange(99)}" for verb in ("SET", "APPEND", "RPUSH")),
            *(f"{verb} {several(key)}" for verb in ("MGET", "DEL", "EXISTS", "UNLINK")),
            "MSET " + several(lambda: f"{key()} {chance.randrange(99)}"),
            "RENAME {3}0 {3}1",
            "PING",
            "ECHO hello",
        ]
    )


@pytest.mark.parametrize("protocol", [2, 3])
def test_a_split_transaction_answers_like_one_server(cluster, protocol):
    chance = random.Random(protocol)
    with (
        Server(requirepass=PASSWORD) as server,
        Caller(server.port, protocol) as model,
        Caller(cluster.ports[0], protocol) as call,
    ):
        call("FLUSHALL")
        for _ in range(300):
            lines = [random_command(chance) for _ in range(chance.choice([1, 2, 5, 40]))]
            lines = ["SET {0}0 1", "MULTI", *lines, "EXEC", "MGET {0}0 {1}0"]
            assert repr(call.pipeline(*lines)) == repr(model.pipeline(*lines)), lines


def test_a_pipeline_may_have_every_slot_and_long_values(cluster):
    values = {f"key:{number}": b"%d" % number for number in range(40_000)}
    values |= {f"long:{number}": bytes([number]) * 300_000 for number in range(40)}
    with redis.Redis(port=cluster.ports[1], password=PASSWORD) as client:
        pipeline = client.pipeline().mset(values)
        for key in values:
            pipeline.expire(key, 1000)
        assert pipeline.execute() == [True] * (1 + len(values))
        for key in values:
            pipeline.get(key)
        assert pipeline.execute() == list(values.values())
        assert pipeline.mget(values).delete(*values).execute() == [list(values.values()), len(values)]


def test_a_split_transaction_is_atomic_within_each_slot(cluster):
    keys, is_done = [f"{{{tag}}}:{side}" for side in "ab" for tag in "uvwxyz"], threading.Event()

    def write(port):
        with Caller(port) as call:
            while not is_done.is_set():
                call.transaction(*(f"INCR {key}" for key in keys))

    writers = [threading.Thread(target=write, args=[port]) for port in cluster.ports]
    for writer in writers:
        writer.start()
    try:
        with Caller(cluster.ports[0]) as call:
            for _ in range(500):
                values = call.transaction(*(f"GET {key}" for key in keys))
                assert values[:6] == values[6:]
    finally:
        is_done.set()
        for writer in writers:
            writer.join()
    assert int(values[0]) > 0


@pytest.mark.parametrize("first", [("EVAL", "@", 1, "first"), ("SCRIPT", "LOAD", "@")])
def test_a_script_may_be_introduced_in_the_transaction_that_uses_it(cluster, first):
    with connect(cluster.ports[0]) as client:
        for number in range(20):
            script, pipeline = f"return {{KEYS[1], ARGV[1]}} -- {first[0]} {number}", client.pipeline()
            pipeline.execute_command(*(script if it == "@" else it for it in first))
            for key in "abcdefgh":
                pipeline.evalsha(hashlib.sha1(script.encode()).hexdigest(), 1, key, "v")
            assert pipeline.execute()[1:] == [[key.encode(), b"v"] for key in "abcdefgh"]


def test_what_needs_more_than_a_batch_is_still_refused(cluster):
    def refusals(port, *lines):
        with Caller(port) as call:
            call.send(*lines)
            return " ".join(f"{it!r} {it}" for it in (call.reply_or_error() for _ in lines))

    with Caller(cluster.ports[0]) as call:
        call("FLUSHALL")
        for lines in (
            ["WATCH a", "MULTI", "SET a 1", "SET b 1", "EXEC"],
            ["MULTI", "SET c 1", "MSETNX a 1 b 1", "EXEC"],
            ["MULTI", "SET c 1", "RENAME a b", "EXEC"],
        ):
            assert "same slot" in refusals(cluster.ports[0], *lines)
        for port in cluster.servers[cluster.ports[0]].lane_ports:
            assert "Error" in refusals(port, "MULTI", "MSET a 1 b 1", "EXEC")
        assert call("DBSIZE") == 0


def test_refusals_show_in_the_log_the_status_and_doctor(tmp_path):
    def names_remedies(text):
        return "split-transactions" in text and "layout single" in text

    with Cluster(tmp_path, layout="spread") as cluster:
        cluster.start_all()
        port = next(it for it in cluster.ports if it != cluster.raft_leader())
        with connect(cluster.servers[port].lane_ports[0]) as client, pytest.raises(redis.ResponseError):
            client.mget("a", "b")
        assert not names_remedies(cluster.page() + cluster.logs())
        with connect(port) as client:
            with pytest.raises(redis.ResponseError) as refusal:
                client.pipeline().set("a", 1).set("b", 1).execute()
            assert names_remedies(str(refusal.value))
            until(lambda: names_remedies(cluster.page()))
            assert names_remedies(cluster.servers[port].logged())
            assert any(names_remedies(str(it)) for it in findings("-p", cluster.ports[0], "-a", PASSWORD))
            client.config_set("split-transactions", "yes")
            assert client.pipeline().set("a", 1).set("b", 1).execute() == [True, True]
            client.config_resetstat()
            until(lambda: not names_remedies(cluster.page()))
