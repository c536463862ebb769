"""Tests that a cluster tells operators and subscribers what has happened, and nothing that it has not checked."""

import time

import pytest
import redis

from support.cluster import until
from support.doctor import ringlane
from support.nodes import PASSWORD, Cluster, cluster_command, connect


@pytest.mark.long
@pytest.mark.parametrize("layout", ["single", "spread"])
def test_the_lag_of_a_frozen_replica_is_shown_and_stalls_nobody(tmp_path, layout):
    with Cluster(tmp_path, layout=layout, copies=2, failure_timeout=30000) as cluster:
        nodes = cluster.start_all()["nodes"]
        primary = cluster.primary_of_most_shards()
        others = [it for it in cluster.ports if it != primary]
        client, keys = connect(primary), cluster.keys_of(primary, 20)
        assert not any(it["lag-ms"] for it in nodes)
        with cluster.frozen(*others):
            began = time.monotonic()

            def is_shown():
                assert client.mset(dict.fromkeys(keys, 1))
                return "ms behind" in cluster_command(primary, "status").stdout

            until(is_shown)
            assert 1000 < client.info("replication")["lag_ms"] < 1000 * (time.monotonic() - began) + 100
            # This comes last, because the node may have lost its majority by then.
            until(lambda: "alert lag" in cluster.logs())
        until(lambda: client.info("replication")["lag_ms"] == 0 and cluster.status()["health"] == "OK")


@pytest.mark.long
def test_a_new_raft_leader_calls_no_running_node_down(tmp_path):
    with Cluster(tmp_path) as cluster:
        cluster.start_all()
        for _ in range(3):
            leader = cluster.raft_leader()
            cluster.kill(leader)

            def is_judged(leader=leader):
                down = [it["address"] for it in cluster.status()["nodes"] if it["lives"] is False]
                assert set(down) <= {f"127.0.0.1:{leader}"}
                return down

            until(is_judged)
            cluster.start(leader)
            cluster.wait_until_replicated(leader)


@pytest.mark.long
def test_a_subscriber_that_has_missed_messages_is_disconnected(tmp_path):
    with Cluster(tmp_path) as cluster:
        cluster.start_all()
        near, far = (it for it in cluster.ports if it != cluster.raft_leader())
        publisher, stays, misses = map(connect, (near, near, far))
        for subscriber in stays, misses:
            subscriber.execute_command("HELLO 2")
            subscriber.execute_command("SUBSCRIBE news")
        with cluster.frozen(far):
            for number in range(400):
                publisher.publish("news", number)
                time.sleep(0.01)
        with pytest.raises(redis.ConnectionError):
            for number in range(400):
                assert int(misses.connection.read_response()[2]) == number
        assert [int(stays.connection.read_response()[2]) for _ in range(400)] == list(range(400))


def test_a_password_that_is_not_in_force_is_reported_and_applied_on_request(tmp_path):
    with Cluster(tmp_path, cluster_password=PASSWORD) as cluster:
        cluster.start_all()
        port = cluster.ports[0]
        connect(port).execute_command("ACL SETUSER default resetpass >other")

        def is_reported():
            return "--change-password" in cluster.page()

        def apply(*flags):
            words = ["cluster", "apply", "-p", port, "-a", "other", *flags]
            done = ringlane(*words, RINGLANE_REQUIREPASS=PASSWORD, RINGLANE_COPIES="3")
            assert done.returncode == 0 and PASSWORD not in done.stdout, done.stderr
            return done.stdout

        until(is_reported)
        assert "only with --change-password" in apply()
        assert "change requirepass" in apply("--change-password", "--dry-run")
        apply("--change-password")
        for it in cluster.ports:
            assert connect(it).ping()
            with pytest.raises(redis.AuthenticationError):
                connect(it, "other")
        until(lambda: not is_reported())
        connect(port).execute_command("ACL SETUSER default >other")
        apply("--change-password")
        with pytest.raises(redis.AuthenticationError):
            connect(port, "other")
