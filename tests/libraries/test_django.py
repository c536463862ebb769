"""The Django backend, with its own connections and with the application's client."""

import asyncio
import threading
import types
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
import ringlane
from django.core.cache.backends.redis import RedisCache
from ringlane.django import RinglaneCache

from kinds import HOST, wait_for
from support.cluster import PATIENCE_SECONDS, free_port
from support.nodes import PASSWORD, Cluster


@pytest.fixture(params=["location", "sentinel", "cluster"])
def backend(request, server, raw):
    """Makes a backend, as Django does for each thread."""
    options = {"ringlane": {"lease": PATIENCE_SECONDS}}
    if request.param == "sentinel":
        options["client"] = redis.Sentinel([(HOST, server.sentinel_port)]).master_for("mymaster")
    elif request.param == "cluster":
        options["client"] = redis.RedisCluster(HOST, server.port)
    location = "" if "client" in options else f"redis://{HOST}:{server.port}"
    return lambda: RinglaneCache(location, {"KEY_PREFIX": "shop", "OPTIONS": options})


def test_get_or_set_computes_once(backend):
    arrived, calls = threading.Semaphore(0), []

    def compute():
        calls.append(1)
        assert all(arrived.acquire(timeout=PATIENCE_SECONDS) for _ in range(20))
        return {1, 2}

    with ThreadPoolExecutor(20) as pool:
        values = list(
            pool.map(lambda _: arrived.release() or backend().get_or_set("key", compute), range(20))
        )
    assert values == [{1, 2}] * 20 and calls == [1]


def test_every_write_takes_tags(backend, raw):
    cache, keys = backend(), list("abcdef")
    cache.set("a", 1, tags=["t"])
    assert cache.add("b", 1, tags=["t"]) and not cache.add("b", 2, tags=["t"])
    assert cache.set_many({"c": 1, "d": 1}, tags=iter(["t"])) == []
    assert cache.get_or_set("e", 1, tags=["t"]) == 1
    cache.set("f", 1)
    assert cache.get_many(keys) == dict.fromkeys(keys, 1)
    cache.invalidate(tags=["t"])
    assert raw.keys() == ["shop:1:f"]
    cache.invalidate(keys=["f"])
    assert cache.get_many(keys) == {}


def test_the_asynchronous_methods_take_tags(backend, raw):
    async def use(cache):
        await cache.aset("a", 1, tags=["t"])
        await cache.aset_many({"b": 1}, tags=["t"])
        assert await cache.aadd("c", 1, tags=["t"])
        assert await cache.aget_or_set("d", lambda: 1, tags=["t"]) == 1
        assert len(raw.keys()) == 4
        await cache.ainvalidate(tags=["t"])

    asyncio.run(use(backend()))
    assert raw.keys() == []


def test_values_timeouts_and_versions_are_those_of_djangos_backend(backend, server, raw):
    cache, stock = backend(), RedisCache(f"redis://{HOST}:{server.port}", {"KEY_PREFIX": "shop"})
    stock.set("old", None)
    assert cache.get_or_set("old", "new") is None
    assert cache.get_or_set("count", 1, None, version=2) == 1
    assert stock.incr("count", version=2) == 2 and raw.ttl("shop:2:count") == -1
    cache.set("flag", True)
    assert stock.get("flag") is True and 0 < raw.ttl("shop:1:flag") <= 300
    cache.set("flag", True, 0)
    assert cache.get_or_set("flag", 5, 0) == 5 and cache.add("flag", 5, 0) and not stock.has_key("flag")
    with cache.ringlane.lock("report") as token:
        assert raw.get("lock:report") == str(token)


def test_get_or_set_computes_while_the_cache_is_down():
    cache = RinglaneCache(f"redis://{HOST}:{free_port()}", {"OPTIONS": {"ringlane": {"timeout": "10ms"}}})
    assert cache.get_or_set("key", lambda: 1) == 1
    with pytest.raises(ringlane.Unavailable):
        cache.invalidate(tags=["t"])


