"""A client may watch a million keys, and many clients may watch one."""

import contextlib

import pytest
import redis

from support.cluster import until
from support.nodes import PASSWORD, Cluster
from support.server import PATIENCE_SECONDS, Server, status_bytes

WATCHED_KEYS_MAX = 1 << 20


def connect(port, password=None):
    return redis.Redis(
        "127.0.0.1", port, password=password, socket_timeout=PATIENCE_SECONDS, single_connection_client=True
    )


def watch(client, count, prefix="key", each=70_000):
    for first in range(0, count, each):
        client.execute_command("WATCH", *(f"{prefix}{it}" for it in range(first, min(first + each, count))))


def commits(client):
    client.execute_command("MULTI")
    return client.execute_command("EXEC") is not None


def wait_until_nothing_is_watched(client):
    until(lambda: client.info("clients")["total_watched_keys"] == 0)


@pytest.mark.parametrize("lanes", [1, 3])
def test_a_long_watch_covers_its_first_key_and_its_last(lanes):
    with Server(lanes=lanes) as server, connect(server.port) as client, connect(server.port) as other:
        for count, written in [(70_000, 69_999), (512, 0), (512, 511), (513, 513)]:
            watch(client, count)
            assert int(client.client_info()["watch"]) == count
            other.set(f"key{written}", 1)
            assert commits(client) == (written == count)
        wait_until_nothing_is_watched(other)


def test_a_write_aborts_the_transactions_of_all_who_watch_its_key():
    with Server() as server, contextlib.ExitStack() as stack:
        clients = [stack.enter_context(connect(server.port)) for _ in range(300)]
        for client in clients:
            watch(client, 1)
        # This EXEC runs before the key has told its last clients.
        last = clients.pop().connection
        last.send_packed_command([b"SET key0 1\r\nMULTI\r\nEXEC\r\n"])
        assert [last.read_response() for _ in range(3)] == [b"OK", b"OK", None]
        assert not any(map(commits, clients))


def test_watched_keys_keep_to_maxmemory():
    with Server(maxmemory="128mb") as server, connect(server.port) as client:
        with pytest.raises(redis.OutOfMemoryError):
            watch(client, 100_000, "k" * 2000, each=500)
        assert status_bytes(server.process.pid, "VmHWM") < 128 << 20
        described = client.client_info()
        assert described["tot-mem"] > 4000 * int(described["watch"]) > 0
        assert commits(client)
        watch(client, 500, "k" * 2000)


@pytest.mark.long
def test_a_million_keys_may_be_watched_and_no_more():
    with Server(maxmemory="2gb") as server, connect(server.port) as client:
        watch(client, WATCHED_KEYS_MAX)
        print(client.info("memory")["used_memory"] // WATCHED_KEYS_MAX, "bytes for each key")
        with pytest.raises(redis.ResponseError, match="too many watched keys"):
            watch(client, 1, "other")
        assert commits(client)
        wait_until_nothing_is_watched(client)


@pytest.mark.long
def test_a_long_watch_reaches_another_node(tmp_path):
    with Cluster(tmp_path) as cluster:
        cluster.start_all()
        for port in cluster.ports[:2]:
            with connect(port, PASSWORD) as client:
                watch(client, 70_000, "{a}")
                assert commits(client)
                watch(client, 70_000, "{a}")
                client.set("{a}69999", 1)
                assert not commits(client)
