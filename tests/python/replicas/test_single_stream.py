"""Tests what the replicas of the layout `single` hold: after failovers, after a full sync, and when they are full."""

import contextlib
import os
import random
import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis

from support.bulk import MB, count, errors, run, write
from support.cluster import until
from support.nodes import Cluster, cluster_command, connect
from support.server import peak_bytes
from support.single import primary_of, single, start

KILLS = int(os.environ.get("TEST_KILLS", "3"))
ACCOUNTS = [f"account:{number}" for number in range(20)]
WIDE = [f"wide:{number}" for number in range(300)]
TRANSFER = "redis.call('DECRBY', KEYS[1], 7) return redis.call('INCRBY', ARGV[1], 7)"


def transfer(port, level, has_begun):
    """Moves money between lanes until the node dies. Returns the number of acknowledged transactions."""
    done = 0
    with contextlib.suppress(redis.ConnectionError), connect(port) as client:
        client.execute_command("CLIENT", "CONSISTENCY", level)
        while True:
            one, other = random.sample(ACCOUNTS, 2)
            commands = [["EVAL", TRANSFER, 1, other, one]] * 4
            if random.random() < 0.1:
                value = random.random()
                commands.append(["MSET", *(word for key in WIDE for word in (key, value))])
            commands += [["MULTI"], ["DECR", one], ["INCR", other], ["INCR", level], ["EXEC"]]
            client.connection.send_packed_command(client.connection.pack_commands(commands))
            done = [client.connection.read_response() for _ in commands][-1][-1]
            has_begun.set()
    return done


def test_no_sum_is_off_after_a_kill(tmp_path):
    with single(tmp_path) as cluster, ThreadPoolExecutor(4) as pool:
        for _ in range(KILLS):
            primary, levels = primary_of(cluster), ["async", "async", "quorum", "strong"]
            begun = [threading.Event() for _ in levels]
            writers = [pool.submit(transfer, primary, *each) for each in zip(levels, begun, strict=True)]
            have_begun = all(event.wait(60) for event in begun)
            time.sleep(random.random() / 5)
            cluster.kill(primary)
            acknowledged = dict(zip(levels, (writer.result() for writer in writers), strict=True))
            assert have_begun
            start(cluster, primary)
            cluster.wait_until_replicated(primary)
            with connect(primary_of(cluster)) as client:
                assert sum(int(value or 0) for value in client.mget(ACCOUNTS)) == 0
                assert len(set(client.mget(WIDE))) == 1
                assert all(int(client.get(level)) >= acknowledged[level] for level in ["quorum", "strong"])


def contents(client):
    readers = {b"string": ["GET"], b"hash": ["HGETALL"], b"list": ["LRANGE", 0, -1]}
    found = {}
    for database in range(4):
        client.select(database)
        for key in client.keys():
            name, *arguments = readers[client.type(key)]
            found[database, key] = (client.execute_command(name, key, *arguments), client.ttl(key) > 0)
    return found


def change_at_random(client, dice):
    def command():
        one, other = (f"key:{dice.randrange(40)}" for _ in range(2))
        database = dice.randrange(4)
        rare = [["SWAPDB", database, dice.randrange(4)]] * 5 + [["FLUSHDB"]]
        usual = [
            ["SELECT", database],
            ["SET", one, dice.randbytes(dice.choice([5, 5, 100_000]))],
            ["MSET", one, dice.random(), other, dice.random()],
            ["HSET", one, dice.random(), 1],
            ["RPUSH", one, dice.randbytes(dice.choice([5, 40_000]))],
            ["RENAME", one, other],
            ["MOVE", one, database],
            ["EXPIRE", one, 3600],
        ]
        return dice.choice(rare if dice.random() < 0.05 else usual)

    pipeline = client.pipeline(transaction=dice.random() < 0.5)
    for _ in range(8):
        pipeline.execute_command(*command())
    pipeline.execute(raise_on_error=False)


