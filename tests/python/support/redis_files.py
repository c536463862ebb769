"""Builds the contents of small RDB files and append-only files, and fills a server for a large one."""

import random

VALUE = random.Random(1).randbytes(10_000)
# These keys take three times the memory of the cache.
COUNT = 5000


def encoded(*commands):
    """A command is a text, or a list of words."""
    parts = []
    for command in commands:
        words = command.split() if isinstance(command, str) else command
        words = [word if isinstance(word, bytes) else str(word).encode() for word in words]
        parts += [b"*%d\r\n" % len(words), *(b"$%d\r\n%b\r\n" % (len(word), word) for word in words)]
    return b"".join(parts)


def rdb(between=b"", version=10):
    """A file with the strings a and z. The checksum 0 is not verified."""
    return b"REDIS%04d\xfe\x00\x00\x01a\x011%b\x00\x01z\x011\xff%b" % (version, between, bytes(8))


def fill(client, count=COUNT):
    for first in range(0, count, 100):
        client.mset(dict.fromkeys(range(first, first + 100), VALUE))
