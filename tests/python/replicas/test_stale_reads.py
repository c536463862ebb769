"""Tests `cluster-allow-reads-when-down` at the survivor of three nodes. The tests of one survivor share its outage."""

import concurrent.futures
import contextlib
import itertools
import json
import signal
import socket
import subprocess
import tempfile
import threading
import types

import pytest
import redis
from redis.exceptions import ClusterDownError, MasterDownError, ReadOnlyError

from support.cluster import PATIENCE_SECONDS, free_port, until
from support.nodes import PASSWORD, Cluster, cluster_command, connect
from support.origins import ClusterWithOrigins, HttpOrigin, attempt, write_settings
from support.server import BINARY
from support.web import Web, bearer

SETTING = "cluster-allow-reads-when-down"
ROLE = 8
KEYS = [f"key:{number}" for number in range(300)]
VALUES = [key.encode() for key in KEYS]
# In `spread`, the survivor is the primary of some of these keys and a replica of the others.
TAGS = [f"{{{number}}}" for number in range(12)]
SLIDING_MS = 100_000
WRITES = [
    "SET {}:short v PX 3000",
    "SET {}:long v EX 3600",
    f"SET {{}}:sliding v PX {SLIDING_MS} SLIDING",
    "HSET {}:hash short 1 long 2",
    "HPEXPIRE {}:hash 3000 FIELDS 1 short",
    "HSET {}:emptied short 1",
    "HPEXPIRE {}:emptied 3000 FIELDS 1 short",
    "RPUSH {}:list a b",
    "SADD {}:set a b",
    "SADD {}:other b c",
    "ZADD {}:sorted 1 a",
    "XADD {}:stream 1-1 f v",
    "SET strong:{} v",
]
LASTING = ["long", "sliding", "hash", "list", "set", "other", "sorted", "stream"]
ALL_KEYS = {
    *KEYS,
    *(f"{tag}:{name}" for tag in TAGS for name in LASTING),
    *(f"{prefix}:{tag}" for tag in TAGS for prefix in ("strong", "api")),
    "large",
}


def call(client, line, tag=""):
    """Returns the reply without the conversions of redis-py."""
    client.connection.send_command(*line.replace("{}", tag).split())
    return client.connection.read_response()


def total(port, name):
    with connect(port) as client:
        return sum(lane[name] for lane in client.info("nodes").values())


def shards_of(status, port):
    return next(node for node in status["nodes"] if node["address"].endswith(f":{port}"))


class Nodes(ClusterWithOrigins):
    def start(self, port, binary=BINARY, **settings):
        own = {"http_port": free_port(), "unixsocket": f"{self.sockets}/{port}"}
        if self.settings["layout"] == "single":
            own["role_port"] = port + ROLE
        super().start(port, binary, **own | settings)


def fill(port, origin, is_single):
    with connect(port) as client:
        call(client, "CLASS SET strong strong: consistency strong")
        call(client, "CLASS SET leased leased: lease 60s")
        call(client, "CLIENT CONSISTENCY strong")
        client.mset(dict(zip(KEYS, VALUES, strict=True)))
        client.sadd("large", *range(20_000))
        for tag in TAGS:
            origin.values[tag] = b"loaded"
            assert client.get(f"api:{tag}") == b"loaded"
        if is_single:
            for line in "SELECT 1", "SET elsewhere v", "SELECT 0":
                call(client, line)
        for line in WRITES:
            for tag in TAGS:
                call(client, line, tag)


def read_until(port, is_over):
    """Reads through the beginning of the outage, and raises any error."""
    with connect(port) as client:
        while not is_over.is_set():
            assert client.mget(KEYS[:20]) == VALUES[:20]
            assert client.get(KEYS[0]) == VALUES[0]


def ask_once(port, line):
    with connect(port) as client:
        return call(client, line)


