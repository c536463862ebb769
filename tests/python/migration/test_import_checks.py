"""Tests what an import checks before it flushes its target, and before it says that it is safe to switch."""

import os
import signal

import pytest
import redis

from support.importing import AT_ONCE, Import, following, port_of, run_import, source, url
from support.peers import PEERS
from support.server import Server

KEYS = {f"key:{number}": "value" for number in range(2000)}


@pytest.fixture
def target():
    with Server() as server, redis.Redis(port=server.port) as client:
        yield client


@pytest.fixture(params=["ringlane", "redis"])
def origin(request, tmp_path):
    if request.param == "redis":
        with source(tmp_path, *AT_ONCE) as client:
            yield client
    else:
        with Server() as server, redis.Redis(port=server.port) as client:
            yield client


def verdict(address, target, damage, failure):
    with following(address, url(port_of(target)), "--flush", failure=failure) as process:
        target.execute_command(damage)
        process.send_signal(signal.SIGINT)
        process.wait()
        assert ("is safe to switch" in process.printed()) == (failure is None)
        return process.printed()


@pytest.mark.parametrize(
    ("damage", "failure"),
    [
        ("PING", None),
        ("DEL key:7", "'key:7' in database 0 is missing at the target"),
        pytest.param("FLUSHALL", "is missing at the target", marks=pytest.mark.long),
        pytest.param("SET key:7 other", "has another value", marks=pytest.mark.long),
        pytest.param("LPOP list", "has another value", marks=pytest.mark.long),
        pytest.param("SET stranger 1", "exists only at the target", marks=pytest.mark.long),
    ],
)
def test_the_two_sides_are_compared(origin, target, damage, failure):
    pipeline = origin.pipeline().mset(KEYS).rpush("list", 1, 2).pfadd("visitors", *KEYS)
    for ms in range(1, 4000, 4):
        pipeline.set(f"brief:{ms}", 1, px=ms)
    pipeline.execute()
    printed = verdict(url(port_of(origin)), target, damage, failure)
    assert failure or "compared all" in printed


def test_without_the_right_to_read_the_target_is_checked_against_what_it_was_sent(tmp_path, target):
    with source(tmp_path, *AT_ONCE) as origin:
        origin.mset(KEYS)
        origin.execute_command("ACL SETUSER copier on >word +psync +replconf +ping +info")
        address = f"redis://copier:word@127.0.0.1:{port_of(origin)}"
        assert "checked against a sample" in verdict(address, target, "PING", None)
        verdict(address, target, "FLUSHALL", "the target has lost the key")


def test_data_that_cannot_fit_is_refused_before_the_flush(tmp_path):
    with Server(dir=tmp_path) as large, Server(maxmemory="8mb", maxmemory_policy="noeviction") as small:
        origin, client = redis.Redis(port=large.port, socket_timeout=None), redis.Redis(port=small.port)
        origin.mset({number: os.urandom(1 << 20) for number in range(50)})
        assert origin.save() and client.set("old", 1)
        for place, *flags in [(tmp_path / "dump.rdb",), (url(large.port), "--follow")]:
            done = run_import(place, small, "--flush", *flags)
            assert done.returncode == 1 and "the target is unchanged" in done.stderr
            assert client.keys() == [b"old"]


@pytest.mark.long
def test_a_cache_evicts_nothing_for_restoring_a_large_value_unless_it_is_too_small(tmp_path):
    with Server(dir=tmp_path, maxmemory="150mb") as server, redis.Redis(port=server.port) as client:
        for batch in range(250):
            client.rpush("queue", *(os.urandom(5000) for _ in range(36)))
            client.mset({f"{batch}:{number}": os.urandom(2000) for number in range(100)})
        assert client.save() and client.dbsize() == 25_001
        assert run_import(tmp_path / "dump.rdb", server, "--flush").returncode == 0
        assert (client.dbsize(), client.llen("queue")) == (25_001, 9000)
        assert client.ltrim("queue", 0, 999) and client.save() and client.config_set("maxmemory", "32mb")
        done = run_import(tmp_path / "dump.rdb", server, "--flush")
        assert done.returncode == 0 and 0 < client.dbsize() < 25_001, done.stderr
        assert client.config_get("import-mode") == {"import-mode": "no"}


@pytest.mark.parametrize("program", PEERS)
def test_a_stream_that_could_crash_the_target_arrives_whole_or_is_named(tmp_path, program):
    with Server() as server, source(tmp_path, program=program) as peer:
        client = redis.Redis(port=server.port)
        for length in 16_377, 16_378, 2_097_146:
            client.flushall()
            for value in "v" * length, "last":
                client.xadd("events", {"field": value})
            with Import(url(server.port), url(port_of(peer)), "--flush") as process:
                if length == 16_377 or peer.info()["redis_version"].startswith("7.0"):
                    process.wait_for("in step")
                    assert peer.xrange("events") == client.xrange("events")
                else:
                    process.finish("'events'")
                    assert all(len(it[b"field"]) != length for _, it in peer.xrange("events"))
