"""Tests when RDB files are saved and loaded, that they are consistent, and that Redis and Valkey can share them."""

import itertools
import shutil
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from support.cluster import until
from support.deployment import KEYS
from support.ledger import Ledger
from support.nodes import PASSWORD
from support.persistence import (
    BACKENDS,
    PEERS,
    Instance,
    background_save,
    check_file,
    peer,
    refused,
    rewrite,
    wait_until_idle,
)
from support.samples import content, fill
from support.server import PATIENCE_SECONDS

LIBRARY = "#!lua name=library\nredis.register_function('answer', function() return 42 end)"
YEAR_2100 = 4_102_444_800_000


def test_nothing_is_written_without_settings(instance):
    client = instance.start()
    client.flushall()
    client.set("k", "v")
    instance.stop()
    assert instance.start().dbsize() == 0
    instance.call.send("SHUTDOWN")
    instance.wait_for_exit()
    assert list(instance.directory.iterdir()) == []


@pytest.mark.parametrize("command", ["SAVE", "BGSAVE", "BGSAVE SCHEDULE"])
def test_a_saved_file_is_loaded_without_save_points(instance, command):
    client = instance.start(dbfilename="backup.rdb")
    instance.call.each("SET @ saved")
    assert instance.info("rdb_changes_since_last_save") == len(KEYS)
    assert instance.call(command) == ("OK" if command == "SAVE" else "Background saving started")
    wait_until_idle(client)
    assert (instance.info("rdb_saves"), instance.info("rdb_changes_since_last_save")) == (1, 0)
    assert instance.call("LASTSAVE") == instance.info("rdb_last_save_time")
    instance.call.each("SET @ later")
    instance.stop()
    assert list(instance.files()) == ["backup.rdb"]
    assert set(instance.start().mget(KEYS)) == {b"saved"}
    assert instance.info("rdb_last_load_keys_loaded") == len(KEYS)
    assert check_file(instance.directory / "backup.rdb").returncode == 0
    assert "backup.rdb" in instance.stop()


@pytest.mark.parametrize(
    ("points", "ending", "saves"),
    [
        ("3600 1", "SIGTERM", True),
        ("3600 1", "SHUTDOWN", True),
        ("3600 1", "SHUTDOWN NOSAVE", False),
        ("", "SHUTDOWN SAVE", True),
    ],
)
def test_a_shutdown_saves_as_in_redis(instance, points, ending, saves):
    instance.start(save=points).mset(dict.fromkeys(KEYS, 1))
    if ending == "SIGTERM":
        instance.stop()
    else:
        instance.call.send(ending)
        instance.wait_for_exit()
    assert instance.start().dbsize() == (len(KEYS) if saves else 0)


def test_a_save_point_needs_both_its_time_and_its_changes(instance):
    client = instance.start()
    started = client.lastsave()
    client.config_set("save", "3600 1 1 2")
    client.set("a", 1)
    time.sleep(1.3)
    assert not instance.rdb.exists()
    client.set("b", 2)
    until(lambda: client.lastsave() > started)
    assert instance.restart().dbsize() == 2


def test_flushall_saves_if_there_are_save_points(instance):
    client = instance.start(save="3600 1")
    client.mset(dict.fromkeys(KEYS, 1))
    client.save()
    before = instance.rdb.read_bytes()
    client.flushall()
    until(lambda: instance.rdb.read_bytes() != before)
    assert instance.restart().dbsize() == 0


def test_clients_cannot_choose_paths(instance):
    client = instance.start()
    for setting in ("dir", "dbfilename", "appendfilename", "appenddirname"):
        with refused("immutable|protected"):
            client.config_set(setting, "other")
    for command in ("SAVE other", "BGSAVE other", "BGREWRITEAOF other", "SHUTDOWN SAVE NOSAVE"):
        with refused("syntax|wrong number"):
            instance.call(command)
    with refused("not allowed"):
        client.eval("return redis.call('SAVE')", 0)
    assert instance.files() == {}


def test_compression_can_be_turned_off(instance):
    value = b"compressible" * 1000
    instance.start().set("k", value)
    for setting in ("yes", "no"):
        instance.client.config_set("rdbcompression", setting)
        instance.client.save()
        assert (value in instance.rdb.read_bytes()) == (setting == "no")
        assert instance.restart().get("k") == value


def test_redis_cli_downloads_a_snapshot(instance, tmp_path):
    client = instance.start()
    fill(client)
    with Instance(tmp_path / "backup") as backup:
        command = ["redis-cli", "-p", str(instance.port), "-a", PASSWORD, "--rdb", backup.rdb]
        subprocess.run(command, check=True, timeout=PATIENCE_SECONDS)
        assert content(backup.start()) == content(client)
    assert instance.files() == {}


