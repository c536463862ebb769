"""The examples for Kubernetes: valid by its schema, and three machines that run the pods of the cluster as written."""

from __future__ import annotations

import contextlib
import pathlib
from typing import Any

import kubernetes_validate
import pytest
import yaml

from machines import ROOT, Network, Podman, until

DIRECTORY = ROOT / "packaging/kubernetes"
FILES = sorted(DIRECTORY.glob("*.yaml"))
PODS = [f"ringlane-{number}" for number in range(3)]


def documents(file: pathlib.Path) -> list[dict[str, Any]]:
    return list(yaml.safe_load_all(file.read_text()))


@pytest.mark.parametrize("file", FILES, ids=lambda file: file.name)
def test_an_example_is_valid(file: pathlib.Path) -> None:
    for document in documents(file):
        kubernetes_validate.validate(document, "1.31", strict=True)


def environment(container: dict[str, Any], pod: str) -> dict[str, str]:
    """The variables of a container, with what they refer to."""
    found: dict[str, str] = {}
    for variable in container["env"]:
        value = variable.get("value", "")
        for name, earlier in found.items():
            value = value.replace(f"$({name})", earlier)
        match variable.get("valueFrom"):
            case {"secretKeyRef": _}:
                value = "secret"
            case {"fieldRef": {"fieldPath": field}}:
                value = {"metadata.name": pod, "metadata.namespace": "default"}[field]
        found[variable["name"]] = value
    return found


def test_the_single_server_keeps_its_keys_in_its_volume(
    image: str, podman: Podman, network: Network, tmp_path: pathlib.Path
) -> None:
    of_kind = {document["kind"]: document["spec"] for document in documents(DIRECTORY / "single.yaml")}
    (container,) = of_kind["Deployment"]["template"]["spec"]["containers"]
    (mount,) = container["volumeMounts"]
    directory = tmp_path / "volume"
    directory.mkdir()
    directory.chmod(0o777)
    volume = f"--volume={directory}:{mount['mountPath']}"
    variables = [f"--env={name}={value}" for name, value in environment(container, "cache").items()]
    for starts in ("1", "2"):
        with podman.start(network, "cache", "--cap-drop=ALL", volume, *variables, image) as pod:
            until(lambda pod=pod: podman.succeeds(pod, *container["readinessProbe"]["exec"]["command"]))
            assert network.redis("cache", "incr", "starts", password="secret") == starts
            podman.stop(pod)


@pytest.mark.parametrize("network", [PODS], indirect=True)
def test_the_pods_of_the_cluster_find_each_other(
    image: str, podman: Podman, network: Network, tmp_path: pathlib.Path
) -> None:
    of_kind = {document["kind"]: document["spec"] for document in documents(DIRECTORY / "cluster.yaml")}
    pods = of_kind["StatefulSet"]["template"]["spec"]
    (container,) = pods["containers"]
    ready, alive = (container[f"{name}Probe"]["exec"]["command"] for name in ("readiness", "liveness"))
    # As the headless service names them.
    for pod, address in list(network.hosts.items()):
        name = f"{pod}.{of_kind['StatefulSet']['serviceName']}"
        network.hosts |= {name: address, f"{name}.default.svc": address}

    def start(pod: str) -> contextlib.AbstractContextManager[str]:
        directory = tmp_path / pod
        directory.mkdir(exist_ok=True)
        directory.chmod(0o777)
        (mount,) = container["volumeMounts"]
        variables = [f"--env={name}={value}" for name, value in environment(container, pod).items()]
        volume = f"--volume={directory}:{mount['mountPath']}"
        return podman.start(network, pod, "--cap-drop=ALL", volume, *variables, image)

    def redis(pod: str, *words: str) -> str:
        return network.redis(pod, *words, password="secret")

    with contextlib.ExitStack() as stack:
        running = {pod: stack.enter_context(start(pod)) for pod in PODS}
        for one in running.values():
            until(lambda one=one: podman.succeeds(one, *ready))
            assert podman.succeeds(one, *alive)
        for number in range(20):
            assert redis(PODS[number % 3], "set", f"key:{number}", str(number)) == "OK"
        # As a rolling update does, the last pod first.
        for pod in reversed(PODS):
            podman.stop(running[pod])
            running[pod] = stack.enter_context(start(pod))
            until(lambda pod=pod: podman.succeeds(running[pod], *ready))
        assert [redis(PODS[0], "get", f"key:{number}") for number in range(20)] == [
            str(it) for it in range(20)
        ]
