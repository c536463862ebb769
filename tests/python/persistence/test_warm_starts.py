"""Tests what survives a restart, both in an RDB file and in a journal, and that the stored samples still load."""

import json
import os
import shutil
import time

import pytest

from support.cluster import until
from support.deployment import HOUR, KEYS, Caller
from support.faulty_disk import journal_files
from support.origins import HttpOrigin, undelivered, write_settings
from support.persistence import FORMATS, check_file, refused, rewrite
from support.samples import content, fill
from support.server import DATA

SAMPLES_WITH_FLAGS = [("journal", 3), ("rdb", 2)]
SAMPLES = [("journal", 1), ("journal", 2), ("rdb", 1), *SAMPLES_WITH_FLAGS]
# Nothing in a stored sample may expire.
YEAR_2100 = 4_102_444_800_000
SIZES = (3, 600)


@pytest.fixture(params=FORMATS)
def kind(request, instance):
    instance.settings |= FORMATS[request.param]
    return request.param


@pytest.fixture
def origin(instance, tmp_path):
    """A write-behind origin that is unavailable until its status is cleared."""
    with HttpOrigin() as origin:
        origin.status = 503
        instance.arguments = [write_settings(tmp_path, {"api": {"url": origin.url}}, write="behind")]
        yield origin


def compact(instance, kind):
    """Writes the whole state to a new file."""
    if kind == "rdb":
        instance.client.save()
    else:
        rewrite(instance.client)


def crash(instance, kind):
    if kind == "rdb":
        instance.client.save()
    instance.kill()


def metadata(call, part):
    fields = ["version", "created_at", "updated_at", "sliding", "class", "value"]
    return [[sorted(it["tags"]), *map(it.get, fields)] for it in call.each(f"META page{part}:@ VALUE")]


def write_part(instance, part):
    """Writes state of every kind, with names that contain this number. What the server chose is stored as well."""
    call = instance.call
    fill(instance.connect(db=part), SIZES)
    for name in (f"kept{part}", "deleted"):
        call(
            "FUNCTION LOAD",
            f"#!lua name={name}\nredis.register_function('{name}', function() return {part} end)",
        )
    call.pipeline(f"CLASS SET pages{part} page{part}: versions yes jitter 5", "CLASS SET deleted deleted:")
    call.each(f"SET page{part}:@ v TAGS 2 tag{part} other")
    call.each(f"SET gone{part}:@ v TAGS 1 gone{part}")
    call.pipeline("FUNCTION DELETE deleted", "CLASS DEL deleted", f"INVALIDATE TAGS gone{part}")
    call.pipeline(f"SET gone{part}:key:0 again TAGS 1 gone{part}", f"SET dated{part} v PXAT {YEAR_2100}")
    call.pipeline(f"HSET fields{part} a 1 b 2", f"HPEXPIREAT fields{part} {YEAR_2100} FIELDS 1 a")
    call.pipeline(f"SET api:written{part} v", f"SET api:deleted{part} v", f"DEL api:deleted{part}")
    call("SET", f"recorded{part}", json.dumps([metadata(call, part), call(f"LOCK lock{part} {HOUR}")]))
    call(f"PEXPIREAT lock{part} {YEAR_2100}")


def check_part(instance, part):
    call = instance.call
    recorded, token = json.loads(call("GET", f"recorded{part}"))
    assert metadata(call, part) == recorded
    version = recorded[0][1]
    assert int(call(f"SET page{part}:key:0 new KEEPTTL IFVERSION {version}")) > int(version)
    call(f"INVALIDATE TAGS tag{part}")
    assert not any(call.each(f"GET page{part}:@"))
    assert call(f"KEYS gone{part}:*") == [f"gone{part}:key:0"]
    assert call.pipeline(f"LOCK lock{part} {HOUR}", f"UNLOCK lock{part} {token}") == [None, 1]
    assert int(call(f"LOCK lock{part} {HOUR}")) > int(token)
    assert call(f"PEXPIRETIME dated{part}") == YEAR_2100
    assert call(f"HPEXPIRETIME fields{part} FIELDS 2 a b") == [YEAR_2100, -1]
    assert call(f"FCALL kept{part} 0") == part
    assert {"name": f"pages{part}", "prefix": f"page{part}:", "versions": "yes", "jitter": "5%"} in call(
        "CLASS LIST"
    )


def write_everything(instance, kind):
    """In a journal, the first part is in the copy of a rewrite, and the second part is in the changes after it."""
    instance.start(lanes=3)
    write_part(instance, 1)
    compact(instance, kind)
    write_part(instance, 2)


def check_everything(instance, origin):
    origin.values, origin.status = {"deleted1": b"old", "deleted2": b"old"}, None
    client = instance.start(lanes=2)
    assert instance.info("persistence_problems") == 0
    fill(reference := instance.connect(db=3), SIZES)
    for part in (1, 2):
        assert content(instance.connect(db=part)) == content(reference)
        check_part(instance, part)
    assert "deleted" not in str(instance.call.pipeline("CLASS LIST", "FUNCTION LIST"))
    until(lambda: origin.values == {"written1": b"v", "written2": b"v"} and undelivered(client) == 0)


