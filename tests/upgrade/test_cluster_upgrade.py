"""A cluster of a released version is upgraded in place: one node at a time under load, and all nodes at once."""

import concurrent.futures
import contextlib
import itertools
import shutil
import subprocess
import threading
import time
from urllib.request import Request, urlopen

import pytest
import redis

from certificates import Authority
from cluster import until
from nodes import PASSWORD, Cluster, cluster_command, connect
from persistence import rewrite
from samples import content, fill
from server import BINARY, Server

# The newest protocol between nodes.
PROTOCOL = 4
# Each client has this many writes acknowledged by every mix of old and new nodes.
WRITES_PER_STEP = 200
# The commands and options that need protocol 3, in an order in which they succeed.
NEW_COMMANDS = [
    "CL.THROTTLE KEY 1 1 1",
    "SET KEY v VERSIONED",
    "SET KEY v IFVERSION 0",
    "SET KEY v EX 1000 SLIDING",
    "SET KEY v TAGS 1 t",
    "RESTORE KEY 0 DUMP REPLACE VERSIONED",
    "RESTORE KEY 1000 DUMP REPLACE SLIDING 1000",
    "RESTORE KEY 0 DUMP REPLACE TAGS 1 t",
    "DELEX KEY IFVERSION 1",
    "META KEY",
    "TAG.ADD KEY u",
    "CLASS SET c c:",
    "INVALIDATE CLASS c",
    "CLASS DEL c",
    "INVALIDATE TAGS t",
    "INVALIDATE KEYS KEY",
    "INVALIDATE MATCH KEY",
    "LEASE.GET KEY 1000",
    "LEASE.SET KEY 1 v",
    "LEASE.END KEY 1",
    "LOCK KEY 1000",
    "LOCK.RENEW KEY 1 1000",
    "UNLOCK KEY 1",
    "REGION STATUS",
    "REGION REMOVE eu",
]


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


def new_commands(key, dump):
    return [[{"KEY": key, "DUMP": dump}.get(word, word) for word in line.split()] for line in NEW_COMMANDS]


def node_ids(status):
    return {node["address"]: node["node"] for node in status["nodes"]}


def key_paths(value, path=()):
    """The path of every key in a JSON value."""
    if isinstance(value, list):
        return {found for item in value for found in key_paths(item, path)}
    if isinstance(value, dict):
        return {path}.union(*(key_paths(item, (*path, key)) for key, item in value.items()))
    return {path}


def test_a_rolling_upgrade_under_load_loses_no_key(released, cluster):
    before = cluster.start_all(released)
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


def test_tls_and_users_reach_the_cluster_with_the_last_upgraded_node(released, cluster, tmp_path):
    if cluster.start_all(released).get("protocol", 2) > 2:
        pytest.skip("this release already speaks protocol 3")
    identity, aclfile = Authority(tmp_path).issue(), tmp_path / "users.acl"
    aclfile.write_text(f"user default on >{PASSWORD} ~* &* +@all\nuser app on >word ~* +@all\n")
    first, *_, last = cluster.ports
    for port in cluster.ports:
        cluster.stop(port)
        users = {"aclfile": aclfile} if port == first else {}
        cluster.start(port, tls=identity, cluster_password=PASSWORD, **users)
        status = cluster.wait_until_replicated(port)
        old = {f"127.0.0.1:{it}" for it in cluster.ports[cluster.ports.index(port) + 1 :]}
        assert (status["requires-tls"], set(status["plain-nodes"])) == (not old, old)
        if old:
            with connect(port) as client, pytest.raises(redis.ResponseError, match=f"older version.*:{last}"):
                client.execute_command("ACL", "SETUSER", "early")
    with connect(
        cluster.servers[last].tls_port, "word", username="app", **identity.redis_options()
    ) as client:
        named = {primary[1] for _, _, primary, *_ in client.execute_command("CLUSTER", "SLOTS")}
    assert named == {port for server in cluster.servers.values() for port in server.tls_lane_ports}
    assert cluster_command(first, "status", binary=released).returncode != 0
    with connect(first) as client:
        client.config_set("node-tls", "no")
    until(lambda: cluster_command(first, "status", binary=released).returncode == 0)


def test_zones_and_copies_wait_for_the_last_upgraded_node(released, cluster):
    if cluster.start_all(released).get("protocol", 2) > 2:
        pytest.skip("this release already speaks protocol 3")
    first, *_, last = cluster.ports
    with connect(first) as client:
        fill(client)
        stored = content(client)
    for port, zone in zip(cluster.ports, "abc", strict=True):
        cluster.stop(port)
        cluster.start(port, availability_zone="early", copies=2)
        with connect(port) as client:
            client.config_set("availability-zone", zone)
            assert client.info("server")["availability_zone"] == zone
            status = cluster.wait_until_replicated(port)
            if port != last:
                assert [(node["zone"], node["copies"]) for node in status["nodes"]] == [(None, 1024)] * 3
                with pytest.raises(redis.ResponseError, match=f":{last}"):
                    client.config_set("copies", 5)
    until(lambda: sum(node["copies"] for node in cluster.status()["nodes"]) == 2 * 1024)
    assert cluster.wait_until_replicated(first)["survives-zone-loss"]
    with connect(first) as client:
        assert content(client) == stored


