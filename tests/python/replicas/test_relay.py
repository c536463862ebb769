"""Tests how the nodes of the layout `single` relay connections, hold commands back and close connections."""

import json
import os
import socket
import urllib.request

import pytest
import redis

from support.cluster import PATIENCE_SECONDS, until
from support.nodes import PASSWORD, Cluster, cluster_command, connect
from support.single import Raw, frozen, roles, single


def http(server, path):
    request = urllib.request.Request(server.url + path, headers={"Authorization": f"Bearer {PASSWORD}"})
    with urllib.request.urlopen(request, timeout=PATIENCE_SECONDS) as response:
        return response.read().decode()


def metric(server, name):
    lines = (line.split() for line in http(server, "/metrics").splitlines() if line)
    return sum(int(words[-1]) for words in lines if words[0].split("{")[0] == f"ringlane_node_{name}")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with single(tmp_path_factory.mktemp("nodes"), failure_timeout=2000) as cluster:
        yield cluster


def test_a_burst_of_connections_is_relayed_and_counted(cluster):
    _, replica, _ = roles(cluster)
    clients = [Raw(replica) for _ in range(400)]
    for client in clients:
        client.send(b"INCR burst\r\n")
    assert sorted(int(client.file.readline()[1:]) for client in clients) == list(range(1, 401))
    assert metric(cluster.servers[replica], "relayed_connections") >= 400
    for client in clients:
        client.close()
    until(lambda: metric(cluster.servers[replica], "relayed_connections") == 0)


def test_the_primary_counts_all_shards_as_served(cluster):
    def counts(name):
        return sorted(metric(server, name) for server in cluster.servers.values())

    until(lambda: (counts("shards_led"), counts("shards_resting")) == ([0, 0, 1024], [0, 0, 0]))


def test_the_session_moves_with_the_first_command_on_keys(cluster):
    primary, replica, _ = roles(cluster)
    with connect(replica, db=3, protocol=3, client_name="moved") as client:
        client.execute_command("CLIENT", "CONSISTENCY", "strong")
        client.slowlog_get()
        assert (client.info()["tcp_port"], client.info()["role"]) == (replica, "master")
        client.set("session", 1)
        assert client.info()["tcp_port"] == primary
        info, address = client.client_info(), "{}:{}".format(*client.connection._sock.getsockname())
        assert (info["name"], info["db"], int(info["resp"]), info["addr"]) == ("moved", 3, 3, address)
        assert client.execute_command("CLIENT", "CONSISTENCY") == b"strong"
        with pytest.raises(redis.ResponseError, match="relayed to the primary"):
            client.shutdown()


@pytest.mark.parametrize("length", [1, 20_000, 70_000, 9_000_000])
def test_a_half_closed_pipeline_is_answered_in_order(cluster, length):
    value = b"$%d\r\n%s\r\n" % (length, os.urandom(length))
    commands = b"PING\r\n*3\r\n$3\r\nSET\r\n$1\r\nv\r\n" + value + b"GET v\r\nDEL v\r\n" + b"PING\r\n" * 9000
    client = Raw(roles(cluster)[1], commands)
    client.socket.shutdown(socket.SHUT_WR)
    assert client.file.read() == b"+PONG\r\n+OK\r\n" + value + b":1\r\n" + b"+PONG\r\n" * 9000


def test_a_replica_buffers_little_for_a_client_that_does_not_read(cluster):
    primary, replica, _ = roles(cluster)
    with connect(primary) as direct:
        direct.set("large", bytes(1_000_000))
        client = Raw(replica, b"CLIENT SETNAME slow\r\n" + b"GET large\r\n" * 40).expect(b"+OK\r\n")
    with connect(cluster.servers[replica].lane_ports[0]) as local:

        def buffered():
            return next(int(it["omem"]) for it in local.client_list() if it["name"] == "slow")

        until(buffered)
        for _ in range(40):
            assert buffered() < 4_000_000
            client.expect(b"$1000000\r\n" + bytes(1_000_000) + b"\r\n")


def test_maxclients_of_the_primary_applies(cluster):
    primary, replica, _ = roles(cluster)
    with connect(primary) as direct:
        direct.config_set("maxclients", 1)
        reply = Raw(replica, b"GET a\r\n").file.read()
        direct.config_set("maxclients", 900)
    assert reply == b"-ERR max number of clients reached\r\n"


def test_lane_ports_of_a_replica_redirect(cluster):
    primary, replica, _ = roles(cluster)
    client = Raw(cluster.servers[replica].lane_ports[0], b"SET a 1\r\nSET b 1\r\nFLUSHALL\r\n")
    for _ in range(3):
        line = client.file.readline()
        assert line.startswith(b"-MOVED") and int(line.split(b":")[1]) in cluster.servers[primary].lane_ports


