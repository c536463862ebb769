"""The buffers between many lanes do not stay after their traffic."""

import contextlib
import random

import redis

from support.cluster import until
from support.server import Server

LANES = 32
KEYS = 4000
VALUE = b"v" * 4000
# Each of a lane's two pools may keep 128 KiB, and the allocator caches some memory for each thread.
KEPT_BYTES_MAX = LANES * (512 << 10)


def test_buffers_between_lanes_are_given_back():
    with Server(lanes=LANES, maxmemory="256mb") as server, redis.Redis(port=server.port) as observer:
        before = observer.info("memory")["allocator_allocated"]
        with contextlib.ExitStack() as stack:
            # Each connection goes to the lane that has fewest.
            for first in range(LANES):
                client = stack.enter_context(redis.Redis(port=server.port))
                pipeline = client.pipeline(transaction=False)
                for number in range(250):
                    pipeline.set(f"key{(first * 250 + number) % KEYS}", VALUE)
                assert all(pipeline.execute())
                keys = [f"key{random.randrange(min(KEYS, (first + 1) * 250))}" for _ in range(250)]
                assert client.mget(keys) == [VALUE] * 250
        until(lambda: observer.info("memory")["allocator_allocated"] - before < KEPT_BYTES_MAX)
        assert observer.dbsize() == KEYS
