"""Tests `ringlane backup`, and `ringlane import` of a backup, with real servers and clusters."""

import contextlib
import hashlib
import json
import os
import pty
import resource
import shutil
import signal
import socket
import stat
import subprocess
import threading

import pytest
import redis

from support.cluster import PATIENCE_SECONDS, free_port, until
from support.nodes import PASSWORD, Cluster, connect
from support.peers import PEERS, running_peer
from support.proxy import Proxy
from support.samples import content, fill
from support.server import BINARY, Server
from support.subcommands import SAMPLE, fail, succeed

SAMPLE_KEYS = {b"stayed:0": b"old", b"moved": b"new", b"added:1": b"new"}
BACKUPS_PER_CHANGE_MAX = 10
LIBRARY = "#!lua name=lib\nredis.register_function('answer', function() return 42 end)"
CLASHING_FUNCTIONS = (
    b"\xf5@F#!lua name=one\nredis.register_function('job', function() return 1 end)"
    b"\xf5@F#!lua name=two\nredis.register_function('JOB', function() return 2 end)"
    b"\n\x00s6R\xe3\x8dPB\xf3"
)
NUMBERED = {f"key:{number}".encode(): str(number).encode() for number in range(3000)}


def url(port):
    return f"redis://:{PASSWORD}@127.0.0.1:{port}"


def back_up(port, directory):
    return succeed("backup", "--from", url(port), "--to", directory)


def restore(directory, port, *options):
    return succeed("import", "--from", directory, "--to", url(port), *options)


