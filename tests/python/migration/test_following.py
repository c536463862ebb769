"""Tests what can happen while a Redis or Valkey is followed: failovers, stalls, unsupported keys and errors of the target."""

import contextlib
import os
import shutil
import signal
import socket
import threading

import pytest
import redis

from support.cluster import until
from support.importing import (
    AT_ONCE,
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
from support.peers import PEERS
from support.samples import content
from support.server import PATIENCE_SECONDS, Server

pytestmark = pytest.mark.skipif(not shutil.which("redis-server"), reason="redis-server is not installed")


@contextlib.contextmanager
def ringlane(*arguments, **settings):
    with Server(*arguments, **settings) as server, redis.Redis(port=server.port) as client:
        yield server, client


@contextlib.contextmanager
def listening(serve):
    """Yields a port at which `serve` gets each connection, on a thread of its own."""

    def run(link):
        with link, contextlib.suppress(OSError):
            serve(link)

    def accept():
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=run, args=[listener.accept()[0]], daemon=True).start()

    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=accept, daemon=True).start()
        try:
            yield listener.getsockname()[1]
        finally:
            listener.shutdown(socket.SHUT_RDWR)


def check_failover_and_shutdown(tmp_path_factory, program, tuning):
    first, second = (tmp_path_factory.mktemp("peer") for _ in range(2))
    # Only a source that waits for the import ever reaches this timeout.
    options = ("--shutdown-timeout", str(2 * PATIENCE_SECONDS), *tuning)
    with (
        source(first, *options, program=program) as old,
        source(second, program=program) as new,
        ringlane() as (_, target),
    ):
        # FAILOVER tries the replicas in the order in which they have connected.
        target.replicaof("127.0.0.1", port_of(old))
        until(lambda: old.info("replication")["connected_slaves"] == 1)
        new.replicaof("127.0.0.1", port_of(old))
        until(lambda: is_linked(target) and is_linked(new))
        catch_up(old, replicas=2)
        until(lambda: old.info("replication")["slave1"]["offset"] == old.info()["master_repl_offset"])
        old.execute_command("FAILOVER")
        until(lambda: old.info("replication")["master_failover_state"] == "no-failover")
        assert (old.info()["master_port"], new.info()["role"]) == (port_of(new), "master")
        new.set("after", 1)
        until(lambda: target.get("after") == b"1")

        old.replicaof("NO", "ONE")
        catch_up(old)
        # A snapshot that cannot be written makes the shutdown fail once the source has stopped waiting.
        (first / "dump.rdb").unlink(missing_ok=True)
        (first / "dump.rdb").mkdir()
        with (
            redis.Redis(port=port_of(old), socket_timeout=PATIENCE_SECONDS) as patient,
            pytest.raises(redis.ResponseError, match="Errors trying to SHUTDOWN"),
        ):
            patient.execute_command("SHUTDOWN", "SAVE")


@NO_VALKEY
def test_a_failover_passes_over_the_import_and_a_shutdown_does_not_wait_for_it(tmp_path_factory):
    check_failover_and_shutdown(tmp_path_factory, "valkey-server", AT_ONCE)


@pytest.mark.long
@pytest.mark.parametrize("program", PEERS)
def test_failover_and_shutdown_with_the_default_delay(tmp_path_factory, program):
    check_failover_and_shutdown(tmp_path_factory, program, ())


def scripted(last_words, sends_newlines=False, offset=0):
    """A source that answers all questions, but sends nothing after these words in reply to PSYNC."""

    info = b"cluster_enabled:0\r\nmaster_repl_offset:%d" % offset

    def serve(link):
        while b"PSYNC" not in (request := link.recv(1000)):
            if not request:
                return
            link.sendall(b"$%d\r\n%s\r\n" % (len(info), info) if b"INFO" in request else b"+OK\r\n")
        link.sendall(last_words)
        while not threading.Event().wait(0.5):
            link.sendall(b"\n" * sends_newlines)

    return serve


