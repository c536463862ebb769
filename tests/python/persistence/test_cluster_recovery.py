"""Tests that clusters recover their data from their journals, and what their nodes save."""

import contextlib
import errno
import random
import re
import shutil
import subprocess

import pytest

from support.cluster import until
from support.deployment import HOUR, KEYS, LAYOUTS, Caller, busiest_port
from support.durable_cluster import DELETED, KEPT, DurableCluster
from support.faulty_disk import journal_files
from support.ledger import Ledger
from support.nodes import change_layout, connect
from support.origins import attempt
from support.persistence import Instance, corrupt, rewrite, wait_until_idle


@pytest.fixture(params=LAYOUTS)
def cluster(request, disk):
    with DurableCluster(disk, request.param) as cluster:
        cluster.start_all()
        cluster.write("SET @ old")
        yield cluster


def test_a_power_loss_under_load_loses_no_acknowledged_write(cluster):
    with connect(cluster.primary) as client, Caller(cluster.primary) as call:
        if cluster.layout == "single":
            ledgers = [Ledger(client)]
        else:
            # In this layout, an MSET of more than 256 keys is not atomic.
            ledgers = [Ledger(client, f"{{{tag}}}", writers=1, width=256) for tag in "abc"]
        call("FUNCTION LOAD", "#!lua name=library\nredis.register_function('one', function() return 1 end)")
        call("CLASS SET pages page: consistency quorum")
        version, token = call.pipeline("SET page:1 v VERSIONED TAGS 1 t", f"LOCK lock {HOUR}")
    with cluster.disk.slow("sync", 2, "/journal/"), contextlib.ExitStack() as load:
        for ledger in ledgers:
            load.enter_context(ledger.running(cluster.primary))
        for port in cluster.ports:
            with connect(port) as client:
                rewrite(client)
        cluster.update()
        cluster.kill_all()
    cluster.power_cycle(lanes=3, io="epoll")
    cluster.check_update()
    with connect(cluster.primary) as client, Caller(cluster.primary) as call:
        for ledger in ledgers:
            ledger.check(client)
        meta = call("META page:1")
        assert (meta["version"], meta["tags"], meta["class"]) == (version, ["t"], "pages")
        assert call.pipeline("FCALL one 0", f"UNLOCK lock {token}") == [1, 1]
        assert int(call("LOCK lock", HOUR)) > int(token)
    assert "data was lost" not in cluster.logs()


def saved_keys(cluster, port, tmp_path):
    with Instance(tmp_path / str(port)) as backup:
        shutil.copy(cluster.directory(port) / "dump.rdb", backup.rdb)
        return sorted(key.decode() for key in backup.start().keys())


@pytest.mark.long
def test_saves_are_backups_and_a_stopped_cluster_starts_from_its_journals(cluster, tmp_path):
    with Caller(cluster.primary) as call:
        call.each("WITH strong SET @ saved")
    for port in cluster.ports:
        with connect(port) as client:
            client.config_set("appendfsync", "everysec")
            wait_until_idle(client)
            client.save()
    saved = [key for port in cluster.ports for key in saved_keys(cluster, port, tmp_path)]
    assert sorted(saved) == sorted(KEYS * (3 if cluster.layout == "single" else 1))

    cluster.update()
    for server in cluster.servers.values():
        server.process.terminate()
    until(lambda: all(server.process.poll() is not None for server in cluster.servers.values()))
    for port in cluster.ports:
        cluster.stop(port)
    cluster.power_cycle(appendfsync="everysec")
    cluster.check_update()


def received_bytes(server):
    """What the process has received on its open TCP connections."""
    sockets = subprocess.check_output(
        ["ss", "--tcp", "--info", "--numeric", "--processes", "--oneline"], text=True
    )
    return sum(map(int, re.findall(rf"pid={server.process.pid},.*bytes_received:(\d+)", sockets)))


@pytest.mark.parametrize("cluster", ["spread", pytest.param("single", marks=pytest.mark.long)], indirect=True)
def test_a_restarted_node_catches_up_without_a_full_sync(cluster):
    values = {f"large:{number}": random.randbytes(10_000) for number in range(1200)}
    with connect(cluster.primary) as client, client.pipeline(transaction=False) as pipeline:
        for key, value in values.items():
            pipeline.execute_command("WITH", "strong", "SET", key, value)
        pipeline.execute()
    port = cluster.replicas[0]
    cluster.kill(port)
    cluster.update()
    cluster.start(port)
    cluster.wait_until_replicated(port)
    assert 0 < received_bytes(cluster.servers[port]) < sum(map(len, values.values())) / 4
    cluster.check_update()
    with connect(port) as client:
        client.execute_command("CLIENT", "READS", "replica", "MAXLAG", HOUR)
        assert all(client.get(key) == value for key, value in values.items())