def fill_portably(client):
    fill(client)
    client.pexpireat("text", YEAR_2100)
    client.move("integer", 9)
    client.function_load(LIBRARY)


def portable_state(client):
    client.select(9)
    elsewhere = content(client)
    client.select(0)
    pending = client.xpending("stream:3", "readers")
    return content(client), elsewhere, pending, client.pexpiretime("text"), client.fcall("answer", 0)


@pytest.mark.parametrize("program", PEERS)
def test_a_peer_loads_our_files(instance, program):
    client = instance.start(save="3600 1")
    fill_portably(client)
    instance.call.pipeline(
        "CLASS SET pages page: ttl 1h", "SET page:1 v VERSIONED TAGS 1 t", "LOCK lock 3600000"
    )
    expected = portable_state(client)
    for save in (client.save, instance.stop):
        save()
        with peer(program, instance.directory) as theirs:
            assert portable_state(theirs) == expected
        instance.rdb.unlink()


@pytest.mark.parametrize("program", PEERS)
def test_the_file_of_a_peer_is_loaded_and_saved_in_its_flavour(instance, program):
    with peer(program, instance.directory) as theirs:
        fill_portably(theirs)
        theirs.hpexpireat("hash:3", YEAR_2100, "field1")
        theirs.save()
        expected = portable_state(theirs)
    assert portable_state(instance.start()) == expected
    instance.client.save()
    with peer(program, instance.directory) as theirs:
        assert portable_state(theirs) == expected
        assert theirs.hpexpiretime("hash:3", "field0", "field1") == [-1, YEAR_2100]


@pytest.mark.parametrize("program", PEERS)
def test_the_flavour_decides_how_field_expiries_are_saved(instance, program):
    instance.start(rdb_flavour=program.removesuffix("-server"))
    instance.call.pipeline("HSET h f v", f"HPEXPIREAT h {YEAR_2100} FIELDS 1 f", "SAVE")
    with peer(program, instance.directory) as theirs:
        assert theirs.hpexpiretime("h", "f") == [YEAR_2100]


@pytest.mark.parametrize("program", PEERS)
def test_the_log_of_a_peer_is_loaded_once_and_never_changed(instance, program):
    with peer(program, instance.directory, "--appendonly", "yes", "--appendfsync", "always") as theirs:
        fill_portably(theirs)
        theirs.save()
        rewrite(theirs)
        theirs.pipeline().lpop("list:3").delete("bytes").execute()
        expected = portable_state(theirs)
    files = instance.files()
    assert portable_state(instance.start(appendonly="yes")) == expected
    instance.client.delete("text")
    assert content(instance.restart()).keys() == expected[0].keys() - {b"text"}
    assert files.items() <= instance.files().items()


@pytest.mark.parametrize("io", BACKENDS)
def test_a_snapshot_under_load_is_one_instant(instance, tmp_path, io):
    client = instance.start(io=io, lanes=4, save="3600 1")
    ledger, saved = Ledger(client), {}
    with ledger.running(instance.port):
        for number, journal in enumerate(["no", "no", "yes", "no"]):
            client.config_set("appendonly", journal)
            wait_until_idle(client)
            backup = Instance(tmp_path / str(number))
            saved[backup] = ledger.wait_for_more()
            assert background_save(client) == "ok"
            shutil.copy(instance.rdb, backup.rdb)
        instance.stop()
    ledger.check(instance.start(lanes=3))
    for backup, acknowledged in saved.items():
        with backup:
            ledger.check(backup.start(io=io), acknowledged)


def test_a_snapshot_holds_a_prefix_of_every_pipeline(instance):
    client, keys, done = instance.start(lanes=8), [f"step{n}" for n in range(8)], threading.Event()
    snapshot = instance.directory / "dump.rdb"

    def write():
        pipeline = instance.connect().pipeline(transaction=False)
        while not done.is_set():
            for _ in range(4):
                for version, key in itertools.product((1, 2), keys):
                    pipeline.set(key, version)
                pipeline.delete(*keys)
            pipeline.execute()

    with ThreadPoolExecutor() as pool:
        writer = pool.submit(write)
        try:
            snapshots = [client.save() and snapshot.read_bytes() for _ in range(16)]
        finally:
            done.set()
        writer.result()
    for saved in snapshots:
        instance.stop()
        snapshot.write_bytes(saved)
        versions = [int(it or 0) for it in instance.start(lanes=1).mget(keys)]
        assert versions == sorted(versions, reverse=True)
        assert versions[0] - versions[-1] <= 1