def test_an_import_without_progress_says_why(tmp_path_factory):
    """All cases run at once, so that their waits overlap."""
    with contextlib.ExitStack() as stack:

        def peer(*options):
            return stack.enter_context(source(tmp_path_factory.mktemp("source"), *options))

        def follow(port):
            server, target = stack.enter_context(ringlane(lanes=1))
            target.replicaof("127.0.0.1", port)
            other = stack.enter_context(Server(lanes=1))
            return server, target, stack.enter_context(Import(url(port), url(other.port)))

        frozen, idle = peer(*AT_ONCE), peer("--repl-ping-replica-period", "3600", *AT_ONCE)
        (*_, thawed), (quiet_server, *_, quiet) = linked = [follow(port_of(it)) for it in (frozen, idle)]
        for _, target, process in linked:
            process.wait_for("in step")
            until(lambda target=target: is_linked(target))
        pid = frozen.info("server")["process_id"]
        os.kill(pid, signal.SIGSTOP)
        cases = {"does not answer a new connection": linked[0]}
        cases["has not begun its copy"] = follow(port_of(peer("--repl-diskless-sync-delay", "3600")))
        for words, serve in [
            ("still writing its copy", scripted(b"+FULLRESYNC id 0\r\n", sends_newlines=True)),
            ("does not arrive", scripted(b"+FULLRESYNC id 0\r\n$100\r\nREDIS0010")),
            ("LOADING", scripted(b"-LOADING Redis is loading the dataset in memory\r\n")),
        ]:
            cases[words] = follow(stack.enter_context(listening(serve)))
        empty_copy = b"+FULLRESYNC id 0\r\n$18\r\nREDIS0010\xff" + bytes(8)
        behind = follow(stack.enter_context(listening(scripted(empty_copy, offset=500))))
        cases["what it has to send"] = behind
        mute_server, mute = stack.enter_context(ringlane(lanes=1, masterauth="secret"))
        mute.replicaof(*stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname())

        for words, (server, target, process) in cases.items():
            process.wait_for(words)
            until(lambda words=words, target=target: words in import_error(target))
            assert words in server.logged()
        behind[2].wait_for("500 bytes behind")
        until(lambda: "logging in" in import_error(mute))
        assert "logging in" in mute_server.logged()
        os.kill(pid, signal.SIGCONT)
        catch_up(frozen, replicas=2)
        assert "continues" in thawed.printed()
        assert import_error(linked[0][1]) == ""
        assert "no progress" not in quiet.printed() + quiet_server.logged()


@pytest.mark.long
def test_replicaof_says_that_its_own_server_does_not_answer(tmp_path):
    with source(tmp_path) as client, ringlane() as (server, target):
        target.replicaof("127.0.0.1", port_of(client))
        until(lambda: is_linked(target))
        target.execute_command("CLIENT", "PAUSE", PATIENCE_SECONDS * 1000, "WRITE")
        client.set("key", 1)
        until(lambda: "has not answered the import" in import_error(target))
        assert "has not answered the import" in server.logged()
        target.client_unpause()
        catch_up(client)
        assert (target.get("key"), import_error(target)) == (b"1", "")


def run(client, *commands):
    for command in commands:
        client.execute_command(*command.split())


def supported(client):
    """The contents of a database that has only strings and unsupported keys."""
    return {key: client.get(key) for key in client.keys() if client.type(key) == b"string"}


def change_unsupported_keys(client):
    """Overwrites strings with unsupported keys and the reverse. It needs the keys `array` and `vectors`."""
    run(client, "MSET a 1 b 2 c 3 d 4 e 5 kept 6", "ARSET new 0 x", "VADD vectors VALUES 2 3 4 second")
    run(client, "RENAME new a", "COPY array b REPLACE", "EXPIRE array 1000", "RENAMENX b renamed")
    client.restore("c", 0, client.dump("vectors"), replace=True)
    client.restore("e", 0, client.dump("array"), replace=True)
    run(client, "SET e text XX", "COPY array f", "MSETEX 1 f text XX", "MOVE renamed 1")
    run(client, "SET there 1", "MOVE there 1", "COPY array there DB 1 REPLACE", "SET there 2")
    pipe = client.pipeline()
    run(pipe, "ARSET brief 0 x", "INCR kept", "RENAME brief d", "RENAME kept moved", "COPY moved a REPLACE")
    pipe.execute()
    assert supported(client) == {b"a": b"7", b"e": b"text", b"f": b"text", b"moved": b"7", b"there": b"2"}


