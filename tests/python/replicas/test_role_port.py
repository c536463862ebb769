"""Tests the role port against a real Valkey replica, and the closing of connections during an outage."""

import concurrent.futures
import contextlib
import os
import re
import signal
import socket
import subprocess
import sys

import pytest
import redis
import rq

from support.cluster import PATIENCE_SECONDS, free_port, until
from support.nodes import PASSWORD, Cluster, cluster_command, connect, is_listening
from support.peers import peer_parameter, running_peer
from support.server import BINARY, Server

ROLE = 8
READONLY = "-READONLY You can't write against a read only replica."
LIBRARY = """#!lua name=roles
redis.register_function('put', function(keys) return redis.call('set', keys[1], 'x') end)
redis.register_function{
    function_name='take', callback=function(keys) return redis.call('get', keys[1]) end, flags={'no-writes'}}"""


class Raw:
    """A connection that sends nothing by itself, and returns errors as text that begins with a dash."""

    def __init__(self, address, password=PASSWORD):
        self.socket = socket.socket(socket.AF_UNIX if isinstance(address, str) else socket.AF_INET)
        self.socket.settimeout(PATIENCE_SECONDS)
        self.socket.connect(address if isinstance(address, str) else ("127.0.0.1", address))
        self.file = self.socket.makefile("rb")
        if password:
            assert self("AUTH", password) == "OK"

    def send(self, *commands):
        packed = (b"".join(redis.Connection().pack_command(*map(as_word, it))) for it in commands)
        self.socket.sendall(b"".join(packed))

    def read(self):
        line = self.file.readline()
        if not line:
            raise ConnectionResetError
        kind, rest = line[:1], line[1:-2].decode()
        if rest == "-1" and kind in b"$*":
            return None
        if kind == b"$":
            return self.file.read(int(rest) + 2)[:-2].decode()
        if kind == b"*":
            return [self.read() for _ in range(int(rest))]
        return int(rest) if kind == b":" else line[:-2].decode().removeprefix("+")

    def __call__(self, *words):
        self.send(words)
        return self.read()

    def info(self, section="replication"):
        return dict(line.split(":", 1) for line in self("INFO", section).splitlines() if ":" in line)

    def roles(self):
        """The role according to ROLE, INFO and HELLO."""
        hello = self("HELLO")
        return self("ROLE")[0], self.info()["role"], hello[hello.index("role") + 1]

    def expect_close(self):
        with pytest.raises(ConnectionResetError):
            pytest.fail(f"the server sent {self.read()!r}")


def as_word(word):
    return str(word).encode()


MASTER, REPLICA = ("master", "master", "master"), ("slave", "slave", "replica")


def start(cluster, ports=None, **options):
    """Returns the main ports of the primary, the replicas and the spares, once the role ports know them."""
    for port in ports or cluster.ports:
        cluster.start(port, role_port=port + ROLE)
    cluster.wait_until_replicated(cluster.ports[0])
    found = []

    def is_settled():
        roles = {it: connect(it + ROLE, **options).execute_command("ROLE") for it in cluster.servers}
        primaries = [it for it, role in roles.items() if role[0] == b"master" and len(role[2]) == 2]
        following = [it for it, role in roles.items() if role[0] == b"slave" and role[2] - ROLE in primaries]
        replicas = [it for it in following if roles[it][3] == b"connected"]
        found[:] = *primaries, replicas, [it for it in following if it not in replicas]
        return len(replicas) == 2 and len(following) == len(roles) - 1

    until(is_settled)
    return found


def relayed(port):
    client = Raw(port + ROLE)
    assert isinstance(client("DBSIZE"), int)
    return client


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    directory = tmp_path_factory.mktemp("roles")
    with Cluster(directory, count=4, layout="single", advertise="lanes", lanes=3) as cluster:
        cluster.primary, cluster.replicas, (cluster.spare,) = start(cluster)
        primary = Raw(cluster.primary + ROLE)
        assert primary("FUNCTION", "LOAD", LIBRARY) == "roles"
        assert primary("MSET", "a", 1, "b", 2) == "OK"
        until(lambda: primary("WAIT", 2, 1000) == 2)
        yield cluster


