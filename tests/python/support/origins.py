"""An HTTP origin on loopback, and servers and clusters that are configured with origins."""

import collections
import contextlib
import http.server
import json
import threading
import urllib.parse

import pytest
import redis

from support.cluster import PATIENCE_SECONDS
from support.nodes import Cluster, connect
from support.server import BINARY, Server

Call = collections.namedtuple("Call", "method key path headers body")


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def handle(self):
        # The cache hangs up on an answer that is too late or too large.
        with contextlib.suppress(ConnectionError):
            super().handle()

    def serve(self):
        length = int(self.headers.get("Content-Length", 0))
        body = self.rfile.read(length)
        if len(body) < length:
            return
        key = urllib.parse.unquote(self.path.removeprefix("/items/"), encoding="latin-1")
        call = Call(self.command, key, self.path, self.headers, body)
        self.server.calls.append(call)
        self.server.is_answering.wait(PATIENCE_SECONDS)
        override = self.server.overrides.get(key, self.server.status)
        if callable(override):
            override(self)
        elif override:
            self.answer(override)
        else:
            self.answer(*self.server.apply(call))

    do_GET = do_PUT = do_DELETE = serve

    def answer(self, status, body=b"", headers=None):
        self.send_response(status)
        for name, value in ({"Content-Length": len(body)} | (headers or {})).items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


class HttpOrigin(http.server.ThreadingHTTPServer):
    """Serves `values`, and ignores a write that is older than the one it has."""

    request_queue_size = 256

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}/items/{{key}}"
        self.values, self.versions, self.calls = {}, {}, []
        # A status to answer for all keys, and a status or a function of the handler for single keys.
        self.status, self.overrides = None, {}
        self.lock = threading.Lock()
        self.is_answering = threading.Event()
        self.is_answering.set()

    def __enter__(self):
        threading.Thread(target=self.serve_forever, args=[0.01], daemon=True).start()
        return self

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()

    def apply(self, call):
        with self.lock:
            if call.method == "GET":
                return (200, self.values[call.key]) if call.key in self.values else (404, b"not found")
            version = int(call.headers["Ringlane-Version"])
            if version >= self.versions.get(call.key, 0):
                self.versions[call.key] = version
                if call.method == "PUT":
                    self.values[call.key] = call.body
                elif self.values.pop(call.key, None) is None:
                    return 404, b"not found"
            return 204, b""

    @contextlib.contextmanager
    def paused(self):
        """Records calls, and answers them when the `with` ends."""
        self.is_answering.clear()
        try:
            yield
        finally:
            self.is_answering.set()


def write_settings(directory, origins, **options):
    """Writes a TOML file. Each origin gets a class of its name, with the prefix `NAME:` and these options."""
    lines = []
    for name, origin in origins.items():
        # Only the tests of timeouts may run into one.
        tables = {
            "origin": {"timeout": "30s"} | origin,
            "class": {"prefix": f"{name}:", "origin": name} | options,
        }
        for kind, table in tables.items():
            lines.append(f"[{kind}.{name}]")
            for option, value in table.items():
                lines.append(f"{option.replace('_', '-')} = {json.dumps(value, separators=(', ', ' = '))}")
    path = directory / "ringlane.toml"
    path.write_text("\n".join(lines) + "\n")
    return str(path)


@contextlib.contextmanager
def cache(directory, origins, **options):
    """Yields a standalone server and a client of it."""
    with (
        Server(write_settings(directory, origins, **options)) as server,
        connect(server.port, None) as client,
    ):
        yield server, client


class ClusterWithOrigins(Cluster):
    def __init__(self, directory, file, **settings):
        super().__init__(directory, **settings)
        self.file = file

    def start(self, port, binary=BINARY, **settings):
        self.servers[port] = Server(
            self.file, binary=binary, port=port, **self.settings | settings
        ).__enter__()


def as_dict(reply):
    return reply if isinstance(reply, dict) else dict(zip(reply[::2], reply[1::2], strict=True))


def health(client, origin="api"):
    fields = as_dict(as_dict(client.execute_command("CLASS", "ORIGINS"))[origin.encode()])
    return {name.decode(): value for name, value in fields.items()}


def undelivered(client):
    return client.info("everything")["undelivered_writes"]


def attempt(command, *arguments):
    """Returns None instead of an error, for commands that are repeated until they succeed."""
    with contextlib.suppress(redis.RedisError):
        return command(*arguments)


def fails(reason):
    return pytest.raises(redis.ResponseError, match=f"^ORIGIN .*{reason}")
