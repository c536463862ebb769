"""Runs memcached's clients with their default settings. A real memcached passes the same tests.

Only pymemcache waits for ever by default, so the tests of all other clients are long.
"""

import contextlib
import os
import re
import socket

import bmemcached
import meta_memcache
import pylibmc
import pymemcache
import pytest
from django.core.cache.backends.memcached import PyLibMCCache, PyMemcacheCache

from support.cluster import free_port
from support.memcached import NUTCRACKER, OpenCluster, listening, run_program, running_memcached
from support.server import PATIENCE_SECONDS, Server

HOST = "127.0.0.1"
BYTES = {f"key:{number}": b"\r\nEND\r\n" * number for number in range(200)}
# Only the flags tell these apart.
OBJECTS = {"bytes": b"1", "text": "1", "number": 1, "list": [1], "page": "é" * 50_000}
PROGRAMS = ["memjs.mjs", "dalli.rb", "client.php"]
USER, PASSWORD = "app", "word"


@pytest.fixture(scope="module", params=["memcached", "standalone", "single", "spread"])
def ports(request, tmp_path_factory):
    if request.param == "memcached":
        with running_memcached() as port:
            yield [port]
    elif request.param == "standalone":
        with Server(memcached_port=0) as server:
            yield [server.memcached_port]
    else:
        with OpenCluster(tmp_path_factory.mktemp("nodes"), layout=request.param) as cluster:
            cluster.start_all()
            yield cluster.memcached_ports()


@pytest.fixture
def addresses(ports):
    """The addresses of all nodes of an empty cache."""
    with contextlib.closing(pymemcache.Client((HOST, ports[0]))) as client:
        assert client.flush_all(noreply=False)
    return [f"{HOST}:{port}" for port in ports]


@pytest.fixture
def secured(identity):
    """A server with both ports, at which clients must log in."""
    users = {"requirepass": "other", "user": f"{USER} on >{PASSWORD} ~* +@all"}
    with Server(tls=identity, tls_auth_clients="no", memcached_port=0, memcached_tls_port=0, **users) as it:
        yield it


def use_pymemcache(client):
    """Most of its writes are `noreply`, so reads check them."""
    with contextlib.closing(client):
        client.set_many(BYTES, expire=600)
        assert client.get_many([*BYTES, "missing"]) == BYTES
        client.add("k", "b")
        client.add("k", "x")
        client.append("k", "c")
        client.prepend("k", "a")
        client.touch("k", 900)
        client.replace("missing", "x")
        value, token = client.gets("k")
        assert value == b"abc"
        assert [client.cas(key, "1", token) for key in ("k", "k", "missing")] == [True, False, None]
        assert [client.incr("k", 4), client.decr("k", 9), client.incr("missing", 1)] == [5, 0, None]
        large = os.urandom(1_000_000)
        client.set("k", large)
        assert client.get("k") == large
        client.delete_many([*BYTES, "k"])
        assert client.get_many([*BYTES, "k"]) == {}


def use_objects(client):
    """pylibmc and python-binary-memcached have the same methods."""
    assert client.set_multi(OBJECTS | BYTES, time=600) == []
    assert client.get_multi([*OBJECTS, *BYTES, "missing"]) == OBJECTS | BYTES
    assert not client.add("text", "x")
    # In the binary dialect, pylibmc raises memcached's status instead.
    with contextlib.suppress(pylibmc.NotFound):
        assert not client.replace("missing", "x")
    assert [client.incr("number", 4), client.get("number"), client.decr("number", 9)] == [5, 5, 0]
    assert client.delete("list") and client.get("list") is None
    assert client.flush_all() and client.get("text") is None
    client.disconnect_all()


def test_pymemcache(addresses):
    use_pymemcache(pymemcache.HashClient(addresses))


def test_every_node_serves_every_key(addresses):
    for writer in addresses:
        assert pymemcache.Client(writer).set("k", writer, noreply=False)
        assert {pymemcache.Client(reader).get("k") for reader in addresses} == {writer.encode()}


@pytest.mark.parametrize("backend", [PyMemcacheCache, pytest.param(PyLibMCCache, marks=pytest.mark.long)])
def test_django(addresses, backend):
    with contextlib.closing(backend(addresses, {})) as cache:
        assert cache.set_many(OBJECTS) == [] and cache.get_many([*OBJECTS, "missing"]) == OBJECTS
        assert [cache.incr("number", 4), cache.decr("number"), cache.get("number")] == [5, 4, 4]
        with pytest.raises(ValueError):
            cache.incr("missing")
        # Django sends this timeout as a date, and that of 0 as a negative expiry.
        assert [cache.get_or_set("k", value, timeout=40 * 86400) for value in "ab"] == ["a", "a"]
        assert cache.touch("k", timeout=0) and "k" not in cache
        assert [cache.delete("list"), cache.delete("list")] == [True, False]
        cache.clear()
        assert cache.get_many(OBJECTS) == {}


@pytest.mark.long
@pytest.mark.parametrize(
    "client", [pylibmc.Client, bmemcached.DistributedClient], ids=["pylibmc", "bmemcached"]
)
def test_a_client_that_stores_objects(addresses, client):
    use_objects(client(addresses))


