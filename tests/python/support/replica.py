"""Lets the tests of a standalone server run at a replica's main port instead, if TEST_AT_REPLICA is set."""

import contextlib
import functools
import os
import tempfile

from support.nodes import Cluster, connect
from support.server import Server

AT_REPLICA = bool(os.environ.get("TEST_AT_REPLICA"))
# The clusters are shared by all tests, and stopped at the end of the run.
CLUSTERS = contextlib.ExitStack()


@functools.cache
def replica(lanes, password):
    directory = CLUSTERS.enter_context(tempfile.TemporaryDirectory())
    cluster = CLUSTERS.enter_context(Cluster(directory, layout="single", lanes=lanes, requirepass=password))
    CLUSTERS.callback(cluster.kill_all)
    for port in cluster.ports:
        cluster.start(port)
    statuses = [cluster.wait_until_replicated(port, password=password) for port in cluster.ports]
    address = next(node["address"] for node in statuses[-1]["nodes"] if not node["leads"])
    return cluster.servers[int(address.split(":")[1])]


def serve(lanes=2, requirepass=""):
    """An empty server for a `with`."""
    if not AT_REPLICA:
        return Server(lanes=lanes, requirepass=requirepass)
    server = replica(lanes, requirepass)
    with connect(server.port, requirepass) as client:
        client.flushall()
    return contextlib.nullcontext(server)