def test_every_kind_of_state_survives_a_kill_and_a_shutdown(instance, kind, origin):
    write_everything(instance, kind)
    # A sliding expiry is too short for a stored sample.
    instance.call(f"SET sliding v PX {HOUR} SLIDING")
    script = instance.client.script_load("return 1")
    crash(instance, kind)
    assert instance.start(lanes=4).script_exists(script) == [False]
    instance.stop()
    check_everything(instance, origin)
    assert instance.call("META sliding")["sliding"] == HOUR


@pytest.mark.parametrize(("kind", "version"), SAMPLES, indirect=["kind"])
def test_the_stored_sample_is_loaded(instance, kind, version, origin):
    """RINGLANE_WRITE=1 writes a missing sample. A released sample must never be replaced."""
    sample = DATA / f"{kind}-{version}"
    if os.environ.get("RINGLANE_WRITE") and not sample.exists():
        write_everything(instance, kind)
        instance.call("RESTORE flagged 0", instance.client.dump("dated1"), "FLAGS", 7)
        crash(instance, kind)
        sample.mkdir(parents=True)
        for file in journal_files(instance.directory) or [instance.rdb]:
            shutil.move(file, sample)
    target = instance.directory / "journal" if kind == "journal" else instance.directory
    shutil.copytree(sample, target, dirs_exist_ok=True)
    assert {check_file(target / file.name).returncode for file in sample.iterdir()} == {0}
    assert kind == "rdb" or f"journal version {version}" in check_file(target).stdout
    check_everything(instance, origin)
    if (kind, version) in SAMPLES_WITH_FLAGS:
        assert instance.call("META flagged")["flags"] == 7


def test_a_class_of_the_settings_file_takes_precedence(instance, kind, tmp_path):
    instance.start()
    instance.call.pipeline("CLASS SET a a: ttl 1h", "CLASS SET b b: ttl 1h")
    crash(instance, kind)
    file = tmp_path / "ringlane.toml"
    file.write_text('[class.a]\nprefix = "a:"\nttl = "2h"\n')
    instance.arguments = [file]
    instance.start()
    assert {it["name"]: it["ttl"] for it in instance.call("CLASS LIST")} == {"a": "2h", "b": "1h"}


def test_flushes_and_swaps_of_one_lane_survive_another_lane_count(instance, kind):
    def databases():
        return [content(instance.connect(db=database)) for database in range(4)]

    instance.start(lanes=3)
    for lanes in (2, 4, 1):
        for database in range(4):
            instance.connect(db=database).mset(dict.fromkeys(KEYS, f"{lanes}:{database}"))
        for port, command in zip(instance.server.lane_ports, ["FLUSHDB", "SWAPDB 0 1"], strict=False):
            with Caller(port) as lane:
                lane(command)
        instance.call.pipeline("SWAPDB 1 2", "SELECT 3", "FLUSHDB", "SELECT 0")
        instance.call.each("APPEND @ .", KEYS[::2])
        expected = databases()
        crash(instance, kind)
        instance.start(lanes=lanes)
        assert databases() == expected


def test_time_passes_while_the_server_is_down(instance, kind):
    client = instance.start()
    instance.call.transaction(
        *(f"SET {key} 1 PX 400" for key in ("brief", "extended", "persisted")),
        *("APPEND brief .", f"PEXPIRE extended {HOUR}", "PERSIST persisted"),
        *("HSET hash brief 1 lasting 2", "HPEXPIRE hash 400 FIELDS 1 brief"),
    )
    deadline = client.pexpiretime("extended")
    crash(instance, kind)
    time.sleep(0.5)
    client = instance.start()
    until(lambda: client.dbsize() == 3)
    assert (client.get("brief"), client.ttl("persisted"), client.hkeys("hash")) == (None, -1, [b"lasting"])
    assert abs(client.pexpiretime("extended") - deadline) < 400


def test_with_less_memory_hot_keys_and_locks_are_kept(instance, kind):
    keys, value = [f"key:{number}" for number in range(20_000)], b"v" * 1500
    hot, appended = keys[::40], keys[1::40]
    client = instance.start()
    token = instance.call("LOCK lock", HOUR)
    client.mset(dict.fromkeys(keys, value))
    for _ in range(8):
        instance.call.each("GET @", hot)
    compact(instance, kind)
    instance.call.each("APPEND @ .", appended)
    crash(instance, kind)

    client = instance.start(maxmemory="16mb", maxmemory_policy="adaptive")
    assert 2000 < client.dbsize() < 12_000
    assert instance.info("rdb_last_load_keys_skipped") > 0
    assert client.mget(hot).count(value) >= 0.9 * len(hot)
    assert set(client.mget(appended)) <= {None, value + b"."}
    assert instance.call("UNLOCK lock", token) == 1
    if kind == "journal":
        # Deleting a key that was left out changes nothing, so the journal must no longer have that key.
        client.delete(*keys)
        assert instance.restart(maxmemory="256mb").dbsize() == 0


def test_keys_that_may_not_be_evicted_are_all_loaded(instance, kind):
    instance.start().mset(dict.fromkeys(range(2000), bytes(10_000)))
    crash(instance, kind)
    for policy in ("noeviction", "volatile-lru"):
        client = instance.start(maxmemory="16mb", maxmemory_policy=policy)
        assert client.dbsize() == 2000
        with refused("maxmemory"):
            client.set("more", bytes(10_000))
        instance.kill()
