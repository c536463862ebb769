"""Tests the setting `copies`: how it changes while a cluster serves, and what one or two copies survive."""

import pytest
import redis

from support.cluster import until
from support.nodes import Cluster, cluster_command, connect
from support.server import Server
from support.strong_writes import strong_writes

LAYOUTS = ["spread", "single"]
KEYS = [f"key:{number}".encode() for number in range(200)]


def start(cluster):
    for port in cluster.ports:
        cluster.start(port)
    return wait_for_copies(cluster, cluster.settings["copies"])


def wait_for_copies(cluster, copies):
    until(lambda: cluster.status()["copies"] == copies)
    status = cluster.wait_until_replicated(next(iter(cluster.servers)))
    assert sum(node["copies"] for node in status["nodes"]) == 1024 * copies
    return status


def primary_and_other(cluster, status):
    primary = int(max(status["nodes"], key=lambda node: node["leads"])["address"].split(":")[1])
    return primary, next(port for port in cluster.ports if port != primary)


def test_the_setting_takes_four_values(tmp_path):
    file = tmp_path / "ringlane.toml"
    file.write_text("copies = 5\n")
    with Server(file) as server, redis.Redis(port=server.port) as client:
        for value in [0, 4, 6, -1, "all", ""]:
            with pytest.raises(redis.ResponseError, match="1, 2, 3, 5"):
                client.config_set("copies", value)
        assert client.config_get("copies") == {"copies": "5"}


@pytest.mark.parametrize(
    ("layout", "count", "steps"),
    [("single", 3, [1, 3]), *(pytest.param(it, 5, [5, 1, 3, 2], marks=pytest.mark.long) for it in LAYOUTS)],
)
def test_copies_change_while_the_cluster_serves(tmp_path, layout, count, steps):
    with Cluster(tmp_path, count=count, layout=layout, copies=2) as cluster:
        start(cluster)
        with strong_writes(cluster.ports[0]):
            for port, copies in zip(cluster.ports[1:], steps, strict=True):
                with connect(port) as client:
                    client.config_set("copies", copies)
                assert wait_for_copies(cluster, copies)["health"] == "OK"
                assert "only replica" not in cluster.page()
                with connect(cluster.ports[0]) as client:
                    assert client.config_get("copies") == {"copies": str(copies)}
                    counts = client.info("cluster")
                    assert (counts["cluster_shards_short_of_copies"], counts["cluster_nodes_missing"]) == (
                        0,
                        0,
                    )
                    for level in [b"quorum", b"strong"]:
                        client.execute_command("WITH", level, "SET", "key", level)
                        assert client.execute_command("WITH", level, "GET", "key") == level
                    assert client.wait(copies - 1, 0) == copies - 1
                    assert client.wait(copies, 10) == copies - 1


@pytest.mark.long
@pytest.mark.parametrize("layout", LAYOUTS)
def test_with_one_copy_the_shards_of_a_dead_node_begin_empty(tmp_path, layout):
    with Cluster(tmp_path, layout=layout, copies=1) as cluster:
        dead, other = primary_and_other(cluster, start(cluster))
        lost = set(cluster.keys_of(dead, len(KEYS)))
        with connect(other) as client:
            client.mset(dict.fromkeys(KEYS, 1))
        cluster.kill(dead)
        until(lambda: "data was lost" in cluster.logs() and cluster.status()["health"] == "DEGRADED")
        with strong_writes(other), connect(other) as client:
            assert client.mget(KEYS) == [None if key in lost else b"1" for key in KEYS]


@pytest.mark.long
@pytest.mark.parametrize("layout", LAYOUTS)
@pytest.mark.parametrize("copies", [1, 2])
def test_a_node_that_is_stopped_or_drained_hands_over_its_keys(tmp_path, layout, copies):
    with Cluster(tmp_path, count=4, layout=layout, copies=copies, shutdown_timeout=120) as cluster:
        stopped, other = primary_and_other(cluster, start(cluster))
        with strong_writes(other):
            cluster.stop(stopped)
            cluster.start(stopped)
            drained, _ = primary_and_other(cluster, wait_for_copies(cluster, copies))
            assert cluster_command(other, "drain", f"127.0.0.1:{drained}").returncode == 0
            wait_for_copies(cluster, copies)


@pytest.mark.long
@pytest.mark.parametrize("layout", LAYOUTS)
@pytest.mark.parametrize("copies", [1, 5])
def test_a_cluster_restarts_from_its_journals_with_its_copies(tmp_path, layout, copies):
    settings = {"layout": layout, "copies": copies, "appendonly": "yes", "appendfsync": "always"}
    with Cluster(tmp_path, count=max(copies, 3), lanes=1, **settings) as cluster:
        start(cluster)
        with strong_writes(cluster.ports[0]):
            cluster.kill_all()
            for port in cluster.ports:
                cluster.start(port, copies=2)
            wait_for_copies(cluster, copies)
        assert f"the cluster's copies {copies} applies" in cluster.logs()
