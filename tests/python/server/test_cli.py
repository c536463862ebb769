"""Tests `ringlane cli`, mostly by comparing it with the redis-cli that lies beside the tests' redis-server."""

import contextlib
import os
import pathlib
import pty
import shlex
import shutil
import subprocess

import pytest
import redis

from support.certificates import Authority
from support.cluster import free_port, until
from support.server import BINARY, PATIENCE_SECONDS, Server

REDIS_SERVER = shutil.which("redis-server")
REFERENCE = REDIS_SERVER and pathlib.Path(REDIS_SERVER).resolve().with_name("redis-cli")
needs_reference = pytest.mark.skipif(not REFERENCE, reason="redis-server is not installed")

LINES = rb"""
set text "a \"b\"\x00\xff\a\b\t\r\n\\ it's \xc3\xa9"
get text
  GET   'no such \'key'
set "unclosed
set "a"b c
3 incr counter
rpush list 1 2 3 4 5 6 7 8 9 10 11 ""
lrange list 0 -1
lrange absent 0 -1
mget text absent
hset hash field value
hgetall hash
hgetall absent
sadd set member
smembers set
smembers absent
zadd scores 1.5 a 1e21 b -inf c
zrange scores 0 -1 withscores
xadd stream 1-1 a b
xadd stream 1-2 c d
xread streams stream 0
eval "return {1, {2, {}, {3, 'x'}}, redis.error_reply('ERR inner'), 4, 5, 6, 7, 8, 9, {1, 2}}" 0
eval "redis.setresp(3); return {true, false, {map={a={map={b={1, 2}}}}}, {map={a={1}}}}" 0
incr text
multi
get counter
exec
select 3
get counter
unsubscribe a b
blpop absent 0.01
info nothing
memory doctor extra
quit
set after quit
"""


def environment(**variables):
    return {name: text for name, text in os.environ.items() if not name.startswith("RINGLANE_")} | variables


def run(program, port, *words, text=b"", **variables):
    done = subprocess.run(
        [*program, "-p", str(port), *words] if port else [*program, *words],
        input=text,
        capture_output=True,
        env=environment(**variables),
        timeout=PATIENCE_SECONDS,
    )
    return done.returncode, done.stdout, done.stderr


def cli(port, *words, **options):
    return run([BINARY, "cli"], port, *words, **options)


@pytest.fixture(scope="module")
def server():
    with Server() as server:
        yield server


def compare(server, *words, password=None, port=None, **options):
    outcomes = []
    for program in ([BINARY, "cli"], [REFERENCE]):
        with redis.Redis(port=server.port, password=password) as client:
            client.flushall()
        outcomes.append(run(program, port or server.port, *words, **options))
    assert outcomes[0] == outcomes[1]
    return outcomes[0][1]


@needs_reference
@pytest.mark.parametrize("options", ["", "--no-raw", "-3", "-3 --no-raw", "--no-raw --raw -e -n 2"])
def test_lines_are_answered_as_by_redis_cli(server, options):
    assert b"QUEUED" in compare(server, *options.split(), text=LINES)


@needs_reference
@pytest.mark.parametrize(
    "line",
    [
        "ping",
        "-h localhost -t 5 -2 ping",
        "incrby number -5",
        "--no-raw rpush list -h --help -- --raw -p 1",
        "echo --",
        "echo -h",
        "echo ''",
        "--no-raw echo '\udcff \"a\"'",
        "-x --no-raw echo",
        "nonsense",
        "-e nonsense",
        "-e ping",
        "-a word ping",
        "--no-auth-warning -a -word ping",
        "--no-raw info nothing",
        "subscribe",
        "blpop absent 0.01",
    ],
)
def test_one_command_is_answered_as_by_redis_cli(server, line):
    compare(server, *shlex.split(line), text=b"from\n\xff input\n")


@needs_reference
def test_logins_are_those_of_redis_cli():
    with Server(requirepass="word", user="app on >own ~* +@all") as server:
        url = f"redis://app:own@127.0.0.1:{server.port}/2"
        for line, variables, expected in [
            ("ping", {}, b"NOAUTH"),
            ("-e ping", {}, b""),
            ("-a wrong ping", {}, b"NOAUTH"),
            ("-a word ping", {}, b"PONG"),
            ("ping", {"REDISCLI_AUTH": "word"}, b"PONG"),
            ("--user app --pass own acl whoami", {}, b"app"),
        ]:
            assert compare(server, *line.split(), password="word", **variables).startswith(expected)
        assert cli(None, "-u", f"redis://word@127.0.0.1:{server.port}", "ping")[1] == b"PONG\n"
        code, output, warning = cli(None, "-u", url, "client", "info")
        assert code == 0 and b" db=2 " in output and b" user=app " in output and b"Warning" in warning
        assert cli(server.port, "ping", VALKEYCLI_AUTH="word") == (0, b"PONG\n", b"")
        own = {"RINGLANE_REQUIREPASS": "word", "RINGLANE_PORT": str(server.port)}
        assert cli(None, "ping", **own)[1] == b"PONG\n"
        assert cli(None, "-h", "localhost", "ping", **own)[1].startswith(b"NOAUTH")


