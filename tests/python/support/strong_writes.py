"""A writer at the level `strong`, none of whose acknowledged writes may be lost."""

import concurrent.futures
import contextlib
import itertools
import threading

import redis

from support.cluster import until
from support.nodes import connect

WRITES_PER_WAIT = 100
NUMBERS = itertools.count()


def write(port, acknowledged, done):
    with connect(port) as client:
        while not done.wait(0.002):
            key = f"strong:{next(NUMBERS)}".encode()
            with contextlib.suppress(redis.RedisError):
                client.execute_command("WITH", "strong", "SET", key, key)
                acknowledged.append(key)


@contextlib.contextmanager
def strong_writes(port):
    """Writes before, during and after the block, and then checks the keys. Yields a wait for further writes."""
    acknowledged, done = [], threading.Event()

    def wait_for_writes():
        count = len(acknowledged) + WRITES_PER_WAIT
        until(lambda: len(acknowledged) >= count)

    def is_checked():
        with contextlib.suppress(redis.RedisError), connect(port) as client:
            values = client.mget(acknowledged)
            assert [key for key, value in zip(acknowledged, values, strict=True) if value != key] == []
            return True

    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        writer = pool.submit(write, port, acknowledged, done)
        try:
            wait_for_writes()
            yield wait_for_writes
            wait_for_writes()
        finally:
            done.set()
    writer.result()
    until(is_checked)
