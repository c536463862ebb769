"""Tests a standalone server with damaged files, and on a disk that stalls, fills up, fails and loses power."""

import contextlib
import errno
import json
import os
import pathlib
import random
import resource
import select
import shutil
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from urllib.request import Request, urlopen

import pytest
import redis

from support.cluster import free_port, until
from support.deployment import KEYS
from support.faulty_disk import journal_files
from support.ledger import Ledger
from support.memcached import Wire
from support.nodes import PASSWORD, connect, is_listening
from support.origins import attempt
from support.persistence import (
    BACKENDS,
    FORMATS,
    Instance,
    background_save,
    check_file,
    corrupt,
    refused,
    rewrite,
    wait_until_idle,
)
from support.server import BINARY, PATIENCE_SECONDS

MB = 1 << 20


@pytest.fixture
def instance(disk):
    with Instance(disk.data, disk.environment) as instance:
        yield instance


def is_waiting(call):
    return not call.connection.can_read(0.15)


def http(instance, path, **options):
    request = Request(instance.server.url + path, headers={"Authorization": f"Bearer {PASSWORD}"}, **options)
    with urlopen(request, timeout=PATIENCE_SECONDS) as response:
        return response.read()


def start_with_problem(instance, **settings):
    instance.launch(**settings)
    instance.wait_until_ready()
    until(lambda: instance.info("persistence_problems") > 0)
    assert instance.info("persistence_error")
    return instance.client


@pytest.mark.parametrize("policy", ["always", "everysec"])
def test_a_power_loss_under_load_keeps_what_was_synced(instance, disk, policy):
    ledger = Ledger(instance.start(appendonly="yes", appendfsync=policy, lanes=3))
    instance.client.waitaof(1, 0, 0)
    for tail, io in [("missing", "auto"), ("torn", "epoll"), ("zeros", "auto")]:
        synced = list(ledger.acknowledged)
        with disk.slow("sync", 3), ledger.running(instance.port):
            if tail == "torn":
                instance.client.bgrewriteaof()
            time.sleep(random.random() / 20)
            instance.kill()
        disk.lose_power(tail)
        ledger.recover(instance.start(io=io), None if policy == "always" else synced)


def test_everysec_syncs_by_itself_and_a_shutdown_always_syncs(instance, disk):
    client = instance.start(appendonly="yes")
    client.set("a", 1)
    (file,) = journal_files(disk.data)
    size = file.stat().st_size
    until(lambda: disk.synced_length(file) >= size)
    client.config_set("appendfsync", "no")
    client.set("b", 2)
    instance.stop()
    disk.lose_power()
    assert instance.start().dbsize() == 2


@pytest.mark.parametrize("io", BACKENDS)
def test_under_always_nobody_sees_a_write_before_it_is_synced(instance, disk, io):
    client = instance.start(appendonly="yes", appendfsync="always", io=io)
    writer, reader, worker = (instance.caller() for _ in range(3))
    worker.send("BLPOP jobs 0")
    until(lambda: instance.info("blocked_clients") == 1)
    (file,) = journal_files(disk.data)
    with ThreadPoolExecutor() as pool, disk.stalled("sync") as wait_for_hit:
        writer.send("RPUSH jobs first second")
        wait_for_hit()
        until(lambda: b"second" in file.read_bytes())
        reader.send("LRANGE jobs 0 -1")
        upload = pool.submit(http, instance, "/cache/page", data=b"v", method="PUT")
        assert client.ping() and instance.info("aof_enabled")
        assert all(map(is_waiting, [writer, reader, worker])) and not upload.done()
    assert (writer.read(), worker.read(), reader.read()[-1]) == (2, ["jobs", "first"], "second")
    upload.result()


def test_waitaof_waits_for_the_sync(instance, disk):
    instance.start(appendonly="yes")
    call = instance.call
    with disk.stalled("sync"):
        assert call.pipeline("MSET a 1 b 2 c 3", "WAITAOF 1 0 20") == ["OK", [0, 0]]
        assert call.transaction("WAITAOF 1 0 0") == [[0, 0]]
        call.send("WAITAOF 1 0 0")
        assert is_waiting(call)
    assert call.read() == [1, 0]
    instance.kill()
    disk.lose_power()
    assert instance.start().dbsize() == 3


