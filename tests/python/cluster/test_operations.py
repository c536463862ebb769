"""Tests what operators and their programs see while nodes die, return, and change their settings."""

import contextlib
import functools
import json
import os
import pathlib
import re
import signal
import subprocess
import time

import pytest
import redis

from support.cluster import PATIENCE_SECONDS, free_port, until
from support.nodes import PASSWORD, Cluster, cluster_command, connect
from support.proxy import Proxy
from support.server import BINARY, Server
from support.web import Web, bearer


@pytest.fixture
def cluster(tmp_path):
    with Cluster(tmp_path) as cluster:
        cluster.start_all()
        yield cluster


def total(client, field):
    """The sum over all lanes of a field of INFO nodes."""
    return sum(lane[field] for lane in client.info("nodes").values())


def test_a_blocked_client_goes_on_waiting_at_the_new_primary(cluster):
    front, lost, other = cluster.ports
    queues = cluster.keys_of(lost, 10)
    workers = [connect(front).connection for _ in queues]
    for worker, queue in zip(workers, queues, strict=True):
        worker.send_command("BRPOP", queue, 0)
    with connect(lost) as client:
        until(lambda: total(client, "requests_received") >= len(queues))
    cluster.kill(lost)
    until(lambda: cluster.page().startswith("DEGRADED"))
    with connect(other) as producer:
        for worker, queue in zip(workers, queues, strict=True):
            producer.lpush(queue, "job")
            assert worker.read_response() == [queue, b"job"]


def test_wait_confirms_no_write_whose_primary_failed_before_it(cluster):
    front, lost, _ = cluster.ports
    (key,) = cluster.keys_of(lost, 1)
    unconfirmed, confirmed = connect(front), connect(front)
    confirmed.set(key, 1)
    assert confirmed.wait(2, 0) == 2
    unconfirmed.set(key, 2)
    cluster.kill(lost)
    until(lambda: cluster.page().startswith("DEGRADED"))
    until(lambda: confirmed.get(key))
    assert [unconfirmed.wait(1, 0), unconfirmed.wait(1, 0)] == [0, 0]
    for client in unconfirmed, confirmed:
        client.set(key, 3)
        assert client.wait(1, 0) == 1


def test_wait_ends_while_a_primary_hangs(tmp_path):
    # With this timeout the link to the primary outlasts the test.
    with Cluster(tmp_path, failure_timeout=20_000, lanes=1) as cluster:
        cluster.start_all()
        front, paused, _ = cluster.ports
        client, other = connect(front), connect(front)
        until(lambda: "the cluster now uses failure-timeout 20000" in cluster.logs())
        (key,) = cluster.keys_of(paused, 1)
        client.set(key, 1)
        client_id, links_lost = client.client_id(), total(other, "links_lost")
        process = cluster.servers[paused].process
        process.send_signal(signal.SIGSTOP)
        os.waitpid(process.pid, os.WUNTRACED)
        assert client.wait(1, 10) == 0
        assert total(other, "links_lost") == links_lost
        client.connection.send_command("WAIT", 1, 0)
        until(lambda: other.client_unblock(client_id))
        assert client.connection.read_response() == 0
        assert total(other, "links_lost") == links_lost
        # The late answers to the first two commands must not count for the third.
        client.connection.send_command("WAIT", 2, 0)
        process.send_signal(signal.SIGCONT)
        assert client.connection.read_response() == 2


def test_a_message_of_a_script_reaches_subscribers_on_all_nodes(cluster):
    subscribers = [connect(port).pubsub() for port in cluster.ports]
    for subscriber in subscribers:
        subscriber.subscribe("news")
        assert subscriber.get_message(timeout=PATIENCE_SECONDS)["type"] == "subscribe"
    with connect(cluster.ports[0]) as client:
        for port in cluster.ports:
            (key,) = cluster.keys_of(port, 1)
            client.eval("redis.call('publish', 'news', ARGV[1])", 1, key, port)
            for subscriber in subscribers:
                assert subscriber.get_message(timeout=PATIENCE_SECONDS)["data"] == b"%d" % port


def test_a_held_write_does_not_run_after_its_client_has_gone(tmp_path):
    # With this timeout the clients below are gone long before the failover.
    with Cluster(tmp_path, failure_timeout=10_000, lanes=1) as cluster:
        cluster.start_all()
        front, lost, _ = cluster.ports
        (key,) = cluster.keys_of(lost, 1)
        client = connect(front)
        client.execute_command("WITH", "strong", "SET", key, 0)
        cluster.kill(lost)
        until(lambda: total(client, "shards_unreached") > 0)
        for _ in range(3):
            impatient = connect(front)
            impatient.connection.send_command("INCR", key)
            until(lambda: total(client, "held") == 1)
            impatient.connection.disconnect()
            until(lambda: total(client, "held") == 0)
        until(lambda: total(client, "shards_unreached") == 0)
        assert client.incr(key) == 1


