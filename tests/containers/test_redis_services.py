"""Tests typical Compose services for Redis and Valkey, in which only `image:` has been changed."""

from __future__ import annotations

import os
import pathlib
import shutil
import subprocess
from typing import Any

import pytest
import redis
import yaml

from engine import (
    PATIENCE_SECONDS,
    REDIS_IMAGE,
    Container,
    Project,
    attempt,
    connect,
    docker,
    has_console,
    run,
    until,
)

COMPOSE = Project("compose.yaml")


def write_project(service: dict[str, Any], **others: dict[str, Any]) -> None:
    services = {name: {"image": REDIS_IMAGE} | it for name, it in ({"redis": service} | others).items()}
    pathlib.Path("compose.yaml").write_text(yaml.safe_dump({"services": services, "volumes": {"data": {}}}))


def start(**service: object) -> Container:
    write_project(service)
    COMPOSE.up()
    return COMPOSE.container("redis")


def recreate() -> Container:
    COMPOSE("down")
    COMPOSE.up()
    return COMPOSE.container("redis")


def test_the_image_has_the_settings_of_the_official_one() -> None:
    container = start()
    config = container.inspect()["Config"]
    assert (config["Cmd"], config["User"], config["WorkingDir"]) == (["redis-server"], "", "/data")
    assert (list(config["ExposedPorts"]), list(config["Volumes"])) == (["6379/tcp"], ["/data"])
    assert "Healthcheck" not in config
    settings = container.client().config_get("save", "maxmemory-policy", "appendonly", "protected-mode")
    assert settings == {
        "save": "3600 1 300 100 60 10000",
        "maxmemory-policy": "noeviction",
        "appendonly": "no",
        "protected-mode": "no",
    }
    process = container.first_process()
    assert (process["Uid"], process["Gid"], process["NSpid"][-1]) == (["999"] * 4, ["999"] * 4, "1")
    assert (int(process["CapEff"][0], 16), process["Umask"]) == (0, ["0077"])
    assert "0" not in process["Groups"]


@pytest.mark.parametrize(
    ("command", "check"),
    [
        ("redis-server", ["CMD", "redis-cli", "ping"]),
        ("redis-server", ["CMD-SHELL", "redis-cli ping | grep PONG"]),
        ("redis-server", ["CMD", "redis-cli", "--raw", "incr", "ping"]),
        ("redis-server", "[ $$(redis-cli -h localhost -p 6379 ping) = 'PONG' ]"),
        ("valkey-server", ["CMD-SHELL", "valkey-cli ping || exit 1"]),
        (
            "--requirepass secret",
            ["CMD-SHELL", 'redis-cli --no-auth-warning -a "$$PASSWORD" ping | grep -q PONG'],
        ),
    ],
)
def test_a_dependent_service_starts_once_the_health_check_passes(command: str, check: object) -> None:
    password = {"REDISCLI_AUTH": "secret"} if "secret" in command else {}
    write_project(
        {
            "command": command,
            "environment": {"PASSWORD": "secret"},
            "healthcheck": {"test": check, "interval": "1s", "retries": 60},
        },
        app={
            "command": "redis-cli -h redis set greeting hello",
            "environment": password,
            "depends_on": {"redis": {"condition": "service_healthy"}},
        },
    )
    COMPOSE("up", "--detach")
    app = COMPOSE.container("app")
    assert (docker("wait", app.name), app.log()) == ("0", "OK")
    assert COMPOSE.container("redis").client(*password.values()).get("greeting") == "hello"


def test_a_health_check_fails_without_a_server() -> None:
    assert attempt("docker", "run", "--rm", REDIS_IMAGE, "redis-cli", "ping").returncode == 1


def test_a_full_server_refuses_writes_and_keeps_what_it_acknowledged() -> None:
    client = start(command="redis-server --appendonly yes --maxmemory 64mb").client()
    replies: list[object] = []
    for batch in range(200):
        pipeline = client.pipeline(transaction=False)
        for number in range(500):
            pipeline.set(f"job:{batch}:{number}", "x" * 1000)
        replies += pipeline.execute(raise_on_error=False)
    assert {type(reply) for reply in replies} == {bool, redis.OutOfMemoryError}
    assert client.dbsize() == replies.count(True)


@pytest.mark.parametrize(
    ("service", "user"),
    [
        ({"volumes": ["data:/data"]}, 999),
        # Docker creates this directory for root.
        ({"volumes": ["./data:/data"]}, 999),
        ({"volumes": ["./data:/data"], "command": "redis-server --appendonly yes"}, 999),
        ({"volumes": ["./data:/data"], "command": "--save 60 1 --loglevel warning"}, 999),
        ({"volumes": ["./data:/data"], "command": "/usr/local/bin/redis-server", "init": True}, None),
        ({"volumes": ["./data:/data"], "command": "ringlane --lanes 2", "read_only": True}, 999),
        ({"volumes": ["./data:/data"], "environment": {"SKIP_DROP_PRIVS": "1"}}, 0),
        ({"volumes": ["data:/data"], "user": "redis"}, 999),
        ({"volumes": ["data:/data"], "user": "nobody"}, 65534),
        ({"volumes": ["data:/data"], "user": "1000:1000"}, 1000),
        ({"volumes": ["data:/data"], "cap_drop": ["ALL"]}, 0),
        ({"volumes": ["data:/data"], "cap_drop": ["ALL"], "cap_add": ["SETUID", "SETGID"]}, 999),
    ],
    ids=str,
)
def test_the_keys_are_saved_at_a_stop(service: dict[str, Any], user: int | None) -> None:
    container = start(**service)
    container.client().set("order", "paid")
    assert user is None or container.first_process()["Uid"] == [str(user)] * 4
    container.stop()
    assert recreate().client().get("order") == "paid"


