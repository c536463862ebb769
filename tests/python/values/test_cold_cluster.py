"""Tests clusters of both layouts whose nodes have cold files."""

import contextlib
import errno
import itertools

import pytest
import redis

from support.bulk import errors, run
from support.cluster import until
from support.cold import COLD, MB, batches, check, stats, switch, value, wait_for_disk
from support.nodes import Cluster, connect
from support.server import peak_bytes

MEMORY = 160 * MB
SIZE = 16_000
# The values of this many keys are as large as `maxmemory`.
KEYS = MEMORY // SIZE
SETTINGS = COLD | {"maxmemory": MEMORY, "cold_size": 16 * MEMORY, "lanes": 2, "failure_timeout": 8000}

pytestmark = pytest.mark.parametrize("layout", ["spread", "single"])


def write(cluster, count, prefix="key"):
    """Writes keys without outrunning any node's disk, and returns those that were accepted."""
    accepted = []
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(connect(port)) for port in cluster.servers]
        for batch in batches([f"{prefix}:{number}" for number in range(count)]):
            replies = run(clients[0], (("SET", key, value(key, SIZE)) for key in batch))
            assert [it for it in errors(replies) if not isinstance(it, redis.OutOfMemoryError)] == []
            accepted += [key for key, reply in zip(batch, replies, strict=True) if reply is True]
            for client in clients:
                wait_for_disk(client)
    return accepted


def missing(cluster, keys):
    with connect(next(iter(cluster.servers))) as client:
        return len(check(client, keys, SIZE))


def figure(port, name):
    with connect(port) as client:
        return client.info("everything")[name]


def misfits(port):
    with connect(port) as client:
        return sum(lane["copies_misfit"] for lane in client.info("nodes").values())


def primaries(cluster):
    return {int(it["address"].split(":")[1]): it["leads"] for it in cluster.status()["nodes"]}


def fail_over(cluster):
    """Kills the node with the most primaries, and returns its port."""
    counts = primaries(cluster)
    port = max(counts, key=counts.get)
    cluster.kill(port)
    until(lambda: not primaries(cluster).get(port) and cluster.page().startswith("DEGRADED"))
    return port


def assert_within_memory(cluster):
    for port, server in cluster.servers.items():
        # Without the reserve for cold buffers, a full node may exceed the limit between two measurements.
        excess_max = MEMORY // 64 if figure(port, "cold_status") == "off" else 0
        assert peak_bytes(server) <= MEMORY + excess_max


@pytest.mark.long
def test_ten_times_the_memory_survives_a_failover_a_restart_a_join_and_a_departure(tmp_path, layout):
    with Cluster(tmp_path, 4, layout=layout, **SETTINGS) as cluster:
        *founders, newcomer = cluster.ports
        for port in founders:
            cluster.start(port)
        cluster.wait_until_replicated(founders[0])
        keys = write(cluster, 10 * KEYS)
        assert missing(cluster, keys[::10]) == 0
        assert 10 * MEMORY < cluster.status()["capacity"]["bytes"] < 16 * MEMORY
        assert_within_memory(cluster)

        for port in [fail_over(cluster), newcomer]:
            assert missing(cluster, keys[::10]) == 0
            cluster.start(port)
            cluster.wait_until_replicated(port)
            assert_within_memory(cluster)
        cluster.stop(next(iter(cluster.servers)))
        assert (len(keys), missing(cluster, keys)) == (10 * KEYS, 0)
        assert_within_memory(cluster)
        assert all(misfits(port) == 0 for port in cluster.servers)


@pytest.mark.long
def test_cold_values_survive_a_restart_of_all_nodes_and_can_then_be_patched(tmp_path, layout):
    with Cluster(tmp_path, layout=layout, appendonly="yes", **SETTINGS) as cluster:
        cluster.start_all()
        keys = write(cluster, 2 * KEYS)
        until(lambda: len({figure(port, "cold_keys") for port in cluster.ports}) == 1)
        cluster.kill_all()
        cluster.start_all()
        with connect(cluster.ports[0]) as client:
            assert errors(run(client, (("SETRANGE", key, 0, value(key, 1)) for key in keys[:-1000:20]))) == []
        assert missing(cluster, keys[:-1000]) == 0
        assert all(misfits(port) == 0 for port in cluster.servers)


