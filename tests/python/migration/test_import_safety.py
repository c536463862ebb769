"""Tests that an import changes nothing but its target, and does not claim more than it knows."""

import os
import signal
import subprocess

import pytest
import redis

from support.cluster import free_port, until
from support.importing import AT_ONCE, NO_VALKEY, Import, url
from support.origins import undelivered
from support.peers import running_peer
from support.redis_files import encoded, fill, rdb
from support.server import BINARY, Server
from support.subcommands import SAMPLE, fail, run, succeed


@pytest.fixture
def writing(tmp_path):
    """A server whose class writes behind to an origin that is down, so that every write stays in an outbox."""
    configuration = tmp_path / "ringlane.toml"
    configuration.write_text(
        f'[origin.api]\nurl = "http://127.0.0.1:{free_port()}/{{key}}"\n'
        '[class.user]\nprefix = "user:"\norigin = "api"\nwrite = "behind"\n'
    )
    with Server(configuration) as server, redis.Redis(port=server.port) as client:
        yield url(server.port), client
        # A shutdown would wait for the origin.
        client.flushall()


@pytest.mark.parametrize(
    ("name", "content"), [("dump.rdb", rdb(b"\x00\x06user:1\x03old")), ("log.aof", encoded("SET user:1 old"))]
)
def test_an_imported_key_does_not_reach_an_origin(tmp_path, writing, name, content):
    target, client = writing
    (tmp_path / name).write_bytes(content)
    fail("writes to an origin", "import", "--from", tmp_path / name, "--to", target)
    assert undelivered(client) == 0


def test_a_backup_is_refused_before_it_empties_a_target_that_writes_to_an_origin(tmp_path, writing):
    target, client = writing
    client.set("user:1", "Ada")
    keys = set(client.keys())
    succeed("backup", "--from", target, "--to", tmp_path / "backup")
    fail("CLASS DEL", "import", "--flush", "--from", tmp_path / "backup", "--to", target)
    assert set(client.keys()) == keys


@NO_VALKEY
def test_following_is_not_called_safe_while_the_source_is_silent(tmp_path):
    with (
        running_peer("valkey-server", tmp_path, *AT_ONCE) as port,
        redis.Redis(port=port) as source,
        Server() as target,
        Import(url(port), url(target.port)) as process,
    ):
        process.wait_for("in step")
        os.kill(source.info("server")["process_id"], signal.SIGSTOP)
        process.finish()
        assert "may lack the last writes" in process.printed() and "safe to switch" not in process.printed()


def test_a_hangup_does_not_end_an_import_under_nohup():
    with Server() as source, Server() as target:
        command = [
            "nohup",
            BINARY,
            "import",
            "--follow",
            "--from",
            url(source.port),
            "--to",
            url(target.port),
        ]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
            try:
                assert "in step" in process.stdout.readline()
                process.send_signal(signal.SIGHUP)
                # An import that is ending may still copy one write, but not a series of them.
                for key in range(20):
                    redis.Redis(port=source.port).set(key, 1)
                    until(lambda key=key: redis.Redis(port=target.port).exists(key))
            finally:
                process.kill()


@NO_VALKEY
def test_a_replica_that_has_lost_its_primary_is_not_called_safe(tmp_path_factory):
    with (
        running_peer("valkey-server", tmp_path_factory.mktemp("source"), *AT_ONCE) as port,
        redis.Redis(port=port) as source,
        Server() as target,
        Import(url(port), url(target.port)) as process,
    ):
        process.wait_for("in step")
        source.replicaof("127.0.0.1", free_port())
        process.finish()
        assert "may lack the last writes" in process.printed()


def test_following_ringlane_ends_when_that_begins_to_follow():
    with Server() as source, Server() as target, Import(url(source.port), url(target.port)) as process:
        process.wait_for("in step")
        redis.Redis(port=source.port).config_set("import-mode", "yes")
        process.finish("has begun to follow")


@NO_VALKEY
def test_a_backup_does_not_empty_a_server_that_cannot_take_it(tmp_path):
    with running_peer("valkey-server", tmp_path) as port, redis.Redis(port=port) as client:
        client.set("k", 1)
        fail("only into Ringlane", "import", "--flush", "--from", SAMPLE, "--to", url(port))
        assert client.keys() == [b"k"]


def test_a_restore_warns_if_the_target_evicts(tmp_path):
    with Server() as source, Server(maxmemory="16mb") as target, redis.Redis(port=source.port) as client:
        fill(client)
        fail("has all databases", "backup", "--from", f"{url(source.port)}/3", "--to", tmp_path / "backup")
        succeed("backup", "--from", url(source.port), "--to", tmp_path / "backup")
        done = run("import", "--from", tmp_path / "backup", "--to", url(target.port))
        assert done.returncode == 0 and "has evicted keys" in done.stderr
