"""Writes values of given sizes through all lanes of a server, and reads the memory of its process."""

import contextlib
import random

from support.nodes import connect

MB = 1 << 20
DATA = random.Random(1).randbytes(MB)
SET = b"*3\r\n$3\r\nSET\r\n$%d\r\n%b\r\n$%d\r\n%b\r\n"


def log_uniform(largest):
    return lambda rng: int(16 * (largest / 16) ** rng.random())


@contextlib.contextmanager
def clients_of(server, count, password=None):
    with contextlib.ExitStack() as stack:
        yield [stack.enter_context(connect(server.port, password)) for _ in range(count)]


def write(clients, size_of, total_bytes, tag=""):
    """Sets new keys in pipelines, through each client in turn."""
    rng, prefix, written = random.Random(), tag.encode(), 0
    while written < total_bytes:
        for client in clients:
            commands, end = [], written + 100_000
            while written < end and len(commands) < 200:
                key, size = b"%b%x" % (prefix, rng.getrandbits(48)), size_of(rng)
                commands.append(SET % (len(key), key, size, DATA[:size]))
                written += size
            # Through redis-py, millions of commands would take several times as long as in the server.
            client.connection.send_packed_command([b"".join(commands)])
            with client.connection._sock.makefile("rb") as replies:
                assert {replies.readline() for _ in commands} == {b"+OK\r\n"}


def use_several_lanes(clients):
    """Runs scripts, transactions, offloaded commands and commands with many keys through each client."""
    litter = "local t = {} for i = 1, 2000 do t[i] = i .. ARGV[1] end return redis.call('set', KEYS[1], #t)"
    for number, client in enumerate(clients):
        keys = [f"several:{number}:{index}" for index in range(100)]
        assert client.eval(litter, 2, *keys[:2], "x" * 200) == b"OK"
        assert client.msetnx({key: DATA[: 16 + index * index] for index, key in enumerate(keys[2:])})
        assert client.mget(keys)[0] == b"2000"
        client.delete(*keys)
        client.sadd(keys[0], *range(2000))
        assert client.sunionstore(keys[1], keys[:3]) == 2000
        client.delete(*keys)
