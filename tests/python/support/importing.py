"""Starts a Redis or Valkey as a source, and runs `ringlane import` against it."""

import contextlib
import os
import shutil
import signal
import subprocess
import tempfile

import pytest
import redis

from support.cluster import until
from support.peers import running_peer
from support.samples import content
from support.server import BINARY, PATIENCE_SECONDS

# A source with default settings waits five seconds before a copy. Whatever is tested with this is also tested without.
AT_ONCE = ("--repl-diskless-sync-delay", "0", "--hz", "100")
TUNED_AND_DEFAULT = pytest.mark.parametrize(
    "tuning", [pytest.param(AT_ONCE, id="tuned"), pytest.param((), id="default", marks=pytest.mark.long)]
)

NO_VALKEY = pytest.mark.skipif(not shutil.which("valkey-server"), reason="valkey-server is not installed")


@contextlib.contextmanager
def source(tmp_path, *arguments, program="redis-server"):
    """Yields a client of a server to copy from."""
    with running_peer(program, tmp_path, *arguments) as port, redis.Redis(port=port) as client:
        yield client


def port_of(client):
    return client.connection_pool.connection_kwargs["port"]


def url(port, password=None):
    return f"redis://{f':{password}@' if password else ''}127.0.0.1:{port}"


def run_import(origin, server, *arguments):
    command = [BINARY, "import", "--from", str(origin), "--to", url(server.port), *arguments]
    return subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_SECONDS)


def encoded(*commands):
    pack = redis.Connection().pack_command
    return b"".join(part for command in commands for part in pack(*command.split()))


class Import(subprocess.Popen):
    """A running `ringlane import --follow`. Leaving the `with` kills it."""

    def __init__(self, origin, target, *arguments):
        self.log = tempfile.TemporaryFile("a+")
        command = [BINARY, "import", "--follow", "--from", origin, "--to", target, *arguments]
        super().__init__(command, stdout=self.log, stderr=self.log)

    def __exit__(self, *_):
        self.kill()
        self.wait()
        print(self.printed())
        self.log.close()

    def printed(self):
        return os.pread(self.log.fileno(), 1 << 20, 0).decode()

    def wait_for(self, words, times=1):
        until(lambda: self.poll() is not None or self.printed().count(words) >= times)
        assert self.printed().count(words) >= times

    def finish(self, failure=None):
        """Expects the import to end with this failure, or else with success after SIGINT."""
        if not failure:
            self.send_signal(signal.SIGINT)
        assert self.wait(PATIENCE_SECONDS) == (1 if failure else 0)
        assert (failure or "stopped following") in self.printed()


@contextlib.contextmanager
def following(origin, target, *arguments, failure=None):
    """Runs an import that is in step, and finishes it."""
    with Import(origin, target, *arguments) as process:
        process.wait_for("in step")
        yield process
        process.finish(failure)


def catch_up(client, replicas=1):
    """Waits until the targets have applied every write so far."""
    pipe = client.pipeline(transaction=False).incr("{b}mark").wait(replicas, PATIENCE_SECONDS * 1000)
    assert pipe.execute()[1] == replicas


def is_linked(client):
    return client.info("replication")["master_link_status"] == "up"


def assert_same(target, client):
    expected = content(client)
    assert content(target) == expected
    assert [target.pexpiretime(key) for key in expected] == [client.pexpiretime(key) for key in expected]
    until(lambda: target.dbsize() == len(expected))


def import_mode(client):
    return client.config_get("import-mode")["import-mode"]


def import_error(client):
    return str(client.info("all").get("import_error"))
