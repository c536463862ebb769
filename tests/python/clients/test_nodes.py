"""Tests that cluster clients find the lanes of all nodes, and keep working when a node is lost."""

import contextlib
import signal
import subprocess
import urllib.error
import urllib.request

import pytest
import redis
from redis.cluster import ClusterNode, RedisCluster

from support.cluster import free_port, until
from support.server import Server

NODES = 3
LANES = 2


def is_whole(server):
    """Whether all shards have as many copies as there should be, and nothing moves."""
    with redis.Redis(port=server.port) as client:
        info = client.info("cluster")
    waits = ["without_primary", "short_of_copies", "moving"]
    return info["cluster_shards_led"] > 0 and not any(info[f"cluster_shards_{name}"] for name in waits)


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    ports = [free_port() for _ in range(NODES)]
    join = ",".join(f"127.0.0.1:{port}" for port in ports)
    with contextlib.ExitStack() as stack:
        servers = []
        for port in ports:
            directory = tmp_path_factory.mktemp("node")
            server = Server(port=port, lanes=LANES, join=join, dir=directory)
            servers.append(stack.enter_context(server))
            # No node is left to take over from the last ones.
            server.expected_code = -signal.SIGKILL
            stack.callback(server.process.kill)
        until(lambda: all(is_whole(server) for server in servers))
        yield servers


def goes_straight(nodes, work):
    """Whether clients that do this are never redirected. They may be if a slow node caused a failover."""

    def moved():
        return sum(redis.Redis(port=server.port).info("stats")["moved_replies"] for server in nodes)

    before = moved()
    work()
    return moved() == before


def lane_ports_of(nodes):
    return {port for server in nodes for port in server.lane_ports}


def test_any_node_answers_over_http(nodes):
    def status(url, **request):
        try:
            with urllib.request.urlopen(urllib.request.Request(url, **request)) as answer:
                return answer.status
        except urllib.error.HTTPError as error:
            return error.code

    until(lambda: all(status(f"{server.url}/ready") == 200 for server in nodes))
    for number, server in enumerate(nodes):
        url = f"{server.url}/cache/of:{number}?consistency_level=quorum"
        assert status(url, method="PUT", data=b"%d" % number) == 201
        for other in nodes:
            with urllib.request.urlopen(f"{other.url}/cache/of:{number}") as answer:
                assert answer.read() == b"%d" % number
        assert status(f"{server.url}/cache/of:{number}", method="DELETE") == 204


@pytest.mark.parametrize("protocol", [2, 3])
def test_redis_py_goes_straight_to_the_lane_of_each_key(nodes, protocol):
    seed = ClusterNode("127.0.0.1", nodes[0].port)
    with RedisCluster(startup_nodes=[seed], protocol=protocol, decode_responses=True) as cluster:
        assert {node.port for node in cluster.get_primaries()} == lane_ports_of(nodes)
        assert {node.port for node in cluster.get_replicas()} == {server.port for server in nodes}

        def use():
            for number in range(500):
                cluster.set(f"c:{number}", number)
            assert all(cluster.get(f"c:{number}") == str(number) for number in range(500))

        until(lambda: goes_straight(nodes, use))
        assert cluster.dbsize(target_nodes=RedisCluster.PRIMARIES) == 500
        known = cluster.cluster_nodes()
        assert len(known) == NODES * LANES and all(node["connected"] for node in known.values())


def test_tools_of_redis_find_all_nodes(nodes):
    def run(*command):
        done = subprocess.run(command, capture_output=True, timeout=120, check=True)
        return done.stdout.decode()

    port = str(nodes[0].lane_ports[0])
    report = run("redis-cli", "--cluster", "check", f"127.0.0.1:{port}")
    assert f"in {NODES * LANES} masters" in report, report
    assert "[OK] All nodes agree about slots configuration." in report, report
    assert "[OK] All 16384 slots covered." in report, report
    for server in nodes:
        assert run("redis-cli", "-c", "-p", str(server.lane_ports[0]), "set", "a", "1") == "OK\n"
    benchmark = f"redis-benchmark --cluster -p {port} -n 2000 -r 1000 -q -t set,get".split()
    until(lambda: goes_straight(nodes, lambda: run(*benchmark)))


def test_scripts_and_functions_run_at_all_nodes(nodes):
    code = "#!lua name=mine\nredis.register_function('get_it', function(keys) return redis.call('get', keys[1]) end)"
    keys = [f"f:{number}" for number in range(20)]
    clients = [redis.Redis(port=server.port, decode_responses=True) for server in nodes]
    with RedisCluster(
        startup_nodes=[ClusterNode("127.0.0.1", nodes[0].port)], decode_responses=True
    ) as cluster:
        # It sends these to every lane.
        assert set(cluster.function_load(code).values()) == {"mine"}
        count = clients[0].register_script("return redis.call('incr', KEYS[1])")
        assert [count(keys=[key]) for key in keys] == [1] * len(keys)
        for client in [*clients, cluster]:
            assert [client.fcall("get_it", 1, key) for key in keys] == ["1"] * len(keys)
            assert all(client.evalsha(count.sha, 1, f"{{{key}}}other") for key in keys)
        with clients[1].pipeline() as pipeline:
            count(keys=["f:0"], client=pipeline)
            assert pipeline.execute() == [2]
        assert all(cluster.function_delete("mine").values())
        assert [client.function_list() for client in clients] == [[]] * NODES


def test_clients_go_through_a_join_and_a_loss(nodes, tmp_path):
    def writes_all(client):
        with contextlib.suppress(redis.RedisError):
            return all(client.set(f"k:{number}", number) for number in range(100))

    seeds = [ClusterNode("127.0.0.1", server.port) for server in nodes]
    join = ",".join(f"127.0.0.1:{server.port}" for server in nodes)
    fourth = Server(port=free_port(), lanes=LANES, join=join, dir=tmp_path)
    fourth.expected_code = -signal.SIGKILL
    with RedisCluster(startup_nodes=seeds) as cluster, redis.Redis(port=nodes[0].port) as plain:

        def go_on():
            return writes_all(cluster) and writes_all(plain)

        def knows(servers):
            return go_on() and {node.port for node in cluster.get_primaries()} == lane_ports_of(servers)

        assert go_on()
        with fourth:
            until(lambda: knows([*nodes, fourth]))
            until(lambda: is_whole(fourth))
            nodes[1].process.kill()
            until(go_on)
            for client in (cluster, plain):
                assert all(client.get(f"k:{number}") == str(number).encode() for number in range(100))
            until(lambda: knows([nodes[0], nodes[2], fourth]))
            fourth.process.kill()
