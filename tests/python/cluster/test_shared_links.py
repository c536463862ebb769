"""The requests between large nodes share one link for each lane of the larger node."""

import contextlib
import itertools
import json
import re
import resource
import subprocess

import pytest

from support.certificates import Authority
from support.cluster import free_port, until
from support.links import CONTROL_CONNECTIONS_MAX, KEYS, sockets_between, wait_for_rounds, writing
from support.nodes import PASSWORD, Cluster, connect
from support.server import BINARY, PATIENCE_SECONDS

LANES = [8, 5, 3]
# The request links between the first and second node, the first and third, and the second and third.
LINKS = [8, 8, 5 * 3]


def total(port, field):
    with connect(port) as client:
        return sum(lane[field] for lane in client.info("nodes").values())


def use_all_pairs_of_lanes(port, lanes):
    """New connections go to the lanes that have fewest. Each writes and reads keys of all lanes, some of them large."""
    with contextlib.ExitStack() as stack:
        for number, client in enumerate([stack.enter_context(connect(port)) for _ in range(2 * lanes)]):
            values = {f"pair:{key}": f"{port}:{number}:{key}".encode() for key in range(KEYS)}
            values[f"pair:{number}"] *= 30_000
            assert client.mset(values)
            assert client.mget(values) == list(values.values())


def use_all_lanes(cluster):
    for port, lanes in zip(cluster.ports, LANES, strict=True):
        use_all_pairs_of_lanes(port, lanes)


def check_numbers_of_links(cluster):
    """This takes a minute, after which the replication links of the bootstrap have closed."""

    def has_all_links():
        use_all_lanes(cluster)
        return [total(port, "links") for port in cluster.ports] == [16, 23, 23]

    until(has_all_links)
    for pair, links in zip(itertools.combinations(cluster.ports, 2), LINKS, strict=True):
        assert 0 <= len(sockets_between(cluster, *pair)) - links <= CONTROL_CONNECTIONS_MAX


@pytest.mark.parametrize(
    ("is_plain", "counts_links"),
    [(True, False), *(pytest.param(is_plain, True, marks=pytest.mark.long) for is_plain in (True, False))],
)
def test_unequal_nodes_share_links_and_keep_each_write_through_a_kill(tmp_path, is_plain, counts_links):
    # With one copy there are no replication links.
    settings = {"copies": 1, "maxmemory": "512mb"}
    if not is_plain:
        settings |= {"tls": Authority(tmp_path).issue(), "link_compression": "yes", "io": "epoll"}
    with Cluster(tmp_path, **settings) as cluster:
        large, middle, small = cluster.ports
        for port, lanes in zip(cluster.ports, LANES, strict=True):
            cluster.start(port, lanes=lanes)
        for port in cluster.ports:
            cluster.wait_until_replicated(port)
        until(lambda: cluster.status()["protocol"] >= 4)

        use_all_lanes(cluster)
        if counts_links:
            check_numbers_of_links(cluster)

        with connect(large) as client:
            client.flushall()
            client.config_set("copies", 3)
        until(lambda: sum(node["copies"] for node in cluster.status()["nodes"]) == 3 * 1024)
        cluster.wait_until_replicated(large)
        with writing([large, large, small, small], "list") as writers:
            assert [writer.errors for writer in writers] == [[]] * 4
            cluster.kill(middle)
            wait_for_rounds(writers)
            if not is_plain:
                # It is now the direct end towards the first node, and shares its links to the third too.
                cluster.start(middle, lanes=9, copies=3)
                cluster.wait_until_replicated(middle)
                use_all_pairs_of_lanes(middle, 9)
        assert {error.split()[0] for writer in writers for error in writer.errors} <= {"UNKNOWN"}


def test_a_node_asks_for_the_open_files_that_the_plan_names(tmp_path):
    workload = "--items 1 --value-size 1 --requests 1 --nodes 20 --node-cpus 32 --copies 5 --json"
    node = json.loads(subprocess.check_output([BINARY, "plan", *workload.split()]))["each-node"]
    assert node["request-links"] == 608

    port = free_port()
    join = ",".join(f"127.0.0.{host}:{port}" for host in range(1, 21))
    settings = (
        f"--port {port} --bind 127.0.0.1 --lanes 32 --join {join} --requirepass {PASSWORD} --dir {tmp_path}"
    )
    refused = subprocess.run(
        [BINARY, *settings.split()],
        preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_NOFILE, (1000, 1000)),
        capture_output=True,
        text=True,
        timeout=PATIENCE_SECONDS,
    )
    assert int(re.search(r"ulimit -n (\d+)", refused.stderr)[1]) == 10_000 + node["open-files"]
