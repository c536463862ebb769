"""Three regions in network namespaces, 80 ms apart, take writes through partitions, failovers and restarts from disk.

The writes are `strong` and every server has a journal, so no region loses an acknowledged write. TEST_REGION_SECONDS is
the least duration of the faults, and TEST_SEED repeats their order.
"""

import collections
import contextlib
import itertools
import os
import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis

from support.cluster import PATIENCE_SECONDS, until
from support.deployment import busiest_port
from support.namespace import Namespace
from support.nodes import connect
from support.proxy import Proxy
from support.regions import Region

KINDS = {"us": "spread", "eu": "single", "asia": "standalone"}
DELAY_SECONDS = 0.04
KEYS = 300
TAGS = 30
MAXMEMORY = 12 << 20
FILLER = "x" * 4000


class IsolatedRegion(Region):
    def __init__(self, directory, *arguments, **settings):
        self.namespace = Namespace()
        # A standalone server keeps its links in this file.
        config = directory.with_suffix(".toml")
        config.touch()
        super().__init__(directory, *arguments, config=config, **settings)

    def __exit__(self, *_):
        with contextlib.closing(self.namespace), self.namespace.entered():
            super().__exit__()

    def start(self):
        with self.namespace.entered():
            super().start()

    def connect(self):
        with self.namespace.entered():
            call = super().connect()
            call("CLIENT CONSISTENCY strong")
            return call

    def kill_primary(self):
        with self.namespace.entered():
            self.nodes.kill(self.port if self.kind == "standalone" else busiest_port(self.nodes.status()))

    def lose_power(self):
        with self.namespace.entered():
            self.nodes.kill_all()

    def has_evicted(self):
        with self.namespace.entered():
            return any(connect(port).info("stats")["evicted_keys"] for port in self.nodes.ports)

    def links(self):
        return list(self("REGION STATUS")["links"].values())


class Load:
    """Writes to all regions from one thread, and remembers what they may hold afterwards."""

    def __init__(self, regions, seed, fills):
        self.regions, self.random, self.fills = regions, random.Random(seed), fills
        self.callers = {}
        # Every value is the number of the step that wrote it.
        self.step = 0
        # For each key, the step before which its values are outdated.
        self.oldest = collections.Counter()
        # For each counter, the increments that were acknowledged and those that were sent.
        self.counted, self.sent = collections.Counter(), collections.Counter()
        self.must_stop = threading.Event()

    def run(self):
        while not self.must_stop.wait(0.001):
            self.step += 1
            kinds = [self.write_own, self.write_shared, self.fill, self.invalidate, self.count]
            kind = self.random.choice(kinds + [self.take_memory] * self.fills)
            kind(self.random.choice(self.regions), self.random.randrange(KEYS))

    def send(self, region, *lines):
        """Returns whether the commands were acknowledged."""
        try:
            if region not in self.callers:
                self.callers[region] = region.connect()
            self.callers[region].pipeline(*lines)
            return True
        except (redis.RedisError, StopIteration):
            self.callers.pop(region, None)
            return False

    def write_own(self, region, number):
        key = f"copy:{region.name}:{number}"
        if self.send(region, self.random.choice([f"DEL {key}", *[f"SET {key} {self.step}"] * 2])):
            self.oldest[key] = self.step

    def write_shared(self, region, number):
        text, fields = f"copy:text:{{{number % 40}}}", f"copy:hash:{{{number % 40}}}"
        lines = [f"SET {text} {self.step} EX 3600", f"APPEND {text} 1", f"HSET {fields} {number} {self.step}"]
        choices = [*([line] for line in lines), [f"DEL {text} {fields}"], ["MULTI", *lines, "EXEC"]]
        self.send(region, *self.random.choice(choices))

    def fill(self, region, number):
        self.send(region, f"SET invalidate:{number} {self.step} NX TAGS 1 tag:{number % TAGS}")

    def invalidate(self, region, number):
        line, numbers = f"DEL invalidate:{number}", [number]
        if number < TAGS:
            line, numbers = f"INVALIDATE TAGS tag:{number}", range(number, KEYS, TAGS)
        if self.send(region, line):
            for it in numbers:
                self.oldest[f"invalidate:{it}"] = self.step

    def count(self, region, number):
        self.sent[f"sum:{number}"] += 1
        self.counted[f"sum:{number}"] += self.send(region, f"INCR sum:{number}")

    def take_memory(self, region, _):
        prefix = self.random.choice(["copy", "local"])
        self.send(region, "MSET " + " ".join(f"{prefix}:{{{self.step}}}:{it} {FILLER}" for it in range(20)))

    def advance(self, steps=400):
        end = self.step + steps
        until(lambda: self.step >= end)

    def faults(self):
        """Lists what the regions hold and should not."""
        reads = [f"GET {key}" for key in [*self.oldest, *self.sent]]
        reads += [f"{read}:{{{it}}}" for read in ("GET copy:text", "HGETALL copy:hash") for it in range(40)]
        with contextlib.ExitStack() as stack:
            replies = [stack.enter_context(region.connect()).pipeline(*reads) for region in self.regions]
        assert all(map(any, replies))
        rows = zip(reads, *replies, strict=True)
        return [(read, fault, values) for read, *values in rows if (fault := self.fault(read, values))]

    def fault(self, read, values):
        key, held = read.split()[1], [value for value in values if value]
        if key in self.oldest and any(int(value) < self.oldest[key] for value in held):
            return f"older than {self.oldest[key]}"
        if key.startswith("invalidate:"):
            return None
        # Only a full cache may lack a key that another region has.
        if any(one != other for one, other in itertools.pairwise(held if self.fills else values)):
            return "differs"
        least = 0 if self.fills else self.counted[key]
        if key in self.sent and not least <= int(values[0] or 0) <= self.sent[key]:
            return f"not between {least} and {self.sent[key]}"
        return None


