"""The reads that a blocking client makes in the caller's thread."""

from unittest import mock

import pytest
import redis
import ringlane
import valkey
from ringlane._runners import ThreadRunner

from kinds import HOST, connected, never, until
from proxy import Proxy
from subjects import Django, begin
from support.cluster import PATIENCE_SECONDS

PATIENT = {"lease": "1h", "timeout": PATIENCE_SECONDS}


@pytest.fixture
def proxy(server, raw):
    raw.set("key", 1)
    with Proxy(server.port) as proxy:
        yield proxy


@pytest.fixture(params=[redis.Redis, valkey.Valkey])
def client(request, proxy):
    """A client with an idle connection."""
    with request.param(host=HOST, port=proxy.port, socket_timeout=None) as client:
        client.ping()
        yield client


@pytest.fixture
def no_handover(monkeypatch):
    monkeypatch.setattr("ringlane._direct.WAIT_SECONDS_MAX", PATIENCE_SECONDS)


@pytest.mark.parametrize("kind", ["standalone", "sentinel", "standalone-valkey"])
def test_a_hit_needs_no_thread(server, raw, no_handover, kind):
    with connected(f"blocking-{kind}", server.port, [server.sentinel_port], **PATIENT) as plain:
        for cache in (plain, Django(server.port, PATIENT)):
            cache.set("key", 1)
            with mock.patch.object(ThreadRunner, "within", never):
                assert cache.get_or_compute("key", never) == cache.get("key") == 1


def test_the_client_keeps_its_connection_and_timeout(client, no_handover):
    assert ringlane.Cache(client, **PATIENT).get("key") == 1
    assert [it._sock.gettimeout() for it in client.connection_pool._available_connections] == [None]


def test_a_traced_client_sees_reads(client):
    with mock.patch.object(client, "execute_command", wraps=client.execute_command) as traced:
        assert ringlane.Cache(client, **PATIENT).get("key") == traced.call_count == 1


def test_a_fork_does_not_use_the_connection_of_its_parent(client):
    [connection] = client.connection_pool._available_connections
    connection.send_command = never
    client.connection_pool.pid -= 1
    assert ringlane.Cache(client, **PATIENT).get("key") == 1


def test_a_closed_connection_is_replaced(client, raw):
    raw.client_kill_filter(_id=client.client_id())
    assert ringlane.Cache(client, **PATIENT).get("key") == 1
    assert not client.connection_pool._in_use_connections


def test_a_late_lease_is_given_back(client, proxy):
    with proxy.frozen():
        assert ringlane.Cache(client, timeout="10ms").get_or_compute("late", lambda: 2) == 2
    until(lambda: proxy.count("LEASE.END") and not client.connection_pool._in_use_connections)


def test_an_interrupted_caller_gives_its_lease_back(client, proxy):
    [connection] = client.connection_pool._available_connections
    interrupted = mock.patch.object(connection, "can_read", side_effect=[False, KeyboardInterrupt])
    with proxy.frozen(), interrupted, pytest.raises(KeyboardInterrupt):
        ringlane.Cache(client, **PATIENT).get_or_compute("interrupted", never)
    until(lambda: proxy.count("LEASE.END") and not client.connection_pool._in_use_connections)


def test_half_a_reply_costs_one_timeout(client, proxy, no_handover):
    proxy.refusals[b"half"] = b"$9\r\n1"
    assert begin(ringlane.Cache(client, timeout="10ms").get, "half").result(PATIENCE_SECONDS) is None
    assert client.get("key") == b"1"