@contextlib.contextmanager
def peer_pair(program, directory):
    """Yields connections to a primary with the keys of `cluster`, and the port of its replica."""
    (directory / "replica").mkdir()
    arguments = ["--requirepass", PASSWORD, "--masterauth", PASSWORD, "--repl-diskless-sync-delay", "0"]
    with (
        running_peer(program, directory, *arguments) as port,
        running_peer(
            program, directory / "replica", *arguments, "--replicaof", "127.0.0.1", str(port)
        ) as replica,
    ):
        primary = Raw(port)
        primary("FUNCTION", "LOAD", LIBRARY)
        primary("MSET", "a", 1, "b", 2)
        until(lambda: Raw(replica).info()["master_link_status"] == "up" and primary("ROLE")[2])
        until(lambda: Raw(replica)("GET", "b") == "2")
        yield primary, replica


def shape(reply):
    if isinstance(reply, list):
        return [shape(it) for it in reply]
    return int if isinstance(reply, int) else re.sub(r"\d+", "0", reply)


CONVERSATIONS = [
    [("GET", "a"), ("SET", "a", 2), ("MGET", "a", "b"), ("DEL", "a", "b"), ("EXISTS", "a", "b")],
    [("BLPOP", "list", 0), ("BLMOVE", "list", "other", "LEFT", "LEFT", 0), ("GETEX", "a"), ("SORT", "list")],
    [
        ("FLUSHALL",),
        ("SWAPDB", 0, 1),
        ("FUNCTION", "FLUSH"),
        ("MSET", *range(4000)),
        ("SET", "a", "x" * 200_000),
    ],
    [("MULTI",), ("GET", "a"), ("INCR", "a"), ("EXEC",), ("MULTI",), ("GET", "a"), ("GET", "b"), ("EXEC",)],
    [
        ("EVAL", "return redis.call('get', KEYS[1])", 1, "a"),
        ("EVAL_RO", "return 1", 0),
        ("FCALL", "take", 1, "a"),
    ],
    *([("EVAL", "return redis.pcall('set', KEYS[1], 'x')", 1, key)] for key in "abc"),
    [("EVAL", "return redis.pcall('mset', 'a', 5, 'b', 5, 'c', 5)", 0)],
    [("EVAL", "for i = 1, 3e6 do end return redis.pcall('del', KEYS[1], KEYS[2])", 2, "a", "b")],
    [("MULTI",), ("EVAL", "return redis.pcall('del', KEYS[1])", 1, "a"), ("GET", "b"), ("EXEC",)],
    [
        ("EVAL", "#!lua\nreturn 1", 0),
        ("EVAL", "#!lua flags=no-writes\nreturn 1", 0),
        ("FCALL", "put", 1, "a"),
    ],
    [("PUBLISH", "news", "x"), ("PFCOUNT", "none"), ("XREAD", "BLOCK", 1, "STREAMS", "none", "$")],
    [("READONLY",), ("READWRITE",), ("SET", "a", 2), ("CLUSTER", "SLOTS"), ("CLUSTER", "NODES")],
    [("RESET",), ("SET", "a", 2), ("AUTH", PASSWORD), ("SET", "a", 2), ("GET", "a")],
    [("CONFIG", "GET", "slave-read-only"), ("CONFIG", "GET", "replica-read-only"), ("MGET", "a", "b", "c")],
]


