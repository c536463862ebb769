"""Tests that reads from replicas stay in the client's zone. Four nodes in two zones keep two copies."""

import time

import glide_sync as glide
import pytest

from support.cluster import PATIENCE_SECONDS, until
from support.nodes import PASSWORD, Cluster, connect
from support.replica_reads import KEYS, VALUES, pipeline, reader, write_all

READS = [("GET", key) for key in KEYS]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """The first and the last node are in zone `a`."""
    with Cluster(tmp_path_factory.mktemp("nodes"), 4, copies=2) as cluster:
        for port, zone in zip(cluster.ports, "abba", strict=True):
            cluster.start(port, availability_zone=zone)
        for port in cluster.ports:
            cluster.wait_until_replicated(port)
        yield cluster


def stays_in_zone(cluster, read):
    def hits_elsewhere():
        with connect(cluster.ports[1]) as one, connect(cluster.ports[2]) as other:
            return sum(client.info("stats")["keyspace_hits"] for client in (one, other))

    before = hits_elsewhere()
    return read() and hits_elsewhere() == before


def read_in_zone(cluster, client, value):
    """Repeats the reads until the other zone has answered none."""

    def read():
        assert pipeline(client, READS) == client.mget(KEYS) == [value] * len(KEYS)
        return True

    until(lambda: stays_in_zone(cluster, read))


def test_reads_in_the_zone_see_own_writes_and_tokens(cluster):
    old, _ = write_all(cluster.ports[1])
    with reader(cluster.ports[0], "replica", "MAXLAG", 3600000) as client:
        read_in_zone(cluster, client, old)
        new = next(VALUES)
        replies = pipeline(client, [*READS, *(("SET", key, new) for key in KEYS), *READS])
        assert replies == [reply for reply in (old, b"OK", new) for _ in KEYS]
        read_in_zone(cluster, client, new)
        new, token = write_all(cluster.ports[1])
        assert pipeline(client, [("CLIENT", "AFTER", token), *READS])[1:] == [new] * len(KEYS)
    with connect(cluster.ports[3]) as client:
        assert sum(lane["replica_reads_for_zone"] for lane in client.info("nodes").values()) > 0


def test_glide_reads_in_its_zone(cluster):
    value, _ = write_all(cluster.ports[1])
    configuration = glide.GlideClusterClientConfiguration(
        [glide.NodeAddress("127.0.0.1", cluster.ports[1])],
        credentials=glide.ServerCredentials(PASSWORD),
        read_from=glide.ReadFrom.AZ_AFFINITY_REPLICAS_AND_PRIMARY,
        client_az="a",
        request_timeout=PATIENCE_SECONDS * 1000,
    )
    client = glide.GlideClusterClient.create(configuration)
    until(lambda: stays_in_zone(cluster, lambda: all(client.get(key) == value for key in KEYS)))
    client.close()


def test_the_primary_answers_for_a_replica_that_is_not_fresh_or_has_died(cluster):
    value, _ = write_all(cluster.ports[1])
    with reader(cluster.ports[0], "replica", "MAXLAG", 300) as client:
        # A replica stops asking its primary two seconds after the last read.
        assert client.mget(KEYS) == [value] * len(KEYS)
        time.sleep(2.5)
        assert not stays_in_zone(cluster, lambda: pipeline(client, READS))
        read_in_zone(cluster, client, value)
        keys = [key for port in cluster.ports[1:3] for key in cluster.keys_of(port, 24)]
        expected = client.mget(keys)
        cluster.kill(cluster.ports[3])
        assert client.mget(keys) == expected
