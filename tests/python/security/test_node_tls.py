"""TLS between nodes: what the network sees, switching it on and off, and `tls-cluster`."""

import contextlib
import json
import subprocess

import pytest
import redis

from support.certificates import Authority
from support.cluster import PATIENCE_SECONDS, until
from support.nodes import PASSWORD, Cluster, cluster_command, connect
from support.recording import PROXY_HOST, recorded_cluster
from support.server import BINARY

HELLO_BYTES = 48
TLS_HANDSHAKE = b"\x16\x03"


def is_readable(cluster, streams, word):
    """Writes and reads keys and values with this word at each node, and says whether the network saw it."""
    values = {f"{word}:{number}": word.encode() * 3**number for number in range(10)}
    for port in cluster.ports:
        with connect(port) as client:
            client.execute_command("CLIENT", "CONSISTENCY", "quorum")
            client.client_setname(word)
            for key, value in values.items():
                client.set(key, value)
            assert client.mget(values) == list(values.values())
    return any(word.encode() in stream for stream in streams)


def set_at(port, name, value):
    with connect(port) as client:
        client.config_set(name, value)


@pytest.mark.parametrize("io", ["auto", pytest.param("epoll", marks=pytest.mark.long)])
def test_everything_after_the_hello_is_encrypted_by_default(tmp_path, io):
    with recorded_cluster(tmp_path, io=io) as (cluster, streams):
        port = cluster.ports[0]
        assert not is_readable(cluster, streams, "forwarded")
        with connect(port) as client:
            client.execute_command("CLASS", "SET", "in-the-raft-log", "prefix:")
        until(lambda: cluster_command(port, "layout", "single", "-h", PROXY_HOST).returncode == 0)
        status = cluster.wait_until_replicated(port)
        assert (status["requires-tls"], status["plain-nodes"]) == (True, [])
        assert not is_readable(cluster, streams, "relayed")
        for stream in streams:
            assert TLS_HANDSHAKE.startswith(stream[HELLO_BYTES : HELLO_BYTES + 2])
            assert b"in-the-raft-log" not in stream
        assert sum(map(len, streams)) > 1 << 20


@pytest.mark.long
def test_rolling_restarts_switch_tls_on_and_off(tmp_path):
    with recorded_cluster(tmp_path, node_tls="no") as (cluster, streams):
        assert is_readable(cluster, streams, "at-first")
        plain = {f"{PROXY_HOST}:{port}" for port in cluster.ports}
        for value in ["yes", "no"]:
            for port in cluster.ports:
                cluster.stop(port)
                cluster.start(port, node_tls=value)
                status = cluster.wait_until_replicated(port)
                plain ^= {f"{PROXY_HOST}:{port}"}
                assert (status["requires-tls"], set(status["plain-nodes"])) == (not plain, plain)
                assert ("are not encrypted" in cluster.page()) == bool(plain)
            assert is_readable(cluster, streams, f"node-tls-{value}") == (value == "no")
        with connect(port) as client:
            assert client.get("at-first:0") == b"at-first"


@pytest.mark.long
@pytest.mark.parametrize("layout", ["spread", "single"])
def test_plain_links_are_closed_once_tls_is_required(tmp_path, layout):
    with recorded_cluster(tmp_path, node_tls="no", layout=layout) as (cluster, streams):
        assert is_readable(cluster, streams, "before-tls")
        plain, clients = list(streams), [connect(port) for port in cluster.ports]
        for client in clients:
            client.get("a-relay-is-opened")
        for port in cluster.ports:
            set_at(port, "node-tls", "yes")
        until(lambda: cluster.logs().count("now requires TLS") == 3)
        cluster.wait_until_replicated(port)
        sent = sum(map(len, plain))
        for client in clients:
            with client, contextlib.suppress(redis.ConnectionError):
                client.get("after-tls")
        assert not is_readable(cluster, streams, "after-tls")
        cluster.wait_until_replicated(port)
        assert sum(map(len, plain)) == sent


def test_tls_cluster_admits_only_certificates_of_the_ca(tmp_path, authority, identity):
    other = Authority(tmp_path).issue()
    with Cluster(tmp_path, count=2, tls=identity) as cluster:
        first, second = cluster.ports
        cluster.start(first, tls_cluster="yes")
        for settings, own_line, line in [
            ({"tls": None}, "this node has none", "the peer has no certificate"),
            ({"tls": other, "tls_ca_cert_file": identity.ca}, "TLS failed", "TLS failed"),
        ]:
            cluster.start(second, **settings)
            until(lambda line=own_line: line in cluster.servers[second].logged())
            until(lambda line=line: line in cluster.servers[first].logged())
            assert "is in cluster" not in cluster.logs()
            cluster.kill(second)

        # A node shows its certificate even without tls-cluster, so the setting can change node by node.
        cluster.start(second, tls=authority.issue(hosts=["any.name"]), node_tls="no")
        url = f"rediss://:{PASSWORD}@localhost:{cluster.servers[first].tls_port}"
        command = [BINARY, "cluster", "status", f"--wait={PATIENCE_SECONDS}", "--json", "-u", url]
        status = json.loads(subprocess.check_output([*command, *identity.cli_arguments()]))
        assert len(status["nodes"]) == 2

        def error(*options, **keywords):
            return cluster_command(first, "status", *options, **keywords).stderr

        assert "pass --cacert, --cert and --key" in error()
        assert "TLS failed" in error("--tls", "--cacert", identity.ca)
        assert "expired" in error(*authority.issue(days=(-2, -1)).cli_arguments())
        assert "TLS failed" in error(*other.cli_arguments())
        assert "different password" in error(*identity.cli_arguments(), password="wrong")
        set_at(first, "tls-ca-cert-file", other.ca)
        assert "TLS failed" in error(*identity.cli_arguments())
        set_at(first, "tls-cluster", "no")
        assert error() == ""


def test_the_log_warns_of_other_users_and_of_a_restricted_user_with_the_node_password(tmp_path):
    aclfile = tmp_path / "users.acl"
    admin = f"user default on >{PASSWORD} ~* &* +@all\n"
    aclfile.write_text(f"{admin}user app on >{PASSWORD} ~app:* +get\n")
    with Cluster(tmp_path, count=1, aclfile=aclfile, cluster_password=PASSWORD) as cluster:
        [port] = cluster.ports
        cluster.start(port)
        cluster_command(port, "found")
        until(lambda: "the restricted user app has the password of the node port" in cluster.logs())
        until((tmp_path / f"cluster-{port}" / "has-users").exists)
        cluster.kill(port)
        aclfile.write_text(f"{admin}user app off\n")
        cluster.start(port)
        until(lambda: "users that differ from the cluster's (app)" in cluster.logs())