@pytest.mark.parametrize("program", [peer_parameter("valkey", "valkey-server")])
def test_the_role_port_answers_as_a_real_primary_and_replica_do(cluster, program, tmp_path):
    with peer_pair(program, tmp_path) as (their_primary, their_replica):
        primary, port = Raw(cluster.primary + ROLE), cluster.replicas[0]
        assert primary.roles() == their_primary.roles() == MASTER
        ours, theirs = primary("ROLE"), their_primary("ROLE")
        assert shape([*ours[:2], ours[2][:1]]) == shape(theirs)
        assert shape(their_primary.info()["slave0"]).startswith(shape(primary.info()["slave0"]))

        for client in (Raw(port + ROLE), relayed(port)):
            peer = Raw(their_replica)
            assert client.roles() == peer.roles() == REPLICA
            assert shape(client("ROLE")) == shape(peer("ROLE"))
            # Valkey has added some fields to those of Redis.
            assert list(client.info()) == [it for it in peer.info() if not it.startswith("replicas_")]
            for words in [("WAIT", 0, 0), ("WAITAOF", 0, 0, 0)]:
                assert client(*words).split(".")[0] == peer(*words).split(".")[0]
            words = ("EVAL", "return redis.call('set', KEYS[1], 'x')", 1, "a")
            assert client(*words).split(" script: ")[0] == peer(*words).split(" script: ")[0] == READONLY

        for commands in CONVERSATIONS:
            replies = []
            for client in (Raw(their_replica), Raw(port + ROLE), relayed(port), Raw(cluster.spare + ROLE)):
                client.send(*commands)
                replies.append([client.read() for _ in commands])
                assert client.roles() == REPLICA
            assert replies[1:] == [replies[0]] * 3, str(commands)[:200]


def test_each_node_names_the_role_ports_of_the_others_with_rising_offsets(cluster):
    primary = Raw(cluster.primary + ROLE)
    clients = [(port, it) for port in cluster.replicas for it in (Raw(port + ROLE), relayed(port))]
    before = primary("ROLE")[1]
    assert primary("INCR", "counter") > 0

    def is_level():
        _, offset, replicas = primary("ROLE")
        listed = sorted(replicas) == [
            ["127.0.0.1", str(it + ROLE), str(offset)] for it in sorted(cluster.replicas)
        ]
        following = ["slave", "127.0.0.1", cluster.primary + ROLE, "connected", offset]
        return offset > before and listed and all(it("ROLE") == following for _, it in clients)

    until(is_level)
    own = primary.info()
    assert own["connected_slaves"] == "2"
    assert {int(own[f"slave{it}"].split(",")[1][5:]) - ROLE for it in (0, 1)} == set(cluster.replicas)
    for port, client in clients:
        info, main = client.info("default"), Raw(port).info("default")
        assert (info["master_port"], info["master_link_status"]) == (str(cluster.primary + ROLE), "up")
        assert info["slave_repl_offset"] == info["master_repl_offset"] == own["master_repl_offset"]
        assert info["master_replid"] == own["master_replid"]
        assert (info["redis_mode"], info["cluster_enabled"]) == ("standalone", "0")
        assert "standalone" in client("HELLO")
        assert (info["tcp_port"], info["run_id"]) == (str(port + ROLE), main["run_id"])
        assert (main["role"], main["redis_mode"]) == ("master", "cluster")
    for client in (Raw(cluster.spare + ROLE), relayed(cluster.spare)):
        assert client("ROLE") == ["slave", "127.0.0.1", cluster.primary + ROLE, "connect", -1]
        assert client.info()["master_link_status"] == "down"


def test_a_replica_answers_reads_and_refuses_writes_without_the_primary(cluster):
    port = cluster.replicas[0]

    def is_served_here():
        # A read is relayed if the replica takes too long to confirm that it is fresh.
        client = Raw(port + ROLE)
        client.send(
            ("SET", "a", 2), ("GET", "a"), ("READWRITE",), ("RESET",), ("AUTH", PASSWORD), ("MGET", "a", "b")
        )
        assert [client.read() for _ in range(6)] == [READONLY, "1", "OK", "RESET", "OK", ["1", "2"]]
        return int(client.info("server")["process_id"]) == cluster.servers[port].process.pid

    until(is_served_here)


