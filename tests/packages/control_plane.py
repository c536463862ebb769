"""Runs a real etcd, API server and controller manager on loopback. There is no scheduler, and `kubelet.py` stands in
for the kubelet."""

from __future__ import annotations

import base64
import contextlib
import http.client
import json
import pathlib
import secrets
import socket
import ssl
import subprocess
from collections.abc import Iterator

from chart import Object
from machines import run, until

PROGRAMS = ["etcd", "kube-apiserver", "kube-controller-manager", "kubectl"]
# The controllers of nodes are missing, because they would evict the pods of a host that has no kubelet.
CONTROLLERS = [
    "cronjob",
    "deployment",
    "disruption",
    "endpointslice",
    "ephemeral-volume",
    "garbagecollector",
    "horizontalpodautoscaling",
    "job",
    "pvc-protection",
    "replicaset",
    "serviceaccount",
    "statefulset",
]
GROUPS = {
    "deployments": "apis/apps/v1",
    "endpointslices": "apis/discovery.k8s.io/v1",
    "jobs": "apis/batch/v1",
    "poddisruptionbudgets": "apis/policy/v1",
    "statefulsets": "apis/apps/v1",
}


def free_ports(count: int) -> list[int]:
    with contextlib.ExitStack() as stack:
        listeners = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [it.getsockname()[1] for it in listeners]


class ControlPlane:
    def __init__(self, directory: pathlib.Path) -> None:
        self.directory = directory
        self.kubeconfig = directory / "kubeconfig"
        self.token = secrets.token_hex()
        self.port, *self.etcd_ports = free_ports(3)
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        certificate, key = directory / "api.crt", directory / "api.key"
        names = ["-subj", "/CN=api", "-addext", "subjectAltName=IP:127.0.0.1"]
        run(
            "openssl", "req", "-x509", "-newkey", "rsa", "-noenc", *names, "-keyout", key, "-out", certificate
        )
        self.tls = ssl.create_default_context(cafile=certificate)
        (directory / "tokens.csv").write_text(f"{self.token},admin,admin,system:masters\n")
        cluster = {"server": f"https://127.0.0.1:{self.port}", "certificate-authority": str(certificate)}
        config = {
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "admin", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "admin"}}],
            "current-context": "test",
        }
        self.kubeconfig.touch(0o600)
        self.kubeconfig.write_text(json.dumps(config))

    @contextlib.contextmanager
    def process(self, program: str, options: dict[str, object]) -> Iterator[None]:
        words = [f"--{name}={value}" for name, value in options.items()]
        with (self.directory / f"{program}.log").open("w") as log:
            process = subprocess.Popen([program, *words], cwd=self.directory, stdout=log, stderr=log)
        self.processes[program] = process
        try:
            yield
        finally:
            process.kill()
            process.wait()

    @contextlib.contextmanager
    def running(self) -> Iterator[ControlPlane]:
        clients, peers = (f"http://127.0.0.1:{port}" for port in self.etcd_ports)
        etcd = {"listen-client-urls": clients, "advertise-client-urls": clients, "listen-peer-urls": peers}
        api_server = {
            "etcd-servers": clients,
            "bind-address": "127.0.0.1",
            "advertise-address": "127.0.0.1",
            # Otherwise it refuses to advertise a loopback address.
            "endpoint-reconciler-type": "none",
            "secure-port": self.port,
            "tls-cert-file": "api.crt",
            "tls-private-key-file": "api.key",
            "token-auth-file": "tokens.csv",
            "authorization-mode": "RBAC",
            "service-account-issuer": "test",
            "service-account-key-file": "api.crt",
            "service-account-signing-key-file": "api.key",
            "service-cluster-ip-range": "10.80.0.0/16",
        }
        controller_manager = {
            "kubeconfig": self.kubeconfig,
            "controllers": ",".join(CONTROLLERS),
            "leader-elect": "false",
            "secure-port": 0,
        }
        with self.process("etcd", etcd), self.process("kube-apiserver", api_server):
            until(self.is_ready)
            with self.process("kube-controller-manager", controller_manager):
                until(lambda: self.is_ready() and Namespace(self, "default").get("serviceaccounts/default"))
                # The controller of EndpointSlices leaves out the pods of an unknown host.
                self.request("POST", "api/v1/nodes", {"metadata": {"name": "host"}})
                yield self

    def is_ready(self) -> bool:
        for program, process in self.processes.items():
            assert process.poll() is None, (self.directory / f"{program}.log").read_text()[-2000:]
        with contextlib.suppress(OSError):
            return self.exchange("GET", "readyz")[0] == 200
        return False

    def exchange(self, method: str, path: str, body: Object | None = None) -> tuple[int, bytes]:
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": kind}
        with contextlib.closing(http.client.HTTPSConnection("127.0.0.1", self.port, context=self.tls)) as api:
            api.request(method, f"/{path}", body and json.dumps(body), headers)
            response = api.getresponse()
            return response.status, response.read()

    def request(self, method: str, path: str, body: Object | None = None) -> Object:
        """The answer of the API server, which is empty if the object does not exist."""
        status, answer = self.exchange(method, path, body)
        assert status < 300 or status == 404, f"{method} {path}: {answer!r}"
        return json.loads(answer) if status < 300 else {}

    def namespace(self, name: str) -> Namespace:
        """A new namespace that admits only pods of the `restricted` standard."""
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        self.request("POST", "api/v1/namespaces", {"metadata": {"name": name, "labels": labels}})
        namespace = Namespace(self, name)
        until(lambda: namespace.get("serviceaccounts/default"))
        return namespace


class Namespace:
    """Objects are named as in `pods/NAME`."""

    def __init__(self, plane: ControlPlane, name: str) -> None:
        self.plane, self.name = plane, name

    def request(self, method: str, path: str, body: Object | None = None) -> Object:
        group = GROUPS.get(path.split("/")[0], "api/v1")
        return self.plane.request(method, f"{group}/namespaces/{self.name}/{path}", body)

    def get(self, path: str) -> Object:
        return self.request("GET", path)

    def all(self, kind: str) -> dict[str, Object]:
        return {it["metadata"]["name"]: it for it in self.get(kind)["items"]}

    def uids(self, kind: str) -> dict[str, str]:
        """A new object with an old name has another uid."""
        return {name: it["metadata"]["uid"] for name, it in self.all(kind).items()}

    def secret(self, name: str) -> dict[str, str]:
        return {key: base64.b64decode(it).decode() for key, it in self.get(f"secrets/{name}")["data"].items()}

    def add_secret(self, name: str, data: dict[str, str]) -> None:
        self.request("POST", "secrets", {"metadata": {"name": name}, "stringData": data})

    def kubectl(self, *words: str | pathlib.Path, code: int = 0) -> str:
        cache = f"--cache-dir={self.plane.directory}/cache"
        options = [f"--kubeconfig={self.plane.kubeconfig}", cache, f"--namespace={self.name}"]
        return run("kubectl", *options, *words, code=code)
