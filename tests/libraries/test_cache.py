"""The Python package with every kind of client, against one server that has lane ports and a Sentinel port."""

import asyncio
import contextlib
import datetime
import itertools
import json
import pickle
import select
import socket
import socketserver
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
import redis.asyncio
import ringlane
from redis.backoff import ConstantBackoff

from kinds import HOST, KINDS, connected, is_leased, never, until, wait_for
from proxy import Proxy
from support.cluster import PATIENCE_SECONDS, free_port
from support.server import Server

STANDALONE = ["blocking-standalone", "asyncio-standalone"]
RETRIES = {"blocking-standalone": redis.retry.Retry, "asyncio-standalone": redis.asyncio.retry.Retry}
REPLIES = {
    "default": {},
    "RESP2": {"protocol": 2},
    "RESP2-decoded": {"protocol": 2, "decode_responses": True},
    "RESP3-decoded": {"protocol": 3, "decode_responses": True},
}
PATIENT = {"lease": PATIENCE_SECONDS, "timeout": PATIENCE_SECONDS}


@pytest.fixture
def connect(server, raw):
    with contextlib.ExitStack() as stack:
        yield lambda kind, options=None, port=server.port, **settings: stack.enter_context(
            connected(kind, port, [server.sentinel_port], options, **PATIENT | settings)
        )


@pytest.fixture(params=STANDALONE)
def kind(request):
    return request.param


@pytest.fixture
def cache(connect, kind):
    return connect(kind)


@pytest.mark.parametrize(
    ("any_kind", "replies"),
    [*itertools.product(KINDS, REPLIES), *((f"{it}-valkey", "default") for it in KINDS)],
)
def test_every_operation_works_with_every_client(connect, raw, any_kind, replies):
    # Pickles are not UTF-8, and this prefix is not its own glob pattern.
    cache = connect(any_kind, REPLIES[replies], serializer=pickle, prefix="[a]:")
    value, keys = {"day": datetime.date(2020, 1, 1)}, [f"item:{number}" for number in range(20)]
    raw.execute_command("CLASS SET items [a]:item: ttl-max 2h")
    for invalidation in [{"keys": keys}, {"tags": ["all"]}, {"classes": ["items"]}, {"patterns": ["item:*"]}]:
        assert cache.get_or_compute(keys[0], lambda: value, tags=["all"]) == value
        found = cache.get_or_compute_many(
            keys, lambda missing: dict.fromkeys(missing, len(missing)), tags=["all"]
        )
        assert found == cache.get_or_compute_many(keys, never) == dict.fromkeys(keys, 19) | {keys[0]: value}
        assert len(raw.keys(r"\[a\]:item:*")) == 20
        cache.invalidate(**invalidation)
        assert raw.keys() == []

    scripts = lambda: raw.info("commandstats").get("cmdstat_eval", {}).get("calls", 0)
    before = scripts()
    raw.set("[a]:plain", b"\xff")
    assert cache.get_or_compute("plain", lambda: 1) == cache.get("plain") == 1 and scripts() == before + 1

    assert cache.set("plain", value, ttl="1h", tags=["all"]) and cache.get("plain") == value
    assert cache.get_or_compute(keys[0], lambda: 1, ttl="1h", stale="1d") == 1
    assert 3600 < raw.ttl("[a]:item:0") <= 7200

    assert cache.get_versioned("stock") == (None, 0)
    first = cache.set_if_version("stock", value, 0, ttl="1h", tags=["all"])
    assert cache.get_versioned("stock") == (value, first)
    assert 3000 < raw.ttl("[a]:stock") <= 3600
    assert cache.set_if_version("stock", 9, first) > first
    assert cache.set_if_version("stock", 8, first) is None

    with cache.lock("report", "1h") as token:
        assert raw.get("[a]:lock:report") == str(token)
        with pytest.raises(ringlane.LockBusy), cache.lock("report", wait="20ms"):
            never()
    with cache.lock("report", wait=0) as later:
        assert later > token

    answers = [cache.rate_limit("ada", 2, "1d") for _ in range(3)]
    assert [(bool(it), it.remaining) for it in answers] == [(True, 1), (True, 0), (False, 0)]
    assert answers[0].retry_after is None and 40_000 < answers[2].retry_after <= 43_200


