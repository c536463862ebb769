"""Tests versions, metadata, sliding expiry, tags and invalidation."""

import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis

from support.cluster import until
from support.deployment import HOUR, KEYS
from support.nodes import connect

# With the class `all` and the tag `t`, each of these removes all of KEYS.
INVALIDATIONS = ["TAGS other t", "CLASS all", "MATCH key:*", f"KEYS {' '.join(KEYS)}"]


def test_a_write_needs_the_current_version(call):
    for key in KEYS[:12]:
        first = call(f"SET {key} 1 IFVERSION 0")
        assert call(f"SET {key} 9 IFVERSION 0") is None
        second = call(f"SET {key} 2 IFVERSION {first}")
        assert call(f"SET {key} 9 IFVERSION {first}") is None
        assert call("INCR", key) == 3
        third = call("META", key)["version"]
        assert call("SET", key, 3) == "OK"
        fourth = call("META", key)["version"]
        assert 0 < int(first) < int(second) < int(third) < int(fourth)
        assert [call(f"DELEX {key} IFVERSION {it}") for it in (third, fourth, fourth)] == [0, 1, 0]
        call("SET", key, "unversioned")
        assert [call(f"SET {key} 9 IFVERSION {it}") for it in (0, fourth)] == [None, None]
        assert int(call(f"SET {key} 1 VERSIONED")) > int(fourth)


def test_concurrent_writers_lose_no_update(deployment, call):
    def add(writer):
        done = 0
        while done < 25:
            meta = writer("META k VALUE")
            done += bool(writer("SET k", int(meta["value"]) + 1, "IFVERSION", meta["version"]))

    call("SET k 0 VERSIONED")
    with ThreadPoolExecutor(6) as pool:
        list(pool.map(add, map(deployment.connect, range(6))))
    assert call("GET k") == "150"


def test_meta_shows_what_is_kept(deployment, call):
    assert call("META k") is None
    call("RPUSH list x")
    plain = call("META list")
    assert {plain[it] for it in ("version", "created_at", "updated_at", "ttl", "sliding", "class")} == {None}
    assert plain["tags"] == []
    call("SET k old VERSIONED")
    created = call("META k")["created_at"]
    assert abs(created - time.time() * 1000) < HOUR
    until(lambda: call("SET k old") and call("META k")["updated_at"] > created)
    version = call(f"SET k new PX {HOUR} VERSIONED TAGS 3 a b a")
    for other in deployment.everywhere():
        meta = other("META k VALUE")
        assert (meta["version"], meta["value"], sorted(meta["tags"])) == (version, "new", ["a", "b"])
        assert created == meta["created_at"] < meta["updated_at"]
        assert 0 < meta["ttl"] <= HOUR
        assert meta["shard"] == redis.crc.key_slot(b"k") // 16
        assert (meta["node"] is None) == (deployment.cluster is None)
    flat = deployment.connect(protocol=2)("META k")
    assert flat[flat.index("version") + 1] == version


@pytest.mark.parametrize("source", ["primary", "replica"])
def test_reads_renew_a_sliding_expiry(deployment, call, source):
    call.each(f"SET @ v PX {HOUR} SLIDING")
    assert call("META key:0")["sliding"] == HOUR
    reader = deployment.connect(1)
    reader("CLIENT READS", source)
    until(lambda: reader.each("GET @") and min(call.each("PTTL @")) > HOUR)
    assert max(call.each("PTTL @")) <= HOUR * 17 // 16
    call("PEXPIRE key:0", HOUR)
    assert call("META key:0")["sliding"] is None


def test_sliding_is_no_change_for_watch_and_ends_without_reads(deployment, call):
    call("SET brief v PX 20 SLIDING")
    until(lambda: call("KEYS *") == [])
    call.pipeline(f"SET k v PX {HOUR} SLIDING", "WATCH k")
    other = deployment.connect()
    until(lambda: other("GET k") and other("PTTL k") > HOUR)
    assert call.transaction("GET k") == ["v"]


