"""A steady load of all kinds of commands at each node of a cluster. It records every error reply, every wrong answer
and every connection that closes without permission."""

import http.client
import itertools
import threading
import time

import redis

from support.cluster import PATIENCE_SECONDS, until
from support.nodes import PASSWORD
from support.web import Web, bearer

VALUE = "v" * 4000
INCREMENT = "return redis.call('INCR', KEYS[1])"
# The clients leave the nodes some of the machine.
PAUSE_SECONDS = 0.005
CLOSED = (redis.ConnectionError, OSError, http.client.HTTPException)


def filler(name):
    """Only keys with an expiry are evicted, so the counters stay."""
    return "SET", f"filler:{name}", VALUE, "EX", 3600


class Client(threading.Thread):
    """Runs rounds of commands at one node, and connects again when it has to."""

    def __init__(self, load, port, kind):
        super().__init__(name=f"{port}:{kind}", daemon=True)
        self.load, self.port, self.kind = load, port, kind
        self.rounds, self.count, self.in_doubt = 0, 0, 0
        self.counter = f"{{{self.name}}}count"

    def run(self):
        while not self.load.has_ended:
            try:
                self.connect()
                while not self.load.has_ended:
                    self.run_round()
                    self.rounds += 1
                    time.sleep(PAUSE_SECONDS)
            except CLOSED as error:
                # redis-py raises a connection error for LOADING too.
                if isinstance(error, redis.BusyLoadingError) or not self.may_be_closed():
                    self.note(error)
            except Exception as error:
                self.note(error)
            self.close()
            time.sleep(0.02)

    def note(self, error):
        self.load.faults.append(f"{time.strftime('%X')} {self.name}: {type(error).__name__}: {error}")

    def may_be_closed(self):
        return self.port == self.load.stopping

    def counting(self, increments, ask):
        """Runs commands that increment the counter. `ask` returns its values before and after."""
        most = self.count + self.in_doubt
        self.in_doubt += increments
        before, after = ask()
        least, self.count, self.in_doubt = self.count, after, 0
        assert least <= before <= most and after == before + increments, (least, most, before, after)


class RespClient(Client):
    connection = None

    def connect(self):
        self.connection = redis.Connection(port=self.port, password=PASSWORD, socket_timeout=PATIENCE_SECONDS)
        self.ask(self.greeting())

    def close(self):
        self.connection.disconnect()

    def may_be_closed(self):
        return super().may_be_closed() or self.load.moves_primary

    def ask(self, *commands):
        self.connection.send_packed_command(self.connection.pack_commands(commands))
        replies = [self.connection.read_response() for _ in commands]
        for reply in itertools.chain.from_iterable(it for it in replies if isinstance(it, list)):
            assert not isinstance(reply, Exception), str(reply)
        return replies


class Writer(RespClient):
    def greeting(self):
        return "CLIENT", "CONSISTENCY", self.kind

    def run_round(self):
        self.counting(3, self.increment)
        keys = [f"key:{self.name}:{(self.rounds + offset) % 500}" for offset in range(8)]
        mset = ("MSET", *(word for key in keys for word in (key, self.rounds)))
        fillers = [filler(f"{self.name}:{self.rounds}:{number}") for number in range(4)]
        values = self.ask(mset, *fillers, ("MGET", *keys), ("DEL", *keys[:2]))[-2]
        assert values == [b"%d" % self.rounds] * len(keys)
        queue = f"queue:{self.name}:{self.rounds}"
        assert self.ask(("RPUSH", queue, "job"), ("BLPOP", queue, 0))[1][1] == b"job"
        self.ask(("BLPOP", queue, 0.01))

    def increment(self):
        key = self.counter
        transaction = [("MULTI",), ("INCR", key), ("EXEC",)]
        replies = self.ask(
            ("GET", key), ("INCR", key), *transaction, ("EVAL", INCREMENT, 1, key), ("GET", key)
        )
        return int(replies[0] or 0), int(replies[-1])


class Surveyor(RespClient):
    """Runs the commands on all shards."""

    COMMANDS = (("DBSIZE",), ("SCAN", 0), ("RANDOMKEY",), ("INVALIDATE", "TAGS", "tag"))

    def greeting(self):
        return ("PING",)

    def run_round(self):
        self.ask(self.COMMANDS[self.rounds % len(self.COMMANDS)])
        # An invalidation writes to every shard.
        time.sleep(40 * PAUSE_SECONDS)


class ReplicaReader(RespClient):
    def greeting(self):
        return "CLIENT", "READS", self.kind

    def run_round(self):
        keys = [f"filler:{(16 * self.rounds + offset) % 5000}" for offset in range(16)]
        self.ask(*(("STRLEN", key) for key in keys), ("EXISTS", *keys))


class WebClient(Client):
    web = None

    def connect(self):
        server = self.load.cluster.servers.get(self.port)
        if not server:
            raise ConnectionRefusedError
        self.web = Web(server, bearer(PASSWORD))

    def close(self):
        if self.web:
            self.web.connection.close()

    def run_round(self):
        self.counting(2, self.increment)
        path = f"/cache/web:{self.port}:{self.rounds}"
        self.ask(f"PUT {path}?ttl=3600", VALUE, {"If-None-Match": "*"}, (201, 412))
        self.ask(f"GET {path}", None, None, (200, 404))

    def ask(self, line, body, headers, statuses):
        response = self.web.ask(line, body, headers)
        assert response.status in statuses, (line, response.status, response.body)

    def increment(self):
        key = self.counter
        commands = [["GET", key], ["INCR", key], ["MULTI"], ["INCR", key], ["EXEC"], ["GET", key]]
        replies = self.web.json("POST /pipeline", commands)
        assert isinstance(replies, list) and all("result" in it for it in replies), replies
        return int(replies[0]["result"] or 0), int(replies[-1]["result"])


class MixedLoad:
    def __init__(self, cluster):
        self.cluster, self.clients, self.faults = cluster, [], []
        self.has_ended = False
        # Connections to this port may close, and in the layout `single` all others while the primary moves.
        self.stopping, self.moves_primary = None, False

    def __enter__(self):
        return self

    def __exit__(self, kind, *_):
        self.has_ended = True
        if kind is None:
            for client in self.clients:
                client.join()
            assert not self.faults, self.faults[:20]

    def add(self, port):
        clients = [Writer(self, port, level) for level in ("async", "quorum", "strong")]
        clients += [
            ReplicaReader(self, port, "replica"),
            Surveyor(self, port, "all"),
            WebClient(self, port, "http"),
        ]
        for client in clients:
            client.start()
        self.clients += clients

    def check(self, step):
        """Waits until every client has run a whole round, and so has noticed a closed connection."""
        began = time.monotonic()
        wanted = [(client, client.rounds + 2) for client in self.clients]
        until(lambda: self.faults or all(client.rounds >= rounds for client, rounds in wanted))
        print(f"{time.strftime('%X')} {step}: all clients went on within {time.monotonic() - began:.1f} s")
        assert not self.faults, (step, self.faults[:20])
        self.stopping, self.moves_primary = None, False
