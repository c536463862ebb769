"""Tests moving in from a real Redis or Valkey: from its files, with `ringlane import --follow`, and with REPLICAOF."""

import contextlib
import random
import shutil
import signal
import socket
import threading

import pytest
import redis

from support.cluster import free_port, until
from support.importing import (
    NO_VALKEY,
    TUNED_AND_DEFAULT,
    Import,
    assert_same,
    catch_up,
    encoded,
    following,
    import_error,
    import_mode,
    is_linked,
    port_of,
    run_import,
    source,
    url,
)
from support.nodes import PASSWORD, Cluster, connect
from support.peers import DEBIAN_CONFIGURATION, DEBIAN_REDIS, running_peer
from support.samples import content, fill
from support.server import PATIENCE_SECONDS, Server

pytestmark = pytest.mark.skipif(not shutil.which("redis-server"), reason="redis-server is not installed")

LIBRARY = "#!lua name=moved\nredis.register_function('answer', function() return 42 end)"
FAR = 4_000_000_000_000


def write_some(client, rng):
    """Gives keys and fields expiries that pass before the target learns that they were extended."""
    pipe = client.pipeline(transaction=rng.random() < 0.5)
    for number in rng.sample(range(200), 10):
        pipe.incr(f"count:{number}").pexpire(f"count:{number}", 2).incr(f"count:{number}")
        pipe.pexpireat(f"count:{number}", FAR).set(f"brief:{number}", 1, px=rng.randint(1, 20))
        pipe.hincrby("fields", number).hpexpire("fields", 2, number).hpexpireat("fields", FAR, number)
        pipe.rpush("queue", number).ltrim("queue", -50, -1)
    pipe.execute()


@contextlib.contextmanager
def writing(client):
    stop, rng = threading.Event(), random.Random(1)

    def write():
        while not stop.wait(0.002):
            write_some(client, rng)

    write_some(client, rng)
    thread = threading.Thread(target=write)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()
    write_some(client, rng)
    until(lambda: not client.keys("brief:*"))


@pytest.fixture
def server(tmp_path_factory):
    with Server(dir=tmp_path_factory.mktemp("target")) as server:
        yield server


@pytest.fixture
def target(server):
    with redis.Redis(port=server.port) as client:
        yield client


@pytest.mark.parametrize(
    ("program", "preamble"), [("redis-server", "yes"), pytest.param("valkey-server", "no", marks=NO_VALKEY)]
)
def test_files_are_imported(tmp_path, server, target, program, preamble):
    options = ("--appendonly", "yes", "--aof-use-rdb-preamble", preamble, "--aof-timestamp-enabled", "yes")
    with source(tmp_path, *options, program=program) as client:
        fill(client)
        client.function_load(LIBRARY)
        with writing(client):
            client.bgrewriteaof()
            until(lambda: not client.info("persistence")["aof_rewrite_in_progress"])
        client.config_set("appendonly", "no")
        client.save()
        log = tmp_path / "appendonlydir"
        parts = [max(log.glob("*.base.*")), max(log.glob("*.incr.*"))]
        (tmp_path / "joined").write_bytes(b"".join(part.read_bytes() for part in parts))
        for name in ("dump.rdb", "appendonlydir", "joined"):
            done = run_import(tmp_path / name, server, "--flush")
            assert done.returncode == 0, done
            assert_same(target, client)
            assert (target.fcall("answer", 0), import_mode(target)) == (42, "no")
        assert "add --flush" in run_import(log, server).stderr
        target.delete("list:3")
        done = run_import(tmp_path / "dump.rdb", server, "--match", "list:*", "--keep-existing")
        assert done.stdout == "1 keys copied, 1 already existed and were kept\n", done


