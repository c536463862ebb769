"""Tests the setting `defaults`, the check of the data directory, and what a server in a container says at its start."""

import contextlib
import json
import os
import pathlib
import shutil
import socket
import subprocess
import tempfile

import pytest
import redis

from support.cluster import free_port
from support.doctor import ringlane
from support.namespace import Namespace
from support.server import BINARY, PATIENCE_SECONDS, Server

SAVE_POINTS = "3600 1 300 100 60 10000"
EVERYWHERE, LOOPBACK = "0.0.0.0 -::", "127.0.0.1 -::1"
USER = os.geteuid() or 65534
# An address for documentation, which the fixture `other_host` gives to its own interface.
OUTSIDE = "192.0.2.1"


def config(server, *names, **login):
    with redis.Redis(port=server.port, decode_responses=True, **login) as client:
        return [client.config_get(name)[name] for name in names]


def messages(server, level="WARN"):
    records = (json.loads(line) for line in server.logged().splitlines())
    return [it["message"] for it in records if it["level"] == level]


def warnings_about(text, server):
    return [it for it in messages(server) if text in it]


@pytest.fixture
def other_host():
    """A network of its own, in which a connection to OUTSIDE does not come from loopback."""
    with contextlib.closing(Namespace()) as namespace, namespace.entered():
        subprocess.run(["ip", "address", "add", OUTSIDE, "dev", "lo"], check=True)
        yield


@pytest.mark.parametrize(
    ("file", "arguments", "expected"),
    [
        ("", "", ["adaptive", "", LOOPBACK, "yes"]),
        ("", "--defaults redis", ["noeviction", SAVE_POINTS, LOOPBACK, "yes"]),
        ("", "--defaults redis-image", ["noeviction", SAVE_POINTS, EVERYWHERE, "no"]),
        ("", "--save 9 9 --defaults redis", ["noeviction", "9 9", LOOPBACK, "yes"]),
        ('save = ""\ndefaults = "redis"', "", ["noeviction", "", LOOPBACK, "yes"]),
        ("defaults redis", "--defaults ringlane", ["noeviction", "", EVERYWHERE, "yes"]),
        (
            "save 5 5\nsave 6 6\nprotected-mode yes\nbind 127.0.0.1\nmaxmemory-policy allkeys-lru",
            "--defaults redis-image",
            ["allkeys-lru", "5 5 6 6", "127.0.0.1", "yes"],
        ),
    ],
)
def test_the_defaults_lie_below_every_source(other_host, tmp_path, file, arguments, expected):
    (tmp_path / "settings").write_text(file)
    with Server(tmp_path / "settings", *arguments.split()) as server:
        assert config(server, "maxmemory-policy", "save", "bind", "protected-mode") == expected


def test_acknowledged_keys_outlast_a_full_cache_and_a_stop(tmp_path):
    options = {"dir": tmp_path, "maxmemory": "64mb", "environment": {"RINGLANE_DEFAULTS": "redis"}}
    with Server("redis-server", **options) as server, redis.Redis(port=server.port) as client:
        batch = client.pipeline(transaction=False)
        for number in range(1000):
            batch.set(number, "x" * 100_000)
        stored = batch.execute(raise_on_error=False).count(True)
        assert 0 < client.dbsize() == stored < 1000
        assert not warnings_about("defaults redis", server)
    with Server("redis-server", **options) as server, redis.Redis(port=server.port) as client:
        assert client.dbsize() == stored


@pytest.mark.parametrize("name", ["r.conf", "r.toml"])
@pytest.mark.parametrize("source", ["file", "variable"])
def test_a_rewrite_keeps_what_differs_from_the_selected_defaults(other_host, tmp_path, name, source):
    path, line = tmp_path / name, "defaults redis-image\n" if "conf" in name else 'defaults = "redis-image"\n'
    path.write_text(line if source == "file" else "")
    environment = {"RINGLANE_DEFAULTS": "redis-image"} if source == "variable" else {}
    names = ["save", "maxmemory-policy", "protected-mode", "bind"]
    for changes in ([], ["", "adaptive", "yes"], [SAVE_POINTS, "noeviction", "no"]):
        with Server(path, environment=environment) as server, redis.Redis(port=server.port) as client:
            for setting, value in zip(names, changes, strict=False):
                client.config_set(setting, value)
            client.config_rewrite()
            before = config(server, *names)
        text = path.read_text()
        assert text.count("defaults") == (source == "file")
        assert changes or not any(setting in text for setting in ("save", "protected-mode", "bind"))
        with Server(path, environment=environment) as server:
            assert config(server, *names) == before


