"""Tests that the trouble of a slow, frozen or dead node stays with its shards, and that the cluster reports and repairs it."""

import contextlib
import os
import signal
import socket
import threading
import time
import urllib.request

import pytest
import redis

from support.cluster import until
from support.doctor import report
from support.memcached import OpenCluster
from support.nodes import Cluster, cluster_command, connect

# A failover cannot begin within a test, so whatever is answered has not waited for one.
NO_FAILOVER = {"failure_timeout": 60000}


def followers(cluster):
    leader = cluster.raft_leader()
    return [port for port in cluster.servers if port != leader]


def node_status(cluster, port):
    return next(it for it in cluster.status()["nodes"] if it["address"] == f"127.0.0.1:{port}")


def total(client, name):
    return sum(lane[name] for lane in client.info("nodes").values())


def holders(cluster, client):
    """Returns a function that gives the main ports of a key's nodes, with its primary first."""
    main = {port: at for at, server in cluster.servers.items() for port in (at, *server.lane_ports)}
    slots = {}
    for first, last, *nodes in client.execute_command("CLUSTER", "SLOTS"):
        slots |= dict.fromkeys(range(first, last + 1), tuple(main[it[1]] for it in nodes))
    return lambda key: slots[redis.crc.key_slot(key)]


def keys_on(cluster, client, *ports):
    of = holders(cluster, client)
    return [key for key in (b"key:%d" % number for number in range(3000)) if of(key) == ports]


@contextlib.contextmanager
def throttled(cluster, port):
    """Lets a node run for a fifth of the time."""
    done = threading.Event()

    def throttle():
        while not done.wait(0.1):
            with cluster.frozen(port):
                time.sleep(0.4)

    thread = threading.Thread(target=throttle)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()


def ask_memcached(port, request):
    with socket.create_connection(("127.0.0.1", port), 20) as connection:
        connection.sendall(request + b"mn\r\n")
        return b"".join(iter(connection.makefile("rb").readline, b"MN\r\n"))


@pytest.mark.parametrize("fault", ["freeze", "kill"])
def test_reads_fall_back_and_writes_fail_without_waiting_for_a_failover(tmp_path, fault):
    settings = {"default_reads": "fallback", "reads_max_lag": 1, "http_port": "auto", "lanes": 2}
    with OpenCluster(tmp_path, **settings, **NO_FAILOVER) as cluster, contextlib.ExitStack() as stack:
        cluster.start_all()
        near, victim = followers(cluster)
        client, strict = connect(near, password=None), connect(near, password=None)
        keys = [
            key for key in (b"key:%d" % it for it in range(60)) if holders(cluster, client)(key)[0] == victim
        ]
        client.mset(dict.fromkeys(keys, "old"))
        assert client.wait(2, 0) == 2
        strict.execute_command("CLIENT READS primary")
        stack.enter_context(cluster.frozen(victim)) if fault == "freeze" else cluster.kill(victim)
        assert [client.get(key) for key in keys] == client.mget(keys) == [b"old"] * len(keys)
        client.config_set("primary-timeout", 0)
        assert client.pipeline().get(keys[0]).strlen(keys[0]).execute() == [b"old", 3]
        with pytest.raises(redis.ResponseError, match=r"^UNKNOWN|not served"):
            client.delete(keys[0])
        for refused in (
            lambda: strict.get(keys[1]),
            lambda: client.execute_command("WITH quorum GET", keys[1]),
        ):
            with pytest.raises(redis.ResponseError, match="not served"):
                refused()
        server = cluster.servers[near]
        assert ask_memcached(server.memcached_port, b"get %s\r\n" % b" ".join(keys)).count(b"old") == len(
            keys
        )
        assert b"old" in ask_memcached(server.memcached_port, b"get %s\r\n" % keys[1])
        with urllib.request.urlopen(
            f"http://127.0.0.1:{server.http_port}/cache/{keys[1].decode()}"
        ) as response:
            assert response.read() == b"old"
        assert total(client, "stale_reads") > 2 * len(keys)


def test_a_read_falls_back_after_its_long_reply_has_been_offered(tmp_path):
    with Cluster(tmp_path, default_reads="fallback", **NO_FAILOVER) as cluster:
        cluster.start_all()
        near, victim = followers(cluster)
        client, value = connect(near), b"v" * 1_000_000
        of = holders(cluster, client)
        key = next(key for key in (b"key:%d" % it for it in range(100)) if of(key)[0] == victim)
        client.set(key, value)
        assert client.wait(2, 0) == 2
        # The replies wait at their owner until the client reads them.
        client.connection.send_packed_command(client.connection.pack_commands([("GET", key)] * 60))
        assert client.connection.read_response() == value
        with cluster.frozen(victim):
            assert all(client.connection.read_response() == value for _ in range(59))
            assert holders(cluster, client)(key)[0] == victim


