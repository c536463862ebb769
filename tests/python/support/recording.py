"""A cluster whose nodes reach each other through proxies that record all traffic."""

import contextlib

from support.nodes import Cluster
from support.proxy import Proxy

# Nodes listen on 127.0.0.1 and announce this address, at which their proxies listen.
PROXY_HOST = "127.0.0.2"


class Recorder(Proxy):
    """Forwards a node port, and appends each direction of each connection to `streams`."""

    def __init__(self, port, streams):
        super().__init__([("127.0.0.1", port)], host=PROXY_HOST, port=port)
        self.streams = streams

    def inspector(self, caller_port):
        self.streams.append(stream := bytearray())
        return stream.extend


@contextlib.contextmanager
def recorded_cluster(directory, **settings):
    """Yields a running cluster, and the list of everything that its nodes send each other."""
    streams = []
    with contextlib.ExitStack() as stack, Cluster(directory, announce_host=PROXY_HOST, **settings) as cluster:
        cluster.settings["join"] = cluster.settings["join"].replace("127.0.0.1", PROXY_HOST)
        for port in cluster.ports:
            stack.enter_context(Recorder(port + 10000, streams))
            cluster.start(port)
        cluster.wait_until_replicated(port)
        yield cluster, streams