def test_link_compression_waits_for_the_last_upgraded_node(released, cluster):
    if cluster.start_all(released).get("protocol", 2) > 2:
        pytest.skip("this release already speaks protocol 3")
    first, *_, last = cluster.ports

    def compresses():
        with connect(first) as client:
            client.mset(dict.fromkeys(range(100), "v" * 1000))
            assert client.wait(2, 0) == 2
            return any(lane["compression_input_bytes"] for lane in client.info("nodes").values())

    for port in cluster.ports:
        cluster.stop(port)
        cluster.start(port, link_compression="yes")
        cluster.wait_until_replicated(port)
        assert port == last or not compresses()
    until(compresses)


def test_the_directories_of_a_stopped_cluster_are_opened(released, cluster):
    before = cluster.start_all(released)
    cluster.kill_all()
    after = cluster.start_all(BINARY)
    assert (after["cluster"], node_ids(after)) == (before["cluster"], node_ids(before))
    for port in cluster.ports:
        with connect(port) as client:
            assert client.incr("restarts") == cluster.ports.index(port) + 1


def test_a_cluster_with_appendonly_keeps_its_data_on_disk_after_an_upgrade(released, cluster):
    cluster.settings["appendonly"] = "yes"
    cluster.start_all(released)
    with connect(cluster.ports[0]) as client:
        fill(client)
        stored = content(client)
    for port in cluster.ports:
        cluster.stop(port)
        cluster.start(port)
        cluster.wait_until_replicated(port)
    until(lambda: cluster.status()["protocol"] >= 3)
    for port in cluster.ports:
        with connect(port) as client:
            rewrite(client)
    cluster.kill_all()
    cluster.start_all()
    with connect(cluster.ports[0]) as client:
        assert content(client) == stored


def test_the_protocol_is_raised_after_the_last_node_and_old_nodes_are_refused_then(released, cluster):
    if cluster.start_all(released).get("protocol", 2) > 2:
        pytest.skip("this release already speaks protocol 3")
    *early, last = cluster.ports
    for port in early:
        cluster.stop(port)
        cluster.start(port)
        cluster.wait_until_replicated(port)
    with connect(early[0]) as client:
        with pytest.raises(redis.ResponseError, match=f"127.0.0.1:{last}"):
            client.config_set("failure-timeout", 5000)
        assert f"127.0.0.1:{last}" in cluster_command(early[0], "layout", "single").stderr
        client.set("old", "v")
        dump = client.dump("old")
        for key in range(20):
            for words in new_commands(key, dump):
                if words[0] == "DELEX":
                    words[1] = "old"
                # An old primary refuses the options that it does not know.
                with pytest.raises(redis.ResponseError, match=r"nodes all run this|syntax|Invalid condition"):
                    client.execute_command(*words)
        assert client.keys() == [b"old"]
        for key in range(20):
            http = cluster.servers[early[0]].url
            headers = {"Authorization": f"Bearer {PASSWORD}"}
            urlopen(Request(f"{http}/cache/{key}", b"v", headers, method="PUT")).close()
            with urlopen(Request(f"{http}/api/v1/cache/{key}", headers=headers)) as response:
                assert b'"value":"v"' in response.read()
        cluster.stop(last)
        cluster.start(last)
        until(lambda: cluster.status()["protocol"] == PROTOCOL)
        until(lambda: f"the cluster now uses protocol {PROTOCOL}" in cluster.servers[early[0]].logged())
        assert client.config_set("failure-timeout", 5000)
        assert client.execute_command("CL.THROTTLE", "k", 1, 1, 1)[0] == 0
        for port in cluster.ports:
            cluster.wait_until_replicated(port)
        for words in new_commands("new", dump):
            client.execute_command(*words)
        assert client.execute_command("TAG.ADD", "old", "t") == 1
        client.execute_command("INVALIDATE", "TAGS", "t")
        assert client.get("old") is None

    cluster.stop(last)
    shutil.rmtree(cluster.settings["dir"] / f"cluster-{last}")
    cluster.start(last, released)
    until(lambda: "runs an older version of Ringlane" in cluster.logs())
    until(lambda: "update the older one" in cluster.servers[last].logged())
    assert cluster.status()["protocol"] == PROTOCOL


def test_the_role_ports_are_named_once_the_last_node_is_upgraded(released, cluster):
    if "--layout" not in subprocess.run([released, "--help"], capture_output=True, text=True).stdout:
        pytest.skip("this release lacks the layout single")
    cluster.settings["layout"] = "single"
    for port in cluster.ports:
        cluster.start(port, released, sentinel_port=port + 9)
    before = cluster.wait_until_replicated(cluster.ports[0], released)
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
    command = Server(binary=released, port=last, **cluster.settings).command
    refused = subprocess.run(command, capture_output=True, text=True, timeout=60)
    assert refused.returncode != 0 and "version" in refused.stderr, refused.stderr
    cluster.start(last)
    cluster.wait_until_replicated(last)
    cluster.stop(last)
    shutil.rmtree(directory)
    cluster.start(last, released)
    until(lambda: "runs an older version of Ringlane" in cluster.logs())
    until(lambda: "upgrade the older one" in cluster.servers[last].logged())
