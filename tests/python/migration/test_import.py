"""Tests `ringlane import` with a real Redis or Valkey as the source: every type, databases, expiries, refusals,
and resuming an import that was killed."""

import os
import re
import shutil
import signal
import subprocess

import pytest
import redis

from support.importing import NO_VALKEY, port_of, source
from support.samples import content, fill
from support.server import BINARY, PATIENCE_SECONDS, Server

pytestmark = pytest.mark.skipif(not shutil.which("redis-server"), reason="redis-server is not installed")

FUNCTIONS_NOTE = (
    "; functions are not copied: use FUNCTION DUMP on the source and FUNCTION RESTORE on the target\n"
)


def command(client, server, *arguments):
    addresses = (f"redis://127.0.0.1:{port}" for port in (port_of(client), server.port))
    return [BINARY, "import", "--from", next(addresses), "--to", next(addresses), *arguments]


def copy(client, server, *arguments):
    return subprocess.run(
        command(client, server, *arguments), capture_output=True, text=True, timeout=PATIENCE_SECONDS
    )


@pytest.mark.parametrize("program", ["redis-server", pytest.param("valkey-server", marks=NO_VALKEY)])
def test_every_type_arrives(tmp_path, program):
    with source(tmp_path, program=program) as client, Server() as server:
        count = fill(client)
        client.expire("text", 5000)
        done = copy(client, server)
        assert (done.returncode, done.stdout) == (0, f"{count} keys copied{FUNCTIONS_NOTE}"), done
        with redis.Redis(port=server.port) as target:
            assert content(target) == content(client)
            assert 4000 < target.ttl("text") <= 5000
            assert target.ttl("integer") == -1
            entry = target.xpending_range("stream:3", "readers", "-", "+", 10)[0]
            assert (entry["message_id"], entry["consumer"]) == (b"2-1", b"ann")
            # It goes on where the source was.
            assert target.xreadgroup("readers", "ben", {"stream:2000": ">"}, count=1)[0][1][0][0] == b"4-1"


def test_existing_keys_are_kept_or_replaced_as_requested(tmp_path):
    with source(tmp_path) as client, Server() as server, redis.Redis(port=server.port) as target:
        client.mset({"a": "theirs", "b": "theirs", "other": "theirs"})
        target.set("a", "ours")
        done = copy(client, server, "--keep-existing", "--match", "[ab]")
        assert done.stdout == "1 keys copied, 1 already existed and were kept" + FUNCTIONS_NOTE, done
        assert target.mget("a", "b", "other") == [b"ours", b"theirs", None]
        assert copy(client, server).returncode == 0
        assert target.mget("a", "b", "other") == [b"theirs"] * 3


def test_empty_scan_pages_do_not_end_the_import(tmp_path):
    with source(tmp_path) as client, Server() as server, redis.Redis(port=server.port) as target:
        client.mset({f"other:{at}": at for at in range(1000)} | {"wanted": 1})
        done = copy(client, server, "--match", "wanted", "--batch", "10")
        assert done.stdout == "1 keys copied" + FUNCTIONS_NOTE, done
        assert target.keys() == [b"wanted"]


def test_databases(tmp_path):
    with source(tmp_path) as client, Server() as server:
        for database in (0, 3, 9):
            with redis.Redis(port=port_of(client), db=database) as there:
                there.set("k", database)
        done = copy(client, server, "--database", "3", "--database", "9")
        assert done.stdout == "2 keys copied" + FUNCTIONS_NOTE, done
        for database, expected in ((0, None), (3, b"3"), (9, b"9")):
            with redis.Redis(port=server.port, db=database) as there:
                assert there.get("k") == expected


@pytest.mark.parametrize("form", ["{tcp}/3", "{tcp}?db=3", "{tcp}/?db=3", "{unix}?db=3"])
def test_a_database_named_by_the_address(tmp_path, form):
    path = tmp_path / "old.sock"
    with source(tmp_path, "--unixsocket", str(path)) as client, Server() as server:
        for database in (0, 3):
            with redis.Redis(port=port_of(client), db=database) as there:
                there.set("k", database)
        address = form.format(tcp=f"redis://127.0.0.1:{port_of(client)}", unix=f"unix://{path}")
        addresses = [address, "--to", f"redis://127.0.0.1:{server.port}"]
        run = lambda *more: subprocess.run(
            [BINARY, "import", "--from", *addresses, *more],
            capture_output=True, text=True, timeout=PATIENCE_SECONDS,
        )  # fmt: skip
        refused = run("--database", "4")
        assert refused.returncode == 1 and "names database 3" in refused.stderr, refused
        done = run()
        assert done.stdout == "1 keys copied" + FUNCTIONS_NOTE, done
        for database, expected in ((0, None), (3, b"3")):
            with redis.Redis(port=server.port, db=database) as there:
                assert there.get("k") == expected
        missing = copy(client, server, "--database", "99")
        assert missing.returncode == 1 and "database 99 of" in missing.stderr, missing