def test_a_server_starts_on_a_log_whose_expiries_have_passed(tmp_path):
    commands = ["SET kept 1 PXAT 5", "SET gone 1 PXAT 5", *["INCR kept"] * 20_000, "PERSIST kept"]
    (tmp_path / "appendonly.aof").write_bytes(encoded(*commands))
    with Server(dir=tmp_path, appendonly="yes") as server, redis.Redis(port=server.port) as target:
        assert content(target) == {b"kept": b"20001"}
        until(lambda: target.dbsize() == 1)


def test_only_the_tail_of_a_log_may_be_incomplete(tmp_path, server, target):
    whole, log = encoded("SET a 1"), tmp_path / "first.aof"
    for tail, code, words in [
        (b"nonsense", 1, f"at offset {len(whole)}"),
        (encoded("MULTI", "SET b 1", "LPUSH a 1", "EXEC"), 1, "refused `LPUSH a`: WRONGTYPE"),
        (encoded("SELECT 99", "SET b 1"), 1, "refused `SELECT 99`"),
        (encoded("SET b 1")[:-3], 0, "left out"),
        (encoded("MULTI", "SET b 1"), 0, "left out"),
    ]:
        log.write_bytes(whole + tail)
        done = run_import(log, server, "--flush")
        assert (done.returncode, words in done.stdout + done.stderr) == (code, True), done
        assert code or target.keys() == [b"a"]
        assert (log.read_bytes(), import_mode(target)) == (whole + tail, "no")
    (tmp_path / "log.manifest").write_text("file first.aof seq 1 type b\nfile second.aof seq 1 type i\n")
    assert "second.aof: No such file" in run_import(tmp_path, server, "--flush").stderr
    assert target.keys() == [b"a"]
    (tmp_path / "second.aof").write_bytes(whole)
    assert "not the last file" in run_import(tmp_path, server, "--flush").stderr


def test_a_file_of_ringlane_keeps_tags_sliding_expiry_and_classes(tmp_path, server, target):
    with Server(dir=tmp_path) as first, redis.Redis(port=first.port) as client:
        client.execute_command("CLASS", "SET", "carts", "cart:", "ttl", "1h", "jitter", "50%")
        client.set("cart:ada", 1)
        client.execute_command(
            "RESTORE", "page", 900_000, client.dump("cart:ada"), "SLIDING", 600_000, "TAGS", 1, "red"
        )
        client.save()
        assert run_import(tmp_path / "dump.rdb", server).stdout == "2 keys copied\n"
        assert target.execute_command("CLASS", "LIST") == client.execute_command("CLASS", "LIST")
        assert target.pexpiretime("cart:ada") == pytest.approx(client.pexpiretime("cart:ada"), abs=100)
    with redis.Redis(port=server.port, protocol=3) as client:
        meta = client.execute_command("META", "page")
    assert (meta[b"tags"], meta[b"sliding"]) == ([b"red"], 600_000)


def test_due_keys_survive_transactions_and_long_commands_in_import_mode(server, target):
    target.config_set("import-mode", "yes")
    keys = [f"key:{number}" for number in range(8)]
    with redis.Redis(port=server.port, single_connection_client=True) as importer:
        importer.execute_command("CLIENT", "IMPORT-SOURCE", "ON")
        for key in keys:
            importer.sadd(key, *(f"{key}:{at}" for at in range(3000)))
            importer.pexpireat(key, 5)
        for client, size in [(target, 0), (importer, 3000)]:
            assert client.sunionstore("all", keys) == size * 8
            assert client.eval("return redis.call('SCARD', KEYS[1])", 8, *keys) == size
        importer.persist(keys[0])
    target.config_set("import-mode", "no")
    until(lambda: target.dbsize() == 2)


