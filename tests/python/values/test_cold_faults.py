"""Tests cold values on a disk that fills up, slows down, stalls, fails and corrupts data, and with bad settings."""

import contextlib
import errno
import os
import pathlib
import re
import resource
import signal
import subprocess
import time

import pytest

from support.cluster import until
from support.cold import COLD, MB, VALUE_BYTES, check, fill, stats, value, wait_for_disk
from support.metrics import scrape
from support.nodes import PASSWORD
from support.persistence import BACKENDS, Instance, refused
from support.server import BINARY, PATIENCE_SECONDS, Server

# Large values fill the memory with few commands. KEYS of them are as large as all of `maxmemory`.
SIZE = 16_000
KEYS = 64 * MB // SIZE
TIMEOUT_MS = 200
FAULTS = [f"fail {errno.ENOSPC}", f"fail {errno.EIO}", "stall 2000"]


@pytest.fixture
def instance(disk):
    with Instance(disk.data, disk.environment) as instance:
        instance.settings |= COLD
        yield instance


def start_full(instance, **settings):
    """Returns a client and its keys, many of which are cold."""
    client = instance.start(**settings)
    keys = fill(client, KEYS, SIZE)
    assert stats(client)["cold_keys"] > KEYS // 10
    assert client.dbsize() == KEYS
    return client, keys


def process_path(instance):
    return pathlib.Path(f"/proc/{instance.server.process.pid}")


def process_number(instance, file, field):
    return int(re.search(rf"^{field}:\s*(\d+)", (process_path(instance) / file).read_text(), re.M)[1])


def cold_files(instance):
    """The files have no names, so these are the server's descriptors."""
    files = []
    for path in (process_path(instance) / "fd").iterdir():
        with contextlib.suppress(FileNotFoundError):
            if os.readlink(path).startswith(f"{instance.directory}/"):
                files.append(path)
    assert len(files) == 2
    return files


def assert_recovers(client):
    """Checks that values move to the disk again, and come back from it."""
    client.config_set("cold-read-timeout", COLD["cold_read_timeout"])
    client.flushall()

    def keeps_every_key():
        return not check(client, fill(client, KEYS, SIZE, "later"), SIZE)

    until(keeps_every_key)


def alert(client, name):
    return client.info("alerts")[f"alert_{name}"]["state"]


def test_hits_on_disk_are_real_reads_and_are_told_from_hits_in_memory(instance):
    client, keys = start_full(instance)
    read_before = process_number(instance, "io", "read_bytes")
    assert not check(client, keys, SIZE)
    wait_for_disk(client)
    cold = stats(client)
    assert cold["cold_status"] == "ok"
    assert 0 < cold["cold_hits"] < KEYS == cold["cold_hits"] + cold["memory_hits"]
    assert process_number(instance, "io", "read_bytes") - read_before >= cold["cold_fetches"] * SIZE > 0
    assert 0 < cold["cold_fetch_p50_us"] <= cold["cold_fetch_p99_us"]
    assert cold["cold_keys"] * SIZE <= cold["cold_bytes"] <= cold["cold_file_used_bytes"] <= 512 * MB
    metrics = scrape(instance.server, PASSWORD)
    for name in ("memory_hits", "cold_hits", "cold_fetches", "cold_checksum_failures"):
        assert metrics[f"ringlane_{name}"].samples[0].value == cold[name]
    top = [BINARY, "top", "--once", "--port", str(instance.port), "--pass", PASSWORD]
    assert f"{cold['cold_hits']} on disk" in subprocess.check_output(top, text=True)
    client.config_resetstat()
    assert [stats(client)[name] for name in ("cold_hits", "cold_fetches", "cold_fetch_p99_us")] == [0, 0, 0]


@pytest.mark.parametrize("has_tmpfile", [True, False])
def test_the_files_are_nameless_direct_and_reserved(instance, disk, has_tmpfile):
    with contextlib.nullcontext() if has_tmpfile else disk.failing("tmpfile", errno.EOPNOTSUPP):
        instance.start(cores=min(os.sched_getaffinity(0)))
    assert not list(disk.data.iterdir())
    for path in cold_files(instance):
        assert (".ringlane-cold-" not in os.readlink(path)) == has_tmpfile
        assert path.stat().st_blocks * 512 >= path.stat().st_size == 256 * MB
        assert int(str(process_number(instance, f"fdinfo/{path.name}", "flags")), 8) & os.O_DIRECT

    def threads():
        names = process_path(instance).glob("task/*/comm")
        return [int(name.parent.name) for name in names if name.read_text().startswith("cold-")]

    until(lambda: len(threads()) == 16)
    assert all(os.sched_getaffinity(thread) == os.sched_getaffinity(0) for thread in threads())


def refusal(environment=None, prepare=None, **settings):
    """Returns the one line about cold values of a start that must fail."""
    server = Server(environment=environment, **COLD | settings)
    server.prepare, server.expected_code = prepare, 1
    server.launch()
    with contextlib.ExitStack() as stack:
        stack.push(server)
        assert server.process.stdout.readline() == ""
        server.process.wait(PATIENCE_SECONDS)
        (line,) = (line for line in server.logged().splitlines() if "cold-" in line)
        return line


