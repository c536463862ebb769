"""A cluster of a released version is upgraded in place: one node at a time under load, and all nodes at once."""

import concurrent.futures
import contextlib
import itertools
import json
import signal
import socket
import subprocess
import threading
import time

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from cluster import PATIENCE_SECONDS, free_port, until
from samples import content, fill
from server import BINARY, Server

PASSWORD = "secret"
# Each client has this many writes acknowledged by every mix of old and new nodes.
WRITES_PER_STEP = 200


def is_listening(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


class Cluster:
    """Three nodes, each of which keeps its port and its directory from one start to the next."""

    def __init__(self, directory):
        self.directory = directory
        self.ports = []
        while len(set(self.ports)) < 3:
            self.ports = [free_port() for _ in range(3)]
        self.servers = {}

    def start(self, port, binary):
        join = ",".join(f"127.0.0.1:{port}" for port in self.ports)
        settings = {"bind": "127.0.0.1", "join": join, "dir": self.directory, "requirepass": PASSWORD}
        self.servers[port] = Server(binary=binary, port=port, **settings).__enter__()

    def stop(self, port):
        """Sends SIGTERM, and expects exit code 0."""
        self.servers.pop(port).__exit__(None)

    def kill_all(self):
        ports = [port for server in self.servers.values() for port in (server.port, *server.lane_ports)]
        for server in self.servers.values():
            server.expected_code = -signal.SIGKILL
            server.process.kill()
        for port in list(self.servers):
            self.stop(port)
        # The kernel closes the sockets that an io_uring holds a moment after its process was killed.
        until(lambda: not any(map(is_listening, ports)))

    def wait_until_replicated(self, port, binary):
        """Returns the status, as this binary's command line prints it."""
        wait = f"--wait={PATIENCE_SECONDS}"
        command = [binary, "cluster", "status", wait, "--json", "-p", str(port), "-a", PASSWORD]
        return json.loads(subprocess.check_output(command))

    def start_all(self, binary):
        for port in self.ports:
            self.start(port, binary)
        return [self.wait_until_replicated(port, binary) for port in self.ports][-1]


@pytest.fixture
def cluster(tmp_path):
    cluster = Cluster(tmp_path)
    yield cluster
    for port, server in cluster.servers.items():
        print(f"log of the node at port {port}:\n{server.logged()}")
    cluster.kill_all()


def connect(port):
    # No retries: a new connection would not have the consistency level of the old one.
    options = {"single_connection_client": True, "retry": Retry(NoBackoff(), 0)}
    return redis.Redis(port=port, password=PASSWORD, socket_timeout=PATIENCE_SECONDS, **options)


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


def test_the_directories_of_a_stopped_cluster_are_opened(released, cluster):
    before = cluster.start_all(released)
    cluster.kill_all()
    after = cluster.start_all(BINARY)
    assert (after["cluster"], node_ids(after)) == (before["cluster"], node_ids(before))
    for port in cluster.ports:
        with connect(port) as client:
            assert client.incr("restarts") == cluster.ports.index(port) + 1
