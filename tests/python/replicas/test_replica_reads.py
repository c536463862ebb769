"""Tests reads from replicas in both layouts, and client-side caching at the main port.

A slow replica may leave any read to the primary, so a test repeats its work until replicas have answered some.
"""

import contextlib
import http.client
import itertools
import time

import glide_sync as glide
import pytest
import redis
from redis.cache import CacheConfig
from redis.cluster import LoadBalancingStrategy, RedisCluster

from support.cluster import PATIENCE_SECONDS, until
from support.nodes import PASSWORD, Cluster, connect
from support.replica_reads import KEYS, VALUES, pipeline, reader, write_all
from support.server import Server


@pytest.fixture(scope="module", params=["spread", "single"])
def cluster(request, tmp_path_factory):
    settings = {"layout": request.param, "failure_timeout": 20000, "maxmemory_policy": "allkeys-lfu"}
    with Cluster(tmp_path_factory.mktemp("nodes"), **settings) as cluster:
        cluster.start_all()
        yield cluster


@pytest.fixture
def ports(cluster):
    """The main ports of two nodes that have replicas."""
    with connect(cluster.ports[0]) as client:
        return [node[1] for node in client.execute_command("CLUSTER", "SLOTS")[0][3:]]


def total(cluster, name):
    count = 0
    for port in cluster.ports:
        with connect(port) as client:
            count += sum(lane[name] for lane in client.info("nodes").values())
    return count


def at_replicas(cluster, work):
    def is_served():
        before = total(cluster, "replica_reads")
        work()
        return total(cluster, "replica_reads") > before

    until(is_served)


@pytest.mark.parametrize("kind", ["replica", "causal"])
def test_reads_keep_their_place_among_the_connection_s_writes(cluster, ports, kind):
    def work():
        old, _ = write_all(ports[1])
        with reader(ports[0], kind) as client:
            reads = [("GET", key) for key in KEYS]
            for key in KEYS[:8]:
                new = next(VALUES) * (20000 if key == KEYS[3] else 1)
                replies = pipeline(client, [*reads, ("GET", key), ("SET", key, new), ("GET", key)])
                assert replies[-3:] == [old, b"OK", new]
                assert client.get(key) == new

    at_replicas(cluster, work)


def test_a_token_carries_writes_to_other_connections_and_nodes(cluster, ports):
    def work():
        with reader(ports[0], "replica", "MAXLAG", 3600000) as client:
            for port in cluster.ports * 3:
                value, token = write_all(port)
                replies = pipeline(client, [("CLIENT", "AFTER", token), ("MGET", *KEYS), ("EXISTS", *KEYS)])
                assert replies == [b"OK", [value] * len(KEYS), len(KEYS)]

    at_replicas(cluster, work)


def test_no_read_is_older_than_its_maximum_lag(cluster, ports):
    def work():
        with reader(ports[0], "copy", "MAXLAG", 1) as client:
            for key in KEYS:
                value, _ = write_all(ports[1])
                time.sleep(0.003)
                assert client.get(key) == value

    at_replicas(cluster, work)


def test_reads_of_all_kinds_agree_with_the_primary_and_change_no_replica(cluster, ports):
    reads, writes = [], []
    with connect(ports[1]) as writer:
        for tag in (f"{{{number}}}" for number in range(6)):
            writer.hset(f"{tag}hash", mapping={"stays": 1, "expires": 2})
            writer.hpexpire(f"{tag}hash", 1, "expires")
            writer.pfadd(f"{tag}count", "a", "b")
            writer.sadd(f"{tag}set", "a")
            writer.rpush(f"{tag}long", *range(10000))
            reads += [("HGETALL", f"{tag}hash"), ("LRANGE", f"{tag}long", 0, -1), ("LLEN", f"{tag}long")]
            reads += [("SUNION", f"{tag}set", f"{tag}none"), ("TTL", f"{tag}set"), ("TYPE", f"{tag}set")]
            writes += [("PFADD", f"{tag}count", "c"), ("HSET", f"{tag}hash", "x", 3), ("LPOP", f"{tag}long")]
        reads += [("PFCOUNT", f"{{{number}}}count") for number in range(6)]
        time.sleep(0.002)

        def work():
            with reader(ports[0], "replica") as client:
                assert pipeline(client, reads) == pipeline(writer, reads)

        at_replicas(cluster, work)
        pipeline(writer, writes)
        at_replicas(cluster, work)
    assert total(cluster, "copies_misfit") == 0