@contextlib.contextmanager
def started(*arguments, stderr=subprocess.PIPE):
    command = [BINARY, *map(str, arguments)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=stderr, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


def manifest(directory):
    return json.loads((directory / "backup.json").read_text())


def files(directory):
    return {path.name: path.read_bytes() for path in directory.iterdir()}


def strings(client):
    keys = list(client.scan_iter(count=10_000))
    return dict(zip(keys, client.mget(keys), strict=True))


def fill_with_metadata(client):
    fill(client, sizes=(3, 200))
    client.function_load(LIBRARY)
    client.set("cart:old", 1)
    client.execute_command(
        "RESTORE", "page", 900_000, client.dump("text"), "SLIDING", 600_000, "TAGS", 1, "a"
    )
    client.execute_command("CLASS", "SET", "carts", "cart:", "ttl", "1h")


def assert_has_metadata(port):
    with connect(port, protocol=3) as client:
        meta = client.execute_command("META", "page")
        assert (meta[b"tags"], meta[b"sliding"], client.fcall("answer", 0)) == ([b"a"], 600_000, 42)
        client.set("cart:new", 1)
        # The key from before the class has no expiry, so the class was restored after the keys.
        assert (client.ttl("cart:old"), client.ttl("cart:new") > 0) == (-1, True)
        client.delete("cart:new")


@pytest.fixture
def source():
    with Server(requirepass=PASSWORD) as server, connect(server.port) as server.client:
        yield server


@pytest.fixture
def target():
    with Server(requirepass=PASSWORD) as server, connect(server.port) as server.client:
        yield server


def test_a_standalone_server_is_backed_up_and_restored(source, target, tmp_path):
    fill_with_metadata(source.client)
    with connect(source.port, db=3) as third:
        third.set("elsewhere", 1)
    keys, backup = source.client.dbsize() + 1, tmp_path / "backups" / "monday"
    assert back_up(source.port, backup).startswith(f"{keys} keys backed up to {backup} (")
    modes = {path.name: stat.S_IMODE(path.stat().st_mode) for path in [backup, *backup.iterdir()]}
    assert modes == {"monday": 0o700, "backup.json": 0o600, "dump.rdb": 0o600}
    (listed,) = manifest(backup)["files"]
    assert listed["sha256"] == hashlib.sha256((backup / "dump.rdb").read_bytes()).hexdigest()
    assert PASSWORD not in (backup / "backup.json").read_text()

    target.client.set("stray", 1)
    assert restore(backup, target.port, "--flush") == f"{keys} keys copied\n"
    assert content(target.client) == content(source.client)
    assert_has_metadata(target.port)
    assert restore(backup, target.port, "--flush", "--database", 3) == "1 keys copied\n"
    assert target.client.info("keyspace").keys() == {"db3"}
    target.client.set("list:3", "mine")
    summary = restore(backup, target.port, "--match", "list:*", "--keep-existing")
    assert summary == "1 keys copied, 1 already existed and were kept\n"
    assert (target.client.get("list:3"), target.client.llen("list:200")) == (b"mine", 200)

    shutil.copy(backup / "dump.rdb", tmp_path)
    with Server(dir=tmp_path) as loaded, connect(loaded.port, None) as client:
        assert content(client) == content(source.client)


def test_the_stored_sample_is_restored(target):
    """Its files overlap, and the first has an outdated value and a key that was deleted later."""
    assert restore(SAMPLE, target.port) == "3 keys copied\n"
    assert strings(target.client) == SAMPLE_KEYS
    assert target.client.fcall("answer", 0) == 42


def test_functions_whose_names_differ_only_in_case_are_restored(source, target, tmp_path):
    """Versions before 0.4.0 let FUNCTION LOAD create them."""
    source.client.function_restore(CLASHING_FUNCTIONS)
    back_up(source.port, tmp_path)
    for _ in range(2):
        restore(tmp_path, target.port)
    with Server(dir=tmp_path) as loaded, connect(loaded.port, None) as from_file:
        for client in (target.client, from_file):
            assert (client.fcall("job", 0), client.fcall("JOB", 0)) == (1, 2)


def test_a_faulty_backup_leaves_the_target_unchanged(target, tmp_path):
    target.client.set("precious", 1)
    text, last = (SAMPLE / "backup.json").read_bytes(), (SAMPLE / "part-2.rdb").read_bytes()

    def changed(index=None, **fields):
        whole = manifest(SAMPLE)
        (whole if index is None else whole["files"][index]).update(fields)
        return json.dumps(whole).encode()

    for number, (changes, words) in enumerate(
        [
            ({"backup.json": None}, "has no manifest"),
            ({"backup.json": None, "backup.incomplete": text}, "holds an incomplete backup"),
            ({"backup.json": b""}, "backup.json is damaged"),
            ({"backup.json": text[:-30]}, "backup.json is damaged"),
            ({"backup.json": text + b" " * 2**20}, "larger than 1 MiB"),
            ({"backup.json": b'{"version": 2, "parts": {}}'}, "restore it with a newer release"),
            ({"backup.json": changed(version=0)}, "there is no version 0"),
            ({"backup.json": changed(files=manifest(SAMPLE)["files"][:1])}, "of 1024 shards"),
            ({"backup.json": changed(0, shards="0-1023")}, "twice"),
            ({"backup.json": changed(0, shards="0-1024")}, "invalid list of shards"),
            ({"backup.json": changed(1, name="../part-2.rdb")}, "is not the name of a file"),
            ({"backup.json": changed(1, sha256="0" * 64)}, "another SHA-256 hash"),
            ({"backup.json": changed(files=[manifest(SAMPLE)["files"][1] | {"shards": "0-1023"}])}, "lacks"),
            ({"part-2.rdb": None}, "part-2.rdb: No such file"),
            ({"part-2.rdb": last[:-1]}, f"has {len(last) - 1} bytes, not {len(last)}"),
            ({"part-2.rdb": last.replace(b"added", b"addee")}, "the checksum is wrong"),
        ]
    ):
        backup = shutil.copytree(SAMPLE, tmp_path / str(number))
        for name, data in changes.items():
            (backup / name).unlink() if data is None else (backup / name).write_bytes(data)
        for options in ([], ["--flush"]):
            fail(words, "import", "--from", backup, "--to", url(target.port), *options)
            assert target.client.keys() == [b"precious"], words


def test_a_manifest_may_have_passed_through_windows(target, tmp_path):
    backup = shutil.copytree(SAMPLE, tmp_path / "backup")
    text = (backup / "backup.json").read_bytes()
    (backup / "backup.json").write_bytes(b"\xef\xbb\xbf" + text.replace(b"\n", b"\r\n"))
    assert restore(backup, target.port) == "3 keys copied\n"


def test_flush_waits_until_the_file_has_been_verified(source, target, tmp_path):
    source.client.mset(NUMBERED)
    back_up(source.port, tmp_path / "backup")
    rdb, command = (tmp_path / "backup/dump.rdb").read_bytes(), b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n$1\r\n1\r\n"
    target.client.set("precious", 1)
    target.client.function_load(LIBRARY)
    (tmp_path / "last.aof").write_bytes(command)
    (tmp_path / "torn.aof").write_bytes(command[:-3])
    for name, data in [
        ("short.rdb", rdb[: len(rdb) // 2]),
        ("changed.rdb", rdb.replace(b"key:1234", b"key:123x")),
        ("preamble.aof", rdb[:-4]),
        ("tail.aof", rdb + command + b"nonsense\r\n" + command),
        ("log.manifest", b"file torn.aof seq 1 type b\nfile last.aof seq 1 type i\n"),
    ]:
        (tmp_path / name).write_bytes(data)
        fail(
            "the target is unchanged",
            "import",
            "--flush",
            "--from",
            tmp_path / name,
            "--to",
            url(target.port),
        )
        assert (target.client.keys(), target.client.fcall("answer", 0)) == ([b"precious"], 42), name


def test_only_a_new_or_empty_directory_is_written_to(source, tmp_path):
    arguments = ("backup", "--from", url(source.port), "--to")
    back_up(source.port, tmp_path)
    before = files(tmp_path)
    source.client.set("later", 1)
    fail("already holds a backup", *arguments, tmp_path)
    fail("is not a directory", *arguments, tmp_path / "dump.rdb")
    assert files(tmp_path) == before
    (tmp_path / "backup.json").unlink()
    fail("is not empty", *arguments, tmp_path)
    assert files(tmp_path) == {"dump.rdb": before["dump.rdb"]}


def test_a_backup_that_fails_names_the_cause_and_leaves_nothing(source, tmp_path):
    def limit_file_size():
        resource.setrlimit(resource.RLIMIT_FSIZE, (1000, 1000))

    source.client.mset(NUMBERED)
    source.client.execute_command("ACL", "SETUSER", "reader", "on", "nopass", "~*", "+info")
    plain, arguments = f"redis://127.0.0.1:{source.port}", ("backup", "--to", tmp_path / "backup", "--from")
    fail("Connection refused", *arguments, url(free_port()))
    fail("give the password with --pass", *arguments, plain)
    fail("NOPERM", *arguments, plain, "--user", "reader")
    fail("File too large", *arguments, url(source.port), preexec_fn=limit_file_size)
    assert not list(tmp_path.iterdir())
    succeed(*arguments, plain, env=os.environ | {"REDISCLI_AUTH": PASSWORD})


@contextlib.contextmanager
def mock_server(replies_to_sync):
    """Yields the port of a standalone server that gives these replies to SYNC in turn. None is no reply at all."""
    replies = iter(replies_to_sync)

    def serve(connection):
        with connection, contextlib.suppress(OSError):
            while request := connection.recv(1000):
                if b"SYNC" not in request:
                    connection.sendall(b"+OK\r\n")
                elif (reply := next(replies)) is not None:
                    connection.sendall(reply)
                    return

    def accept():
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=serve, args=[listener.accept()[0]], daemon=True).start()

    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=accept, daemon=True).start()
        yield listener.getsockname()[1]
        listener.shutdown(socket.SHUT_RDWR)


def test_a_snapshot_that_is_refused_cut_off_or_damaged_is_fetched_again(source, tmp_path):
    source.client.mset(NUMBERED)
    back_up(source.port, tmp_path / "real")
    rdb = (tmp_path / "real/dump.rdb").read_bytes()
    whole = b"$%d\r\n%s" % (len(rdb), rdb)
    damaged = whole.replace(b"key:1234", b"key:123x")
    with mock_server([b"-LOADING Wait\r\n", whole[:-100], damaged, whole, damaged]) as port:
        back_up(port, tmp_path / "backup")
        fail("the checksum is wrong", "backup", "--from", url(port), "--to", tmp_path / "no", "--timeout", 0)
    assert files(tmp_path / "backup").keys() == {"backup.json", "dump.rdb"}
    assert (files(tmp_path / "backup")["dump.rdb"], (tmp_path / "no").exists()) == (rdb, False)


def test_an_interrupted_backup_is_removed_and_a_killed_one_is_incomplete(target, tmp_path):
    backup = tmp_path / "backup"
    with mock_server([None, None]) as port:
        arguments = ("backup", "--from", url(port), "--to", backup)
        with started(*arguments) as process:
            until((backup / "backup.incomplete").exists)
            process.send_signal(signal.SIGINT)
            assert (process.wait(PATIENCE_SECONDS), backup.exists()) == (1, False)
            assert "interrupted" in process.stderr.read()
        with started(*arguments):
            until((backup / "backup.incomplete").exists)
            fail("holds an incomplete backup", *arguments)
    fail("holds an incomplete backup", "import", "--from", backup, "--to", url(target.port))


def test_both_commands_draw_a_bar_on_a_terminal(source, tmp_path, monkeypatch):
    monkeypatch.setenv("TERM", "xterm")
    source.client.mset(NUMBERED)
    for step, arguments in [
        (b"downloading", ("backup", "--from", url(source.port), "--to", tmp_path)),
        (b"importing", ("import", "--from", tmp_path, "--to", url(source.port))),
    ]:
        ours, theirs = pty.openpty()
        with started(*arguments, stderr=theirs) as process, open(ours, "rb", buffering=0) as terminal:
            os.close(theirs)
            shown = b""
            with contextlib.suppress(OSError):
                while part := terminal.read(4096):
                    shown += part
            assert (process.wait(), step in shown, b" left" in shown) == (0, True, True), shown


def test_the_manual_and_the_completions_know_the_command(tmp_path):
    succeed("manual", tmp_path)
    assert r"\-\-timeout" in (tmp_path / "man/man1/ringlane-backup.1").read_text()
    for name in ("bash-completion/completions/ringlane", "fish/vendor_completions.d/ringlane.fish"):
        assert "backup" in (tmp_path / name).read_text()


def test_a_cluster_is_backed_up_over_tls_and_keys_move_between_it_and_a_server(target, identity, tmp_path):
    with Cluster(tmp_path, tls=identity, lanes=1) as cluster:
        cluster.start_all()
        first, second, third = cluster.ports
        with connect(first) as client:
            fill_with_metadata(client)
            expected = content(client)
        address = f"rediss://localhost:{cluster.servers[second].tls_port}"
        succeed(
            "backup", "--from", address, "-a", PASSWORD, *identity.cli_arguments(), "--to", tmp_path / "a"
        )
        assert len(manifest(tmp_path / "a")["files"]) == 3
        assert restore(tmp_path / "a", target.port) == f"{len(expected)} keys copied\n"
        assert content(target.client) == expected
        assert_has_metadata(target.port)

        with connect(target.port, db=1) as other:
            other.set("elsewhere", 1)
        target.client.set("later", 1)
        back_up(target.port, tmp_path / "b")
        fail("keys in database 1", "import", "--flush", "--from", tmp_path / "b", "--to", url(third))
        with connect(third) as client:
            assert content(client) == expected
            restore(tmp_path / "b", third, "--flush", "--database", 0)
            assert content(client) == content(target.client)


def test_the_single_layout_is_backed_up_at_its_primary_whichever_node_is_named(target, tmp_path):
    with Cluster(tmp_path, layout="single", lanes=1) as cluster:
        cluster.start_all()
        for number, port in enumerate(cluster.ports):
            with connect(port, db=2) as client:
                client.set("last", port)
            back_up(port, tmp_path / str(number))
            restore(tmp_path / str(number), target.port)
            with connect(target.port, db=2) as client:
                assert client.get("last") == str(port).encode()
            assert files(tmp_path / str(number)).keys() == {"backup.json", "dump.rdb"}
        restore(SAMPLE, cluster.ports[0], "--flush")
        with connect(cluster.ports[1]) as client:
            assert strings(client) == SAMPLE_KEYS


class Writer:
    """Raises the values of NUMBERED in turn, and knows the last value of each that all replicas have confirmed."""

    def __init__(self, port):
        self.port, self.is_done = port, threading.Event()
        self.confirmed = {key: int(value) for key, value in NUMBERED.items()}
        self.thread = threading.Thread(target=self.write)

    def __enter__(self):
        with connect(self.port) as client:
            client.execute_command("CLIENT", "CONSISTENCY", "strong")
            client.mset(NUMBERED)
        self.thread.start()
        return self

    def __exit__(self, *_):
        self.is_done.set()
        self.thread.join()

    def write(self):
        keys, value = list(NUMBERED), len(NUMBERED)
        while not self.is_done.is_set():
            with contextlib.suppress(redis.RedisError), connect(self.port) as client:
                client.execute_command("CLIENT", "CONSISTENCY", "strong")
                while not self.is_done.wait(0.01):
                    value += 1
                    batch = keys[value % 30 :: 30]
                    client.mset(dict.fromkeys(batch, value))
                    self.confirmed |= dict.fromkeys(batch, value)

    def check_backup(self, port, directory, target):
        """A backup must have every key once, with a value that is no older than the backup."""
        before = self.confirmed.copy()
        assert back_up(port, directory).startswith(f"{len(before)} keys")
        assert restore(directory, target.port, "--flush") == f"{len(before)} keys copied\n"
        restored = strings(target.client)
        assert [key for key, value in before.items() if int(restored[key]) < value] == []
        shutil.rmtree(directory)


@pytest.mark.long
def test_backups_are_complete_while_a_node_joins_and_another_leaves(target, tmp_path):
    with Cluster(tmp_path) as cluster:
        cluster.start_all()
        first, leaving, _ = cluster.ports
        with Writer(first) as writer:
            cluster.start(joining := free_port())
            for command in (["status", f"--wait={PATIENCE_SECONDS}"], ["drain", f"127.0.0.1:{leaving}"]):
                with started("cluster", *command, "-p", joining, "-a", PASSWORD) as change:
                    for _ in range(BACKUPS_PER_CHANGE_MAX):
                        writer.check_backup(leaving, tmp_path / "backup", target)
                        if change.poll() is not None:
                            break
                    assert change.wait() == 0, change.stderr.read()
            writer.check_backup(leaving, tmp_path / "backup", target)


@pytest.mark.long
@pytest.mark.parametrize("layout", ["spread", "single"])
def test_a_backup_is_complete_although_a_primary_freezes_returns_or_dies(layout, target, tmp_path):
    with Cluster(tmp_path, layout=layout, lanes=1) as cluster:
        cluster.start_all()
        victim = cluster.primary_of_most_shards()
        other = next(port for port in cluster.ports if port != victim)
        with Writer(other) as writer:
            cluster.servers[victim].process.send_signal(signal.SIGSTOP)
            writer.check_backup(other, tmp_path / "backup", target)
            # It wakes up with outdated keys, and as their primary.
            cluster.servers[victim].process.send_signal(signal.SIGCONT)
            writer.check_backup(victim, tmp_path / "backup", target)
            cluster.wait_until_replicated(other)
            cluster.kill(cluster.primary_of_most_shards())
            writer.check_backup(next(iter(cluster.servers)), tmp_path / "backup", target)


@pytest.mark.long
@pytest.mark.parametrize("advertise", ["node", "off"])
def test_nodes_are_found_however_they_are_advertised_and_a_minority_is_not_backed_up(advertise, tmp_path):
    def has_no_lease():
        with connect(first) as client:
            return client.info("cluster")["cluster_shards_led"] == 0

    with Cluster(tmp_path, advertise=advertise, lanes=1) as cluster:
        cluster.start_all()
        first, *others = cluster.ports
        with connect(first) as client:
            client.mset(NUMBERED)
        assert back_up(first, tmp_path / "a").startswith(f"{len(NUMBERED)} keys")
        cluster.kill(*others)
        until(has_no_lease)
        fail("1024 of 1024 shards", "backup", "--from", url(first), "--to", tmp_path / "b", "--timeout", 1)
        assert not (tmp_path / "b").exists()


@pytest.mark.long
def test_both_commands_say_what_they_are_waiting_for(source, tmp_path):
    with mock_server([None]) as port, started("backup", "--from", url(port), "--to", tmp_path) as process:
        assert process.stderr.readline().endswith(f" s: waiting for a snapshot from 127.0.0.1:{port}\n")
    with (
        Proxy([("127.0.0.1", source.port)]) as proxy,
        proxy.stalled(),
        started("import", "--from", SAMPLE, "--to", url(proxy.port)) as process,
    ):
        assert process.stderr.readline().endswith(f"a reply from redis://127.0.0.1:{proxy.port}\n")


@pytest.mark.long
@pytest.mark.parametrize("program", PEERS)
def test_a_peer_is_backed_up_unless_it_is_part_of_a_cluster(program, target, tmp_path):
    with running_peer(program, tmp_path) as port, connect(port, None) as client:
        client.mset(NUMBERED)
        succeed("backup", "--from", f"redis://127.0.0.1:{port}", "--to", tmp_path / "a")
    restore(tmp_path / "a", target.port)
    assert strings(target.client) == NUMBERED
    with running_peer(program, tmp_path, "--cluster-enabled", "yes") as port:
        fail(
            "only a part of its keys", "backup", "--from", f"redis://127.0.0.1:{port}", "--to", tmp_path / "b"
        )
