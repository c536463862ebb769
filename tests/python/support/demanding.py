"""Clients that make a server hold much memory, and the values that they ask for.

A client is a list of exchanges, each a request and its exact reply. It writes all its requests before it reads."""

import contextlib
import dataclasses
import fcntl
import functools
import http.client
import itertools
import json
import socket
import struct
import termios
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from support.cluster import PATIENCE_SECONDS, until
from support.full_cache import MB, TEXT, write
from support.memory_load import encode
from support.nodes import PASSWORD, connect

# Every key that the clients use has this prefix.
PREFIX = "held:"
# The popular value and the hashes share the slot of this key.
POPULAR_TAG = b"key:0"
LARGE = {b"held:{key:%d}:large" % number: TEXT[number : number + 1_000_000] for number in range(12)}
SHORT = {b"held:short:%d" % number: TEXT[number : number + 4000] for number in range(100)}
# These are as long as strings get before a reply shares them with the store.
MEDIUM = {b"held:medium:%d" % number: TEXT[number : number + 15_000] for number in range(32)}
STRINGS = LARGE | SHORT | MEDIUM
POPULAR = next(iter(LARGE))
HASH, WIDE_HASH = b"held:{key:0}:hash", b"held:{key:0}:wide"
FIELDS = {b"%03d" % number: TEXT[:4000] for number in range(250)}
JOB, JOBS, QUEUES = TEXT[:250_000], 4, 32
NOTE = TEXT[:1000]
PRODUCED_BYTES = 2 * MB
# A longer request may not fit into the buffers of a socket that the server does not read.
SHORT_REQUEST_BYTES = 16 << 10
OK = b"+OK\r\n"
TCP_ESTABLISHED = 1


def store_values(client):
    for key, value in STRINGS.items():
        client.set(key, value)
    client.hset(HASH, mapping=FIELDS)
    client.hset(WIDE_HASH, "field", LARGE[POPULAR])


def store_jobs(client):
    for number in range(QUEUES):
        client.delete(b"held:queue:%d" % number)
        client.rpush(b"held:queue:%d" % number, *[JOB] * JOBS)


def bulk(value):
    return b"$%d\r\n%s\r\n" % (len(value), value)


class Connection:
    """A raw connection. Its segments and its buffer are small, so that the kernel holds little for the server."""

    def __init__(self, port, context=None):
        self.socket = socket.socket()
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 4096)
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 32 << 10)
        # A reset reaches the server even if it has stopped reading.
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        self.socket.settimeout(PATIENCE_SECONDS)
        self.socket.connect(("127.0.0.1", port))
        if context:
            self.socket = context.wrap_socket(self.socket, server_hostname="localhost")
        self.input = self.socket.makefile("rb")
        self.log_in()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.input.close()
        self.socket.close()

    def log_in(self):
        pass

    def send(self, exchanges):
        self.socket.sendall(b"".join(request for request, _ in exchanges))

    def expect(self, reply):
        if callable(reply):
            return reply(self.input)
        # An error is shorter than the reply, so it must be noticed before the rest is awaited.
        first = self.input.readline()
        is_right = (
            first and reply.startswith(first) and first + self.input.read(len(reply) - len(first)) == reply
        )
        assert is_right, f"a wrong or incomplete reply began with {first[:200]}"

    def ask(self, *exchanges):
        self.send(exchanges)
        for _, reply in exchanges:
            self.expect(reply)

    def interrupt(self):
        """Wakes a thread that waits for the socket. It leaves the state of TLS to that thread."""
        with contextlib.suppress(OSError):
            socket.socket.shutdown(self.socket, socket.SHUT_RDWR)

    def queued(self):
        """The bytes that the kernel has received, and those that it has yet to send."""
        answers = (fcntl.ioctl(self.socket, it, bytes(4)) for it in (termios.FIONREAD, termios.TIOCOUTQ))
        return [struct.unpack("i", answer)[0] for answer in answers]

    def is_open(self):
        return self.socket.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1)[0] == TCP_ESTABLISHED


