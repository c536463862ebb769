"""Tests what travels between standalone servers of linked regions, and what clients see of it."""

import contextlib
import itertools
import socket
import threading
import time

import pytest
import redis

from support.cluster import until
from support.deployment import HOUR, KEYS, Caller
from support.nodes import PASSWORD, connect
from support.regions import Regions

# Every lane has some of these.
COPIED = [f"copy:{key}" for key in KEYS]
ROUNDS = itertools.count()


@pytest.fixture(scope="module")
def regions(tmp_path_factory):
    regions = Regions(tmp_path_factory.mktemp("regions"), us="standalone", eu="standalone")
    regions.all[1].nodes.settings["lanes"] = 3
    with regions:
        regions.link()
        yield regions


@pytest.fixture
def us(regions):
    with regions.all[0].connect() as call:
        yield call


@pytest.fixture
def eu(regions):
    with regions.all[1].connect() as call:
        yield call


def arrives(call, line, expected):
    until(lambda: call(line) == expected)


def write_everywhere(sender, *receivers):
    """Writes a new value to keys of all lanes, and waits until the receivers have it."""
    value = f"round-{next(ROUNDS)}"
    sender.each(f"SET @ {value}", COPIED)
    until(lambda: all(set(call("MGET", *COPIED)) == {value} for call in receivers))
    return value


def link_status(call, name):
    return call("REGION STATUS")["links"][name]


def test_values_of_all_types_travel_in_both_directions(us, eu):
    many = " ".join(f"{number} m{number}" for number in range(3000))
    cases = [
        ("SET @ text", "APPEND @ more", "GET @"),
        ("SET @ 5", "INCR @", "GET @"),
        ("SET @ " + "x" * 500_000, "SETRANGE @ 7 y", "GET @"),
        ("SETBIT @ 100 1", "SETBIT @ 3 1", "BITCOUNT @"),
        ("PFADD @ a b", "PFADD @ c", "STRLEN @"),
        ("GEOADD @ 13 52 berlin", "GEOADD @ 2 48 paris", "GEOHASH @ berlin paris"),
        ("XADD @ 1-1 a b", "XADD @ 2-1 c d", "XRANGE @ - +"),
    ]
    for members in ["1 m1 2 m2", many]:
        cases += [
            (f"HSET @ {members}", "HDEL @ 1", "HGETALL @"),
            (f"RPUSH @ {members}", "LPOP @", "LRANGE @ 0 -1"),
            (f"SADD @ {members}", "SREM @ m1", "SORT_RO @ ALPHA"),
            (f"ZADD @ {members}", "ZINCRBY @ 0.5 m1", "ZRANGE @ 0 -1 WITHSCORES"),
        ]
    cases = [[line.replace("@", f"copy:type:{at}") for line in [*it, "DEL @"]] for at, it in enumerate(cases)]
    creations, changes, reads, deletions = zip(*cases, strict=True)
    for sender, receiver, writes in [(us, eu, creations), (eu, us, changes), (us, eu, deletions)]:
        sender.pipeline(*writes)
        for read, expected in zip(reads, sender.pipeline(*reads), strict=True):
            arrives(receiver, read, expected)


def test_only_the_policy_of_a_class_decides_what_travels(regions, us, eu):
    keys = ["{policy}", "invalidate:{policy}a", "invalidate:{policy}b"]
    us.each("SET @ us", keys)
    eu.each("SET @ eu", keys)
    regions.pass_markers("policy")
    assert (us("MGET", *keys), eu("MGET", *keys)) == (["us"] * 3, ["eu"] * 3)
    us.pipeline(f"DEL {keys[0]} {keys[1]}", f"SET {keys[2]} changed")
    until(lambda: eu("MGET", *keys) == ["eu", None, None])
    assert us("GET", keys[2]) == "changed"


@pytest.mark.parametrize("mistake", ["CLASS SET copy copy: regions invalidate", "CLASS DEL copy"])
def test_a_class_that_differs_for_a_while_brings_back_no_old_value(regions, us, eu, mistake):
    keys = ["copy:{mistake}replaced", "copy:{mistake}deleted", "copy:{mistake}same"]
    us.each("SET @ old", keys)
    regions.pass_markers("mistake")
    eu(mistake)
    until(lambda: "class copy differs" in str(us("REGION STATUS")["links"]["eu"]["error"]))
    us.pipeline(f"SET {keys[0]} new", f"DEL {keys[1]}")
    eu("CLASS SET copy copy: regions copy")
    regions.pass_markers("mistake")
    until(lambda: us("MGET", *keys) == eu("MGET", *keys))
    assert us("MGET", *keys) == ["new", None, "old"]