@NO_VALKEY
@pytest.mark.skipif(not shutil.which(DEBIAN_REDIS), reason="Debian's Redis is not installed")
def test_sources_with_default_settings_are_followed_in_both_ways(tmp_path_factory):
    """All sources run at once, so that their delays overlap."""
    with contextlib.ExitStack() as stack:
        moves = []
        for program in (DEBIAN_REDIS, "redis-server", "valkey-server"):
            for configuration in (None, DEBIAN_CONFIGURATION):
                directory = tmp_path_factory.mktemp("source")
                port = stack.enter_context(running_peer(program, directory, configuration=configuration))
                ports = [port, *(stack.enter_context(Server(lanes=1)).port for _ in range(2))]
                client, replica, target = (stack.enter_context(redis.Redis(port=it)) for it in ports)
                assert list(client.config_get("repl-diskless-sync-delay").values()) == ["5"]
                fill(client, sizes=(3, 200))
                replica.replicaof("127.0.0.1", port)
                process = stack.enter_context(Import(url(port), url(ports[2])))
                moves.append((client, replica, target, process))
        for client, replica, target, process in moves:
            process.wait_for("in step")
            until(lambda replica=replica: is_linked(replica))
            client.pipeline().incr("integer").pexpireat("text", FAR).rename("list:3", "renamed").execute()
            client.function_load(LIBRARY)
            catch_up(client, replicas=2)
            replica.replicaof("NO", "ONE")
            process.finish()
            for copy in (replica, target):
                assert_same(copy, client)
                assert copy.fcall("answer", 0) == 42


@TUNED_AND_DEFAULT
@pytest.mark.parametrize(
    ("program", "diskless"), [("redis-server", "no"), pytest.param("valkey-server", "yes", marks=NO_VALKEY)]
)
def test_follow_resumes_after_a_broken_link(tmp_path, server, target, program, diskless, tuning):
    options = ("--repl-diskless-sync", diskless, "--enable-debug-command", "yes", *tuning)
    with source(tmp_path, *options, program=program) as client, contextlib.ExitStack() as stack:
        fill(client)
        with writing(client):
            # On a slow machine, the target may not come into step until the writes stop.
            process = stack.enter_context(Import(url(port_of(client)), url(server.port)))
            process.wait_for("receiving a full copy")
            catch_up(client)
        process.wait_for("in step")
        pipe = client.pipeline().client_kill_filter(_type="replica").delete("text").move("integer", 3)
        if diskless == "yes":
            pipe.execute_command("DEBUG", "CHANGE-REPL-ID")
        pipe.execute()
        with writing(client):
            client.function_load(LIBRARY)
        catch_up(client)
        process.finish()
        assert client.info("stats")["sync_full"] == (2 if diskless == "yes" else 1)
        assert_same(target, client)
        assert (target.fcall("answer", 0), import_mode(target)) == (42, "no")
        assert target.info("keyspace")["db3"]["keys"] == 1


@pytest.mark.long
@pytest.mark.parametrize("layout", ["spread", "single"])
def test_follow_fills_a_cluster(tmp_path, layout):
    with source(tmp_path) as client, Cluster(tmp_path, layout=layout) as cluster:
        cluster.start_all()
        addresses = url(port_of(client)), url(cluster.ports[1], PASSWORD)
        nodes = [connect(port) for port in cluster.ports]
        with following(*addresses) as process:
            assert [import_mode(node) for node in nodes] == ["yes"] * 3
            process.send_signal(signal.SIGSTOP)
            with writing(client):
                client.mset({"a": 1, "b": 2})
            process.send_signal(signal.SIGCONT)
            catch_up(client)
        assert [import_mode(node) for node in nodes] == ["no"] * 3
        assert_same(nodes[0], client)
        if layout == "spread":
            with following(*addresses, "--flush", failure="refused `RENAME a`: CROSSSLOT"):
                client.rename("a", "b")
            assert [import_mode(node) for node in nodes] == ["no"] * 3


