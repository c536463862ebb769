"""A cluster of a released version is upgraded in place: one node at a time under load, and all nodes at once."""

import concurrent.futures
import contextlib
import itertools
import shutil
import subprocess
import threading
import time

import pytest
import redis

from support.cluster import until
from support.nodes import PASSWORD, Cluster, cluster_command, connect
from support.persistence import rewrite
from support.samples import content, fill
from support.server import BINARY, Server

# The newest protocol between nodes.
PROTOCOL = 6
# Each client has this many writes acknowledged by every mix of old and new nodes.
WRITES_PER_STEP = 200


@pytest.fixture
def cluster(tmp_path):
    with Cluster(tmp_path) as cluster:
        yield cluster


def write(port, acknowledged, done):
    """Writes new keys at level quorum through one node, and reconnects while that node restarts."""
    keys = (f"load:{port}:{number}".encode() for number in itertools.count())
    while not done.is_set():
        with contextlib.suppress(redis.RedisError), connect(port) as client:
            client.execute_command("CLIENT", "CONSISTENCY", "quorum")
            while not done.is_set():
                key = next(keys)
                client.set(key, key)
                acknowledged.append(key)
                time.sleep(0.002)
        time.sleep(0.05)


@contextlib.contextmanager
def load(ports):
    """Runs a writer for each node. Yields the list of acknowledged keys of each."""
    acknowledged, done = [[] for _ in ports], threading.Event()
    with concurrent.futures.ThreadPoolExecutor(len(ports)) as pool:
        writers = [pool.submit(write, *pair, done) for pair in zip(ports, acknowledged, strict=True)]
        try:
            yield acknowledged
        finally:
            done.set()
    for writer in writers:
        writer.result()


def wait_for_more_writes(acknowledged):
    wanted = [(keys, len(keys) + WRITES_PER_STEP) for keys in acknowledged]
    until(lambda: all(len(keys) >= count for keys, count in wanted))


def restart_each(cluster, binary):
    for port in cluster.ports:
        cluster.stop(port)
        cluster.start(port, binary)
        cluster.wait_until_replicated(port, binary)


def node_ids(status):
    return {node["address"]: node["node"] for node in status["nodes"]}


def key_paths(value, path=()):
    """The path of every key in a JSON value."""
    if isinstance(value, list):
        return {found for item in value for found in key_paths(item, path)}
    if isinstance(value, dict):
        return {path}.union(*(key_paths(item, (*path, key)) for key, item in value.items()))
    return {path}


@pytest.mark.parametrize("layout", ["spread", "single"])
def test_a_rolling_upgrade_under_load_loses_no_key(compatible, cluster, layout):
    cluster.settings["layout"] = layout
    before = cluster.start_all(compatible)
    with connect(cluster.ports[0]) as client:
        fill(client)
        client.expire("text", 5000)
        stored = content(client)

    with load(cluster.ports) as acknowledged:
        for port in cluster.ports:
            wait_for_more_writes(acknowledged)
            cluster.stop(port)
            cluster.start(port, BINARY)
            after = cluster.wait_until_replicated(port, BINARY)
        wait_for_more_writes(acknowledged)

    assert (after["cluster"], node_ids(after)) == (before["cluster"], node_ids(before))
    assert key_paths(before) - key_paths(after) == set()
    expected = stored | {key: key for keys in acknowledged for key in keys}
    for port in cluster.ports:
        with connect(port) as client:
            found = content(client)
            assert [key for key, value in expected.items() if found.get(key) != value] == []
            assert 0 < client.ttl("text") <= 5000


def test_the_directories_of_a_stopped_cluster_are_opened(released, cluster):
    before = cluster.start_all(released)
    cluster.kill_all()
    after = cluster.start_all(BINARY)
    assert (after["cluster"], node_ids(after)) == (before["cluster"], node_ids(before))
    for port in cluster.ports:
        with connect(port) as client:
            assert client.incr("restarts") == cluster.ports.index(port) + 1


def test_a_cluster_with_appendonly_keeps_its_data_on_disk_after_an_upgrade(compatible, cluster):
    cluster.settings["appendonly"] = "yes"
    cluster.start_all(compatible)
    with connect(cluster.ports[0]) as client:
        fill(client)
        stored = content(client)
    restart_each(cluster, BINARY)
    for port in cluster.ports:
        with connect(port) as client:
            rewrite(client)
    cluster.kill_all()
    cluster.start_all()
    with connect(cluster.ports[0]) as client:
        assert content(client) == stored


