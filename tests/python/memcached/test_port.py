"""What only a whole server shows of the memcached port: its limits, its settings and the ends of connections."""

import contextlib
import itertools
import re
import socket

import pytest

from support.cluster import free_port, until
from support.deployment import busiest_port
from support.memcached import KINDS, OpenCluster, Wire, double_cas, packet, running, serving, short_cas, store
from support.nodes import connect
from support.server import Server

GET, SET, GETQ, NOOP = 0x00, 0x01, 0x09, 0x0A
TOO_LARGE = b"SERVER_ERROR object too large for cache\r\n"
OUT_OF_MEMORY = b"SERVER_ERROR out of memory storing object\r\n"
ITEM_MAX = 1 << 20


def found(key, value):
    return b"VALUE %s 0 %d\r\n%s\r\n" % (key, len(value), value)


def binary_set(key, value):
    return packet(SET, key, bytes(8), value)


@pytest.fixture(scope="module", params=KINDS)
def ports(request, tmp_path_factory):
    with serving(request.param, tmp_path_factory.mktemp("nodes"), lanes=3) as ports:
        yield ports


@pytest.fixture
def empty_ports(ports):
    with Wire(ports[0]) as wire:
        assert wire.ask(b"flush_all\r\n") == b"OK\r\n"
    return ports


def each_wire(ports):
    for port in ports:
        with Wire(port) as wire:
            yield wire


def test_a_set_above_the_limit_removes_the_old_value(empty_ports):
    largest, large = b"x" * ITEM_MAX, b"x" * (ITEM_MAX + 1)
    for wire in each_wire(empty_ports):
        for request, reply, left in [
            (store(b"k", largest), b"STORED\r\n", found(b"k", largest)),
            (store(b"k", large), TOO_LARGE, b""),
            (store(b"k", large, end=b" noreply"), b"", b""),
            (b"ms k %d\r\n%s\r\n" % (len(large), large), TOO_LARGE, b""),
            (b"ms k %d MR\r\n%s\r\n" % (len(large), large), TOO_LARGE, b""),
            (store(b"k", large, b"replace"), TOO_LARGE, found(b"k", b"old")),
            (store(b"k", largest, b"append"), b"NOT_STORED\r\n", found(b"k", b"old")),
        ]:
            replies = wire.ask(store(b"k", b"old") + request + b"get k\r\n")
            assert replies == b"STORED\r\n" + reply + left + b"END\r\n", request[:40]
    for wire in each_wire(empty_ports):
        wire.send(binary_set(b"k", b"old") + binary_set(b"k", large) + packet(GET, b"k"))
        assert [wire.response().status for _ in range(3)] == [0, 3, 1]


def test_more_requests_than_may_be_unanswered(empty_ports):
    keys = [b"key:%d" % number for number in range(10_000)]
    present = keys[::3]
    for wire in each_wire(empty_ports):
        assert wire.ask(b"".join(store(key, key) for key in present)) == b"STORED\r\n" * len(present)
        values = b"".join(found(key, key) for key in present)
        assert wire.ask(b"get " + b" ".join(keys) + b"\r\n") == values + b"END\r\n"
        # These replies need no lane, or are not sent at all.
        assert wire.ask(b"bogus\r\n" * 3000) == b"ERROR\r\n" * 3000
        assert wire.ask(store(b"n", b"0") + b"incr n 1 noreply\r\n" * 3000 + b"incr n 1\r\n") == (
            b"STORED\r\n3001\r\n"
        )
    for wire in each_wire(empty_ports):
        wire.send(b"".join(packet(GETQ, key) for key in keys) + packet(NOOP))
        assert [wire.response().value for _ in present] == present
        assert wire.response().opcode == NOOP


def test_a_client_writes_a_long_pipeline_before_it_reads(empty_ports):
    """Neither the requests nor the replies fit into the buffers of the sockets."""
    values = [b"%04d" % number * 1000 for number in range(4000)]
    for wire in each_wire(empty_ports):
        wire.send(b"".join(store(b"k", value) + b"get k\r\n" for value in values))
        for value in values:
            reply = b"STORED\r\n" + found(b"k", value) + b"END\r\n"
            assert wire.read(len(reply)) == reply


