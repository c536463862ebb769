"""Gives the tests of caching one view of a standalone server and of a cluster."""

import contextlib

import redis

from support.cluster import PATIENCE_SECONDS
from support.nodes import PASSWORD, connect

MAXMEMORY = 16 << 20
LAYOUTS = ["spread", "single"]
# In milliseconds. Nothing that lasts so long ends during a test.
HOUR = 3_600_000
# Every lane has some of these.
KEYS = [f"key:{number}" for number in range(48)]


class Caller:
    """A connection of redis-py whose replies are not converted. The first argument of a call is split at spaces."""

    def __init__(self, port, protocol=3):
        options = {"password": PASSWORD, "socket_timeout": PATIENCE_SECONDS, "driver_info": None}
        self.connection = redis.Connection(
            "127.0.0.1", port, protocol=protocol, decode_responses=True, **options
        )

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.connection.disconnect()

    def __call__(self, *words):
        self.connection.send_command(*words)
        return self.read()

    def send(self, *lines):
        self.connection.send_packed_command(self.connection.pack_commands([line] for line in lines))

    def read(self):
        return self.connection.read_response()

    def reply_or_error(self):
        try:
            return self.read()
        except redis.ResponseError as error:
            return error

    def pipeline(self, *lines):
        self.send(*lines)
        return [self.read() for _ in lines]

    def each(self, line, keys=KEYS):
        """Runs a command for each key, which takes the place of `@`."""
        return self.pipeline(*(line.replace("@", key) for key in keys))

    def transaction(self, *lines):
        return self.pipeline("MULTI", *lines, "EXEC")[-1]


def busiest_port(status):
    """The main port of the node that is the primary of the most shards."""
    return int(max(status["nodes"], key=lambda node: node["leads"])["address"].split(":")[1])


class Deployment:
    def __init__(self, kind, servers, cluster=None):
        """In the layout `single`, the first server is the primary."""
        self.kind, self.servers, self.cluster = kind, servers, cluster
        self.callers = contextlib.ExitStack()

    def connect(self, node=0, **options):
        """Opens a connection for the rest of the test."""
        return self.callers.enter_context(Caller(self.servers[node % len(self.servers)].port, **options))

    def everywhere(self):
        return [self.connect(node) for node in range(len(self.servers))]

    def primaries(self):
        return self.everywhere() if self.kind == "spread" else [self.connect()]

    def info(self, field):
        """A field of INFO at the first server."""
        with connect(self.servers[0].port) as client:
            return client.info("everything")[field]

    def class_total(self, name, field):
        return sum(call("CLASS STATS", name)[name][field] for call in self.primaries())

    def key_of_each_lane(self, prefix):
        """For each lane of the first server, a key of which it is the primary."""
        keys = []
        for port in self.servers[0].lane_ports:
            with Caller(port) as lane:
                for key in (f"{prefix}{{{number}}}" for number in range(1000)):
                    lane.send(f"EXISTS {key}")
                    if lane.reply_or_error() == 0:
                        keys.append(key)
                        break
        assert len(set(keys)) == len(self.servers[0].lane_ports)
        return keys
