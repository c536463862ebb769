"""Tests that an outage or a flush costs only the keys that may be stale."""

import contextlib
import itertools
import os
import subprocess
import time

import pytest

from support.cluster import until
from support.nodes import PASSWORD, connect
from support.regions import Regions

COUNT = 300
SMALL = {"maxmemory": "64mb"}
OUTAGE_SECONDS = [int(it) for it in os.environ.get("TEST_OUTAGE_SECONDS", "30 120 600").split()]


def names(prefix, count=COUNT):
    return [f"{prefix}:{number}" for number in range(count)]


def each(region, line, *prefixes):
    with region.connect() as call:
        return call.each(line, [name for prefix in prefixes for name in names(prefix)])


def link(regions):
    """Links the regions, and gives all of them the same sessions and counters."""
    for region in regions:
        # Sessions lie within the prefix of the pages.
        region("CLASS SET sessions copy:session: regions copy evict no")
    regions.link()
    prefixes = ["copy:session:idle", "copy:session:deleted", "sum:idle", "sum:busy"]
    each(regions.all[0], "INCRBY @ 7", *prefixes)
    until(lambda: all(set(each(it, "GET @", *prefixes)) == {"7"} for it in regions))


def change(regions):
    """Changes sessions and counters in every region."""
    each(regions.all[-1], "DEL @", "copy:session:deleted")
    for region in regions:
        each(region, "INCRBY @ 7", f"copy:session:{region.name}", "sum:busy")


def is_synced(region):
    return all(it["state"] == "up" for it in region.status()["links"].values())


def assert_nothing_protected_is_lost(regions):
    until(lambda: all(is_synced(it) for it in regions))
    kept = ["copy:session:idle", "sum:idle", *(f"copy:session:{it.name}" for it in regions)]
    for region in regions:
        assert set(each(region, "GET @", *kept)) == {"7"}
        assert set(each(region, "GET @", "sum:busy")) == {str(7 + 7 * len(regions.all))}
        assert set(each(region, "GET @", "copy:session:deleted")) == {None}


@contextlib.contextmanager
def outage(regions, pairs):
    with contextlib.ExitStack() as stack:
        for pair in pairs:
            stack.enter_context(regions.partition(*pair))
        for one, other in pairs:
            until(lambda one=one, other=other: not is_synced(one) and not is_synced(other))
        yield


def overflow(region):
    """Writes pages until the tombstones of their evictions have no room. Long keys shorten that."""
    with connect(region.port) as client:
        for batch in itertools.count():
            pipeline = client.pipeline(transaction=False)
            for number in range(1000):
                pipeline.set(f"copy:{region.name}:{batch}:{number:01000}", "x" * 3000)
            pipeline.execute()
            if region("REGION STATUS")["summaries"] > 1000:
                return


def test_flushdb_in_both_regions_spares_the_other_databases(tmp_path):
    with Regions(tmp_path, delay_seconds=0.04, us="standalone", eu="standalone") as regions:
        link(regions)
        change(regions)
        with regions.all[0].connect() as us, regions.all[1].connect() as eu:
            for call in (us, eu):
                call.pipeline("SET invalidate:page 1", "SELECT 5", "FLUSHDB")
            regions.pass_markers("a")
            eu("MSET copy:{a} 1 invalidate:{a} 1 sum:{a} 1 local 1")
            until(lambda: us("EXISTS copy:{a} sum:{a}") == 2)
            us("FLUSHDB")
            until(lambda: eu("KEYS *") == ["local"])
        until(lambda: all(set(each(it, "GET @", "sum:busy")) == {"21"} for it in regions))
        assert_nothing_protected_is_lost(regions)
        for region in regions:
            assert region("GET invalidate:page") == "1"
            assert [it["resets"] for it in region.status()["links"].values()] == [0]


@pytest.mark.parametrize("kind", ["standalone", pytest.param("spread", marks=pytest.mark.long)])
def test_more_tags_than_their_room_holds_cost_only_keys_with_tags(tmp_path, kind):
    with Regions(tmp_path, SMALL, us=kind, eu="standalone") as regions:
        us, eu = regions
        link(regions)
        with outage(regions, [(us, eu)]):
            change(regions)
            each(us, "SET @ 1 TAGS 1 old", "copy:old", "invalidate:old")
            each(us, "SET @ 1", "copy:page", "invalidate:page")
            eu("INVALIDATE TAGS old")
            for batch in range(20):
                eu("INVALIDATE TAGS", *(f"{batch}:{number:0240}" for number in range(1000)))
            until(lambda: "for lack of room" in eu.command_line("status").stdout)
        until(lambda: set(each(us, "GET @", "copy:old", "invalidate:old")) == {None})
        assert_nothing_protected_is_lost(regions)
        assert set(each(eu, "GET @", "copy:old")) == {None}
        assert set(each(us, "GET @", "copy:page", "invalidate:page")) == {"1"}