@pytest.mark.parametrize("io", BACKENDS)
def test_a_stalled_write_holds_back_writers_but_not_readers(instance, disk, io):
    client = instance.start(appendonly="yes", io=io, auto_aof_rewrite_percentage=0)
    client.mset(dict.fromkeys(KEYS, 1))
    writers, value = [instance.connect() for _ in range(56)], random.randbytes(MB)
    with ThreadPoolExecutor(len(writers)) as pool, disk.stalled("write"):
        writes = [pool.submit(writer.set, number, value) for number, writer in enumerate(writers)]
        until(lambda: client.dbsize() > len(KEYS))
        time.sleep(0.5)
        assert client.ping() and set(client.mget(KEYS)) == {b"1"}
        # The limit is 2 MiB here, and writes that are under way when it is reached still complete.
        assert client.dbsize() - len(KEYS) <= 48
        assert not any(write.done() for write in writes)
    assert all(write.result() for write in writes)
    assert instance.restart().dbsize() == len(KEYS) + len(writers)


def test_a_late_sync_holds_back_writers_but_not_readers(instance, disk):
    client = instance.start(appendonly="yes")

    def is_write_held_back():
        before = client.get("k")
        instance.call.send("INCR k")
        if is_waiting(instance.call) and client.get("k") == before:
            return True
        instance.call.read()
        return False

    # Long values are parsed apart from the other input, which has to stay in order while they wait.
    values = {f"long:{number}": random.randbytes(20_000 + 7000 * number) for number in range(12)}
    pipeline = instance.connect().pipeline(transaction=False)
    for key, value in values.items():
        pipeline.set(key, value).get(key)

    with ThreadPoolExecutor(1) as pool, disk.stalled("sync"):
        until(is_write_held_back)
        replies = pool.submit(pipeline.execute)
        assert is_waiting(instance.call) and client.ping() and instance.info("aof_enabled")
    assert instance.call.read() == int(client.get("k"))
    assert replies.result()[1::2] == list(values.values())


def test_a_full_disk_refuses_writes_until_it_has_space_again(instance, disk):
    client = instance.start(appendonly="yes")
    client.mset(dict.fromkeys(KEYS, 1))
    with disk.failing("write", errno.ENOSPC):
        with pytest.raises(redis.RedisError):
            instance.call("SET unacknowledged 1")
        until(lambda: instance.info("aof_last_write_status") == "err")
        for write in [
            "SET a 1",
            "MSET a 1 b 2 c 3",
            "DEL key:0",
            "FLUSHALL",
            "EVAL redis.call('INCR','a') 0",
        ]:
            with refused("MISCONF"):
                instance.call(write)
        assert client.exists(*KEYS) == len(KEYS)
        assert "space" in str(instance.info("persistence_error"))
        until(
            lambda: any(
                it["name"] == "persistence" and it["state"] != "ok"
                for it in json.loads(http(instance, "/alerts"))
            )
        )
    until(lambda: attempt(client.set, "recovered", 1))
    until(
        lambda: (instance.info("aof_last_write_status"), instance.info("persistence_problems")) == ("ok", 0)
    )
    keys = set(client.keys())
    assert set(instance.restart().keys()) == keys


def test_a_failed_sync_disconnects_waiting_clients_and_abandons_the_file(instance, disk):
    client = instance.start(appendonly="yes", appendfsync="always")
    client.set("before", 1)
    (abandoned,) = journal_files(disk.data)
    with disk.failing("sync", errno.EIO):
        with pytest.raises(redis.ConnectionError):
            instance.call("SET unacknowledged 1")
        until(lambda: instance.info("aof_last_write_status") == "err")
        with refused("MISCONF"):
            client.set("refused", 1)
    until(lambda: attempt(client.set, "after", 1))
    assert not abandoned.exists()
    instance.kill()
    disk.lose_power()
    assert instance.start().mget("before", "refused", "after") == [b"1", None, b"1"]


