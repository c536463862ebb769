"""TLS at the main port and the lane ports. The epoll stage runs these tests with the other I/O backend."""

import contextlib
import dataclasses
import random
import shutil
import signal
import socket
import ssl
import subprocess
import urllib.request
from pathlib import Path

import pytest
import redis

from support import nodes
from support.certificates import Authority, Identity
from support.cluster import free_port, until
from support.namespace import Namespace
from support.server import PATIENCE_SECONDS, Server

pytestmark = pytest.mark.standalone


@pytest.fixture(scope="module")
def server(identity):
    with Server(tls=identity, port=free_port()) as server:
        yield server


@pytest.fixture
def client(server, identity):
    with connect(server.tls_port, identity) as client:
        client.flushall()
        yield client


def connect(port, identity, password=None, **options):
    return nodes.connect(port, password, **identity.redis_options(), **options)


def command(*words):
    return b"".join(redis.Connection().pack_command(*words))


def cli(port, identity, *words):
    arguments = ["redis-cli", "-p", str(port), *identity.cli_arguments(), *words]
    done = subprocess.run(arguments, capture_output=True, text=True, timeout=PATIENCE_SECONDS)
    assert done.returncode == 0, done.stderr
    return done.stdout


@contextlib.contextmanager
def configured(client, name, value):
    before = client.config_get(name)[name]
    client.config_set(name, value)
    try:
        yield
    finally:
        client.config_set(name, before)


class Wire(contextlib.AbstractContextManager):
    """A TLS client whose test decides when records are sent. Its last handshake message goes with the first."""

    def __init__(self, port, context, session=None):
        self.socket = socket.create_connection(("127.0.0.1", port), PATIENCE_SECONDS)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.incoming, self.outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self.tls = context.wrap_bio(
            self.incoming, self.outgoing, server_hostname="localhost", session=session
        )
        self._complete(self.tls.do_handshake)

    def __exit__(self, *_):
        self.socket.close()

    def _complete(self, step, *arguments):
        while True:
            with contextlib.suppress(ssl.SSLWantReadError):
                return step(*arguments)
            if self.outgoing.pending:
                self.socket.sendall(self.outgoing.read())
            if data := self.socket.recv(1 << 18):
                self.incoming.write(data)
            else:
                self.incoming.write_eof()

    def records(self, data):
        self.tls.write(data)
        return self.outgoing.read()

    def send(self, data):
        self.socket.sendall(self.records(data))

    def read(self, length=1 << 40):
        """Reads so many bytes, or up to close_notify. An end without close_notify raises an error."""
        data = bytearray()
        with contextlib.suppress(ssl.SSLZeroReturnError):
            while len(data) < length and (
                part := self._complete(self.tls.read, min(length - len(data), 1 << 14))
            ):
                data += part
        return bytes(data)

    def say(self, *words):
        """Returns the first record of the reply."""
        self.send(command(*words))
        return self._complete(self.tls.read)


@pytest.fixture
def wire(server, identity):
    with Wire(server.tls_port, identity.client_context()) as wire:
        yield wire


def test_plain_and_tls_clients_share_the_data(server, identity, client):
    client.set("a", "1")
    assert redis.Redis(port=server.port).get("a") == b"1"
    assert cli(server.tls_port, identity, "get", "a") == "1\n"
    for port in server.tls_lane_ports:
        assert cli(port, identity, "-c", "get", "a") == "1\n"


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
def test_sessions_resume_and_end_with_close_notify(server, identity, version):
    context, session = identity.client_context(), None
    context.maximum_version = version
    for is_resumed in (False, True):
        with Wire(server.tls_port, context, session) as wire:
            wire.send(b"PING\r\nQUIT\r\n")
            assert wire.read() == b"+PONG\r\n+OK\r\n"
            assert wire.tls.session_reused == is_resumed
            session = wire.tls.session


def check_values(client):
    sizes = [0, 4085, 4096, 8192, 16384, 65525, 65526, 65527, 65536, 300_000, 9_000_000]
    values = {f"size:{size}": random.randbytes(size) for size in sizes}
    for key, value in values.items():
        assert client.set(key, value) and client.get(key) == value
    assert client.mget(values) == list(values.values())


