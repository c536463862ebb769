"""INVALIDATE across regions, between standalone servers with several lanes and between clusters."""

import itertools
import json
import urllib.request

import pytest
import redis

from support.cluster import until
from support.nodes import PASSWORD
from support.regions import Regions

HOUR = 3_600_000
NUMBERS = itertools.count()
LONG = pytest.mark.long


@pytest.fixture(
    scope="module",
    params=[
        ("standalone", "standalone"),
        pytest.param(("spread", "single"), marks=LONG),
        pytest.param(("single", "spread"), marks=LONG),
    ],
    ids="-".join,
)
def regions(request, tmp_path_factory):
    us, eu = request.param
    with Regions(tmp_path_factory.mktemp("regions"), {"lanes": 2}, us=us, eu=eu) as regions:
        regions.link()
        yield regions


@pytest.fixture
def name():
    """A word for the keys and tags of one test."""
    return f"t{next(NUMBERS)}x"


def fill(region, prefix, tag=None, count=40):
    """Writes keys on all lanes, and returns them."""
    keys = [f"{prefix}:{number}" for number in range(count)]
    with region.connect() as call:
        call.each("SET @ 1" + (f" TAGS 1 {tag}" if tag else ""), keys)
    return keys


def present(region, keys):
    """How many of the keys exist, or None during a failover."""
    try:
        with region.connect() as call:
            return sum(call.each("EXISTS @", keys))
    except redis.RedisError:
        return None


def wait_for(region, keys, count):
    until(lambda: present(region, keys) == count)


def pass_invalidation(sender, receiver):
    """Waits until a new pattern has been applied at the receiver, which is after all earlier invalidations."""
    prefix = f"invalidate:probe{next(NUMBERS)}"
    keys = fill(receiver, prefix)
    sender(f"INVALIDATE MATCH {prefix}:*")
    wait_for(receiver, keys, 0)


def invalidate(region, form, name):
    lines = {
        "tags": [f"TAGS {name}"],
        "class": ["CLASS copy", "CLASS invalidate", "CLASS sum"],
        "match": [f"MATCH *:{name}:*"],
    }
    return [region(f"INVALIDATE {line}") for line in lines[form]]


FORMS = pytest.mark.parametrize("form", ["tags", "class", "match"])


@FORMS
def test_only_matching_keys_that_are_not_local_are_invalidated(regions, name, form):
    us, eu = regions
    copied, cached, local = (fill(eu, f"{it}:{name}", name) for it in ["copy", "invalidate", "local"])
    others = fill(eu, f"copy:other{name}", "other") + fill(eu, f"invalidate:other{name}", "other")
    at_home = fill(us, f"invalidate:{name}:home", name)
    assert eu("META", cached[0])["tags"] == [name]
    wait_for(us, copied, len(copied))
    replies = invalidate(us, form, name)
    assert form != "match" or replies == [len(copied + at_home)]
    assert present(us, copied + at_home) == 0
    wait_for(eu, copied + cached, 0)
    pass_invalidation(us, eu)
    assert present(eu, local) == len(local)
    assert present(eu, others) == (0 if form == "class" else len(others))
    eu("INVALIDATE TAGS", name)
    assert present(eu, local) == 0


def test_keys_are_invalidated_even_if_they_are_absent_at_home(regions, name):
    us, eu = regions
    cached, local = fill(eu, f"invalidate:{name}"), fill(eu, f"local:{name}")
    with us.connect() as call:
        assert sum(call.each("INVALIDATE KEYS @", local + cached)) == 0
    wait_for(eu, cached, 0)
    assert present(eu, local) == len(local)


@FORMS
def test_values_written_just_after_an_invalidation_stay(regions, name, form):
    us, eu = regions
    for _ in range(3):
        invalidate(us, form, name)
        copied, cached = fill(us, f"copy:{name}", name), fill(us, f"invalidate:{name}", name)
    pass_invalidation(us, eu)
    pass_invalidation(eu, us)
    wait_for(eu, copied, len(copied))
    assert present(us, copied + cached) == len(copied + cached)


def test_older_values_that_arrive_later_are_dropped(regions, name):
    us, eu = regions
    with regions.partition(us, eu):
        older = fill(eu, f"copy:{{tagged}}{name}", name) + fill(eu, f"copy:{{matched}}:{name}")
        for form in ["tags", "match"]:
            invalidate(us, form, name)
    regions.pass_markers("tagged")
    regions.pass_markers("matched")
    assert present(us, older) == 0
    wait_for(eu, older, 0)


@FORMS
def test_a_fill_that_began_before_is_refused(regions, name, form):
    us, eu = regions
    keys = [f"{it}:{name}:1" for it in ["copy", "invalidate", "local"]]
    tokens = {key: eu("LEASE.GET", key, HOUR)[2] for key in keys}
    invalidate(us, form, name)
    pass_invalidation(us, eu)
    assert [eu("LEASE.SET", key, tokens[key], "old", "TAGS", 1, name) for key in keys] == [0, 0, 1]


