"""Fills a cache until it evicts, and measures what something costs it in keys and in resident memory."""

import contextlib
import itertools
import pathlib
import random
import re
import time

from support.cluster import PATIENCE_SECONDS, until
from support.server import peak_bytes

MB = 1 << 20
LOSS_MAX = 0.01
PEAK_MAX = 1.05
# Compressed values fill a cache only after several times its limit.
FILL_LIMITS_MAX = 10
NOISE = random.Random(1).randbytes(2 * MB)
# Pieces of this text compress about threefold.
WORDS = [NOISE[at : at + 12].hex().encode() for at in range(0, 1200, 12)]
TEXT = b" ".join(random.Random(2).choices(WORDS, k=90_000))


def limit_for(lanes):
    return max(256, 8 * lanes) * MB


def values(source=NOISE, seed=0):
    """Values of mixed sizes up to 1 MiB. Each of the three ranges has about a third of the bytes."""
    rng = random.Random(seed)
    ranges = [(2000, 8000), (20_000, 100_000), (300_000, MB)]
    while True:
        size = rng.randint(*rng.choices(ranges, [90, 9.5, 0.5])[0])
        start = rng.randrange(len(source) - size)
        yield source[start : start + size]


def write(client, commands, total_bytes, batch_bytes=MB // 4):
    """Sends commands until their last arguments have this size, in batches that need little memory."""
    while total_bytes > 0:
        pipeline, before = client.pipeline(transaction=False), total_bytes
        for command in commands:
            pipeline.execute_command(*command)
            total_bytes -= len(command[-1])
            if before - total_bytes > batch_bytes:
                break
        pipeline.execute()


def sets(prefix="key:", source=NOISE):
    return (("SET", f"{prefix}{number}", value) for number, value in enumerate(values(source)))


def fill(client, commands=None):
    """Writes until keys are evicted, and a little further. In a cluster, only a primary evicts."""
    commands, memory = commands or sets(), client.info("memory")
    # This part cannot fill the cache yet, so it may arrive quickly.
    write(client, commands, memory["maxmemory"] // 2 - memory["used_memory"], 4 * MB)
    left = FILL_LIMITS_MAX * memory["maxmemory"]
    while client.info("stats")["evicted_keys"] == 0:
        assert left > 0, "this server evicts nothing"
        write(client, commands, 4 * MB)
        left -= 4 * MB
    write(client, commands, 4 * MB)
    return settled_keys(client)


def settled_keys(client):
    """The number of keys, once it has stopped changing."""
    counts = []

    def is_settled():
        counts.append(client.dbsize())
        return counts[-8:] == [counts[-1]] * 8

    until(is_settled)
    return counts[-1]


def peak_until_exit(server):
    """Follows a server that is stopping. `wait4` would report the peak of this process, from which it was forked."""
    peak, deadline = 0, time.monotonic() + PATIENCE_SECONDS
    status = pathlib.Path(f"/proc/{server.process.pid}/status")
    while found := re.search(r"VmHWM:\s*(\d+)", status.read_text()):
        assert time.monotonic() < deadline, "the server does not exit"
        peak = int(found[1]) << 10
        time.sleep(0.001)
    assert peak, "the server had already exited"
    return peak


def reset_peak(server):
    pathlib.Path(f"/proc/{server.process.pid}/clear_refs").write_text("5")


def check_loss(before, after, servers, limit):
    peak = max(map(peak_bytes, servers)) / limit
    print(f"{before} keys became {after} ({1 - after / before:.2%} lost), with a peak of {peak:.3f}")
    assert after >= (1 - LOSS_MAX) * before
    assert peak <= PEAK_MAX


@contextlib.contextmanager
def costing_little(client, servers, limit):
    before = settled_keys(client)
    for server in servers:
        reset_peak(server)
    yield
    check_loss(before, settled_keys(client), servers, limit)


def fill_collection(client, kind, total_bytes):
    """Makes the key `large` a collection of this type, and returns a function that reads its length."""
    numbers = itertools.count(1)
    command, length = {
        "hash": (lambda number: ("HSET", "large", number), "HLEN"),
        "list": (lambda _: ("RPUSH", "large"), "LLEN"),
        "stream": (lambda number: ("XADD", "large", f"{number}-0", "field"), "XLEN"),
    }[kind]
    client.execute_command("CLASS", "SET", "large", "large", "evict", "no")
    write(
        client, ((*command(number), NOISE[number : number + 2000]) for number in numbers), total_bytes, 4 * MB
    )
    return lambda client: client.execute_command(length, "large")
