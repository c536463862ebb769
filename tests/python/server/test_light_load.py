"""At light load, connections are consolidated on few lanes, and those do the work of the sleeping ones."""

import contextlib
import random
import socket
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis

from support.cluster import until
from support.cold import switch
from support.nodes import Cluster
from support.nodes import connect as connect_to_node
from support.server import Server

LANES = 4
CONSOLIDATED_PER_LANE_MAX = 256


@pytest.fixture
def server():
    with Server(lanes=LANES, environment=switch("")) as server:
        yield server


@pytest.fixture
def client(server):
    with redis.Redis(port=server.port) as client:
        yield client


@pytest.fixture
def connect(server):
    with contextlib.ExitStack() as stack:
        yield lambda: stack.enter_context(socket.create_connection(("127.0.0.1", server.port), 60))


def of_lanes(client, field):
    lanes = client.info("lanes")
    return [lanes[f"lane{number}"][field] for number in range(LANES)]


def growth(client, field, work):
    before = client.info()[field]
    work()
    return client.info()[field] - before


def test_sleeping_lanes_are_not_woken_unless_the_setting_is_off(client, connect):
    def work():
        for number in range(100):
            assert client.mset(dict.fromkeys("abcd", number))
            assert client.mget(*"abcd") == [b"%d" % number] * 4

    for _ in range(15):
        connect()
    until(lambda: of_lanes(client, "front_connections") == [16, 0, 0, 0])
    until(lambda: growth(client, "lane_wakeups", work) < 100 < growth(client, "guest_turns", work))
    client.config_set("consolidate-lanes", "no")
    until(lambda: min(of_lanes(client, "front_connections")) > 0)
    assert growth(client, "guest_turns", work) == 0


def test_connections_beyond_a_lanes_number_move_with_their_unfinished_commands(client, connect):
    ends = []
    for number in range(CONSOLIDATED_PER_LANE_MAX + 4):
        ends.append(connect())
        ends[-1].sendall(b"*2\r\n$4\r\nECHO\r\n$4\r\n%03d" % number)
    until(lambda: max(of_lanes(client, "front_connections")) < 140)
    for number, end in enumerate(ends):
        end.sendall(b"!\r\n")
        assert end.recv(100) == b"$4\r\n%03d!\r\n" % number


def test_pipelines_that_never_end_are_consolidated_and_keep_their_order(client, connect):
    client.config_set("consolidate-lanes", "no")
    ends, is_over = [connect() for _ in range(7)], threading.Event()
    until(lambda: min(of_lanes(client, "front_connections")) > 0)

    def count(end):
        # A part of the next command is always there.
        piece = b"".join(b"CR %d:%d\r\nIN" % (end.fileno(), key) for key in range(8))
        end.sendall(b"IN" + piece)
        with end.makefile("rb") as replies:
            for number in range(1, 10**9):
                end.sendall(piece)
                assert [replies.readline() for _ in range(8)] == [b":%d\r\n" % number] * 8
                if is_over.wait(0.005):
                    return

    with ThreadPoolExecutor(len(ends)) as pool, contextlib.ExitStack() as stack:
        stack.callback(is_over.set)
        counters = pool.map(count, ends)
        until(lambda: client.dbsize() == 8 * len(ends))
        client.config_set("consolidate-lanes", "yes")
        until(lambda: of_lanes(client, "front_connections") == [8, 0, 0, 0])
    list(counters)


@pytest.mark.parametrize("command", [b"SUBSCRIBE news", b"CLIENT TRACKING ON"])
def test_a_crowd_spreads_before_it_is_bound_to_a_lane(client, connect, command):
    for end in [connect() for _ in range(80)]:
        end.sendall(b"HELLO 3\r\n%s\r\nECHO last\r\n" % command)
        with end.makefile("rb") as replies:
            assert not any(line[:1] in b"-" for line in iter(replies.readline, b"last\r\n"))
    assert max(of_lanes(client, "front_connections")) <= 40


def test_a_script_does_not_wait_for_the_eviction_of_its_own_keys(server, client):
    client.config_set("maxmemory", "64mb")
    script = "for n = 1, 20000 do redis.call('SET', n, ARGV[1]) end return 1"
    with connect_to_node(server.port, None) as writer:
        assert writer.eval(script, 0, "v" * 8000) == 1
    until(lambda: client.dbsize() < 8400)


def test_a_script_uses_the_stores_of_sleeping_lanes(client):
    script = """
        local names = {KEYS[1]}
        redis.call('SET', KEYS[1], 0)
        for n = 1, 400 do names[n + 1] = KEYS[1] .. n redis.call('INCRBY', KEYS[1] .. n, n) end
        return {redis.call('MGET', unpack(names)), redis.call('DEL', 'missing', unpack(names))}"""

    def takes_few_blocks():
        before = sum(of_lanes(client, "parcels_sent"))
        assert client.eval(script, 1, "token:") == [[b"%d" % it for it in range(401)], 401]
        return sum(of_lanes(client, "parcels_sent")) - before < 100

    until(takes_few_blocks)
    assert client.dbsize() == 0


def test_long_values_arrive_whole_however_they_are_split(client, connect):
    chance, end = random.Random(1), connect()
    sizes = [49_151, 49_152, 3, 65_536, 100_000, 3, 524_289, 2**21 + 1] * 2
    values = [chance.randbytes(size) for size in sizes]
    command = b"*4\r\n$3\r\nSET\r\n$2\r\n%02d\r\n$%d\r\n%s\r\n$2\r\nNX\r\n"
    rest = memoryview(b"".join(command % (key, len(it), it) for key, it in enumerate(values)))
    while rest:
        rest = rest[end.send(rest[: chance.choice([1, 8192, 30_000, 700_000])]) :]
    end.shutdown(socket.SHUT_WR)
    assert b"".join(iter(lambda: end.recv(1000), b"")) == b"+OK\r\n" * len(values)
    assert client.mget(f"{key:02}" for key in range(len(values))) == values


@pytest.mark.long
def test_replicas_apply_the_stream_as_guests(tmp_path):
    with Cluster(tmp_path, layout="single", lanes=LANES, appendonly="yes") as cluster:
        cluster.start_all()
        writer = connect_to_node(cluster.ports[0])

        def work():
            for number in range(200):
                assert writer.set(number, number)
                time.sleep(0.01)

        for node in map(connect_to_node, cluster.ports):
            # By the second call, a lane that took no notice of the stream would be at rest.
            until(lambda node=node: min(growth(node, "guest_turns", work) for _ in range(2)) > 50)
