"""Tests PATTERNS against exact counts, and that SCAN of a small database ignores a large one."""

import uuid

import celery
import pytest
import redis
from django.core.cache.backends.redis import RedisCache

from support.deployment import KEYS
from support.nodes import PASSWORD


def patterns(call):
    return {(it.pop("database"), it.pop("pattern")): it for it in call("PATTERNS")["patterns"]}


def size(call, keys):
    return sum(call.each("MEMORY USAGE @", keys))


def test_every_node_reports_all_keys_and_each_read_once(deployment, call):
    for node in deployment.everywhere():
        node("CONFIG RESETSTAT")
    call.each("SET @ v")
    call.each("EXPIRE @ 1000", KEYS[:8])
    call("RPUSH queue", *range(50_000))
    call.each("GET @")
    call.each("GET other:@")
    call("MGET", *KEYS)
    call.pipeline(*["GET key:0"] * 2000)
    call("LRANGE queue 0 -1")
    call.transaction("GET {a}:1", "GET {a}:2")
    call("EVAL", "return redis.call('GET', KEYS[1])", 1, "{a}:3")
    for node in deployment.everywhere():
        found = patterns(node)
        assert {name: (it["keys"], it["hits"], it["misses"]) for (_, name), it in found.items()} == {
            "queue": (1, 1, 0),
            "key:*": (48, 2096, 0),
            "other:key:*": (0, 0, 48),
            "{a}:*": (0, 0, 3),
        }
        assert (found[0, "key:*"]["bytes"], found[0, "key:*"]["keys-without-expiry"]) == (
            size(call, KEYS),
            40,
        )
        largest = node("PATTERNS")["largest-keys"]
        assert largest[0] == {"database": 0, "key": "queue", "type": "list", "bytes": size(call, ["queue"])}
        assert len(largest) == 10


def test_the_keys_of_django_and_celery_in_their_databases(standalone):
    url, call = f"redis://:{PASSWORD}@127.0.0.1:{standalone.servers[0].port}", standalone.connect()
    cache = RedisCache(f"{url}/1", {})
    names = [a + b + "xy" for a in "ghijklmnop" for b in "ghijklmnop"]
    cache.set_many({f"product:{it}": "x" * it for it in range(300)} | {f"user:{it}": 1 for it in names})
    cache.get_many([f"product:{it}" for it in range(400)])
    with celery.Celery(broker=f"{url}/2", backend=f"{url}/2", set_as_current=False) as application:
        for _ in range(50):
            application.backend.mark_as_done(str(uuid.uuid4()), 1)
    found = patterns(call)
    assert {name: it["keys"] for name, it in found.items()} == {
        (1, ":1:product:*"): 300,
        (1, ":1:user:*"): 100,
        (2, "celery-task-meta-*"): 50,
    }
    assert [found[1, ":1:product:*"][it] for it in ("hits", "misses")] == [300, 100]


def test_reads_over_several_lanes_and_evictions_are_counted(standalone):
    call = standalone.connect()
    call.transaction(*(f"GET {key}" for key in KEYS))
    call("EVAL", "for n = 1, 20 do redis.call('GET', 'formed:' .. n) end", 0)
    call("CONFIG SET maxmemory 4mb")
    call.each("SETRANGE page:@ 10000 x", map(str, range(1500)))
    call("CONFIG SET maxmemory 0")
    found = patterns(call)
    assert (found[0, "key:*"]["misses"], found[0, "formed:*"]["misses"]) == (48, 20)
    assert found[0, "page:*"]["evictions"] == standalone.info("evicted_keys") > 0


def test_patterns_need_the_right_to_read_all_keys(standalone):
    call = standalone.connect()
    call.pipeline("ACL SETUSER some on >p +@all ~a:*", "ACL SETUSER all on >p +patterns %R~*", "AUTH some p")
    with pytest.raises(redis.exceptions.NoPermissionError):
        call("PATTERNS")
    assert call.pipeline("AUTH all p", "PATTERNS")[1] == {"patterns": [], "largest-keys": []}


def test_a_scan_of_a_small_database_skips_a_large_one(standalone):
    small, large = standalone.connect(), standalone.connect()

    def calls():
        cursors, keys = [], []
        while cursors[-1:] != ["0"]:
            cursor, more = small("SCAN", cursors[-1] if cursors else 0)
            cursors.append(cursor)
            keys += more
        assert sorted(keys) == KEYS[:10]
        return len(cursors)

    small("SELECT 3")
    small.each("SET @ v", KEYS[:10])
    alone = calls()
    for first in range(0, 100_000, 10_000):
        large("MSET", *(word for it in range(first, first + 10_000) for word in (it, 1)))
    assert calls() <= alone + 1
    small("MSET", *range(20_000))
    small("DEL", *range(20_000))
    calls()
    assert calls() <= alone + 1, "only one scan pays for keys that have gone"
