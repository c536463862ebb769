"""Requests and CPU time by slot and by shard, and the handovers of `balance-load`."""

import time

import pytest
import redis
from redis.crc import key_slot

from support.cluster import until
from support.nodes import PASSWORD, Cluster, connect
from support.server import Server

SLOTS = 16384


def slot_stats(client, *words):
    """The slots in the order of the reply, each with its metrics."""

    def metrics(reply):
        pairs = reply.items() if isinstance(reply, dict) else zip(reply[::2], reply[1::2], strict=True)
        return {name.decode(): value for name, value in pairs}

    return {slot: metrics(it) for slot, it in client.execute_command("CLUSTER", "SLOT-STATS", *words)}


def counted(client):
    hottest = slot_stats(client, "ORDERBY", "requests", "LIMIT", 100)
    return {slot: it for slot, it in hottest.items() if it["requests"] or it["cpu-usec"]}


@pytest.mark.parametrize("lanes", [1, 4])
def test_every_path_counts_once_for_each_key(lanes):
    keys = [f"key:{number}" for number in range(12)]
    pairs = [word for key in keys for word in (key, 1)]
    with Server(lanes=lanes, hot_copies="no") as server, redis.Redis(port=server.port) as client:
        for commands, named in [
            # Some of these pipelines begin on the connection's own lane, whichever that is.
            *[([("SET", key, 1) for key in keys[at:] + keys[:at]], keys) for at in range(len(keys))],
            ([("GET", key) for key in keys * 3], keys * 3),
            ([("MGET", *keys)], keys),
            ([("MSET", *pairs)], keys),
            ([("MULTI",), *[("INCR", key) for key in keys], ("EXEC",)], keys),
            ([("EVAL", "return redis.call('GET', KEYS[1])", 1, key) for key in keys], keys),
            ([("EVAL", "return redis.call('GET', KEYS[2])", len(keys), *keys)], keys),
            ([("DEL", *keys)], keys),
            ([("SUNION", *keys)], keys),
            ([("BLPOP", key, 0.001) for key in keys[:4]], keys[:4]),
            ([("PING",), ("DBSIZE",), ("SCAN", 0)], []),
        ]:
            client.config_resetstat()
            pipeline = client.pipeline(transaction=False)
            pipeline.response_callbacks = {}
            for command in commands:
                pipeline.execute_command(*command)
            pipeline.execute()
            found = counted(client)
            expected = {key_slot(key.encode()): named.count(key) for key in named}
            assert {slot: it["requests"] for slot, it in found.items()} == expected, commands
            assert all(it["cpu-usec"] > 0 for it in found.values()), commands

        # These two outlast a turn, so one runs on a helper thread and the other in slices.
        client.rpush("list", *range(20_000))
        for command, key in [
            (("SORT", "list", "LIMIT", 0, 1), b"list"),
            (("EVAL", "for i = 1, 1e6 do end", 1, "script"), b"script"),
        ]:
            client.config_resetstat()
            client.execute_command(*command)
            ((slot, found),) = counted(client).items()
            (spent,) = [it for name, it in client.info("commandstats").items() if command[0].lower() in name]
            assert (slot, found["requests"]) == (key_slot(key), 1)
            assert found["cpu-usec"] == pytest.approx(spent["usec"], abs=2)


def test_slots_are_chosen_and_sorted():
    with Server(lanes=2) as server, redis.Redis(port=server.port) as client:
        client.mset({"{a}1": 1, "{a}2": 1, "b": 1})
        a, b = key_slot(b"a"), key_slot(b"b")
        assert list(slot_stats(client, "ORDERBY", "key-count", "LIMIT", 3)) == [a, b, 0]
        assert list(slot_stats(client, "orderby", "KEY-COUNT", "asc"))[-3:] == [SLOTS - 1, b, a]
        around = slot_stats(client, "SLOTSRANGE", a - 1, a + 1)
        assert [(slot, it["key-count"]) for slot, it in around.items()] == [(a - 1, 0), (a, 2), (a + 1, 0)]
        by_lane = []
        for port in server.lane_ports:
            with redis.Redis(port=port, protocol=3) as lane:
                by_lane += slot_stats(lane, "SLOTSRANGE", 0, SLOTS - 1)
        assert sorted(by_lane) == list(range(SLOTS))

        for words, error in [
            ("SLOTSRANGE 0 16384", "Invalid or out of range slot"),
            ("SLOTSRANGE x 1", "Invalid or out of range slot"),
            ("SLOTSRANGE 2 1", "Start slot number 2 is greater than end slot number 1"),
            ("SLOTSRANGE 1", "unknown subcommand or wrong number of arguments for 'SLOT-STATS'"),
            ("ORDERBY", "wrong number of arguments"),
            ("ORDERBY network-bytes-in", "Unrecognized sort metric for ORDERBY"),
            ("ORDERBY cpu-usec LIMIT 0", "Limit has to lie in between 1 and 16384"),
            ("ORDERBY cpu-usec LIMIT", "syntax error"),
            ("ORDERBY cpu-usec ASC DESC", "Multiple filters of the same type are disallowed"),
            ("ORDERBY cpu-usec LIMIT 1 LIMIT 1", "Multiple filters of the same type are disallowed"),
        ]:
            with pytest.raises(redis.ResponseError, match=error):
                slot_stats(client, *words.split())