@pytest.fixture(
    scope="module",
    params=[
        "spread",
        "replica",
        pytest.param("primary", marks=pytest.mark.long),
        pytest.param("spread with users and frozen nodes", marks=pytest.mark.long),
    ],
)
def outage(request, tmp_path_factory):
    directory, is_single = tmp_path_factory.mktemp("nodes"), not request.param.startswith("spread")
    settings = {"layout": "single" if is_single else "spread", SETTING: "yes"}
    with contextlib.ExitStack() as stack:
        origin = stack.enter_context(HttpOrigin())
        file = write_settings(directory, {"api": {"url": origin.url}}, ttl="1h")
        cluster = stack.enter_context(Nodes(directory, file, **settings))
        cluster.sockets = stack.enter_context(tempfile.TemporaryDirectory())
        status = cluster.start_all()
        by_primaries = sorted(cluster.ports, key=lambda port: shards_of(status, port)["leads"])
        port = by_primaries[-1 if request.param == "primary" else 0]
        has_users = request.param != "spread"
        if has_users:
            ask_once(port, "ACL SETUSER reader on >word ~key:* +@read +@connection")
        fill(port, origin, is_single)
        dead = [it for it in cluster.ports if it != port]
        if "frozen" in request.param:
            for it in dead:
                cluster.servers[it].process.send_signal(signal.SIGSTOP)
        else:
            cluster.kill(*dead)

        web, is_over, statuses = Web(cluster.servers[port], bearer(PASSWORD)), threading.Event(), set()

        def is_down():
            statuses.add(web.ask("GET /ready").status)
            return "answers reads of" in cluster.servers[port].logged()

        with concurrent.futures.ThreadPoolExecutor(8) as threads:
            reader = threads.submit(read_until, port, is_over)
            lines = ["DBSIZE", "KEYS key:*", "EXISTS " + " ".join(KEYS)]
            waiting = [threads.submit(ask_once, port, line) for line in lines]
            try:
                until(is_down)
            finally:
                is_over.set()
        cluster.kill(*(it for it in dead if it in cluster.servers))
        yield types.SimpleNamespace(**locals())


@pytest.fixture
def client(outage):
    with connect(outage.port) as client:
        yield client


def test_reads_and_readiness_never_fail_while_the_outage_begins(outage):
    outage.reader.result()
    count, keys, found = (it.result() for it in outage.waiting)
    assert (count >= len(ALL_KEYS), sorted(keys), found) == (True, sorted(VALUES), len(KEYS))
    assert outage.statuses == {200}


def test_all_types_are_read_without_what_has_expired(client):
    for tag in TAGS:
        for line, expected in [
            ("GET {}:short", None),
            ("TTL {}:short", -2),
            ("GET {}:missing", None),
            ("HVALS {}:hash", [b"2"]),
            ("HLEN {}:hash", 1),
            ("HGET {}:hash short", None),
            ("EXISTS {}:emptied {}:short {}:hash", 1),
            ("TYPE {}:emptied", b"none"),
            ("TTL {}:emptied", -2),
            ("LRANGE {}:list 0 -1", [b"a", b"b"]),
            ("SORT_RO {}:list ALPHA DESC", [b"b", b"a"]),
            ("ZRANGE {}:sorted 0 -1", [b"a"]),
            ("XRANGE {}:stream - +", [[b"1-1", [b"f", b"v"]]]),
            ("SINTERCARD 2 {}:set {}:other", 1),
            ("WITH async GET {}:long", b"v"),
        ]:
            assert call(client, line, tag) == expected, (line, tag)
        assert 3000 < client.ttl(f"{tag}:long") < 3600
        assert client.eval_ro("return redis.call('get', KEYS[1])", 1, f"{tag}:long") == b"v"
        assert client.pipeline().get(f"{tag}:long").llen(f"{tag}:list").execute() == [b"v", 2]
    assert len(client.smembers("large")) == 20_000


def test_reads_of_many_keys_are_complete(outage, client):
    assert client.mget(KEYS[:100]) == VALUES[:100]
    assert client.mget([*KEYS, "missing"]) == [*VALUES, None]
    assert {key.decode() for key in client.scan_iter(count=50)} == ALL_KEYS
    assert sorted(key.decode() for key in client.keys()) == sorted(ALL_KEYS)
    assert client.dbsize() == len(ALL_KEYS)
    if outage.is_single:
        assert client.sinter([f"{tag}:set" for tag in TAGS]) == {b"a", b"b"}
        transaction = client.pipeline()
        for key in KEYS:
            transaction.get(key)
        assert transaction.execute() == VALUES
        with connect(outage.port, db=1) as other:
            assert (other.get("elsewhere"), other.dbsize()) == (b"v", 1)


