"""Tests that the relayed clients of a lane share one connection to the primary, without affecting each other."""

import os
import threading

import pytest

from support.cluster import until
from support.nodes import connect
from support.single import Raw, frozen, roles, single


@pytest.fixture(scope="module", params=["auto", pytest.param("epoll", marks=pytest.mark.long)])
def cluster(request, tmp_path_factory):
    with single(tmp_path_factory.mktemp("nodes"), io=request.param) as cluster:
        yield cluster


def relayed(port):
    return Raw(port, b"GET none\r\n").expect(b"$-1\r\n")


def descriptors(server):
    return len(os.listdir(f"/proc/{server.process.pid}/fd"))


def clients_of(port):
    with connect(port) as client:
        return client.info("clients")["connected_clients"]


def test_many_relayed_clients_take_few_descriptors_of_the_primary(cluster):
    primary, replica, _ = roles(cluster)
    before, had_clients = descriptors(cluster.servers[primary]), clients_of(primary)
    clients = [relayed(replica) for _ in range(100)]
    assert clients_of(primary) >= 100
    assert descriptors(cluster.servers[primary]) < before + 20
    for client in clients:
        client.close()
    until(lambda: clients_of(primary) <= had_clients)


def test_clients_that_do_not_read_or_are_killed_leave_the_others_alone(cluster):
    primary, replica, _ = roles(cluster)
    value = os.urandom(1_000_000)
    with connect(primary) as direct:
        direct.set("large", value)
        # Each lane gets some of each kind.
        stalled, killed, others = ([relayed(replica) for _ in range(6)] for _ in range(3))
        for client in stalled:
            client.send(b"GET large\r\n" * 12)
        for client in killed:
            client.send(b"CLIENT ID\r\n")
            assert direct.client_kill_filter(_id=int(client.file.readline()[1:])) == 1
            assert client.file.read() == b""
    for client in others:
        client.send(b"GET large\r\n")
        client.expect(b"$1000000\r\n" + value + b"\r\n")
    for client in stalled:
        client.expect((b"$1000000\r\n" + value + b"\r\n") * 12)


def test_concurrent_streams_keep_their_bytes_and_their_order(cluster):
    def echo(number, client):
        words = [os.urandom(length) for length in [1, 8183, 8192, 33_000, 300_000, 5] * 3]
        replies = [b"$%d\r\n%s\r\n" % (len(word), word) for word in words]
        client.send(b"".join(b"*2\r\n$4\r\nECHO\r\n" + reply for reply in replies))
        results[number] = client.file.read(sum(map(len, replies))) == b"".join(replies)

    replica, results = roles(cluster)[1], {}
    threads = [threading.Thread(target=echo, args=(number, relayed(replica))) for number in range(16)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert results == dict.fromkeys(range(16), True)


def test_a_new_client_is_not_relayed_to_a_primary_that_has_stopped_answering(cluster):
    primary, replica, _ = roles(cluster)
    earlier = [relayed(replica) for _ in range(6)]
    with frozen(cluster, primary):
        until(lambda: open(f"/proc/{cluster.servers[primary].process.pid}/stat").read().split()[2] == "T")
        client = Raw(replica, b"INCR once\r\n")
        while (reply := client.file.readline()).startswith(b"-CLUSTERDOWN"):
            client.send(b"INCR once\r\n")
        assert reply == b":1\r\n"
        assert [client.file.read() for client in earlier] == [b""] * 6
