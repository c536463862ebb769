"""A load that presses on the memory of a server from many connections at once. Each client writes a whole pipeline
before it reads, as client libraries do. The clients use raw sockets, so that they are faster than the server."""

import collections
import contextlib
import random
import re
import socket
import threading
import time

from support.cluster import PATIENCE_SECONDS
from support.nodes import PASSWORD

MEGABYTE = 1 << 20
# The lengths of values are spread evenly over the logarithm of these ranges.
SIZES = {
    "short": (200, 16 << 10),
    "4kB": (4000, 4001),
    "mixed": (16, MEGABYTE),
    "long": (64 << 10, MEGABYTE),
}
# A pipeline asks for at most this much, in either direction, or for one command.
PIPELINE_BYTES = 2 * MEGABYTE
PIPELINE_COMMANDS = 300
END = b"$3\r\nend\r\n"
# The code ERR says nothing about the cause, so its text is kept.
ERROR = re.compile(rb"^-(ERR[ -~]*|[A-Z]+)", re.MULTILINE)
SET_ALL = b"for _, key in ipairs(KEYS) do redis.call('SET', key, ARGV[1]) end"
# Hexadecimal digits compress by half, and never look like the start of a reply.
TEXT = memoryview(random.Random(0).randbytes(MEGABYTE).hex().encode())


def encode(*words):
    pieces = [b"*%d\r\n" % len(words)]
    for word in words:
        pieces += [b"$%d\r\n" % len(word), word, b"\r\n"]
    return b"".join(pieces)


class Commands:
    """Draws commands. Each method returns them with the bytes that they and their replies are likely to take."""

    def __init__(self, seed, sizes, keyspace_bytes, is_spread):
        self.random = random.Random(seed)
        self.least, self.most = SIZES[sizes]
        self.mean = sum(len(self.value()) for _ in range(500)) // 500
        self.keys = keyspace_bytes // self.mean
        self.is_spread, self.count = is_spread, 0

    def value(self):
        length = int(self.least * (self.most / self.least) ** self.random.random())
        start = self.random.randrange(MEGABYTE)
        return TEXT[start : start + length]

    def key(self):
        number = self.random.randrange(self.keys)
        return b"key:{%d}%d" % (number // 4, number % 4)

    def group(self):
        """Keys for one atomic command. In the layout `spread` they need one slot."""
        if not self.is_spread:
            return [self.key() for _ in range(4)]
        tag = self.random.randrange(self.keys) // 4
        return [b"key:{%d}%d" % (tag, number) for number in range(4)]

    def set(self):
        return encode(b"SET", self.key(), self.value()), 0

    def get(self):
        return encode(b"GET", self.key()), self.mean

    def mget(self):
        count = min(250, max(2, PIPELINE_BYTES // self.mean))
        return encode(b"MGET", *(self.key() for _ in range(count))), count * self.mean

    def mset(self):
        return encode(b"MSET", *(word for key in self.group() for word in (key, self.value()))), 0

    def transaction(self):
        writes = [encode(b"SET", key, self.value()) for key in self.group()]
        return encode(b"MULTI") + b"".join(writes) + encode(b"EXEC"), 0

    def script(self):
        value = self.value()
        return encode(b"EVAL", SET_ALL, b"4", *self.group(), value), 3 * len(value)

    def hash(self):
        key = b"hash:%d" % self.random.randrange(self.keys // 16)
        write = encode(b"HSET", key, b"%d" % self.random.randrange(4), self.value())
        return write + encode(b"HGETALL", key), 2 * self.mean

    def delete(self):
        return encode(b"DEL", self.key()), 0

    def pipeline(self, only_sets):
        kinds = [
            self.set,
            self.get,
            self.mget,
            self.mset,
            self.transaction,
            self.script,
            self.hash,
            self.delete,
        ]
        weights = [8, 4, 1, 1, 1, 1, 1, 1]
        # Half of the pipelines have one kind of command.
        if only_sets:
            kinds, weights = [self.set], [1]
        elif self.random.random() < 0.5:
            kinds, weights = self.random.choices(kinds, weights), [1]
        commands, cost = [], 0
        for kind in self.random.choices(kinds, weights, k=self.random.randint(1, PIPELINE_COMMANDS)):
            command, reply_bytes = kind()
            commands.append(command)
            cost += len(command) + reply_bytes
            if cost >= PIPELINE_BYTES:
                break
        self.count += len(commands)
        return b"".join(commands)


class Load:
    """Runs clients at some ports until the `with` is left. `errors` counts error replies by their codes, and lost
    connections as "closed"."""

    def __init__(self, ports, clients, seed, sizes, keyspace_bytes, is_spread=False):
        self.ports, self.errors = list(ports), collections.Counter()
        self.sent_bytes, self.has_ended, self.is_slow = [0] * clients, False, False
        # The mixed load mostly reads, and would take long to fill a cache.
        self.only_sets = False
        self.draws = [Commands(seed * 1000 + it, sizes, keyspace_bytes, is_spread) for it in range(clients)]
        self.threads = [
            threading.Thread(target=self.run, args=it, daemon=True) for it in enumerate(self.draws)
        ]

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self.has_ended = True
        for thread in self.threads:
            thread.join()

    def commands(self):
        return sum(draw.count for draw in self.draws)

    def write(self, more_bytes):
        """Returns once the clients have sent this much more."""
        wanted, seen, seen_at = sum(self.sent_bytes) + more_bytes, 0, 0
        while (sent := sum(self.sent_bytes)) < wanted:
            if sent > seen or not seen_at:
                seen, seen_at = sent, time.monotonic()
            assert time.monotonic() - seen_at < PATIENCE_SECONDS, f"no client goes on: {self.errors}"
            time.sleep(0.05)

    @contextlib.contextmanager
    def slowed(self):
        """Leaves CPU time for saves and full syncs. A small machine has none while its lanes are saturated."""
        self.is_slow = True
        yield
        self.is_slow = False

    def run(self, number, commands):
        while not self.has_ended:
            port = self.ports[number % len(self.ports)]
            try:
                with socket.create_connection(("127.0.0.1", port), PATIENCE_SECONDS) as connection:
                    self.ask(connection, encode(b"AUTH", PASSWORD.encode()))
                    while not self.has_ended and port in self.ports:
                        pipeline = commands.pipeline(self.only_sets)
                        self.ask(connection, pipeline)
                        self.sent_bytes[number] += len(pipeline)
                        while self.is_slow and number and not self.has_ended:
                            time.sleep(0.05)
                        time.sleep(0.1 if self.is_slow else 0)
            except OSError as error:
                self.errors["timeout" if isinstance(error, TimeoutError) else "closed"] += 1
                time.sleep(0.1)

    def ask(self, connection, pipeline):
        connection.sendall(pipeline + encode(b"ECHO", b"end"))
        last = b""
        while not last.endswith(END):
            piece = connection.recv(256 << 10)
            if not piece:
                raise ConnectionResetError
            if b"-" in piece:
                self.errors.update(code.decode() for code in ERROR.findall(piece))
            last = (last + piece[-len(END) :])[-len(END) :]