def test_reads_extend_no_expiry_take_no_lease_and_load_nothing(outage, client):
    calls = len(outage.origin.calls)
    for tag in TAGS:
        key = f"{tag}:sliding"
        until(lambda key=key: client.pttl(key) < SLIDING_MS)
        assert client.get(key) == b"v"
        assert client.pipeline().get(key).execute() == [b"v"]
        assert client.pttl(key) < SLIDING_MS
        # A second reader would wait for the holder of a lease.
        assert [client.get(f"leased:{tag}") for _ in range(2)] == [None, None]
        assert client.get(f"api:{tag}") == b"loaded"
        for line in "GET api:{}:missing", "MGET api:{} api:{}:missing":
            with pytest.raises(redis.ResponseError, match=r"^ORIGIN .*loads nothing"):
                call(client, line, tag)
    assert len(outage.origin.calls) == calls


def test_other_commands_are_refused_without_a_wait(outage, client):
    for line, reason in [
        ("SET key:0 changed", "only answers reads"),
        ("BLPOP {}:list 0", "only answers reads"),
        ("GETEX {}:long PERSIST", "only answers reads"),
        ("FLUSHALL", "only answers reads"),
        ("EVAL return 0", "only answers reads"),
        ("DEL " + " ".join(KEYS), "only answers reads"),
        ("WITH async SET key:0 changed", "only answers reads"),
        ("WITH quorum GET key:0", "only async reads"),
        ("GET strong:{}", "only async reads"),
        ("WATCH key:0", "needs a primary"),
        ("SCRIPT FLUSH", "needs a primary"),
        ("TOUCH key:0", "needs a primary"),
        ("LEASE.GET key:0 100", "needs a primary"),
        ("RANDOMKEY", "needs a primary"),
        ("CLUSTER COUNTKEYSINSLOT 1", "majority"),
    ]:
        with pytest.raises(ClusterDownError, match=reason):
            call(client, line, TAGS[0])
    with pytest.raises(redis.RedisError, match="only answers reads"):
        client.pipeline().get(KEYS[0]).set(KEYS[0], "changed").execute()
    assert client.get(KEYS[0]) == VALUES[0]


def test_a_refusal_does_not_overtake_a_paused_read(outage, client):
    client.client_pause(200)
    pipeline = client.pipeline(transaction=False).get(KEYS[0]).set(KEYS[0], "changed")
    value, refusal = pipeline.execute(raise_on_error=False)
    assert (value, type(refusal)) == (VALUES[0], ClusterDownError)


def test_explicit_promises_are_kept(outage, client):
    token = call(client, "CLIENT TOKEN").decode()
    promises = ["CONSISTENCY quorum", "CONSISTENCY strong", "READS causal", "READS replica MAXLAG 1000"]
    for promise in [*promises, f"AFTER {token}"]:
        with connect(outage.port) as promised:
            call(promised, f"CLIENT {promise}")
            for line in "GET key:0", "MGET " + " ".join(KEYS), "DBSIZE":
                with pytest.raises(ClusterDownError):
                    call(promised, line)
    for line in "READONLY", "CLIENT READS replica MAXLAG 5", "CLIENT READS replica":
        call(client, line)
    assert client.get(KEYS[0]) == VALUES[0]


def test_every_port_answers(outage):
    server = outage.cluster.servers[outage.port]
    local = {"unix_socket_path": f"{outage.cluster.sockets}/{outage.port}"}
    for port, options in [(0, local), *((port, {}) for port in server.lane_ports)]:
        with connect(port, **options) as client:
            assert [client.get(key) for key in KEYS[:20]] == VALUES[:20]
            with pytest.raises(ClusterDownError):
                client.set(KEYS[0], "changed")
    web = Web(server, bearer(PASSWORD))
    for key in KEYS[:20]:
        assert web.ask(f"GET /cache/{key}").body == key.encode()
        assert web.json(f"GET /api/v1/cache/{key}")["value"] == key
    assert web.ask("PUT /cache/key:0", "changed").status == 503
    for reads, status in ("causal", 503), ("replica", 200):
        assert web.ask("GET /cache/key:0", headers={"Ringlane-Reads": reads}).status == status


