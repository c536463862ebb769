"""Tests the two Compose files in `packaging`. Only the commands that start containers get the passwords."""

from __future__ import annotations

import pathlib

import pytest
import yaml

from engine import Project, connect, has_console, run, until

STANDALONE, CLUSTER = "packaging/compose.yaml", "packaging/compose.cluster.yaml"
PASSWORDS = {"RINGLANE_REQUIREPASS": "secret", "RINGLANE_CLUSTER_PASSWORD": "the-password-of-the-nodes-only"}
MAIN_PORTS = {"cache1": 6379, "cache2": 6380, "cache3": 6381}
KEYS = {f"key:{number}": str(number) for number in range(200)}


def has_keys(port: int, keys: dict[str, str]) -> bool:
    with connect(port=port, password="secret") as client:
        return {key: client.get(key) for key in keys} == keys


def write_keys(port: int, keys: dict[str, str]) -> bool:
    with connect(port=port, password="secret") as client:
        return all(client.set(key, value) for key, value in keys.items())


def test_the_standalone_server_evicts_and_keeps_its_keys_over_a_restart() -> None:
    compose = Project(STANDALONE)
    compose.up(**PASSWORDS)
    assert write_keys(6379, KEYS) and has_console()
    assert connect(password="secret").config_get("maxmemory-policy") == {"maxmemory-policy": "adaptive"}
    assert "healthy" in compose("ps") and "ready port=6379" in compose("logs")
    compose("down")
    compose.up(**PASSWORDS)
    assert until(lambda: has_keys(6379, KEYS))


@pytest.mark.parametrize("layout", ["spread", "single"])
def test_the_cluster_survives_the_loss_of_each_node_and_a_restart(layout: str) -> None:
    compose, variables, keys = Project(CLUSTER), PASSWORDS | {"RINGLANE_LAYOUT": layout}, dict(KEYS)
    compose.up(**variables)
    assert all(has_console(port=port + 2000) for port in MAIN_PORTS.values())

    def status() -> str:
        return compose("exec", "cache1", "ringlane", "cluster", "status", "--wait")

    assert f"The layout is {layout}" in status()
    until(lambda: write_keys(6379, keys))
    # One of them is the primary of `single`.
    for node in MAIN_PORTS:
        first, second = (port for name, port in MAIN_PORTS.items() if name != node)
        compose("kill", node)
        later = {f"without:{node}:{number}": "yes" for number in range(20)}
        until(lambda port=first, later=later: write_keys(port, later))
        keys.update(later)
        until(lambda port=second: has_keys(port, keys))
        compose.up(**variables)
        status()
    assert compose("ps").count("(healthy)") == 3 and "ready port=6379" in compose("logs")
    compose("down")
    compose.up(**variables)
    for port in MAIN_PORTS.values():
        until(lambda port=port: has_keys(port, keys))


@pytest.mark.parametrize(
    ("file", "service", "variables"),
    [
        (STANDALONE, "cache", {}),
        (CLUSTER, "cache1", {"RINGLANE_CLUSTER_PASSWORD": PASSWORDS["RINGLANE_CLUSTER_PASSWORD"]}),
    ],
    ids=["standalone", "cluster-with-node-password"],
)
def test_a_missing_password_gives_no_open_server(file: str, service: str, variables: dict[str, str]) -> None:
    compose = Project(file)
    compose("up", "--detach", **variables)
    container = compose.container(service)
    until(lambda: "RINGLANE_REQUIREPASS" in container.log())
    until(lambda: "ready port=" in container.log())
    for host in ("127.0.0.1", container.address()):
        assert run("redis-cli", "-h", host, "set", "greeting", "hello").startswith("DENIED ")


def test_a_node_without_any_password_refuses_to_start() -> None:
    compose = Project(CLUSTER)
    compose("up", "--detach", "cache1")
    assert "password" in compose.container("cache1").refusal()


@pytest.mark.parametrize(("file", "service"), [(STANDALONE, "cache"), (CLUSTER, "cache1")])
def test_a_directory_that_cannot_be_written_is_refused(file: str, service: str) -> None:
    mount = {"volumes": [f"{pathlib.Path.cwd()}/data:/data"], "restart": "no"}
    pathlib.Path("mount.yaml").write_text(yaml.safe_dump({"services": {service: mount}}))
    compose = Project(file, "mount.yaml")
    compose("up", "--detach", service, **PASSWORDS)
    log = compose.container(service).refusal()
    assert "/data" in log and "65532" in log