def test_commands_wait_longer_for_a_failover_under_a_longer_failure_timeout(tmp_path):
    with Cluster(tmp_path, failure_timeout=10_000, lanes=1) as cluster:
        cluster.start_all()
        front, lost, _ = cluster.ports
        (key,) = cluster.keys_of(lost, 1)
        client = connect(front)
        client.execute_command("WITH", "strong", "SET", key, 0)
        cluster.kill(lost)
        until(lambda: total(client, "shards_unreached") > 0)
        assert client.incr(key) == 1


def test_status_log_and_metrics_follow_nodes_that_die_and_return(cluster):
    first, second, third = cluster.ports
    assert cluster.page().startswith("OK: ")
    until(lambda: "every shard is on 3 nodes" in cluster.logs())
    # The node that bootstraps the cluster does not join it.
    logs = cluster.logs()
    assert sum(f"127.0.0.1:{port} has joined the cluster" in logs for port in cluster.ports) >= 2

    cluster.kill(third)
    until(lambda: cluster.page().startswith("DEGRADED: "))
    with connect(first) as client:
        until(lambda: client.info("cluster")["cluster_nodes_missing"] == 1)
        assert client.info("cluster")["cluster_links_broken"] == 0
    until(lambda: cluster.status()["shards"]["moving"] == 0)
    assert "stopping it now" not in cluster.page()

    cluster.kill(second)
    until(lambda: cluster.page().startswith("DOWN: "))

    cluster.kill(first)
    cluster.start_all()
    assert cluster.page().startswith("OK: ")
    assert "shards start empty because none of their replicas is left" in cluster.logs()


def test_a_node_that_ends_with_the_last_replica_of_keys_exits_with_an_error(tmp_path):
    with Cluster(tmp_path, shutdown_timeout=1) as cluster:
        cluster.start_all()
        with connect(cluster.ports[0]) as client:
            client.execute_command("WITH", "strong", "SET", "key", "value")
        cluster.kill(*cluster.ports[1:])
        last = cluster.servers[cluster.ports[0]]
        last.process.terminate()
        assert last.process.wait(PATIENCE_SECONDS) == 1
        assert "replica" in last.logged().splitlines()[-1]
        last.expected_code = 1
        cluster.stop(cluster.ports[0])


@pytest.mark.long
def test_a_setting_that_is_changed_without_a_majority_reaches_the_cluster_later(tmp_path):
    with Cluster(tmp_path, lanes=1) as cluster:
        cluster.start_all()
        first, *others = cluster.ports
        cluster.kill(*others)
        wanted = {"failure-timeout": "3000", "forget-after": "700"}
        with connect(first) as client:
            # The first change outlasts the lease, so the second one finds none.
            for name, value in wanted.items():
                assert client.config_set(name, value)
            assert client.config_get(*wanted) == wanted
        for port in others:
            cluster.start(port)
        with connect(others[0]) as client:
            until(lambda: client.config_get(*wanted) == wanted)


def test_a_dead_node_is_forgotten_and_starts_anew_when_it_returns(tmp_path):
    with Cluster(tmp_path, 4, lanes=1) as cluster:
        cluster.start_all()
        away = cluster.ports[3]
        with connect(cluster.ports[0]) as client, connect(cluster.ports[1]) as other:
            client.mset({f"key:{number}": number for number in range(200)})
            client.config_set("forget-after", 1)
            until(lambda: other.config_get("forget-after") == {"forget-after": "1"})
            cluster.kill(away)
            until(lambda: f"127.0.0.1:{away} was removed from the cluster" in cluster.logs())
            cluster.wait_until_replicated(cluster.ports[0])
            client.config_set("forget-after", 0)
        cluster.start(away)
        after = cluster.wait_until_replicated(away)
        serving = [node for node in after["nodes"] if node["standing"] == "serves"]
        assert len(serving) == 4
        assert all(node["copies"] > 0 for node in serving)
        with connect(away) as client:
            assert client.dbsize() == 200


