"""A concurrent workload whose invariants show a write that is lost, repeated or only partly applied."""

import contextlib
import random
import threading
from concurrent.futures import ThreadPoolExecutor

import redis

from support.cluster import until
from support.deployment import Caller

TRANSFER = "redis.call('DECRBY', KEYS[1], 7) return redis.call('INCRBY', KEYS[2], 7)"
JOBS = 4000


class Ledger:
    """All keys begin with the prefix, so they span the lanes unless it is a hash tag."""

    def __init__(self, client, prefix="", writers=3, width=5000):
        self.prefix, self.acknowledged = prefix, [0] * writers
        self.accounts = [f"{prefix}account:{number}" for number in range(20)]
        self.queues = [f"{prefix}queue:{number}" for number in range(4)]
        self.wide = [f"{prefix}wide:{number}" for number in range(width)]
        client.mset(dict.fromkeys(self.accounts + self.wide, 0))
        client.rpush(self.queues[0], *(f"{job:032}" for job in range(JOBS)))

    def commands(self, writer, number):
        one, other = random.sample(self.accounts, 2)
        for _ in range(4):
            yield "EVAL", TRANSFER, 2, *random.sample(self.accounts, 2)
            yield "LMOVE", *random.sample(self.queues, 2), "LEFT", "RIGHT"
        if number % 10 == 0:
            value = f"{writer}:{number}"
            yield "MSET", *(word for key in self.wide for word in (key, value))
        yield from [
            ["MULTI"],
            ["DECR", one],
            ["INCR", other],
            ["INCR", f"{self.prefix}count:{writer}"],
            ["APPEND", f"{self.prefix}tally:{writer}", "."],
            ["RPUSH", f"{self.prefix}history:{writer}", number],
            ["DEL", f"{self.prefix}latest:{writer}:{number - 1}"],
            ["SET", f"{self.prefix}latest:{writer}:{number}", 1],
            ["EXEC"],
        ]

    def write(self, port, writer, stop):
        with contextlib.suppress(redis.ConnectionError), Caller(port) as call:
            call("CLIENT CONSISTENCY quorum")
            while not stop.is_set():
                commands = list(self.commands(writer, self.acknowledged[writer] + 1))
                call.connection.send_packed_command(call.connection.pack_commands(commands))
                try:
                    self.acknowledged[writer] = [call.read() for _ in commands][-1][2]
                except redis.ResponseError as error:
                    # A node may notice that another one was killed before it is killed itself.
                    if str(error).startswith("UNKNOWN"):
                        return
                    raise

    @contextlib.contextmanager
    def running(self, port):
        """Writes until the block or the server ends."""
        stop, count = threading.Event(), len(self.acknowledged)
        with ThreadPoolExecutor(count) as pool:
            self.writers = [pool.submit(self.write, port, writer, stop) for writer in range(count)]
            try:
                self.wait_for_more()
                yield
            finally:
                stop.set()
        for writer in self.writers:
            writer.result()

    def wait_for_more(self):
        """Returns how many transactions of each writer have been acknowledged."""
        before = list(self.acknowledged)

        def have_advanced():
            assert not [it.result() for it in self.writers if it.done()], "a writer was disconnected"
            return all(now > then + 2 for now, then in zip(self.acknowledged, before, strict=True))

        until(have_advanced)
        return list(self.acknowledged)

    def check(self, client, at_least=None):
        """Requires all acknowledged transactions by default. Returns how many each writer has in this state."""
        assert sum(map(int, client.mget(self.accounts))) == 0
        (value,) = set(client.mget(self.wide))
        assert value is not None
        jobs = sorted(int(job) for queue in self.queues for job in client.lrange(queue, 0, -1))
        assert jobs == list(range(JOBS))
        counts = []
        for writer, least in enumerate(at_least or self.acknowledged):
            count = int(client.get(f"{self.prefix}count:{writer}") or 0)
            assert least <= count <= self.acknowledged[writer] + 1, (least, count, self.acknowledged[writer])
            assert client.strlen(f"{self.prefix}tally:{writer}") == count
            history = client.lrange(f"{self.prefix}history:{writer}", 0, -1)
            assert list(map(int, history)) == list(range(1, count + 1))
            latest = f"{self.prefix}latest:{writer}:"
            assert client.keys(latest + "*") == ([f"{latest}{count}".encode()] if count else [])
            counts.append(count)
        return counts

    def recover(self, client, at_least=None):
        """Checks the state after a restart, and lets the writers continue from it."""
        self.acknowledged = self.check(client, at_least)
