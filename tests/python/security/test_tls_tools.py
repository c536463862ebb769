"""Tests `ringlane import`, `top`, `warm` and `ping`, and REPLICAOF, with TLS against Ringlane and a real Valkey."""

import contextlib
import os
import shutil
import subprocess

import pytest
import redis

from support.certificates import Authority, Identity
from support.cluster import free_port, until
from support.importing import AT_ONCE, NO_VALKEY, catch_up, following, import_error, import_mode, source
from support.nodes import PASSWORD, Cluster
from support.server import BINARY, PATIENCE_SECONDS, Server

USERS = ("--user", "default", "off", "--user", "ada", "on", ">secret", "~*", "&*", "+@all")
ADA = ("--user", "ada", "-a", "secret")


def check(code, expected, *arguments, **variables):
    """Runs a subcommand, which must end with this code and print this text, but no password."""
    done = subprocess.run(
        [BINARY, *map(str, arguments)],
        input="key\n",
        env=os.environ | variables,
        capture_output=True,
        text=True,
        timeout=PATIENCE_SECONDS,
    )
    printed = done.stdout + done.stderr
    assert (done.returncode, expected in printed, "secret" in printed) == (code, True, False), printed


def url(port, login=""):
    return f"rediss://{login}localhost:{port}"


def files(identity):
    return identity.cli_arguments()[1:]


@contextlib.contextmanager
def valkey(directory, identity, *arguments):
    """Yields a client at Valkey's plain port, and the TLS port."""
    port = free_port()
    settings = ("--tls-port", str(port), *identity.server_arguments(), *AT_ONCE, *arguments)
    with source(directory, *settings, program="valkey-server") as client:
        yield client, port


@pytest.fixture(scope="module")
def server(identity):
    """It has no plain port and no default user, and requires client certificates."""
    with Server(*USERS, tls=identity, tls_auth_clients_user="CN", http_tls="yes") as server:
        server.address = url(server.tls_port, "ada:secret@")
        yield server


@pytest.fixture
def target(server, identity):
    with redis.Redis(
        port=server.tls_port, username="ada", password="secret", **identity.redis_options()
    ) as client:
        client.flushall()
        yield client


def test_top_and_warm_log_in_by_password_or_certificate(server, target, authority, identity):
    target.set("key", 1)
    port = server.tls_port
    check(0, f"localhost:{port}", "top", "-u", server.address, *files(identity))
    for arguments, variables in [
        (("-p", port, *identity.cli_arguments(), *ADA), {}),
        (("-u", url(port, "ada@"), *files(identity)), {"REDISCLI_AUTH": "secret"}),
        (files(authority.issue("ada")), {"RINGLANE_TLS_PORT": str(port)}),
        (("-u", server.address, *files(identity)[2:]), {"SSL_CERT_FILE": identity.ca}),
        (("-u", server.address, *files(identity)[2:], "--insecure"), {}),
    ]:
        check(0, "1 loaded", "warm", "-", *arguments, **variables)
    check(0, "1 absent", "warm", "-", "-u", f"{server.address}/1", *files(identity))


def test_each_mistake_is_named(server, authority, identity, tmp_path):
    stranger = Authority(tmp_path).issue()
    for arguments, expected in [
        ((), "this port requires TLS"),
        (files(stranger), "not signed by a trusted CA; name its CA with --cacert"),
        (("--cacert", identity.ca), "requires a client certificate; give one with --cert"),
        (("--cacert", identity.ca, *files(stranger)[2:]), "does not trust the CA of our certificate"),
        ((*files(identity), "--sni", "other"), "not valid for the name other"),
        (("--cacert", tmp_path / "missing"), "missing: No such file"),
        (files(authority.issue(days=(-2, -1))), "expired at"),
        (files(authority.issue(passphrase=b"x")), "is encrypted"),
        ((*files(identity), "--user", "bob", "-a", "secret"), "WRONGPASS"),
    ]:
        check(1, expected, "top", "-p", server.tls_port, *arguments)
    for line in ("without TLS to the TLS port", "presented no certificate", "not signed by a trusted CA"):
        until(lambda line=line: line in server.logged())
    plain = f"redis://localhost:{server.tls_port}"
    check(1, "need --tls", "import", "--from", plain, "--to", plain, *files(identity))


def test_ping_needs_only_the_settings(server, authority, identity):
    settings, port, ada = server.command[1:], server.tls_port, authority.issue("ada")
    ready = ("ping", "--ready", *settings, "--http-port", server.http_port)
    check(0, "answers: NOAUTH", "ping", *settings)
    check(0, "is ready", *ready)
    check(0, "is ready", *ready, *ADA)
    check(0, "is ready", *ready, "--tls", "-p", port, "--user", "ada", REDISCLI_AUTH="secret")
    check(
        0, "is ready", *ready, "-a", "x", "--tls-client-cert-file", ada.cert, "--tls-client-key-file", ada.key
    )
    check(1, "WRONGPASS", *ready, "--user", "ada", "-a", "wrong")
    check(0, "is ready", "ping", "--ready", server.address, *files(identity))
    check(1, "trusted CA", "ping", server.address, "--cacert", ada.cert)