def test_no_option_of_a_connection_lets_it_write_at_a_replica(cluster):
    port = cluster.replicas[1]
    for options in [("READS", "primary"), ("READS", "causal"), ("CONSISTENCY", "strong"), ("TRACKING", "on")]:
        client = Raw(port + ROLE)
        assert client("CLIENT", *options) == "OK"
        assert client("GET", "a") == "1"
        for words in [
            ("WITH", "async", "SET", "a", 2),
            ("INVALIDATE", "TAGS", "t"),
            ("CLASS", "SET", "c", "c:"),
            ("REGION", "REMOVE", "eu"),
        ]:
            assert client(*words) == READONLY
        client.send(*[("INCR", "a")] * 200)
        assert {client.read() for _ in range(200)} == {READONLY}
        assert client.roles() == REPLICA
    assert "relayed" in client("CLIENT", "PAUSE", 60_000)

    assert Raw(port)("ACL", "SETUSER", "reader", "on", ">word", "~a", "+@all") == "OK"
    client = Raw(port + ROLE, password=None)
    until(lambda: client("AUTH", "reader", "word") == "OK")
    for _ in range(2):
        assert client("SET", "b", 1).startswith("-NOPERM")
        assert client("SET", "a", 2) == client("EVAL", "return redis.pcall('del', 'a')", 1, "a") == READONLY
    assert Raw(port)("EVAL", "return redis.call('incrby', KEYS[1], 0)", 1, "a") == 1


@pytest.mark.parametrize("place", ["role", "lane"])
def test_a_replica_accepts_the_handshake_of_a_client_with_a_cache(cluster, place):
    port = cluster.replicas[0]
    client = connect(port + ROLE if place == "role" else cluster.servers[port].lane_ports[0], protocol=3)
    assert client.execute_command("CLIENT", "TRACKING", "ON", "OPTIN") == b"OK"
    assert client.execute_command("ROLE")[0] == (b"slave" if place == "role" else b"master")


