"""Tests the options of classes, except for leases, memory and origins."""

import os
import signal

import pytest
import redis

from support.cluster import until
from support.deployment import HOUR, KEYS, Caller
from support.nodes import PASSWORD
from support.server import Server

VALUE = "v" * 8000


def test_a_class_is_set_replaced_and_deleted_on_all_nodes(deployment, call):
    nodes, name = deployment.everywhere(), {"name": "c", "prefix": "c:"}
    for node in nodes:
        for line, reply, listed in [
            ("SET c c: ttl 600 evict no", "OK", [name | {"ttl": "10m", "evict": "no"}]),
            ("SET c c: JITTER 5", "OK", [name | {"jitter": "5%"}]),
            ("DEL c", 1, []),
            ("DEL c", 0, []),
        ]:
            assert node(f"CLASS {line}") == reply
            assert [other("CLASS LIST") for other in nodes] == [listed] * len(nodes)


def test_the_reply_to_a_shared_change_waits_for_a_slow_node(deployment, call):
    if not deployment.cluster:
        return
    leader, nodes = deployment.cluster.raft_leader(), deployment.everywhere()
    slow = next(it for it in deployment.servers[1:] if it.port != leader)
    for change, holds in [
        ("CLASS SET c c:", lambda node: "c" in node("CLASS STATS")),
        (
            "CONFIG SET forget-after 601",
            lambda node: node("CONFIG GET forget-after")["forget-after"] == "601",
        ),
    ]:
        slow.process.send_signal(signal.SIGSTOP)
        try:
            os.waitid(os.P_PID, slow.process.pid, os.WSTOPPED)
            nodes[0].send(change)
            assert not nodes[0].connection.can_read(0.15)
        finally:
            slow.process.send_signal(signal.SIGCONT)
        assert nodes[0].read() == "OK"
        assert all(map(holds, nodes))


def test_concurrent_changes_of_classes_are_all_kept(deployment, call):
    callers = [deployment.connect(node) for node in range(3)]
    for number, caller in enumerate(callers):
        caller.send(f"CLASS SET c{number} {number}:")
    assert {caller.read() for caller in callers} == {"OK"}
    assert sorted(it["name"] for it in call("CLASS LIST")) == ["c0", "c1", "c2"]


def test_existing_keys_join_the_class_with_the_longest_prefix(deployment, call):
    call.each("SET @ v")
    call.pipeline("CLASS SET ones key:1", "CLASS SET all key: ttl 1h")
    expected = ["ones" if key.startswith("key:1") else "all" for key in KEYS]
    assert [meta["class"] for meta in call.each("META @")] == expected
    assert set(call.each("TTL @")) == {-1}
    call("INVALIDATE CLASS all")
    assert call("EXISTS", *KEYS) == deployment.class_total("ones", "keys") == expected.count("ones")
    call("CLASS DEL ones")
    assert call("META key:1")["class"] == "all"


def test_a_class_counts_its_keys_and_reads(deployment, call):
    call("CLASS SET all key:")
    call.each(f"SET @ {VALUE}", KEYS[:30])
    call.each("GET @")
    assert [deployment.class_total("all", it) for it in ("keys", "hits", "misses")] == [30, 30, 18]
    assert 30 * len(VALUE) <= deployment.class_total("all", "bytes") < 60 * len(VALUE)
    call.each("DEL @")
    assert [deployment.class_total("all", it) for it in ("keys", "bytes")] == [0, 0]


def test_a_class_gives_caps_and_extends_expiries(call):
    call.pipeline("CLASS SET c c: ttl 2h ttl-max 4h", "CLASS SET s s: ttl 2h stale 1h")
    for line, hours in [
        ("SET c:1 v", 2),
        ("HSET c:2 f v", 2),
        ("INCR c:3", 2),
        ("MSET c:4 v c:5 v", 2),
        (f"SET c:1 v PX {HOUR}", 1),
        ("APPEND c:1 v", 1),
        (f"SET c:1 v PX {9 * HOUR}", 4),
        (f"PEXPIRE c:2 {9 * HOUR}", 4),
        ("PERSIST c:3", 4),
        ("SET s:1 v", 3),
        (f"SET s:1 v PX {HOUR}", 2),
    ]:
        call(line)
        assert round(call("PTTL", line.split()[1]) / HOUR) == hours, line


def test_jitter_shortens_expiries_by_different_amounts(call):
    call("CLASS SET all key: ttl 100h jitter 20%")
    call.each("SET @ v")
    hours = {round(ms / HOUR) for ms in call.each("PTTL @")}
    assert hours <= set(range(80, 101))
    assert len(hours) > 4


def test_a_class_gives_tags_versions_and_sliding_expiries(call):
    call("CLASS SET cart cart: ttl 1h sliding yes versions yes tags user:{1},item:{2},carts")
    call.pipeline("SET cart:ada:7 v TAGS 1 own", "HSET cart:bob f v")
    ada, bob = call.pipeline("META cart:ada:7", "META cart:bob")
    assert sorted(ada["tags"]) == ["carts", "item:7", "own", "user:ada"]
    assert (sorted(bob["tags"]), bob["sliding"]) == (["carts", "user:bob"], HOUR)
    assert call("SET cart:ada:7 w IFVERSION", ada["version"])
    until(lambda: call("HGET cart:bob f") and call("PTTL cart:bob") > HOUR)
    call("INVALIDATE TAGS user:ada")
    assert call("KEYS *") == ["cart:bob"]


def test_a_write_waits_for_replicas_if_its_class_says_so(deployment, call):
    call("CLASS SET safe safe: consistency quorum")
    key = deployment.key_of_each_lane("safe:")[0]
    assert call.pipeline(f"SET {key} v", f"GET {key}") == ["OK", "v"]
    if not deployment.cluster:
        return
    plain, transaction = deployment.connect(), deployment.connect()
    transaction.pipeline("MULTI", f"SET un{key} v", f"SET {key} v")
    try:
        for server in deployment.servers[1:]:
            server.process.send_signal(signal.SIGSTOP)
            os.waitid(os.P_PID, server.process.pid, os.WSTOPPED)
        assert plain(f"SET un{key} v") == "OK"
        for caller, line in [(plain, f"SET {key} v"), (transaction, "EXEC")]:
            caller.send(line)
            assert not caller.connection.can_read(0.1) or isinstance(caller.reply_or_error(), Exception)
    finally:
        for server in deployment.servers[1:]:
            server.process.send_signal(signal.SIGCONT)
    for port in deployment.cluster.ports:
        deployment.cluster.wait_until_replicated(port)


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("ringlane.toml", '[class.old]\nprefix = "old:"\nttl = "10m"\n'),
        ("redis.conf", "class old old: ttl 10m\n"),
    ],
)
def test_config_rewrite_keeps_up_to_64_classes(tmp_path, name, text):
    path = tmp_path / name
    path.write_text(text)
    with Server(path, requirepass=PASSWORD) as server, Caller(server.port) as call:
        assert call("CLASS LIST") == [{"name": "old", "prefix": "old:", "ttl": "10m"}]
        call.each("CLASS SET c@ @: tags a,user:{1} evict no share 1", map(str, range(63)))
        with pytest.raises(redis.ResponseError, match="at most 64 classes"):
            call("CLASS SET odd odd:")
        call("CLASS DEL old")
        call("CLASS SET odd", 'a "b" #é')
        classes, _ = call.pipeline("CLASS LIST", "CONFIG REWRITE")
    with Server(path, requirepass=PASSWORD) as server, Caller(server.port) as call:
        assert call("CLASS LIST") == classes