def test_a_change_from_invalidate_to_copy_publishes_no_stale_value(regions, us, eu):
    keys = ["page:{switch}replaced", "page:{switch}deleted"]
    for call in (us, eu):
        call("CLASS SET pages page: regions invalidate")
        call.each("SET @ old", keys)
    us.pipeline("CLASS SET pages page: regions copy", f"SET {keys[0]} new", f"DEL {keys[1]}")
    eu("CLASS SET pages page: regions copy")
    regions.pass_markers("switch")
    until(lambda: us("MGET", *keys) == eu("MGET", *keys))
    assert us("MGET", *keys) == ["new", None]


def test_a_value_that_is_too_large_removes_the_old_one(us, eu):
    us("SET copy:large small")
    arrives(eu, "GET copy:large", "small")
    us("SET copy:large", "x" * (2 << 20))
    arrives(eu, "EXISTS copy:large", 0)
    assert us("STRLEN copy:large") == 2 << 20


def test_keys_stay_in_their_databases(us, eu):
    us.pipeline("SELECT 3", "SET copy:database 3")
    eu("SELECT 3")
    arrives(eu, "GET copy:database", "3")
    us("MOVE copy:database 4")
    arrives(eu, "GET copy:database", None)
    eu("SELECT 4")
    arrives(eu, "GET copy:database", "3")