@pytest.mark.parametrize(
    ("service", "user"),
    [({"user": "1000:1000"}, "1000"), ({"environment": {"SKIP_FIX_PERMS": "1"}}, "999")],
    ids=str,
)
def test_a_directory_that_cannot_be_written_is_refused(service: dict[str, Any], user: str) -> None:
    write_project(service | {"command": "redis-server --appendonly yes", "volumes": ["./data:/data"]})
    COMPOSE("up", "--detach")
    log = COMPOSE.container("redis").refusal()
    assert "/data" in log and user in log


def test_the_directory_of_another_program_keeps_its_owner() -> None:
    pathlib.Path("data/postgres").mkdir(parents=True)
    pathlib.Path("data/postgres/file").touch()
    run("chown", "-R", "70:70", "data")
    start(volumes=["./data:/data"]).client()
    assert [os.stat(it).st_uid for it in ("data", "data/postgres", "data/postgres/file")] == [999, 70, 70]


def test_a_link_in_the_volume_does_not_give_its_target_away() -> None:
    pathlib.Path("data").mkdir()
    pathlib.Path("data/link").symlink_to("/other/file")
    pathlib.Path("other").mkdir()
    pathlib.Path("other/file").touch()
    start(volumes=["./data:/data", "./other:/other"]).client()
    assert (os.stat("data").st_uid, os.stat("other/file").st_uid) == (999, 0)


@pytest.mark.parametrize(
    ("path", "prefix"),
    [
        ("/usr/local/etc/redis/redis.conf", "redis-server "),
        ("/etc/redis.conf", ""),
        ("/data/redis.conf", "redis-server "),
    ],
)
def test_a_mounted_configuration_applies(path: str, prefix: str) -> None:
    file = pathlib.Path("redis.conf")
    file.write_text("maxmemory 100mb\nmaxmemory-policy allkeys-lru\ntcp-keepalive 60\n")
    file.chmod(0o644)
    container = start(command=prefix + path, volumes=["data:/data", f"./redis.conf:{path}:ro"])
    client = container.client()
    assert client.config_get("maxmemory-policy") == {"maxmemory-policy": "allkeys-lru"}
    client.set("order", "paid")
    assert recreate().client().get("order") == "paid"


@pytest.mark.parametrize(
    "service",
    [
        {"command": 'sh -c "redis-server --requirepass $$X"'},
        {"command": ["/bin/sh", "-c", 'exec docker-entrypoint.sh redis-server --requirepass "$$X"']},
        {"entrypoint": "redis-server --requirepass secret"},
        {"environment": {"VALKEY_EXTRA_FLAGS": "--requirepass secret --bind *"}},
    ],
    ids=str,
)
def test_a_password_applies_and_the_server_still_gets_the_signal_to_stop(service: dict[str, Any]) -> None:
    container = start(**{"environment": {"X": "secret"}, "volumes": ["./data:/data"]} | service)
    container.client("secret").set("order", "paid")
    with pytest.raises(redis.AuthenticationError):
        connect(container.address()).get("order")
    container.stop()
    assert recreate().client("secret").get("order") == "paid"


def test_an_empty_argument_reaches_the_server() -> None:
    client = start(command=["redis-server", "--save", "", "--appendonly", "no"]).client()
    assert client.config_get("save") == {"save": ""}


def test_another_command_runs_as_given() -> None:
    assert docker("run", "--rm", REDIS_IMAGE, "sh", "-c", 'echo "$(id -u) $1"', "-", "a  b") == "0 a  b"


def test_only_the_main_port_is_open_until_others_are_asked_for() -> None:
    container = start(ports=["127.0.0.1:6379:6379"])
    container.client()
    assert connect().set("greeting", "hello")
    assert [container.listens(port) for port in (6379, 7379, 8379)] == [True, False, False]
    assert any("warn" in line.lower() and "password" in line for line in container.log().splitlines())
    assert "<html" in docker("exec", container.name, "wget", "-qO-", "http://127.0.0.1:8379/console")

    container = start(environment={"RINGLANE_HTTP_BIND": "*", "RINGLANE_LANE_PORT_BASE": "7379"})
    container.client()
    assert container.listens(7379) and has_console(container.address())


@pytest.mark.parametrize("appendonly", ["no", "yes"])
@pytest.mark.parametrize("peer", ["redis-server", "valkey-server"])
def test_the_volume_of_a_real_server_loads(peer: str, appendonly: str) -> None:
    if not shutil.which(peer):
        pytest.skip(f"unavailable: {peer} is not installed")
    pathlib.Path("data").mkdir()
    options = ["--appendonly", appendonly]
    with subprocess.Popen([peer, "--bind", "127.0.0.1", "--dir", "data", *options], umask=0o077) as server:
        try:
            client = connect()
            until(client.ping)
            client.set("session", "open", ex=3600)
            client.rpush("jobs", "first", "second")
            client.hset("user", mapping={"name": "Ada"})
            client.xadd("events", {"kind": "login"})
        finally:
            server.terminate()
            server.wait(PATIENCE_SECONDS)
    if appendonly == "yes":
        pathlib.Path("data/dump.rdb").unlink()
    run("chown", "-R", "999:999", "data")

    client = start(command=["redis-server", *options], volumes=["./data:/data"]).client()
    assert client.get("session") == "open" and 0 < client.ttl("session") <= 3600
    assert (client.hgetall("user"), client.xlen("events")) == ({"name": "Ada"}, 1)
    assert client.lpop("jobs") == "first"
    assert recreate().client().lrange("jobs", 0, -1) == ["second"]
