"""In the layout `spread`, a pipeline of long replies from other nodes stays within `maxmemory`."""

import contextlib
import socket
from concurrent.futures import ThreadPoolExecutor

import pytest

from support.cluster import PATIENCE_SECONDS, until
from support.full_cache import MB, NOISE, reset_peak
from support.nodes import PASSWORD, Cluster, connect
from support.server import peak_bytes

LIMIT = 200 * MB
VALUE = NOISE[:1_000_000]
REPLY = b"$%d\r\n%s\r\n" % (len(VALUE), VALUE)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("nodes"), layout="spread", maxmemory=LIMIT) as cluster:
        cluster.start_all()
        yield cluster


@pytest.fixture
def keys(cluster):
    """Two long values at nodes other than the first. No node may exceed its limit during the test."""
    keys = [cluster.keys_of(port, 1)[0] for port in cluster.ports[1:]]
    with connect(cluster.ports[0]) as client:
        client.mset(dict.fromkeys(keys, VALUE))
        # The nodes then expect short replies.
        for _ in range(2):
            client.mset({f"short:{number}": 1 for number in range(5000)})
    for server in cluster.servers.values():
        reset_peak(server)
    yield keys
    assert max(map(peak_bytes, cluster.servers.values())) <= LIMIT


@contextlib.contextmanager
def replies_to(cluster, requests):
    address = ("127.0.0.1", cluster.ports[0])
    with socket.create_connection(address, PATIENCE_SECONDS) as client, client.makefile("rb") as replies:
        client.sendall(f"AUTH {PASSWORD}\r\n".encode())
        assert replies.readline() == b"+OK\r\n"
        client.sendall(requests)
        yield replies


@pytest.mark.parametrize(
    ("command", "header"), [(b"GET %s\r\nGET %s\r\n", b""), (b"MGET %s %s\r\n", b"*2\r\n")]
)
def test_clients_get_every_reply(cluster, keys, command, header):
    expected = header + 2 * REPLY

    def read(_):
        with replies_to(cluster, command % tuple(keys) * 50) as replies:
            return all(replies.read(len(expected)) == expected for _ in range(50))

    with ThreadPoolExecutor(4) as pool:
        assert all(pool.map(read, range(4)))


def test_clients_that_do_not_read_hold_up_nobody(cluster, keys):
    with contextlib.ExitStack() as stack, connect(cluster.ports[0]) as other:
        for _ in range(12):
            stack.enter_context(replies_to(cluster, b"GET %s\r\n" % keys[0] * 1000)).peek(1)
        assert other.pipeline(transaction=False).get(keys[0]).get(keys[0]).execute() == [VALUE] * 2


def test_long_fields_of_a_hash_are_read_in_rounds(cluster, keys):
    key = b"{%s}:hash" % keys[0]
    with connect(cluster.ports[0]) as client:
        client.hset(key, "field", VALUE)
    with replies_to(cluster, b"HGET %s field\r\n" % key * 300) as replies:
        assert all(replies.read(len(REPLY)) == REPLY for _ in range(300))


def test_a_kept_reply_does_not_see_a_later_write(cluster, keys):
    requests = b"GET %s\r\n" % keys[0] * 12 + b"SETRANGE %s 0 new\r\n" % keys[0]
    with replies_to(cluster, requests) as replies, connect(cluster.ports[1]) as other:
        assert replies.read(12 * len(REPLY)) == 12 * REPLY
        until(lambda: other.getrange(keys[0], 0, 2) == b"new")