@pytest.mark.parametrize("layout", ["single", "spread"])
def test_a_node_that_wakes_drops_the_writes_of_clients_that_have_left(tmp_path, layout):
    with OpenCluster(tmp_path, layout=layout) as cluster:
        cluster.start_all()
        victim, other = sorted(followers(cluster), key=lambda it: it == cluster.primary_of_most_shards())
        keys, client = [f"key:{number}" for number in range(20)], connect(other, password=None)
        client.mset(dict.fromkeys([*keys, "deleted"], "new"))
        writers = [connect(victim, password=None) for _ in keys]
        # Half of them have used a key, which in `single` has relayed them.
        assert all(writer.exists(keys[0]) for writer in writers[::2])
        with cluster.frozen(victim):
            # A signal takes a moment to stop all threads.
            os.waitid(os.P_PID, cluster.servers[victim].process.pid, os.WSTOPPED)
            for writer, key in zip(writers, keys, strict=True):
                writer.connection.send_command("SET", key, "old")
                writer.connection.disconnect()
            with socket.create_connection(("127.0.0.1", cluster.servers[victim].memcached_port)) as deleter:
                deleter.sendall(b"delete deleted noreply\r\n")
            time.sleep(1.5)
        until(lambda: not client.exists("deleted"))
        cluster.wait_until_replicated(victim)
        assert client.mget(keys) == [b"new"] * len(keys)


@pytest.mark.parametrize("layout", ["single", "spread"])
def test_noreply_requests_outlast_their_connections_in_a_failover(tmp_path, layout):
    with OpenCluster(tmp_path, layout=layout) as cluster:
        cluster.start_all()
        victim = cluster.primary_of_most_shards() if layout == "single" else followers(cluster)[0]
        loses_lease = victim == cluster.raft_leader()
        port = next(server.memcached_port for at, server in cluster.servers.items() if at != victim)
        numbers = range(20)
        ask_memcached(port, b"".join(b"set old:%d 0 0 1\r\n1\r\n" % it for it in numbers))
        until(lambda: not any(it["lag-ms"] for it in cluster.status()["nodes"]))
        cluster.kill(victim)
        for number in numbers:
            for request in b"delete old:%d noreply\r\n", b"set new:%d 0 0 1 noreply\r\n1\r\n":
                with socket.create_connection(("127.0.0.1", port)) as connection:
                    connection.sendall(request % number)

        def count(prefix):
            return ask_memcached(port, b"".join(b"mg %s:%d\r\n" % (prefix, it) for it in numbers)).count(
                b"HD"
            )

        until(lambda: count(b"old") == 0 and (loses_lease or count(b"new") == len(numbers)))


@pytest.mark.long
def test_two_dead_nodes_cause_prompt_errors_and_their_shards_restart_empty(tmp_path):
    with Cluster(tmp_path, count=5, copies=2, lanes=1) as cluster:
        cluster.start_all()
        first, second, near, _ = followers(cluster)
        client = connect(near)
        (down, *_), (alone, missing, *_) = (
            keys_on(cluster, client, first, second),
            keys_on(cluster, client, near, first),
        )
        client.execute_command("WITH strong SET", alone, 1)
        cluster.kill(first, second)
        # The replica has then been silent for as long as a command would wait, and has not been replaced yet.
        until(lambda: total(client, "shards_unreached"))
        time.sleep(5.5)
        assert client.execute_command("INVALIDATE KEYS", missing) == 0
        with pytest.raises(redis.ResponseError, match=r"^NOREPLICAS"):
            client.execute_command("INVALIDATE KEYS", alone)

        def is_refused_without_a_wait():
            held_before = total(client, "held_too_long")
            client.connection.send_command("GET", down)
            watcher = connect(near)
            until(lambda: total(watcher, "held") or total(watcher, "held_too_long") > held_before)
            time.sleep(0.5)
            is_held = total(watcher, "held") > 0
            with pytest.raises(redis.ResponseError, match="not served"):
                client.connection.read_response()
            return not is_held

        until(is_refused_without_a_wait)
        assert all(it["load"] is None for it in cluster.status()["nodes"] if not it["lives"])
        for port in cluster.servers:
            connect(port).config_set("abandon-shards-after", 1)
        until(lambda: (it := cluster.status()["shards"])["whole"] == it["total"] and it["lost"] > 0)
        assert client.get(down) is None


