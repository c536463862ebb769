"""A standalone server that keeps its directory from one start to the next, and helpers for its files."""

import contextlib
import shutil
import signal
import subprocess

import pytest
import redis

from support.cluster import until
from support.deployment import Caller
from support.nodes import PASSWORD, connect
from support.peers import running_peer
from support.server import BINARY, PATIENCE_SECONDS, Server

BACKENDS = ["auto", "epoll"]
FORMATS = {"rdb": {"save": "3600 1"}, "journal": {"appendonly": "yes"}}
PEERS = [
    pytest.param(name, marks=pytest.mark.skipif(not shutil.which(name), reason=f"{name} is not installed"))
    for name in ("redis-server", "valkey-server")
]


class Instance:
    """While it runs, `client` and `call` are connections to it. Leaving the `with` kills it."""

    def __init__(self, directory, environment=None):
        directory.mkdir(exist_ok=True)
        self.directory, self.rdb, self.environment = directory, directory / "dump.rdb", environment
        self.arguments, self.settings = [], {"dir": directory, "requirepass": PASSWORD, "bind": "127.0.0.1"}
        self.server, self.connections = None, contextlib.ExitStack()
        self.binary, self.prepare = BINARY, None

    def __enter__(self):
        return self

    def __exit__(self, *_):
        if self.server:
            self.kill()

    def launch(self, **settings):
        """Starts the process. The settings also apply to later starts."""
        self.settings |= settings
        self.server = Server(
            *self.arguments, binary=self.binary, environment=self.environment, **self.settings
        )
        self.server.prepare = self.prepare
        self.server.launch()

    def wait_until_ready(self):
        self.port = self.server.wait_until_ready().port
        self.client, self.call = self.connect(), self.caller()

    def start(self, **settings):
        """Also waits for the rewrite with which a journal begins."""
        self.launch(**settings)
        self.wait_until_ready()
        wait_until_idle(self.client)
        return self.client

    def refusal(self, **settings):
        """Returns the log of a start that must fail."""
        self.launch(**settings)
        assert self.server.process.stdout.readline() == ""
        return self.wait_for_exit(1)

    def connect(self, **options):
        return self.connections.enter_context(connect(self.port, **options))

    def caller(self):
        call = self.connections.enter_context(Caller(self.port))
        call.connection.connect()
        return call

    def wait_for_exit(self, code=0):
        self.server.process.wait(PATIENCE_SECONDS)
        server, self.server = self.server, None
        self.connections.close()
        print(log := server.logged())
        server.expected_code = code
        server.__exit__(None)
        return log

    def stop(self, code=0):
        self.server.process.terminate()
        return self.wait_for_exit(code)

    def kill(self):
        self.server.process.kill()
        return self.wait_for_exit(-signal.SIGKILL)

    def restart(self, **settings):
        """Kills the process, so that only what is already in its files survives."""
        self.kill()
        return self.start(**settings)

    def info(self, field):
        return self.client.info("everything")[field]

    def files(self):
        """The content of each file, by its relative path."""
        paths = (path for path in self.directory.rglob("*") if path.is_file())
        return {str(path.relative_to(self.directory)): path.read_bytes() for path in paths}


def wait_until_idle(client):
    def is_idle():
        info = client.info("persistence")
        return not (
            info["rdb_bgsave_in_progress"] or info["aof_rewrite_in_progress"] or info["aof_rewrite_scheduled"]
        )

    until(is_idle)


def rewrite(client):
    wait_until_idle(client)
    client.bgrewriteaof()
    wait_until_idle(client)
    assert client.info("persistence")["aof_last_bgrewrite_status"] == "ok"


def background_save(client):
    """Returns the status of the save."""
    client.execute_command("BGSAVE")
    wait_until_idle(client)
    return client.info("persistence")["rdb_last_bgsave_status"]


def check_file(*arguments):
    return subprocess.run(
        [BINARY, "check", *arguments], capture_output=True, text=True, timeout=PATIENCE_SECONDS
    )


def corrupt(path, text):
    """Changes one bit of this text in a file, and returns the new content."""
    content = bytearray(path.read_bytes())
    content[content.index(text)] ^= 1
    path.write_bytes(content)
    return bytes(content)


@contextlib.contextmanager
def peer(program, directory, *arguments):
    """Yields a client of a real Redis or Valkey that has loaded the directory."""
    with running_peer(program, directory, *arguments) as port, connect(port, None) as client:
        yield client


def refused(pattern):
    return pytest.raises(redis.ResponseError, match=pattern)
