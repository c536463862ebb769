"""A proxy before the server that records requests, and can hold them up, change them or refuse them."""

import contextlib
import select
import socket
import socketserver
import threading

from kinds import HOST


class Proxy(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    daemon_threads = True
    request_queue_size = 128

    def __init__(self, upstream_port, port=0):
        super().__init__((HOST, port), None)
        self.upstream_port, self.port = upstream_port, self.server_address[1]
        self.requests, self.replacements, self.refusals = [], {}, {}
        self._flowing = threading.Event()
        self._flowing.set()
        threading.Thread(target=self.serve_forever, args=[0.005], daemon=True).start()

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()

    def count(self, word):
        return b"".join(self.requests).count(b"\r\n%s\r\n" % word.encode())

    @contextlib.contextmanager
    def frozen(self):
        self._flowing.clear()
        try:
            yield
        finally:
            self._flowing.set()

    def finish_request(self, client, _):
        with contextlib.suppress(OSError), socket.create_connection((HOST, self.upstream_port)) as upstream:
            for end in client, upstream:
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := (source := select.select([client, upstream], [], [])[0][0]).recv(1 << 16):
                if source is upstream:
                    client.sendall(data)
                    continue
                self.requests.append(data)
                self._flowing.wait()
                for old, new in self.replacements.items():
                    data = data.replace(old, new)
                refusal = next((reply for word, reply in self.refusals.items() if word in data), None)
                (client if refusal else upstream).sendall(refusal or data)
