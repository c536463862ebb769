"""Tests that dots, vectors, tombstones and counters survive in journals and RDB files."""

import shutil
import subprocess

import pytest

from support.cluster import until
from support.deployment import KEYS
from support.durable_regions import link, start, status
from support.nodes import PASSWORD
from support.persistence import FORMATS, PEERS, Instance, background_save, check_file, peer, rewrite
from support.server import BINARY, DATA

# The files of a region after MSET copy:kept 1 copy:older 1, DEL invalidate:a, INCR sum:a and SET sum:a 5.
SAMPLE = DATA / "regions-1"


@pytest.fixture
def eu(tmp_path):
    with Instance(tmp_path / "eu") as instance:
        yield start(instance, "eu")


def unlink(one, other):
    one.call("REGION REMOVE", other.settings["region"])
    other.call("REGION REMOVE", one.settings["region"])


def wait_for(instances, expected):
    """`expected` has the value of all keys with each prefix."""
    keys = [prefix + key for prefix in expected for key in KEYS]
    values = [value for value in expected.values() for _ in KEYS]
    until(lambda: all(it.call("MGET", *keys) == values for it in instances))


def each(instance, *lines):
    for line in lines:
        instance.call.each(line)


@pytest.mark.parametrize("way", ["journal", "rewrite", "bgsave", "shutdown"])
def test_a_restart_with_other_lanes_loses_nothing(instance, eu, way):
    us = start(instance, "us", **FORMATS["journal" if way in ("journal", "rewrite") else "rdb"])
    each(us, "MSET copy:deleted:@ 1 copy:older:@ 1 copy:expired:@ 1 sum:@ 1 sum:expired:@ 1")
    each(eu, "INCRBY sum:@ 10", "SET invalidate:@ 1")
    link(us, eu)
    wait_for([us, eu], {"sum:": "11", "sum:expired:": "1", "copy:expired:": "1"})
    unlink(us, eu)
    each(eu, "SET copy:older:@ 2")
    each(us, "DEL copy:deleted:@ invalidate:@", "SET copy:new:@ 3", "INCRBY sum:@ 100")
    each(us, "PEXPIRE sum:expired:@ 100", "SET copy:expired:@ 2 PX 100")
    if way == "rewrite":
        rewrite(us.client)
    elif way == "bgsave":
        assert background_save(us.client) == "ok"
    (us.stop if way == "shutdown" else us.kill)()
    assert check_file(us.rdb if us.rdb.exists() else us.directory / "journal").returncode == 0
    us.start(lanes=3)
    each(us, "INCRBY sum:@ 1000")
    link(us, eu)
    gone = dict.fromkeys(["copy:deleted:", "copy:expired:", "sum:expired:", "invalidate:"])
    wait_for([us, eu], gone | {"copy:older:": "2", "copy:new:": "3", "sum:": "1111"})
    assert status(us)["resets"] == status(eu)["resets"] == 0


@pytest.mark.parametrize("kind", FORMATS)
def test_keys_that_do_not_fit_still_replace_older_values(instance, eu, kind):
    us, keys = start(instance, "us", **FORMATS[kind]), [f"copy:{number}" for number in range(600)]
    us.call.each("SETRANGE @ 100000 x", keys)
    each(us, "INCR sum:@")
    link(us, eu)
    until(lambda: eu.call("EXISTS", *keys) == len(keys))
    unlink(us, eu)
    us.call.each("SETRANGE @ 0 new", keys)
    us.stop()
    us.start(maxmemory="32mb")
    assert us.call("EXISTS", *keys) < len(keys)
    link(us, eu)
    until(lambda: set(eu.call.each("GETRANGE @ 0 2", keys)) <= {"", "new"})
    wait_for([us, eu], {"sum:": "1"})


@pytest.mark.long
def test_the_tombstones_of_keys_that_do_not_fit_leave_room_for_others(instance):
    us = start(instance, "us", **FORMATS["rdb"])
    for batch in range(60):
        us.client.mset({f"copy:{batch}:{number:01000}": 1 for number in range(1000)})
    us.stop()
    assert 2000 < us.start(maxmemory="32mb").dbsize() < 60_000


@pytest.mark.parametrize("name", ["asia", None])
def test_a_file_may_be_written_under_another_name_or_none(instance, eu, name):
    us = start(instance, "us", **FORMATS["rdb"])
    each(us, "MSET copy:changed:@ 1 copy:older:@ 1 sum:@ 1")
    link(us, eu)
    wait_for([eu], {"sum:": "1", "copy:older:": "1"})
    unlink(us, eu)
    each(eu, "SET copy:older:@ 2", "INCRBY sum:@ 10")
    us.stop()
    del us.settings["region"]
    us.start(**{"region": name} if name else {})
    each(us, "SET copy:changed:@ 3", "INCRBY sum:@ 100")
    us.stop()
    us.start(region="us")
    link(us, eu)
    wait_for([us, eu], {"copy:older:": "2", "copy:changed:": "3", "sum:": "111"})


def test_a_flush_without_a_region_stays_local(instance, eu):
    us = start(instance, "us", **FORMATS["journal"])
    each(us, "MSET copy:@ 1 sum:@ 1")
    link(us, eu)
    wait_for([eu], {"copy:": "1", "sum:": "1"})
    unlink(us, eu)
    del us.settings["region"]
    us.restart().flushall()
    us.restart(region="us")
    link(us, eu)
    wait_for([us, eu], {"copy:": "1", "sum:": "1"})


def test_an_import_is_a_new_write(instance, eu):
    us = start(instance, "us")
    link(us, eu)
    each(us, "MSET copy:@ 1 sum:@ 1")
    us.client.save()
    each(us, "MSET copy:@ 2 sum:@ 2")
    wait_for([eu], {"copy:": "2", "sum:": "2"})
    subprocess.run(
        [BINARY, "import", "--from", us.rdb, "--to", f"redis://:{PASSWORD}@127.0.0.1:{eu.port}"], check=True
    )
    wait_for([us, eu], {"copy:": "1", "sum:": "1"})


@pytest.mark.parametrize("kind", FORMATS)
def test_two_regions_start_from_the_stored_sample(tmp_path, kind):
    for name in ("us", "eu"):
        shutil.copytree(SAMPLE, tmp_path / name)
    with Instance(tmp_path / "us") as us, Instance(tmp_path / "eu") as eu:
        start(eu, "eu", **FORMATS[kind]).call.pipeline("INCR sum:a", "SET copy:older 2")
        start(us, "us", **FORMATS[kind]).call("INCR sum:a")
        until(lambda: us.call("REGION STATUS")["tombstones"] == 1)
        link(us, eu)
        until(lambda: all(it.call("MGET copy:kept copy:older sum:a") == ["1", "2", "7"] for it in (us, eu)))


def test_check_decodes_counters(tmp_path):
    assert "bytes for other regions" in check_file(SAMPLE / "dump.rdb").stdout
    content = bytearray((SAMPLE / "dump.rdb").read_bytes())
    # This changes the dot of the record, and a checksum of zero is not verified.
    content[content.index(b"sum:a") + 6] ^= 1
    (tmp_path / "dump.rdb").write_bytes(content[:-8] + bytes(8))
    done = check_file(tmp_path / "dump.rdb")
    assert done.returncode != 0 and "the state for other regions" in done.stdout + done.stderr


@pytest.mark.parametrize("program", PEERS)
def test_other_servers_load_the_keys(tmp_path, program):
    shutil.copy(SAMPLE / "dump.rdb", tmp_path)
    with peer(program, tmp_path) as client:
        assert (client.dbsize(), client.get("sum:a")) == (3, b"5")