@pytest.mark.parametrize("any_kind", KINDS)
def test_every_client_renews_leases(connect, raw, any_kind, monkeypatch):
    monkeypatch.setattr("ringlane._leases.RENEWALS_PER_LEASE", 1000)
    cache = connect(any_kind, lease=None)
    renewals = lambda: raw.info("commandstats").get("cmdstat_lease.renew", {}).get("calls", 0)

    def slow(keys):
        before = renewals()
        until(lambda: renewals() > before + 4)
        return dict.fromkeys(keys)

    for keys in (["a"], ["b", "c"]):
        cache.get_or_compute_many(
            keys, slow if "blocking" in any_kind else lambda it: asyncio.to_thread(slow, it)
        )
    assert raw.exists("a", "b", "c") == 3


def test_the_decorator_fills_its_key_and_tags_from_the_arguments(cache, raw):
    calls = []

    @cache.cached("page:{id}:{language}", ttl="10m", stale="1m", tags=["product:{id}"])
    def page(id, language="en"):
        calls.append(id)
        return (id, language)

    assert page(7) == page(id=7, language="en") == json.loads(raw.get("page:7:en")) == [7, "en"]
    assert 600 < raw.ttl("page:7:en") <= 660
    page("tea, green")
    cache.invalidate(tags=["product:tea, green"])
    page(7), page("tea, green")
    assert calls == [7, "tea, green", "tea, green"]


def test_none_is_cached_but_a_key_that_is_left_out_is_not(cache, raw):
    assert cache.get_or_compute_many(["a", "b", "a"], lambda _: {"a": None}, tags=lambda key: [key]) == {
        "a": None
    }
    assert cache.get_or_compute("a", never) is None
    assert not is_leased(raw, "b")
    cache.invalidate(tags=[*map(str, range(2000)), "a"])
    assert raw.keys() == []


def test_one_caller_refreshes_a_stale_value_while_others_get_it(cache, connect, raw):
    other, options = connect("blocking-standalone"), {"ttl": "2h", "stale": "1h"}
    raw.set("key", '"old"', ex=600)
    assert cache.get_or_compute(
        "key", lambda: [other.get_or_compute("key", never, **options)], **options
    ) == ["old"]
    assert cache.get_or_compute("key", never, **options) == ["old"]


def test_a_value_that_was_invalidated_during_its_computation_is_not_stored(cache, raw):
    assert cache.get_or_compute("key", lambda: raw.execute_command("INVALIDATE TAGS t"), tags=["t"]) == "OK"
    assert raw.keys() == []


@pytest.mark.parametrize(
    ("compute", "options", "error"),
    [
        (lambda _: 1 / 0, {}, ZeroDivisionError),
        (lambda keys: dict.fromkeys(keys, object()), {}, TypeError),
        (dict.fromkeys, {"tags": ["t" * 300]}, redis.ResponseError),
        (dict.fromkeys, {"tags": "product"}, TypeError),
        (dict.fromkeys, {"ttl": "soon"}, ValueError),
    ],
)
def test_a_failure_reaches_the_caller_and_ends_the_leases(cache, raw, compute, options, error):
    with pytest.raises(error):
        cache.get_or_compute_many(["a", "b"], compute, **options)
    assert not is_leased(raw, "a") and not is_leased(raw, "b")


def test_a_computation_that_uses_another_redis_is_not_taken_for_an_outage(cache):
    calls = []

    def compute():
        calls.append(1)
        raise redis.ConnectionError("another server")

    with pytest.raises(redis.ConnectionError, match="another server"):
        cache.get_or_compute("key", compute)
    assert calls == [1]


def test_a_refused_key_ends_the_leases_of_the_others(cache, raw):
    raw.lpush("list", 1)
    with pytest.raises(redis.ResponseError, match="WRONGTYPE"):
        cache.get_or_compute_many(["a", "list", "b"], never)
    assert not is_leased(raw, "a") and not is_leased(raw, "b")


def test_a_blocking_cache_passes_on_stop_iteration_and_refuses_asyncio(connect, raw):
    cache = connect("blocking-standalone")
    with pytest.raises(StopIteration):
        cache.get_or_compute("key", lambda: next(iter([])))
    with pytest.raises(TypeError, match="AsyncCache"):
        cache.get_or_compute("key", lambda: asyncio.sleep(0))
    assert not is_leased(raw, "key")
    with pytest.raises(TypeError, match="AsyncCache"):
        ringlane.Cache(redis.asyncio.Redis())


def test_a_cancelled_computation_ends_its_lease(connect, raw):
    cache = connect("asyncio-standalone").inner

    async def cancel():
        began = asyncio.Event()
        task = asyncio.create_task(cache.get_or_compute("key", lambda: began.set() or asyncio.Future()))
        await began.wait()
        task.cancel()
        await asyncio.wait([task])
        return task.cancelled()

    assert wait_for(cancel())
    assert not is_leased(raw, "key")


