"""Tests the Sentinel port, with redis-py's Sentinel client and with raw bytes."""

import random
import socket

import pytest
import redis
from redis.backoff import ConstantBackoff
from redis.retry import Retry

from support.cluster import PATIENCE_SECONDS, free_port, until
from support.nodes import PASSWORD, Cluster, connect
from support.sentinels import NODE_REDIS_PATTERNS, Wire
from support.server import Server


def named_by(port, **options):
    with connect(port, **options) as client:
        address = client.execute_command("SENTINEL", "get-master-addr-by-name", "mymaster")
    return address and int(address[1])


def test_a_sentinel_client_keeps_working_when_the_primary_is_killed(tmp_path):
    with Cluster(tmp_path, layout="single") as cluster:
        for port in cluster.ports:
            cluster.start(port, sentinel_port=port + 9)
        cluster.wait_until_replicated(cluster.ports[0])
        addresses = [("127.0.0.1", port + 9) for port in cluster.ports]
        once = {"retry": Retry(ConstantBackoff(0), 0)}
        sentinel = redis.Sentinel(addresses, min_other_sentinels=2, sentinel_kwargs=once)
        client = sentinel.master_for("mymaster", password=PASSWORD, db=3, **once)
        assert client.pipeline().set("a", 1).set("b", 2).execute() == [True, True]
        until(lambda: client.wait(2, 1000) == 2)

        _, old = sentinel.discover_master("mymaster")
        witness, other = (port for port in cluster.ports if port != old)
        others = connect(witness + 9).sentinel_sentinels("mymaster")
        assert {it["port"] for it in others} == {old + 9, other + 9}
        assert connect(witness + 9).sentinel_slaves("mymaster") == []
        events = connect(witness + 9).pubsub()
        events.subscribe("+switch-master")
        events.psubscribe("+switch-*")
        assert [events.get_message(timeout=PATIENCE_SECONDS)["data"] for _ in range(2)] == [1, 2]
        patterns = Wire(witness + 9).listen("PSUBSCRIBE", *NODE_REDIS_PATTERNS)

        cluster.kill(old)
        until(lambda: named_by(witness + 9) not in (old, None))
        newcomer = connect(witness + 9).pubsub()
        newcomer.subscribe("+switch-master")
        # redis-py's own retries of a command stay with the old address. Only a new command asks again.
        retry = Retry(ConstantBackoff(0.1), 10 * PATIENCE_SECONDS)
        assert retry.call_with_retry(lambda: client.mget("a", "b"), lambda _: None) == [b"1", b"2"]
        assert client.set("c", 3)
        _, new = sentinel.discover_master("mymaster")
        for kind in ("message", "pmessage"):
            event = events.get_message(timeout=PATIENCE_SECONDS)
            assert event["type"] == kind
            assert event["data"].decode() == f"mymaster 127.0.0.1 {old} 127.0.0.1 {new}"
        newcomer.ping()
        kinds = [newcomer.get_message(timeout=PATIENCE_SECONDS)["type"] for _ in range(2)]
        assert kinds == ["subscribe", "pong"]
        assert patterns.events_until("+slave")[-2:] == [
            ("-odown", f"master mymaster 127.0.0.1 {old}"),
            ("+slave", f"slave 127.0.0.1:{old} 127.0.0.1 {old} @ mymaster 127.0.0.1 {new}"),
        ]

        cluster.kill(other)
        until(lambda: named_by(witness + 9) is None)
        assert Wire(witness + 9).reply_to("SENTINEL", "CKQUORUM", "mymaster").startswith("NOQUORUM 1 usable")
        # A node that is cut off makes its subscribers look for another one.
        patterns.wait_until_closed()


@pytest.fixture(scope="module")
def server():
    port = free_port()
    with Server(sentinel_port=port, sentinel_names="one,two") as server:
        server.sentinel = ("127.0.0.1", port)
        yield server


@pytest.mark.parametrize("protocol", [2, 3])
def test_a_standalone_server_names_itself_under_each_name(server, protocol):
    options = {"protocol": protocol, "password": "any", "client_name": "test"}
    sentinel = redis.Sentinel([server.sentinel], sentinel_kwargs=options)
    assert sentinel.discover_master("one") == ("127.0.0.1", server.port)
    assert sentinel.slave_for("two").ping()
    assert sentinel.sentinels[0].info()["redis_mode"] == "sentinel"


