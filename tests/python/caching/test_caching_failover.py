"""Tests versions, leases, locks, tags and classes through the loss of a primary, its return, and a new node."""

import contextlib
import itertools
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis

from support.cluster import until
from support.deployment import HOUR, KEYS, LAYOUTS, Caller, busiest_port
from support.nodes import Cluster


def retry(port, work):
    """Repeats work on new connections until it meets no error, and returns its result."""
    results = []

    def attempt():
        with contextlib.suppress(redis.RedisError), Caller(port) as call:
            results.append(work(call))
        return results

    until(attempt)
    return results[0]


@contextlib.contextmanager
def versioned_writers(ports, key):
    """Appends unique numbers to one value before, during and after the block. None that was acknowledged may be lost."""
    numbers, acknowledged, done = itertools.count(), [], threading.Event()

    def write(call):
        while not done.wait(0.005):
            meta, number = call("META", key, "VALUE"), next(numbers)
            if version := call("SET", key, f"{meta['value']} {number}", "IFVERSION", meta["version"]):
                acknowledged.append((int(version), str(number)))

    def wait_for_more():
        count = len(acknowledged) + 30
        until(lambda: len(acknowledged) >= count or any(it.done() for it in writers))

    retry(ports[0], lambda call: call("SET", key, "start"))
    with ThreadPoolExecutor(2 * len(ports)) as pool:
        writers = [pool.submit(retry, port, write) for port in ports * 2]
        try:
            wait_for_more()
            yield
            wait_for_more()
        finally:
            done.set()
    for writer in writers:
        writer.result()
    expected = [number for _, number in sorted(acknowledged)]
    stored = retry(ports[0], lambda call: call("GET", key)).split()
    assert [number for number in stored if number in expected] == expected


@contextlib.contextmanager
def waiting_readers(ports, key):
    """Readers wait for a lease that the block loses. Exactly one of them must compute the value again."""
    tokens = []

    def read(call):
        state, value, token = call("LEASE.GET", key, HOUR)
        if state == "miss":
            tokens.append(token)
            assert call("LEASE.SET", key, lost, "old") == 0
            return call("LEASE.SET", key, token, "new") and "new"
        return value

    lost = retry(ports[0], lambda call: call("LEASE.GET", key, HOUR))[2]
    with ThreadPoolExecutor(10 * len(ports)) as pool:
        readers = [pool.submit(retry, port, read) for port in ports * 10]
        yield
    assert ({reader.result() for reader in readers}, len(tokens)) == ({"new"}, 1)


def state(call):
    fields = ["version", "created_at", "sliding", "tags", "class", "value"]
    metadata = [[meta[field] for field in fields] for meta in call.each("META safe:@ VALUE")]
    assert not any(call.each("GET gone:@"))
    return metadata, call("CLASS LIST")


def pass_locks_on(port, tokens):
    """Checks that these tokens still hold the locks, and returns those of the next holders."""
    assert retry(port, lambda call: call.each("GET lock:@")) == tokens
    later = []
    for key, token in zip(KEYS, tokens, strict=True):
        # An attempt that ends in an error may have taken effect.
        lines = [f"UNLOCK lock:{key} {token}", f"LOCK lock:{key} {HOUR}", f"GET lock:{key}"]
        later.append(retry(port, lambda call, lines=lines: [call(line) for line in lines])[-1])
        assert int(later[-1]) > int(token)
    return later


@pytest.mark.parametrize("layout", LAYOUTS)
def test_caching_survives_a_failover_and_a_join(tmp_path, layout):
    with Cluster(tmp_path, count=4, layout=layout) as cluster:
        *founders, newcomer = cluster.ports
        for port in founders:
            cluster.start(port)
        victim = busiest_port([cluster.wait_until_replicated(port) for port in founders][-1])
        survivors = [port for port in founders if port != victim]
        slot = cluster.keys_of(victim, 1)[0].decode() if layout == "spread" else "any"
        with (
            Caller(victim) as call,
            contextlib.ExitStack() as load,
        ):
            call("CLASS SET safe safe: consistency quorum versions yes tags part:{2}")
            call.each(f"SET safe:@ v PX {HOUR} SLIDING TAGS 1 t")
            tokens, before = call.each(f"LOCK lock:@ {HOUR}"), state(call)
            call.each("WITH strong SET gone:@ v TAGS 1 gone")
            load.enter_context(versioned_writers(survivors, f"safe:{{{slot}}}"))
            load.enter_context(waiting_readers(survivors, f"page:{{{slot}}}"))
            call("INVALIDATE TAGS gone")
            cluster.kill(victim)
        assert retry(survivors[0], state) == before
        tokens = pass_locks_on(survivors[0], tokens)

        for port in (victim, newcomer):
            cluster.start(port)
        for port in (newcomer, victim):
            cluster.wait_until_replicated(port)
            assert retry(port, state) == before
            assert retry(port, lambda call: call("READONLY") and state(call)) == before
        pass_locks_on(newcomer, tokens)
        retry(newcomer, lambda call: call("INVALIDATE TAGS t"))
        for port in cluster.ports:
            assert not any(retry(port, lambda call: call.each("GET safe:@")))
