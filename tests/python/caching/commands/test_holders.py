"""Tests the rules for the holder of a plain GET's lease. The keys are on all lanes, and the leases outlast the tests."""

import itertools
import os
import signal

import pytest
import redis

from support.cluster import until
from support.cold import COLD
from support.deployment import HOUR, Caller
from support.nodes import PASSWORD
from support.server import Server
from support.web import Web, bearer

NUMBERS = itertools.count()


@pytest.fixture
def keys(call):
    """Keys that have never had a lease."""
    return [f"page:{next(NUMBERS)}" for _ in range(12)]


def make_stale(call, keys):
    call.each("SET @ old PX 1", keys)
    until(lambda: max(call.each("PTTL @", keys)) < HOUR)


def test_a_lease_ends_when_its_holder_disconnects(deployment, call, keys):
    call("CLASS SET pages page: lease 1h")
    holder, last = deployment.connect(2), deployment.connect(0)
    # A pipeline that has taken one lease need not wait for the others, so each key has its own waiter.
    waiters = {key: deployment.connect(1) for key in keys}
    assert set(holder.each("GET @", keys)) == {None}
    for key, waiter in waiters.items():
        waiter.send(f"GET {key}")
    # The holder leaves while a GET of its own is waiting.
    holder.send(f"GET {keys[0]}")
    holder.connection.disconnect()
    assert {waiter.read() for waiter in waiters.values()} == {None}
    last.send(*(f"GET {key}" for key in keys))
    for key, waiter in waiters.items():
        waiter("SET", key, "new")
    assert {last.read() for _ in keys} == {"new"}
    assert set(call.each("PTTL @", keys)) == {-1}


def test_a_get_that_arrives_with_its_holders_departure_takes_no_lease(standalone):
    process, last = standalone.servers[0].process, standalone.connect()
    last("CLASS SET pages page: lease 1h")
    for key in (f"page:{number}" for number in range(12)):
        holder, waiter = standalone.connect(), standalone.connect()
        assert holder("GET", key) is None and waiter("PING") == "PONG"
        # The server finds both GETs and the end of the holder's input at once.
        process.send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, process.pid, os.WSTOPPED)
        holder.send(f"GET {key}")
        holder.connection.disconnect()
        waiter.send(f"GET {key}")
        process.send_signal(signal.SIGCONT)
        assert waiter.read() is None
        last.send(f"GET {key}")
        waiter("SET", key, "new")
        assert last.read() == "new"


def test_a_waiting_pipeline_is_answered_when_the_holder_disconnects(deployment, call, keys):
    call("CLASS SET pages page: lease 1h")
    holder, waiter = deployment.connect(2), deployment.connect(1)
    assert set(holder.each("GET @", keys)) == {None}
    waiter.send(*(f"GET {key}" for key in keys))
    holder.send(f"GET {keys[0]}")
    holder.connection.disconnect()
    assert {waiter.read() for _ in keys} == {None}


def test_a_lease_with_a_token_outlives_its_connection(deployment, call, keys):
    call("CLASS SET pages page: lease 1h")
    holder = deployment.connect(1)
    tokens = [reply[2] for reply in holder.each(f"LEASE.GET @ {HOUR}", keys[1:])]
    assert holder("GET", keys[0]) is None
    holder.connection.disconnect()
    assert call("GET", keys[0]) is None
    assert {call("LEASE.SET", key, token, "v") for key, token in zip(keys[1:], tokens, strict=True)} == {1}


def test_a_stale_value_is_absent_only_for_the_holder(deployment, call, keys):
    call("CLASS SET pages page: lease 1h stale 1h holder-wait 0")
    make_stale(call, keys)
    other = deployment.connect(-1)
    for key in keys:
        lines = ["GET @", "GET @", "EXISTS @", "MGET @", "SET @ new XX", "SET @ new IFEQ old"]
        assert call.pipeline(*(it.replace("@", key) for it in lines)) == [None, None, 0, [None], None, None]
        assert other.pipeline(f"GET {key}", f"EXISTS {key}", f"SETNX {key} wrong") == ["old", 1, 0]
    assert call("MGET", *keys) == [None] * len(keys)
    assert set(call.each("SETNX @ new", keys[:4])) == {1}
    assert set(call.each("SET @ new NX", keys[4:])) == {"OK"}
    assert set(call.each("SETNX @ newer", keys)) == {0}
    assert set(other.each("GET @", keys)) == {"new"}


def test_another_command_ends_the_wait_for_the_own_lease(call, keys):
    call("CLASS SET pages page: lease 1h")
    call("SET settings dark")
    for key, (line, reply) in zip(keys, itertools.cycle([("GET settings", "dark"), ("PING", "PONG")])):
        assert call.pipeline(f"GET {key}", f"GET {key}", line) == [None, None, reply]
        call.send(f"GET {key}", f"GET {key}")
        assert not call.connection.can_read(0.01)
        call.send(line)
        assert [call.read() for _ in range(3)] == [None, None, reply]
        assert call.pipeline(f"GET {key}", "MULTI", f"SET {key} v", "EXEC") == [None, "OK", "QUEUED", ["OK"]]


