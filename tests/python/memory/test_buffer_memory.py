"""The buffers of cold values, origins and regions stay within `maxmemory`."""

import threading
import time

import pytest

from support import cold
from support.cluster import until
from support.full_cache import MB, NOISE, PEAK_MAX, fill, limit_for, reset_peak
from support.nodes import connect
from support.origins import HttpOrigin, cache, undelivered
from support.regions import Regions
from support.server import Server, peak_bytes

pytestmark = pytest.mark.long
LIMIT = limit_for(1)


@pytest.mark.parametrize("lanes", [1, 16])
def test_commands_over_many_cold_values_make_room_first(lanes):
    size = MB - 100
    settings = cold.COLD | {"maxmemory": LIMIT, "cold_size": "1gb"}
    with Server(lanes=lanes, **settings) as server, connect(server.port, None) as client:
        keys = cold.fill(client, 400, size)
        reset_peak(server)
        # These are the oldest values, and they take a fifth of the limit.
        assert client.mget(keys[:50]) == [cold.value(key, size) for key in keys[:50]]
        print(f"the peak was {peak_bytes(server) / LIMIT:.3f}")
        assert cold.stats(client)["cold_hits"] >= 25
        assert peak_bytes(server) <= PEAK_MAX * LIMIT
        assert client.dbsize() == len(keys)


def test_the_calls_of_an_origin_hold_a_part_of_the_limit(tmp_path):
    # Eight values fill that part, and the origin has more connections.
    value, keys = NOISE[: MB - 100], [f"api:{number}" for number in range(24)]
    with (
        HttpOrigin() as origin,
        cache(tmp_path, {"api": {"url": origin.url, "connections": 32}}, write="behind") as (server, client),
    ):

        def calls_while_paused(begin):
            origin.calls.clear()
            with origin.paused():
                begin()
                until(lambda: len(origin.calls) >= 4)
                # Further calls have had their time, and a slow machine only makes fewer.
                time.sleep(1.5)
                return len(origin.calls)

        assert calls_while_paused(lambda: [client.set(key, value) for key in keys[:14]]) <= 9
        until(lambda: undelivered(client) == 0)
        assert len(origin.values) == 14

        origin.values = dict.fromkeys(map(str, range(len(keys))), value)
        client.flushall()
        found = [client.get(keys[0])]

        def read(key):
            with connect(server.port, None) as reader:
                found.append(reader.get(key))

        readers = [threading.Thread(target=read, args=[key]) for key in keys[1:]]
        assert calls_while_paused(lambda: [reader.start() for reader in readers]) <= 8
        for reader in readers:
            reader.join()
        assert found == [value] * len(keys)


def test_a_full_region_catches_up_within_its_limit(tmp_path):
    with Regions(tmp_path, {"lanes": 16, "maxmemory": LIMIT}, eu="standalone", us="standalone") as regions:
        eu, us = regions
        (server,) = us.nodes.servers.values()
        with connect(eu.port) as sender, connect(us.port) as receiver:
            keys = [f"copy:{number}" for number in range(100)]
            for key in keys:
                sender.set(key, NOISE[: MB - 100])
            fill(receiver)
            reset_peak(server)
            regions.link()
            until(lambda: receiver.exists(*keys) > 90)
            print(f"the peak was {peak_bytes(server) / LIMIT:.3f}")
            assert peak_bytes(server) <= PEAK_MAX * LIMIT