@TUNED_AND_DEFAULT
def test_unsupported_keys_are_skipped_and_leave_no_wrong_value(tmp_path, tuning):
    with (
        source(tmp_path, "--appendonly", "yes", "--appendfsync", "always", *tuning) as client,
        ringlane() as (server, target),
        ringlane() as (replica_server, replica),
    ):
        run(client, "ARSET array 0 x", "VADD vectors VALUES 2 1 2 first", "SET a 0")
        addresses = url(port_of(client)), url(server.port)
        replica.replicaof("127.0.0.1", port_of(client))
        with Import(*addresses) as process:
            process.finish("add --skip-unsupported")
        until(lambda: "set skip-unsupported to yes" in import_error(replica))
        assert replica.get("a") == b"0"

        replica.config_set("skip-unsupported", "yes")
        with following(*addresses, "--flush", "--skip-unsupported") as process:
            until(lambda: is_linked(replica))
            assert replica.info("replication")["import_skipped_keys"] == 2
            change_unsupported_keys(client)
            catch_up(client, replicas=2)
            process.send_signal(signal.SIGINT)
            process.wait_for("6 keys of types that Ringlane lacks and 5 commands for them were skipped")
        assert replica.info("replication")["import_skipped_keys"] == 6
        assert "were skipped" in replica_server.logged()
        for copy in (target, replica):
            assert (content(copy), list(copy.info("keyspace"))) == (supported(client), ["db0"])

        replica.config_set("skip-unsupported", "no")
        run(client, "ARSET array 1 y")
        until(lambda: "`ARSET array` is for a type that Ringlane lacks; set" in import_error(replica))

        client.save()
        for name in ("dump.rdb", "appendonlydir"):
            done = run_import(tmp_path / name, server, "--flush")
            assert (done.returncode, "add --skip-unsupported" in done.stderr) == (1, True), done
            done = run_import(tmp_path / name, server, "--flush", "--skip-unsupported")
            assert (done.returncode, "were skipped" in done.stdout) == (0, True), done
            assert content(target) == supported(client)


def test_the_commands_of_modules_are_skipped(tmp_path):
    commands = ["SET a 1", "SET index 2", "FT.CREATE index ON JSON", "JSON.SET doc $ 1", "RENAME doc a"]
    (tmp_path / "log.aof").write_bytes(encoded(*commands))
    with ringlane() as (server, target):
        done = run_import(tmp_path / "log.aof", server, "--skip-unsupported")
        assert "1 keys of types that Ringlane lacks and 2 commands" in done.stdout, done
        assert content(target) == {b"index": b"2"}


def failing(port, errors):
    """A proxy that replaces the reply 1000001, which an INCR gets, with each of the errors in turn."""

    def serve(link):
        def forward():
            with contextlib.suppress(OSError):
                while request := link.recv(1 << 16):
                    server.sendall(request)
                server.shutdown(socket.SHUT_WR)

        with socket.create_connection(("127.0.0.1", port)) as server:
            threading.Thread(target=forward, daemon=True).start()
            for line in server.makefile("rb"):
                link.sendall(errors.pop(0) if errors and line == b":1000001\r\n" else line)

    return serve


def test_a_passing_error_of_the_target_leads_to_a_new_copy(tmp_path):
    errors = [b"-UNKNOWN It may have run.\r\n", b"-CLUSTERDOWN Not served.\r\n"]
    with (
        source(tmp_path, *AT_ONCE) as client,
        ringlane() as (server, target),
        listening(failing(server.port, errors)) as port,
        following(url(port_of(client)), url(port)) as process,
    ):
        for copies, is_transaction in [(2, False), (3, True)]:
            pipe = client.pipeline(transaction=is_transaction)
            pipe.set("count", 1_000_000).incr("count").rpush("list", "once").execute()
            process.wait_for("in step with the source", times=copies)
            catch_up(client)
            assert_same(target, client)
        assert not errors


