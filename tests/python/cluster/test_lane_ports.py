"""Tests that each lane port behaves like a primary of its own, as cluster clients expect."""

import collections
import contextlib
import pathlib
import socket
import time

import pytest
import redis

from support.cluster import PATIENCE_SECONDS, until
from support.deployment import Caller
from support.namespace import Namespace
from support.nodes import PASSWORD, Cluster, connect

KEYS = [f"key:{number}" for number in range(300)]
LIBRARY = "#!lua name=library\nredis.register_function('one', function() return 1 end)"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    settings = {"layout": "spread", "lanes": 3, "notify_keyspace_events": "E$", "appendonly": "yes"}
    with Cluster(tmp_path_factory.mktemp("nodes"), **settings) as cluster:
        cluster.start_all()
        yield cluster


def lane_ports(cluster):
    return [port for server in cluster.servers.values() for port in server.lane_ports]


def callers(stack, ports):
    return [stack.enter_context(Caller(port, protocol=2)) for port in ports]


def test_each_port_counts_the_subscribers_that_connected_through_it(cluster):
    ports = [*cluster.ports, *lane_ports(cluster)]
    with contextlib.ExitStack() as stack:
        askers = callers(stack, ports)
        for port in (ports[0], ports[3], ports[3], ports[7]):
            (subscriber,) = callers(stack, [port])
            subscriber("SUBSCRIBE news")
            subscriber("PSUBSCRIBE", f"pattern:{port}")
        counts = [{0: 1, 3: 2, 7: 1}.get(index, 0) for index in range(len(ports))]
        assert [ask("PUBSUB NUMSUB news")[1] for ask in askers] == counts
        assert [ask("PUBSUB CHANNELS") for ask in askers] == [["news"] * bool(it) for it in counts]
        assert [ask("PUBSUB NUMPAT") for ask in askers] == [int(bool(it)) for it in counts]
    with contextlib.ExitStack() as stack:
        askers = callers(stack, ports)
        until(lambda: not any(ask("PUBSUB NUMSUB news")[1] + ask("PUBSUB NUMPAT") for ask in askers))


def listen_to_events(call):
    call("SUBSCRIBE __keyevent@0__:set")
    return lambda: [call.read()[2]]


def listen_to_invalidations(call):
    call("CLIENT TRACKING ON BCAST REDIRECT", call("CLIENT ID"))
    call("SUBSCRIBE __redis__:invalidate")
    return lambda: call.read()[2]


def listen_to_commands(call):
    call("MONITOR")
    return lambda: [it.split('"')[0] for it in call.read().split('"SET" "')[1:]]


@pytest.mark.parametrize("listen", [listen_to_events, listen_to_invalidations, listen_to_commands])
def test_a_lane_port_reports_only_its_own_keys(cluster, listen):
    with contextlib.ExitStack() as stack:
        ports = lane_ports(cluster)
        readers = dict(zip(ports, map(listen, callers(stack, ports)), strict=True))
        client = stack.enter_context(redis.RedisCluster("127.0.0.1", ports[0], password=PASSWORD))
        own = collections.defaultdict(list)
        for key in KEYS:
            client.set(key, 1)
            own[client.get_node_from_key(key).port].append(key)
        for port, read in readers.items():
            heard = []
            while own[port][-1] not in heard:
                heard += read()
            assert heard == own[port]


@pytest.mark.parametrize(
    "line",
    [
        *("SAVE", "BGSAVE", "BGSAVE SCHEDULE", "BGREWRITEAOF", "LASTSAVE", "FLUSHALL", "FLUSHDB ASYNC"),
        *("DBSIZE", "KEYS *", "SCAN 0", "RANDOMKEY", "SCRIPT FLUSH", "FUNCTION FLUSH", "FUNCTION STATS"),
        *("CONFIG RESETSTAT", "CONFIG SET timeout 0", "SLOWLOG RESET", "LATENCY RESET", "MEMORY PURGE"),
        *("ACL SETUSER app on", "ACL DELUSER app", "WAIT 0 1", "CLIENT SETNAME app"),
    ],
)
def test_a_command_that_is_sent_to_every_primary_succeeds(cluster, line):
    def is_idle(port):
        with connect(port) as client:
            info = client.info("persistence")
        return not (info["rdb_bgsave_in_progress"] or info["aof_rewrite_in_progress"])

    until(lambda: all(map(is_idle, cluster.ports)))
    with contextlib.ExitStack() as stack:
        primaries = callers(stack, lane_ports(cluster))
        for primary in primaries:
            primary("PING")
        for primary in primaries:
            primary.send(line)
        for primary in primaries:
            primary.read()