def cause_faults(regions, proxies, load, dice):
    """Causes each kind of fault once, in a random order and with random links down."""
    us, eu, asia = regions
    faults = [[], [us.kill_primary, eu.kill_primary], [asia.lose_power], [dice.choice([us, eu]).lose_power]]
    for kills in dice.sample(faults, len(faults)):
        with contextlib.ExitStack() as outages:
            for proxy in dice.sample(proxies, dice.randrange(5) if kills else len(proxies)):
                outages.enter_context(dice.choice([proxy.broken, proxy.stalled])())
            load.advance()
            for kill in kills:
                kill()
            load.advance()
            for region in regions:
                region.start()
        load.advance()


def link(receiver, sender, stack):
    with receiver.namespace.entered():
        proxy = Proxy([("127.0.0.1", port) for port in sender.nodes.ports], DELAY_SECONDS)
    with sender.namespace.entered():
        stack.enter_context(proxy)
    receiver(f"REGION ADD {sender.name} redis://127.0.0.1:{proxy.port}")
    return proxy


@pytest.mark.long
@pytest.mark.parametrize("fills", [False, True], ids=["with room", "full"])
def test_no_two_regions_differ_after_faults(tmp_path, fills):
    seed = int(os.environ.get("TEST_SEED", time.time()))
    print(f"TEST_SEED={seed}")
    settings = {"appendonly": "yes"} | ({"maxmemory": MAXMEMORY} if fills else {})
    regions = [IsolatedRegion(tmp_path / name, name, kind, **settings) for name, kind in KINDS.items()]
    load, dice = Load(regions, seed, fills), random.Random(seed)
    with contextlib.ExitStack() as stack:
        for region in regions:
            stack.enter_context(region).start()
        proxies = [link(*pair, stack) for pair in itertools.permutations(regions, 2)]
        writing = stack.enter_context(ThreadPoolExecutor()).submit(load.run)
        stack.callback(load.must_stop.set)
        while fills and not all(region.has_evicted() for region in regions):
            assert load.step < 10_000, "the caches do not fill"
            load.advance()
        end = time.monotonic() + int(os.environ.get("TEST_REGION_SECONDS", "1"))
        while time.monotonic() < end:
            cause_faults(regions, proxies, load, dice)
        load.must_stop.set()
        writing.result()

        end = time.monotonic() + PATIENCE_SECONDS
        while (faults := load.faults()) and time.monotonic() < end:
            time.sleep(0.5)
        print(load.step, "steps;", [region.links() for region in regions])
        assert not faults, f"{len(faults)} keys are wrong: {faults[:10]}"
        until(lambda: all(it["state"] == "up" for region in regions for it in region.links()))
        assert not load.faults()
