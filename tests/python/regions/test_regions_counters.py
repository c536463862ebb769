"""Tests the class options `regions sum` and `home` between real servers."""

import pytest

from support.cluster import free_port, until
from support.deployment import HOUR, KEYS
from support.nodes import PASSWORD, connect
from support.persistence import refused
from support.regions import Regions
from support.web import Web, basic

COUNTERS = [f"sum:{key}" for key in KEYS]
LIMITER = """
local count = redis.call('INCR', KEYS[1])
if count == 1 then redis.call('PEXPIRE', KEYS[1], ARGV[1]) end
return count
"""


@pytest.fixture(scope="module")
def regions(tmp_path_factory):
    with Regions(tmp_path_factory.mktemp("regions"), us="standalone", eu="standalone") as regions:
        for region in regions:
            region("CLASS SET home home: regions copy home eu")
        regions.link()
        yield regions


def wait_for(regions, keys, total):
    expected = [None if total is None else str(total)] * len(keys)
    until(lambda: all(region("MGET", *keys) == expected for region in regions))


def each(region, line, keys=COUNTERS):
    with region.connect() as call:
        return call.each(line, keys)


def test_increments_add_up_on_every_path(regions):
    with regions.partition(*regions):
        for region in regions:
            for line in ["INCR @", "INCRBY @ 12", "DECR @", "DECRBY @ 2", "INCREX @ BYINT 100"]:
                each(region, line)
    wait_for(regions, COUNTERS, 220)
    with regions.partition(*regions):
        for region in regions:
            with region.connect() as call:
                call.transaction(*(f"INCREX {key} BYINT 1000 PX {HOUR}" for key in COUNTERS))
                script = "for _, key in ipairs(KEYS) do redis.call('INCR', key) end"
                call("EVAL", script, len(COUNTERS), *COUNTERS)
    wait_for(regions, COUNTERS, 2222)


def test_a_deletion_removes_only_what_its_region_has_counted(regions):
    us, eu = regions
    lines = [
        "DEL @",
        "GETDEL @",
        "SET @ 0",
        "GETSET @ 0",
        "PEXPIRE @ 0",
        "RENAME @ sum:renamed",
        "INVALIDATE KEYS @",
    ]
    keys = [f"sum:deleted:{number}" for number in range(len(lines))]
    for region in regions:
        each(region, "INCRBY @ 100", keys)
    wait_for(regions, keys, 200)
    with regions.partition(us, eu):
        for line, key in zip(lines, keys, strict=True):
            each(us, line, [key])
        each(eu, "INCR @", keys)
    wait_for(regions, keys, 1)
    wait_for(regions, ["sum:renamed"], 200)
    eu("DEL", *keys)
    wait_for(regions, keys, None)


def test_a_rate_limit_has_one_window_in_all_regions(regions):
    us, eu = regions
    for first, second in [(us, eu), (eu, us)]:
        assert first("EVAL", LIMITER, 1, "sum:limit", HOUR) == 1
        wait_for(regions, ["sum:limit"], 1)
        assert second("EVAL", LIMITER, 1, "sum:limit", HOUR) == 2
        wait_for(regions, ["sum:limit"], 2)
        assert all(HOUR / 2 < region("PTTL sum:limit") <= HOUR for region in regions)
        second("PEXPIRE sum:limit 20")
        wait_for(regions, ["sum:limit"], None)


def test_tags_travel_with_a_counter(regions):
    us, eu = regions
    us("SET sum:tagged 5 TAGS 1 campaign")
    wait_for(regions, ["sum:tagged"], 5)
    eu("INVALIDATE TAGS campaign")
    wait_for([us, eu], ["sum:tagged"], None)


