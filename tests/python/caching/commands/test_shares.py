"""Tests the class options `share` and `evict` on a full cache."""

import time

import redis

from support.cluster import until
from support.deployment import HOUR, KEYS, MAXMEMORY

VALUE = "v" * 8000


def offer(call, prefix, size):
    """Writes about `size` bytes under new keys, and returns how many bytes were not refused with OOM."""
    accepted = 0
    for first in range(0, size // len(VALUE), 32):
        commands = [("SET", f"{prefix}{first + at}", VALUE) for at in range(32)]
        call.connection.send_packed_command(call.connection.pack_commands(commands))
        replies = [call.reply_or_error() for _ in commands]
        assert all(it == "OK" or isinstance(it, redis.OutOfMemoryError) for it in replies), replies
        accepted += replies.count("OK") * len(VALUE)
    return accepted


def test_a_class_that_is_never_evicted_is_refused_above_its_share(call):
    def is_refused():
        call.send("RPUSH queue:list x")
        return isinstance(call.reply_or_error(), redis.OutOfMemoryError)

    call.pipeline("CLASS SET queue queue: evict no share 10%", "RPUSH queue:list first")
    assert offer(call, "queue:", MAXMEMORY // 4) > MAXMEMORY // 20
    until(is_refused)
    assert call.pipeline("SET other v", "LPOP queue:list") == ["OK", "first"]
    call("DEL", *call("KEYS queue:*"))
    until(lambda: not is_refused())


def test_a_class_above_its_share_is_evicted_first(deployment, call):
    call("CLASS SET bulk bulk: share 10%")
    call.each(f"SET @ {VALUE}")
    offer(call, "bulk:first:", MAXMEMORY // 4)
    # Shares are compared periodically, and a cache that is not full evicts nothing.
    time.sleep(0.3)
    assert deployment.class_total("bulk", "evictions") == 0
    offer(call, "bulk:", 3 * MAXMEMORY)
    assert deployment.class_total("bulk", "evictions") > 0
    assert call("EXISTS", *KEYS) > len(KEYS) * 3 // 4


def test_queues_and_locks_lose_nothing_while_ten_times_maxmemory_passes_by(deployment, call):
    call("CLASS SET queue key: evict no share 25%")
    token = call("LOCK lock", HOUR)
    # Nothing touches these again, so eviction would take them first.
    call.each(f"RPUSH @ first {VALUE}")
    assert offer(call, "cached:", 11 * MAXMEMORY) >= 10 * MAXMEMORY
    assert call("DBSIZE") * len(VALUE) < 2 * MAXMEMORY
    assert call.each("LRANGE @ 0 -1") == [["first", VALUE]] * len(KEYS)
    assert (call("GET lock"), deployment.class_total("queue", "evictions")) == (token, 0)
