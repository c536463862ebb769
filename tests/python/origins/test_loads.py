"""Tests what the readers of a key get from its loads, and what WATCH and client-side caches make of them."""

import contextlib
import queue

import pytest
import redis

from support.cluster import PATIENCE_SECONDS, until
from support.deployment import Caller
from support.nodes import PASSWORD
from support.origins import HttpOrigin, write_settings
from support.server import Server

INVALIDATIONS = ["KEYS api:1", "TAGS row:1", "CLASS api", "MATCH api:*"]


@pytest.fixture
def origin():
    with HttpOrigin() as origin:
        yield origin


@pytest.fixture
def start(origin, tmp_path):
    """Starts a server, and returns a function that connects to it."""
    with contextlib.ExitStack() as stack:

        def start(settings=None, **options):
            options = {"tags": "row:{key}", "absent_ttl": "1h"} | options
            file = write_settings(tmp_path, {"api": {"url": origin.url}}, **options)
            server = stack.enter_context(Server(file, lanes=2, requirepass=PASSWORD, **settings or {}))
            return lambda **options: stack.enter_context(Caller(server.port, **options))

        yield start


def answers_on_demand(origin):
    """Each load of the key 1 waits for a status and a body from the returned queue."""
    answers = queue.Queue()
    origin.overrides["1"] = lambda handler: handler.answer(*answers.get(timeout=PATIENCE_SECONDS))
    return answers


def tracking(connect):
    """Returns a client that tracks its reads, and the connection that gets its invalidations."""
    reader, listener = connect(), connect(protocol=2)
    reader("CLIENT TRACKING on REDIRECT", listener("CLIENT ID"))
    listener("SUBSCRIBE __redis__:invalidate")
    return reader, listener


def test_a_read_waits_for_at_most_two_loads(origin, start):
    connect, answers = start(), answers_on_demand(origin)
    call, (first, listener), second, late = connect(), tracking(connect), connect(), connect()

    def wait(reader, line):
        misses = call("CLASS STATS api")["api"]["misses"]
        reader.send(line)
        until(lambda: call("CLASS STATS api")["api"]["misses"] > misses)

    cases = [((200, b"new"), "new"), ((404,), None), ((200, b"x" * 99_999), "x" * 99_999), ((500,), "500")]
    for form, (answer, expected) in zip(INVALIDATIONS, cases, strict=True):
        origin.calls.clear()
        wait(first, "GET api:1")
        call(f"INVALIDATE {form}")
        wait(second, "MGET api:1 other")
        answers.put((200, b"old"))
        until(lambda: len(origin.calls) == 2)
        call(f"INVALIDATE {form}")
        wait(late, "GET api:1")
        answers.put(answer)
        if expected == "500":
            assert all("500" in str(it.reply_or_error()) for it in (first, second))
        else:
            assert (first.read(), second.read()) == (expected, [expected, None])
            assert listener.read()[2] == ["api:1"]
        assert call("EXISTS api:1") == 0
        answers.put((200, b"newest"))
        assert (late.read(), len(origin.calls)) == ("newest", 3)
        call("INVALIDATE KEYS api:1")


def fill_up(call):
    numbers = iter(range(10**6))

    def is_refused(size):
        call.send(*(f"SET filler:{next(numbers)} {'x' * size}" for _ in range(20)))
        return all([isinstance(call.reply_or_error(), redis.ResponseError) for _ in range(20)])

    for size in (100_000, 3000):
        while not is_refused(size):
            pass


def test_a_full_cache_returns_an_undelivered_write(origin, start):
    settings = {"maxmemory": "32mb", "maxmemory_policy": "noeviction", "outbox_max": "32mb"}
    call, value = start(settings, write="behind")(), "y" * 3_000_000
    origin.status = 503
    call("SET api:1", value)
    call("INVALIDATE KEYS api:1")
    fill_up(call)
    call("CONFIG SET maxmemory 16mb")
    assert call.pipeline("GET api:1", "MGET api:1") == [value, [value]]
    assert call("LEASE.GET api:1 1000") == ["hit", value, None]
    origin.status = None


def test_a_full_cache_returns_what_it_cannot_store(origin, start):
    call = start({"maxmemory": "32mb", "maxmemory_policy": "noeviction"})()
    fill_up(call)
    origin.values = {str(number): b"y" * 100_000 for number in range(20)}
    keys = [f"api:{key}" for key in origin.values]
    assert {call("GET", key) for key in keys * 2} == {"y" * 100_000}
    assert call("EXISTS", *keys) < len(keys)


@pytest.mark.parametrize("absent_ttl", ["1h", "50ms"])
def test_a_cached_absence_is_invalidated(start, absent_ttl):
    connect = start(absent_ttl=absent_ttl)
    call, (reader, listener) = connect(), tracking(connect)
    if absent_ttl != "1h":
        assert (reader("GET api:1"), listener.read()[2]) == (None, ["api:1"])
        return
    for form, message in zip(INVALIDATIONS, [["api:1"], None, None, ["api:1"]], strict=True):
        reader, listener = tracking(connect)
        assert reader("GET api:1") is None
        assert not listener.connection.can_read(0.02)
        call(f"INVALIDATE {form}")
        assert listener.read()[2] == message, form


def test_a_load_is_no_change_for_watch_unless_the_key_was_absent(origin, start):
    connect = start()
    call, other = connect(), connect()
    origin.values = {str(number): b"v" for number in range(8)}
    for key in (f"api:{it}" for it in origin.values):
        assert call.pipeline(f"WATCH {key}", f"GET {key}") == ["OK", "v"]
        assert call.transaction(f"SET {key} mine") == ["OK"]
        other(f"INVALIDATE KEYS {key}")
        assert call.pipeline(f"WATCH {key}", f"GET {key}") == ["OK", "v"]
        other(f"SET {key} theirs")
        assert call.transaction(f"SET {key} mine") is None
    for name in ("unknown", "known"):
        assert other("GET api:known") is None
        assert call.pipeline(f"WATCH api:{name}", f"GET api:{name}") == ["OK", None]
        origin.values[name] = b"new"
        assert other.pipeline(f"INVALIDATE KEYS api:{name}", f"GET api:{name}") == [0, "new"]
        assert call.transaction(f"SET api:{name} mine") is None
