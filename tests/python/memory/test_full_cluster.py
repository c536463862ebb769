"""Tests full lanes and nodes: new keys stay, old ones are evicted, and no node exceeds maxmemory."""

import pytest
import redis

from support.bulk import MB, VALUE, count, errors, run, write
from support.cluster import until
from support.nodes import Cluster, connect
from support.server import Server, peak_bytes


def test_a_queue_on_one_lane_evicts_the_cache_on_the_others():
    with Server(lanes=4, maxmemory="200mb", maxmemory_policy="volatile-lru") as server:
        client = redis.Redis(port=server.port)
        assert errors(run(client, [("RPUSH", "queue", VALUE)] * 15_000)) == []
        assert errors(write(client, range(60_000), "EX", 3600)) == []
        assert errors(run(client, [("RPUSH", "queue", VALUE)] * 100)) == []
        assert client.llen("queue") == 15_100


def test_a_new_hash_outlives_the_old_keys_of_other_lanes():
    with Server(lanes=4, maxmemory="200mb", maxmemory_policy="allkeys-lru") as server:
        client = redis.Redis(port=server.port)
        write(client, range(50_000))
        run(client, (("HSET", "map", field, VALUE) for field in range(20_000)))
        assert client.hlen("map") == 20_000


@pytest.mark.parametrize("policy", ["adaptive", "volatile-lru"])
def test_unequal_nodes_keep_new_keys_within_their_memory(tmp_path, policy):
    with Cluster(tmp_path, maxmemory_policy=policy) as cluster:
        # With less, a test build falls under the exception for very small limits in docs/limits.md.
        limits = dict(zip(cluster.ports, [128, 300, 160], strict=True))
        for lanes, port in enumerate(cluster.ports, 1):
            cluster.start(port, maxmemory=f"{limits[port]}mb", lanes=lanes)
        small, large, _ = cluster.ports
        cluster.wait_until_replicated(large)
        with connect(large) as client:
            assert errors(write(client, range(60_000), "EX", 3600)) == []
            assert count(client, range(59_000, 60_000)) >= 950
            assert client.dbsize() > 10_000
        for port, server in cluster.servers.items():
            assert peak_bytes(server) <= 1.05 * limits[port] * MB

        until(lambda: all(node["memory"] for node in cluster.status()["nodes"]))
        status = cluster.status()
        assert status["capacity"]["limited-by"] == f"127.0.0.1:{small}"
        assert 40 * MB < status["capacity"]["bytes"] < 100 * MB
        for node in status["nodes"]:
            assert node["memory"]["maxmemory"] == limits[int(node["address"].split(":")[1])] * MB
            assert node["memory"]["primary-keys"] > 0
        assert f"127.0.0.1:{small} limits it" in cluster.page()


# In `spread`, replicas that keep up need only a quarter of the limit.
@pytest.mark.parametrize(("layout", "grown"), [("spread", 12), ("single", 24)])
def test_the_backlog_follows_a_change_of_maxmemory(tmp_path, layout, grown):
    with Cluster(tmp_path, layout=layout, lanes=2, maxmemory=128 * MB) as cluster:
        cluster.start_all()
        with connect(cluster.primary_of_most_shards()) as client:
            client.config_set("maxmemory", 1024 * MB)
            assert errors(write(client, [*range(1000)] * 8)) == []
            until(lambda: client.info("memory")["resident_backlogs"] > grown * MB)
            client.config_set("maxmemory", 128 * MB)
            until(lambda: client.info("memory")["resident_backlogs"] <= 8 * MB)
            assert client.dbsize() == 1000


def test_full_nodes_that_cannot_evict_take_no_replicas_and_say_so(tmp_path):
    with Cluster(tmp_path, 4, maxmemory="128mb", maxmemory_policy="noeviction", lanes=1) as cluster:
        cluster.start_all()
        with connect(cluster.ports[0]) as client:
            replies = write(client, range(45_000))

            def is_reported():
                """The backlogs of a burst shrink after it, which leaves room for more keys."""
                replies.extend(write(client, range(len(replies), len(replies) + 100)))
                return "fail with OOM" in cluster.page()

            until(is_reported)
            assert {type(error) for error in errors(replies)} == {redis.OutOfMemoryError}
            stored = len(replies) - len(errors(replies))
            cluster.kill(cluster.ports[3])
            until(lambda: "has no memory for more replicas" in cluster.page())
            until(lambda: cluster.page().startswith("DEGRADED"))
            assert client.dbsize() == stored
            assert max(map(peak_bytes, cluster.servers.values())) <= 1.05 * 128 * MB

            client.flushall()
            until(lambda: cluster.status()["shards"]["whole"] == 1024)
