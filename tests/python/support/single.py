"""Starts clusters of the layout `single`, finds their primary, and freezes their nodes."""

import contextlib
import signal
import socket

from support.cluster import PATIENCE_SECONDS, until
from support.nodes import PASSWORD, Cluster


def primary_of(cluster):
    def primaries():
        ports = (int(node["address"].split(":")[1]) for node in cluster.status()["nodes"] if node["leads"])
        return [port for port in ports if port in cluster.servers]

    found = []
    until(lambda: found.extend(primaries()) or found)
    return found[0]


def start(cluster, port, **settings):
    """Each node has another number of lanes."""
    cluster.start(port, lanes=2 + cluster.ports.index(port), **settings)


@contextlib.contextmanager
def single(directory, **settings):
    with Cluster(directory, layout="single", **settings) as cluster:
        for port in cluster.ports:
            start(cluster, port)
        cluster.wait_until_replicated(cluster.ports[0])
        yield cluster


class Raw:
    """An authenticated connection that sends bytes as they are, and never reconnects."""

    def __init__(self, port, first=b""):
        self.socket = socket.create_connection(("127.0.0.1", port), PATIENCE_SECONDS)
        self.send, self.file = self.socket.sendall, self.socket.makefile("rb")
        self.send(f"AUTH {PASSWORD}\r\n".encode() + first)
        self.expect(b"+OK\r\n")

    def expect(self, replies):
        assert self.file.read(len(replies)) == replies
        return self

    def close(self):
        self.file.close()
        self.socket.close()


def roles(cluster):
    """The ports of the primary and of the replicas."""
    primary = primary_of(cluster)
    return primary, *(port for port in cluster.servers if port != primary)


@contextlib.contextmanager
def frozen(cluster, *ports):
    for port in ports:
        cluster.servers[port].process.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        for port in ports:
            cluster.servers[port].process.send_signal(signal.SIGCONT)