@pytest.mark.long
def test_the_replicating_client_of_bmemcached_with_one_address(addresses):
    """It sends each write to all of its servers, so several nodes would apply an `incr` several times."""
    client = bmemcached.Client(addresses[:1])
    use_objects(client)
    assert client.set("k", 1)
    _, token = client.gets("k")
    assert [client.cas("k", value, token) for value in (2, 3)] == [True, False]


@pytest.mark.long
@pytest.mark.usefixtures("addresses")
def test_meta_memcache(ports):
    servers = [meta_memcache.ServerAddress(HOST, port) for port in ports]
    pools = meta_memcache.connection_pool_factory_builder()
    client = meta_memcache.CacheClient.cache_client_from_servers(servers, pools)
    items = OBJECTS | {"a key in base64": 2}
    assert all(client.set(key, value, 600) for key, value in items.items())
    assert {key.key: value for key, value in client.multi_get(items).items()} == items
    assert [client.delta_initialize_and_get("n", 2, 5, 600) for _ in range(2)] == [5, 7]
    value, token = client.get_or_lease_cas("k", meta_memcache.LeasePolicy())
    assert value is None
    assert [client.set("k", value, 600, cas_token=token) for value in "ab"] == [True, False]
    # In both cases, the first reader is told to compute the value, and the second gets the old one.
    assert client.delete("k", stale_policy=meta_memcache.StalePolicy(mark_stale_on_deletion_ttl=600))
    assert [client.get("k") for _ in range(2)] == [None, "a"]
    early = meta_memcache.RecachePolicy(ttl=900)
    assert [client.get("text", recache_policy=early) for _ in range(2)] == [None, "1"]


@pytest.mark.long
@pytest.mark.parametrize("program", PROGRAMS)
def test_a_client_in_another_language(addresses, program):
    assert run_program(program, ",".join(addresses)) == "done\n"


@pytest.mark.long
def test_a_php_session(addresses):
    assert [run_program("session.php", ",".join(addresses)) for _ in range(3)] == ["1", "2", "3"]


@pytest.mark.long
def test_nutcracker(addresses, tmp_path):
    port, file = free_port(), tmp_path / "nutcracker.yml"
    file.write_text(
        f"pool:\n  listen: {HOST}:{port}\n  servers:\n" + "".join(f"    - {it}:1\n" for it in addresses)
    )
    files = ["-c", file, "-o", tmp_path / "log", "-p", tmp_path / "pid"]
    with listening([NUTCRACKER, *files, "-a", HOST, "-s", str(port + 1)], port):
        use_pymemcache(pymemcache.Client((HOST, port)))


def stats(port, group=""):
    with socket.create_connection((HOST, port), PATIENCE_SECONDS) as it, it.makefile() as replies:
        it.sendall(f"stats {group}\r\n".encode())
        return dict(
            re.fullmatch(r"STAT (\S+) (.*)\n", line).groups() for line in iter(replies.readline, "END\n")
        )


def test_stats_have_what_the_prometheus_exporter_reads(ports):
    """Debian lacks the exporter, so these rules follow `pkg/exporter/exporter.go` of its version 0.16.0."""
    found = stats(ports[0]) | stats(ports[0], "slabs") | stats(ports[0], "items")
    # Without one of these, it reports that the server is down.
    required = "cmd_set cas_hits cas_misses cas_badval"
    usual = "uptime time get_hits get_misses bytes limit_maxbytes curr_items curr_connections evictions"
    assert [name for name in f"{required} {usual}".split() if not found.get(name, "").isdigit()] == []
    # It reads the part after the point as microseconds.
    assert all(re.fullmatch(r"\d+\.\d{6}", found[name]) for name in ("rusage_user", "rusage_system"))
    assert stats(ports[0], "settings")["maxconns"].isdigit()


def test_pymemcache_logs_in_over_tls(secured, authority):
    client = pymemcache.Client((HOST, secured.memcached_tls_port), tls_context=authority.client_context())
    with pytest.raises(pymemcache.MemcacheClientError):
        client.get("k")
    assert client.set("login", f"{USER} {PASSWORD}", noreply=False)
    use_pymemcache(client)


def test_a_certificate_logs_in(authority, identity):
    users = {"requirepass": "other", "user": f"{USER} on ~* +@all", "tls_auth_clients_user": "CN"}
    with Server(tls=identity, memcached_tls_port=0, **users) as server:
        context = authority.issue(USER).client_context()
        use_pymemcache(pymemcache.Client((HOST, server.memcached_tls_port), tls_context=context))


@pytest.mark.long
def test_bmemcached_uses_sasl_over_tls(secured, authority):
    address, context = f"{HOST}:{secured.memcached_tls_port}", authority.client_context()
    use_objects(bmemcached.Client(address, USER, PASSWORD, tls_context=context))
    with pytest.raises(bmemcached.exceptions.MemcachedException):
        bmemcached.Client(address, USER, "wrong", tls_context=context).get("k")


@pytest.mark.long
def test_pylibmc_uses_sasl(secured):
    use_objects(
        pylibmc.Client([f"{HOST}:{secured.memcached_port}"], binary=True, username=USER, password=PASSWORD)
    )


@pytest.mark.long
@pytest.mark.parametrize("program", PROGRAMS)
def test_a_client_in_another_language_uses_sasl(secured, program):
    assert run_program(program, f"{HOST}:{secured.memcached_port}", USER, PASSWORD) == "done\n"