@pytest.mark.long
def test_a_target_that_confirms_no_copy_ends_the_import(tmp_path):
    def refuse_writes(link):
        while request := link.recv(1 << 16):
            if b"CLUSTER" in request or b"INFO" in request:
                link.sendall(b"$0\r\n\r\n")
            else:
                link.sendall(b"-TRYAGAIN Later.\r\n" if b"FLUSHALL" in request else b":0\r\n")

    with (
        source(tmp_path, *AT_ONCE) as client,
        listening(refuse_writes) as port,
        Import(url(port_of(client)), url(port), "--flush") as process,
    ):
        process.finish("failed: the target refused `FLUSHALL ASYNC`: TRYAGAIN")
        assert client.info("stats")["sync_full"] == 5


@pytest.mark.long
def test_follow_outlasts_a_node_of_the_target(tmp_path):
    with source(tmp_path) as client, Cluster(tmp_path, layout="spread") as cluster:
        cluster.start_all()

        def count():
            pipe = client.pipeline(transaction=False)
            for number in range(500):
                pipe.incr(f"count:{number}")
            pipe.execute()

        with following(url(port_of(client)), url(cluster.ports[0], PASSWORD)) as process:
            # Commands for a frozen node get UNKNOWN only if their link is open, and links open on demand.
            count()
            with connect(cluster.ports[0]) as target:
                until(lambda: target.dbsize() == 500)
            cluster.servers[cluster.ports[2]].process.send_signal(signal.SIGSTOP)
            count()
            process.wait_for("gets a new full copy")
            cluster.kill(cluster.ports[2])
            process.wait_for("in step with the source", times=2)
            count()
        with connect(cluster.ports[0]) as target:
            assert_same(target, client)


@NO_VALKEY
def test_valkey_loads_the_snapshot_of_keys_that_came_from_valkey(tmp_path_factory):
    directories = [tmp_path_factory.mktemp("data") for _ in range(3)]
    with (
        source(directories[0], *AT_ONCE, program="valkey-server") as client,
        ringlane(dir=directories[1]) as (_, replica),
        ringlane(dir=directories[2]) as (server, target),
    ):
        run(client, "HSET hash field value", "HEXPIRE hash 1000 FIELDS 1 field")
        replica.replicaof("127.0.0.1", port_of(client))
        with following(url(port_of(client)), url(server.port)):
            until(lambda: is_linked(replica))
        replica.replicaof("NO", "ONE")
        for copy, directory in zip((replica, target), directories[1:], strict=True):
            assert copy.config_get("rdb-flavour") == {"rdb-flavour": "auto"}
            copy.save()
            with source(directory, program="valkey-server") as loaded:
                assert loaded.hpexpiretime("hash", "field") == client.hpexpiretime("hash", "field")


@pytest.mark.parametrize(("name", "separator"), [("redis.conf", " "), ("ringlane.toml", " = ")])
def test_import_mode_is_not_saved_and_a_file_that_has_it_gets_a_warning(tmp_path, name, separator):
    path = tmp_path / name
    path.write_text(f'import-mode{separator}"yes"\n')
    with ringlane(path) as (server, target):
        assert "import-mode is on in this server's configuration" in server.logged()
        target.config_set("import-flavour", "valkey")
        target.config_rewrite()
        assert import_mode(target) == "yes"
    with ringlane(path) as (server, target):
        assert target.config_get("import-*") == {"import-mode": "no", "import-flavour": "none"}
        assert "import-mode" not in server.logged()


@pytest.mark.long
def test_the_log_says_that_a_killed_import_has_left_import_mode_on(tmp_path):
    warning = "import-mode is still on"
    with (
        source(tmp_path) as client,
        Server() as followed,
        Server() as abandoned,
        following(url(port_of(client)), url(followed.port)),
    ):
        with Import(url(port_of(client)), url(abandoned.port)) as killed:
            killed.wait_for("in step")
        until(lambda: warning in abandoned.logged())
        assert warning not in followed.logged()


@pytest.mark.long
def test_a_cluster_node_warns_of_import_mode_too(tmp_path):
    with Cluster(tmp_path, import_mode="yes") as cluster:
        for port in cluster.ports:
            cluster.start(port)
        assert cluster.logs().count("import-mode is on in this server's configuration") == 3
