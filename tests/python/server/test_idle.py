"""An idle server wakes up rarely, and still keeps its deadlines."""

import collections
import contextlib
import pathlib
import re
import select
import socket
import time

import pytest
import redis

from support.cluster import until
from support.nodes import Cluster, connect
from support.server import Server

# The most wake-ups in a second of each thread whose name begins like this. Ticks alone would wake a lane 20 times.
WAKE_UPS_MAX = {"lane": 14, "memory": 4, "disk": 4, "cluster": 50}
WINDOW_SECONDS = 1.5
# A lane at rest ticks at the multiples of this time since the machine booted.
REST_TICK_SECONDS = 0.5


def wake_ups(servers):
    counts = collections.Counter()
    for server in servers:
        for task in pathlib.Path(f"/proc/{server.process.pid}/task").iterdir():
            with contextlib.suppress(OSError):
                status = (task / "status").read_text()
                name = re.search(r"Name:\s+(\w+)", status)[1]
                counts[name, task.name] = int(re.search(r"\nvoluntary_ctxt_switches:\s+(\d+)", status)[1])
    return counts


def wait_until_at_rest(servers):
    def is_at_rest():
        began, before = time.monotonic(), wake_ups(servers)
        time.sleep(WINDOW_SECONDS)
        counts, seconds = wake_ups(servers) - before, time.monotonic() - began
        most = {name: 0 for name in WAKE_UPS_MAX}
        for (name, _), count in counts.items():
            if name in most:
                most[name] = max(most[name], round(count / seconds))
        print(f"wake-ups in a second: {most}")
        return most["lane"] > 0 and all(most[name] <= bound for name, bound in WAKE_UPS_MAX.items())

    until(is_at_rest)


def leave_keys_and_clients(stack, server):
    clients = [stack.enter_context(connect(server.port)) for _ in range(8)]
    for number in range(100):
        clients[number % 8].set(f"{server.port}:{number}", "value", ex=3600 if number % 2 else None)
    stack.enter_context(clients[0].pubsub()).subscribe("channel")


@pytest.mark.parametrize(
    ("layout", "settings"),
    [
        ("spread", {}),
        pytest.param("single", {}, marks=pytest.mark.long),
        pytest.param("spread", {"appendonly": "yes", "io": "epoll"}, marks=pytest.mark.long),
        pytest.param("single", {"appendonly": "yes", "io": "epoll"}, marks=pytest.mark.long),
    ],
)
def test_idle_nodes_wake_up_rarely(tmp_path, layout, settings):
    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(Cluster(tmp_path, lanes=4, layout=layout, **settings))
        cluster.start_all()
        standalone = stack.enter_context(Server(lanes=4, requirepass="secret", timeout=3600, **settings))
        servers = [standalone, *cluster.servers.values()]
        for server in servers:
            leave_keys_and_clients(stack, server)
        blocked = stack.enter_context(socket.create_connection(("127.0.0.1", standalone.port)))
        blocked.sendall(b"AUTH secret\r\nBLPOP queue 3600\r\n")
        wait_until_at_rest(servers)


def test_a_lane_at_rest_keeps_its_deadlines():
    """Each deadline lies just behind a tick of the resting lane, so the next tick would be much too late for it."""
    with (
        Server(lanes=1) as blocking,
        Server(lanes=1, notify_keyspace_events="Ex") as expiring,
        Server(lanes=1, timeout=2) as closing,
    ):

        def are_kept():
            with contextlib.ExitStack() as stack:
                servers = (blocking, expiring, closing)
                ends = [
                    stack.enter_context(socket.create_connection(("127.0.0.1", it.port))) for it in servers
                ]
                ends[1].sendall(b"SUBSCRIBE __keyevent@0__:expired\r\n")
                assert b"subscribe" in ends[1].recv(1000)
                writer = stack.enter_context(redis.Redis(port=expiring.port, single_connection_client=True))
                time.sleep((0.01 - time.clock_gettime(time.CLOCK_BOOTTIME)) % REST_TICK_SECONDS)
                deadline = time.monotonic() + 2
                ends[0].sendall(b"BLPOP queue 2\r\n")
                writer.set("key", "value", px=2000)
                ends[2].sendall(b"PING\r\n")
                assert ends[2].recv(1000) == b"+PONG\r\n"
                time.sleep(max(0, deadline + REST_TICK_SECONDS / 2 - time.monotonic()))
                if len(select.select(ends, [], [], 0)[0]) < len(ends):
                    return False
                timed_out, expired, closed = (end.recv(1000) for end in ends)
                assert (timed_out, expired.endswith(b"key\r\n"), closed) == (b"*-1\r\n", True, b"")
                # A test that was held up may have looked after the next tick.
                return time.monotonic() < deadline + 0.9 * REST_TICK_SECONDS

        until(are_kept)
