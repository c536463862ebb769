"""Tests WAIT and WAITAOF through handovers and failovers, with the commands that Redisson sends for a lock."""

import os
import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from support.cluster import until
from support.nodes import Cluster, cluster_command, connect

# With `appendfsync no`, a journal is synced every 30 seconds unless a client asks for it.
JOURNAL = {"appendonly": "yes", "appendfsync": "no"}
# Redisson waits for one second, but no test may depend on speed.
TIMEOUT_MS = 20_000
LOCK = "redis.call('hincrby', KEYS[1], ARGV[2], 1); redis.call('pexpire', KEYS[1], ARGV[1])"


class Locker:
    """Redisson probes both commands, and asks for as many replicas as INFO names until it gets another count."""

    def __init__(self, port, with_journals):
        self.client, self.with_journals, self.replicas = connect(port), with_journals, None
        self.client.wait(0, 0)
        self.client.waitaof(0, 0, 0)

    def lock(self, key, timeout_ms=TIMEOUT_MS):
        """Returns the number of replicas. The lock fails if that is 0."""
        if self.replicas is None:
            self.replicas = self.client.info("all")["connected_slaves"]
        wait = ("WAITAOF", 1) if self.with_journals else ("WAIT",)
        connection = self.client.connection
        commands = [("EVAL", LOCK, 1, key, 30_000, "holder"), (*wait, self.replicas, timeout_ms)]
        connection.send_packed_command(connection.pack_commands(commands))
        assert connection.read_response() is None
        count = connection.read_response()
        if self.with_journals:
            local, count = count
            assert local == 1
        if count != self.replicas:
            self.replicas = None
        return count


def start(cluster):
    cluster.start_all()
    return cluster.ports


def restart(cluster, port):
    cluster.stop(port)
    cluster.start(port)
    for each in cluster.ports:
        cluster.wait_until_replicated(each)


def write_everywhere(client):
    client.mset({f"old:{number}": 1 for number in range(200)})


def test_writes_count_through_handovers_and_a_change_of_the_layout(tmp_path):
    with Cluster(tmp_path, lanes=1, **JOURNAL) as cluster, ThreadPoolExecutor() as pool:
        front, moving, _ = start(cluster)
        keys = cluster.keys_of(moving, 20)
        pooled = [Locker(front, with_journals) for with_journals in (False, True)]
        idle, waiting, other = connect(front), connect(front), connect(front)
        for client in idle, waiting, *(locker.client for locker in pooled):
            write_everywhere(client)
        waiting_id = waiting.client_id()
        waiting.connection.send_command("WAIT", 3, 0)
        is_done = threading.Event()

        def lock_all_the_time(locker):
            # One replica is there throughout, so that no lock has to wait for its timeout.
            while not is_done.is_set():
                for key in keys:
                    locker.replicas = 1
                    assert locker.lock(key) > 0

        busy = [pool.submit(lock_all_the_time, Locker(front, it)) for it in (False, True)]
        try:
            restart(cluster, moving)
        finally:
            is_done.set()
        for future in busy:
            future.result()
        assert [locker.lock(key) for locker in pooled for key in keys[:3]] == [2] * 6
        assert other.client_unblock(waiting_id)
        assert waiting.connection.read_response() == 2

        # Only the primary's connections keep their sessions.
        clients = {port: connect(port) for port in cluster.ports}
        for client in clients.values():
            write_everywhere(client)
        done = cluster_command(front, "layout", "single")
        assert done.returncode == 0, done.stdout + done.stderr
        assert [client.wait(2, TIMEOUT_MS) for client in (idle, *clients.values())] == [2] * 4
        for port in cluster.ports:
            locker = Locker(port, with_journals=True)
            assert [locker.lock(key) for key in keys[:3]] == [2] * 3


@pytest.mark.long
def test_a_lock_counts_the_replica_in_sync_although_its_primary_is_late_at_the_timeout(tmp_path):
    with Cluster(tmp_path, lanes=1, failure_timeout=20_000) as cluster, ThreadPoolExecutor() as pool:
        front, primary, absent = start(cluster)
        cluster.stop(absent)
        (key,) = cluster.keys_of(primary, 1)
        locker = Locker(front, with_journals=False)
        locker.replicas = 1
        assert locker.lock(key) == 1
        locker.replicas = 2
        count = pool.submit(locker.lock, key, 5000)
        # Nothing shows when the replica has been counted.
        time.sleep(3)
        process = cluster.servers[primary].process
        process.send_signal(signal.SIGSTOP)
        os.waitpid(process.pid, os.WUNTRACED)
        assert count.result() == 1


@pytest.mark.long
def test_a_lane_port_counts_a_write_whose_shard_has_moved(tmp_path):
    with Cluster(tmp_path, count=4, lanes=1) as cluster:
        drained = start(cluster)[0]
        (key,) = cluster.keys_of(drained, 1)
        client = connect(cluster.servers[drained].lane_ports[0])
        client.set(key, 1)
        done = cluster_command(drained, "drain", f"127.0.0.1:{drained}")
        assert done.returncode == 0, done.stdout + done.stderr
        until(lambda: not cluster.keys_of(drained, 1))
        assert client.wait(2, TIMEOUT_MS) == 2


@pytest.mark.long
def test_a_failover_puts_only_young_writes_in_doubt_whatever_handovers_follow(tmp_path):
    with Cluster(tmp_path, lanes=1) as cluster:
        front, lost, _ = start(cluster)
        (key,) = cluster.keys_of(lost, 1)
        old, young = Locker(front, with_journals=False), Locker(front, with_journals=False)
        write_everywhere(old.client)
        # Nothing shows when the node has confirmed these writes, which takes it at most seven seconds.
        time.sleep(12)
        young.client.set(f"{{{key.decode()}}}young", 1)
        cluster.kill(lost)
        until(lambda: cluster.page().startswith("DEGRADED"))
        cluster.start(lost)
        for port in cluster.ports:
            cluster.wait_until_replicated(port)
        assert [old.lock(key), young.lock(key), young.lock(key)] == [2, 0, 2]


@pytest.mark.long
def test_a_lock_does_not_wait_for_more_replicas_than_a_shard_has(tmp_path):
    with Cluster(tmp_path, count=5, lanes=1) as cluster:
        lockers = [Locker(port, with_journals=False) for port in start(cluster)]
        locker = max(lockers, key=lambda it: it.client.info("replication")["connected_slaves"])
        assert locker.client.info("replication")["connected_slaves"] > 2
        assert locker.lock("lock", timeout_ms=0) == 2