def test_a_pause_shorter_than_failure_timeout_causes_no_failover(tmp_path):
    with Cluster(tmp_path, failure_timeout=20_000, lanes=1) as cluster:
        status = cluster.start_all()
        until(lambda: "the cluster now uses failure-timeout 20000" in cluster.logs())
        follower = next(node for node in status["nodes"] if node["node"] != status["leader"])
        port = int(follower["address"].split(":")[1])
        (key,) = cluster.keys_of(port, 1)
        process = cluster.servers[port].process
        process.send_signal(signal.SIGSTOP)
        time.sleep(6)
        process.send_signal(signal.SIGCONT)
        with connect(port) as client:
            assert client.set(key, 1)
        assert "primaries fail over" not in cluster.logs()
        assert "has stopped serving" not in cluster.logs()


def test_a_raft_leader_that_stops_steps_down_once(cluster):
    server = cluster.servers[cluster.raft_leader()]
    server.process.terminate()
    server.process.wait(PATIENCE_SECONDS)
    terms = re.findall(r"is now the Raft leader, in term (\d+)", server.logged())
    # It resumes once if the others are too slow to elect its successor.
    assert terms.count(terms[-1]) <= 2
    cluster.stop(server.port)


def test_a_raft_leader_that_was_frozen_does_not_call_its_old_view_settled(cluster):
    status = cluster.status()
    (leader,) = (node for node in status["nodes"] if node["node"] == status["leader"])
    frozen = cluster.servers[int(leader["address"].split(":")[1])]
    other = next(server for server in cluster.servers.values() if server is not frozen)
    webs = [Web(frozen, bearer(PASSWORD)) for _ in range(8)]
    for web in webs:
        assert web.json("GET /api/v1/cluster")["leader"] == leader["node"]
    frozen.process.send_signal(signal.SIGSTOP)
    try:
        until(lambda: "primaries fail over" in cluster.logs())
        version = Web(other, bearer(PASSWORD)).json("GET /api/v1/cluster")["version"]
        for web in webs:
            web.connection.request("GET", "/api/v1/cluster", headers=web.headers)
    finally:
        frozen.process.send_signal(signal.SIGCONT)
    for web in webs:
        told = json.load(web.connection.getresponse())
        assert told["version"] >= version or not told["is-settled"]


def accepts(port, password):
    return cluster_command(port, "status", password=password).returncode == 0


def test_the_node_port_follows_requirepass_at_once(cluster):
    for port in cluster.ports:
        with connect(port) as client:
            client.config_set("requirepass", "new")
        assert (accepts(port, "new"), accepts(port, PASSWORD)) == (True, False)
    with connect(cluster.ports[0], "new") as client:
        client.mset({f"key:{number}": number for number in range(200)})
    cluster.stop(cluster.ports[2])
    cluster.start(cluster.ports[2], requirepass="new")
    cluster.wait_until_replicated(cluster.ports[2], password="new")
    with connect(cluster.ports[2], "new") as client:
        assert len(set(client.scan_iter(count=7))) == 200


def test_rolling_restarts_change_the_password_and_lose_no_key(tmp_path):
    with Cluster(tmp_path, lanes=1) as cluster:
        cluster.start_all()
        with connect(cluster.ports[0]) as client:
            client.mset({f"key:{number}": number for number in range(200)})
        for settings in [{"cluster_password": f"{PASSWORD} new"}, {"requirepass": "new"}]:
            for port in cluster.ports:
                cluster.stop(port)
                cluster.start(port, **settings)
                cluster.wait_until_replicated(port, password="new")
        for port in cluster.ports:
            assert not accepts(port, PASSWORD)
            with connect(port, "new") as client:
                assert len(set(client.scan_iter(count=7))) == 200


def has_socket(pid, port):
    """Whether a process has a TCP socket with this local port."""
    # Reading /proc/net/tcp takes far longer, because it lists the closed connections of all tests.
    listing = subprocess.check_output(["ss", "-tne", "state", "established", f"sport = :{port}"], text=True)
    names = {f"socket:[{word[4:]}]" for word in listing.split() if word.startswith("ino:")}
    for file in pathlib.Path(f"/proc/{pid}/fd").iterdir():
        with contextlib.suppress(OSError):
            if str(file.readlink()) in names:
                return True
    return False


class Relay(Proxy):
    """Stands between a node's node port and its callers, and cuts off the process `refused`."""

    refused = None

    def inspector(self, caller_port):
        is_refused = functools.cache(lambda pid: pid is not None and has_socket(pid, caller_port))

        def inspect(_):
            if is_refused(self.refused):
                raise ConnectionAbortedError

        return inspect