def check_unread_pipeline(wire):
    """Sends more than the sockets hold in both directions before it reads."""
    words = [b"%01000d" % number for number in range(12_000)]
    wire.send(b"".join(b"*2\r\n$4\r\nECHO\r\n$1000\r\n%s\r\n" % word for word in words) + b"QUIT\r\n")
    assert wire.read() == b"".join(b"$1000\r\n%s\r\n" % word for word in words) + b"+OK\r\n"


def test_values_of_any_size(client):
    check_values(client)


def test_a_pipeline_may_be_written_before_any_reply_is_read(wire):
    check_unread_pipeline(wire)


def test_more_input_and_output_than_one_turn_handles(server, identity, client):
    value, context = random.randbytes(100_000), identity.client_context()
    client.set("large", value)
    with contextlib.ExitStack() as stack:
        wires = [stack.enter_context(Wire(server.tls_port, context)) for _ in range(50)]
        assert all(wire.say("PING") for wire in wires)
        server.process.send_signal(signal.SIGSTOP)
        try:
            for wire in wires:
                wire.send(command("SET", "other", bytes(7000)) + command("GET", "large"))
        finally:
            server.process.send_signal(signal.SIGCONT)
        expected = b"+OK\r\n$100000\r\n%s\r\n" % value
        assert all(wire.read(len(expected)) == expected for wire in wires)


def test_records_and_commands_may_arrive_in_fragments(wire, client):
    assert wire.say("PING") == b"+PONG\r\n"
    for byte in b"".join(wire.records(bytes([byte])) for byte in b"ECHO a\r\n"):
        wire.socket.send(bytes([byte]))
        client.ping()
    assert wire.read(7) == b"$1\r\na\r\n"


@pytest.mark.parametrize("is_first", [True, False])
@pytest.mark.parametrize("end", ["close_notify", "fin", "half a record"])
def test_a_client_that_stops_sending_gets_its_replies(wire, client, end, is_first):
    if not is_first:
        wire.say("PING")
    records = wire.records(b"INCR a\r\nINCR b\r\nINCR c")
    if end == "close_notify":
        with contextlib.suppress(ssl.SSLWantReadError):
            wire.tls.unwrap()
        wire.socket.sendall(records + wire.outgoing.read())
    else:
        wire.socket.sendall(records + (b"" if end == "fin" else wire.records(b"\r\n")[:-1]))
        wire.socket.shutdown(socket.SHUT_WR)
    assert wire.read() == b":1\r\n:1\r\n"
    assert not client.exists("c")


def test_a_damaged_record_closes_only_its_connection(wire, client):
    wire.say("PING")
    before = client.info("tls")["tls_connection_errors"]
    record = bytearray(wire.records(b"SET a 1\r\n"))
    record[-1] ^= 1
    wire.socket.sendall(record)
    with pytest.raises(ssl.SSLError, match="BAD_RECORD_MAC"):
        wire.read()
    assert client.info("tls")["tls_connection_errors"] == before + 1 and not client.exists("a")


@pytest.mark.parametrize(
    "state",
    [b"PING\r\n", b"BLPOP list 0\r\n", b"SUBSCRIBE news\r\n", b"GET large\r\n" * 9],
    ids=["idle", "blocked", "subscribed", "sending"],
)
@pytest.mark.parametrize("kill", ["CLIENT KILL USER doomed", "ACL DELUSER doomed"])
def test_a_client_with_undecrypted_bytes_can_be_killed(wire, client, state, kill):
    def doomed():
        return [it["cmd"] for it in client.client_list() if it["user"] == "doomed"]

    client.setrange("large", 1_000_000, "x")
    client.execute_command("ACL SETUSER doomed on >secret ~* &* +@all")
    assert wire.say("AUTH", "doomed", "secret") == b"+OK\r\n"
    records = wire.records(state) + wire.records(b"SET late 1\r\n")
    wire.socket.sendall(records[:-1])
    until(lambda: doomed() != ["auth"])
    assert client.execute_command(kill) == 1
    with contextlib.suppress(OSError):
        wire.socket.sendall(records[-1:])
        wire.read()
    until(lambda: not doomed())
    assert not client.exists("late")