def test_a_caller_outlasts_a_dead_holder_and_gives_up_on_a_slow_one(cache, raw):
    raw.execute_command("LEASE.GET", "dead", 100)
    raw.execute_command("LEASE.GET", "slow", 3_600_000)
    assert (
        cache.get_or_compute("dead", lambda: 1) == cache.get_or_compute("slow", lambda: 1, lease="20ms") == 1
    )
    assert raw.keys() == ["dead"]


def test_a_computation_that_outlasts_its_lease_is_reported(cache, raw, caplog):
    assert cache.get_or_compute("key", lambda: until(lambda: not is_leased(raw, "key")), lease="20ms") is None
    assert "outlasted the lease" in caplog.text


def test_callers_with_overlapping_keys_share_one_connection_and_compute_each_once(connect, kind):
    cache, computed = connect(kind, {"max_connections": 1}), []
    orders = [
        [str(number % 9) for number in range(first, first + 5)][::step]
        for first in range(9)
        for step in (1, -1)
    ]

    def fetch(keys):
        return cache.get_or_compute_many(
            keys, lambda missing: computed.extend(missing) or {it: it for it in missing}
        )

    with ThreadPoolExecutor(len(orders)) as pool:
        assert [list(found.values()) for found in pool.map(fetch, orders)] == orders
    assert sorted(computed) == list("012345678")


def test_a_lock_is_released_after_a_failure_and_its_loss_is_reported(cache, raw):
    with pytest.raises(ZeroDivisionError), cache.lock("report") as token:
        cache.renew_lock("report", token, "1h")
        assert raw.ttl("lock:report") > 3000
        raise ZeroDivisionError
    with pytest.raises(ringlane.LockLost), cache.lock("report", wait=0):
        raw.set("lock:report", "another")
    assert raw.get("lock:report") == "another"


def test_a_key_without_a_version_is_refused(cache, raw):
    raw.set("key", 1)
    with pytest.raises(ValueError, match="no version"):
        cache.get_versioned("key")


def test_a_rate_can_have_a_fraction_of_a_second_a_burst_and_a_cost(cache):
    answer = cache.rate_limit("ada", 1, "1000.5s", burst=10, cost=4)
    assert (answer.remaining, answer.reset_after) == (6, 4002)


def test_a_refused_invalidation_or_password_raises(connect, kind, raw):
    raw.execute_command("ACL SETUSER reader on >secret ~* +@all -invalidate")
    cache = connect(kind, {"username": "reader", "password": "secret"})
    for invalidation in [{"tags": ["t"]}, {"keys": ["a"]}, {"keys": ["a", "b"]}]:
        with pytest.raises(redis.exceptions.NoPermissionError):
            cache.invalidate(**invalidation)
    with pytest.raises(redis.AuthenticationError):
        connect(kind, {"username": "reader", "password": "wrong", "retry": None}).get_or_compute("key", never)


def test_a_full_cache_still_returns_the_value(connect, kind, caplog):
    with Server() as server, redis.Redis(port=server.port) as raw:
        raw.execute_command("CLASS SET full key evict no share 1%")
        raw.set("key:big", bytes(4 << 20))
        # Each lane learns by itself that the class is full, so this asks the lane of the key.
        until(lambda: raw.pipeline(False).set("key", 1).delete("key").execute(False)[0] is not True)
        assert connect(kind, port=server.port).get_or_compute("key", lambda: 1) == 1
        assert "is not cached" in caplog.text and not raw.exists("key")


def test_values_are_computed_while_the_cache_is_down_and_all_else_raises(connect, kind, caplog):
    # Without the client's own retries, which take seconds for each of these calls.
    port, options = free_port(), {"retry": None}
    cache = connect(kind, options, port, timeout="200ms")
    assert [cache.get_or_compute_many(["a", "b"], dict.fromkeys) for _ in range(100)][-1] == {
        "a": None,
        "b": None,
    }
    assert 0 < caplog.text.count("computing without the cache") < 50
    strict = connect(kind, options, port, timeout="10ms", fallback=False)
    for call in [
        lambda: strict.get_or_compute("key", never),
        lambda: cache.invalidate(tags=["t"]),
        lambda: cache.invalidate(keys=["a", "b"]),
        lambda: strict.set_if_version("key", 1, 0),
        lambda: strict.rate_limit("ada", 1, "1s"),
        lambda: strict.lock("report").__enter__(),
    ]:
        with pytest.raises(ringlane.Unavailable):
            call()
    with Server(port=port):
        until(lambda: cache.get_or_compute("key", lambda: 1) == cache.get_or_compute("key", lambda: 2))