def test_turning_a_failed_journal_off_allows_writes_again(instance, disk):
    client = instance.start(appendonly="yes")
    with disk.failing("write", errno.ENOSPC):
        attempt(instance.call, "SET k 1")
        until(lambda: instance.info("aof_last_write_status") == "err")
        client.config_set("appendonly", "no")
        until(lambda: attempt(client.set, "k", 2))


def test_unfinished_rewrites_lose_and_repeat_nothing(instance, disk):
    instance.start(appendonly="yes").rpush("list", 0)
    with disk.failing("write", errno.ENOSPC, ".partial") as wait_for_hit:
        instance.call.send("BGREWRITEAOF")
        wait_for_hit()
        instance.kill()
    instance.start().rpush("list", 1)
    with disk.stalled("sync", ".partial") as wait_for_hit:
        instance.call.send("BGREWRITEAOF")
        wait_for_hit()
        instance.kill()
    assert instance.start().lrange("list", 0, -1) == [b"0", b"1"]
    assert len(journal_files(disk.data)) == 1


def test_a_save_holds_only_its_own_client(instance, disk):
    client = instance.start()
    client.set("k", "saved")
    with disk.stalled("sync") as wait_for_hit:
        instance.call.send("SAVE")
        wait_for_hit()
        assert client.mset(dict.fromkeys(KEYS, 1))
        with refused("in progress"):
            client.execute_command("BGSAVE")
        assert is_waiting(instance.call) and not instance.rdb.exists()
    assert instance.call.read() == "OK"
    assert disk.synced_length(instance.rdb) == instance.rdb.stat().st_size
    assert instance.info("rdb_changes_since_last_save") > 0
    with disk.stalled("sync") as wait_for_hit:
        client.bgsave()
        wait_for_hit()
        instance.kill()
    assert instance.start().keys() == [b"k"]


def test_a_save_is_scheduled_behind_a_rewrite(instance, disk):
    client = instance.start(appendonly="yes")
    client.set("k", 1)
    with disk.stalled("write"):
        client.bgrewriteaof()
        assert instance.call("BGSAVE SCHEDULE").startswith("Background saving")
        with refused("in progress"):
            client.bgrewriteaof()
    until(instance.rdb.exists)
    wait_until_idle(client)
    assert instance.restart(appendonly="no").get("k") == b"1"


@pytest.mark.parametrize(("command", "niceness"), [("SAVE", 0), ("BGSAVE", 10)])
def test_only_a_background_save_runs_at_a_low_priority(instance, disk, command, niceness):
    instance.start().set("k", 1)
    pid = instance.server.process.pid
    with disk.stalled("sync") as wait_for_hit:
        instance.call.send(command)
        wait_for_hit()
        threads = {}
        for task in pathlib.Path(f"/proc/{pid}/task").iterdir():
            # Other threads may end meanwhile.
            with contextlib.suppress(OSError):
                threads[(task / "comm").read_text().strip()] = os.getpriority(os.PRIO_PROCESS, int(task.name))
        assert threads["snapshot"] == min(threads["disk"] + niceness, 19)


def test_a_shutdown_waits_for_a_slow_save(instance, disk):
    instance.start(save="3600 1").set("k", 1)
    with disk.stalled("sync") as wait_for_hit:
        instance.server.process.terminate()
        wait_for_hit()
        # A server that does not save ends within a second.
        time.sleep(1.2)
    instance.wait_for_exit()
    assert instance.start().get("k") == b"1"


@pytest.mark.parametrize(
    ("operation", "error"), [("write", errno.ENOSPC), ("sync", errno.EIO), ("change", errno.EROFS)]
)
def test_a_failed_save_keeps_the_previous_file(instance, disk, operation, error):
    client = instance.start(save="3600 1")
    instance.call.pipeline("SET k old", "SAVE", "SET k new")
    before = instance.files(), client.lastsave()
    with disk.failing(operation, error):
        with refused(os.strerror(error)):
            client.save()
        assert background_save(client) == "err"
        assert instance.info("persistence_problems") > 0
        assert client.set("k", "newer")
        assert (instance.files(), client.lastsave()) == before
        assert os.strerror(error) in instance.stop(code=1)
    assert instance.files() == before[0]


