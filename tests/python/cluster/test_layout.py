"""Tests how a cluster gets its layout, changes it, and keeps three replicas in the layout `single`."""

import concurrent.futures
import contextlib
import signal
import threading
import time

import redis

from support.cluster import until
from support.nodes import Cluster, change_layout, cluster_command, connect

KEYS = [f"counter:{number}" for number in range(64)]

# How long `ringlane cluster layout` waits for all nodes.
CHANGE_SECONDS_MAX = 5


def ports_with(status, field):
    return [int(node["address"].split(":")[1]) for node in status["nodes"] if node[field]]


def count(port, prefix, stop):
    """Increments counters, and returns the least and the greatest value that each may have."""
    bounds = {prefix + key: [0, 0] for key in KEYS}
    with connect(port) as client:
        while not stop.is_set():
            for key, bound in bounds.items():
                bound[1] += 1
                # A relayed connection is closed when the layout changes, so its last write may have been made.
                with contextlib.suppress(redis.ConnectionError):
                    value = client.incr(key)
                    assert bound[0] < value <= bound[1], key
                    bound[:] = value, value
                stop.wait(0.002)
    return bounds


def test_changes_under_load_lose_no_write(tmp_path):
    with Cluster(tmp_path, failure_timeout=5000) as cluster, concurrent.futures.ThreadPoolExecutor() as pool:
        for lanes, port in enumerate(cluster.ports, 1):
            cluster.start(port, lanes=lanes)
        assert cluster.wait_until_replicated(cluster.ports[0])["layout"] == "spread"
        stop = threading.Event()
        writers = [pool.submit(count, port, f"{port}:", stop) for port in cluster.ports]
        try:
            (primary,) = ports_with(change_layout(cluster, "single"), "leads")
            with connect(primary, db=1) as client:
                client.set("elsewhere", 1)
                until(lambda: "other databases" in cluster_command(primary, "layout", "spread").stderr)
                assert cluster_command(primary, "layout").stdout == "single\n"
                assert client.delete("elsewhere") == 1
            assert len(ports_with(change_layout(cluster, "spread"), "leads")) == 3
        finally:
            stop.set()
        bounds = {key: bound for writer in writers for key, bound in writer.result().items()}
        with connect(primary) as client:
            for key, (least, most) in bounds.items():
                assert least <= int(client.get(key) or 0) <= most, key
        assert "the cluster now uses layout single" in cluster.logs()


def test_the_command_waits_for_a_node_that_has_not_adopted_the_layout(tmp_path):
    # A spare has no part in the change, and this one keeps its lease while it is paused.
    with Cluster(tmp_path, count=4, layout="single", lanes=1, failure_timeout=10000) as cluster:
        *members, spare = cluster.ports
        for port in members:
            cluster.start(port)
        cluster.wait_until_replicated(members[0])
        cluster.start(spare)

        def is_changed():
            cluster.wait_until_replicated(spare)
            began = time.monotonic()
            cluster.servers[spare].process.send_signal(signal.SIGSTOP)
            done = cluster_command(members[0], "layout", "spread")
            cluster.servers[spare].process.send_signal(signal.SIGCONT)
            print(done.stderr, end="")
            assert done.returncode != 0 or time.monotonic() - began >= CHANGE_SECONDS_MAX
            return done.returncode == 0

        until(is_changed)
        assert cluster.wait_until_replicated(spare)["layout"] == "spread"


def test_a_spare_replaces_a_drained_primary_and_the_next_one_hands_over(tmp_path):
    with Cluster(tmp_path, count=4, layout="single") as cluster:
        *members, spare = cluster.ports
        for port in members:
            cluster.start(port)
        (first,) = ports_with(cluster.wait_until_replicated(members[0]), "leads")
        with connect(first, db=2) as client:
            assert client.msetnx(dict.fromkeys(KEYS, 1))

        cluster.start(spare, layout="spread", lanes=3)
        status = cluster.wait_until_replicated(spare)
        assert (status["layout"], status["shards"]["whole"]) == ("single", 1024)
        assert (ports_with(status, "leads"), set(ports_with(status, "copies"))) == ([first], set(members))
        assert f"The layout is single, and 127.0.0.1:{first} is the primary." in cluster.page()
        until(lambda: "the cluster's layout single applies" in cluster.servers[spare].logged())
        with connect(spare) as client:
            assert client.config_get("layout") == {"layout": "single"}
            assert client.info("cluster")["cluster_nodes_missing"] == 0
            slots = [(low, high, at[1]) for low, high, at, *_ in client.execute_command("CLUSTER", "SLOTS")]
        lanes = cluster.servers[first].lane_ports
        assert slots == [(0, 8191, lanes[0]), (8192, 16383, lanes[1])]

        assert cluster_command(spare, "drain", f"127.0.0.1:{first}").returncode == 0
        status = cluster.wait_until_replicated(spare)
        assert set(ports_with(status, "copies")) == set(cluster.ports) - {first}
        (second,) = ports_with(status, "leads")
        cluster.stop(second)
        until(lambda: ports_with(cluster.status(), "leads") not in ([], [second]))
        (third,) = ports_with(cluster.status(), "leads")
        with connect(third, db=2) as client:
            assert client.exists(*KEYS) == len(KEYS)
        until(lambda: "not healthy and settled" in cluster_command(third, "layout", "spread").stderr)
        assert "data was lost" not in cluster.logs()


def test_nodes_whose_settings_differ_are_named_in_the_status_and_the_log(tmp_path):
    origins = tmp_path / "origins.toml"
    origins.write_text('[origin.api]\nurl = "http://127.0.0.1:1/secret/{key}"\n')
    with Cluster(tmp_path, lanes=1) as cluster:
        first, second, odd = cluster.ports
        cluster.start(first)
        cluster.start(second)
        cluster.start(odd, maxmemory_policy="noeviction", cold_size="256mb", config=origins)
        cluster.wait_until_replicated(first)
        for difference in ("maxmemory-policy noeviction", "cold-size 268435456", "the origins [api (HTTP)]"):
            for text in (cluster.page, cluster.servers[odd].logged):
                until(lambda: f"127.0.0.1:{odd} has {difference}" in text())  # noqa: B023
        assert "secret/" not in cluster.page() + cluster.logs()
        assert cluster.page().startswith("OK: ")