def test_a_connection_moves_to_another_lane_with_half_a_record(server, identity, client):
    def lane_of_each():
        return {it["id"]: it["lane"] for it in client.client_list()}

    with configured(client, "consolidate-lanes", "no"), contextlib.ExitStack() as stack:
        context, wires = identity.client_context(), {}
        for _ in range(20):
            wire = stack.enter_context(Wire(server.tls_port, context))
            wires[wire.say("CLIENT", "ID")[1:-2].decode()] = wire
            wire.record = wire.records(b"PING\r\n")
            wire.socket.sendall(wire.record[:9])
        for number, lane in lane_of_each().items():
            if lane == "0" and number in wires:
                wires.pop(number).socket.close()
        until(lambda: "0" in map(lane_of_each().get, wires))
        for wire in wires.values():
            wire.socket.sendall(wire.record[9:])
            assert wire.read(7) == b"+PONG\r\n"


def test_pushes_arrive_before_later_replies(wire, client):
    wire.say("HELLO", 3)
    wire.say("SUBSCRIBE", "a")
    expected = b">3\r\n$7\r\nmessage\r\n$1\r\na\r\n$1\r\nb\r\n+PONG\r\n"
    for _ in range(100):
        client.publish("a", "b")
        wire.send(b"PING\r\n")
        assert wire.read(len(expected)) == expected


def test_a_client_beyond_maxclients_is_told_so(server, identity, client):
    with configured(client, "maxclients", 1), Wire(server.tls_port, identity.client_context()) as wire:
        assert wire.read() == b"-ERR max number of clients reached\r\n"


def test_protected_mode_refuses_a_remote_client(identity):
    address = "192.0.2.1"
    with contextlib.closing(Namespace()) as namespace, namespace.entered():
        subprocess.run(["ip", "address", "add", address, "dev", "lo"], check=True)
        with (
            Server(tls=identity, bind=address, protected_mode="yes") as server,
            socket.create_connection((address, server.tls_port), PATIENCE_SECONDS) as plain,
            identity.client_context().wrap_socket(plain, server_hostname="localhost") as connection,
        ):
            assert connection.recv(1000).startswith(b"-DENIED")


def test_tls_counts_towards_maxmemory_clients(server, identity, client):
    client.client_no_evict("on")
    before, context = client.info()["evicted_clients"], identity.client_context()
    with contextlib.ExitStack() as stack:
        for _ in range(20):
            wire = stack.enter_context(Wire(server.tls_port, context))
            wire.say("PING")
            wire.socket.sendall(wire.records(bytes(16000))[:-1])
        with configured(client, "maxmemory-clients", "256kb"):
            until(lambda: client.info()["evicted_clients"] > before)


def test_the_wrong_kind_of_client_is_logged(server, identity):
    with pytest.raises(redis.ConnectionError):
        connect(server.port, identity).ping()
    with pytest.raises(redis.RedisError):
        nodes.connect(server.tls_port, None).ping()
    until(lambda: "TLS handshake at a port without TLS" in server.logged())
    until(lambda: "without TLS to the TLS port" in server.logged())


def test_cluster_replies_name_the_kind_of_port_and_the_host_that_the_client_used(server, identity):
    for client, host, ports in [
        (nodes.connect(server.lane_ports[0], None, host="127.0.0.1"), "127.0.0.1", server.lane_ports),
        (connect(server.tls_lane_ports[0], identity, host="127.0.0.1"), "127.0.0.1", server.tls_lane_ports),
        (connect(server.tls_lane_ports[0], identity), "localhost", server.tls_lane_ports),
    ]:
        with client:
            slots = client.execute_command("CLUSTER", "SLOTS")
            assert [at[:2] for _, _, at in slots] == [[host.encode(), port] for port in ports]
            assert f" {host}:{ports[1]}@" in str(client.execute_command("CLUSTER", "NODES"))
            assert ("tls-port" in str(client.execute_command("CLUSTER", "SHARDS"))) == (
                ports == server.tls_lane_ports
            )
            with pytest.raises(redis.ResponseError, match=f"15495 {host}:{ports[1]}$"):
                client.get("a")
    with redis.RedisCluster("localhost", server.tls_port, **identity.redis_options()) as client:
        assert client.set("a", 1) and client.set("b", 2)


