"""Sends bursts of messages and notifications to real servers. Every subscriber must get all of them.

No burst exceeds the output limit of a subscriber, so the speed of the readers does not matter.
"""

import contextlib
import socket
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis

from support.nodes import PASSWORD, Cluster
from support.server import Server

# Each message has one "~", by which it is counted.
LONG = "~" + "x" * 10_000
PUBLISH = "return redis.call('publish', 'news', ARGV[1])"
MANY = 80_000
SETTINGS = {"notify_keyspace_events": "Egx"}


def loop(call):
    return ("EVAL", f"for i = 1, {MANY} do redis.call({call}) end", 1, "{k}")


BURSTS = {
    "client": (1500, [("PUBLISH", "news", LONG)] * 1500),
    "transaction": (1500, [("MULTI",), *[("PUBLISH", "news", LONG)] * 1500, ("EXEC",)]),
    "scripts": (1500, [("EVAL", PUBLISH, 1, number, LONG) for number in range(1500)]),
    "one script": (MANY, [loop("'publish', 'news', '~'")]),
    "deletions": (MANY, [loop("'set', '{k}~' .. i, 1"), loop("'del', '{k}~' .. i")]),
    "expiry": (MANY, [loop("'psetex', '{k}~' .. i, 100, 1")]),
}
LONG_TIER = [pytest.param(kind, marks=pytest.mark.long) for kind in (1, 2, 16, "single", "spread")]


@pytest.fixture(scope="module", params=[3, *LONG_TIER])
def ports(request, tmp_path_factory):
    if isinstance(request.param, int):
        with Server(lanes=request.param, consolidate_lanes="no", requirepass=PASSWORD, **SETTINGS) as server:
            yield [server.port] * 3
    else:
        with Cluster(tmp_path_factory.mktemp("nodes"), layout=request.param, **SETTINGS) as cluster:
            cluster.start_all()
            yield cluster.ports


def subscribe(port):
    subscriber = socket.create_connection(("127.0.0.1", port), 60)
    subscriber.sendall(f"AUTH {PASSWORD}\r\n".encode())
    subscriber.sendall(b"SUBSCRIBE news __keyevent@0__:del __keyevent@0__:expired\r\n")
    with subscriber.makefile("rb") as lines:
        assert b":3\r\n" in lines
    return subscriber


def count(subscriber, expected):
    received = 0
    while received < expected and (data := subscriber.recv(1 << 20)):
        received += data.count(b"~")
    return received


@pytest.mark.parametrize("burst", BURSTS)
def test_subscribers_get_all_of_a_burst(ports, burst, request):
    expected, commands = BURSTS[burst]
    client = redis.Redis(port=ports[0], password=PASSWORD, socket_timeout=60)
    if request.node.callspec.params["ports"] == "spread" and burst in ("deletions", "expiry"):
        # Notifications stay on the node of their keys.
        slot = client.execute_command("CLUSTER", "KEYSLOT", "{k}")
        ports = [run[2][1] for run in client.execute_command("CLUSTER", "SLOTS") if run[0] <= slot <= run[1]]
    with contextlib.ExitStack() as stack, ThreadPoolExecutor(len(ports)) as pool:
        counts = [pool.submit(count, stack.enter_context(subscribe(port)), expected) for port in ports]
        pipeline = client.pipeline(transaction=False)
        for command in commands:
            pipeline.execute_command(*command)
        pipeline.execute()
        assert [it.result() for it in counts] == [expected] * len(ports)