def test_all_databases_survive_full_syncs_under_writes_and_a_handover(tmp_path):
    dice = random.Random(1)
    with single(tmp_path, keep_last_updated="yes") as cluster, ThreadPoolExecutor(1) as pool:
        primary = primary_of(cluster)
        with connect(primary) as client:
            for port in set(cluster.ports) - {primary}:
                cluster.stop(port)
                for _ in range(50):
                    change_at_random(client, dice)
                start(cluster, port)
                synced = pool.submit(cluster.wait_until_replicated, port)
                while not synced.done():
                    change_at_random(client, dice)
                synced.result()
            expected = contents(client)
            client.select(5)
            client.set("expiring", 1, px=1500)
            assert client.wait(2, 0) == 2
        cluster.stop(primary)
        with connect(primary_of(cluster)) as client:
            assert expected and contents(client) == expected
            client.select(5)
            until(lambda: client.dbsize() == 0)


@pytest.mark.parametrize("policy", ["adaptive", "noeviction"])
def test_a_small_replica_bounds_the_cache(tmp_path, policy):
    with single(tmp_path, maxmemory="300mb", maxmemory_policy=policy) as cluster:
        primary = primary_of(cluster)
        small = next(port for port in cluster.ports if port != primary)
        cluster.stop(small)
        start(cluster, small, maxmemory="128mb")
        cluster.wait_until_replicated(small)
        with connect(primary) as client:
            refused = errors(write(client, range(40_000)))
            if policy == "noeviction":
                assert refused and all(isinstance(error, redis.OutOfMemoryError) for error in refused)
            else:
                assert refused == [] and count(client, range(39_000, 40_000)) >= 950
            assert 5_000 < client.dbsize() < 32_000
        assert peak_bytes(cluster.servers[small]) <= 1.05 * 128 * MB


def test_a_node_that_is_too_small_for_a_full_sync_does_not_block_writes(tmp_path):
    with single(tmp_path, maxmemory="200mb", maxmemory_policy="noeviction") as cluster:
        primary = primary_of(cluster)
        small = next(port for port in cluster.ports if port != primary)
        cluster.stop(small)
        with connect(primary) as client:
            assert errors(write(client, range(20_000))) == []
            cluster.start(small, lanes=3, maxmemory="50mb")
            until(lambda: f":{small} has no memory" in cluster.page())
            time.sleep(3)
            until(lambda: errors(write(client, range(100))) == [])


def test_a_node_that_restarts_never_serves_an_earlier_layout(tmp_path):
    with Cluster(tmp_path) as cluster:
        cluster.start_all()
        first, *others = cluster.ports
        until(lambda: cluster_command(first, "layout", "single").returncode == 0)
        for port in others:
            cluster.wait_until_replicated(first)
            cluster.stop(port)
            cluster.start(port)
            reply = None
            while reply != 0:
                with connect(port) as client, contextlib.suppress(redis.ConnectionError):
                    [reply] = run(client, [("SUNIONSTORE", "a", "b", "c")])
                assert reply in (0, None) or isinstance(reply, redis.exceptions.ClusterDownError)


def test_a_replica_that_hangs_does_not_stall_the_primary(tmp_path):
    with single(tmp_path, maxmemory="200mb") as cluster:
        primary, status = primary_of(cluster), cluster.status()
        others = (node for node in status["nodes"] if node["node"] != status["leader"] and not node["leads"])
        slow = int(next(others)["address"].split(":")[1])
        until(lambda: "every shard is on 3 nodes" in cluster.servers[primary].logged())
        cluster.servers[slow].process.send_signal(signal.SIGSTOP)
        with connect(primary) as client:
            # This is more than the replication log keeps.
            assert errors(write(client, range(8_000))) == []
            assert run(client, [("WITH", "quorum", "SET", "key:0", "new")]) == [b"OK"]
            until(lambda: "in sync on fewer than 3 nodes" in cluster.servers[primary].logged())
            cluster.servers[slow].process.send_signal(signal.SIGCONT)
            assert client.wait(2, 0) == 2
        until(lambda: "8000" in next(line for line in cluster.page().splitlines()[1:] if f":{slow}" in line))


def test_a_quorum_write_is_never_acknowledged_without_a_replica(tmp_path):
    with single(tmp_path) as cluster, connect(primary := primary_of(cluster)) as client:
        assert client.execute_command("WITH", "quorum", "MSET", "foo", 1, "bar", 1) == b"OK"
        cluster.kill(*set(cluster.ports) - {primary})
        # The connection is closed if the command has run. It is refused if the lease was lost first.
        with pytest.raises((redis.ConnectionError, redis.exceptions.ClusterDownError)):
            client.execute_command("WITH", "quorum", "MSET", "foo", 2, "bar", 2)