def names_a_refusal(cache, ports):
    with pytest.raises(ringlane.Unavailable) as raised:
        cache.invalidate(keys=["key"])
    text = str(raised.value)
    return "refused" in text and any(f"{HOST}:{port}" in text for port in ports)


@pytest.mark.parametrize("any_kind", [*KINDS, *(f"{it}-valkey" for it in KINDS)])
def test_a_stopped_cache_is_reported_with_its_address_and_the_refusal(any_kind, caplog):
    with contextlib.ExitStack() as stack:
        with Server(sentinel_port=(sentinel_port := free_port())) as server:
            cache = stack.enter_context(connected(any_kind, server.port, [sentinel_port], timeout="100ms"))
            until(lambda: cache.set("key", 1))
        # On a slow machine, the first time limit can end before the client has tried to connect.
        until(lambda: names_a_refusal(cache, [server.port, sentinel_port, *server.lane_ports]))
        caplog.clear()
        until(lambda: cache.get("key") or "refused" in caplog.text)


def test_a_wrong_port_is_reported_while_the_client_still_retries(kind):
    port, options = free_port(), {"retry": RETRIES[kind](ConstantBackoff(3600), 1)}

    def is_reported():
        with connected(kind, port, client_options=options, timeout="100ms") as cache:
            return names_a_refusal(cache, [port])

    until(is_reported)


def test_a_refusal_is_forgotten_once_the_cache_has_answered(connect, kind, server):
    cache = connect(kind, {"retry": None}, port := free_port(), timeout="100ms")
    until(lambda: names_a_refusal(cache, [port]))
    with Proxy(server.port, port) as proxy:
        until(lambda: cache.set("key", 1))
        with proxy.frozen():
            assert not names_a_refusal(cache, [port])


@contextlib.contextmanager
def losing_reply(port, word):
    """Gives the port of a proxy that closes the connection instead of passing the first reply to `word`."""
    lost = threading.Event()

    class Handler(socketserver.BaseRequestHandler):
        def handle(self):
            with socket.create_connection((HOST, port)) as upstream:
                peers = {self.request: upstream, upstream: self.request}
                while data := (source := select.select(list(peers), [], [])[0][0]).recv(1 << 16):
                    peers[source].sendall(data)
                    if word in data and not lost.is_set():
                        upstream.recv(1)
                        return lost.set()

    with socketserver.ThreadingTCPServer((HOST, 0), Handler) as proxy:
        proxy.daemon_threads = True
        threading.Thread(target=proxy.serve_forever, args=[0.01], daemon=True).start()
        yield proxy.server_address[1]
        proxy.shutdown()
    assert lost.is_set()


def test_a_versioned_write_whose_reply_is_lost_is_not_taken_for_a_conflict(connect, kind, server, raw):
    with losing_reply(server.port, b"IFVERSION") as port, pytest.raises(ringlane.UnknownOutcome):
        connect(kind, port=port).set_if_version("stock", 10, 0)
    assert raw.get("stock") == "10"


@pytest.mark.parametrize("word", [b"LEASE.GET", b"LEASE.SET", b"INVALIDATE", b"LOCK.RENEW", b"UNLOCK"])
def test_other_commands_can_be_repeated(connect, kind, server, raw, word):
    with losing_reply(server.port, word) as port:
        cache = connect(kind, port=port, lease="100ms")
        with cache.lock("report", "1h"):
            assert cache.get_or_compute("key", lambda: 1) == 1
        cache.invalidate(keys=["key"])
    assert raw.keys() == []


def test_a_connection_that_another_task_closes_is_replaced(server, raw):
    """redis-py raises AttributeError if that happens just before it sends."""

    async def after(steps, work):
        for _ in range(steps):
            await asyncio.sleep(0)
        await work

    async def close_at_each_step():
        async with redis.asyncio.Redis(port=server.port) as client:
            cache = ringlane.AsyncCache(client, fallback=False, **PATIENT)
            for steps in range(20):
                connection = await client.connection_pool.get_connection()
                await client.connection_pool.release(connection)
                closing = after(steps, connection.disconnect(nowait=True))
                await asyncio.gather(after(10, cache.invalidate(keys=["key"])), closing)

    raw.set("key", 1)
    wait_for(close_at_each_step())
    assert raw.keys() == []