def test_a_failed_save_stops_writes_only_after_one_has_succeeded(instance, disk):
    client = instance.start(save="3600 1", stop_writes_on_bgsave_error="yes")
    for outcome in (contextlib.nullcontext(), refused("MISCONF")):
        with disk.failing("write", errno.ENOSPC):
            assert background_save(client) == "err"
            with outcome:
                client.set("k", 1)
            assert client.get("k") == b"1"
        assert background_save(client) == "ok"
        assert client.set("k", 1) and instance.info("persistence_problems") == 0


def test_a_read_only_directory_refuses_writes_under_always_or_if_it_has_a_journal(instance, disk):
    with disk.failing("change", errno.EROFS):
        client = start_with_problem(instance, appendonly="yes", appendfsync="always")
        with refused("MISCONF"):
            client.set("k", 1)
        client.config_set("appendfsync", "everysec")
        until(lambda: attempt(client.set, "k", 1))
        log = instance.stop()
        assert "Read-only" in log and "only in memory" in log
    instance.start(appendfsync="everysec").set("k", 2)
    instance.stop()
    with disk.failing("change", errno.EROFS):
        assert start_with_problem(instance).get("k") == b"2"
        with refused("MISCONF"):
            instance.client.set("k", 3)
    until(lambda: attempt(instance.client.set, "k", 4))
    assert instance.restart().get("k") == b"4"


def test_a_second_process_leaves_a_locked_journal_alone(instance):
    instance.start(appendonly="yes").set("first", 1)
    with Instance(instance.directory) as second:
        client = start_with_problem(second, appendonly="yes", appendfsync="always")
        with refused("MISCONF"):
            client.set("second", 1)
        client.config_set("appendfsync", "everysec")
        until(lambda: attempt(client.set, "second", 1))
        assert second.restart(appendonly="no").set("second", 1)
        second.stop()
    assert instance.restart().keys() == [b"first"]


def test_a_memcached_write_waits_while_the_server_loads(instance, disk):
    kind = next(iter(FORMATS))
    instance.start(**FORMATS[kind]).mset({"deleted": "old", "replaced": "old"})
    instance.stop()
    port = free_port()
    with disk.stalled("read", f".{kind}") as wait_for_hit:
        instance.launch(memcached_port=port)
        wait_for_hit()
        until(lambda: is_listening(port))
        with Wire(port) as wire:
            wire.send(b"set login 0 0 %d\r\ndefault %s\r\n" % (8 + len(PASSWORD), PASSWORD.encode()))
            assert wire.line() == b"STORED\r\n"
            assert wire.ask(b"get deleted\r\n").startswith(b"SERVER_ERROR LOADING")
            wire.send(b"delete deleted noreply\r\nset replaced 0 0 3 noreply\r\nnew\r\n")
    instance.wait_until_ready()
    until(lambda: instance.client.mget("deleted", "replaced") == [None, b"new"])


@pytest.mark.parametrize("kind", FORMATS)
def test_clients_are_told_to_wait_while_the_server_loads(instance, disk, kind):
    instance.start(**FORMATS[kind]).mset(dict.fromkeys(KEYS, 1))
    instance.stop()
    port = free_port()
    probe = [BINARY, "ping", "--ready", "-p", str(port), "-a", PASSWORD]
    with disk.stalled("read", f".{kind}") as wait_for_hit:
        instance.launch(port=port)
        wait_for_hit()
        until(lambda: is_listening(port))
        with connect(port) as client:
            assert client.info("persistence")["loading"] == 1
            for command in ("GET key:0", "SET key:0 2", "MGET a b c", "DBSIZE", "FLUSHALL", "SAVE"):
                with pytest.raises(redis.BusyLoadingError):
                    client.execute_command(*command.split())
        assert subprocess.run(probe).returncode != 0
        assert not select.select([instance.server.process.stdout], [], [], 0)[0]
    instance.wait_until_ready()
    assert (instance.info("loading"), set(instance.client.mget(KEYS))) == (0, {b"1"})
    assert subprocess.run(probe).returncode == 0