def test_http_serves_keys_and_still_reports_on_its_own_node(cluster):
    for number, (port, server) in enumerate(cluster.servers.items(), 1):
        assert json.loads(http(server, "/incr/http")) == {"result": number}
        assert f"tcp_port:{port}" in http(server, "/info/server")


def test_keyspace_events_are_set_on_all_nodes(cluster):
    def flags(port):
        with connect(port) as client:
            return client.config_get("notify-keyspace-events")["notify-keyspace-events"]

    _, replica, other = roles(cluster)
    Raw(replica, b"CONFIG SET notify-keyspace-events Ex\r\n").expect(b"+OK\r\n")
    assert [flags(port) for port in cluster.ports] == ["xE"] * 3
    Raw(replica, b"MULTI\r\nCONFIG SET notify-keyspace-events Eg\r\nEXEC\r\n").expect(
        b"+OK\r\n+QUEUED\r\n*1\r\n+OK\r\n"
    )
    cluster.kill(other)
    cluster.start(other)
    until(lambda: flags(other) == "gE")
    cluster.wait_until_replicated(other)


def users_of_the_primary(port):
    return [
        Raw(port, b"GET none\r\n").expect(b"$-1\r\n"),
        Raw(port, b"GET none\r\nBLPOP none 0\r\n").expect(b"$-1\r\n"),
        Raw(port, b"SUBSCRIBE c\r\n").expect(b"*3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:1\r\n"),
        Raw(port, b"CLIENT TRACKING on\r\n").expect(b"+OK\r\n"),
    ]


def test_a_failover_closes_the_connections_that_used_the_primary(cluster):
    primary, *replicas = roles(cluster)
    direct, unused = users_of_the_primary(primary), [Raw(port) for port in cluster.ports]
    relayed = [client for port in replicas for client in users_of_the_primary(port)]
    with frozen(cluster, primary):
        assert [client.file.read() for client in relayed] == [b""] * 8
    assert [client.file.read() for client in direct] == [b""] * 4
    cluster.wait_until_replicated(primary)
    for client in unused:
        client.send(b"GET none\r\n")
        client.expect(b"$-1\r\n")


def test_no_command_runs_without_a_lease(cluster):
    primary, *replicas = roles(cluster)
    server, admin = (
        cluster.servers[primary],
        Raw(primary, b"CLIENT PAUSE 600000 WRITE\r\n").expect(b"+OK\r\n"),
    )
    paused = Raw(primary, b"SET unleased paused\r\n")
    with frozen(cluster, *replicas):
        until(lambda: metric(server, "may_write") == 0)
        admin.send(b"CLIENT UNPAUSE\r\n")
        admin.expect(b"+OK\r\n")
        waiting = Raw(primary, b"MULTI\r\n" + b"SET unleased waiting\r\n" * 200 + b"EXEC\r\n")
        codes = [waiting.file.readline().split()[0] for _ in range(202)]
        assert codes == [b"+OK", *[b"-CLUSTERDOWN"] * 200, b"-EXECABORT"]
        assert b"+OK" not in paused.file.read()
        gone = Raw(primary, b"SET unleased gone\r\n")
        gone.socket.shutdown(socket.SHUT_WR)
        assert gone.file.read() == b""
    cluster.wait_until_replicated(primary)
    Raw(primary, b"GET unleased\r\n").expect(b"$-1\r\n")


def test_spread_names_the_way_out_and_subscribers_leave_new_replicas(cluster):
    def change(layout):
        until(lambda: cluster_command(port, "layout", layout).returncode == 0)
        cluster.wait_until_replicated(port)

    port = roles(cluster)[1]
    relayed = Raw(port, b"FLUSHALL\r\n").expect(b"+OK\r\n")
    change("spread")
    assert relayed.file.read() == b""
    client = Raw(port, b"SINTER a b\r\nSELECT 1\r\nSORT a BY w*\r\nMULTI\r\nDBSIZE\r\n")
    for code in [b"-CROSSSLOT", b"-ERR", b"-CROSSSLOT", b"+OK", b"-ERR"]:
        line = client.file.readline()
        assert line.startswith(code) and (code == b"+OK" or b"ringlane cluster layout single" in line)
    until(lambda: cluster.logs().count("The layout spread has refused") == 1)
    subscribers = {port: Raw(port, b"SUBSCRIBE c\r\n").expect(b"*3") for port in cluster.ports}
    change("single")
    for replica in roles(cluster)[1:]:
        assert subscribers[replica].file.read().endswith(b":1\r\n")


def test_select_waits_until_the_layout_is_known(tmp_path):
    with Cluster(tmp_path, layout="single") as cluster:
        cluster.start(cluster.ports[0])
        client = Raw(cluster.ports[0], b"SELECT 1\r\n")
        for port in cluster.ports[1:]:
            cluster.start(port)
        while (reply := client.file.readline()).startswith(b"-CLUSTERDOWN"):
            client.send(b"SELECT 1\r\n")
        assert reply == b"+OK\r\n"