@pytest.mark.parametrize(
    "command",
    [
        "READWRITE",
        "CLIENT READS primary",
        "CLIENT CONSISTENCY strong",
        "CLIENT TRACKING on",
        "WATCH a",
        "MULTI",
    ],
)
def test_some_connections_read_from_primaries_only(cluster, ports, command):
    before = total(cluster, "replica_reads")
    with connect(ports[0]) as client:
        pipeline(client, [("READONLY",), command.split(), *(("GET", key) for key in KEYS)])
    assert total(cluster, "replica_reads") == before


def test_reads_at_replicas_count_as_uses_at_the_primary(ports):
    with connect(ports[1]) as writer, reader(ports[0], "replica") as client:
        writer.delete(*KEYS)
        write_all(ports[1])
        before = {key: writer.object("freq", key) for key in KEYS}

        def are_used():
            pipeline(client, [("GET", key) for key in KEYS] * 30)
            return all(writer.object("freq", key) > before[key] for key in KEYS)

        until(are_used)


def test_a_setting_makes_replica_reads_the_default(cluster, ports):
    def work():
        with connect(ports[0]) as client:
            assert client.execute_command("CLIENT", "READS") == b"replica"
            client.mget(KEYS)

    with connect(ports[0]) as admin:
        admin.config_set("default-reads", "replica")
        at_replicas(cluster, work)
        admin.config_set("default-reads", "primary")


def test_http_headers_choose_reads_and_carry_tokens(cluster, ports):
    def ask(port, method, key, headers, body=None):
        address = cluster.servers[port].url.removeprefix("http://")
        with contextlib.closing(http.client.HTTPConnection(address, timeout=PATIENCE_SECONDS)) as connection:
            connection.request(
                method, f"/cache/{key}", body, {"Authorization": f"Bearer {PASSWORD}"} | headers
            )
            response = connection.getresponse()
            return response.status, response.read(), response.headers["Ringlane-Token"]

    def work():
        for key, port in zip(KEYS, itertools.cycle(ports)):
            value = next(VALUES)
            *_, token = ask(port, "PUT", key, {"Ringlane-Reads": "primary"}, value)
            headers = {"Ringlane-Reads": "replica maxlag 60000", "Ringlane-After": token}
            assert ask(ports[0], "GET", key, headers)[:2] == (200, value)

    at_replicas(cluster, work)
    for header in ["Ringlane-Reads", "Ringlane-After"]:
        assert ask(ports[0], "PUT", "refused", {header: "nonsense"}, b"1")[0] == 400
    assert ask(ports[0], "GET", "refused", {})[::2] == (404, None)


def test_replicas_are_listed_at_their_main_ports(cluster):
    node_of = {lane: port for port, server in cluster.servers.items() for lane in server.lane_ports}
    with connect(min(node_of), protocol=3) as client:
        ranges, shards = pipeline(client, [("CLUSTER", "SLOTS"), ("CLUSTER", "SHARDS")])
    assert sum(last + 1 - first for first, last, *_ in ranges) == 16384
    listed = [[node[1] for node in nodes] for _, _, *nodes in ranges]
    listed += [[node[b"port"] for node in shard[b"nodes"]] for shard in shards if shard[b"slots"]]
    for primary, *replicas in listed:
        assert sorted([node_of[primary], *replicas]) == sorted(cluster.ports)


def redis_py(port):
    strategy = LoadBalancingStrategy.ROUND_ROBIN_REPLICAS
    return RedisCluster("127.0.0.1", port, password=PASSWORD, load_balancing_strategy=strategy)


def valkey_glide(port):
    configuration = glide.GlideClusterClientConfiguration(
        [glide.NodeAddress("127.0.0.1", port)],
        credentials=glide.ServerCredentials(PASSWORD),
        read_from=glide.ReadFrom.PREFER_REPLICA,
        request_timeout=PATIENCE_SECONDS * 1000,
        advanced_config=glide.AdvancedGlideClusterClientConfiguration(
            connection_timeout=PATIENCE_SECONDS * 1000
        ),
    )
    return glide.GlideClusterClient.create(configuration)


@pytest.mark.parametrize("library", [redis_py, valkey_glide])
def test_cluster_clients_read_from_replicas(cluster, library):
    def work():
        with contextlib.closing(library(cluster.ports[0])) as client:
            value = next(VALUES)
            for key in KEYS:
                client.set(key, value)
            until(lambda: all(client.get(key) == value for key in KEYS))

    at_replicas(cluster, work)


