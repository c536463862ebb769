"""A cluster whose nodes reach each other through proxies that record all traffic."""

import contextlib
import socket
import socketserver
import threading

from support.nodes import Cluster

# Nodes listen on 127.0.0.1 and announce this address, at which their proxies listen.
PROXY_HOST = "127.0.0.2"


class Proxy(socketserver.ThreadingTCPServer):
    """Forwards a node port, and appends each direction of each connection to `streams`."""

    allow_reuse_address = daemon_threads = True
    request_queue_size = 128

    def __init__(self, port, streams):
        super().__init__((PROXY_HOST, port), None)
        self.target, self.streams = ("127.0.0.1", port), streams
        threading.Thread(target=self.serve_forever, args=[0.05], daemon=True).start()

    def finish_request(self, near, _):
        with contextlib.suppress(OSError), socket.create_connection(self.target) as far:
            back = threading.Thread(target=self.copy, args=[far, near], daemon=True)
            back.start()
            self.copy(near, far)
            back.join()

    def copy(self, source, target):
        self.streams.append(stream := bytearray())
        with contextlib.suppress(OSError):
            target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(1 << 16):
                stream += data
                target.sendall(data)
        with contextlib.suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)


@contextlib.contextmanager
def recorded_cluster(directory, **settings):
    """Yields a running cluster, and the list of everything that its nodes send each other."""
    streams = []
    with contextlib.ExitStack() as stack, Cluster(directory, announce_host=PROXY_HOST, **settings) as cluster:
        cluster.settings["join"] = cluster.settings["join"].replace("127.0.0.1", PROXY_HOST)
        for port in cluster.ports:
            stack.callback(stack.enter_context(Proxy(port + 10000, streams)).shutdown)
            cluster.start(port)
        cluster.wait_until_replicated(port)
        yield cluster, streams