@FORMS
def test_counters_start_again_from_zero(regions, name, form):
    us, eu = regions
    key = f"sum:{name}:1"
    us("INCRBY", key, 10)
    eu("INCRBY", key, 20)
    until(lambda: us("GET", key) == eu("GET", key) == "30")
    us("TAG.ADD", key, name)
    invalidate(us, form, name)
    wait_for(eu, [key], 0)
    eu("INCR", key)
    until(lambda: us("GET", key) == eu("GET", key) == "1")


def test_a_pattern_reaches_only_what_its_user_may_write_in_its_database(regions, name):
    us, eu = regions
    prefix = f"invalidate:{name}"
    own, read_only = fill(eu, f"{prefix}:own"), fill(eu, f"{prefix}:read")
    us(f"ACL SETUSER {name} on >secret +@all ~{prefix}:own:* %R~{prefix}:read:*")
    with us.connect() as call:
        call("AUTH", name, "secret")
        assert call("INVALIDATE MATCH *") == 0
        if us.kind == eu.kind == "standalone":
            call.pipeline(f"AUTH default {PASSWORD}", "SELECT 1", "INVALIDATE MATCH *")
    pass_invalidation(us, eu)
    assert (present(eu, own), present(eu, read_only)) == (0, len(read_only))


def test_an_invalidation_over_http_travels(regions, name):
    us, eu = regions
    keys = fill(eu, f"invalidate:{name}", name)
    request = urllib.request.Request(
        f"http://127.0.0.1:{us.nodes.servers[us.port].http_port}/api/v1/invalidate",
        json.dumps({"tags": [name]}).encode(),
        {"Content-Type": "application/json", "Authorization": f"Bearer {PASSWORD}"},
    )
    urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request).close()
    wait_for(eu, keys, 0)


def test_thousands_of_tags_arrive(regions, name):
    us, eu = regions
    tags = [f"{name}{number}" for number in range(5000)]
    with eu.connect() as call:
        call.each("SET invalidate:@ 1 TAGS 1 @", tags[::10])
    for start in range(0, len(tags), 1000):
        us("INVALIDATE TAGS", *tags[start : start + 1000])
    wait_for(eu, [f"invalidate:{tag}" for tag in tags[::10]], 0)


def test_overlong_patterns_and_the_internal_command_are_refused(regions):
    us, _ = regions
    with pytest.raises(redis.ResponseError, match="too long for other regions"):
        us("INVALIDATE MATCH", "copy:" + "x" * 8192)
    assert us("INVALIDATE MATCH", "local:" + "x" * 8192) == 0
    with pytest.raises(redis.ResponseError, match="is internal"):
        us("REGION INVALIDATE x")


@LONG
def test_a_region_that_has_missed_folded_tags_drops_tagged_keys_and_is_filled_again(tmp_path):
    with Regions(tmp_path, {"lanes": 2, "maxmemory": "128mb"}, us="standalone", eu="standalone") as regions:
        us, eu = regions
        regions.link()
        valid, local = fill(us, "copy:valid", "valid"), fill(eu, "local:old", "old")
        wait_for(eu, valid, len(valid))
        with regions.partition(us, eu):
            stale = fill(eu, "copy:old", "old") + fill(eu, "invalidate:old", "old")
            us("INVALIDATE TAGS old")
            for batch in range(50):
                us("INVALIDATE TAGS", *(f"{batch}:{number:0240}" for number in range(1000)))
        wait_for(eu, stale, 0)
        pass_invalidation(us, eu)
        wait_for(eu, valid, len(valid))
        assert (present(us, stale), present(eu, local)) == (0, len(local))


@LONG
@pytest.mark.parametrize("kind", ["standalone", "spread", "single"])
def test_an_invalidation_outlives_every_process_that_has_applied_it(tmp_path, kind):
    settings = {"lanes": 2} | ({"appendonly": "yes", "appendfsync": "always"} if kind == "standalone" else {})
    with Regions(tmp_path, settings, us=kind, eu="standalone") as regions:
        us, eu = regions
        regions.link()
        with regions.proxies[eu, us].broken():
            with regions.proxies[us, eu].broken():
                older = fill(eu, "copy:old", "old")
                markers = [f"copy:{{{key}}}" for key in older]
                for marker in markers:
                    eu("SET", marker, 1)
                us("INVALIDATE TAGS old")
                newer = fill(us, "copy:new", "old") + fill(us, "invalidate:new", "old")
                us("INVALIDATE TAGS other")  # This waits for the replicas of all shards.
                for port in us.nodes.ports:
                    us.nodes.kill(port)
                    us.start()
                us(f"REGION ADD eu redis://127.0.0.1:{regions.proxies[us, eu].port}")
            wait_for(us, markers, len(markers))
            assert (present(us, older), present(us, newer)) == (0, len(newer))
        wait_for(eu, older, 0)