def test_a_bad_directory_or_size_gets_one_line(disk):
    assert f"cold-dir {disk.data}/missing does not exist" in refusal(dir=disk.data, cold_dir="missing")
    assert "is not a directory" in refusal(cold_dir=disk.control / "synced")
    assert "is in memory" in refusal(cold_dir="/dev/shm")
    for size in ("1", "1mb", str(2**63 - 1)):
        assert "with --lanes 2, choose 2mb to" in refusal(cold_size=size)
    assert "larger than the file system" in refusal(cold_size="16000gb")
    assert "ulimit -f" in refusal(prepare=lambda: resource.setrlimit(resource.RLIMIT_FSIZE, (MB, MB)))
    for operation, error, expected in [
        ("change", errno.EACCES, "is not writable"),
        ("change", errno.EROFS, "ReadWritePaths="),
        ("change", errno.EINVAL, "does not support direct I/O"),
        ("write", errno.EINVAL, "does not support direct I/O"),
        ("read", errno.EINVAL, "does not support direct I/O"),
        ("write", errno.EIO, "Input/output error"),
    ]:
        with disk.failing(operation, error):
            assert expected in refusal(disk.environment, cold_dir=disk.data)
    assert not list(disk.data.iterdir())


@pytest.mark.long
def test_a_disk_without_enough_free_space_does_not_prevent_a_start(instance, disk):
    system = os.statvfs(disk.data)
    with disk.failing("write", errno.ENOSPC):
        client = instance.start(cold_size=system.f_blocks * system.f_frsize)
    assert instance.server.logged().count("Could not reserve cold-size") == 1
    assert all(path.stat().st_blocks == 0 for path in cold_files(instance))
    assert_recovers(client)


@pytest.mark.long
@pytest.mark.parametrize(("error", "status"), [(errno.ENOSPC, "full"), (errno.EIO, "failing")])
def test_failed_writes_become_evictions(instance, disk, error, status):
    client, keys = start_full(instance)
    with disk.failing("write", error):
        keys += fill(client, KEYS, SIZE, "more")
        cold = stats(client)
        assert cold["cold_status"] == status and os.strerror(error) in cold["cold_last_error"]
        assert cold["cold_write_errors"] > 0 and cold["cold_evicted_unspilled"] > 0
        assert 0 < len(check(client, keys, SIZE)) <= instance.info("evicted_keys")
    minutes = instance.info("uptime_in_seconds") // 60
    assert 1 <= instance.server.logged().count("Could not write cold values") <= 1 + minutes
    assert_recovers(client)


def test_noeviction_refuses_writes_on_a_full_disk_and_keeps_its_keys(instance, disk):
    client, keys = start_full(instance, maxmemory_policy="noeviction")
    with disk.failing("write", errno.ENOSPC):
        with refused("maxmemory"):
            fill(client, KEYS, SIZE, "more")
        assert not check(client, keys, SIZE)
    assert instance.info("evicted_keys") == 0


@pytest.mark.long
def test_a_file_size_limit_acts_as_a_smaller_file(instance):
    client = instance.start()
    resource.prlimit(instance.server.process.pid, resource.RLIMIT_FSIZE, (32 * MB, 32 * MB))
    keys = fill(client, 4 * KEYS, SIZE)
    assert os.strerror(errno.EFBIG) in stats(client)["cold_last_error"]
    assert KEYS < len(keys) - len(check(client, keys, SIZE)) < 2 * KEYS
    instance.stop()


def test_failed_reads_are_misses(instance, disk):
    client, keys = start_full(instance)
    with disk.failing("read", errno.EIO):
        missing = check(client, keys, SIZE)
        cold = stats(client)
    assert cold["cold_status"] == "failing" and cold["cold_read_errors"] > 0
    assert 0 < len(missing) == cold["cold_evicted_unreadable"] == instance.info("keyspace_misses")
    assert client.exists(*missing) == 0
    assert check(client, keys, SIZE) == missing