@pytest.mark.parametrize("kind", FORMATS)
def test_a_shutdown_while_loading_keeps_the_data(instance, disk, kind):
    instance.start(**FORMATS[kind]).mset(dict.fromkeys(KEYS, 1))
    instance.stop()
    with disk.stalled("read", f".{kind}") as wait_for_hit:
        instance.launch()
        wait_for_hit()
        instance.server.process.terminate()
        time.sleep(0.1)
    instance.wait_for_exit()
    assert instance.start().dbsize() == len(KEYS)


def write_journal(instance):
    """Returns a file with three writes, each of which was synced before the next."""
    instance.start(appendonly="yes", appendfsync="always")
    for key in ("first", "second", "third"):
        instance.client.set(key, 1)
    instance.kill()
    (file,) = journal_files(instance.directory)
    return file


@pytest.mark.parametrize("tail", [b"", bytes(4096), b"\xff" * 4096], ids=["cut", "zeros", "garbage"])
def test_a_torn_tail_ends_the_journal(instance, tail):
    file = write_journal(instance)
    file.write_bytes(file.read_bytes().partition(b"third")[0] + tail)
    instance.start().set("later", 1)
    assert instance.info("persistence_problems") == 0
    assert file.name in instance.stop()
    assert set(instance.start().keys()) == {b"first", b"second", b"later"}


@pytest.mark.parametrize("remedy", ["set-aside", "--truncate"])
def test_a_damaged_journal_stops_the_start_and_names_the_remedies(instance, remedy):
    file = write_journal(instance)
    damaged = corrupt(file, b"second")
    log = instance.refusal()
    assert file.name in log and remedy in log and ("offset" in log or "byte" in log)
    assert check_file(file).returncode != 0
    assert file.read_bytes() == damaged
    if remedy == "set-aside":
        assert start_with_problem(instance, damaged_files=remedy).dbsize() == 0
        instance.client.set("new", 1)
        assert instance.restart(damaged_files="stop").keys() == [b"new"]
        assert damaged in instance.files().values()
    else:
        assert check_file(remedy, file).returncode == 0
        assert instance.start().keys() == [b"first"]


def test_a_journal_of_a_newer_version_stops_the_start(instance):
    file = write_journal(instance)
    newer = file.read_bytes().replace(b"RLJOURNL\x03", b"RLJOURNL\x63", 1)
    file.write_bytes(newer)
    assert "version 99" in instance.refusal()
    assert file.read_bytes() == newer


def test_an_unreadable_journal_stops_the_start(instance, disk):
    write_journal(instance)
    with disk.failing("read", errno.EIO):
        assert os.strerror(errno.EIO) in instance.refusal()
    assert instance.start().dbsize() == 3


def rdb(between=b"", version=10, checksum=0):
    """A file with the strings a and z. The checksum 0 is not verified."""
    keys = b"\x00\x01a\x011" + between + b"\x00\x01z\x011"
    return b"REDIS%04d\xfe\x00%b\xff%b" % (version, keys, checksum.to_bytes(8, "little"))


DAMAGED_RDBS = {
    "cut": rdb()[:-11],
    "checksum": rdb(checksum=1),
    "huge-length": rdb(b"\x00\x01k\x81" + (1 << 60).to_bytes(8, "big")),
}


@pytest.mark.parametrize("damage", DAMAGED_RDBS)
def test_a_damaged_rdb_file_is_set_aside(instance, damage):
    instance.rdb.write_bytes(DAMAGED_RDBS[damage])
    assert check_file(instance.rdb).returncode != 0
    assert "dump.rdb" in instance.refusal(damaged_files="stop", save="3600 1")
    assert start_with_problem(instance, damaged_files="auto").dbsize() == 0
    assert not instance.rdb.exists()
    instance.stop()
    assert DAMAGED_RDBS[damage] in instance.files().values()


