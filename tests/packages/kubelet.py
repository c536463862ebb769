"""Stands in for the scheduler, the kubelet and DNS: runs the pods of a namespace with podman, as the API server has
them, and reports their state back, so that the real controllers decide what starts and stops.

Each pod gets a new address, as it does in Kubernetes. Every image is Ringlane's. No limit on memory or CPU applies,
mounted Secrets are not updated, and a container that fails is not restarted."""

from __future__ import annotations

import collections
import concurrent.futures
import contextlib
import datetime
import json
import math
import os
import pathlib
import re
import threading
import time
from collections.abc import Callable, Iterator

from chart import CHART, Object
from control_plane import Namespace
from machines import Network, Podman

PAUSE_SECONDS = 0.3
HOSTS_BYTES = 8192


def expand(text: str, variables: dict[str, str]) -> str:
    return re.sub(r"\$\((\w+)\)", lambda it: variables.get(it[1], it[0]), text)


def environment(
    container: Object, metadata: Object, secret: Callable[[str], dict[str, str]]
) -> dict[str, str]:
    """The variables of a container, with what they refer to."""
    found: dict[str, str] = {}
    for variable in container["env"]:
        match variable.get("valueFrom"):
            case None:
                value = expand(variable.get("value", ""), found)
            case {"secretKeyRef": {"name": name, "key": key}}:
                value = secret(name)[key]
            case {"fieldRef": {"fieldPath": "metadata.name" | "metadata.namespace" as path}}:
                value = metadata[path.removeprefix("metadata.")]
            case {"fieldRef": {"fieldPath": path}} if path.startswith("metadata.labels['"):
                value = metadata["labels"].get(path.split("'")[1], "")
            case {"resourceFieldRef": {"resource": "requests.cpu", "divisor": "1"}}:
                value = str(math.ceil(float(container["resources"]["requests"]["cpu"].replace("m", "e-3"))))
            case unknown:
                raise NotImplementedError(unknown)
        found[variable["name"]] = value
    return found