def test_a_cluster_client_reads_every_key(outage):
    with redis.RedisCluster("127.0.0.1", outage.port, password=PASSWORD) as client:
        assert [client.get(key) for key in KEYS[:50]] == VALUES[:50]


def test_the_last_known_users_apply(outage):
    if not outage.has_users:
        with pytest.raises(redis.AuthenticationError), connect(outage.port, password=None) as stranger:
            stranger.get(KEYS[0])
        return
    with connect(outage.port, username="reader", password="word") as reader:
        assert reader.get(KEYS[0]) == VALUES[0]
        assert sorted(reader.keys()) == sorted(VALUES)
        for line in "GET large", "SET key:0 changed":
            with pytest.raises(redis.exceptions.NoPermissionError):
                call(reader, line)


def test_a_connection_that_would_be_closed_gets_the_errors_of_a_replica(outage, client):
    client.config_set("cluster-close-when-down", "yes")
    for port in [outage.port, outage.port + ROLE] if outage.is_single else []:
        with connect(port) as shared:
            number = shared.client_id()
            with pytest.raises(ReadOnlyError):
                shared.set(KEYS[0], "changed")
            with pytest.raises(MasterDownError):
                shared.randomkey()
            assert (shared.get(KEYS[0]), shared.client_id()) == (VALUES[0], number)
    with pytest.raises(ReadOnlyError if outage.is_single else ClusterDownError):
        client.set(KEYS[0], "changed")
    client.config_set("cluster-close-when-down", "no")


def test_the_status_says_what_the_node_can_do(outage, client):
    reads = "reads 1024 of 1024 shards from replicas that may be stale"
    first_line = cluster_command(outage.port, "status").stdout.splitlines()[0]
    assert first_line.startswith("DOWN: ") and reads in first_line
    assert (
        json.loads(cluster_command(outage.port, "status", "--json").stdout)["shards-read-when-down"] == 1024
    )
    readiness = outage.web.json("GET /ready")["detail"]
    assert readiness.startswith("ready for reads only: ") and reads in readiness
    assert client.info("server")["readiness"] == readiness
    ping = [BINARY, "ping", "--ready", "-p", str(outage.port), "-a", PASSWORD]
    assert subprocess.check_output(ping, text=True).endswith(f" is {readiness}\n")
    assert total(outage.port, "stale_reads") > 0
    assert outage.cluster.logs().count("answers reads of 1024 of 1024 shards") == 1


def test_the_setting_changes_during_an_outage(outage, client):
    client.config_set(SETTING, "no")
    until(lambda: outage.web.ask("GET /ready").status == 503)
    assert "serves no keys" in cluster_command(outage.port, "status").stdout

    with concurrent.futures.ThreadPoolExecutor(1) as threads:
        read = threads.submit(attempt, ask_once, outage.port, "GET key:0")
        # The read waits early in an outage, and fails at once later.
        until(lambda: read.done() or total(outage.port, "held") > 0)
        assert not (read.done() and read.result())
        client.config_set(SETTING, "yes")
        assert read.result() in (None, VALUES[0])
    until(lambda: attempt(ask_once, outage.port, "GET key:0") == VALUES[0])


@pytest.mark.parametrize("layout", ["spread", "single"])
def test_a_read_that_waits_is_answered_once_the_setting_is_on(tmp_path, layout):
    """It needs an outage of its own, because reads wait only early in one."""
    with Cluster(tmp_path, layout=layout, **{SETTING: "no"}) as cluster:
        status = cluster.start_all()
        port = min(cluster.ports, key=lambda port: shards_of(status, port)["leads"])
        with connect(port) as client:
            call(client, "WITH strong SET key:0 key:0")
        cluster.kill(*(it for it in cluster.ports if it != port))
        with connect(port) as client, concurrent.futures.ThreadPoolExecutor(1) as threads:
            until(lambda: not client.info("server")["readiness"].startswith("ready"))
            read = threads.submit(ask_once, port, "GET key:0")
            until(lambda: read.done() or total(port, "held") > 0)
            assert not read.done()
            client.config_set(SETTING, "yes")
            assert read.result() == VALUES[0]