@TUNED_AND_DEFAULT
def test_follow_reads_each_primary_of_a_redis_cluster(tmp_path, server, target, tuning):
    with contextlib.ExitStack() as stack:
        nodes = []
        for first in (0, 8192):
            bus = str(free_port())
            options = (
                "--cluster-enabled",
                "yes",
                "--cluster-port",
                bus,
                "--cluster-config-file",
                f"{first}.conf",
            )
            nodes.append(stack.enter_context(source(tmp_path, *options, *tuning)))
            nodes[-1].execute_command("CLUSTER", "ADDSLOTSRANGE", first, first + 8191)
        low, high = nodes
        low.execute_command("CLUSTER", "MEET", "127.0.0.1", port_of(high), bus)
        until(lambda: all(node.cluster("INFO")["cluster_state"] == "ok" for node in nodes))
        low.set("{b}old", 1)
        high.set("{a}old", 1)
        with following(url(port_of(low)), url(server.port), failure="'{b}new' has moved"):
            assert target.dbsize() == 2
            low.flushall()
            for node, key in [(low, "{b}new"), (high, "{a}new")]:
                node.function_load(LIBRARY)
                node.set(key, 1)
            until(lambda: set(target.keys()) == {b"{a}old", b"{a}new", b"{b}new"})
            slot, owner = (
                low.execute_command("CLUSTER", "KEYSLOT", "b"),
                low.execute_command("CLUSTER", "MYID"),
            )
            high.execute_command("CLUSTER", "SETSLOT", slot, "IMPORTING", owner)
            low.migrate("127.0.0.1", port_of(high), "{b}new", 0, PATIENCE_SECONDS * 1000)


@TUNED_AND_DEFAULT
def test_replicaof_replaces_the_keys_only_after_a_login(tmp_path, tuning):
    renames = ("--rename-command", "FLUSHALL", "", "--rename-command", "RESTORE", "secret")
    with (
        source(tmp_path, *tuning) as client,
        Server(*renames, dir=tmp_path, masteruser="mover", masterauth="wrong") as server,
        redis.Redis(port=server.port) as target,
    ):
        client.execute_command("ACL", "SETUSER", "mover", "on", ">right", "+psync", "+replconf")
        target.set("own", 1)
        target.replicaof("127.0.0.1", port_of(client))
        until(lambda: "WRONGPASS" in import_error(target))
        assert target.get("own") == b"1"
        with pytest.raises(redis.ReadOnlyError):
            target.set("own", 2)
        with writing(client):
            target.config_set("masterauth", "right")
            until(lambda: is_linked(target))
        catch_up(client)
        target.replicaof("NO", "ONE")
        assert_same(target, client)
        assert target.set("own", 3)


def test_replicaof_survives_a_source_that_cannot_be_followed(server, target):
    target.set("own", 1)
    target.replicaof("127.0.0.1", server.port)
    until(lambda: "the source is a Ringlane server" in import_error(target))
    # One source never replies, and the other hangs just before its copy.
    for replies in ([], [b"$0\r\n\r\n", b"+OK\r\n", b"+OK\r\n", b"+FULLRESYNC id 0\r\n\n$100\r\n"]):
        with socket.create_server(("127.0.0.1", 0)) as listener:
            listener.settimeout(PATIENCE_SECONDS)
            target.replicaof(*listener.getsockname())
            with listener.accept()[0] as link:
                for reply in replies:
                    link.recv(1000)
                    link.sendall(reply)
                target.replicaof("NO", "ONE")
    assert target.incr("own") == 2


def test_half_a_copy_does_not_replace_the_snapshot(instance):
    client = instance.start(save="3600 1")
    client.set("own", 1)
    client.save()
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(PATIENCE_SECONDS)
        client.replicaof(*listener.getsockname())
        with listener.accept()[0] as link:
            for reply in (b"$0\r\n\r\n", b"+OK\r\n", b"+OK\r\n", b"+FULLRESYNC id 0\r\n$100\r\nREDIS0010"):
                link.recv(1000)
                link.sendall(reply)
    until(lambda: client.dbsize() == 0)
    instance.stop()
    assert instance.start().get("own") == b"1"
