"""Writes values of given sizes through all lanes of a server, and reads the memory of its process."""

import contextlib
import random

from support.nodes import connect

MB = 1 << 20
DATA = random.Random(1).randbytes(MB)


def log_uniform(largest):
    return lambda rng: int(16 * (largest / 16) ** rng.random())


@contextlib.contextmanager
def clients_of(server, count, password=None):
    with contextlib.ExitStack() as stack:
        yield [stack.enter_context(connect(server.port, password)) for _ in range(count)]


def write(clients, size_of, total_bytes, tag=""):
    """Sets new keys in pipelines, through each client in turn."""
    rng, written = random.Random(), 0
    while written < total_bytes:
        for client in clients:
            sizes = []
            while sum(sizes) < 100_000 and len(sizes) < 200:
                sizes.append(size_of(rng))
            commands = [("SET", f"{tag}{rng.getrandbits(48):x}", memoryview(DATA)[:size]) for size in sizes]
            client.connection.send_packed_command(client.connection.pack_commands(commands))
            assert {client.connection.read_response() for _ in sizes} == {b"OK"}
            written += sum(sizes)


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