def test_the_status_names_the_hottest_shard_and_the_setting_reaches_all_nodes(tmp_path):
    with Cluster(tmp_path, lanes=1) as cluster:
        assert not cluster.start_all()["balance-load"]
        first, second, _ = cluster.ports
        (key,) = cluster.keys_of(second, 1)
        slot, shard = key_slot(key), key_slot(key) // 16
        with connect(first) as client, connect(second) as owner:

            def hottest():
                client.incr(key)
                return cluster.status()["hot-shards"]

            until(hottest)
            (hot,) = hottest()
            assert hot["load"]["requests"] > 0
            assert (hot["shard"], hot["slots"]) == (shard, [16 * shard, 16 * shard + 15])
            assert hot["primary"] == f"127.0.0.1:{second}"
            assert f"{16 * shard}-{16 * shard + 15}  127.0.0.1:{second}" in cluster.page()
            # A forwarded request counts where it has run.
            assert counted(client) == {}
            assert counted(owner)[slot]["requests"] == int(client.get(key))

            client.config_set("balance-load", "yes")
            until(lambda: owner.config_get("balance-load") == {"balance-load": "yes"})
            until(lambda: "The setting balance-load is on" in cluster.page())


def commands_run(client):
    statistics = client.info("commandstats")
    return sum(statistics.get(f"cmdstat_{name}", {}).get("calls", 0) for name in ("get", "incrby"))


@pytest.mark.long
def test_the_load_of_one_node_is_evened_out_within_two_minutes(tmp_path):
    with Cluster(tmp_path, lanes=1) as cluster:
        cluster.start_all()
        clients = [redis.Redis(port=port, password=PASSWORD, retry=None) for port in cluster.ports]

        def primaries():
            ranges = clients[0].execute_command("CLUSTER", "SLOTS")
            return {slot // 16: at[1] for first, last, at, *_ in ranges for slot in range(first, last, 16)}

        homes = primaries()
        (loaded,) = [it for it in cluster.ports if homes[0] in cluster.servers[it].lane_ports]
        keys = list({key_slot(key) // 16: key for key in cluster.keys_of(loaded, 2000)}.values())
        rounds = 0

        def load():
            """Returns the load of the busiest node as a multiple of the mean. Any error reply raises."""
            nonlocal rounds
            before = [commands_run(client) for client in clients]
            rounds += 1
            pipeline = clients[rounds % 3].pipeline(transaction=False)
            for key in keys:
                pipeline.incr(key)
            assert pipeline.execute() == [rounds] * len(keys)
            time.sleep(0.5)
            loads = [commands_run(client) - it for client, it in zip(clients, before, strict=True)]
            return max(loads) * len(loads) / sum(loads)

        assert load() == 3
        clients[1].config_set("balance-load", "yes")
        began = time.monotonic()
        while (peak := load()) > 1.3:
            assert time.monotonic() - began < 120, peak
        print(f"the peak was {peak:.2f} after {time.monotonic() - began:.0f} s")

        # It then stays still for longer than a decision takes.
        cluster.wait_until_replicated(loaded)
        shifted, began = primaries(), time.monotonic()
        while time.monotonic() - began < 45:
            assert load() <= 1.3
        status = cluster.status()
        print(cluster.page())
        assert primaries() == shifted
        assert shifted[0] == homes[0]
        assert status["shards-shifted"] == sum(shifted[it] != homes[it] for it in homes)
        assert all(node["copies"] == 1024 and node["load"]["requests"] > 0 for node in status["nodes"])

        clients[2].config_set("balance-load", "no")
        until(lambda: load() == 3 and primaries() == homes)
