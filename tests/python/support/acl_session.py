"""A connection that returns replies as they were sent. redis-py converts those of ACL, and reconnects by itself."""

import socket

from support.server import PATIENCE_SECONDS


class Session:
    """Call it with a command. Errors are returned as text, and `types` has the type bytes of the last reply."""

    def __init__(self, port, *credentials):
        self.socket = socket.create_connection(("127.0.0.1", port), PATIENCE_SECONDS)
        self.input = self.socket.makefile("rb")
        if credentials:
            reply = self("AUTH", *credentials)
            assert reply == "OK", reply

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.input.close()
        self.socket.close()

    def __call__(self, line, *more):
        words = [*line.split(), *map(str, more)]
        self.socket.sendall(
            (f"*{len(words)}\r\n" + "".join(f"${len(it)}\r\n{it}\r\n" for it in words)).encode()
        )
        self.types = ""
        return self.read()

    def read(self):
        line = self.input.readline().decode()
        assert line, "the server has closed the connection"
        kind, rest = line[0], line[1:-2]
        self.types += kind
        if kind == ":":
            return int(rest)
        if kind == "_" or rest == "-1":
            return None
        if kind in "$=":
            return self.input.read(int(rest) + 2)[:-2].decode()
        if kind in "*~%":
            return [self.read() for _ in range(int(rest) * (2 if kind == "%" else 1))]
        return rest

    def transaction(self, *lines):
        assert [self(line) for line in ("MULTI", *lines)] == ["OK"] + ["QUEUED"] * len(lines)
        return self("EXEC")

    def user(self, name):
        fields = self("ACL GETUSER", name)
        return dict(zip(fields[::2], fields[1::2], strict=True))

    def is_closed(self):
        return self.input.read(1) == b""


def accepts(port, name, password):
    with Session(port) as session:
        return session("AUTH", name, password) == "OK"
