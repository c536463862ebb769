"""Tests the gauge cluster_nodes_wanted, a cluster that follows it, and a large cluster."""

import contextlib
import itertools
import os
import random
import threading
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis

from support.cluster import until
from support.nodes import PASSWORD, Cluster, connect

# With its key, this value takes 8 KiB.
VALUE = b"v" * 8100
ITEM_BYTES = 8192
BATCH = 50


def info(port, section):
    with connect(port) as client:
        return client.info(section)


def gauge(cluster):
    """The gauge if all nodes agree on it, and otherwise 0."""
    values = {info(port, "cluster")["cluster_nodes_wanted"] for port in cluster.servers}
    return values.pop() if len(values) == 1 else 0


def capacity_in_items(cluster):
    until(lambda: cluster.status()["capacity"])
    return cluster.status()["capacity"]["bytes"] // ITEM_BYTES


@contextlib.contextmanager
def paced():
    """Rests after some work, so that it takes a small share of a core on a machine of any speed."""
    began = time.monotonic()
    yield
    time.sleep(min(4 * (time.monotonic() - began), 1))


def batches(keys):
    return (keys[first : first + BATCH] for first in range(0, len(keys), BATCH))


def connect_strong(port):
    client = connect(port)
    client.execute_command("CLIENT", "CONSISTENCY", "strong")
    return client


def write(client, items):
    """Repeats a write until it is acknowledged."""

    def is_written():
        try:
            return client.mset(items)
        except redis.ResponseError as error:
            if isinstance(error, redis.OutOfMemoryError):
                raise
            return False

    until(is_written)


def check(port, items):
    with connect(port) as client:
        for keys in batches(list(items)):
            with paced():
                assert client.mget(keys) == [items[key] for key in keys], keys


@contextlib.contextmanager
def background_load(port):
    """Keeps writing and reading keys, and checks at the end that no acknowledged write is lost."""
    written, stop = {}, threading.Event()

    def run():
        with connect_strong(port) as client:
            for number in itertools.takewhile(lambda _: not stop.is_set(), itertools.count()):
                key, value = f"load:{number % 5000}", b"%d" % number
                with paced():
                    with contextlib.suppress(redis.ResponseError):
                        assert client.get(key) == written.get(key), key
                    write(client, {key: value})
                    written[key] = value

    with ThreadPoolExecutor() as pool:
        running = pool.submit(run)
        try:
            yield
        finally:
            stop.set()
        running.result()
    assert written
    check(port, written)


def follow_gauge(cluster, expected):
    """Starts and stops nodes as an autoscaler does, until the gauge and the cluster have the expected size."""

    def step():
        wanted, running = gauge(cluster), len(cluster.servers)
        for port in cluster.ports[running:wanted]:
            cluster.start(port)
        if 0 < wanted < running:
            cluster.stop(cluster.ports[running - 1])
        cluster.wait_until_replicated(list(cluster.servers)[-1])
        return wanted == running == expected

    until(step)
    assert sum(node["leads"] > 0 for node in cluster.status()["nodes"]) == expected


def test_in_the_layout_single_the_gauge_is_the_number_of_copies(tmp_path):
    with Cluster(tmp_path, lanes=1, layout="single", copies=2) as cluster:
        for port in cluster.ports:
            cluster.start(port)
        until(lambda: gauge(cluster) == 2)
        url = f"{cluster.servers[cluster.ports[0]].url}/metrics"
        request = urllib.request.Request(url, headers={"Authorization": f"Bearer {PASSWORD}"})
        until(lambda: b"\nringlane_cluster_nodes_wanted 2\n" in urllib.request.urlopen(request).read())