@pytest.mark.parametrize("count", [1, 5000])
@pytest.mark.parametrize("end", [b"", b"get unfinished", b"set k 0 0 9\r\nhalf", b"quit\r\nversion\r\n"])
def test_a_client_that_has_ended_its_output_gets_all_replies(empty_ports, count, end):
    keys = [b"key:%d" % number for number in range(count)]
    for wire in each_wire(empty_ports):
        wire.send(b"".join(store(key, key) + b"get %s\r\n" % key for key in keys) + end)
        wire.socket.shutdown(socket.SHUT_WR)
        assert wire.read() == b"".join(b"STORED\r\n" + found(key, key) + b"END\r\n" for key in keys)


@pytest.mark.parametrize("start", [b"POST / HTTP/1.1", b"GET / HTTP/1.0", b"Host: localhost"])
def test_an_http_request_closes_the_connection(empty_ports, start):
    for wire in each_wire(empty_ports):
        wire.send(start + b"\r\n\r\n" + store(b"k", b"v"))
        assert wire.read() == b""
    with Wire(empty_ports[0]) as wire:
        assert wire.ask(b"get k\r\n") == b"END\r\n"


def test_a_lease_is_won_once_and_filled_with_its_token(empty_ports):
    with Wire(empty_ports[0]) as winner, Wire(empty_ports[-1]) as other:

        def win():
            return int(re.fullmatch(rb"VA 0 c(\d+) W\r\n\r\n", winner.ask(b"mg k v c N3600\r\n"))[1])

        def fill(token):
            return winner.ask(b"ms k 3 C%d\r\nnew\r\n" % token)

        token = win()
        assert other.ask(b"mg k v c N3600\r\nget k\r\n") == b"VA 0 c%d Z\r\n\r\nEND\r\n" % token
        assert fill(token + 1) == b"EX\r\n"
        # A deletion voids the lease.
        other.ask(b"md k\r\n")
        assert fill(token) == b"NF\r\n"
        token = win()
        assert [fill(token), fill(token)] == [b"HD\r\n", b"EX\r\n"]
        assert other.ask(b"mg k v N3600\r\n") == b"VA 3\r\nnew\r\n"
        assert other.ask(b"md k I\r\nmg k v\r\n") == b"HD\r\nVA 3 X W\r\nnew\r\n"
        assert winner.ask(b"mg k v\r\n") == b"VA 3 Z X\r\nnew\r\n"


def test_a_pipeline_wins_the_lease_of_each_long_stale_item(empty_ports):
    keys, value = [b"page:%d" % number for number in range(300)], b"x" * 10_000
    with Wire(empty_ports[0]) as wire:
        for key in keys:
            assert wire.ask(store(key, value)) == b"STORED\r\n"
            assert wire.ask(b"md %s I\r\n" % key) == b"HD\r\n"
        wire.send(b"".join(b"mg %s v\r\n" % key for key in keys))
        for _ in keys:
            assert wire.line() == b"VA 10000 X W\r\n"
            assert wire.line() == value + b"\r\n"


def test_the_limit_of_a_value_is_a_setting():
    with running(memcached_item_max="2mb") as (_, wire, client):
        assert wire.ask(store(b"k", bytes(2 << 20))) == b"STORED\r\n"
        client.config_set("memcached-item-max", "1mb")
        until(lambda: wire.ask(store(b"k", bytes(2 << 20))) == TOO_LARGE)
        assert not client.exists("k")


def test_a_class_holds_the_items():
    with running(memcached_class="items") as (server, wire, client):
        client.set("job", "kept")
        error = b"SERVER_ERROR memcached-class names 'items', but there is no such class\r\n"
        for request in (store(b"job", b"v"), b"get job\r\n", b"get a b\r\n", b"md job\r\n", b"flush_all\r\n"):
            assert wire.ask(request) == error
        until(lambda: "memcached-class names 'items'" in server.logged())
        client.execute_command("CLASS SET items mc:")
        client.set("mc:b", "2")
        replies = wire.ask(store(b"a", b"1") + b"get a job b\r\nmg a k\r\n")
        assert replies == b"STORED\r\n" + found(b"a", b"1") + found(b"b", b"2") + b"END\r\nHD ka\r\n"
        assert sorted(client.keys()) == [b"job", b"mc:a", b"mc:b"]
        assert wire.ask(b"flush_all\r\nget a b\r\n") == b"OK\r\nEND\r\n"
        assert client.mget("job", "mc:a") == [b"kept", None]


