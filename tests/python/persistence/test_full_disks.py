"""Tests that a journal stays in use, and that no acknowledged write is lost, on disks that are full or cannot be written."""

import contextlib
import errno
import os
import random
import subprocess
import time

import pytest
import redis

from support.cluster import free_port, until
from support.deployment import KEYS, LAYOUTS, Caller
from support.durable_cluster import DurableCluster
from support.faulty_disk import journal_files
from support.nodes import Cluster, cluster_command, connect, is_listening
from support.origins import attempt
from support.persistence import Instance, check_file, refused, rewrite, wait_until_idle

MB = 1 << 20


@contextlib.contextmanager
def small_disk(directory, size):
    directory.mkdir()
    if subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={size}", "tmpfs", directory]).returncode != 0:
        pytest.skip("mounting a small file system needs CAP_SYS_ADMIN")
    try:
        yield directory
    finally:
        subprocess.run(["umount", "--lazy", directory], check=True)


@pytest.fixture
def instance(tmp_path):
    """A server with a journal on a disk of 10 MiB."""
    with small_disk(tmp_path / "small", 10 * MB) as directory, Instance(directory) as instance:
        instance.settings["appendonly"] = "yes"
        yield instance


@pytest.fixture
def faulty(disk):
    with Instance(disk.data, disk.environment) as instance:
        instance.settings["appendonly"] = "yes"
        yield instance


def fill(client):
    """Writes 5.6 MB that cannot be compressed."""
    values = {f"large:{number}": random.randbytes(40_000) for number in range(140)}
    for key, value in values.items():
        client.set(key, value)
    return values


def free_bytes(directory):
    facts = os.statvfs(directory)
    return facts.f_bavail * facts.f_frsize


def take_all_space(directory):
    """Returns the file that has it."""
    (ballast := directory / "ballast").write_bytes(bytes(free_bytes(directory)))
    return ballast


def test_a_restart_on_a_half_full_disk_continues_the_journal(instance):
    values = fill(instance.start(lanes=2))
    for count, lanes in enumerate([2, 3, 1], 1):
        client = instance.restart(lanes=lanes)
        assert set(instance.call.each("APPEND @ .")) == {count}
        info = client.info("everything")
        assert (info["aof_last_bgrewrite_status"], info["aof_last_write_status"]) == ("err", "ok")
        assert "stays in use" in str(info["persistence_error"])
        until(lambda: free_bytes(instance.directory) > 4 * MB)
    assert client.mget(values) == list(values.values())
    client.delete(*values)
    until(lambda: instance.info("persistence_problems") == 0)
    assert len(journal_files(instance.directory)) == 1
    assert set(instance.restart().mget(KEYS)) == {b"..."}


def test_writes_go_on_during_rewrites_that_do_not_fit(instance):
    client = instance.start(appendfsync="always")
    fill(client)
    count = 0
    while instance.info("aof_rewrites_consecutive_failures") < 5:
        attempt(client.bgrewriteaof)
        assert client.rpush("list", random.randbytes(500)) == (count := count + 1)
    assert instance.restart().llen("list") == count
    instance.stop()
    assert check_file(instance.directory / "journal").returncode == 0


@pytest.mark.parametrize("restarts", [False, True])
def test_a_little_free_space_is_enough_to_go_on(instance, restarts):
    client = instance.start()
    values = fill(client)
    ballast = take_all_space(instance.directory)
    if restarts:
        client = instance.restart()
    else:
        with pytest.raises(redis.ConnectionError):
            instance.call("APPEND unacknowledged", random.randbytes(10_000).hex())
    with refused("MISCONF"):
        client.delete("large:0")
    os.truncate(ballast, ballast.stat().st_size - 64_000)
    until(lambda: attempt(client.delete, "large:0"))
    assert instance.info("aof_last_write_status") == "ok"
    keys = set(client.keys())
    client = instance.restart()
    assert set(client.keys()) == keys and client.get("large:1") == values["large:1"]
    client.flushall()
    rewrite(client)
    assert free_bytes(instance.directory) > 5 * MB


