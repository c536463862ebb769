"""The examples for Kubernetes: valid by its schema, and three machines that run the pods of the cluster as written."""

from __future__ import annotations

import contextlib
import json
import pathlib
import re
import shutil
from typing import Any

import kubernetes_validate
import pytest
import yaml

from chart import MANIFESTS, make_credentials
from kubelet import environment
from machines import ROOT, Network, Podman, until

FILES = sorted(MANIFESTS.glob("*.yaml"))
PODS = [f"ringlane-{number}" for number in range(3)]


def documents(file: pathlib.Path) -> list[dict[str, Any]]:
    return list(yaml.safe_load_all(file.read_text()))


@pytest.mark.parametrize("file", FILES, ids=lambda file: file.name)
def test_an_example_is_valid(file: pathlib.Path) -> None:
    for document in documents(file):
        kubernetes_validate.validate(document, "1.31", strict=True)


def test_the_autoscaler_fits_the_cluster() -> None:
    file = MANIFESTS / "autoscaler.yaml"
    autoscaler, pods = documents(file)[0]["spec"], documents(MANIFESTS / "cluster.yaml")[-1]
    assert autoscaler["scaleTargetRef"].items() <= (pods | pods["metadata"]).items()
    assert autoscaler["minReplicas"] == pods["spec"]["replicas"]
    assert autoscaler["metrics"][0]["external"]["metric"]["name"] in (ROOT / "docs/metrics.md").read_text()
    (policy,) = autoscaler["behavior"]["scaleDown"]["policies"]
    assert policy["periodSeconds"] > pods["spec"]["template"]["spec"]["terminationGracePeriodSeconds"]
    (patch,) = re.findall(r"kubectl patch .* '(.*)'", file.read_text())
    pods["spec"] |= json.loads(patch)["spec"]
    kubernetes_validate.validate(pods, "1.31", strict=True)


class Files:
    """The secrets, made as the manual says, and the volumes of the pods."""

    def __init__(self, directory: pathlib.Path) -> None:
        self.directory = directory
        self.passwords = make_credentials(directory)
        for secret, files in {
            "ringlane-tls": ["tls.crt", "tls.key"],
            "ringlane-users": ["users.acl"],
        }.items():
            (directory / secret).mkdir()
            for file in files:
                shutil.copyfile(directory / file, directory / secret / file).chmod(0o644)

    def options(self, template: dict[str, Any], pod: str) -> list[str]:
        """The options with which podman runs a pod's container."""
        (container,) = template["containers"]
        secrets = {it["name"]: it["secret"]["secretName"] for it in template["volumes"] if "secret" in it}
        labels = {"topology.kubernetes.io/zone": f"zone-of-{pod}"}
        metadata = {"name": pod, "namespace": "default", "labels": labels}
        variables = environment(container, metadata, lambda _: {"cluster-password": "secret"})
        options = [f"--env={name}={value}" for name, value in variables.items()]
        for mount in container["volumeMounts"]:
            source = self.directory / secrets.get(mount["name"], pod)
            source.mkdir(exist_ok=True)
            source.chmod(0o777)
            options.append(
                f"--volume={source}:{mount['mountPath']}:{'ro' if mount.get('readOnly') else 'rw'}"
            )
        return ["--cap-drop=ALL", *options]

    def redis(self, network: Network, pod: str, *words: str, user: str = "app") -> str:
        options = ["--tls", "--cacert", str(self.directory / "ca.crt"), "--user", user]
        return network.redis(pod, *options, *words, password=self.passwords.get(user, ""))


def test_the_single_server_keeps_its_keys_in_its_volume(
    image: str, podman: Podman, network: Network, tmp_path: pathlib.Path
) -> None:
    of_kind = {document["kind"]: document["spec"] for document in documents(MANIFESTS / "single.yaml")}
    template = of_kind["Deployment"]["template"]["spec"]
    (container,) = template["containers"]
    files = Files(tmp_path)
    for starts in ("1", "2"):
        with podman.start(network, "cache", *files.options(template, "cache"), image) as pod:
            until(lambda pod=pod: podman.succeeds(pod, *container["readinessProbe"]["exec"]["command"]))
            assert files.redis(network, "cache", "incr", "app:starts") == starts
            assert "NOAUTH" in files.redis(network, "cache", "get", "app:starts", user="default")
            podman.stop(pod)


@pytest.mark.parametrize("network", [PODS], indirect=True)
def test_the_pods_of_the_cluster_find_each_other(
    image: str, podman: Podman, network: Network, tmp_path: pathlib.Path
) -> None:
    of_kind = {document["kind"]: document["spec"] for document in documents(MANIFESTS / "cluster.yaml")}
    pods = of_kind["StatefulSet"]["template"]["spec"]
    (container,) = pods["containers"]
    files = Files(tmp_path)
    ready, alive = (container[f"{name}Probe"]["exec"]["command"] for name in ("readiness", "liveness"))
    # As the headless service names them.
    for pod, address in list(network.hosts.items()):
        name = f"{pod}.{of_kind['StatefulSet']['serviceName']}"
        network.hosts |= {name: address, f"{name}.default.svc": address}

    def start(pod: str) -> contextlib.AbstractContextManager[str]:
        return podman.start(network, pod, *files.options(pods, pod), image)

    def redis(pod: str, *words: str) -> str:
        return files.redis(network, pod, *words)

    with contextlib.ExitStack() as stack:
        running = {pod: stack.enter_context(start(pod)) for pod in PODS}
        for one in running.values():
            until(lambda one=one: podman.succeeds(one, *ready))
            assert podman.succeeds(one, *alive)
        for number in range(20):
            assert redis(PODS[number % 3], "set", f"app:{number}", str(number)) == "OK"
        status = podman("exec", running[PODS[0]], "ringlane", "cluster", "status", "--wait")
        assert "not encrypted" not in status
        assert all(f"zone-of-{pod}" in status for pod in PODS)
        # As a rolling update does, the last pod first.
        for pod in reversed(PODS):
            podman.stop(running[pod])
            running[pod] = stack.enter_context(start(pod))
            until(lambda pod=pod: podman.succeeds(running[pod], *ready))
            assert "NOPERM" in redis(pod, "get", "other")
            assert "NOAUTH" in files.redis(network, pod, "get", "app:0", user="default")
        assert [redis(PODS[0], "get", f"app:{number}") for number in range(20)] == [
            str(it) for it in range(20)
        ]