def test_key_patterns_apply():
    with running(requirepass="other", user="app on >word ~app:* +@all -flushdb") as (server, wire, client):
        client.mset({"app:k": "1", "secret": "2"})
        wire.send(b"get app:k\r\n" + store(b"login", b"app wrong") + store(b"login", b"app word"))
        assert [wire.line() for _ in range(3)] == [
            b"CLIENT_ERROR unauthenticated\r\n",
            b"CLIENT_ERROR authentication failure\r\n",
            b"STORED\r\n",
        ]
        for request in (b"get secret\r\n", store(b"secret", b"v"), b"md secret q\r\n", b"flush_all\r\n"):
            assert re.fullmatch(rb"SERVER_ERROR NOPERM .*\r\n", wire.ask(request))
        assert wire.ask(b"delete secret noreply\r\n") == b""
        # In a read of several keys, the error ends the connection.
        wire.send(b"get app:k secret app:k\r\n")
        assert re.fullmatch(found(b"app:k", b"1") + rb"SERVER_ERROR NOPERM .*\r\n", wire.read())
        with Wire(server.memcached_port) as binary:
            binary.send(packet(0x21, b"PLAIN", value=b"\0app\0word"))
            binary.send(packet(GETQ, b"secret") + packet(GET, b"app:k"))
            assert [binary.response().status for _ in range(3)] == [0, 0x20, 0]
        assert client.get("secret") == b"2"
        assert ("key", "secret") in {(it["reason"], it["object"]) for it in client.acl_log()}


def test_maxclients_counts_both_ports():
    with running(maxclients=2) as (server, wire, client):
        assert client.ping() and wire.ask(b"") == b""
        with Wire(server.memcached_port) as refused:
            assert refused.read() == b"ERROR Too many open connections\r\n"


def test_a_full_cache_answers_in_the_words_of_memcached():
    with running(maxmemory="64mb", maxmemory_policy="noeviction") as (server, wire, _):
        value = bytes(100_000)
        replies = (wire.ask(store(b"key:%d" % number, value)) for number in range(1000))
        assert next(it for it in replies if it != b"STORED\r\n") == OUT_OF_MEMORY
        with Wire(server.memcached_port) as binary:
            for number in range(1000):
                binary.send(binary_set(b"other:%d" % number, value))
                if (response := binary.response()).status:
                    break
            assert (response.status, response.value) == (0x82, b"Out of memory")
        assert wire.ask(b"get key:0\r\ndelete key:0\r\n") == found(b"key:0", value) + b"END\r\nDELETED\r\n"


def test_a_full_cache_keeps_no_value_that_a_client_has_replaced_or_invalidated():
    with running(maxmemory="64mb", maxmemory_policy="noeviction", lanes=2) as (_, wire, client):
        keys = [b"%d" % number for number in range(16)]
        client.mset(dict.fromkeys(keys, "old") | {f"full:{number}": bytes(10_000) for number in range(2000)})
        client.config_set("maxmemory", "1mb")
        for key in keys[:8]:
            assert wire.ask(store(key, b"old", b"replace")) == OUT_OF_MEMORY
            assert client.get(key) == b"old"
            assert wire.ask(store(key, b"new") + b"get %s\r\n" % key) == OUT_OF_MEMORY + b"END\r\n"
        for key in keys[8:]:
            replies = wire.ask(b"md %s I\r\nmg %s\r\n" % (key, key))
            assert replies in (b"HD\r\nHD X W\r\n", OUT_OF_MEMORY + b"EN\r\n")


