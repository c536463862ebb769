"""Helpers for tests of several nodes: free ports, and waiting for a condition."""

import contextlib
import itertools
import os
import random
import socket
import time

# Only what never comes takes so long, however busy the machine is.
PATIENCE_SECONDS = 180
# These ports are below those that the system assigns. They are given out in turn, so that no node takes a port that
# was found free for another, or that another has left until it restarts.
# A node derives further ports by adding thousands, so parallel workers divide each thousand among themselves.
WORKER = int(os.environ.get("PYTEST_XDIST_WORKER", "gw0").removeprefix("gw"))
WORKERS = int(os.environ.get("PYTEST_XDIST_WORKER_COUNT", "1"))
OWN_PORTS = [port for port in range(10000, 22000, 10) if port % 1000 * WORKERS // 1000 == WORKER]
PORTS = itertools.islice(itertools.cycle(OWN_PORTS), random.randrange(len(OWN_PORTS)), None)


def free_port():
    """A port that is free, as is the one on which a node at it talks to others."""
    while True:
        port = next(PORTS)
        with contextlib.suppress(OSError), socket.socket() as listener, socket.socket() as node_socket:
            listener.bind(("127.0.0.1", port))
            node_socket.bind(("127.0.0.1", port + 10000))
            return port


def until(is_so):
    """Waits for something that is bound to come about."""
    end = time.monotonic() + PATIENCE_SECONDS
    while not is_so():
        assert time.monotonic() < end, "it did not come about"
        time.sleep(0.05)