def test_redis_cli_downloads_a_snapshot(server, identity, client, tmp_path):
    value = random.randbytes(3_000_000)
    client.set("large", value)
    cli(server.tls_port, identity, "--rdb", tmp_path / "dump.rdb")
    assert value in (tmp_path / "dump.rdb").read_bytes()


def test_metrics_tell_of_handshakes_and_expiry(server, client):
    info = client.info("tls")
    assert info["tls_port"] == server.tls_port and info["tls_handshakes_full"] > 0
    assert 89 * 86400 < info["tls_certificate_expiry_seconds"] <= 90 * 86400
    with urllib.request.urlopen(f"{server.url}/metrics") as page:
        assert b"\nringlane_tls_certificate_expiry_seconds " in page.read()


def test_port_0_opens_only_tls_ports_and_shutdown_closes_after_the_save(identity, tmp_path):
    with Server(tls=identity, dir=tmp_path) as server:
        assert (server.port, server.lane_ports, len(server.tls_lane_ports)) == (0, [], 2)
        context = identity.client_context()
        with Wire(server.tls_port, context) as idle, Wire(server.tls_port, context) as wire:
            idle.say("PING")
            wire.send(b"SET a 1\r\nSHUTDOWN SAVE\r\n")
            assert wire.read() == b"+OK\r\n" and (tmp_path / "dump.rdb").exists()
            assert idle.read() == b""
        server.process.wait(PATIENCE_SECONDS)


def refusal(**settings):
    """Returns the line with which a server refuses to start."""
    arguments = Server(loglevel="nothing", **settings).command
    done = subprocess.run(arguments, capture_output=True, text=True, timeout=PATIENCE_SECONDS)
    assert done.returncode == 1 and done.stderr.count("\n") == 1, done.stderr
    return done.stderr


def test_a_bad_certificate_or_port_ends_the_start_with_one_line(server, authority, identity, tmp_path):
    for bad, file, cause in [
        (dataclasses.replace(identity, cert=str(tmp_path / "none")), "cert", "No such file"),
        (authority.issue(days=(-9, -1)), "cert", "expired"),
        (authority.issue(passphrase=b"secret"), "key", "encrypted"),
        (dataclasses.replace(identity, key=authority.issue().key), "key", "does not"),
    ]:
        line = refusal(tls=bad)
        assert getattr(bad, file) in line and cause in line
    assert "--tls-port" in refusal(tls=identity, tls_port=server.tls_port)
    assert "--tls-lane-port-base" in refusal(tls=identity, tls_lane_port_base=65535)


def shows(server, identity):
    with Wire(server.tls_port, identity.client_context()) as wire:
        wire.say("PING")
        return wire.tls.getpeercert(True) == ssl.PEM_cert_to_DER_cert(Path(identity.cert).read_text())


def test_certificates_are_reloaded_and_a_bad_pair_keeps_the_old_one(authority, tmp_path):
    def install(identity):
        return Identity(
            shutil.copy(identity.cert, tmp_path / "cert"),
            shutil.copy(identity.key, tmp_path / "key"),
            identity.ca,
        )

    first, second, third = (authority.issue() for _ in range(3))
    with Server(tls=install(first)) as server, connect(server.tls_port, first) as client:
        number = client.client_id()
        install(dataclasses.replace(first, cert=second.cert))
        server.process.send_signal(signal.SIGHUP)
        until(lambda: "could not reload" in server.logged())
        assert shows(server, first)
        install(second)
        server.process.send_signal(signal.SIGHUP)
        until(lambda: shows(server, second))
        client.config_set("tls-auto-reload-interval", 1)
        install(third)
        until(lambda: shows(server, third))
        with pytest.raises(redis.ResponseError, match=first.cert):
            client.config_set("tls-cert-file", first.cert)
        assert shows(server, third)
        client.config_set("tls-cert-file", first.cert, "tls-key-file", first.key)
        assert shows(server, first) and client.client_id() == number