def test_a_broken_link_is_named_and_every_ready_node_serves_every_key(tmp_path):
    port = free_port()
    # Each node listens on its own address and is reached at that of its relay.
    announced = {f"127.0.1.{number}": f"127.0.2.{number}" for number in (1, 2, 3)}

    def status(*words):
        return cluster_command(port, "status", "-h", "127.0.1.1", *words).stdout

    def is_ready(host):
        command = [BINARY, "ping", "--ready", "--bind", host, "--port", str(port), "--requirepass", PASSWORD]
        return subprocess.run(command, capture_output=True).returncode == 0

    def serves_every_key(host):
        with connect(port, host=host) as client, contextlib.suppress(redis.ResponseError):
            return all(client.set(f"key:{number}", number) for number in range(100))
        return False

    with contextlib.ExitStack() as stack:
        relays, servers = {}, {}
        for host, name in announced.items():
            relays[host] = stack.enter_context(Relay([(host, port + 10000)], host=name, port=port + 10000))
            (tmp_path / host).mkdir()
            settings = {"join": ",".join(announced.values()), "dir": tmp_path / host, "shutdown_timeout": 0}
            server = Server(port=port, bind=host, announce_host=name, requirepass=PASSWORD, **settings)
            servers[host] = stack.enter_context(server)
            server.expected_code = -signal.SIGKILL
            stack.callback(server.process.kill)
        whole = json.loads(status(f"--wait={PATIENCE_SECONDS}", "--json"))
        followers = [node["address"] for node in whole["nodes"] if node["node"] != whole["leader"]]
        one, other = (host for host, name in announced.items() if f"{name}:{port}" in followers)
        relays[one].refused, relays[other].refused = servers[other].process.pid, servers[one].process.pid

        # The link is not blamed while either node is late with its lease, so each status is awaited.
        until(lambda: (page := status()).startswith("DEGRADED: ") and "cannot reach each other" in page)
        until(lambda: list(map(sorted, json.loads(status("--json"))["broken-links"])) == [sorted(followers)])
        until(lambda: any("is broken, although both nodes run" in it.logged() for it in servers.values()))
        until(lambda: all(is_ready(host) and serves_every_key(host) for host in announced))
        with connect(port, host=one) as client:
            until(lambda: client.info("cluster")["cluster_links_broken"] == 1)
            until(lambda: client.info("alerts").get("alert_links", {}).get("state", "ok") != "ok")

            relays[one].refused = relays[other].refused = None
            assert status(f"--wait={PATIENCE_SECONDS}").startswith("OK: ")
            until(lambda: client.info("cluster")["cluster_links_broken"] == 0)

        (leader,) = set(announced) - {one, other}
        relays[one].refused, relays[leader].refused = servers[leader].process.pid, servers[one].process.pid

        def names_link(host):
            lines = cluster_command(port, "status", "-h", host).stdout.splitlines()
            return any(
                all(it in line for it in ("is broken", announced[one], announced[leader])) for line in lines
            )

        # A busy machine may have elected another leader.
        until(lambda: names_link(one) or names_link(leader))


def lose_majority(cluster):
    """Leaves two of five voters, of which one has restarted. Returns the survivor's port and the restarted node's."""
    survivor, restarted, *lost = cluster.ports
    until(lambda: all(node["votes"] for node in cluster.status()["nodes"]))
    cluster.kill(restarted, *lost)
    cluster.start(restarted)
    for port in survivor, restarted:
        until(
            lambda port=port: json.loads(cluster_command(port, "status", "--json").stdout)["leader"] is None
        )
    return survivor, restarted


def take_over(port):
    """Repeats the command while a former Raft leader has not noticed that it has no majority."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    while "needs no takeover" in (done := cluster_command(port, "takeover")).stderr:
        assert time.monotonic() < deadline
    return done


def test_a_restarted_node_leaves_the_takeover_to_a_survivor_with_keys(tmp_path):
    with Cluster(tmp_path, count=5, lanes=1) as cluster:
        cluster.start_all()
        (key,) = cluster.keys_of(cluster.ports[0], 1)
        connect(cluster.ports[0]).execute_command("WITH", "strong", "SET", key, "kept")
        survivor, restarted = lose_majority(cluster)
        refused = take_over(restarted)
        assert refused.returncode == 1 and f"run it at 127.0.0.1:{survivor}," in refused.stderr
        assert take_over(survivor).returncode == 0

        def is_kept():
            with contextlib.suppress(redis.ResponseError), connect(survivor) as client:
                return client.get(key) == b"kept"

        until(is_kept)


def test_a_restarted_node_takes_over_if_no_survivor_has_keys(tmp_path):
    with Cluster(tmp_path, count=5, lanes=1) as cluster:
        cluster.start_all()
        _, restarted = lose_majority(cluster)
        done = take_over(restarted)
        assert done.returncode == 0, done.stderr
