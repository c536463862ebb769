"""Makes compressible values, and waits until a server has compressed them. A key determines its value."""

import hashlib

from support.cluster import until
from support.deployment import Caller
from support.nodes import connect

MB = 1 << 20
CLASS = "CLASS SET web web: compression yes"
SESSION = (
    '{"cookie":{"originalMaxAge":86400000,"secure":true,"httpOnly":true,"path":"/"},"csrf":"%s",'
    '"user":{"roles":["reader","editor"],"locale":"en-GB","theme":"dark","timezone":"Europe/Lisbon"},'
    '"cart":{"items":[],"currency":"EUR","coupon":null},'
    '"agent":"Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/120.0 Safari"}'
)


def value(key, size=375, template=SESSION):
    tokens = hashlib.shake_128(key.encode()).hexdigest(20 * (size // len(template) + 1))
    return "".join(template % tokens[at : at + 40] for at in range(0, len(tokens), 40))[:size].encode()


def values(count, size=375, template=SESSION, prefix="web:"):
    return {key: value(key, size, template) for key in (f"{prefix}{number}" for number in range(count))}


def batches(keys):
    keys = list(keys)
    return (keys[start : start + 100] for start in range(0, len(keys), 100))


def write(client, data):
    for batch in batches(data):
        client.mset({key: data[key] for key in batch})


def stats(port):
    with Caller(port) as call:
        return call("CLASS STATS web")["web"]


def info(port, field):
    with connect(port) as client:
        return client.info("everything")[field]


def wait_for_compressed(ports, count):
    until(lambda: sum(stats(port)["compressed_keys"] for port in ports) == count)