@pytest.mark.long
def test_a_cluster_follows_the_gauge_from_three_nodes_to_six_and_back(tmp_path):
    settings = {"maxmemory_policy": "noeviction", "scale_window": 2, "shutdown_timeout": 55}
    with Cluster(tmp_path, 6, lanes=1, **settings) as cluster:
        first = cluster.ports[0]
        for port in cluster.ports[:3]:
            cluster.start(port)
        follow_gauge(cluster, 3)
        per_node, keys = capacity_in_items(cluster), []
        with background_load(first), connect_strong(first) as client:
            # After a loss, each of 3, 5 and 6 nodes holds 100%, 75% and 60% of the keys, in 80% of its memory.
            for share, nodes in [(0.82, 5), (1.12, 6)]:
                for batch in batches([f"key:{it}" for it in range(len(keys), int(share * per_node))]):
                    with paced():
                        write(client, {key: key.encode() + VALUE for key in batch})
                    keys += batch
                follow_gauge(cluster, nodes)
            check(cluster.ports[5], {key: key.encode() + VALUE for key in keys})

            for batch in batches(keys[per_node // 3 :]):
                assert client.delete(*batch) == len(batch)
            follow_gauge(cluster, 3)
        check(first, {key: key.encode() + VALUE for key in keys[: per_node // 3]})
        assert "data was lost" not in cluster.logs()


@pytest.mark.long
def test_a_full_cache_wants_nodes_only_below_the_wanted_hit_ratio(tmp_path):
    with Cluster(tmp_path, lanes=1, maxmemory="80mb", scale_window=2) as cluster:
        cluster.start_all()
        keys = [f"key:{number}" for number in range(capacity_in_items(cluster) * 5 // 4)]

        def read_and_fill():
            with paced(), connect(cluster.ports[0]) as client:
                batch, pipeline = random.sample(keys, 1000), client.pipeline(transaction=False)
                for key in batch:
                    pipeline.strlen(key)
                missing = [key for key, size in zip(batch, pipeline.execute(), strict=True) if not size]
                for some in batches(missing):
                    write(client, dict.fromkeys(some, VALUE))
            return gauge(cluster)

        until(lambda: read_and_fill() == 5)
        for port in cluster.ports:
            with connect(port) as client:
                client.config_set("scale-hit-ratio", 20)
        until(lambda: read_and_fill() == 3)


@pytest.mark.long
def test_a_large_cluster_survives_the_loss_of_a_zone(tmp_path):
    """With -s, it prints the figures of docs/capacity.md. TEST_NODES sets the size."""
    count, figures = int(os.environ.get("TEST_NODES", "24")), {}
    items = {f"key:{number}": b"%0100d" % number for number in range(20_000)}

    @contextlib.contextmanager
    def timed(title):
        began = time.monotonic()
        yield
        figures[title] = f"{time.monotonic() - began:.1f} s"

    def start(ports):
        for port in ports:
            cluster.start(port, availability_zone="abc"[cluster.ports.index(port) % 3])
        for port in ports:
            cluster.wait_until_replicated(port)
        until(lambda: cluster.status()["survives-zone-loss"])

    def cpu_seconds():
        return [it["used_cpu_sys"] + it["used_cpu_user"] for it in (info(at, "cpu") for at in cluster.ports)]

    # All nodes share the machine's cores, so they need a longer lease than on machines of their own.
    with Cluster(tmp_path, count, lanes=1, failure_timeout=10_000, scale_window=2) as cluster:
        with timed("from the first start until all shards are balanced and replicated"):
            start(cluster.ports)
        status = cluster.status()
        primaries = sorted(node["leads"] for node in status["nodes"])
        assert len(primaries) == count and primaries[-1] <= 1.25 * 1024 / count
        figures["primaries of a node"] = f"{primaries[0]} to {primaries[-1]}"

        before = cpu_seconds()
        time.sleep(5)
        idle = sorted((now - then) / 5 for now, then in zip(cpu_seconds(), before, strict=True))
        figures["idle CPU of the median node and of the busiest"] = (
            f"{idle[count // 2]:.1%} and {idle[-1]:.1%} of a core"
        )
        figures["largest resident memory of an empty node"] = (
            f"{max(info(port, 'memory')['used_memory_rss'] for port in cluster.ports) / 1e6:.0f} MB"
        )
        until(lambda: gauge(cluster))

        (zone,) = (node["zone"] for node in status["nodes"] if node["node"] == status["leader"])
        lost = cluster.ports["abc".index(zone) :: 3]
        survivor = next(port for port in cluster.ports if port not in lost)
        with connect_strong(survivor) as client:
            for keys in batches(list(items)):
                write(client, {key: items[key] for key in keys})

        def is_served():
            status = cluster.status()
            has_failed_over = not any(node["leads"] for node in status["nodes"] if node["zone"] == zone)
            return has_failed_over and status["shards"]["down"] == 0

        with background_load(survivor):
            with timed("from killing the Raft leader's zone until every shard is served"):
                cluster.kill(*lost)
                until(is_served)
            with timed("from then until every shard has three replicas again"):
                cluster.wait_until_replicated(survivor)
            with timed("from restarting the zone until it has its share again"):
                start(lost)
        check(lost[0], items)
    print(f"\n| {count} nodes | measured |\n|---|---|")
    print("\n".join(f"| {title} | {figure} |" for title, figure in figures.items()))
