"""A process of test_cluster.py. It prints "ready", works until its input ends, and prints its result.

worker.js does the same with the TypeScript package.
"""

import asyncio
import contextlib
import json
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import ringlane

from kinds import Driven, connected, wait_for
from support.cluster import PATIENCE_SECONDS

CALLERS = 250
KEYS = [f"item:{index}" for index in range(12)]
JOB = json.loads(sys.argv[1])
# A cache that computed values by itself would pass the checks without any server.
SETTINGS = {"timeout": PATIENCE_SECONDS, "fallback": False}
input_ended = threading.Event()


def connect(kind, **settings):
    ports, options = JOB["ports"], {"password": JOB["password"]}
    return connected(kind, ports[kind.split("-")[1]][0], ports["sentinel"], options, **SETTINGS, **settings)


def wait_for_input(arrivals):
    arrivals.wait(PATIENCE_SECONDS)
    print("ready", flush=True)
    sys.stdin.read()
    input_ended.set()


def stampede(kind):
    """The computation lasts until the callers of all processes have begun."""
    computed = []

    def compute():
        computed.append(kind)
        input_ended.wait()
        return kind

    def call(_):
        arrivals.wait()
        return cache.get_or_compute("python", compute)

    async def call_all():
        calls = [
            cache.inner.get_or_compute("python", lambda: asyncio.to_thread(compute)) for _ in range(CALLERS)
        ]
        return (await asyncio.gather(*calls, asyncio.to_thread(arrivals.wait)))[:CALLERS]

    with connect(kind, lease=PATIENCE_SECONDS) as cache, ThreadPoolExecutor(CALLERS) as pool:
        arrivals = threading.Barrier(2 if isinstance(cache, Driven) else CALLERS + 1)
        threading.Thread(target=wait_for_input, args=[arrivals], daemon=True).start()
        values = wait_for(call_all()) if isinstance(cache, Driven) else list(pool.map(call, range(CALLERS)))
    return {"computed": computed, "values": values}


def one_round(cache, kind, number):
    cache.invalidate(**{"tags": [kind]} if number % 2 else {"keys": KEYS})

    def compute(missing):
        return dict.fromkeys(missing, number)

    assert cache.get_or_compute_many(KEYS, compute, tags=[kind]) == compute(KEYS), "an old value came back"
    assert cache.rate_limit(str(number), 5, "1m")
    # If the reply to LOCK is lost, the lock must expire. The failover can therefore outlast it.
    with contextlib.suppress(ringlane.LockLost), cache.lock("job", "2s", wait=PATIENCE_SECONDS) as token:
        with contextlib.suppress(ringlane.UnknownOutcome):
            cache.set_if_version("round", number, cache.get_versioned("round").version)
    return token


def rounds(kind, arrivals):
    """Every round needs all nodes. The last one begins after the node has died."""
    with connect(kind, prefix=f"{kind}:", lease="2s") as cache:
        tokens, is_last = [one_round(cache, kind, 0)], False
        arrivals.wait(PATIENCE_SECONDS)
        while not is_last:
            is_last = input_ended.is_set()
            tokens.append(one_round(cache, kind, len(tokens)))
        assert tokens == sorted(set(tokens)), "the fencing tokens did not grow"
        assert cache.set_if_version("round", "end", cache.get_versioned("round").version)
        cache.get_or_compute_many(KEYS, dict.fromkeys, lease=PATIENCE_SECONDS)
    return kind


def all_rounds(kinds):
    arrivals = threading.Barrier(len(kinds) + 1)
    threading.Thread(target=wait_for_input, args=[arrivals], daemon=True).start()
    with ThreadPoolExecutor(len(kinds)) as pool:
        return list(pool.map(lambda kind: rounds(kind, arrivals), kinds))


print(json.dumps(stampede(*JOB["kinds"]) if JOB["task"] == "stampede" else all_rounds(JOB["kinds"])))
