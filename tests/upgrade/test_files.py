"""Tests that this version reads what a released one wrote: settings files, DUMP payloads, backups and import state."""

import re
import subprocess

import pytest
import redis

from support.samples import content, fill
from support.server import BINARY, PATIENCE_SECONDS, Server

CHANGES = {
    "maxmemory-policy": "allkeys-lfu",
    "maxclients": "77",
    "timeout": "300",
    "slowlog-max-len": "17",
    "notify-keyspace-events": "xE",
}


@pytest.mark.parametrize(
    ("name", "text"), [("ringlane.toml", "databases = 4\n"), ("redis.conf", "databases 4\n")]
)
def test_a_rewritten_settings_file_is_read(released, tmp_path, name, text):
    file = tmp_path / name
    file.write_text(text)
    with Server(file, binary=released, bind="127.0.0.1") as old, redis.Redis(port=old.port) as client:
        for setting, value in CHANGES.items():
            client.config_set(setting, value)
        client.config_rewrite()
    with Server(file, bind="127.0.0.1") as new, redis.Redis(port=new.port, decode_responses=True) as client:
        assert client.config_get("databases", *CHANGES) == CHANGES | {"databases": "4"}


@pytest.mark.parametrize("directory", ["empty", "missing", "damaged"])
def test_persistence_settings_still_start_with_any_directory(released, tmp_path, directory):
    for name, binary in [("old", released), ("new", BINARY)]:
        data = tmp_path / name
        if directory != "missing":
            data.mkdir()
        if directory == "damaged":
            (data / "dump.rdb").write_text("not an RDB file")
        settings = {
            "dir": data,
            "appendonly": "yes",
            "appendfsync": "always",
            "stop_writes_on_bgsave_error": "yes",
        }
        with Server(binary=binary, **settings) as server, redis.Redis(port=server.port) as client:
            assert client.incr("k") == 1


def test_dumped_values_are_restored(released):
    with (
        Server(binary=released) as old,
        Server() as new,
        redis.Redis(port=old.port) as source,
        redis.Redis(port=new.port) as target,
    ):
        count = fill(source)
        for key in source.keys():
            target.restore(key, 0, source.dump(key))
        assert target.dbsize() == count
        assert content(target) == content(source)


@pytest.fixture
def with_backups(released):
    return released


def test_a_backup_is_restored(with_backups, tmp_path):
    with (
        Server(binary=with_backups) as old,
        Server() as new,
        redis.Redis(port=old.port) as source,
        redis.Redis(port=new.port) as target,
    ):
        fill(source)
        for command in [
            [with_backups, "backup", "--from", f"redis://127.0.0.1:{old.port}", "--to", tmp_path / "backup"],
            [BINARY, "import", "--from", tmp_path / "backup", "--to", f"redis://127.0.0.1:{new.port}"],
        ]:
            subprocess.run(command, check=True, timeout=PATIENCE_SECONDS)
        assert content(target) == content(source)


def test_an_interrupted_import_is_resumed(released, tmp_path):
    count, state = 50_000, tmp_path / "state"
    with (
        Server(binary=released) as old,
        Server() as new,
        redis.Redis(port=old.port) as source,
        redis.Redis(port=new.port) as target,
    ):
        values = {f"key:{number}": b"%d" % number for number in range(count)}
        source.mset(values)
        addresses = ["--from", f"redis://127.0.0.1:{old.port}", "--to", f"redis://127.0.0.1:{new.port}"]
        arguments = ["import", *addresses, "--state", state, "--batch", "10"]
        with subprocess.Popen([released, *arguments], stdout=subprocess.DEVNULL) as process:
            while target.dbsize() < 500:
                assert process.poll() is None, "the import ended before it could be interrupted"
            process.kill()
        assert state.exists()

        said = subprocess.check_output([BINARY, *arguments], text=True, timeout=PATIENCE_SECONDS)
        assert 0 < int(re.match(r"(\d+) keys copied", said)[1]) < count, "the import started over"
        assert target.mget(list(values)) == list(values.values())
