"""Tests the journal of a standalone server: its commands and settings, and kills under load."""

import os
import random
import time

import pytest

from support.cluster import until
from support.deployment import KEYS
from support.faulty_disk import journal_files
from support.ledger import Ledger
from support.persistence import BACKENDS, Instance, check_file, refused, rewrite, wait_until_idle

KILLS = int(os.environ.get("TEST_KILLS", "8"))
POLICIES = ["always", "everysec", "no"]


@pytest.mark.parametrize("io", BACKENDS)
def test_a_kill_under_load_loses_no_acknowledged_write(instance, io):
    ledger = Ledger(instance.start(appendonly="yes", io=io, lanes=4))
    for kill in range(max(1, KILLS // len(BACKENDS))):
        client = instance.client
        with ledger.running(instance.port):
            # The remaining kills may interrupt the rewrite that follows a start.
            if kill % 4 < 3:
                wait_until_idle(client)
            if kill % 4 == 0:
                rewrite(client)
                client.bgsave()
            elif kill % 4 == 1:
                for setting in ("no", "yes"):
                    client.config_set("appendonly", setting)
                    ledger.wait_for_more()
                wait_until_idle(client)
            elif kill % 4 == 2:
                client.bgrewriteaof()
            time.sleep(random.random() ** 3 / 10)
            instance.kill()
        instance.launch(lanes=random.randint(1, 4), appendfsync=POLICIES[kill % 3])
        instance.wait_until_ready()
        ledger.recover(instance.client)


def test_writes_right_after_each_start_survive(instance):
    for count in range(1, 5):
        instance.launch(appendonly="yes")
        instance.wait_until_ready()
        assert set(instance.call.each("APPEND @ .")) == {count}
        instance.kill()


def test_a_job_that_a_blocked_client_received_does_not_return(instance):
    client = instance.start(appendonly="yes", lanes=4)
    worker = instance.caller()
    worker.send("BLMOVE a b LEFT LEFT 0", "BLPOP c a 0")
    until(lambda: instance.info("blocked_clients") == 1)
    client.rpush("a", 1, 2, 3)
    assert (worker.read(), worker.read()) == ("1", ["a", "2"])
    instance.restart()
    assert instance.call.each("LRANGE @ 0 -1", "ab") == [["3"], ["1"]]


def overwrite(client):
    for _ in range(20):
        client.set("k", value := random.randbytes(100_000))
    return value


def test_a_rewrite_leaves_one_small_file(instance):
    client = instance.start(appendonly="yes", auto_aof_rewrite_percentage=0, auto_aof_rewrite_min_size="1mb")
    rewrites, value = instance.info("aof_rewrites"), overwrite(client)
    until(lambda: instance.info("aof_current_size") > 2_000_000)
    rewrite(client)
    assert instance.info("aof_rewrites") == rewrites + 1
    assert len(value) < instance.info("aof_base_size") < 1_000_000
    instance.stop()
    (file,) = journal_files(instance.directory)
    assert file.suffix == ".journal" and file.stat().st_size < 1_000_000
    assert check_file(file).returncode == 0
    assert not instance.rdb.exists()
    assert instance.start().get("k") == value


def test_only_large_frames_that_shrink_are_compressed(instance):
    client, values = instance.start(appendonly="yes"), {}
    (file,) = journal_files(instance.directory)
    for setting, value, is_plain in [
        ("yes", b"a" * 3000, True),
        ("yes", random.randbytes(50_000), True),
        ("no", b"b" * 50_000, True),
        ("yes", b"c" * (9 << 20), True),
        ("yes", b"d" * 50_000, False),
    ]:
        until(lambda: instance.info("aof_buffer_length") == 0)
        client.config_set("rdbcompression", setting)
        client.set(key := len(values), value)
        values[key] = value
        assert (value in file.read_bytes()) == is_plain
    assert (
        instance.info("aof_compression_input_bytes") > 50_000 > instance.info("aof_compression_output_bytes")
    )
    assert check_file(file).returncode == 0
    assert instance.restart().mget(values) == list(values.values())


def test_a_writer_that_lags_does_not_compress(disk):
    value = b"v" * (1 << 20)
    with Instance(disk.data, disk.environment) as instance:
        # The backlog that writes may build up is a part of the limit.
        client = instance.start(appendonly="yes", maxmemory="8gb")
        with disk.stalled("write"):
            for key in range(16):
                instance.caller().connection.send_command("SET", key, value)
            until(lambda: instance.info("aof_buffer_length") > 16 * len(value))
        client.set("last", 1)
        assert 6 < instance.info("aof_compression_input_bytes") / len(value) < 10
        assert instance.restart().mget(range(16)) == [value] * 16


def test_a_journal_is_rewritten_when_it_has_grown(instance):
    client = instance.start(appendonly="yes")
    rewrites, value = instance.info("aof_rewrites"), overwrite(client)
    assert instance.info("aof_rewrites") == rewrites
    client.config_set("auto-aof-rewrite-min-size", "1mb")
    until(lambda: instance.info("aof_rewrites") > rewrites and instance.info("aof_current_size") < 1_000_000)
    assert instance.restart().get("k") == value


def test_the_journal_is_turned_on_and_off_at_runtime(instance):
    client = instance.start()
    client.mset(dict.fromkeys(KEYS, 1))
    client.config_set("appendonly", "yes")
    assert instance.info("aof_enabled") == 1
    wait_until_idle(client)
    assert instance.call.pipeline("DEL key:0", "WAITAOF 1 0 0") == [1, [1, 0]]
    assert instance.restart(appendonly="yes").dbsize() == len(KEYS) - 1
    instance.client.config_set("appendonly", "no")
    assert instance.info("aof_enabled") == 0
    with refused("appendonly is disabled"):
        instance.call("WAITAOF 1 0 0")


def test_an_rdb_file_seeds_the_journal_which_then_takes_precedence(instance):
    instance.start()
    instance.call.pipeline("MSET a old b old c old", "SAVE")
    instance.kill()
    instance.launch(appendonly="yes")
    instance.wait_until_ready()
    instance.call.pipeline("SET a new", "DEL b")
    assert instance.restart().mget("a", "b", "c") == [b"new", None, b"old"]
    instance.client.flushall()
    assert instance.restart().dbsize() == 0


def test_an_unused_journal_is_set_aside_at_the_first_write(instance):
    instance.start(appendonly="yes").set("k", "outdated")
    assert instance.restart(appendonly="no").get("k") is None
    assert instance.restart(appendonly="yes").get("k") == b"outdated"
    instance.restart(appendonly="no")
    assert "is not loaded, because `appendonly` is off" in instance.stop()
    assert instance.start(appendonly="yes").get("k") == b"outdated"
    instance.restart(appendonly="no").set("k", "new")
    until(lambda: not journal_files(instance.directory))
    assert instance.restart(appendonly="yes").get("k") is None
    assert any(b"outdated" in content for content in instance.files().values())


def test_evicted_keys_do_not_return_with_more_memory(instance):
    client = instance.start(appendonly="yes", maxmemory="16mb", maxmemory_policy="allkeys-lru")
    for number in range(1000):
        client.set(number, bytes(30_000))
    client.config_set("maxmemory", "256mb")
    keys = set(client.keys())
    instance.stop()
    assert 0 < len(keys) < 1000
    assert set() < set(instance.start(maxmemory="256mb").keys()) <= keys