def test_keys_that_a_start_left_out_do_not_return_without_a_rewrite(faulty, disk):
    keys, value = [f"key:{number}" for number in range(20_000)], b"v" * 1500
    client = faulty.start(lanes=3)
    client.mset(dict.fromkeys(keys, value))
    client.swapdb(0, 1)
    faulty.stop()
    # The second file continues the first, and the third is the rewrite.
    with disk.failing("change", errno.ENOSPC, "00000003"):
        faulty.start(lanes=2, maxmemory="24mb", maxmemory_policy="allkeys-lru")
        assert faulty.info("rdb_last_load_keys_skipped") > 0 == faulty.info("aof_rewrites")
        client = faulty.connect(db=1)
        client.delete(*keys[::2])
        client.config_set("maxmemory", "256mb")
        client.set("last", 1)
        kept = set(client.keys())
        faulty.kill()
    faulty.start(maxmemory="256mb")
    assert set(faulty.connect(db=1).keys()) == kept and len(kept) > 1


@pytest.mark.parametrize(
    ("operation", "error"), [("write", errno.ENOSPC), ("sync", errno.EIO), ("change", errno.EIO)]
)
def test_a_failed_rewrite_leaves_the_journal_in_use(faulty, disk, operation, error):
    client = faulty.start(appendfsync="always")
    client.rpush("list", 0)
    files = journal_files(disk.data)
    with disk.failing(operation, error, ".partial"):
        client.bgrewriteaof()
        client.rpush("list", 1)
        until(lambda: faulty.info("aof_last_bgrewrite_status") == "err")
        client.rpush("list", 2)
        until(lambda: journal_files(disk.data) == files)
        faulty.kill()
    disk.lose_power()
    assert faulty.start().lrange("list", 0, -1) == [b"0", b"1", b"2"]


@pytest.mark.long
def test_failed_rewrites_are_repeated_less_and_less_often(faulty, disk):
    client = faulty.start()
    with disk.failing("write", errno.ENOSPC, ".partial"):
        begun = time.monotonic()
        client.bgrewriteaof()
        until(lambda: faulty.info("aof_rewrites_consecutive_failures") >= 4)
        assert time.monotonic() - begun > 1 + 2 + 4 - 0.1


@pytest.mark.long
def test_a_journal_that_lacks_more_than_the_writer_keeps_is_rewritten(faulty, disk):
    # The value is in memory several times, and must not be evicted.
    client = faulty.start(auto_aof_rewrite_percentage=0, maxmemory="1gb")
    (file,) = journal_files(disk.data)
    with disk.failing("write", errno.ENOSPC, file.name):
        attempt(faulty.call, "SETRANGE large 0", "v" * (65 * MB))
        until(lambda: attempt(client.set, "after", 1))
    assert not file.exists()
    assert faulty.restart().exists("large", "after") == 2


def test_a_directory_that_cannot_be_synced_holds_a_journal(faulty, disk):
    with disk.failing("sync-directory", errno.EINVAL) as wait_for_hit:
        faulty.start(appendfsync="always").set("k", 1)
        wait_for_hit()
        assert faulty.restart().get("k") == b"1"
        assert faulty.info("persistence_problems") == 0
        with Cluster(disk.data, count=1, appendonly="yes", environment=disk.environment) as cluster:
            cluster.start(port := cluster.ports[0])
            assert cluster_command(port, "found").returncode == 0
            assert cluster.wait_until_replicated(port)["nodes-without-journal"] == []


def test_a_missing_directory_is_created_for_the_journal(faulty, disk):
    faulty.start(appendfsync="always", dir=disk.data / "missing" / "too").set("k", 1)
    assert faulty.restart().get("k") == b"1"


def test_a_write_just_after_the_start_is_saved_at_shutdown(disk):
    """The pidfile is written after the lanes have begun to serve, and before the disk thread starts."""
    port = free_port()
    with Instance(disk.data, disk.environment) as instance:
        with disk.stalled("write", "pid") as wait_for_hit:
            instance.launch(port=port, save="3600 1", pidfile=disk.data / "pid")
            wait_for_hit()
            with Caller(port) as call:
                assert call("SET k 1") == "OK"
                call.send("SHUTDOWN")
                until(lambda: not is_listening(port))
        instance.wait_for_exit()
        assert instance.start().get("k") == b"1"