class Resp(Connection):
    def log_in(self):
        self.ask((encode(b"AUTH", PASSWORD.encode()), OK))

    @staticmethod
    @functools.cache
    def get(key):
        return encode(b"GET", key), bulk(STRINGS[key])

    @staticmethod
    @functools.cache
    def mget(*keys):
        return encode(b"MGET", *keys), encode(*map(STRINGS.get, keys))

    @staticmethod
    @functools.cache
    def set(key):
        return encode(b"SET", key, STRINGS[key]), OK

    subscribe = encode(b"SUBSCRIBE", b"news"), b"*3\r\n$9\r\nsubscribe\r\n$4\r\nnews\r\n:1\r\n"
    monitor = encode(b"MONITOR"), OK


class Memcached(Connection):
    def log_in(self):
        login = b"default " + PASSWORD.encode()
        self.ask((b"set login 0 0 %d\r\n%s\r\n" % (len(login), login), b"STORED\r\n"))

    @staticmethod
    @functools.cache
    def mget(*keys):
        items = (b"VALUE %s 0 %d\r\n%s\r\n" % (key, len(STRINGS[key]), STRINGS[key]) for key in keys)
        return b"get %s\r\n" % b" ".join(keys), b"".join(items) + b"END\r\n"

    get = mget

    @staticmethod
    @functools.cache
    def set(key):
        return b"set %s 0 0 %d\r\n%s\r\n" % (key, len(STRINGS[key]), STRINGS[key]), b"STORED\r\n"


def http_request(line, body=b""):
    head = b"%s HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer %s\r\nContent-Length: %d\r\n\r\n"
    return head % (line.replace(b"{", b"%7B").replace(b"}", b"%7D"), PASSWORD.encode(), len(body)) + body


class Http(Connection):
    """A reply is the body of a successful response. Those of event streams are not read."""

    def expect(self, reply):
        status = self.input.readline()
        assert status.startswith(b"HTTP/1.1 20"), f"the response began with {status}"
        body = self.input.read(int(http.client.parse_headers(self.input).get("Content-Length", 0)))
        is_right = body == reply
        assert is_right, f"a wrong or incomplete body began with {body[:200]}"

    @staticmethod
    def get(key):
        return http_request(b"GET /cache/" + key), STRINGS[key]

    @staticmethod
    @functools.cache
    def mget(*keys):
        command = json.dumps(["MGET", *(key.decode() for key in keys)]).encode()
        return http_request(b"POST /", command), b'{"result":["%s"]}' % b'","'.join(map(STRINGS.get, keys))

    @staticmethod
    @functools.cache
    def set(key):
        return http_request(b"PUT /cache/" + key, STRINGS[key]), b""

    subscribe = http_request(b"GET /subscribe/news"), b""
    monitor = http_request(b"GET /monitor"), b""


# Each has its protocol, and the attribute of a server with its port.
TRANSPORTS = {
    "resp": (Resp, "port"),
    "tls": (Resp, "tls_port"),
    "memcached": (Memcached, "memcached_port"),
    "http": (Http, "http_port"),
}


def some(values, first, count=1):
    """Keys in turn, beginning with another for each client."""
    return list(itertools.islice(itertools.cycle(values), first, first + count))


def expect_hash(replies):
    """The fields may come in any order."""
    first, entries = replies.readline(), {bulk(field) + bulk(value) for field, value in FIELDS.items()}
    assert first == b"*%d\r\n" % (2 * len(FIELDS)), f"the reply began with {first[:200]}"
    length = len(next(iter(entries)))
    is_right = {replies.read(length) for _ in FIELDS} == entries
    assert is_right, "a hash is wrong or incomplete"


def skip_hello(replies):
    """Reads the reply to HELLO, whose fields vary, and the OK behind it."""
    while (line := replies.readline()) != OK:
        assert line and not line.startswith(b"-"), line


HGETALL = encode(b"HGETALL", HASH), expect_hash
HGET = encode(b"HGET", WIDE_HASH, b"field"), Resp.get(POPULAR)[1]
TRACK = b"HELLO 3\r\nCLIENT TRACKING ON BCAST PREFIX held:note\r\n", skip_hello
PERSIST = encode(b"PERSIST", HASH), b":0\r\n"
# The write changes no byte, but the value can no longer be shared with earlier replies.
GET_AND_CHANGE = Resp.get(POPULAR), (encode(b"SETRANGE", POPULAR, b"0", LARGE[POPULAR][:1]), b":1000000\r\n")
ECHO = encode(b"ECHO", JOB), bulk(JOB)


def gets(values, count):
    return lambda protocol, number: [protocol.get(key) for key in some(values, number, count)]


