"""Tests that nodes show their zones, and that a cluster spreads over them and survives the loss of one."""

import pytest
import redis

from support.cluster import until
from support.nodes import Cluster, cluster_command, connect
from support.server import Server
from support.strong_writes import strong_writes

LAYOUTS = ["spread", "single"]


def start_in_zones(cluster, zones):
    for port, zone in zip(cluster.ports, zones, strict=True):
        cluster.start(port, availability_zone=zone)
    return cluster.wait_until_replicated(cluster.ports[0])


def placements(port):
    """The different sets of zones that shards are in, such as `aab`."""
    with connect(port, protocol=2, decode_responses=True) as client:
        ranges = client.execute_command("CLUSTER", "SLOTS")
    return {"".join(sorted(node[3][1] if node[3] else "-" for node in nodes)) for _, _, *nodes in ranges}


def set_zone(port, zone):
    with connect(port) as client:
        client.config_set("availability-zone", zone)


def test_a_server_shows_its_zone_as_valkey_does():
    with (
        Server(advertise="lanes") as server,
        redis.Redis(port=server.port, protocol=3, decode_responses=True) as client,
    ):
        for given, shown in [("", None), ("eu west 1", "eu west 1"), ("é" * 200, "é" * 127), ("", None)]:
            assert client.config_set("availability-zone", given)
            assert client.config_get("availability-zone") == {"availability-zone": given}
            assert client.info("server")["availability_zone"] == given
            assert client.execute_command("HELLO").get("availability_zone") == shown
            assert (
                client.execute_command("CLUSTER", "SHARDS")[0]["nodes"][0].get("availability-zone") == shown
            )
            metadata = client.execute_command("CLUSTER", "SLOTS")[0][2][3]
            assert metadata == ({"availability-zone": shown} if shown else [])


@pytest.mark.parametrize("layout", ["spread", pytest.param("single", marks=pytest.mark.long)])
def test_a_running_cluster_gains_zones_and_says_what_it_would_survive(tmp_path, layout):
    with Cluster(tmp_path, count=4, lanes=1, layout=layout) as cluster:
        status = start_in_zones(cluster, [""] * 4)
        assert (status["zones"], status["survives-zone-loss"]) == ([], None)
        assert "zone" not in cluster.page()
        first, *_, last = cluster.ports
        with strong_writes(first):
            for port, zone in zip(cluster.ports[:3], "aab", strict=True):
                set_zone(port, zone)
            until(lambda: f"may fail with any zone: 127.0.0.1:{last}." in cluster.page())
            set_zone(last, "a")
            until(lambda: placements(first) == {"aab"})
            risk = "Without zone a, the cluster would stop for lack of a majority of its voters."
            until(lambda: cluster.status()["zone-risks"] == [risk])
            set_zone(last, "c")
            until(lambda: placements(first) == {"abc"})
            until(lambda: "would survive the loss of any one zone (a, b, c)." in cluster.page())
        status = cluster.status()
        assert status["zones"][0] == {"name": "a", "nodes": 2, "voters": 1, "alone": 0}
        assert sorted(node["zone"] for node in status["nodes"]) == list("aabc")


@pytest.mark.long
@pytest.mark.parametrize("layout", LAYOUTS)
@pytest.mark.parametrize("copies", [2, 3, 5])
def test_the_loss_of_a_zone_loses_no_strong_write(tmp_path, layout, copies):
    with Cluster(tmp_path, count=6, lanes=1, layout=layout, copies=copies) as cluster:
        zones = dict(zip(cluster.ports, "aabbcc", strict=True))
        status = start_in_zones(cluster, zones.values())
        assert status["survives-zone-loss"]
        zone = max(status["nodes"], key=lambda node: node["leads"])["zone"]
        lost = [port for port in zones if zones[port] == zone]
        survivor = next(port for port in zones if port not in lost)
        with strong_writes(survivor) as wait_for_writes:
            cluster.kill(*lost)
            wait_for_writes()
            until(lambda: cluster.status()["survives-zone-loss"] is False)
            for port in lost:
                cluster.start(port, availability_zone=zone)
            assert cluster.wait_until_replicated(lost[-1])["survives-zone-loss"]
        assert {(len(it), len(set(it))) for it in placements(survivor)} == {(copies, min(copies, 3))}


@pytest.mark.long
@pytest.mark.parametrize("layout", LAYOUTS)
def test_two_zones_keep_strong_writes_whichever_is_lost(tmp_path, layout):
    with Cluster(tmp_path, lanes=1, layout=layout, shutdown_timeout=120) as cluster:
        assert start_in_zones(cluster, "aab")["survives-zone-loss"] is False
        *larger, smaller = cluster.ports
        for end in [cluster.kill, cluster.stop]:
            with strong_writes(larger[0]):
                end(smaller)
            until(lambda: "Without zone a, the cluster would lose the keys of 1024 shards" in cluster.page())
            with connect(larger[0]) as client:
                until(lambda: client.info("cluster")["cluster_shards_in_one_zone"] == 1024)
            cluster.start(smaller, availability_zone="b")
            cluster.wait_until_replicated(smaller)
        with strong_writes(smaller):
            cluster.kill(*larger)
            for port in larger:
                cluster.start(port, availability_zone="a")


@pytest.mark.long
@pytest.mark.parametrize("layout", LAYOUTS)
def test_a_drained_node_is_replaced_within_its_zone(tmp_path, layout):
    with Cluster(tmp_path, count=5, lanes=1, layout=layout) as cluster:
        status, port = start_in_zones(cluster, "abcbc"), cluster.ports[0]
        drained = next(node for node in status["nodes"] if node["zone"] == "c" and node["copies"])
        with strong_writes(port):
            assert cluster_command(port, "drain", drained["address"]).returncode == 0
        assert cluster.wait_until_replicated(port)["survives-zone-loss"]
        assert placements(port) == {"abc"}