@pytest.mark.parametrize("kind", ["standalone", "single", "spread"])
def test_a_full_cache_counts_and_fails_writes_as_memcached_does(tmp_path, kind):
    """In a cluster one node is full, so some writes are refused for the sake of their replica."""
    with contextlib.ExitStack() as stack:
        settings = {"maxmemory_policy": "noeviction", "lanes": 2}
        if kind == "standalone":
            servers = [stack.enter_context(Server(memcached_port=0, **settings))]
        else:
            cluster = stack.enter_context(OpenCluster(tmp_path, layout=kind, **settings))
            cluster.start_all()
            servers = list(cluster.servers.values())
        wire = stack.enter_context(Wire(servers[0].memcached_port))
        client = stack.enter_context(connect(servers[0].port, None))
        keys = [b"%d" % number for number in range(40)]
        for name in (b"n", b"set", b"ms", b"binary", b"add"):
            assert wire.ask(b"".join(store(name + key, b"9") for key in keys)) == b"STORED\r\n" * len(keys)
        client.mset({f"full:{number}": bytes(10_000) for number in range(2000)})
        with connect(servers[-1].port, None) as at_full_node:
            at_full_node.config_set("maxmemory", "1mb")
        probes = b"".join(store(b"probe" + key, b"v") for key in keys)
        until(lambda: wire.ask(probes) == OUT_OF_MEMORY * len(keys))
        # A long value is refused while it arrives.
        for key, value in zip(keys, itertools.cycle([b"v", bytes(900_000)])):
            assert wire.ask(b"incr n%s 1\r\ndecr n%s 3\r\n" % (key, key)) == b"10\r\n7\r\n"
            assert wire.ask(b"ma new%s N0\r\n" % key) == OUT_OF_MEMORY
            assert wire.ask(store(b"add" + key, value, b"append")) == OUT_OF_MEMORY
            assert wire.ask(store(b"set" + key, value)) == OUT_OF_MEMORY
            assert wire.ask(b"ms ms%s %d MA\r\n%s\r\n" % (key, len(value), value)) == OUT_OF_MEMORY
            with Wire(servers[0].memcached_port) as binary:
                binary.send(packet(GET, b"binary" + key))
                binary.send(
                    packet(SET, b"binary" + key, bytes(8), value, binary.response().cas) + packet(NOOP)
                )
                assert [binary.response().status for _ in range(2)] == [0x82, 0]
            left = client.mget(name + key for name in (b"add", b"set", b"ms", b"binary"))
            assert left == [b"9", None, None, None]


def test_a_key_of_another_type_is_a_miss_that_set_replaces():
    with running() as (_, wire, client):
        client.rpush("k", "element")
        for request, reply in [
            (b"get k\r\n", b"END\r\n"),
            (b"gets k k\r\n", b"END\r\n"),
            (b"gat 100 k\r\n", b"END\r\n"),
            (b"mg k v t\r\n", b"EN\r\n"),
            (b"touch k -1\r\n", b"NOT_FOUND\r\n"),
            (b"incr k 1\r\n", b"NOT_FOUND\r\n"),
            (store(b"k", b"v", b"cas", b" 1"), b"NOT_FOUND\r\n"),
            *((store(b"k", b"v", verb), b"NOT_STORED\r\n") for verb in (b"add", b"replace", b"append")),
        ]:
            assert (wire.ask(request), client.type("k"), client.ttl("k")) == (reply, b"list", -1), request
        assert wire.ask(store(b"k", b"v")) == b"STORED\r\n" and client.get("k") == b"v"


def test_a_read_creates_no_stamp():
    with running() as (server, wire, client), Wire(server.memcached_port) as binary:

        def cas():
            return int(wire.ask(b"gets k\r\n").split()[4])

        client.set("k", "v")
        changes, digest = client.info("persistence")["rdb_changes_since_last_save"], cas()
        binary.send(packet(GET, b"k"))
        assert 0 < digest < 1 << 52 and binary.response().cas == digest
        assert wire.ask(b"mg k c\r\n") == b"HD c%d\r\n" % short_cas(digest)
        assert client.info("persistence")["rdb_changes_since_last_save"] == changes
        client.set("k", "other")
        assert wire.ask(store(b"k", b"w", b"cas", b" %d" % digest)) == b"EXISTS\r\n"
        assert wire.ask(store(b"k", b"w", b"cas", b" %d" % cas())) == b"STORED\r\n"
        assert cas() == double_cas(int(client.execute_command("META", "k")[b"version"])) >= 1 << 52