def accepts(host, port):
    with (
        contextlib.suppress(ConnectionRefusedError),
        socket.create_connection((host, port), PATIENCE_SECONDS),
    ):
        return True
    return False


def test_the_defaults_of_the_image_open_only_the_main_port(other_host):
    with Server(defaults="redis-image") as server, redis.Redis(OUTSIDE, server.port) as client:
        assert client.ping()
        for port in (*server.lane_ports, server.http_port):
            assert accepts("127.0.0.1", port) and not accepts(OUTSIDE, port)
        with pytest.raises(redis.ResponseError, match="cluster support disabled"):
            client.execute_command("CLUSTER", "SLOTS")
        assert warnings_about("anyone who can reach", server)
    with (
        Server(defaults="redis-image", lane_port_base=7000, requirepass="word") as server,
        redis.Redis(OUTSIDE, server.port, password="word") as client,
    ):
        assert accepts(OUTSIDE, 7000) and len(client.execute_command("CLUSTER", "SLOTS")) == 2
        assert not warnings_about("anyone who can reach", server)


def test_lane_ports_stay_on_loopback_without_ipv6(other_host):
    subprocess.run(["ip", "-6", "address", "flush", "dev", "lo"], check=False)
    with Server(defaults="redis-image") as server:
        assert accepts("127.0.0.1", server.lane_ports[1])


@pytest.mark.parametrize(
    ("arguments", "file", "expected"),
    [
        ("", "", []),
        ("redis-server", "", ["evicts", "saved"]),
        ("valkey-server --appendonly yes", "", ["evicts"]),
        ("redis-server --maxmemory-policy allkeys-lru --save", "", []),
        ("redis-server --defaults ringlane", "", []),
        ("", "bind 127.0.0.1", ["saved"]),
    ],
)
def test_a_command_line_in_the_style_of_redis_logs_each_difference(tmp_path, arguments, file, expected):
    (tmp_path / "settings").write_text(file)
    with Server(*arguments.split(), config=tmp_path / "settings") as server:
        found = warnings_about("defaults redis", server)
    assert len(found) == len(expected) and all(map(str.__contains__, found, expected)), found


def test_the_program_is_a_server_under_the_name_of_redis(tmp_path):
    (tmp_path / "redis-server").symlink_to(BINARY)
    with Server(binary=tmp_path / "redis-server") as server:
        assert len(warnings_about("defaults redis", server)) == 2
    with Server("ringlane") as server:
        assert not warnings_about("defaults redis", server)
        log = "\n".join(messages(server, "INFO"))
        for text in ("maxmemory is 256mb", f"{server.url}/console", "nothing is saved"):
            assert text in log


def become_ordinary():
    if os.geteuid() == 0:
        os.setgroups([])
        os.setgid(USER)
        os.setuid(USER)


@pytest.fixture
def place():
    """A directory that any user can enter, with the program and a writable directory `data`."""
    with tempfile.TemporaryDirectory() as directory:
        path = pathlib.Path(directory)
        path.chmod(0o755)
        shutil.copy(BINARY, path / "ringlane")
        (path / "data").mkdir()
        (path / "data").chmod(0o777)
        yield path


def refusal(place, *arguments):
    done = subprocess.run(
        [place / "ringlane", "--port", str(free_port()), "--dir", "data", *arguments],
        cwd=place,
        preexec_fn=become_ordinary,
        capture_output=True,
        text=True,
        timeout=PATIENCE_SECONDS,
    )
    assert (done.returncode, done.stdout) == (1, ""), done
    return done.stderr.splitlines()[-1]


def names_the_remedy(message, place):
    return all(it in message for it in (f"user id {USER} ", "chown", f" {place}/data", "change `dir`"))


@pytest.mark.parametrize(
    "arguments",
    ["--defaults redis", "--defaults redis --save --appendonly yes", "--join 127.0.0.1"],
)
def test_an_unwritable_directory_stops_the_start(place, arguments):
    (place / "data").chmod(0o555)
    assert names_the_remedy(refusal(place, *arguments.split()), place)


@pytest.mark.parametrize("name", ["dump.rdb", "journal/", "journal/owner", "appendonlydir/"])
def test_files_of_another_user_stop_the_start(place, name):
    path = place / "data" / name
    path.parent.mkdir(exist_ok=True)
    path.parent.chmod(0o777)
    (path.mkdir if name.endswith("/") else path.touch)(0)
    message = refusal(place, "--defaults", "redis", "--appendonly", "yes")
    assert names_the_remedy(message, place) and f"{path}:" in message


def test_a_snapshot_that_cannot_be_loaded_stops_the_start(place):
    (place / "data/dump.rdb").write_bytes(b"REDIS0099")
    assert "dump.rdb" in refusal(place, "--defaults", "redis")


