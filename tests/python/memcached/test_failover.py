"""Kills nodes under memcached's clients."""

import concurrent.futures
import contextlib
import itertools
import threading
import time

import pymemcache
import pytest

from support.cluster import until
from support.deployment import busiest_port
from support.memcached import OpenCluster, run_program
from support.nodes import connect

pytestmark = [pytest.mark.long, pytest.mark.parametrize("layout", ["single", "spread"])]

FAILURES = (OSError, pymemcache.MemcacheServerError)
# These are enough for every node of `spread` to be the primary of some.
LISTS = [f"list:{number}" for number in range(32)]
UPDATES_PER_PHASE = 1000


def start_with_quorum(cluster, prefix):
    """At the default level, a write just before the kill may be lost."""
    cluster.start_all()
    with connect(cluster.ports[0], password=None) as client:
        client.execute_command("CLASS SET safe", prefix, "consistency", "quorum")


def visit(port):
    return int(run_program("session.php", f"127.0.0.1:{port}"))


def test_a_php_session_survives_the_kill_of_each_node(tmp_path, layout):
    """As behind a load balancer, requests go to the nodes that run. The first one waits for the failover."""
    with OpenCluster(tmp_path, layout=layout) as cluster:
        start_with_quorum(cluster, "memc.sess.")
        visits = itertools.count(1)
        for victim in cluster.ports:
            assert visit(cluster.servers[victim].memcached_port) == next(visits)
            cluster.kill(victim)
            for port in cluster.memcached_ports():
                assert visit(port) == next(visits)
            cluster.start(victim)
            cluster.wait_until_replicated(victim)


def test_a_php_session_survives_a_restart_of_all_nodes(tmp_path, layout):
    with OpenCluster(tmp_path, layout=layout, appendonly="yes", appendfsync="always") as cluster:
        start_with_quorum(cluster, "memc.sess.")
        ports = cluster.memcached_ports()
        assert list(map(visit, ports)) == [1, 2, 3]
        cluster.kill_all()
        cluster.start_all()
        assert list(map(visit, ports)) == [4, 5, 6]


def extend_lists(port, numbers, outcomes, stop):
    """Adds unique words to the lists. An outcome is what `cas` answered, and is missing if it failed."""
    with contextlib.closing(pymemcache.Client(("127.0.0.1", port))) as client:
        while not stop.is_set():
            number = next(numbers)
            # Consecutive attempts use one list, so that the writers contend.
            key, word = LISTS[number // 4 % len(LISTS)], b"%d" % number
            try:
                value, token = client.gets(key)
                assert value is not None, f"{key} is missing"
                outcomes[word] = client.cas(key, value + b" " + word, token)
            except FAILURES:
                time.sleep(0.05)


def test_cas_loses_no_update_in_a_failover(tmp_path, layout):
    numbers, outcomes, stop = itertools.count(), {}, threading.Event()

    def wait_for_updates():
        wanted = len(outcomes) + UPDATES_PER_PHASE
        until(lambda: len(outcomes) >= wanted or any(it.done() for it in writers))

    with concurrent.futures.ThreadPoolExecutor(6) as pool, OpenCluster(tmp_path, layout=layout) as cluster:
        start_with_quorum(cluster, "list:")
        ports, victim = cluster.memcached_ports(), busiest_port(cluster.status())
        assert (
            pymemcache.Client(("127.0.0.1", ports[0])).set_many(dict.fromkeys(LISTS, ""), noreply=False) == []
        )
        writers = [pool.submit(extend_lists, port, numbers, outcomes, stop) for port in ports * 2]
        try:
            wait_for_updates()
            cluster.kill(victim)
            wait_for_updates()
            cluster.start(victim)
            cluster.wait_until_replicated(victim)
            wait_for_updates()
        finally:
            stop.set()
        until(lambda: all(it.done() for it in writers))
        for writer in writers:
            writer.result()
        words = b" ".join(pymemcache.Client(("127.0.0.1", ports[0])).get_many(LISTS).values()).split()
    stored = set(words)
    assert len(stored) == len(words) and set(outcomes.values()) == {True, False}
    assert {word: outcome for word, outcome in outcomes.items() if outcome != (word in stored)} == {}