def test_a_cas_value_survives_a_double_and_every_form_is_accepted():
    with running() as (server, wire, client), Wire(server.memcached_port) as binary:
        for form in [int, short_cas, double_cas] * 100:
            assert wire.ask(store(b"k", b"v")) == b"STORED\r\n"
            stamp = int(client.execute_command("META", "k")[b"version"])
            binary.send(packet(GET, b"k"))
            reported = int(wire.ask(b"gets k\r\n").split()[4])
            assert int(float(reported)) == reported == binary.response().cas == double_cas(stamp)
            swap = store(b"k", b"w", b"cas", b" %d" % form(stamp))
            assert wire.ask(swap * 2) == b"STORED\r\nEXISTS\r\n"


def test_a_unix_socket_serves_the_same_items(tmp_path):
    path = tmp_path / "memcached.sock"
    with (
        running(port=free_port(), memcached_unixsocket=path, unixsocketperm=660) as (server, wire, _),
        Wire(path) as local,
    ):
        assert f" memcached-unixsocket={path}" in server.ready_line
        assert path.stat().st_mode & 0o777 == 0o660
        assert local.ask(store(b"k", b"v")) == b"STORED\r\n"
        assert wire.ask(b"get k\r\n") == found(b"k", b"v") + b"END\r\n"
    assert not path.exists()


def test_a_client_with_credentials_can_use_a_server_without_logins():
    with running() as (_, wire, client):
        login = packet(0x20) + packet(0x21, b"PLAIN", value=b"\0app\0word")
        wire.send(login + binary_set(b"k", b"v"))
        assert [wire.response().status for _ in range(3)] == [0, 0, 0]
        client.execute_command("ACL SETUSER app on >other ~* +@all")
        wire.send(login)
        assert [wire.response().status for _ in range(2)] == [0, 0x20]


def test_renamed_commands_work_and_disabled_ones_fail():
    renames = {"DEL": "remove", "MC.GET": "read", "PING": "", "FLUSHDB": ""}
    with running(*(word for pair in renames.items() for word in ("--rename-command", *pair))) as (_, wire, _):
        assert wire.ask(store(b"k", b"v")) == b"STORED\r\n"
        assert re.fullmatch(rb"SERVER_ERROR .*FLUSHDB.*\r\n", wire.ask(b"flush_all\r\n"))
        assert wire.ask(b"get k\r\ndelete k\r\n") == found(b"k", b"v") + b"END\r\nDELETED\r\n"
        assert wire.ask(b"version\r\n") == b"VERSION 1.6.45\r\n"


def test_the_ready_line_names_the_port_only_if_it_is_open():
    usual = r"ready port=\d+ lane-ports=[\d,]+ http-port=\d+"
    with Server() as off, Server(memcached_port=0) as on:
        assert re.fullmatch(usual + r"\n", off.ready_line)
        assert re.fullmatch(usual + r" memcached-port=\d+\n", on.ready_line)


@pytest.mark.long
@pytest.mark.parametrize("count", [1, 2000])
@pytest.mark.parametrize("layout", ["single", "spread"])
def test_a_closed_connection_drops_the_commands_that_wait_for_a_failover(tmp_path, layout, count):
    with OpenCluster(tmp_path, layout=layout, failure_timeout=60_000) as cluster:
        cluster.start_all()
        victim = busiest_port(cluster.status())
        key = b"k" if layout == "single" else cluster.keys_of(victim, 1)[0]
        cluster.kill(victim)
        server = next(iter(cluster.servers.values()))
        with connect(server.port, None) as client:

            def is_connected():
                return client.info("clients")["connected_clients"] > 1

            until(lambda: not is_connected())
            with Wire(server.memcached_port) as impatient:
                impatient.send(store(key, b"v") * count)
                until(is_connected)
            until(lambda: not is_connected())
        # Its return ends the wait.
        cluster.start(victim)
        cluster.wait_until_replicated(victim)
        with Wire(server.memcached_port) as wire:
            assert wire.ask(store(key, b"v", b"add")) == b"STORED\r\n"