def test_ping_withholds_the_password_but_succeeds_after_the_files_have_changed(
    server, target, authority, tmp_path
):
    renewed, ping = authority.issue(), ("ping", *server.command[1:])
    changed = ("--tls-cert-file", renewed.cert, "--tls-key-file", renewed.key)
    target.acl_log_reset()
    check(0, "differs from the one in the certificate file", *ping, *changed, "--user", "ada", "-a", "wrong")
    assert target.execute_command("ACL", "LOG") == []
    check(0, "is ready", *ping, *changed, "--ready", "--http-port", server.http_port)
    check(0, "answers: cannot read the certificate", *ping, "--tls-cert-file", tmp_path / "missing")
    check(0, "requires a client certificate", *ping, "--tls-key-file", renewed.key)


@NO_VALKEY
@pytest.mark.parametrize("version", ["TLSv1.2", "TLSv1.3"])
def test_import_between_servers_with_different_cas(server, target, identity, tmp_path, version):
    old, value = Authority(tmp_path).issue(hosts=["old.example"]), os.urandom(1 << 20)
    options = [*files(old), "--sni", "old.example", "--to-sni", "localhost"]
    options += ["--to-cacert", identity.ca, "--to-cert", identity.cert, "--to-key", identity.key]
    with valkey(tmp_path, old, "--tls-protocols", version) as (client, port):
        client.set("long", value)
        check(0, "1 keys copied", "import", "--from", url(port), "--to", server.address, *options)
        assert target.getdel("long") == value
        with following(url(port), url(server.tls_port, ":secret@"), *options, "--user", "ada"):
            client.client_kill_filter(_type="replica")
            client.set("later", value)
            catch_up(client)
        assert target.mget("long", "later") == [value] * 2
        client.save()
    target.flushall()
    check(0, "3 keys", "import", "--from", tmp_path / "dump.rdb", "--to", server.address, *files(identity))


@NO_VALKEY
@pytest.mark.long
def test_follow_between_clusters_whose_certificates_hold_no_addresses(authority, tmp_path):
    named, nodes = authority.issue(hosts=["localhost"]), []
    with contextlib.ExitStack() as stack:
        for first in (0, 8192):
            bus = free_port()
            options = f"--cluster-enabled yes --tls-cluster yes --cluster-port {bus} --cluster-config-file {first}.conf"
            node, port = stack.enter_context(valkey(tmp_path, named, *options.split()))
            node.execute_command("CLUSTER", "ADDSLOTSRANGE", first, first + 8191)
            nodes.append(node)
        nodes[0].execute_command("CLUSTER", "MEET", "127.0.0.1", port, bus)
        cluster = stack.enter_context(Cluster(tmp_path, tls=named, tls_only=True))
        for it in cluster.ports:
            cluster.start(it)
        targets = [redis.Redis(port=it, password=PASSWORD, **named.redis_options()) for it in cluster.ports]
        until(lambda: all(it.info("server")["readiness"] == "ready" for it in targets))
        until(lambda: all(node.cluster("INFO")["cluster_state"] == "ok" for node in nodes))
        with following(url(port), url(cluster.ports[0], f":{PASSWORD}@"), *files(named)):
            until(lambda: [import_mode(it) for it in targets] == ["yes"] * 3)
            nodes[0].set("b", 1)
            nodes[1].set("a", 2)
        assert [targets[0].get(key) for key in "ba"] == [b"1", b"2"]


@NO_VALKEY
def test_replicaof_verifies_the_ca_but_not_the_name(authority, identity, tmp_path):
    with (
        valkey(tmp_path, authority.issue(hosts=[])) as (client, port),
        Server(
            tls=identity, port=free_port(), tls_replication="yes", tls_ca_cert_file=Authority(tmp_path).cert
        ) as server,
        redis.Redis(port=server.port) as target,
    ):
        client.set("key", 1)
        target.replicaof("127.0.0.1", port)
        until(lambda: "not signed by a trusted CA" in import_error(target))
        target.config_set("tls-ca-cert-file", authority.cert)
        until(lambda: target.info("replication")["master_link_status"] == "up")
        assert target.get("key") == b"1"
        check(1, "TLS", "top", "-p", server.port, *files(identity))


def openssl(directory, line):
    return subprocess.run(
        ["openssl", *line.split()], cwd=directory, check=True, capture_output=True, text=True
    ).stdout


@NO_VALKEY
@pytest.mark.skipif(not shutil.which("openssl"), reason="openssl is not installed")
def test_certificates_as_tutorials_make_them(tmp_path):
    openssl(tmp_path, "req -x509 -newkey rsa:2048 -nodes -keyout key -out self -subj /CN=localhost")
    own = Identity(*(str(tmp_path / name) for name in ("self", "key", "self")))
    with Server(tls=own) as server:
        check(0, "is ready", "ping", "--ready", url(server.tls_port), *files(own))
    openssl(tmp_path, "req -new -key key -out request -subj /O=old/CN=localhost")
    openssl(tmp_path, "x509 -req -in request -CA self -CAkey key -CAcreateserial -out old")
    # Since version 3.2, OpenSSL makes version 3 certificates.
    if "Version: 1" in openssl(tmp_path, "x509 -in old -text"):
        old = Identity(str(tmp_path / "old"), own.key, own.ca)
        check(1, "old is an X.509 version 1", "--port", 0, "--tls-port", free_port(), *old.server_arguments())
        with valkey(tmp_path, old, "--tls-auth-clients", "no") as (client, port):
            check(1, "version 1", "ping", url(port), "--cacert", own.ca)
            for version in ("TLSv1.2", "TLSv1.3"):
                client.config_set("tls-protocols", version)
                check(0, "answers\n", "ping", url(port), "--cacert", old.cert)