@pytest.mark.parametrize("read", ["GET @", f"LEASE.GET @ {HOUR}"])
def test_a_long_reply_does_not_keep_the_holder_from_its_write(call, keys, read):
    call("CLASS SET pages page: lease 1h")
    for key in keys:
        line, long = read.replace("@", key), f"long:{key}"
        call("SET", long, "x" * (128 << 10))
        call(line)
        call("GET", long)
        replies = call.pipeline(*[line] * 40, f"SET {key} v")
        assert replies == [call(line)] * 40 + ["OK"]
        call("DEL", long)


@pytest.mark.parametrize("settings", [{}, COLD], ids=["plain", "cold"])
def test_more_reads_than_a_connection_may_wait_for_do_not_stall_the_holder(settings):
    with Server(requirepass=PASSWORD, **settings) as server, Caller(server.port) as call:
        call("CLASS SET pages page: lease 1h")
        for key, count, values in [("page:few", 40, {"v"}), ("page:many", 5000, {None, "v"})]:
            assert call("GET", key) is None
            *replies, last = call.pipeline(*[f"GET {key}"] * count, f"SET {key} v")
            assert set(replies) <= values and last == "OK"


def test_the_wait_for_another_connection_goes_on(deployment, call, keys):
    call("CLASS SET pages page: lease 1h holder-wait 0")
    waiter = deployment.connect(-1)
    call.each("GET @", keys)
    waiter.send(*(f"GET {key}" for key in keys), "PING")
    assert not waiter.connection.can_read(0.05)
    call.each("SET @ v", keys)
    assert [waiter.read() for _ in range(len(keys) + 1)] == ["v"] * len(keys) + ["PONG"]


def test_the_class_limits_the_wait_for_the_own_lease(deployment, call, keys):
    with pytest.raises(redis.ResponseError, match="holder-wait needs lease"):
        call("CLASS SET pages page: holder-wait 1s")
    call("CLASS SET pages page: lease 1h holder-wait 5ms")
    assert call("CLASS LIST")[0]["holder-wait"] == "5ms"
    assert {call("GET", key) for key in keys for _ in range(2)} == {None}
    assert deployment.class_total("pages", "leases") == len(keys)


def test_pipelines_do_not_wait_for_each_other(deployment, call, keys):
    call("CLASS SET pages page: lease 1h")
    for pair in zip(keys[::2], keys[1::2], strict=True):
        # Each takes its first lease before the other asks for it, because both stop at a blocking command.
        callers = [deployment.connect(node) for node in range(2)]
        for caller, (first, second) in zip(callers, [pair, pair[::-1]], strict=True):
            caller.send(f"GET {first}", "BLPOP go 0", f"GET {second}")
        assert [caller.read() for caller in callers] == [None, None]
        call("RPUSH go 1 1")
        assert [caller.read() for caller in callers] == [["go", "1"]] * 2
        until(lambda callers=callers: any(it.connection.can_read() for it in callers))
        callers.sort(key=lambda it: not it.connection.can_read())
        assert callers[0].read() is None
        callers[0].each("SET @ v", pair)
        assert callers[1].read() == "v"


def test_the_clients_of_an_http_connection_are_not_the_holder(deployment, call, keys):
    call("CLASS SET pages page: lease 1h stale 1h holder-wait 0")
    make_stale(call, keys)
    web = Web(deployment.servers[-1], bearer(PASSWORD))
    assert [web.ask(f"GET /cache/{key}").status for key in keys for _ in range(2)] == [404, 200] * len(keys)


def test_a_holder_stays_on_its_lane(standalone):
    standalone.connect()("CONFIG SET consolidate-lanes no")
    callers = [standalone.connect() for _ in range(48)]
    lanes = [it("CLIENT INFO").split()[-1] for it in callers]
    crowd = [it for it, lane in zip(callers, lanes, strict=True) if lane == lanes[0]]
    # The lane would hand over its first connections.
    holders, idle = crowd[:-2], crowd[-2:]
    idle[0]("CLASS SET pages page: lease 1h holder-wait 0")
    read = lambda: {it("GET", f"page:{number}") for number, it in enumerate(holders)}
    assert read() == {None}
    for caller in set(callers) - set(crowd):
        caller.connection.disconnect()
    until(lambda: all(it("CLIENT INFO").split()[-1] != lanes[0] for it in idle))
    assert {it("CLIENT INFO").split()[-1] for it in holders} == {lanes[0]}
    assert read() == {None}
