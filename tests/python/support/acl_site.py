"""Gives a test its own ACL user, and raw connections that log in as that user."""

import contextlib
import itertools
import socket

from support.cluster import PATIENCE_SECONDS, until
from support.nodes import PASSWORD

OWN = "+@all ~own:* resetchannels &own:*"
NO_KEY = "-NOPERM No permissions to access a key"
CLOSED = "closed"
NUMBERS = itertools.count()
CLUSTER = {"cluster_password": PASSWORD, "failure_timeout": 2000}


class Client:
    """Never reconnects, and returns errors as strings that begin with a minus."""

    def __init__(self, stream):
        self.stream, self.file = stream, stream.makefile("rb")

    def send(self, *commands):
        lists = [it.split() if isinstance(it, str) else it for it in commands]
        texts = (f"*{len(words)}\r\n" + "".join(f"${len(it)}\r\n{it}\r\n" for it in words) for words in lists)
        with contextlib.suppress(ConnectionError):
            self.stream.sendall("".join(texts).encode())

    def read(self):
        try:
            line = self.file.readline().decode()
        except ConnectionError:
            return CLOSED
        kind, rest = line[:1], line[1:-2]
        if not kind:
            return CLOSED
        if kind == ":":
            return int(rest)
        if kind == "_" or rest == "-1":
            return None
        if kind in "$=":
            return self.file.read(int(rest) + 2)[:-2].decode()
        if kind in "*>%":
            return [self.read() for _ in range(int(rest) * (2 if kind == "%" else 1))]
        return line[:-2].removeprefix("+")

    def all(self, *commands):
        self.send(*commands)
        return [self.read() for _ in commands]

    def __call__(self, command):
        return self.all(command)[0]

    def close(self):
        self.file.close()
        self.stream.close()


class Site(contextlib.ExitStack):
    """One test's view of a server or cluster, with a user of its own."""

    def __init__(self, port, server=None, admin_port=None):
        super().__init__()
        self.port, self.server, self.user = port, server, f"user{next(NUMBERS)}"
        self.admin = self.connect(admin_port)
        assert self.admin.all(f"AUTH {PASSWORD}", "FLUSHALL", "ACL LOG RESET") == ["OK"] * 3
        self.change(f"on >pass {OWN}")

    def change(self, rules):
        assert self.admin(f"ACL SETUSER {self.user} {rules}") == "OK"

    def connect(self, port=None, context=None):
        stream = socket.create_connection(("127.0.0.1", port or self.port), PATIENCE_SECONDS)
        stream = context.wrap_socket(stream, server_hostname="localhost") if context else stream
        return self.enter_context(contextlib.closing(Client(stream)))

    def login(self, port=None):
        client = self.connect(port)
        until(lambda: client(f"AUTH {self.user} pass") == "OK")
        return client

    def listed(self):
        return [line for line in self.admin("CLIENT LIST").splitlines() if f" user={self.user} " in line]

    def block(self, *commands):
        clients = [self.login() for _ in commands]
        for client, command in zip(clients, commands, strict=True):
            client.send(command)
        until(lambda: sum("flags=b" in line for line in self.listed()) == len(commands))
        return clients

    def last_denial(self):
        fields = self.admin("ACL LOG 1")[0]
        return dict(zip(fields[::2], fields[1::2], strict=True))

    def no_command(self, name):
        return f"-NOPERM User {self.user} has no permissions to run the '{name}' command"


def keys(count, prefix="own"):
    return [f"{prefix}:{number}" for number in range(count)]