def test_expiry_travels(us, eu):
    us(f"SET copy:ttl v PX {HOUR}")
    until(lambda: HOUR // 2 < eu("PTTL copy:ttl") <= HOUR)
    eu("PERSIST copy:ttl")
    arrives(us, "PTTL copy:ttl", -1)
    us("EXPIREAT copy:ttl 4000000000")
    arrives(eu, "EXPIRETIME copy:ttl", 4_000_000_000)
    us("PEXPIRE copy:ttl 1")
    arrives(eu, "EXISTS copy:ttl", 0)


def test_commands_over_several_lanes_travel(us, eu):
    us.transaction(*(f"SET {key} multi" for key in COPIED))
    until(lambda: set(eu("MGET", *COPIED)) == {"multi"})
    eu("EVAL", "for _, key in ipairs(KEYS) do redis.call('APPEND', key, '+') end", len(COPIED), *COPIED)
    until(lambda: set(us("MGET", *COPIED)) == {"multi+"})
    us.each("RENAME copy:@ @")
    until(lambda: eu("EXISTS", *COPIED, *KEYS) == 0)
    us.each("RENAME @ copy:@")
    until(lambda: set(eu("MGET", *COPIED)) == {"multi+"})
    many = [f"copy:bulk:{number}" for number in range(5000)]
    us("MSET", *(word for key in many for word in (key, key)))
    until(lambda: eu("MGET", *many) == many)
    eu("DEL", *many)
    until(lambda: us("EXISTS", *many) == 0)


def test_keys_travel_through_slots_that_are_always_locked(regions, us, eu):
    is_done = threading.Event()

    def contend():
        lines = ["MULTI", *(f"INCR {{{key}}}local" for key in COPIED), "EXEC"] * 50
        with regions.all[1].connect() as call:
            while not is_done.is_set():
                call.pipeline(*lines)

    threads = [threading.Thread(target=contend) for _ in range(3)]
    for thread in threads:
        thread.start()
    try:
        for _ in range(2):
            write_everywhere(us, eu)
            write_everywhere(eu, us)
    finally:
        is_done.set()
        for thread in threads:
            thread.join()
    assert len(set(eu.each("GET {@}local", COPIED))) == 1


def test_an_arriving_write_aborts_a_transaction_that_watches_its_key(us, eu):
    eu("WATCH copy:watched")
    us("SET copy:watched 1")
    arrives(eu, "GET copy:watched", "1")
    assert eu.transaction("PING") is None


def test_an_arriving_write_serves_a_blocked_command_whose_change_travels_back(regions, us, eu):
    eu.send("BLPOP copy:queue 0")
    until(lambda: "blocked_clients:1" in regions.all[1]("INFO clients"))
    us("RPUSH copy:queue a b")
    assert eu.read() == ["copy:queue", "a"]
    arrives(us, "LRANGE copy:queue 0 -1", ["b"])


def test_an_arriving_write_reaches_tracking_and_keyspace_notifications(regions, us, eu):
    eu("CONFIG SET notify-keyspace-events KA")
    with Caller(regions.all[1].port, protocol=2) as listener:
        eu("CLIENT TRACKING ON REDIRECT", listener("CLIENT ID"))
        listener.pipeline("SUBSCRIBE __redis__:invalidate", "SUBSCRIBE __keyspace@0__:copy:heard")
        for line, event in [("SET copy:heard 1", "set"), ("DEL copy:heard", "del")]:
            eu("GET copy:heard")
            us(line)
            messages = dict(listener.read()[1:] for _ in range(2))
            assert messages == {"__redis__:invalidate": ["copy:heard"], "__keyspace@0__:copy:heard": event}
    eu("CONFIG SET notify-keyspace-events", "")


@contextlib.contextmanager
def paused(call):
    call(f"CLIENT PAUSE {HOUR} WRITE")
    try:
        yield
    finally:
        call("CLIENT UNPAUSE")


@contextlib.contextmanager
def importing(call):
    """Follows a primary that never answers, so the server keeps its keys and is read-only."""
    with socket.create_server(("127.0.0.1", 0)) as primary:
        call("REPLICAOF", *primary.getsockname())
        try:
            yield
        finally:
            call("REPLICAOF NO ONE")


@pytest.mark.parametrize("restriction", [paused, importing])
def test_nothing_arrives_while_clients_cannot_write(us, eu, restriction):
    before = write_everywhere(us, eu)
    with restriction(eu):
        us.each("SET @ paused", COPIED)
        until(lambda: link_status(eu, "us")["lag_ms"] > 200)
        assert set(eu("MGET", *COPIED)) == {before}
    until(lambda: set(eu("MGET", *COPIED)) == {"paused"})


def test_the_later_of_two_concurrent_writes_wins_and_counts_as_a_conflict(regions, us, eu):
    def conflicts():
        return link_status(us, "eu")["conflicts"] + link_status(eu, "us")["conflicts"]

    before = conflicts()
    with regions.partition(*regions):
        us.pipeline("HSET copy:conflict us 1", "SET copy:deleted 1")
        time.sleep(0.02)
        eu.pipeline("HSET copy:conflict eu 1", "DEL copy:deleted")
    for call in (us, eu):
        arrives(call, "HGETALL copy:conflict", {"eu": "1"})
        arrives(call, "EXISTS copy:deleted", 0)
    until(lambda: conflicts() > before)


def test_links_appear_neither_in_monitor_nor_in_the_statistics_of_commands(regions, us, eu):
    us("CONFIG SET slowlog-log-slower-than 0 slowlog-max-len 10000")
    with Caller(regions.all[0].port, protocol=2) as monitor:
        monitor("MONITOR")
        for _ in range(2):
            write_everywhere(us, eu)
        us("ECHO end")
        while "ECHO" not in (line := monitor.read()):
            assert "PULL" not in line
    assert not any("PULL" in entry[3] for entry in us("SLOWLOG GET -1"))
    assert "region|pull" not in us("INFO latencystats")
    us("CONFIG SET slowlog-log-slower-than 10000")


def test_a_malformed_pull_gets_a_reply_and_leaves_the_links_alone(regions, us, eu):
    with connect(regions.all[0].port) as client:
        for key, payload in zip(KEYS, itertools.cycle([b"", b"\x01", b"\xff" * 100_000])):
            assert isinstance(client.execute_command("REGION", "PULL", key, payload), bytes)
        with pytest.raises(redis.ResponseError, match="not allowed"):
            client.eval("return redis.call('REGION', 'PULL', 'a', 'b')", 0)
    write_everywhere(us, eu)


def test_flushall_removes_only_the_travelling_keys_of_other_regions(us, eu):
    write_everywhere(us, eu)
    eu("MSET stays 1 invalidate:flushed 1")
    us("FLUSHALL")
    until(lambda: eu("EXISTS invalidate:flushed", *COPIED) == 0)
    assert eu("GET stays") == "1"
    write_everywhere(us, eu)
    write_everywhere(eu, us)


def test_a_link_needs_a_user_who_may_read_all_keys(tmp_path):
    with Regions(tmp_path, {"region_user": "link"}, us="standalone", eu="standalone") as (us, eu):
        us(f"ACL SETUSER link on >{PASSWORD} +region|pull %R~copy:* %R~???")
        us("SET copy:a 1")
        eu(f"REGION ADD us redis://127.0.0.1:{us.port}")
        until(lambda: "does not let this user pull" in str(link_status(eu, "us")["error"]))
        assert eu("GET copy:a") is None
        us("ACL SETUSER link %R~*")
        arrives(eu, "GET copy:a", "1")


def test_a_server_that_restarts_empty_gets_its_own_writes_back(tmp_path):
    with Regions(tmp_path, {"save": ""}, us="standalone", eu="standalone") as regions:
        us, eu = regions
        regions.link()
        us("SET copy:{a}before 1")
        arrives(eu, "GET copy:{a}before", "1")
        us.nodes.stop(us.port)
        us.start()
        assert us("DBSIZE") == 0
        us("SET copy:{a}after 2")
        regions.link()
        for region in regions:
            arrives(region, "MGET copy:{a}before copy:{a}after", ["1", "2"])


def test_an_arriving_write_reaches_the_journal(tmp_path):
    settings = {"appendonly": "yes", "appendfsync": "always"}
    with Regions(tmp_path, settings, us="standalone", eu="standalone") as regions:
        us, eu = regions
        regions.link()
        with us.connect() as sender:
            value = write_everywhere(sender, eu)
        with regions.partition(us, eu):
            eu.nodes.kill_all()
            eu.start()
            assert set(eu("MGET", *COPIED)) == {value}


@pytest.mark.long
@pytest.mark.parametrize("policy", ["allkeys-lru", "noeviction"])
def test_a_full_region_keeps_its_limit_and_goes_on_receiving(tmp_path, policy):
    with Regions(tmp_path, us="standalone", eu="standalone") as regions:
        us, eu = regions
        eu(f"CONFIG SET maxmemory 64mb maxmemory-policy {policy}")
        regions.link()
        keys = [f"copy:{number}" for number in range(12_000)]
        with us.connect() as sender:
            sender.each("SETRANGE @ 10000 x", keys)
        until(lambda: link_status(eu, "us")["keys_received"] >= len(keys))
        assert 0 < eu("DBSIZE") < (64 << 20) // 10_000
        assert us("DEL", *keys) == len(keys)
        arrives(eu, "DBSIZE", 0)


@pytest.mark.long
def test_writes_pass_through_a_third_region_around_a_broken_link(tmp_path):
    with Regions(tmp_path, us="standalone", eu="standalone", asia="standalone") as regions:
        us, eu, _ = regions
        regions.link()
        us("SET copy:old 1")
        arrives(eu, "GET copy:old", "1")
        with regions.partition(us, eu), us.connect() as sender:
            eu("DEL copy:old")
            write_everywhere(sender, eu)
            arrives(us, "GET copy:old", None)


def test_an_outage_takes_bounded_memory_and_brings_back_no_deleted_key(tmp_path):
    with Regions(tmp_path, {"maxmemory": "8mb"}, us="standalone", eu="standalone") as regions:
        us, eu = regions
        regions.link()
        us("MSET copy:{a}deleted 1 copy:{a}kept 1")
        regions.pass_markers("a")
        with regions.partition(us, eu):
            us("DEL copy:{a}deleted")
            us("DEL", *(f"copy:{number}" for number in range(30000)))
            until(lambda: us.status()["tombstones_dropped"] > 20000)
            assert "for lack of room" in us.command_line("status").stdout
            until(lambda: us.status()["tombstone_bytes"] < 1 << 20)
        until(lambda: eu("MGET copy:{a}deleted copy:{a}kept") == [None, "1"])
        until(lambda: eu.status()["links"]["us"]["resets"] > 0)
