"""Tests that a write which could not be kept is refused before it evicts anything."""

import os

import pytest
import redis

from support.cluster import until
from support.doctor import ringlane
from support.importing import url
from support.nodes import PASSWORD, Cluster, connect
from support.server import Server

MB = 1 << 20


def fill(client):
    for first in range(0, 800, 20):
        client.mset(dict.fromkeys(range(first, first + 20), os.urandom(100_000)))


def assert_refused(client, *commands):
    for command in commands:
        with pytest.raises(redis.OutOfMemoryError):
            client.execute_command(*command)
        assert client.dbsize() == 800


@pytest.mark.parametrize("lanes", [1, 2])
def test_a_standalone_server_refuses_it(lanes):
    with Server(maxmemory="200mb", lanes=lanes) as server, connect(server.port, None) as client:
        fill(client)
        assert_refused(client, ("SET", "large", bytes(150 * MB)), ("SETRANGE", "large", 190 * MB, "x"))
        until(lambda: f"A value of {150 * MB} bytes was refused" in server.logged())
        assert client.set("large", bytes(60 * MB)) and client.strlen("large") == 60 * MB


@pytest.mark.parametrize("layout", ["spread", pytest.param("single", marks=pytest.mark.long)])
def test_every_node_of_a_cluster_refuses_it(tmp_path, layout):
    with Cluster(tmp_path, layout=layout, copies=2, maxmemory="200mb") as cluster:
        cluster.start_all()
        fill(connect(cluster.ports[0]))
        for port in cluster.ports:
            assert_refused(connect(port), ("SET", "large", bytes(60 * MB)))
        until(lambda: all(f"about {40 * MB} bytes" in it.logged() for it in cluster.servers.values()))


@pytest.mark.long
def test_a_collection_that_has_grown_beyond_that_size_is_restored(tmp_path):
    with Cluster(tmp_path, layout="single", maxmemory="200mb") as cluster:
        cluster.start_all()
        client, address = connect(cluster.ports[0]), url(cluster.ports[0], PASSWORD)
        for _ in range(450):
            client.rpush("queue", os.urandom(100_000))
        assert ringlane("backup", "--from", address, "--to", tmp_path / "backup").returncode == 0
        assert ringlane("import", "--from", tmp_path / "backup", "--to", address, "--flush").returncode == 0
        cluster.wait_until_replicated(cluster.ports[0])
        assert client.llen("queue") == 450
        assert client.restore("queue", 0, client.dump("queue"), replace=True)