def test_tags_stay_whenever_the_expiry_stays(deployment, call):
    for write, tags in [("INCR k", ["t"]), ("SET k 2 KEEPTTL", ["t"]), ("SET k 2", [])]:
        assert call.pipeline("SET k 1 TAGS 1 t", write, "META k")[2]["tags"] == tags, write
    slot = "{s}" if deployment.kind == "spread" else ""
    keys = [slot + key for key in KEYS]
    for write in ["SET @ v TAGS 1 t", "COPY @ @:copy", "RENAME @ @:moved"]:
        call.each(write, keys)
    assert len(call("KEYS *key:*")) == 2 * len(keys)
    call("INVALIDATE TAGS t")
    assert call("KEYS *") == ["k"]


def test_restore_takes_metadata_that_dump_leaves_out(deployment, call):
    call("SET k v VERSIONED TAGS 1 t")
    with connect(deployment.servers[0].port) as client:
        dump = client.dump("k")
    call("RESTORE plain 0", dump)
    call("RESTORE full", HOUR, dump, "SLIDING", HOUR, "VERSIONED", "TAGS", 1, "u")
    plain, full = call.pipeline("META plain", "META full")
    assert (plain["tags"], plain["version"]) == ([], None)
    assert (full["tags"], full["sliding"], full["version"].isdigit()) == (["u"], HOUR, True)


def test_keys_of_every_type_take_tags_and_start_afresh_after_them(deployment, call):
    writes = ["INCR a", "HSET b f v", "RPUSH c x", "SADD d x", "ZADD e 1 x", "XADD f 1-1 f v"]
    replies = call.pipeline(*writes)
    assert call.each("TAG.ADD @ t u", "abcdefg") == [2] * 6 + [0]
    assert call("TAG.ADD a u v") == 1
    call("INVALIDATE TAGS u")
    assert call.pipeline(*writes) == replies
    call("INVALIDATE TAGS t u v")
    assert call("EXISTS a b c d e f") == 6
    until(lambda: deployment.info("tags") == 0)


def test_no_read_sees_a_key_after_its_invalidation(deployment, call):
    call.pipeline("CLASS SET all key:", "SET spared v TAGS 1 u")
    nodes = deployment.everywhere()
    for form, reply in zip(INVALIDATIONS, ["OK", "OK", len(KEYS), len(KEYS)], strict=True):
        for node in nodes:
            assert set(call.each("SET @ v NX TAGS 1 t")) == {"OK"}
            assert node(f"INVALIDATE {form}") == reply
            for reader in nodes:
                assert set(reader.each("GET @") + reader("MGET", *KEYS)) == {None}, form
                assert reader("KEYS *") == ["spared"]
    until(lambda: call("DBSIZE") == 1)


def test_an_invalidation_keeps_its_place_in_a_pipeline(call):
    call("CLASS SET all key:")
    writes = [f"SET {key} v TAGS 1 t" for key in KEYS]
    for form in INVALIDATIONS:
        call.pipeline(*writes[:24], f"INVALIDATE {form}", *writes[24:])
        assert call.each("GET @") == [None] * 24 + ["v"] * 24, form


def test_an_invalidation_at_a_lane_port_reaches_all_lanes(deployment, call):
    call.each("SET @ v TAGS 1 t")
    with connect(deployment.servers[0].lane_ports[0]) as lane:
        lane.execute_command("INVALIDATE", "TAGS", "t")
    assert call("EXISTS", *KEYS) == 0


def test_tags_span_databases_and_patterns_do_not(standalone):
    call = standalone.connect()
    call.pipeline("SELECT 1", "SET k v TAGS 1 t")
    other = standalone.connect()
    assert other.pipeline("INVALIDATE MATCH *", "INVALIDATE KEYS k") == [0, 0]
    assert call("GET k") == "v"
    other("INVALIDATE TAGS t")
    assert call("GET k") is None