def test_a_corrupted_value_is_a_miss_and_is_counted(instance):
    client, keys = start_full(instance)
    corrupted = []
    for path in cold_files(instance):
        with path.open("r+b", buffering=0) as file:
            content = file.read(MB // 8)
            key = next(key for key in keys if value(key, 32) in content)
            position = content.index(value(key, 32))
            os.pwrite(file.fileno(), bytes([content[position] ^ 1]), position)
            corrupted.append(key)
    assert sorted(check(client, keys, SIZE)) == sorted(corrupted)
    cold = stats(client)
    assert cold["cold_checksum_failures"] == cold["cold_evicted_unreadable"] == 2


@pytest.mark.long
@pytest.mark.parametrize("damage", ["noise", "truncation"])
def test_compaction_survives_a_destroyed_file(instance, damage):
    client, keys = start_full(instance, cold_size="128mb")
    for path in cold_files(instance):
        with path.open("r+b") as file:
            file.truncate(file.write(os.urandom(64 * MB) if damage == "noise" else b""))
    keys += fill(client, 4 * KEYS, SIZE, "more")
    assert len(keys) - len(check(client, keys, SIZE)) == client.dbsize() > KEYS
    assert_recovers(client)


@pytest.mark.parametrize("io", BACKENDS)
def test_a_stalled_read_holds_up_only_its_client_and_then_misses(instance, disk, io):
    client, keys = start_full(instance, io=io, lanes=1)
    reader = instance.caller().connection
    with disk.stalled("read") as wait_until_stalled:
        reader.send_command("MGET", *keys[::20])
        wait_until_stalled()
        assert client.incr("counter") == 1
        assert not reader.can_read(0)
        client.config_set("cold-read-timeout", TIMEOUT_MS)
        values = reader.read_response(disable_decoding=True)
        assert None in values
        assert all(found in (None, value(key, SIZE)) for key, found in zip(keys[::20], values, strict=True))
        assert stats(client)["cold_status"] == "stalled"
        assert check(client, keys[1::20], SIZE)
    client.config_set("cold-read-timeout", COLD["cold_read_timeout"])
    until(lambda: stats(client)["cold_status"] != "stalled")
    # During the stall, the memory for replies could only come from evictions.
    before, left = stats(client), [key for key in keys[2::20] if client.exists(key)]
    assert KEYS + 1 - client.dbsize() == before["cold_evicted_unreadable"] + before["cold_evicted_unspilled"]
    assert not check(client, left, SIZE)
    assert stats(client)["cold_hits"] > before["cold_hits"]


def test_stalled_writes_delay_neither_clients_nor_a_shutdown(instance, disk):
    client, keys = start_full(instance)
    with disk.stalled("write"):
        keys += fill(client, KEYS, SIZE, "more", paced=False)
        assert check(client, keys, SIZE)
        cold = stats(client)
        assert cold["cold_evicted_unspilled"] > 0 and cold["cold_fetches"] > 0
        assert cold["cold_timeouts"] == cold["cold_evicted_unreadable"] == 0
        instance.stop()


@pytest.mark.long
def test_neither_a_long_queue_nor_a_paused_process_is_a_timeout(instance, disk):
    client, keys = start_full(instance)
    client.config_set("cold-read-timeout", 2000)
    reader = instance.caller().connection
    with disk.slow("read", 200) as wait_until_reading:
        reader.send_command("MGET", *keys[::5])
        wait_until_reading()
        instance.server.process.send_signal(signal.SIGSTOP)
        time.sleep(3)
        instance.server.process.send_signal(signal.SIGCONT)
        assert reader.read_response(disable_decoding=True) == [value(key, SIZE) for key in keys[::5]]
    assert stats(client)["cold_timeouts"] == 0


@pytest.mark.long
def test_a_slow_disk_causes_evictions_and_alerts(instance, disk):
    client, keys = start_full(instance)
    with disk.slow("write", 2000), disk.slow("read", 20):
        keys += fill(client, 2 * KEYS, SIZE, "more", paced=False)
        assert check(client, keys, SIZE)
        until(lambda: alert(client, "cold-evictions") == "firing" and alert(client, "cold-latency") != "ok")
    assert_recovers(client)


@pytest.mark.long
@pytest.mark.parametrize("rule", FAULTS)
def test_the_alert_ends_when_the_disk_recovers_even_without_traffic(instance, disk, rule):
    client = instance.start(cold_read_timeout=TIMEOUT_MS)
    with disk.rule("write", rule):
        fill(client, KEYS, SIZE, paced=False)
        until(lambda: alert(client, "cold-disk") == "firing")
    until(lambda: "alert cold-disk is resolved" in instance.server.logged())
    assert stats(client)["cold_status"] == "ok"
    assert_recovers(client)


def start_limited(instance):
    """A smaller `maxmemory` would apply only to keys and values, and not to the process."""
    return instance.start(maxmemory="128mb", cold_size="48mb")


def assert_within_limits(instance):
    assert process_number(instance, "status", "VmHWM") << 10 <= 128 * MB
    assert sum(path.stat().st_size for path in cold_files(instance)) <= 48 * MB


@pytest.mark.parametrize(
    "size", [SIZE, *(pytest.param(it, marks=pytest.mark.long) for it in (600, VALUE_BYTES))]
)
def test_memory_and_files_stay_within_their_limits(instance, size):
    client, keys = start_limited(instance), []
    while stats(client)["cold_written_bytes"] < 3 * 48 * MB:
        keys += fill(client, 32 * MB // size, size, len(keys), paced=False)
        check(client, keys[::50], size)
    cold = stats(client)
    assert cold["cold_evicted_for_space"] > 0 and cold["cold_evicted_unreadable"] == 0
    assert cold["cold_status"] == "ok" and cold["cold_bytes"] > 24 * MB
    assert_within_limits(instance)


@pytest.mark.long
@pytest.mark.parametrize("rule", FAULTS)
def test_memory_stays_within_its_limit_on_a_faulty_disk(instance, disk, rule):
    client = start_limited(instance)
    with disk.rule("write", rule):
        fill(client, 4 * KEYS, SIZE, paced=False)
        assert_within_limits(instance)