def mgets(protocol, number):
    return [protocol.mget(*some(LARGE, number % len(LARGE), 4))]


def pipelined_mgets(protocol, number):
    return [protocol.mget(*some(MEDIUM, (number + step) % len(MEDIUM), 8)) for step in range(50)]


def wide_mget(protocol, number):
    return [protocol.mget(*some(SHORT, number % len(SHORT), 250))]


def misses(*_):
    """A connection from a pool has had other replies, which suggest that its next ones are short too."""
    return [(encode(b"GET", b"held:none:%d" % number), b"$-1\r\n") for number in range(8)]


def hot_gets(protocol, _):
    return [protocol.get(next(iter(MEDIUM)))] * 400


def hot_gets_and_misses(protocol, number):
    return hot_gets(protocol, number)[:20] + misses(protocol, number)


def scripts(_, number):
    script = b"return redis.call('GET', KEYS[1])"
    return [(encode(b"EVAL", script, b"1", key), Resp.get(key)[1]) for key in some(LARGE, number, 8)]


def pops(_, number):
    return [(encode(b"LPOP", b"held:queue:%d" % number, b"2"), encode(JOB, JOB))] * (JOBS // 2)


def sets(protocol, number):
    return [protocol.set(*some(LARGE, number))]


def half_set(protocol, number):
    ((request, _),) = sets(protocol, number)
    return [(request[:700_000], None)]


def transaction(_, number):
    """It queues 4 MB."""
    request, _ = Resp.set(*some(SHORT, number))
    queued = [(request, b"+QUEUED\r\n")] * 1000
    return [(b"MULTI\r\n", OK), *queued, (b"EXEC\r\n", b"*1000\r\n" + OK * 1000)]


def in_transaction(*exchanges):
    queued = [(request, b"+QUEUED\r\n") for request, _ in exchanges]
    replies = [(b"", reply) for _, reply in exchanges]
    return [(b"MULTI\r\n", OK), *queued, (b"EXEC\r\n", b"*%d\r\n" % len(exchanges)), *replies]


def hash_beside_writes(_, number):
    """A write makes the reads run that wait at the owner."""
    return [HGETALL if number % 10 else (encode(b"HSET", HASH, b"000", FIELDS[b"000"]), b":0\r\n")]


def scripts_beside_reads(protocol, number):
    """A read must not overtake a script that waits at the owner."""
    return scripts(protocol, number) if number % 4 else gets(LARGE, 8)(protocol, number)


def messages():
    return itertools.repeat(("PUBLISH", "news", NOTE))


def notes():
    """Writes whose keys are long, and so are their invalidations."""
    return (("SET", b"held:note:%d:%s" % (number % 64, NOTE), NOTE) for number in itertools.count())


@dataclasses.dataclass(frozen=True)
class Demand:
    clients: int
    # Given the protocol and the number of a client, it returns the client's exchanges.
    exchanges: Callable
    # The most that one client sends or is sent.
    megabytes: int
    reads: bool = True
    # Stores what the clients use up.
    prepare: Callable | None = None
    # Returns the commands of another client, which these clients listen to.
    produce: Callable | None = None
    # Returns the exchanges that a client has completed before the burst.
    earlier: Callable = lambda *_: []


def listeners(exchange, produce):
    return Demand(100, lambda protocol, _: [exchange(protocol)], PRODUCED_BYTES // MB, False, produce=produce)


DEMANDS = {
    "get_popular": Demand(200, lambda protocol, _: [protocol.get(POPULAR)], 1),
    "get_distinct": Demand(200, gets(LARGE, 1), 1),
    "hgetall_burst": Demand(200, lambda *_: [HGETALL], 1),
    "contended_hash": Demand(200, hash_beside_writes, 1),
    "contended_scripts": Demand(32, scripts_beside_reads, 8),
    "set_burst": Demand(100, sets, 1),
    "pipelined_large": Demand(24, gets(LARGE, 8), 8),
    "pipelined_4kb": Demand(32, gets(SHORT, 1000), 4),
    "pipelined_hot": Demand(48, hot_gets, 6, earlier=hot_gets_and_misses),
    "pipelined_mgets": Demand(48, pipelined_mgets, 6, earlier=misses),
    "pipelined_hgets": Demand(24, lambda *_: [HGET] * 8, 8),
    "pipelined_scripts": Demand(24, scripts, 8),
    "mget_burst": Demand(50, mgets, 4),
    "wide_mgets": Demand(200, wide_mget, 1, earlier=misses),
    "pop_burst": Demand(QUEUES, pops, 1, prepare=store_jobs),
    "whole_transactions": Demand(20, transaction, 4),
    "transaction_gets": Demand(200, lambda *_: in_transaction(*GET_AND_CHANGE), 1),
    "transaction_hashes": Demand(200, lambda *_: in_transaction(HGETALL, PERSIST), 1),
    "unread_transactions": Demand(200, lambda *_: in_transaction(HGETALL, PERSIST), 1, reads=False),
    "unread_large": Demand(50, gets(LARGE, 8), 8, reads=False),
    "unread_4kb": Demand(50, gets(SHORT, 1000), 4, reads=False),
    "unread_hashes": Demand(50, lambda *_: [HGETALL] * 8, 8, reads=False),
    "unread_scripts": Demand(24, scripts, 8, reads=False),
    "unread_mgets": Demand(50, mgets, 4, reads=False),
    "unread_echoes": Demand(12, lambda *_: [ECHO] * 32, 8, reads=False),
    "half_sets": Demand(100, half_set, 1, reads=False),
    "open_transactions": Demand(20, lambda *it: transaction(*it)[:-1], 4, reads=False),
    "subscribers": listeners(lambda protocol: protocol.subscribe, messages),
    "trackers": listeners(lambda _: TRACK, notes),
    "monitors": listeners(lambda protocol: protocol.monitor, notes),
}


def wait_until_still(connections):
    """Waits until the server neither reads nor writes these sockets. A slow machine only makes it return too early."""
    seen = []

    def is_still():
        seen.append([connection.queued() for connection in connections])
        return seen[-8:] == [seen[-1]] * 8

    until(is_still)


@contextlib.contextmanager
def pressing(server, demand, transport="resp", identity=None):
    """Yields the connections once they have checked all their replies or, if they do not read, have stalled."""
    protocol, port = TRANSPORTS[transport]
    context = identity.client_context() if transport == "tls" else None
    clients = [demand.exchanges(protocol, number) for number in range(demand.clients)]
    barrier = threading.Barrier(demand.clients, timeout=PATIENCE_SECONDS)

    def converse(connection, exchanges):
        # Short requests are all sent before any reply is read, and long ones begin together.
        is_short = sum(len(request) for request, _ in exchanges) <= SHORT_REQUEST_BYTES
        if is_short:
            connection.send(exchanges)
        barrier.wait()
        if not is_short:
            connection.send(exchanges)
        for _, reply in exchanges if demand.reads else []:
            connection.expect(reply)

    with contextlib.ExitStack() as stack:
        connections = [stack.enter_context(protocol(getattr(server, port), context)) for _ in clients]
        pool = stack.enter_context(ThreadPoolExecutor(demand.clients))
        for number, connection in enumerate(connections):
            stack.callback(connection.interrupt)
            for exchange in demand.earlier(protocol, number):
                connection.ask(exchange)
        if demand.produce:
            for connection, exchanges in zip(connections, clients, strict=True):
                connection.ask(*exchanges)
            with connect(server.port) as producer:
                write(producer, demand.produce(), PRODUCED_BYTES, 64 << 10)
        else:
            results = pool.map(converse, connections, clients)
            if demand.reads:
                list(results)
            elif any(reply for _, reply in clients[0]):
                until(lambda: any(connection.queued()[0] for connection in connections))
        if not demand.reads:
            wait_until_still(connections)
        yield connections


class Bystander:
    """Reads short values of all lanes, one at a time, until the `with` is left. A wrong reply fails the test."""

    def __init__(self, port):
        self.connection, self.replies, self.has_ended = Resp(port), 0, threading.Event()

    def __enter__(self):
        self.pool = ThreadPoolExecutor(1)
        self.running = self.pool.submit(self.run)
        return self

    def __exit__(self, *_):
        self.has_ended.set()
        self.pool.shutdown()
        self.running.result()

    def run(self):
        with self.connection:
            for key in itertools.cycle(SHORT):
                self.connection.ask(Resp.get(key))
                self.replies += 1
                if self.has_ended.wait(0.001):
                    return

    def read_every_key(self):
        wanted = self.replies + len(SHORT)
        until(lambda: self.replies > wanted or self.running.done())