def test_all_is_as_before_when_the_majority_returns(outage):
    cluster = outage.cluster
    with socket.create_connection(("127.0.0.1", outage.port), PATIENCE_SECONDS) as tracking:
        tracking.sendall(f"HELLO 3 AUTH default {PASSWORD}\r\nCLIENT TRACKING ON\r\nGET key:1\r\n".encode())
        lines = tracking.makefile("rb")
        assert b"key:1\r\n" in lines
        for port in outage.dead:
            cluster.start(port)
        for port in cluster.ports:
            until(lambda port=port: b"readiness:ready\r" in (attempt(ask_once, port, "INFO server") or b""))
        # A client drops its cache when it is disconnected, too.
        assert b"".join(itertools.islice(lines, 4)) in (b">2\r\n$10\r\ninvalidate\r\n_\r\n", b"")
    before = total(outage.port, "stale_reads")
    for port in cluster.ports:
        with connect(port) as client:
            client.set(KEYS[0], port)
            assert ask_once(outage.port, "GET key:0") == b"%d" % port
            assert client.mget(KEYS[1:]) == VALUES[1:]
    assert (total(outage.port, "stale_reads"), total(outage.port, "copies_misfit")) == (before, 0)
    assert outage.web.json("GET /ready") == {"status": "ok"}


@pytest.mark.long
@pytest.mark.parametrize("layout", ["spread", "single"])
def test_a_shard_that_the_node_lacks_gives_an_error(tmp_path, layout):
    with Cluster(tmp_path, count=5, layout=layout, **{SETTING: "yes"}) as cluster:
        cluster.start_all()
        status = cluster.wait_until_replicated(cluster.ports[0])
        port = min(cluster.ports, key=lambda port: shards_of(status, port)["copies"])
        with connect(port) as client:
            call(client, "CLIENT CONSISTENCY strong")
            client.mset(dict(zip(KEYS, VALUES, strict=True)))
        cluster.kill(*(it for it in cluster.ports if it != port))
        until(lambda: "answers reads of" in cluster.logs())
        shards = shards_of(status, port)["copies"]
        assert cluster.status()["shards-read-when-down"] == shards < 1024
        with connect(port) as client:
            assert client.info("server")["readiness"].startswith("ready") == (shards > 0)
            read = []
            for key in KEYS:
                with contextlib.suppress(ClusterDownError):
                    assert client.get(key) == key.encode()
                    read.append(key)
            assert (len(read) > 0) == (layout == "spread") and len(read) < len(KEYS)
            assert not read or client.mget(read) == [key.encode() for key in read]
            lacking = next(key for key in KEYS if key not in read)
            many = " ".join([*(read or KEYS)[:1] * 400, lacking])
            for line in (
                f"MGET {KEYS[0]} {lacking}",
                f"MGET {many}",
                f"EXISTS {many}",
                "DBSIZE",
                "SCAN 0",
                "KEYS *",
            ):
                with pytest.raises(ClusterDownError):
                    call(client, line)


@pytest.mark.long
def test_the_role_port_of_a_replica_reads_through_a_failover_but_not_through_an_outage(tmp_path):
    with Cluster(tmp_path, layout="single") as cluster:
        for port in cluster.ports:
            cluster.start(port, role_port=port + ROLE)
        status = cluster.wait_until_replicated(cluster.ports[0])
        port, *others = sorted(cluster.ports, key=lambda port: shards_of(status, port)["leads"])
        ask_once(port, "WITH strong SET key value")
        with connect(port + ROLE) as client, connect(port + ROLE) as promised:
            assert client.get("key") == b"value"
            call(promised, "CLIENT READS replica MAXLAG 1")
            cluster.kill(*others)
            with pytest.raises(redis.ConnectionError):
                until(lambda: client.get("key") != b"value")
            assert total(port, "stale_reads") > 0
            with pytest.raises(redis.ConnectionError):
                promised.get("key")