def test_replica_reads_follow_an_invalidation(deployment, call):
    call("CLASS SET all key:")
    for form in INVALIDATIONS:
        own, other = deployment.connect(1), deployment.connect(2)
        call.each("SET @ v TAGS 1 t")
        for reader in (own, other):
            reader("CLIENT READS replica MAXLAG", HOUR)
            until(lambda reader=reader: all(reader.each("GET @")))
        own(f"INVALIDATE {form}")
        assert not any(own.each("GET @")), form
        other("CLIENT AFTER", own("CLIENT TOKEN"))
        assert not any(other.each("GET @")), form


@pytest.mark.parametrize("mode", ["", "BCAST PREFIX key:"])
def test_tracking_clients_and_watchers_learn_of_an_invalidation(deployment, call, mode):
    call("CLASS SET all key:")
    # With so many other keys, the invalidated one is not removed in the background.
    call.each("SET other:@ v", map(str, range(600)))
    for form in INVALIDATIONS:
        call("SET key:0 v TAGS 1 t")
        with deployment.connect(protocol=2) as reader, deployment.connect(protocol=2) as listener:
            reader(f"CLIENT TRACKING on REDIRECT {listener('CLIENT ID')} {mode}")
            listener("SUBSCRIBE __redis__:invalidate")
            reader.pipeline("GET key:0", "WATCH key:0")
            call(f"INVALIDATE {form}")
            assert listener.read()[2] in (None, ["key:0"])
            assert reader.transaction("GET key:0") is None


@pytest.mark.parametrize("manner", ["transaction", "script"])
def test_transactions_and_scripts_keep_metadata_across_lanes(deployment, call, manner):
    keys = [("{s}" if deployment.kind == "spread" else "") + key for key in KEYS]
    script = """local replies = {}
        for at, line in ipairs(ARGV) do
            local words = {}
            for word in line:gmatch('%S+') do words[#words + 1] = word end
            replies[at] = redis.call(unpack(words))
        end
        return replies"""

    def each(line):
        lines = [line.replace("@", key) for key in keys]
        if manner == "transaction":
            return call.transaction(*lines)
        return call("EVAL", script, len(keys), *keys, *lines)

    call("CLASS SET all", "", "ttl", "1h")
    before = call.each("SET @ 0 VERSIONED", keys)
    versions = each("SET @ 1 VERSIONED TAGS 1 t")
    assert [meta["version"] for meta in call.each("META @", keys)] == versions
    assert (set(each("TAG.ADD @ u")), set(each("INCR @"))) == ({1}, {2})
    assert all("version" in meta for meta in each("META @"))
    for first, second, meta in zip(before, versions, call.each("META @", keys), strict=True):
        assert int(first) < int(second) < int(meta["version"])
        assert (sorted(meta["tags"]), meta["class"], meta["ttl"] > 0) == (["t", "u"], "all", True)
    call("INVALIDATE TAGS u")
    assert (set(each("INCR @")), set(each("INVALIDATE KEYS @"))) == ({1}, {1})

    tokens = [reply[2] for reply in call.each(f"LEASE.GET @ {HOUR}", keys)]
    assert set(each("DEL @")) == {0}
    assert {call("LEASE.SET", key, token, "old") for key, token in zip(keys, tokens, strict=True)} == {0}


def test_an_invalidation_reaches_keys_that_scripts_are_holding(deployment, call):
    keys = [("{s}" if deployment.kind == "spread" else "") + key for key in KEYS]
    script = "for _, key in ipairs(KEYS) do redis.call('APPEND', key, '.') end for _ = 1, 200000 do end"
    digest, other = call("SCRIPT LOAD", script), deployment.connect()
    for _ in range(5):
        call.each("SET @ old TAGS 1 t", keys)
        other.send(*[f"EVALSHA {digest} {len(keys)} {' '.join(keys)}"] * 8)
        call("INVALIDATE TAGS t")
        assert "old" not in str(call("MGET", *keys))
        assert [other.read() for _ in range(8)] == [None] * 8
        assert "old" not in str(call("MGET", *keys))