def test_a_new_ca_voids_tickets(server, identity, client, tmp_path):
    context = identity.client_context()
    with Wire(server.tls_port, context) as before:
        before.say("PING")
    with (
        configured(client, "tls-ca-cert-file", Authority(tmp_path).cert),
        pytest.raises(OSError),
        Wire(server.tls_port, context, before.tls.session) as wire,
    ):
        wire.say("PING")


def test_only_a_valid_certificate_with_the_exact_name_is_a_user(authority, identity, tmp_path):
    def who(certificate):
        try:
            with Wire(server.tls_port, certificate.client_context()) as wire:
                reply = wire.say("ACL", "WHOAMI")
        except OSError:
            return "refused"
        return "nobody" if reply.startswith(b"-NOAUTH") else reply.split()[1].decode()

    with (
        Server(tls=identity, requirepass="secret", tls_auth_clients_user="CN") as server,
        connect(server.tls_port, identity, "secret") as admin,
    ):
        for user in ("alice on", "bob off", "spiffe://test/app on"):
            admin.execute_command(f"ACL SETUSER {user} +@all")
        assert who(authority.issue("alice")) == "alice"
        for names in (["alice\0x"], ["alice", "other"], ["other", "alice"], ["Alice"], ["bob"], []):
            assert who(authority.issue(*names)) == "nobody", names
        assert {"Alice", "bob"} <= {entry["username"] for entry in admin.acl_log()}
        assert who(authority) == "refused"
        admin.config_set("tls-auth-clients", "optional")
        assert who(authority) == "nobody"
        assert who(authority.issue("alice", days=(-9, -1))) == "refused"
        assert who(dataclasses.replace(Authority(tmp_path).issue("alice"), ca=authority.cert)) == "refused"
        admin.config_set("tls-auth-clients-user", "URI")
        assert who(authority.issue("alice", uris=["spiffe://test/app"])) == "spiffe://test/app"


def test_memory_is_bounded_before_auth(server, identity, client):
    with configured(client, "requirepass", "secret"):
        for flood in (b"GET a\r\n" * 100_000, b"*1\r\n$100000000\r\n", bytes(1_000_000)):
            with (
                Wire(server.tls_port, identity.client_context()) as wire,
                pytest.raises((ConnectionError, ssl.SSLError)),
            ):
                for _ in range(1_000_000):
                    wire.send(flood)


@pytest.mark.parametrize("layout", ["single", pytest.param("spread", marks=pytest.mark.long)])
def test_large_values_pass_through_relays_and_links(identity, tmp_path, layout):
    with nodes.Cluster(tmp_path, tls=identity, layout=layout) as cluster:
        status = cluster.start_all()
        address = min(status["nodes"], key=lambda node: node["leads"])["address"]
        server = cluster.servers[int(address.split(":")[1])]
        tls_ports = {port for it in cluster.servers.values() for port in (it.tls_port, *it.tls_lane_ports)}

        def named(client):
            return {at[1] for run in client.execute_command("CLUSTER", "SLOTS") for at in run[2:]}

        with (
            connect(server.tls_port, identity, nodes.PASSWORD) as client,
            nodes.connect(server.port) as plain,
        ):
            check_values(client)
            assert client.wait(2, 0) == 2
            until(lambda: named(client) <= tls_ports)
            assert not named(plain) & tls_ports
        with Wire(server.tls_port, identity.client_context()) as wire:
            assert wire.say("AUTH", nodes.PASSWORD) == wire.say("SET", "a", 1) == b"+OK\r\n"
            check_unread_pipeline(wire)
        cluster.kill(server.port)
        assert f"cluster-{server.port}" in refusal(**cluster.settings, tls_port=server.tls_port)
