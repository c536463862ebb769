"""Approximate trimming drops whole blocks, so programs see the lengths of Valkey only if blocks end at the same entries."""

import random

import pytest
import redis

from support.importing import source
from support.peers import PEERS
from support.server import Server


@pytest.mark.parametrize("program", PEERS)
def test_a_trimmed_stream_is_as_long_as_at_the_peer(tmp_path, program):
    def lengths(client):
        draw, pipeline, ms = random.Random(1), client.pipeline(transaction=False), 1
        for number in range(1500):
            ms += draw.choice([0, 0, 1, 52, 5000])
            extra = draw.choice([{}, {"prev": "waiting"}, {"returnvalue": "x" * draw.randrange(150)}])
            fields = {"event": "completed", "jobId": draw.choice([number, -number, number**4])} | extra
            pipeline.xadd("events", fields, id=f"{ms}-*", maxlen=20).xlen("events")
        return pipeline.execute()[1::2]

    with Server() as server, source(tmp_path, program=program) as peer:
        assert lengths(redis.Redis(port=server.port)) == lengths(peer)