@pytest.mark.parametrize(
    ("kind", "persistence"),
    [
        ("standalone", {"appendonly": "yes"}),
        pytest.param("standalone", {"save": "3600 1"}, marks=pytest.mark.long),
        pytest.param("single", {"appendonly": "yes"}, marks=pytest.mark.long),
        pytest.param("spread", {"appendonly": "yes"}, marks=pytest.mark.long),
    ],
)
def test_a_full_region_that_restarts_in_an_outage_removes_only_stale_keys(tmp_path, kind, persistence):
    with Regions(tmp_path, SMALL | persistence, us="standalone", edge=kind) as regions:
        us, edge = regions
        us("CONFIG SET maxmemory 400mb")
        link(regions)
        each(us, "SET @ old", "copy:replaced", "invalidate:deleted")
        until(lambda: set(each(edge, "GET @", "copy:replaced")) == {"old"})
        with outage(regions, [(us, edge)]):
            change(regions)
            each(us, "SET @ 1", "copy:page", "invalidate:page")
            each(edge, "SET @ new PX 1", "copy:replaced")
            each(edge, "DEL @", "invalidate:deleted")
            overflow(edge)
            for port in edge.nodes.ports:
                edge.nodes.stop(port)
                edge.start()
        regions.link()
        assert_nothing_protected_is_lost(regions)
        assert set(each(us, "GET @", "copy:replaced", "invalidate:deleted")) == {None}
        assert set(each(us, "GET @", "copy:page", "invalidate:page")) == {"1"}
        until(lambda: "is resetting shards" in us.nodes.logs())


@pytest.mark.long
@pytest.mark.parametrize("seconds", OUTAGE_SECONDS)
def test_three_full_regions_of_different_sizes_outlast_an_outage(tmp_path, seconds):
    with Regions(tmp_path, SMALL, 0.04, us="standalone", eu="standalone", edge="standalone") as regions:
        us, eu, edge = regions
        us("CONFIG SET maxmemory 256mb")
        eu("CONFIG SET maxmemory 128mb")
        link(regions)
        numbers = itertools.count()

        def write_pages(region, count):
            with region.connect() as call:
                call.each("SET @ " + "x" * 2000, [f"copy:{next(numbers):027}" for _ in range(count)])

        for _ in range(130):
            write_pages(us, 1000)
        hot = names("copy:hot", 3000)
        with outage(regions, list(itertools.combinations(regions, 2))):
            change(regions)
            us("MSET", *itertools.chain.from_iterable((it, 1) for it in hot))
            end = time.monotonic() + seconds
            while (began := time.monotonic()) < end:
                for region in regions:
                    write_pages(region, 1260)
                held = us("MGET", *hot).count("1")
                time.sleep(max(0, began + 1 - time.monotonic()))
            allowed = edge.status()["outage_seconds_max"]
            assert seconds < allowed < 7 * 86_400
            # From now on, this region loses a page only because it may be stale.
            us("CONFIG SET maxmemory 1gb")
        assert_nothing_protected_is_lost(regions)
        left = us("MGET", *hot).count("1")
        print(f"After {seconds} of {allowed} s, {left} of {held} pages of the outage are left.")
        assert left >= 0.99 * held > 0
        until(lambda: all("for lack of room" not in it.command_line("status").stdout for it in regions))


@pytest.mark.long
@pytest.mark.parametrize("is_cut", [False, True])
def test_saturating_writes_far_past_the_room_for_tombstones_stop_no_lane(tmp_path, is_cut):
    with Regions(tmp_path, SMALL, us="standalone", eu="standalone") as regions:
        link(regions)
        with outage(regions, [tuple(regions)] * is_cut):
            change(regions)
            load = ["redis-benchmark", "-q", "-a", PASSWORD, "-P", "16", "-r", "1000000000", "-n", "200000"]
            for size in [8, 300, 2000] * 4:
                command = ["SET", "copy:__rand_int__", "x" * size]
                runs = [subprocess.Popen([*load, "-p", str(it.port), *command]) for it in regions]
                while any(it.poll() is None for it in runs):
                    # These reads reach every lane, and time out if one hangs.
                    assert all(set(each(it, "GET @", "sum:idle")) == {"7"} for it in regions)
                    time.sleep(0.5)
                assert [it.returncode for it in runs] == [0, 0]
            for status in [it.status() for it in regions]:
                assert status["tombstones_dropped"] > 0
                assert status["tombstone_bytes"] < 3 * status["tombstone_bytes_max"]
        assert_nothing_protected_is_lost(regions)