def test_changes_to_cold_values_reach_the_replicas(tmp_path, layout):
    def change(client, suffix):
        for tag in range(20):
            first, second, third = (f"{{{tag}}}{name}" for name in "abc")
            client.append(first, suffix)
            client.rename(first, second)
            client.copy(second, third, replace=True)
            transaction = client.pipeline().append(third, "+").rename(third, first)
            (transaction.append("other", "+") if layout == "single" else transaction).execute()

    with Cluster(
        tmp_path, layout=layout, lanes=2, environment=switch("cold"), cold_read_timeout=60_000
    ) as cluster:
        cluster.start_all()
        for suffix in "ab":
            with connect(next(iter(cluster.servers))) as client:
                change(client, suffix)
            until(lambda: all(figure(port, "cold_keys") >= 40 for port in cluster.servers))
            assert all(misfits(port) == 0 for port in cluster.servers)
            if suffix == "a":
                counts = primaries(cluster)
                cluster.stop(max(counts, key=counts.get))
        with connect(next(iter(cluster.servers))) as client:
            assert {client.get(f"{{{tag}}}a") for tag in range(20)} == {b"a+b+"}


@pytest.mark.long
def test_a_spill_is_no_change(tmp_path, layout):
    with Cluster(tmp_path, layout=layout, **SETTINGS | {"maxmemory": 4 * MEMORY}) as cluster:
        cluster.start_all()
        keys = write(cluster, KEYS)
        with connect(cluster.ports[0]) as client, client.pipeline() as transaction:
            until(lambda: all(it["memory"] for it in cluster.status()["nodes"]))
            transaction.watch(keys[0])
            changes = [figure(port, "rdb_changes_since_last_save") for port in cluster.ports]
            client.config_set("maxmemory", "16mb")
            until(lambda: stats(client)["cold_keys"] > KEYS // 2)
            assert [figure(port, "rdb_changes_since_last_save") for port in cluster.ports] == changes
            transaction.multi()
            assert transaction.strlen(keys[0]).execute() == [SIZE]


@pytest.mark.long
@pytest.mark.parametrize("policy", ["adaptive", "noeviction"])
@pytest.mark.parametrize("file", ["none", "small", "failing"])
def test_a_node_that_cannot_spill_bounds_the_cluster(disk, layout, policy, file):
    with Cluster(disk.data, layout=layout, maxmemory_policy=policy, **SETTINGS) as cluster:
        cluster.start_all()
        last = cluster.ports[2]
        cluster.stop(last)
        size = {"none": 0, "small": MEMORY, "failing": 16 * MEMORY}[file]
        cluster.start(last, environment=disk.environment, cold_size=size)
        cluster.wait_until_replicated(last)
        with disk.failing("write", errno.EIO, "(deleted)") if file == "failing" else contextlib.nullcontext():
            keys = write(cluster, 3 * KEYS)
            kept = len(keys) - missing(cluster, keys)
            assert len(keys) == (kept if policy == "noeviction" else 3 * KEYS)
            assert KEYS * (0.9 if file == "small" else 0.3) < kept < 2 * KEYS
            assert missing(cluster, keys[-200:]) < 20
            assert_within_memory(cluster)
        if file != "failing":
            assert f":{last} limits it" in cluster.page()


@pytest.mark.long
def test_a_replica_that_loses_a_value_takes_a_new_copy(disk, layout):
    with Cluster(disk.data, layout=layout, **SETTINGS) as cluster:
        cluster.start_all()
        last = cluster.ports[2]
        cluster.stop(last)
        cluster.start(last, environment=disk.environment)
        cluster.wait_until_replicated(last)
        keys = write(cluster, KEYS)
        own = set(cluster.keys_of(last, 100)) if layout == "spread" else set()
        replicated = itertools.cycle(key for key in keys[:50] if key.encode() not in own)
        expected = [redis.exceptions.TryAgainError] if layout == "single" else []

        def has_lost():
            key = next(replicated)
            with connect(last) as client, contextlib.suppress(*expected):
                client.execute_command("CLIENT", "READS", "replica")
                assert client.get(key) == value(key, SIZE)
            return figure(last, "cold_evicted_unreadable") > 0

        spills = figure(last, "cold_spills")
        with disk.failing("read", errno.EIO, "(deleted)"):
            until(has_lost)
        until(lambda: misfits(last) > 0)
        until(lambda: figure(last, "cold_spills") > spills)
        cluster.wait_until_replicated(last)
        cluster.stop(cluster.ports[0])
        assert missing(cluster, keys) == 0