def test_a_node_can_be_removed_as_soon_as_it_has_exited(tmp_path):
    with Cluster(tmp_path, count=4, lanes=1) as cluster:
        cluster.start_all()
        victim = followers(cluster)[0]
        cluster.stop(victim)
        done = cluster_command(next(iter(cluster.servers)), "remove", f"127.0.0.1:{victim}")
        assert done.returncode == 0, done.stderr


@pytest.mark.long
def test_a_slow_node_is_named_and_relieved(tmp_path):
    with Cluster(tmp_path, lanes=1) as cluster:
        cluster.start_all()
        near, slow = followers(cluster)
        cluster.servers[slow] = cluster.servers.pop(slow)  # The status is asked of the first node.
        client, keys = connect(near), cluster.keys_of(slow, 5)
        with throttled(cluster, slow):

            def after_a_write(is_so):
                return client.mset(dict.fromkeys(keys, 1)) and is_so(node_status(cluster, slow))

            until(lambda: after_a_write(lambda it: it["slow-ms"]))
            assert f"127.0.0.1:{slow} is slow" in cluster.page()
            findings = report("-p", near, "-a", cluster.settings["requirepass"])["findings"]
            assert any(f"127.0.0.1:{slow} is slow" in it["problem"] for it in findings)
            until(lambda: "alert slow" in cluster.servers[slow].logged())
            until(lambda: after_a_write(lambda it: it["relieved"] and it["leads"] == 0))
        assert [it["slow-ms"] for it in cluster.status()["nodes"]].count(None) >= 2
        for port in cluster.ports:
            connect(port).config_set("relieve-slow-nodes", "no")
        until(lambda: node_status(cluster, slow)["leads"] > 300)


@pytest.mark.long
def test_a_lagging_replica_delays_only_writes_and_keeps_their_order(tmp_path):
    with Cluster(tmp_path, count=4, copies=2, lanes=1, relieve_slow_nodes="no") as cluster:
        cluster.start_all()
        near, owner, slow = followers(cluster)
        writer, reader, watcher = connect(near), connect(near), connect(owner)
        lagging, other, *_ = keys_on(cluster, writer, owner, slow)
        healthy = keys_on(cluster, writer, owner, near)[0]
        count, passed = 0, 0
        with throttled(cluster, slow):

            def has_passed_a_held_write():
                nonlocal count, passed
                writer.connection.send_packed_command(
                    writer.connection.pack_commands([("INCR", lagging), ("GET", lagging)])
                )
                if total(watcher, "held"):
                    reader.get(other), reader.incr(healthy)
                    passed += total(watcher, "held") > 0
                count += 1
                assert [int(writer.connection.read_response()) for _ in range(2)] == [count, count]
                return passed >= 3

            until(has_passed_a_held_write)


@pytest.mark.long
def test_the_promotion_of_an_outdated_replica_is_reported(tmp_path):
    with Cluster(tmp_path, count=5, copies=2, lanes=1) as cluster:
        cluster.start_all()
        primary, replica, near, _ = followers(cluster)
        cluster.servers = {near: cluster.servers[near]} | cluster.servers
        client = connect(near)
        key = keys_on(cluster, client, primary, replica)[0]
        client.execute_command("WITH strong SET", key, "old")
        with cluster.frozen(replica):
            until(lambda: client.set(key, "new") and node_status(cluster, primary)["lagging-replicas"])
            assert node_status(cluster, primary)["lagging-replicas"] == [f"127.0.0.1:{replica}"]
            cluster.kill(primary)
        until(lambda: "gone back in time" in cluster.page())
        assert cluster.status()["shards"]["lost"] == client.info("cluster")["cluster_shards_lost"] > 0
        assert cluster_command(near, "clear-losses").returncode == 0
        assert cluster.status()["shards"]["lost"] == 0


@pytest.mark.long
@pytest.mark.parametrize("stalls", [0, 2])
def test_the_nodes_that_stay_have_all_votes_after_a_scale_down(tmp_path, stalls):
    with Cluster(tmp_path, count=6, layout="single", lanes=1, shutdown_timeout=30) as cluster:
        cluster.start_all()
        leader = cluster.raft_leader()
        staying = [port for port in cluster.ports if port != leader][:3]
        leaving = [port for port in cluster.ports if port not in staying]
        with cluster.frozen(*staying[:stalls]):
            for port in leaving:
                cluster.servers[port].process.send_signal(signal.SIGTERM)
            time.sleep(3 * stalls)
        for port in leaving:
            cluster.servers[port].process.wait(60)
            cluster.stop(port)
        until(lambda: cluster.status()["leader"] and all(node_status(cluster, it)["votes"] for it in staying))
        assert not any(node_status(cluster, it)["votes"] for it in leaving)
        assert connect(staying[0]).set("key", 1)
