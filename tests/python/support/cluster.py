"""Helpers for tests of several nodes: free ports, and waiting for a condition."""

import contextlib
import itertools
import random
import socket
import time

# Only what never comes takes so long, however busy the machine is.
PATIENCE_SECONDS = 180
# These ports are below those that the system assigns. A server derives further ports by adding 1,000, 2,000 and
# 10,000, and those belong to no other port in this list. tests/clients/node/server.js uses the same ports and reservations.
PORTS = [first + offset for first in (10000, 13000, 16000) for offset in range(0, 1000, 10)]
CANDIDATES = itertools.islice(itertools.cycle(PORTS), random.randrange(len(PORTS)), None)
# A process keeps its latest ports reserved, because their servers may not have started yet, or may be restarting.
RESERVATIONS_MAX = 32
RESERVATIONS = []


def free_port():
    """Reserves a port that is free, as is the node port that belongs to it."""
    for port in itertools.islice(CANDIDATES, len(PORTS)):
        with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX) as reservation:
            # An abstract socket belongs to the network namespace, as ports do, and is released when its process ends.
            # Some versions of Node pad the name to its greatest length, so it has that length already.
            reservation.bind(f"\0ringlane-test-port-{port}".ljust(108, "-"))
            for wanted in (port, port + 10000):
                socket.create_server(("127.0.0.1", wanted)).close()
            RESERVATIONS.append(reservation.dup())
            if len(RESERVATIONS) > RESERVATIONS_MAX:
                RESERVATIONS.pop(0).close()
            return port
    raise AssertionError("all ports for tests are in use")


def until(is_so):
    """Waits for something that is bound to come about."""
    end = time.monotonic() + PATIENCE_SECONDS
    while not is_so():
        assert time.monotonic() < end, "it did not come about"
        time.sleep(0.05)