class Kubelet:
    def __init__(
        self, namespace: Namespace, podman: Podman, network: Network, image: str, directory: pathlib.Path
    ) -> None:
        self.namespace, self.podman, self.network, self.image = namespace, podman, network, image
        self.directory = directory
        # The kubelet's directory of seccomp profiles.
        self.profiles = CHART / "files"
        self.hosts = directory / "hosts"
        self.hosts.touch()
        self.hosts.chmod(0o644)
        self.pods: dict[str, Object] = {}
        # The addresses of the ready pods of each Service.
        self.endpoints: dict[str, list[str]] = {}
        # The running container of each pod.
        self.containers: dict[str, str] = {}
        # What has gone wrong with a pod, and its log.
        self.failures: list[str] = []
        self.ending = threading.Event()
        self.threads = concurrent.futures.ThreadPoolExecutor(100)
        self.tasks: dict[str, concurrent.futures.Future[None]] = {}

    @contextlib.contextmanager
    def running(self) -> Iterator[Kubelet]:
        self.tasks["watch"] = self.threads.submit(self.watch)
        try:
            yield self
        finally:
            self.ending.set()
            self.tasks["watch"].exception()
            self.threads.shutdown()
        self.check()

    def check(self) -> None:
        for task in list(self.tasks.values()):
            if task.done():
                task.result()
        assert not self.failures, "\n".join(self.failures)

    def watch(self) -> None:
        while not self.ending.wait(PAUSE_SECONDS):
            self.pods = {it["metadata"]["uid"]: it for it in self.namespace.all("pods").values()}
            self.publish_names()
            for uid, pod in self.pods.items():
                if uid not in self.tasks:
                    self.tasks[uid] = self.threads.submit(self.run_pod, pod)

    def publish_names(self) -> None:
        """Gives the pods the names of the EndpointSlices. The name of a Service leads to one of its ready pods."""
        endpoints: dict[str, list[str]] = collections.defaultdict(list)
        names: dict[str, str] = {}
        for group in self.namespace.all("endpointslices").values():
            service = group["metadata"]["labels"]["kubernetes.io/service-name"]
            for endpoint in group["endpoints"] or []:
                if endpoint["conditions"]["ready"]:
                    (address,) = endpoint["addresses"]
                    endpoints[service].append(address)
                    names[".".join(filter(None, [endpoint.get("hostname"), service]))] = address
        self.endpoints = dict(endpoints)
        domain = f"{self.namespace.name}.svc"
        lines = [
            f"{address} {it} {it}.{domain} {it}.{domain}.cluster.local\n" for it, address in names.items()
        ]
        # Containers have this very file open, and must not find it empty.
        with self.hosts.open("r+") as file:
            file.write("".join(["127.0.0.1 localhost\n", *lines]).ljust(HOSTS_BYTES, "\n"))

    def run_pod(self, pod: Object) -> None:
        name, spec = pod["metadata"]["name"], pod["spec"]
        binding = {"metadata": {"name": name}, "target": {"name": "host"}}
        self.namespace.request("POST", f"pods/{name}/binding", binding)
        with self.network.machine(name) as address:
            self.report(pod, {"podIP": address, "podIPs": [{"ip": address}]})
            if spec["restartPolicy"] == "Always":
                self.serve(pod)
            else:
                containers = spec.get("initContainers", []) + spec["containers"]
                succeeded = all(self.complete(pod, it) for it in containers)
                self.report(pod, {"phase": "Succeeded" if succeeded else "Failed"})
        self.await_deletion(pod, math.inf)
        if not self.ending.is_set():
            self.namespace.request("DELETE", f"pods/{name}", {"gracePeriodSeconds": 0})

    def await_deletion(self, pod: Object, seconds: float) -> bool:
        """Whether the pod is to end within this time."""
        deadline = time.monotonic() + seconds
        while not self.ending.wait(PAUSE_SECONDS):
            now = self.pods.get(pod["metadata"]["uid"])
            if not now or "deletionTimestamp" in now["metadata"]:
                return True
            if time.monotonic() >= deadline:
                return False
        return True

    def report(self, pod: Object, status: Object) -> None:
        self.namespace.request("PATCH", f"pods/{pod['metadata']['name']}/status", {"status": status})

    def report_readiness(self, pod: Object, is_ready: bool) -> None:
        now = datetime.datetime.now(datetime.UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        condition = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": now}
        self.report(pod, {"phase": "Running", "conditions": [condition]})

    def fail(self, pod: Object, container: str, reason: str) -> None:
        self.failures.append(f"{pod['metadata']['name']} {reason}:\n{self.podman('logs', container)}")

    def state(self, container: str) -> Object:
        return json.loads(self.podman("inspect", container))[0]["State"]

    def complete(self, pod: Object, spec: Object) -> bool:
        """Runs a container of a job."""
        with self.podman.start(self.network, pod["metadata"]["name"], *self.options(pod, spec)) as container:
            code = int(self.podman("wait", container))
            if code:
                self.fail(pod, container, f"exited with code {code}")
            return code == 0

    def serve(self, pod: Object) -> None:
        name, (spec,) = pod["metadata"]["name"], pod["spec"]["containers"]
        with self.podman.start(self.network, name, *self.options(pod, spec)) as container:
            self.containers[name] = container
            has_failed = not self.probe(pod, spec, container)
            del self.containers[name]
            # pytest shows this if the test has failed.
            print(f"-- {name}\n{self.podman('logs', '--tail=40', container)}")
            if has_failed or self.ending.is_set():
                return
            self.podman("stop", f"--time={pod['spec']['terminationGracePeriodSeconds']}", container)
            if code := self.state(container)["ExitCode"]:
                self.fail(pod, container, f"stopped with code {code}")

    def probe(self, pod: Object, spec: Object, container: str) -> bool:
        """Runs the probes until the pod is deleted, and returns whether the container has lived that long. A pod that
        is not ready is probed each second, so that a rolling update leaves it less time than Kubernetes would."""
        is_ready = False
        self.report_readiness(pod, is_ready)
        due = {"readinessProbe": 0.0, "livenessProbe": 0.0}
        failed = dict.fromkeys(due, 0)
        while not self.await_deletion(pod, min(due.values()) - time.monotonic()):
            kind = min(due, key=due.__getitem__)
            probe = spec[kind]
            passed = self.podman.succeeds(container, *probe["exec"]["command"])
            failed[kind] = 0 if passed else failed[kind] + 1
            is_over = failed[kind] >= probe["failureThreshold"]
            if not passed and (not self.state(container)["Running"] or (is_over and kind == "livenessProbe")):
                self.report_readiness(pod, False)
                self.fail(pod, container, "has exited or is not alive")
                return False
            if kind == "readinessProbe" and (is_over if is_ready else passed):
                is_ready = passed
                self.report_readiness(pod, is_ready)
            is_early = kind == "readinessProbe" and not is_ready
            due[kind] = time.monotonic() + (1 if is_early else probe["periodSeconds"])
        return True

    def options(self, pod: Object, container: Object) -> list[str]:
        """The options with which podman runs a container, up to its arguments."""
        variables = environment(container, pod["metadata"], self.namespace.secret)
        options = [f"--env={name}={value}" for name, value in variables.items()]
        options += ["--dns=none", f"--volume={self.hosts}:/etc/hosts:ro"]
        context = pod["spec"]["securityContext"] | container["securityContext"]
        assert context["readOnlyRootFilesystem"] and not context["allowPrivilegeEscalation"]
        options += ["--read-only-tmpfs=false", "--security-opt=no-new-privileges"]
        options += [f"--cap-drop={it}" for it in context["capabilities"]["drop"]]
        options.append(f"--group-add={context['fsGroup']}")
        if "runAsUser" in context:
            options.append(f"--user={context['runAsUser']}:{context['runAsGroup']}")
        if profile := context["seccompProfile"].get("localhostProfile"):
            options.append(f"--security-opt=seccomp={self.profiles / profile}")
        volumes = {it["name"]: it for it in pod["spec"]["volumes"]}
        for mount in container["volumeMounts"]:
            source = self.volume(pod, volumes[mount["name"]]) / mount.get("subPath", "")
            options.append(
                f"--volume={source}:{mount['mountPath']}:{'ro' if mount.get('readOnly') else 'rw'}"
            )
        return [*options, self.image, *(expand(it, variables) for it in container.get("args", []))]

    def volume(self, pod: Object, volume: Object) -> pathlib.Path:
        """The directory of a volume. That of a claim lasts as long as the claim."""
        files: dict[str, str] = {}
        name = f"{pod['metadata']['uid']}-{volume['name']}"
        match volume:
            case {"persistentVolumeClaim": {"claimName": claim}}:
                name = self.namespace.uids("persistentvolumeclaims")[claim]
            case {"configMap": source}:
                files = self.namespace.get(f"configmaps/{source['name']}")["data"]
            case {"secret": source}:
                files = self.namespace.secret(source["secretName"])
                files = {it["path"]: files[it["key"]] for it in source.get("items", [])} or files
            case _:
                assert "emptyDir" in volume or "ephemeral" in volume, volume
        directory = self.directory / name
        directory.mkdir(exist_ok=True)
        os.chown(directory, 0, pod["spec"]["securityContext"]["fsGroup"])
        directory.chmod(0o2775)
        for file, text in files.items():
            (directory / file).write_text(text)
            (directory / file).chmod(0o644)
        return directory