def test_a_journal_of_another_process_stops_the_start(tmp_path):
    with Server(dir=tmp_path, appendonly="yes"):
        done = ringlane("--port", 0, "--dir", tmp_path, "--appendonly", "yes", "--defaults", "redis")
    assert done.returncode == 1 and "another process uses the journal" in done.stderr


def test_a_missing_directory_stops_the_start(place):
    assert f"{place}/absent does not exist" in refusal(place, "--defaults", "redis", "--dir", "absent")


def test_other_servers_start_with_an_unwritable_directory(place):
    (place / "data").chmod(0o555)
    options = {"binary": place / "ringlane", "prepare": become_ordinary, "dir": place / "data"}
    with Server("redis-server", appendonly="yes", **options) as server:
        (warning,) = warnings_about("user id", server)
        assert names_the_remedy(warning, place) and "defaults redis" in warning
    with Server(defaults="redis", save="", **options) as server:
        assert not warnings_about("user id", server)


def container_findings(server, **variables):
    done = ringlane("doctor", "--json", "-p", server.port, **variables)
    return [it for it in json.loads(done.stdout)["findings"] if it["check"] == "container"]


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        ({}, {"RINGLANE_BIND", "RINGLANE_REQUIREPASS"}),
        ({"RINGLANE_REQUIREPASS": "word"}, {"RINGLANE_BIND"}),
        ({"RINGLANE_BIND": "*"}, {"RINGLANE_REQUIREPASS"}),
        ({"RINGLANE_BIND": "*", "RINGLANE_REQUIREPASS": "word"}, set()),
        ({"RINGLANE_DEFAULTS": "redis-image"}, set()),
    ],
)
def test_the_log_and_doctor_say_that_a_container_is_out_of_reach(other_host, settings, expected):
    with Server(environment=settings | {"container": "oci"}) as server:
        found = container_findings(server, container="oci", **settings)
        assert [f"{it['problem']} {it['remedy']}" for it in found] == warnings_about("outside", server)
        assert {word for it in found for word in it["remedy"].split() if "RINGLANE_" in word} == expected
        assert all(it["severity"] == "warning" for it in found)
        assert not container_findings(server, container="", **settings)
    with Server(environment=settings | {"container": ""}) as server:
        assert not warnings_about("outside", server)


def test_passwords_are_read_from_files(tmp_path):
    names = ["requirepass", "cluster-password", "primaryauth", "region-password"]
    variables = {"RINGLANE_REQUIREPASS": "", "REDIS_PASSWORD": "other"}
    for name in names:
        (tmp_path / name).write_bytes(f"of-{name}\r\n".encode())
        variables[f"RINGLANE_{name.upper().replace('-', '_')}_FILE"] = str(tmp_path / name)
    with Server(environment=variables) as server:
        assert config(server, *names, password="of-requirepass") == [f"of-{name}" for name in names]
        assert "of-" not in server.logged() and "REDIS_PASSWORD" not in server.logged()
        for words, expected in (
            (["ping"], "answers\n"),
            (["doctor"], "Checked 1 node"),
            (["top"], "longest turn"),
            (["cli", "ping"], "PONG"),
        ):
            assert expected in ringlane(words[0], "-p", server.port, *words[1:], **variables).stdout


@pytest.mark.parametrize(
    ("content", "variables", "expected"),
    [
        (None, {}, "No such file"),
        (b"\n", {}, "it is empty"),
        (b"secret\nmore\n", {}, "one line"),
        (b"secret\xff", {}, "UTF-8"),
        (b"secret" * 20_000, {}, "too large"),
        (b"secret", {"RINGLANE_REQUIREPASS": "secret"}, "both RINGLANE_REQUIREPASS and"),
    ],
    ids=["missing", "empty", "lines", "binary", "large", "both"],
)
def test_an_unusable_password_file_stops_the_start(tmp_path, content, variables, expected):
    if content is not None:
        (tmp_path / "word").write_bytes(content)
    done = ringlane("--port", 0, RINGLANE_REQUIREPASS_FILE=str(tmp_path / "word"), **variables)
    assert done.returncode == 1 and "secret" not in done.stderr
    assert expected in done.stderr and "RINGLANE_REQUIREPASS_FILE" in done.stderr


@pytest.mark.parametrize("name", ["REDIS_PASSWORD", "VALKEY_PASSWORD"])
def test_the_password_variable_of_another_image_gets_a_warning(name):
    with Server(environment={name: "secret"}) as server:
        (warning,) = warnings_about(name, server)
        assert "RINGLANE_REQUIREPASS" in warning and "secret" not in server.logged()