def test_a_counter_holds_only_integers(regions):
    us, _ = regions
    us("MSET sum:strict 7 text abc")
    for line in [
        "SET @ abc",
        "SETEX @ 9 1.5",
        "GETSET @ 07",
        "MSET text 1 @ x",
        "INCREX @ BYFLOAT 1",
        "RENAME text @",
        "COPY text @ REPLACE",
    ]:
        with refused("can only hold a 64-bit integer"):
            each(us, line, ["sum:strict"])
    for line in ["APPEND @ 1", "INCRBYFLOAT @ 1", "SETBIT @ 1 1", "LPUSH @ 1", "SUNIONSTORE @ none"]:
        with refused(f"{line.split()[0]} cannot change its keys"):
            each(us, line, ["sum:strict"])
    with refused("overflow"):
        us("INCRBY sum:strict", 2**63 - 1)
    with connect(us.port) as client:
        with refused("can only hold"):
            client.restore("sum:strict", 0, client.dump("text"), replace=True)
        client.restore("sum:restored", 0, client.dump("sum:strict"))
    wait_for(regions, ["sum:strict", "sum:restored"], 7)
    assert us("GET text") == "abc"


def test_only_the_home_region_takes_writes(regions):
    us, eu = regions
    eu("RPUSH home:list a")
    until(lambda: us("LLEN home:list") == 1)
    error = f"WRONGREGION eu redis://127.0.0.1:{regions.proxies[us, eu].port} "
    many = [f"many:{number}" for number in range(1000)]
    for words in [
        *([f"SET home:{key} 1"] for key in KEYS[:8]),
        ["EXPIRE home:list 1"],
        ["BLPOP empty home:list 0"],
        ["RENAME home:list other"],
        ["MSET", *many, "home:list", 1],
        ["DEL", *many, "home:list"],
        ["EVAL", "return redis.call('DEL', 'home:list')", 0],
    ]:
        with refused(error):
            us(*words)
    with us.connect() as call:
        call.send("MULTI", "SET many:0 1", "DEL home:list", "EXEC")
        assert str([call.reply_or_error() for _ in range(4)][2]).startswith(error)
    assert (us("EXISTS", *many), us("COPY home:list local:list")) == (0, 1)
    with refused("cannot be swapped"):
        us("SWAPDB 0 1")


def test_a_new_home_applies_to_http_and_to_commands_that_wait(instance):
    instance.start(region="us", http_port=free_port())
    waiter = instance.caller()
    waiter.send("BLMOVE queue home:queue LEFT LEFT 0")
    until(lambda: instance.info("blocked_clients") == 1)
    instance.call("CLASS SET home home: regions copy home eu")
    instance.call("RPUSH queue job")
    with refused("WRONGREGION eu - .* no link"):
        waiter.read()
    assert instance.call("LLEN queue") == 1
    response = Web(instance.server, basic("default", PASSWORD)).ask("POST /set/home:a/1")
    assert response.status == 421 and b"WRONGREGION eu" in response.body


def test_existing_integers_become_counters_and_are_never_evicted(tmp_path):
    with Regions(tmp_path, {"maxmemory": "32mb"}, us="standalone", eu="standalone") as regions:
        for region in regions:
            each(region, "SET @ 21", KEYS)
            region("SET key:text", region.name)
            region("CLASS SET keys key: regions sum")
        regions.link()
        wait_for(regions, KEYS, 42)
        with connect(regions.all[0].port) as client:
            for number in range(1000):
                client.set(f"filler:{number}", bytes(100_000))
            assert client.info()["evicted_keys"] > 0
        wait_for(regions, KEYS, 42)
        assert all(region("GET key:text") == region.name for region in regions)


@pytest.mark.long
@pytest.mark.parametrize("layout", ["spread", "single"])
def test_sums_are_exact_after_handovers_and_full_syncs(tmp_path, layout):
    with Regions(tmp_path, us="standalone", eu=layout) as regions:
        us, eu = regions
        regions.link()
        for number, port in enumerate(eu.nodes.ports, 1):
            with regions.partition(us, eu):
                each(eu, "INCR @")
                eu.nodes.stop(port)
                each(us, "INCRBY @ 100")
                eu.start()
                each(eu, "INCRBY @ 10")
            wait_for(regions, COUNTERS, 111 * number)