def test_a_killed_import_resumes(tmp_path):
    state = tmp_path / "state"
    with source(tmp_path) as client, Server() as server, redis.Redis(port=server.port) as target:
        pipe = client.pipeline(transaction=False)
        for at in range(20_000):
            pipe.set(f"key:{at}", at)
        pipe.execute()
        count = fill(client)
        arguments = ("--state", str(state), "--batch", "10")
        with subprocess.Popen(command(client, server, *arguments), stdout=subprocess.DEVNULL) as process:
            # In the middle: something has been copied, and it is not yet done.
            while target.dbsize() < 500:
                assert process.poll() is None, "it ended before it could be killed"
            process.kill()
        assert process.returncode < 0, "it ended before it was killed"
        assert re.fullmatch(r"from redis://127\.0\.0\.1:\d+\n0 \d+\n", state.read_text())
        # Of another source it is refused, and nothing is lost by that.
        elsewhere = [word.replace("127.0.0.1", "localhost") for word in command(client, server, *arguments)]
        other = subprocess.run(elsewhere, capture_output=True, text=True, timeout=PATIENCE_SECONDS)
        assert (other.returncode, "belongs to another import" in other.stderr) == (1, True), other
        before = target.dbsize()
        done = copy(client, server, *arguments)
        assert done.returncode == 0, done
        copied = int(re.match(r"(\d+) keys copied", done.stdout)[1])
        assert copied < count, f"it began anew with {before} of {count} keys there"
        # Comparing these one by one would take most of the test's time.
        numbered = [f"key:{at}" for at in range(20_000)]
        assert target.mget(numbered) == client.mget(numbered)
        assert target.delete(*numbered) == client.delete(*numbered)
        assert content(target) == content(client)
        assert not os.path.exists(state), "a copy that is done keeps no state"


@pytest.mark.parametrize(
    ("state", "expected"), [(True, "again to resume"), (False, "add --state FILE to make")]
)
def test_an_interrupted_import_says_how_to_resume(tmp_path, state, expected):
    with source(tmp_path) as client, Server() as server, redis.Redis(port=server.port) as target:
        pipe = client.pipeline(transaction=False)
        for at in range(20_000):
            pipe.set(f"key:{at}", at)
        pipe.execute()
        arguments = ("--state", str(tmp_path / "state")) if state else ()
        arguments = command(client, server, "--batch", "10", *arguments)
        with subprocess.Popen(
            arguments, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True
        ) as process:
            while target.dbsize() < 500:
                assert process.poll() is None, "it ended before it could be interrupted"
            process.send_signal(signal.SIGINT)
            told = process.stderr.read()
        assert process.returncode == 130, told
        assert told.count("\n") == 1 and told.startswith(
            "ringlane: interrupted; run the same command again"
        ), told
        assert expected in told, told


def test_addresses_name_users_passwords_and_sockets(tmp_path):
    path = tmp_path / "old.sock"
    with source(tmp_path, "--unixsocket", str(path)) as client, Server(requirepass="p@ss/word") as server:
        client.set("key", "value")
        client.execute_command("ACL SETUSER ada on >se:cret ~* +@all")
        client.execute_command("ACL SETUSER bob on >secret ~* +@all -dump")
        host, to = f"127.0.0.1:{port_of(client)}", f"redis://:p%40ss%2Fword@127.0.0.1:{server.port}"
        for address, code, expected in [
            (f"redis://ada:se%3Acret@{host}", 0, "1 keys copied"),
            (f"unix://{path}?user=ada&pass=se:cret", 0, "1 keys copied"),
            (f"redis://{host}?username=ada&password=se:cret", 0, "1 keys copied"),
            (f"redis://{host}?username=ada&password=wrong", 1, f"redis://{host}?username=ada: WRONGPASS"),
            (f"redis://ada:wrong@{host}", 1, f"redis://{host}: WRONGPASS"),
            (f"redis://bob:secret@{host}", 1, "(grant this user access to the command)"),
        ]:
            done = subprocess.run(
                [BINARY, "import", "--from", address, "--to", to],
                capture_output=True, text=True, timeout=PATIENCE_SECONDS,
            )  # fmt: skip
            assert (done.returncode, expected in done.stdout + done.stderr) == (code, True), done
        with redis.Redis(port=server.port, password="p@ss/word") as target:
            assert target.get("key") == b"value"


def test_a_server_is_not_copied_into_itself():
    with Server() as server:
        for host in ("127.0.0.1", "localhost"):
            done = subprocess.run(
                [BINARY, "import", "--from", f"redis://{host}:{server.port}", "--to", f"redis://127.0.0.1:{server.port}"],
                capture_output=True, text=True, timeout=PATIENCE_SECONDS,
            )  # fmt: skip
            assert done.returncode == 1
            assert "are the same server" in done.stderr and done.stderr.count("\n") == 1, done


def test_an_unreachable_source_is_named(tmp_path):
    with source(tmp_path) as client:
        port = port_of(client)
    with Server() as server:
        done = subprocess.run(
            [BINARY, "import", "--from", f"redis://127.0.0.1:{port}", "--to", f"redis://127.0.0.1:{server.port}"],
            capture_output=True, text=True, timeout=PATIENCE_SECONDS,
        )  # fmt: skip
        assert done.returncode == 1
        assert f"redis://127.0.0.1:{port}" in done.stderr and "is it running" in done.stderr, done