@pytest.mark.long
def test_outdated_and_damaged_journals_bring_no_deleted_key_back(cluster, tmp_path):
    outdated, (damaged, intact) = cluster.primary, cluster.replicas
    with connect(outdated) as client:
        client.config_set("save", "3600 1")
    cluster.stop(outdated)
    assert saved_keys(cluster, outdated, tmp_path), "the node must save before it hands its shards over"
    cluster.primary = intact
    cluster.write("SET @ to-be-corrupted")
    cluster.update()
    for port in cluster.servers:
        with connect(port) as client:
            wait_until_idle(client)
    cluster.kill_all()
    content = corrupt(journal_files(cluster.directory(damaged))[-1], b"to-be-corrupted")
    cluster.ports = [outdated, damaged, intact]
    cluster.start_all()
    cluster.check_update()
    with connect(damaged) as client:
        assert client.info("everything")["persistence_problems"] > 0
    cluster.kill_all()
    assert any(it.is_file() and it.read_bytes() == content for it in cluster.directory(damaged).rglob("*"))


@pytest.mark.long
def test_a_node_sets_aside_a_journal_that_it_stops_writing_or_else_ends(cluster):
    failing, (disabled, stuck) = cluster.primary, cluster.replicas
    for port in (failing, stuck):
        with connect(port) as client:
            client.config_set("appendfsync", "everysec")
    with cluster.disk.failing("sync", errno.EIO, f"cluster-{failing}/journal/"), connect(disabled) as client:
        client.config_set("appendonly", "no")
        cluster.update()
        for directory in map(cluster.directory, (failing, disabled)):
            until(lambda directory=directory: not list(directory.glob("journal/*.journal")))
            assert list(directory.glob("journal.outdated-*/*.journal"))
    with connect(failing) as client:
        assert client.mget(KEYS) == [None, b"new"] * len(KEPT)

    journal, server = f"cluster-{stuck}/journal", cluster.servers[stuck]
    with (
        cluster.disk.failing("write", errno.EROFS, journal),
        cluster.disk.failing("change", errno.EROFS, journal),
    ):
        cluster.write("SET other:@ v")
        until(lambda: server.process.poll() is not None)
    assert server.process.returncode > 0
    server.expected_code = server.process.returncode
    cluster.stop(stuck)


@pytest.mark.long
@pytest.mark.parametrize("cluster", ["single"], indirect=True)
def test_under_always_a_node_whose_disk_stays_broken_ends_and_keeps_its_journal(cluster):
    failing, server = cluster.primary, cluster.servers[cluster.primary]
    files = journal_files(cluster.directory(failing))
    with cluster.disk.failing("sync", errno.EIO, f"cluster-{failing}/journal/"), Caller(failing) as call:
        assert attempt(call, "SET unacknowledged 1") != "OK"
        until(lambda: server.process.poll() is not None)
    assert "other nodes take over" in server.logged()
    server.expected_code = 1
    cluster.stop(failing)
    assert set(files) <= set(journal_files(cluster.directory(failing)))
    cluster.primary = cluster.replicas[0]
    cluster.update()
    cluster.start(failing)
    cluster.wait_until_replicated(failing)
    cluster.check_update()


@pytest.mark.long
def test_a_power_loss_after_a_change_of_layout_loses_nothing(cluster):
    (layout,) = set(LAYOUTS) - {cluster.layout}
    cluster.write("SET @ new", KEPT)
    cluster.primary = busiest_port(change_layout(cluster, layout))
    cluster.write("DEL @", DELETED)
    cluster.power_cycle()
    assert cluster.status()["layout"] == layout
    cluster.check_update()


@pytest.mark.long
@pytest.mark.parametrize("cluster", ["spread"], indirect=True)
def test_journals_that_do_not_fit_into_a_lowered_limit_are_kept(cluster):
    cluster.write(f"SET @ {'v' * 100_000}", [f"large:{number}" for number in range(400)])
    cluster.power_cycle(maxmemory="255mb")
    assert not list(cluster.disk.data.glob("*/journal.unloaded-*"))
    cluster.power_cycle(maxmemory="64mb")
    for port in cluster.ports:
        assert list(cluster.directory(port).glob("journal.unloaded-*/*.journal"))
