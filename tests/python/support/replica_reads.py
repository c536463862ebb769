"""Writes a set of keys, and reads it with CLIENT READS."""

import itertools

from support.nodes import connect

KEYS = [f"key:{number}" for number in range(24)]
VALUES = (str(number).encode() for number in itertools.count())


def reader(port, *kind):
    client = connect(port)
    assert client.execute_command("CLIENT", "READS", *kind) == b"OK"
    return client


def pipeline(client, commands):
    """Unlike the pipelines of redis-py, this uses the client's own connection."""
    client.connection.send_packed_command(client.connection.pack_commands(commands))
    return [client.connection.read_response() for _ in commands]


def write_all(port):
    with connect(port) as client:
        value = next(VALUES)
        client.mset(dict.fromkeys(KEYS, value))
        return value, client.execute_command("CLIENT", "TOKEN")