@pytest.mark.parametrize("layout", ["single", pytest.param("spread", marks=pytest.mark.long)])
def test_a_cluster_restarts_twice_on_half_full_disks(tmp_path, layout):
    settings = {"layout": layout, "appendonly": "yes", "appendfsync": "always"}
    with contextlib.ExitStack() as disks, Cluster(tmp_path, **settings) as cluster:
        for port in cluster.ports:
            disks.enter_context(small_disk(tmp_path / f"cluster-{port}", 10 * MB))
        cluster.start_all()
        with connect(cluster.ports[0]) as client:
            client.execute_command("CLIENT", "CONSISTENCY", "STRONG")
            values = fill(client)
        for count in (1, 2):
            cluster.kill_all()
            assert cluster.start_all()["nodes-without-journal"] == []
            for port in cluster.ports:
                with connect(port) as client:
                    wait_until_idle(client)
                    assert client.info("persistence")["aof_last_bgrewrite_status"] == "err"
            with connect(cluster.ports[0]) as client:
                assert client.mget(values) == list(values.values())
                assert client.execute_command("WITH", "strong", "INCR", "starts") == count


def wait_for_nodes_without_journal(cluster, *ports):
    expected = sorted(f"127.0.0.1:{port}" for port in ports)
    until(lambda: sorted(cluster.status()["nodes-without-journal"]) == expected)


@pytest.mark.parametrize("has_room_for_a_directory", [True, pytest.param(False, marks=pytest.mark.long)])
def test_nodes_keep_the_journals_that_they_cannot_write_and_the_status_says_so(
    disk, has_room_for_a_directory
):
    with DurableCluster(disk, "single") as cluster, contextlib.ExitStack() as faults:
        cluster.settings["appendfsync"] = "everysec"
        cluster.start_all()
        cluster.write("SET @ only-in-the-old-journal")
        if not has_room_for_a_directory:
            faults.enter_context(disk.failing("change", errno.ENOSPC, "journal.outdated"))
        with disk.failing("write", errno.ENOSPC, "/journal/"):
            cluster.update()
            wait_for_nodes_without_journal(cluster, *cluster.ports)
            page = cluster.page()
            assert page.startswith("DEGRADED") and "runs without its journal" in page and "No space" in page
            for port in cluster.ports:
                until(lambda port=port: list(cluster.directory(port).rglob("*outdated*")))
        wait_for_nodes_without_journal(cluster)
        cluster.power_cycle()
        cluster.check_update()
        for port in cluster.ports:
            files = (
                it
                for it in cluster.directory(port).rglob("*")
                if "outdated" in str(it.relative_to(disk.data))
            )
            assert any(it.is_file() and it.read_bytes().startswith(b"RLJOURNL") for it in files)


@pytest.mark.long
@pytest.mark.parametrize("layout", LAYOUTS)
def test_under_always_a_node_without_its_journal_acknowledges_no_write(disk, layout):
    with DurableCluster(disk, layout) as cluster:
        cluster.start_all()
        failing, other = cluster.primary, cluster.replicas[0]
        key = cluster.keys_of(failing, 1)[0].decode() if layout == "spread" else "k"
        cluster.write("SET @ old", [key])
        with disk.failing("write", errno.ENOSPC, f"cluster-{failing}/journal/"), Caller(other) as call:
            call.send(f"SET {key} new")
            wait_for_nodes_without_journal(cluster, failing)
            with connect(failing) as client, refused("MISCONF"):
                client.set(key, "refused")
            assert attempt(lambda: call.connection.can_read(0.2) and call.read()) != "OK"
        wait_for_nodes_without_journal(cluster)
        cluster.update()
        cluster.power_cycle()
        cluster.check_update()
        assert not list(disk.data.glob("*/*outdated*"))


def test_a_forwarded_write_is_not_acknowledged_after_a_replicated_one_has_broken_the_journal(disk):
    with DurableCluster(disk, "spread") as cluster:
        cluster.start_all()
        failing, other, _ = cluster.ports
        [forwarded], [replicated] = (cluster.keys_of(port, 1) for port in (failing, other))
        with Caller(other) as call:
            with disk.failing("write", errno.ENOSPC, f"cluster-{failing}/journal/"):
                assert call("SET", replicated, "new") == "OK"
                wait_for_nodes_without_journal(cluster, failing)
                call.send(f"SET {forwarded.decode()} new")
                assert attempt(lambda: call.connection.can_read(0.5) and call.read()) != "OK"