@pytest.mark.parametrize(
    ("sent", "reply"),
    [
        (b"\r\nPING\r\n" * 200, b"+PONG\r\n" * 200),
        (b"ROLE", b"*2\r\n$8\r\nsentinel\r\n"),
        (b"GET key", b"-ERR unknown command 'get'"),
        (b"ECHO a\r\nCONFIG GET timeout", b"$1\r\na\r\n*0\r\n"),
        (b"CONFIG SET maxmemory 1", b"-ERR unknown subcommand"),
        (b"CLIENT TRACKING ON OPTIN\r\nCLIENT NO-TOUCH ON\r\nCLIENT CAPA redirect", b"+OK\r\n" * 3),
        (b"CLIENT SETNAME a\r\nCLIENT GETNAME", b"+OK\r\n$1\r\na\r\n"),
        (b"CLIENT KILL ID 1", b"-ERR unknown subcommand"),
        (b"COMMAND DOCS get ping", b"*2\r\n$4\r\nping\r\n*4\r\n$7\r\nsummary\r\n"),
        (b"COMMAND INFO get echo", b"*2\r\n$-1\r\n*10\r\n$4\r\necho\r\n:2\r\n"),
        (b"INFO replication", b"$0\r\n"),
        (b"SENTINEL CKQUORUM one", b"+OK 1 usable Sentinels."),
        (b"SENTINEL MYID", b"$40\r\n"),
        (b"HELLO 4", b"-NOPROTO"),
        (b"SENTINEL", b"-ERR"),
        (b"SENTINEL FAILOVER one", b"-ERR unknown subcommand"),
        (b"SENTINEL MASTER three", b"-ERR No such master with that name\r\n"),
        (b"SENTINEL GET-MASTER-ADDR-BY-NAME three", b"*-1\r\n"),
        (b"UNSUBSCRIBE", b"*3\r\n$11\r\nunsubscribe\r\n$-1\r\n:0\r\n"),
        (b"SUBSCRIBE " + b"x" * 129, b"-ERR the Sentinel port allows"),
        (b"*1\r\n$5000", b"-ERR Protocol error"),
        (b"*1000", b"-ERR Protocol error"),
    ],
    ids=lambda text: text[:24].decode(),
)
def test_replies(server, sent, reply):
    with socket.create_connection(server.sentinel, PATIENCE_SECONDS) as connection:
        connection.sendall(sent + b"\r\nQUIT\r\n")
        assert connection.makefile("rb").read().startswith(reply)


def test_any_mixture_of_known_words_gets_a_reply(server):
    wire, draw = Wire(server.sentinel[1]), random.Random(1)
    commands = [it for it in wire("COMMAND", "LIST") if it != "quit" and "subscribe" not in it]
    words = "one 2 3 get setname tracking id docs info count master primaries replicas ckquorum myid".split()
    for _ in range(2000):
        wire.reply_to(draw.choice(commands), *draw.choices([*words, "", "\r\n"], k=draw.randrange(4)))
    assert wire("PING") == "PONG"


@pytest.mark.parametrize("has_plain_port", [False, True])
def test_the_port_speaks_tls_if_the_server_has_no_plain_port(identity, has_plain_port):
    port, options = free_port(), {} if has_plain_port else identity.redis_options()
    settings = {"port": free_port() if has_plain_port else 0, "requirepass": PASSWORD}
    with Server(tls=identity, sentinel_port=port, **settings) as server:
        admin = connect(server.tls_port, **identity.redis_options())
        admin.execute_command("ACL", "SETUSER", "alice", "on", ">hers", "+@all")
        options |= {"username": "alice", "password": "hers"}
        sentinel = redis.Sentinel([("localhost", port)], sentinel_kwargs=options)
        host, named = sentinel.discover_master("mymaster")
        assert named == server.port if has_plain_port else (host, named) == ("localhost", server.tls_port)
        assert sentinel.master_for("mymaster", **options).acl_whoami() == "alice"
        with pytest.raises(redis.RedisError):
            connect(port, **identity.redis_options() if has_plain_port else {}).ping()
        until(lambda: "without TLS" in server.logged())


@pytest.mark.long
@pytest.mark.parametrize("has_role_port", [False, True])
def test_a_tls_client_is_told_of_a_failover(identity, tmp_path, has_role_port):
    options, offset = identity.redis_options(), 8 if has_role_port else 0
    with Cluster(tmp_path, layout="single", tls=identity, tls_only=True) as cluster:
        for port in cluster.ports:
            cluster.start(port, sentinel_port=port + 9, role_port=port + 8 if has_role_port else 0)
        for port in cluster.ports:
            cluster.wait_until_replicated(port)
        old = named_by(cluster.ports[0] + 9, **options) - offset
        witness, other = (port for port in cluster.ports if port != old)
        client = connect(witness + 9, **options)
        assert {it["port"] for it in client.sentinel_sentinels("mymaster")} == {old + 9, other + 9}
        replicas = {it["port"] for it in client.sentinel_slaves("mymaster")}
        assert replicas == ({witness + 8, other + 8} if has_role_port else set())
        events = client.pubsub()
        events.subscribe("+switch-master")
        assert events.get_message(timeout=PATIENCE_SECONDS)["data"] == 1
        cluster.kill(old)
        _, _, before, _, after = events.get_message(timeout=PATIENCE_SECONDS)["data"].split()
        assert int(before) - offset == old and int(after) - offset in (witness, other)
        until(lambda: named_by(int(after) - offset + 9, **options) == int(after))
        assert connect(int(after), **options).set("a", 1)