def test_the_backends_of_later_requests_know_that_the_cache_is_down(monkeypatch, server, raw):
    clock = types.SimpleNamespace(monotonic=lambda: 1.0)
    monkeypatch.setattr("ringlane._health.time", clock)
    # An attempt that is counted must not be cut short on a slow machine.
    monkeypatch.setattr("ringlane._sender.BRIEF_SECONDS", PATIENCE_SECONDS)
    down, attempts = f"redis://{HOST}:{free_port()}", []

    class Counting(redis.Connection):
        def _connect(self):
            attempts.append(1)
            return super()._connect()

    def tries_the_cache(location, **settings):
        attempts.clear()
        options = {"connection_class": Counting, "ringlane": {"timeout": "10ms"} | settings}
        assert RinglaneCache(location, {"OPTIONS": options}).get_or_set("key", 1) == 1
        return bool(attempts)

    assert [tries_the_cache(down) for _ in range(3)] == [True, False, False]
    assert tries_the_cache(f"redis://{HOST}:{server.port}") and raw.get(":1:key") == "1"
    with pytest.raises(ringlane.Unavailable, match="did not confirm"):
        tries_the_cache(down, fallback=False)
    clock.monotonic = lambda: 2.0
    assert [tries_the_cache(down) for _ in range(2)] == [True, False]


CALLS = [
    ("get_many", []),
    ("set_many", {}),
    ("set", "a", 1.5),
    ("aincr", "a"),
    ("adecr", "a", 2),
    ("add", "a", 1, 0),
    ("aadd", "b", 1, 0),
    ("get_or_set", "b", 5),
    ("incr", "b"),
    ("touch", "b", None),
    ("incr_version", "b"),
    ("has_key", "b"),
    ("incr", "b"),
    ("aincr", "b"),
    ("decr_version", "b"),
    ("adecr_version", "b", 1, 2),
    ("aget_many", ["a", "b", "c"]),
    ("set_many", {"c": 1, "d": [2]}),
    ("set_many", {"e": 3, "f": [4]}, None),
    ("get_many", ["a", "c", "d", "e", "f"]),
    ("delete", "a"),
    ("get", "a", "default"),
    ("delete_many", ["a", "b"]),
    ("clear",),
]


def outcome(cache, method, *args):
    try:
        return wait_for(getattr(cache, method)(*args))
    except ValueError as error:
        return str(error)


def outcomes(cache):
    raced = cache.get_or_set("raced", lambda: cache.set("raced", "theirs") or "mine")
    return [raced, *(outcome(cache, *call) for call in CALLS)]


def test_every_method_returns_what_djangos_does(backend, server):
    assert outcomes(backend()) == outcomes(
        RedisCache(f"redis://{HOST}:{server.port}", {"KEY_PREFIX": "shop"})
    )


def test_every_method_returns_the_same_at_a_main_port_of_a_sharded_cluster(server, raw, tmp_path):
    expected = outcomes(RedisCache(f"redis://{HOST}:{server.port}", {}))
    with Cluster(tmp_path, layout="spread", split_transactions="yes") as cluster:
        cluster.start_all()
        for backend in RedisCache, RinglaneCache:
            assert outcomes(backend(f"redis://:{PASSWORD}@{HOST}:{cluster.ports[0]}", {})) == expected


def test_every_change_keeps_tags(backend, raw):
    cache, methods = backend(), ["touch", "incr", "decr", "incr_version", "decr_version"]
    for method in [*methods, *(f"a{it}" for it in methods)]:
        cache.set(method, 1, tags=["a b"])
        outcome(cache, method, method)
    assert len(raw.keys()) == 10
    cache.invalidate(tags=["a b"])
    assert raw.keys() == []


def test_removals_and_counters_raise_the_error_of_djangos_backend_while_the_cache_is_down():
    cache = RinglaneCache(f"redis://{HOST}:{free_port()}", {})
    assert cache.get_many(["a"]) == {} and not cache.has_key("a") and cache.set_many({"a": 1}) == ["a"]
    with pytest.raises(redis.ConnectionError):
        cache.set("a", 1, 0)
    for call in [("delete", "a"), ("add", "a", 1), ("incr", "a"), ("incr_version", "a"), ("clear",)]:
        with pytest.raises(redis.ConnectionError):
            outcome(cache, *call)