@needs_reference
def test_redirects_are_followed_as_by_redis_cli(server):
    lines = b"set a 1\nset b 2\nget a\nget b\n"
    assert b"MOVED" in compare(server, port=server.lane_ports[0], text=lines)
    assert b"Redirected" in compare(server, "-c", port=server.lane_ports[0], text=lines)
    assert compare(server, "-c", "set", "a", "1", port=server.lane_ports[0]) == b"OK\n"


def test_no_command_runs_without_its_server_or_database(server):
    port = free_port()
    for words in (["ping"], []):
        code, output, error = cli(port, *words, text=b"ping\n")
        assert (code, output) == (1, b"") and f"{port}: Connection refused".encode() in error
    code, output, error = cli(server.port, "-n", "99", "flushdb")
    assert (code, output) == (1, b"") and b"SELECT 99 failed" in error
    for words in (["--scan"], ["-t", "nan", "ping"], ["-n", "x", "ping"]):
        assert cli(server.port, *words)[:2] == (1, b"")


def test_sockets_and_tls(tmp_path, identity):
    with Server(tls=identity, unixsocket=tmp_path / "socket") as server:
        assert cli(server.tls_port, *identity.cli_arguments(), "ping") == (0, b"PONG\n", b"")
        assert cli(None, "-s", tmp_path / "socket", "ping") == (0, b"PONG\n", b"")
        assert cli(None, "-s", tmp_path / "socket", "shutdown") == (0, b"", b"")
        server.process.wait(PATIENCE_SECONDS)


def test_on_loopback_a_certificate_needs_only_the_right_authority(authority, tmp_path):
    identity = authority.issue(hosts=["redis"])
    with Server(tls=identity) as server:
        assert cli(server.tls_port, *identity.cli_arguments(), "ping") == (0, b"PONG\n", b"")
        assert cli(server.tls_port, *identity.cli_arguments(), "--sni", "other", "ping")[0] == 1
        assert cli(server.tls_port, *Authority(tmp_path).issue().cli_arguments(), "ping")[0] == 1


@pytest.mark.parametrize("name", ["redis-cli", "valkey-cli"])
def test_the_program_answers_to_the_names_of_the_clients(server, tmp_path, name):
    (tmp_path / name).symlink_to(BINARY)
    for program in ([tmp_path / name], [BINARY, name], [BINARY, "ringlane", "cli"]):
        assert run(program, server.port, "echo", "ringlane") == (0, b"ringlane\n", b"")
        assert run(program, None, "-v")[1].startswith(b"ringlane")


@contextlib.contextmanager
def running(server, *words, **options):
    command = [BINARY, "cli", "-p", str(server.port), *words]
    with subprocess.Popen(command, env=environment(), stdout=subprocess.PIPE, **options) as process:
        try:
            yield process
        finally:
            process.kill()


def read_until(process, end):
    output = b""
    while not output.endswith(end):
        byte = process.stdout.read(1)
        assert byte, output
        output += byte
    return output


@pytest.mark.parametrize("protocol", ["-2", "-3"])
def test_subscribe_and_monitor_keep_printing(server, protocol):
    with redis.Redis(port=server.port) as client:
        with running(server, protocol, "subscribe", "a", "b") as process:
            assert read_until(process, b"2\n") == b"subscribe\na\n1\nsubscribe\nb\n2\n"
            for message in ("one", "two"):
                client.publish("b", message)
                assert read_until(process, f"{message}\n".encode()) == f"message\nb\n{message}\n".encode()
        with running(server, protocol, "monitor") as process:
            read_until(process, b"OK\n")
            client.get("watched")
            read_until(process, b'"watched"\n')


def test_the_timeout_does_not_end_a_blocking_command(server):
    assert cli(server.port, "-t", "1", "--no-raw", "blpop", "absent", "1.5") == (0, b"(nil)\n", b"")


def test_a_terminal_has_a_prompt_and_gets_a_new_connection(server):
    keyboard, terminal = pty.openpty()
    address = f"127.0.0.1:{server.port}"
    with running(server, stdin=terminal) as process, redis.Redis(port=server.port) as client:

        def enter(line):
            os.write(keyboard, f"{line}\n".encode())
            return read_until(process, b"> ").decode()

        assert read_until(process, b"> ").decode() == f"{address}> "
        assert enter("select 4") == f"OK\n{address}[4]> "
        assert enter("multi") == f"OK\n{address}[4](TX)> "
        client.client_kill_filter(_type="normal", skipme=True)
        until(lambda: len(client.client_list()) == 1)
        assert enter("ping") == "not connected> "
        assert " db=4 " in enter("client info")
        os.write(keyboard, b"\x04")
        assert process.wait(PATIENCE_SECONDS) == 0
    os.close(keyboard)
    os.close(terminal)