def test_the_tools_accept_a_role_port(cluster, tmp_path):
    def run(*words):
        return subprocess.run(
            [BINARY, *map(str, words)], capture_output=True, text=True, timeout=PATIENCE_SECONDS
        )

    def url(port):
        return f"redis://:{PASSWORD}@127.0.0.1:{port + ROLE}"

    for port in (cluster.primary, cluster.replicas[0], cluster.spare):
        for words in [("ping", "--ready"), ("top", "--once")]:
            done = run(*words, "-p", port + ROLE, "-a", PASSWORD)
            assert done.returncode == 0, done.stderr
        done = run("backup", "--from", url(port), "--to", tmp_path / str(port))
        assert done.returncode == 0, done.stderr
    with Server() as other:
        address = f"redis://127.0.0.1:{other.port}"
        assert run("import", "--from", url(cluster.replicas[0]), "--to", address).returncode == 0
        assert Raw(other.port, password=None)("MGET", "a", "b") == ["1", "2"]
        done = run("import", "--from", address, "--to", url(cluster.replicas[0]))
        assert done.returncode == 1 and "read only replica" in done.stderr
    (tmp_path / "log.aof").write_bytes(b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n")
    done = run("import", "--from", tmp_path / "log.aof", "--to", url(cluster.primary), "--flush")
    assert done.returncode == 1 and "name a main port" in done.stderr


def open_connections(port):
    """An idle connection, one that has read, and a subscriber."""
    idle, reader, subscriber = (Raw(port + ROLE) for _ in range(3))
    assert reader("GET", "none") is None
    assert subscriber("SUBSCRIBE", "news") == ["subscribe", "news", 1]
    return [idle, reader, subscriber]


def test_connections_close_when_the_role_changes_and_when_an_outage_lasts(tmp_path):
    with Cluster(tmp_path, layout="single", io="epoll") as cluster:
        old, replicas, _ = start(cluster)
        clients = {port: open_connections(port) for port in cluster.ports}
        cluster.servers[old].process.send_signal(signal.SIGSTOP)
        until(lambda: any(Raw(it + ROLE)("ROLE")[0] == "master" for it in replicas))
        new, other = sorted(replicas, key=lambda it: Raw(it + ROLE)("ROLE")[0])
        cluster.servers[old].process.send_signal(signal.SIGCONT)
        assert Raw(old + ROLE).roles() == REPLICA
        for client in clients[old] + clients[new]:
            client.expect_close()
        until(lambda: clients[other][0]("ROLE")[2:4] == [new + ROLE, "connected"])
        assert clients[other][0]("SET", "a", 1) == Raw(old + ROLE)("SET", "a", 1) == READONLY
        assert Raw(new + ROLE)("SET", "a", 1) == "OK"

        # The primary loses its majority.
        idle, polling = Raw(new + ROLE), Raw(new + ROLE)
        cluster.kill(old, other)
        until(lambda: polling.info()["role"] == "slave")
        assert polling.roles() == REPLICA and polling.info()["master_link_status"] == "down"
        at_role_port, at_main_port = Raw(new + ROLE), Raw(new)
        for client in (at_role_port, at_main_port):
            client.send(("SET", "a", 2))
        assert at_main_port.read().startswith("-CLUSTERDOWN")
        at_role_port.expect_close()
        idle.expect_close()

        assert at_main_port("CONFIG", "SET", "cluster-close-when-down", "yes") == "OK"
        at_lane_port = Raw(cluster.servers[new].lane_ports[0])
        for client in (at_main_port, at_lane_port):
            client.send(("SET", "a", 2))
        at_main_port.expect_close()
        assert at_lane_port.read().startswith("-CLUSTERDOWN")


def test_a_standalone_server_is_a_primary_with_the_limits_of_its_main_port():
    port = free_port()
    with Server(role_port=port, advertise="lanes", maxclients=1):
        client = Raw(port, password=None)
        assert client.roles() == MASTER
        assert client("MSET", "a", 1, "b", 2) == "OK"
        assert client.info("server")["redis_mode"] == "standalone"
        assert Raw(port, password=None).read() == "-ERR max number of clients reached"
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection(("127.0.0.2", port))


def test_a_clash_of_ports_names_the_setting(tmp_path):
    port = str(free_port())
    command = [BINARY, "--port", port, "--role-port", port, "--lanes", "1", "--dir", tmp_path]
    done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_SECONDS)
    assert done.returncode == 1 and "choose another with --role-port" in done.stderr


@pytest.mark.long
def test_the_role_port_follows_the_layout_and_speaks_tls(identity, authority, tmp_path):
    options = identity.redis_options()

    def roles():
        return sorted(connect(it + ROLE, **options).execute_command("ROLE")[0] for it in cluster.ports)

    with Cluster(tmp_path, layout="single", tls=identity, tls_only=True, tls_auth_clients="yes") as cluster:
        primary, replicas, _ = start(cluster, **options)
        assert connect(primary + ROLE, **options).set("a", 1)
        client = connect(replicas[0] + ROLE, **options)
        assert client.keys() == [b"a"]
        with pytest.raises(redis.ReadOnlyError):
            client.set("a", 2)
        with pytest.raises(redis.ConnectionError):
            connect(primary + ROLE, **authority.redis_options()).ping()

        assert cluster_command(primary, "layout", "spread").returncode == 0
        until(lambda: roles() == [b"master"] * 3)
        with pytest.raises(redis.ConnectionError):
            client.ping()
        assert [connect(it + ROLE, **options).incr("a") for it in cluster.ports] == [2, 3, 4]
        assert cluster_command(primary, "layout", "single").returncode == 0
        until(lambda: roles() == [b"master", b"slave", b"slave"])