def test_redis_py_caches_the_keys_of_all_nodes(cluster, ports):
    with redis.Redis(port=ports[0], password=PASSWORD, protocol=3, cache_config=CacheConfig()) as client:
        for port in cluster.ports:
            value, _ = write_all(port)
            until(lambda value=value: all(client.get(key) == value for key in KEYS))
        assert client.get_cache().size > 0
        with connect(ports[1]) as writer:
            writer.flushall()
        until(lambda: not any(client.get(key) for key in KEYS))


@contextlib.contextmanager
def tracking(port, *options):
    """Yields a client that has read all keys, and a function that returns its next invalidation."""
    with connect(port, protocol=2) as client, connect(port, protocol=2) as listener:
        client.execute_command("CLIENT", "TRACKING", "on", "REDIRECT", listener.client_id(), *options)
        pipeline(listener, [("SUBSCRIBE", "__redis__:invalidate")])
        client.mget(KEYS)
        yield client, lambda: listener.connection.read_response()[2]


@pytest.mark.parametrize("options", [[], ["BCAST", "PREFIX", "key:"]])
def test_each_change_by_another_client_is_invalidated_once(ports, options):
    with tracking(ports[0], "NOLOOP", *options) as (client, invalidation), connect(ports[1]) as writer:
        for own, other in zip(KEYS[::2], KEYS[1::2], strict=True):
            client.set(own, 1)
            writer.set(other, 1)
            assert invalidation() == [other.encode()]


def test_the_reads_of_a_script_are_tracked_on_every_node(ports):
    with tracking(ports[0]) as (client, invalidation), connect(ports[1]) as writer:
        for key in (f"script:{number}" for number in range(30)):
            client.eval("return redis.call('GET', KEYS[1])", 1, key)
            writer.set(key, 1)
            assert invalidation() == [key.encode()]


def test_reads_and_tracking_survive_the_loss_of_a_node(tmp_path):
    with Cluster(tmp_path) as cluster:
        cluster.start_all()
        port, _, victim = cluster.ports
        key = cluster.keys_of(victim, 1)[0]
        with tracking(port, "BCAST") as (_, invalidation), reader(port, "replica", "MAXLAG", 1) as client:
            client.execute_command("WITH", "strong", "SET", key, 1)
            cluster.kill(victim)
            until(lambda: invalidation() is None)

            def is_read():
                with contextlib.suppress(redis.exceptions.ClusterDownError):
                    assert client.get(key) == b"1"
                    return True

            until(is_read)
            until(lambda: client.set(key, 2) and invalidation() == [key])


def test_a_standalone_server_accepts_the_commands_and_checks_their_arguments():
    with Server(requirepass=PASSWORD) as server, reader(server.port, "causal", "maxlag", 5) as client:
        value, token = write_all(server.port)
        assert pipeline(client, [("CLIENT", "AFTER", token), ("GET", KEYS[0])]) == [b"OK", value]
        lags = ["primary maxlag 5", "replica maxlag", "replica maxlag 0", "replica maxlag 3600001"]
        for words in ["READS some", "AFTER 1-2", "AFTER é", *(f"READS {it}" for it in lags)]:
            with pytest.raises(redis.ResponseError):
                client.execute_command("CLIENT", *words.split())
        replies = pipeline(client, [("CLIENT", "READS"), ("RESET",), ("AUTH", PASSWORD), ("CLIENT", "READS")])
        assert replies == [b"causal", b"RESET", b"OK", b"primary"]


def test_pipelined_causal_reads_never_go_back_on_any_node(cluster):
    transaction = [["MULTI"], *(["INCR", key] for key in KEYS), ["EXEC"]]
    if cluster.status()["layout"] == "spread":
        transaction = [["INCR", KEYS[0]]]
    keys = [command[1] for command in transaction if command[0] == "INCR"] * 2
    for port in cluster.ports:
        write_all(port)
        with connect(port) as writer, reader(port, "causal") as client:
            client.execute_command("CLIENT", "AFTER", writer.execute_command("CLIENT", "TOKEN"))
            writer.connection.send_packed_command(writer.connection.pack_commands(transaction * 200))
            for _ in range(30):
                values = [int(value) for value in pipeline(client, [["GET", key] for key in keys])]
                assert values == sorted(values)
            for _ in transaction * 200:
                writer.connection.read_response()