def test_a_scan_or_a_flush_across_moving_shards_covers_every_key_or_fails(tmp_path):
    keys = {f"key:{number}".encode() for number in range(5000)}
    with Cluster(tmp_path, layout="spread", lanes=2) as cluster:
        cluster.start_all()
        main = connect(cluster.ports[0])
        main.mset(dict.fromkeys(keys, 1))
        cluster.stop(cluster.ports[2])
        port = lane_ports(cluster)[0]
        with (
            redis.RedisCluster("127.0.0.1", port, password=PASSWORD) as scanner,
            redis.RedisCluster("127.0.0.1", port, password=PASSWORD) as flusher,
        ):
            assert flusher.dbsize(target_nodes=flusher.PRIMARIES) == len(keys)
            scan = scanner.scan_iter(count=10)
            seen = {next(scan)}
            cluster.start(cluster.ports[2])
            cluster.wait_until_replicated(cluster.ports[0])
            until(lambda: len(cluster.keys_of(cluster.ports[2], 10)) == 10)
            with contextlib.suppress(redis.RedisError, KeyError):
                assert seen | set(scan) == keys

            def has_flushed():
                with contextlib.suppress(redis.RedisError):
                    return flusher.flushall()

            until(has_flushed)
            assert main.dbsize() == 0


def test_a_listing_during_a_failover_covers_every_key_or_fails(tmp_path):
    def listed(port):
        """Returns None if a primary of the current map is gone or refuses."""
        with contextlib.suppress(redis.RedisError), contextlib.ExitStack() as stack:
            ports = {it[2][1] for it in stack.enter_context(Caller(port))("CLUSTER SLOTS")}
            return {key for call in callers(stack, ports) for key in call("KEYS *")}

    with Cluster(tmp_path, layout="spread", lanes=2) as cluster:
        cluster.start_all()
        with connect(cluster.ports[0]) as client:
            client.mset(dict.fromkeys(KEYS, 1))
            assert client.wait(2, 0) == 2
        cluster.kill(cluster.ports[2])
        deadline = time.monotonic() + PATIENCE_SECONDS
        while (keys := listed(cluster.ports[0])) is None:
            assert time.monotonic() < deadline
        assert keys == set(KEYS)


def test_in_the_layout_single_both_kinds_of_client_count_each_subscriber_once(tmp_path):
    with Cluster(tmp_path, layout="single", lanes=2) as cluster, contextlib.ExitStack() as stack:
        cluster.start_all()
        mains = callers(stack, cluster.ports)
        slots = mains[0]("CLUSTER SLOTS")
        primaries, replicas = {it[2][1] for it in slots}, {node[1] for it in slots for node in it[3:]}
        for subscriber in callers(stack, [*cluster.ports, *primaries]):
            subscriber("SUBSCRIBE news")
        assert [ask("PUBSUB NUMSUB news")[1] for ask in mains] == [5] * 3
        readers = callers(stack, replicas)
        assert [it("READONLY") for it in readers] == ["OK"] * 2
        assert sum(ask("PUBSUB NUMSUB news")[1] for ask in readers + callers(stack, primaries)) == 5


@pytest.mark.parametrize("ephemeral", [range(40000, 40400), range(65136, 65536)], ids=["middle", "end"])
def test_a_node_finds_consecutive_lane_ports_among_many_outgoing_connections(tmp_path, ephemeral):
    """Linux gives the even ports of its range to outgoing connections, and the odd ones to listeners."""
    with contextlib.closing(Namespace()) as namespace, namespace.entered(), contextlib.ExitStack() as stack:
        pathlib.Path("/proc/sys/net/ipv4/ip_local_port_range").write_text(f"{ephemeral[0]} {ephemeral[-1]}")
        cluster = stack.enter_context(Cluster(tmp_path, lanes=4))
        port = cluster.ports[0]
        for taken in (port + 1000, *ephemeral[::2]):
            stack.enter_context(socket.socket()).bind(("127.0.0.1", taken))
        cluster.start(port)
        first, *_ = ports = cluster.servers[port].lane_ports
        assert ports == list(range(first, first + 4))
        assert first > ephemeral[-1] or (ephemeral.stop == 65536 and ports[-1] < ephemeral[0])