@pytest.mark.long
def test_a_node_is_no_primary_while_it_starts_and_tells_when_it_is_one_again(tmp_path):
    with Cluster(tmp_path, layout="single", appendonly="yes") as cluster:
        old, replicas, _ = start(cluster)
        primary = Raw(old + ROLE)
        for batch in range(40):
            assert primary("MSET", *(f"{batch}:{it}" for it in range(10_000))) == "OK"
        until(lambda: primary("WAIT", 2, 1000) == 2)
        cluster.stop(old)
        with concurrent.futures.ThreadPoolExecutor() as threads:
            started = threads.submit(cluster.start, old, role_port=old + ROLE)
            until(lambda: is_listening(old + ROLE))

            def follows():
                client = Raw(old + ROLE)
                assert client.roles() == REPLICA
                assert client("SET", "0:0", "x") == READONLY
                assert client("GET", "0:0") == "0:1"
                return Raw(old + ROLE).info()["master_link_status"] == "up"

            until(follows)
            started.result()

        (new,) = (it for it in replicas if Raw(it + ROLE)("ROLE")[0] == "master")
        polling = Raw(new + ROLE)
        assert polling("SET", "a", 1) == "OK"
        others = [server.process for port, server in cluster.servers.items() if port != new]
        for process in others:
            process.send_signal(signal.SIGSTOP)
        until(lambda: polling.info()["role"] == "slave")
        for process in others:
            process.send_signal(signal.SIGCONT)
        # It is closed whether this node or another one is the primary afterwards.
        polling.expect_close()


@pytest.mark.long
def test_commands_that_an_outage_overtakes_get_no_cluster_error(tmp_path):
    with Cluster(tmp_path, layout="single", lanes=4, cluster_close_when_down="yes") as cluster:
        for port in cluster.ports:
            cluster.start(port, role_port=port + ROLE, unixsocket=tmp_path / f"{port}.sock")
        cluster.wait_until_replicated(cluster.ports[0])
        (primary,) = (it for it in cluster.ports if Raw(it + ROLE)("ROLE")[0] == "master")
        clients = [Raw(it) for it in (primary, primary + ROLE, str(tmp_path / f"{primary}.sock"))]
        cluster.kill(*(it for it in cluster.ports if it != primary))

        def write(client):
            with contextlib.suppress(ConnectionError):
                while True:
                    client.send(*(("SET", key, 1) for key in range(500)))
                    assert all(client.read() == "OK" for _ in range(500))

        with concurrent.futures.ThreadPoolExecutor() as threads:
            list(threads.map(write, clients))


@pytest.mark.long
@pytest.mark.parametrize("offset", [0, ROLE], ids=["main", "role"])
def test_a_worker_of_rq_outlives_an_outage(tmp_path, offset):
    with Cluster(
        tmp_path, layout="single", cluster_close_when_down="yes" if offset == 0 else "no"
    ) as cluster:
        primary, replicas, _ = start(cluster)
        url = f"redis://:{PASSWORD}@127.0.0.1:{primary + offset}"

        def run_job():
            job = rq.Queue(connection=redis.Redis.from_url(url)).enqueue(os.getpid)
            until(lambda: job.get_status() == "finished" or worker.poll() is not None)
            assert worker.poll() is None

        with subprocess.Popen([sys.executable, "-m", "rq.cli", "worker", "--url", url]) as worker:
            try:
                run_job()
                cluster.kill(*replicas)
                node = Raw(primary)
                until(
                    lambda: (
                        re.search("held_too_long=[1-9]", node("INFO", "nodes")) or worker.poll() is not None
                    )
                )
                start(cluster, replicas)
                run_job()
            finally:
                worker.kill()


@pytest.mark.long
def test_a_client_that_reconnects_to_a_stopping_primary_gets_no_error(tmp_path):
    with Cluster(tmp_path, layout="single") as cluster:
        old, *_ = start(cluster)
        process, replies = cluster.servers[old].process, set()
        process.terminate()
        while process.poll() is None:
            with contextlib.suppress(ConnectionError):
                replies.add(Raw(old + ROLE)("SET", "a", 1))
        cluster.stop(old)
        assert replies <= {"OK"}
