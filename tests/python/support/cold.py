"""Helpers for tests of cold values. A key determines its value, so every reply can be checked."""

import hashlib

from support.cluster import until

MB = 1 << 20
VALUE_BYTES = 4096
BATCH_KEYS_MAX = 200
# A batch must fit into the write buffers of one lane.
BATCH_BYTES_MAX = MB
# These settings give a server of two lanes little memory. A busy machine's disk must not count as stalled.
COLD = {"maxmemory": "64mb", "cold_size": "512mb", "cold_read_timeout": 60_000}


def switch(values):
    """The environment of a server that keeps every string `cold`, `compressed` or `compressed,cold`."""
    return {"RINGLANE_TEST_VALUES": values}


def value(key, size=VALUE_BYTES):
    """A value that does not compress."""
    return hashlib.shake_128(key.encode()).digest(size)


def batches(keys, size=VALUE_BYTES):
    length = max(1, min(BATCH_KEYS_MAX, BATCH_BYTES_MAX // size))
    return (keys[start : start + length] for start in range(0, len(keys), length))


def stats(client):
    return client.info("cold")


def wait_for_disk(client):
    """Waits until the server has no read or write in progress."""
    until(lambda: stats(client)["cold_io_pending"] == 0)


def fill(client, count, size=VALUE_BYTES, prefix="key", paced=True):
    """Writes keys and returns their names. If `paced`, it never outruns the disk, which would evict keys."""
    keys = [f"{prefix}:{number}" for number in range(count)]
    for batch in batches(keys, size):
        pipeline = client.pipeline(transaction=False)
        for key in batch:
            pipeline.set(key, value(key, size))
        pipeline.execute()
        if paced:
            wait_for_disk(client)
    return keys


def check(client, keys, size=VALUE_BYTES):
    """Reads the keys, asserts that no value is wrong, and returns the keys that are missing."""
    missing = []
    for batch in batches(keys, size):
        pipeline = client.pipeline(transaction=False)
        for key in batch:
            pipeline.execute_command("GET", key, NEVER_DECODE=True)
        for key, found in zip(batch, pipeline.execute(), strict=True):
            if found is None:
                missing.append(key)
            else:
                assert found == value(key, size), f"{key} has a wrong value"
    return missing
