"""What a lane costs: beside the keys when it is idle, and in keys when the node is full."""

import re
import statistics
import time

import pytest

from support.cluster import PATIENCE_SECONDS, until
from support.lane_load import MB, clients_of, log_uniform, use_several_lanes, write
from support.nodes import PASSWORD, Cluster, connect
from support.server import Server, resident_bytes


def overhead_bytes(server, password=None):
    """The resident memory beyond keys, values, their tables and backlogs."""
    with connect(server.port, password) as client:
        stats, info = client.memory_stats(), client.info("memory")
    data = stats["slab.live"] + stats["blobs"] + info["resident_backlogs"]
    return resident_bytes(server) - data


def wait_for_overhead(server, lanes, password=None):
    end, allowed = time.monotonic() + PATIENCE_SECONDS, 40e6 + 1.5e6 * lanes
    while (overhead := overhead_bytes(server, password)) > allowed:
        assert time.monotonic() < end, f"{overhead} bytes beyond the data, of {allowed}"
        time.sleep(0.5)


@pytest.mark.parametrize("lanes", [16, *(pytest.param(it, marks=pytest.mark.long) for it in (1, 4, 64))])
def test_idle_lanes_give_their_memory_back(lanes):
    with Server(lanes=lanes, maxmemory="512mb") as server:
        with clients_of(server, lanes) as clients:
            write(clients, log_uniform(16 << 10), 60 * MB)
            use_several_lanes(clients)
            clients[0].delete(*clients[0].keys("*[0-7]"))
        wait_for_overhead(server, lanes)


@pytest.mark.long
@pytest.mark.parametrize("layout", ["single", "spread"])
def test_idle_lanes_of_a_cluster_give_their_memory_back(layout, tmp_path):
    with Cluster(tmp_path, layout=layout, lanes=16) as cluster:
        cluster.start_all()
        with clients_of(cluster.servers[cluster.ports[0]], 16, PASSWORD) as clients:
            write(clients, log_uniform(16 << 10), 60 * MB)
        for server in cluster.servers.values():
            wait_for_overhead(server, 16, PASSWORD)


@pytest.mark.parametrize("extra", [MB // 8, 2 * MB, 5 * MB])
def test_a_limit_just_above_the_small_ones_refuses_no_write(extra):
    with Server(lanes=2, maxmemory="1mb") as server, connect(server.port, None) as client:
        empty = int(re.search(r"empty process already uses (\d+)", server.logged())[1])
        client.config_set("maxmemory", 3 * empty + extra)
        for batch in range(150):
            pipeline = client.pipeline(transaction=False)
            for number in range(50):
                pipeline.set(f"{batch}:{number}", "x" * 16_000)
            pipeline.execute()
        assert client.info("stats")["evicted_keys"] > 0


def data_when_full(lanes, size_of, value_bytes):
    """The bytes of keys and values that a full node of 1 GB holds under load, and after it."""
    with Server(lanes=lanes, maxmemory="1gb") as server, clients_of(server, 32) as clients:
        while clients[0].info("stats")["evicted_keys"] == 0:
            write(clients, size_of, value_bytes / 20)
        held = []
        for _ in range(5):
            write(clients, size_of, value_bytes / 10)
            held.append(clients[0].info("memory")["used_memory_dataset"])
        until(lambda: clients[0].info("stats")["instantaneous_ops_per_sec"] < 100)
        return statistics.mean(held), clients[0].info("memory")["used_memory_dataset"]


@pytest.mark.long
@pytest.mark.parametrize(
    ("size_of", "value_bytes"),
    [(lambda _: 200, 700e6), (lambda _: 4000, 1e9), (log_uniform(16 << 10), 1e9), (log_uniform(MB), 1e9)],
    ids=["small", "4kB", "to-16KiB", "to-1MiB"],
)
def test_a_full_node_with_32_lanes_holds_nine_tenths_of_what_one_lane_holds(size_of, value_bytes):
    one, many = (data_when_full(lanes, size_of, value_bytes) for lanes in (1, 32))
    assert many[0] >= 0.9 * one[0] and many[1] >= 0.9 * one[1]


@pytest.mark.long
def test_a_pair_of_lanes_costs_at_most_a_kilobyte():
    def allocated(lanes):
        # The allocator's thread caches would hide the figure.
        settings = {"lanes": lanes, "io": "epoll", "environment": {"_RJEM_MALLOC_CONF": "tcache:false"}}
        with Server(**settings) as server, connect(server.port, None) as client:
            return client.info("memory")["used_memory_startup"]

    # What each lane and the node take cancels out, and 6 * 64 * 64 ordered pairs remain.
    small, medium, large = (allocated(lanes) for lanes in (64, 128, 256))
    pair_bytes = 2 * (large - 3 * medium + 2 * small) / (6 * 64 * 64)
    assert 500 < pair_bytes <= 1000


def test_too_many_lanes_for_the_limit_get_a_warning_with_a_better_number():
    with Server(lanes=8, maxmemory="40mb") as server, connect(server.port, None) as client:
        assert "8 lanes are too many for a maxmemory of 41943040 bytes" in server.logged()
        assert "use --lanes 5, or a maxmemory of at least 62mb" in server.logged()
        for limit in ("62mb", "0", "20mb"):
            client.config_set("maxmemory", limit)
        client.config_set("timeout", 100)
        until(lambda: "use --lanes 2," in server.logged())
        assert server.logged().count("lanes are too many") == 2