def test_nodes_of_protocol_2_are_refused_and_pass_through_a_later_release(released, intermediate, cluster):
    cluster.start_all(released)
    first, second, _ = cluster.ports
    with connect(first) as client:
        fill(client)
        stored = content(client)
    assert "189f4fad" in cluster_command(first, "status").stderr
    cluster.stop(first)
    cluster.start(first)
    until(lambda: "upgrade all nodes to the release 189f4fad first" in cluster.servers[first].logged())
    until(lambda: "update the older one" in cluster.logs())
    for binary in intermediate, BINARY:
        restart_each(cluster, binary)
    until(lambda: cluster.status()["protocol"] == PROTOCOL)
    with connect(second) as client:
        assert content(client) == stored


def test_a_cluster_that_a_dead_node_keeps_at_protocol_2_is_upgraded(released, intermediate, tmp_path):
    with Cluster(tmp_path, count=4, lanes=2) as cluster:
        cluster.start_all(released)
        cluster.stop(cluster.ports.pop())
        cluster.wait_until_replicated(cluster.ports[0], released)
        restart_each(cluster, intermediate)
        status = cluster.status()
        assert status["protocol"] == 2
        with connect(cluster.ports[0]) as client:
            fill(client)
            stored = content(client)
        # The Raft leader comes last, because one of this build raises the protocol at once.
        for port in sorted(
            cluster.ports, key=lambda it: node_ids(status)[f"127.0.0.1:{it}"] == status["leader"]
        ):
            cluster.stop(port)
            cluster.start(port)
            cluster.wait_until_replicated(port)
            for other in cluster.ports * 2:
                with connect(other) as client:
                    assert content(client) == stored
        until(lambda: cluster.status()["protocol"] == 3)


def test_the_role_ports_are_named_once_the_last_node_is_upgraded(at_protocol_3, cluster):
    cluster.settings["layout"] = "single"
    for port in cluster.ports:
        cluster.start(port, at_protocol_3, sentinel_port=port + 9)
    before = cluster.wait_until_replicated(cluster.ports[0], at_protocol_3)
    sentinel = redis.Sentinel([("127.0.0.1", port + 9) for port in cluster.ports])
    *early, last = cluster.ports

    def named_primary():
        with contextlib.suppress(redis.ConnectionError):
            return sentinel.discover_master("mymaster")[1]

    for port in cluster.ports:
        cluster.stop(port)
        cluster.start(port, sentinel_port=port + 9, role_port=port + 8)
        status = cluster.wait_until_replicated(port)
        if port != last:
            assert status["protocol"] == before["protocol"]
            # A Raft leader of the released version takes its own protocol for the newest.
            upgraded = [node_ids(status)[f"127.0.0.1:{it}"] for it in early[: early.index(port) + 1]]
            assert status["leader"] not in upgraded or f"127.0.0.1:{last}" in status["old-nodes"]
            until(lambda: named_primary() in cluster.ports)
            # What the released protocol has keeps working meanwhile.
            with sentinel.master_for("mymaster", password=PASSWORD) as client:
                assert client.incr("steps") == early.index(port) + 1
                assert client.execute_command("ACL", "SETUSER", f"user{port}")
                assert client.config_set("forget-after", port)
    until(lambda: named_primary() in [port + 8 for port in cluster.ports])
    until(lambda: len(sentinel.discover_slaves("mymaster")) == 2)
    assert cluster.status()["protocol"] == PROTOCOL
    with sentinel.slave_for("mymaster", password=PASSWORD) as client:
        assert client.get("steps") == b"2"

    # The released version neither opens the upgraded directory nor joins without it.
    cluster.stop(last)
    directory = cluster.settings["dir"] / f"cluster-{last}"
    command = Server(binary=at_protocol_3, port=last, **cluster.settings).command
    refused = subprocess.run(command, capture_output=True, text=True, timeout=60)
    assert refused.returncode != 0 and "version" in refused.stderr, refused.stderr
    cluster.start(last)
    cluster.wait_until_replicated(last)
    cluster.stop(last)
    shutil.rmtree(directory)
    cluster.start(last, at_protocol_3)
    until(lambda: "runs an older version of Ringlane" in cluster.logs())
    until(lambda: "upgrade the older one" in cluster.servers[last].logged())
