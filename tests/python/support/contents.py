"""Reads all that a server holds, in a form that is the same for Ringlane, Redis and Valkey."""

import redis

from support.server import PATIENCE_SECONDS

DATABASES = (0, 1, 15)
CONSUMER = "a consumer"
READS = {
    b"string": ["GET"],
    b"list": ["LRANGE", 0, -1],
    b"set": ["SMEMBERS"],
    b"zset": ["ZRANGE", 0, -1, "WITHSCORES"],
    b"hash": ["HGETALL"],
}


class Link:
    """A connection that returns replies as they are, and errors as values."""

    def __init__(self, port):
        self.connection = redis.Connection(port=port, protocol=2, socket_timeout=PATIENCE_SECONDS)

    def send(self, commands):
        self.connection.send_packed_command(self.connection.pack_commands(commands))

    def has_reply(self):
        return self.connection.can_read()

    def read(self):
        try:
            return self.connection.read_response()
        except redis.ResponseError as error:
            return error

    def run(self, commands):
        self.send(commands)
        return [self.read() for _ in commands]

    def call(self, *words):
        return self.run([words])[0]


def pairs(items):
    return dict(zip(items[::2], items[1::2], strict=True))


def contents(link):
    """Returns the functions, and the type, expiry and value of each key, by database and name."""
    libraries = map(pairs, link.call("FUNCTION", "LIST", "WITHCODE"))
    found = {("library", it[b"library_name"]): it[b"library_code"] for it in libraries}
    for database in DATABASES:
        keys = link.run([["SELECT", database], ["KEYS", "*"]])[1]
        kinds = link.run([["TYPE", key] for key in keys])
        expiries = link.run([["PEXPIRETIME", key] for key in keys])
        values = link.run(list(map(read_command, keys, kinds)))
        for key, kind, expiry, value in zip(keys, kinds, expiries, values, strict=True):
            # A replica has a hash whose fields have all expired until its primary deletes it.
            if value != [] and kind != b"none":
                found[database, key] = {"type": kind, "expiry": expiry} | parts(link, key, kind, value)
    return found


def read_command(key, kind):
    if kind not in READS:
        return ["XINFO", "STREAM", key, "FULL", "COUNT", 0]
    return [READS[kind][0], key, *READS[kind][1:]]


def parts(link, key, kind, value):
    match kind:
        case b"set":
            return dict.fromkeys(value, "member")
        case b"zset":
            return {member: float(score) for member, score in pairs(value).items()}
        case b"hash":
            fields = pairs(value)
            expiries = link.call("HPEXPIRETIME", key, "FIELDS", len(fields), *fields)
            if isinstance(expiries, redis.ResponseError):
                expiries = [-1] * len(fields)
            return {field: (fields[field], at) for field, at in zip(fields, expiries, strict=True)}
        case b"stream":
            return stream_parts(pairs(value))
    return {"value": value}


def stream_parts(stream):
    names = [b"length", b"last-generated-id", b"max-deleted-entry-id", b"entries-added"]
    found = {name: stream[name] for name in names} | dict(stream[b"entries"])
    for group in map(pairs, stream[b"groups"]):
        name = group[b"name"]
        found[name, "position"] = group[b"last-delivered-id"], group[b"entries-read"]
        # In Ringlane, the entries that XNACK has released belong to a consumer with an empty name.
        consumers = [it[b"name"] for it in map(pairs, group[b"consumers"]) if it[b"name"]]
        found |= {(name, "consumer", consumer): CONSUMER for consumer in consumers}
        found |= {(name, entry): delivery for entry, *delivery in group[b"pending"]}
    return found


def differences(ours, theirs):
    """Returns the keys that differ, each with a short description of how."""

    def describe(our, their):
        if not (isinstance(our, dict) and isinstance(their, dict)):
            return f"{our!r:.300} instead of {their!r:.300}"
        names = [name for name in our | their if our.get(name) != their.get(name)]
        return "; ".join(f"{name!r:.60}: {describe(our.get(name), their.get(name))}" for name in names[:5])

    keys = [key for key in ours | theirs if ours.get(key) != theirs.get(key)]
    return {key: describe(ours.get(key), theirs.get(key)) for key in keys}