def test_a_damaged_log_of_redis_is_kept_but_not_loaded(instance):
    command = b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n"
    damaged = command + b"*3\r\n?damage\r\n" + command
    (instance.directory / "old.aof").write_bytes(damaged)
    assert "old.aof" in instance.refusal(appendonly="yes", appendfilename="old.aof", damaged_files="stop")
    assert start_with_problem(instance, damaged_files="auto").dbsize() == 0
    instance.stop()
    assert damaged in instance.files().values()


def test_values_of_modules_are_skipped_and_their_file_is_kept(instance):
    # The value has the module's ID, an integer, a string and the end marker.
    original = rdb(
        b"\x07\x01m\x81" + bytes.fromhex("45e25238df912c03") + b"\x02\x07" + b"\x05\x02{}" + b"\x00"
    )
    instance.rdb.write_bytes(original)
    client = instance.start(save="3600 1")
    assert set(client.keys()) == {b"a", b"z"}
    assert "left out" in str(client.info("persistence")["persistence_error"])
    assert "module" in instance.stop().replace(str(instance.directory), "")
    assert original in instance.files().values()


def test_the_client_of_shutdown_is_disconnected_only_after_the_save(instance, disk):
    instance.start().set("k", 1)
    with disk.slow("sync", 200):
        instance.client.shutdown(save=True)
        assert instance.rdb.exists()
    instance.wait_for_exit()


def test_a_start_waits_for_the_journal_of_a_process_that_is_ending(instance):
    instance.start(appendonly="yes").set("k", 1)
    with Instance(instance.directory) as second:
        second.launch(appendonly="yes", port=(port := free_port()))
        until(lambda: is_listening(port))
        instance.kill()
        second.wait_until_ready()
        assert second.client.get("k") == b"1"


def test_a_damaged_redis_log_does_not_cost_the_snapshot(instance):
    instance.start(save="3600 1").set("k", 1)
    instance.stop()
    snapshot = instance.rdb.read_bytes()
    (instance.directory / "appendonly.aof").write_bytes(b"*1\r\n$7\r\nNOTHING\r\n")
    assert instance.start(appendonly="yes").dbsize() == 0
    instance.stop()
    assert snapshot in instance.files().values()


def test_a_redis_log_is_loaded_only_once(instance):
    (instance.directory / "appendonly.aof").write_bytes(b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$3\r\nold\r\n")
    client = instance.start(appendonly="yes", save="3600 1")
    assert client.getset("k", "new") == b"old"
    client.config_set("appendonly", "no")
    instance.stop()
    assert instance.start().get("k") == b"new"


def test_a_deleted_journal_is_noticed_and_written_again(instance):
    client = instance.start(appendonly="yes", appendfsync="always")
    client.set("k", 1)
    shutil.rmtree(instance.directory / "journal")
    with pytest.raises(redis.RedisError):
        client.set("unknown", 1)
    rewrite(client)
    assert instance.restart().get("k") == b"1"


def test_a_limit_on_the_size_of_files_only_fails_the_save(instance):
    client = instance.start()
    client.set("k", random.randbytes(2 << 20))
    resource.prlimit(instance.server.process.pid, resource.RLIMIT_FSIZE, (1 << 20, 1 << 20))
    with pytest.raises(redis.ResponseError, match="too large"):
        client.save()


def test_only_four_clients_receive_snapshots_at_a_time(instance, disk):
    client = instance.start()
    client.set("k", 1)
    with disk.stalled("sync") as wait_for_hit:
        client.bgsave()
        wait_for_hit()
        for _ in range(4):
            instance.caller().send("SYNC")
        until(lambda: client.info("commandstats").get("cmdstat_sync", {}).get("calls") == 4)
        with pytest.raises(redis.ResponseError, match="4 clients"):
            client.execute_command("SYNC")
