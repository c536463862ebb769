"""Tests what the default policy keeps: which commands count as a use, and how the size of a key matters."""

import contextlib
import json
import random
import re
import subprocess

import pytest
import redis

from support.bulk import MB, errors, run, write
from support.cluster import until
from support.memcached import Wire
from support.nodes import PASSWORD, Cluster, connect
from support.server import BINARY, TARGET, Server

MISSES = TARGET / "test-server" / "ringlane-misses"
HITRATIO = TARGET / "test-server" / "ringlane-hitratio"
RELEASED = "gave back the resident pages of the program"

USES = [
    *("SET k 2 NX", "SETNX k 2", "MSETNX k 2", "MSETEX 1 k 2 NX", "LOCK k 1000"),
    *("INCR k", "INCRBY k 0", "INCRBY k 1000000", "DECR k", "INCRBYFLOAT k 0.5"),
    *("EXPIRE k 200", "PEXPIRE k 200000 GT", "PERSIST k", "GETEX k EX 200"),
]
MEMCACHED_USES = [
    "add k 0 0 1\r\n2",
    "ms k 1 ME\r\n2",
    "incr k 1",
    "decr k 1",
    "ma k",
    "touch k 200",
    "gat 200 k",
]


@pytest.fixture(scope="module")
def server():
    with Server(memcached_port=0) as server:
        yield server


@pytest.mark.parametrize("command", [*USES, *MEMCACHED_USES, "TTL k", "TYPE k"])
def test_refused_writes_counting_and_new_expiries_are_uses(server, command):
    with redis.Redis(port=server.port) as client, Wire(server.memcached_port) as wire:
        client.flushall()
        if command in MEMCACHED_USES:
            wire.ask(b"set k 0 100 1\r\n1\r\n")
        else:
            client.set("k", 1, ex=100)
        before = client.object("FREQ", "k")
        if command in MEMCACHED_USES:
            wire.ask(command.encode() + b"\r\n")
        else:
            client.execute_command(*command.split())
        assert (client.object("FREQ", "k") > before) == (command in USES + MEMCACHED_USES)


def test_a_client_that_touches_nothing_leaves_no_use(server):
    with connect(server.port, None) as client:
        client.flushall()
        client.set("k", 1)
        client.client_no_touch("ON")
        assert not client.setnx("k", 2)
        assert client.expire("k", 100)
        assert client.object("FREQ", "k") == 0


@contextlib.contextmanager
def serving(layout, directory, **settings):
    if layout == "standalone":
        with Server(requirepass=PASSWORD, **settings) as server, connect(server.port) as client:
            yield client
    else:
        with Cluster(directory, layout=layout, **settings) as cluster:
            cluster.start_all()
            with connect(cluster.primary_of_most_shards()) as client:
                yield client


def large_command(kind, name, dice):
    if kind == "hash":
        return "HSET", name, *(word for field in range(20) for word in (field, dice.randbytes(1000)))
    return "SET", name, dice.randbytes(20_000)


@pytest.mark.parametrize(
    ("layout", "kind", "settings"),
    [
        ("standalone", "string", {}),
        ("standalone", "hash", {}),
        ("standalone", "compressed", {}),
        ("single", "string", {}),
        ("spread", "string", {}),
        ("standalone", "string", {"evict_by_size": "no"}),
        ("standalone", "string", {"maxmemory_policy": "allkeys-lru"}),
    ],
)
def test_small_keys_outlive_large_ones_only_under_the_default_policy(tmp_path, layout, kind, settings):
    numbers, dice = range(12_000), random.Random(1)
    with serving(layout, tmp_path, maxmemory="128mb", **settings) as client:
        # A compressed value counts with the memory that it takes.
        small = b"a" * 20_000 if kind == "compressed" else b"a" * 100
        if kind == "compressed":
            client.execute_command("CLASS", "SET", "small", "small:", "compression", "yes")
        pairs = ((("SET", f"small:{it}", small), large_command(kind, f"large:{it}", dice)) for it in numbers)
        assert errors(run(client, (command for pair in pairs for command in pair))) == []
        small_left, large_left = (
            sum(run(client, (("EXISTS", f"{prefix}:{it}") for it in numbers)))
            for prefix in ("small", "large")
        )
    assert 1000 < large_left < len(numbers) / 2
    if settings:
        assert small_left == pytest.approx(large_left, rel=0.15)
    else:
        assert small_left > 1.7 * large_left


def test_a_full_cache_looks_full():
    with Server(maxmemory="128mb") as server, redis.Redis(port=server.port) as client:
        write(client, range(40_000))
        top = [BINARY, "top", "-p", str(server.port), "--once"]
        used = re.search(r"memory\s+([\d.]+) MB of 128", subprocess.check_output(top, text=True))
        assert client.info("stats")["evicted_keys"] > 0
        assert float(used[1]) > 0.9 * 128


@pytest.mark.parametrize("policy", ["adaptive", "noeviction"])
def test_only_a_cache_that_evicts_gives_back_the_pages_that_the_start_has_needed(policy):
    settings = {"maxmemory": "128mb", "maxmemory_policy": policy, "loglevel": "debug"}
    with Server(**settings) as server, redis.Redis(port=server.port) as client:
        write(client, range(40_000))
        if policy == "adaptive":
            until(lambda: RELEASED in server.logged())
        assert server.logged().count(RELEASED) == (policy == "adaptive")


@pytest.mark.skipif(not MISSES.exists(), reason="perf/misses is not built: scripts/test build")
def test_the_tools_report_misses_by_requests_and_by_bytes(tmp_path):
    def results(*command):
        subprocess.run([*command, "--json", tmp_path / "result.json"], check=True)
        return json.loads((tmp_path / "result.json").read_text())["results"]

    keys = random.Random(1).choices(range(10_000), [(rank + 1) ** -0.8 for rank in range(10_000)], k=30_000)
    trace = tmp_path / "zipf.csv"
    trace.write_text("op,key,size,ttl\n" + "".join(f"g,{key},0,0\n" for key in keys))
    (weighed,) = results(HITRATIO, trace, "--sizes", "~8000", "--percent", "20")
    (even,) = results(HITRATIO, trace, "--sizes", "~8000", "--percent", "20", "--no-evict-by-size")
    assert weighed["miss_ratio"] < min(even["miss_ratio"], weighed["lru_miss_ratio"])
    assert weighed["miss_ratio"] < weighed["byte_miss_ratio"]
    (served,) = results(MISSES, "--server", BINARY, "--only", "ringlane", f"{trace},~8000,16")
    assert 0.2 < served["miss_ratio"] < served["byte_miss_ratio"] < 0.9
    assert served["resident_bytes"] > 16 * MB
