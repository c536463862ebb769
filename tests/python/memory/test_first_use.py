"""Replays an access trace end to end, through a server with memory for a tenth of its footprint."""

import json
import os
import pathlib
import random
import subprocess

import pytest
import redis

from support.server import TARGET, Server

# The recorded trace has a licence of its own and is not part of the repository.
TRACES = os.environ.get("RINGLANE_TRACES")
RECORDED = TRACES and pathlib.Path(TRACES) / "web07.csv.zst"
REPLAY = TARGET / "test-server" / "ringlane-replay"

# With the large objects, a tenth of the footprint is 66 MB, and the limit covers the whole process. With the small ones it
# is 8 MB, and covers only keys and values.
LARGE_BYTES, SMALL_BYTES = 32768, 4096


def generate_trace(path):
    """Writes Zipf-distributed reads, with about as many requests and distinct keys as the recorded trace has."""
    pages = range(40_000)
    requests = random.Random(7).choices(pages, [(rank + 1) ** -0.86 for rank in pages], k=76_000)
    # Keys are numbered in the order of their first use.
    numbers = {page: number for number, page in enumerate(dict.fromkeys(requests))}
    path.write_text("op,key,size,ttl\n" + "".join(f"g,{numbers[page]},0,0\n" for page in requests))
    return path


# The generated trace runs everywhere, so that it is known to work where it is the only one.
@pytest.mark.parametrize("origin", ["generated", "recorded"] if RECORDED else ["generated"])
@pytest.mark.parametrize("object_bytes", [LARGE_BYTES, SMALL_BYTES])
@pytest.mark.skipif(not REPLAY.exists(), reason="perf/replay is not built: scripts/test build")
def test_a_trace_as_a_read_through_cache(tmp_path, origin, object_bytes):
    trace = RECORDED if origin == "recorded" else generate_trace(tmp_path / "zipf.csv")
    result = tmp_path / "result.json"
    with Server(maxmemory="64mb") as server, redis.Redis(port=server.port) as client:
        done = subprocess.run(
            [
                REPLAY, trace, "--server", f"127.0.0.1:{server.port}",
                "--object-size", str(object_bytes), "--maxmemory", "10%", "--json", result,
            ],
            capture_output=True,
            text=True,
            timeout=300,
        )  # fmt: skip
        assert done.returncode == 0, done.stdout + done.stderr
        told = json.loads(result.read_text())["results"]
        info = client.info()
        # What the server says of itself is what the client saw.
        assert info["keyspace_hits"] == told["hits"]
        ratio = info["keyspace_hits"] / (info["keyspace_hits"] + info["keyspace_misses"])
        assert ratio == pytest.approx(told["hit_ratio"])
        # A tenth of the objects answers about half of the requests of this trace, or LRU would win.
        assert ratio > told["lru_hit_ratio"] - 0.05
        assert told["held_bytes"] == pytest.approx(client.dbsize() * object_bytes, rel=0.05)
        assert 0.7 <= told["held_bytes"] / told["lru_bytes"] <= 1.05
        assert info["evicted_keys"] > 1000
        assert info["refused_writes"] == 0
        if object_bytes == LARGE_BYTES:
            assert info["used_memory"] <= info["maxmemory"]
            assert info["used_memory_rss"] <= info["maxmemory"] * 1.05
