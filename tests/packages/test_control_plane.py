"""The chart and the manifests against a real API server and controller manager, whose pods run in podman."""

from __future__ import annotations

import base64
import concurrent.futures
import contextlib
import itertools
import json
import pathlib
import random
import re
import shutil
import socket
import subprocess
import threading
from collections.abc import Callable, Iterator
from typing import Any, TypeVar

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from chart import CHART, IMAGE, MANIFESTS, PRESETS, Helm, Object, Values, make_credentials
from control_plane import PROGRAMS, ControlPlane, Namespace
from kubelet import Kubelet
from machines import PATIENCE_SECONDS, ROOT, Network, Podman, run, until

pytestmark = pytest.mark.long

RELEASED = "189f4fadb864362d8a2f4e7838a2e86de1daa46f"
CLUSTER = {"replicas": 3}
JOURNAL = {"persistence": {"mode": "journal"}}
CLAIMS = "persistentvolumeclaims"
KEYS = {f"app:{number}": f"value {number}" for number in range(5000)}
NUMBERS = itertools.count()
T = TypeVar("T")


class Release:
    """The release `ringlane`, unless it gets another name, as its user sees it."""

    def __init__(self, namespace: Namespace, directory: pathlib.Path, name: str = "ringlane") -> None:
        self.namespace, self.name = namespace, name
        self.command = Helm(directory, namespace.plane.kubeconfig)

    def helm(self, action: str, *words: Values | str, code: int = 0) -> str:
        return self.command(action, f"--namespace={self.namespace.name}", self.name, *words, code=code)

    def install(self, *values: Values, code: int = 0) -> str:
        return self.helm("install", CHART, IMAGE, *values, code=code)

    def upgrade(self, *values: Values, code: int = 0) -> str:
        return self.helm("upgrade", CHART, IMAGE, *values, code=code)


class Pods:
    """The running pods of a namespace, as a client and an operator see them."""

    def __init__(self, kubelet: Kubelet) -> None:
        self.kubelet, self.namespace = kubelet, kubelet.namespace

    def until(self, look: Callable[[], T]) -> T:
        return until(lambda: self.kubelet.check() or look())

    def await_rollout(self, name: str = "ringlane", kind: str = "statefulsets") -> None:
        """Waits until all pods are new and ready, and allows each its own time."""

        def status() -> Object:
            workload = self.namespace.get(f"{kind}/{name}")
            is_current = workload["status"].get("observedGeneration") == workload["metadata"]["generation"]
            return workload["status"] if is_current else {}

        def is_complete() -> bool:
            counts = map(status().get, ["replicas", "updatedReplicas", "readyReplicas"])
            return {*counts, len(self.kubelet.endpoints.get(name, []))} == {replicas}

        replicas = self.namespace.get(f"{kind}/{name}")["spec"]["replicas"]
        for count in range(1, replicas + 1):
            self.until(lambda count=count: status().get("updatedReplicas", 0) >= count)
        self.until(is_complete)

    def execute(self, pod: str, *command: str, code: int = 0) -> str:
        return self.kubelet.podman("exec", self.kubelet.containers[pod], *command, code=code)

    def await_health(self, pod: str = "ringlane-0") -> str:
        return self.execute(pod, "ringlane", "cluster", "status", f"--wait={PATIENCE_SECONDS}")

    def client(self, service: str = "ringlane", pod: str = "", **options: object) -> redis.Redis:
        """An ordinary client that repeats no command. Each connection goes to a ready pod of the Service."""
        kubelet = self.kubelet

        class Connection(redis.SSLConnection if "ssl_ca_certs" in options else redis.Connection):
            def _connect(self) -> socket.socket:
                self.host = address or random.choice(kubelet.endpoints[service])
                with kubelet.network.inside("cache"):
                    return super()._connect()

        address = pod and self.namespace.get(f"pods/{pod}")["status"]["podIP"]
        if "password" not in options:
            options["password"] = self.namespace.secret(f"{service}-auth")["password"]
        options |= {"decode_responses": True, "socket_timeout": PATIENCE_SECONDS}
        pool = redis.ConnectionPool(connection_class=Connection, retry=Retry(NoBackoff(), 0), **options)
        return redis.Redis.from_pool(pool)


def fill(client: redis.Redis) -> None:
    pipeline = client.pipeline(transaction=False)
    for key, value in KEYS.items():
        pipeline.set(key, value)
    assert all(pipeline.execute())


def lost(client: redis.Redis, keys: dict[str, str] = KEYS) -> list[str]:
    pipeline = client.pipeline(transaction=False)
    for key in keys:
        pipeline.get(key)
    return [key for key, value in zip(keys, pipeline.execute(), strict=True) if value != keys[key]]


@contextlib.contextmanager
def load(connect: Callable[[], redis.Redis]) -> Iterator[None]:
    """Clients write new keys and read them back meanwhile. They may get no error but a closed connection, and all
    acknowledged writes must be there afterwards."""
    written: dict[str, str] = {}
    ending = threading.Event()

    def work(client: redis.Redis) -> None:
        while not ending.wait(0.01):
            key = f"app:load:{next(NUMBERS)}"
            try:
                assert client.set(key, key)
                written[key] = key
                assert client.get(key) == key
            except redis.ConnectionError as error:
                # Its subclasses stand for error replies, such as LOADING.
                if type(error) is not redis.ConnectionError:
                    raise

    with concurrent.futures.ThreadPoolExecutor(6) as threads:
        workers = [threads.submit(work, connect()) for _ in range(6)]
        try:
            yield
            count = len(written)
            until(lambda: len(written) > count + 100 or any(it.done() for it in workers))
        finally:
            ending.set()
    for worker in workers:
        worker.result()
    assert not lost(connect(), written)


def command_in(notes: str, words: str) -> list[str]:
    """The arguments of the kubectl command in the notes that has these words."""
    (line,) = (it for it in notes.splitlines() if it.startswith("  kubectl ") and words in it)
    return line.split(" | ")[0].replace("'", "").split()[1:]


def executed_in(notes: str, words: str) -> list[str]:
    """The pod and the command of the `kubectl exec` in the notes that has these words."""
    arguments = command_in(notes, words)
    return [it for it in arguments[arguments.index("exec") + 1 :] if it != "--"]


@pytest.fixture(scope="module")
def plane(helm: Helm, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ControlPlane]:
    if missing := [it for it in PROGRAMS if not shutil.which(it)]:
        pytest.skip(f"these are not installed, and conda-forge's need micromamba: {', '.join(missing)}")
    with ControlPlane(tmp_path_factory.mktemp("plane")).running() as plane:
        # These stand in for the definitions that cert-manager and the Prometheus Operator install.
        for group, kind in [
            ("cert-manager.io", "Certificate"),
            ("monitoring.coreos.com", "PodMonitor"),
            ("monitoring.coreos.com", "PrometheusRule"),
        ]:
            schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
            spec = {
                "group": group,
                "scope": "Namespaced",
                "names": {"kind": kind, "plural": f"{kind.lower()}s"},
                "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
            }
            definition = {"metadata": {"name": f"{kind.lower()}s.{group}"}, "spec": spec}
            plane.request("POST", "apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition)
        Namespace(plane, "default").kubectl("wait", "--for=condition=Established", "crd", "--all")
        yield plane


@pytest.fixture
def namespace(plane: ControlPlane) -> Namespace:
    return plane.namespace(f"test-{next(NUMBERS)}")


@pytest.fixture
def release(namespace: Namespace, tmp_path: pathlib.Path) -> Release:
    return Release(namespace, tmp_path)


@pytest.fixture
def pods(
    namespace: Namespace, podman: Podman, network: Network, image: str, tmp_path: pathlib.Path
) -> Iterator[Pods]:
    """Without this fixture, the pods of a test are created but do not run."""
    with Kubelet(namespace, podman, network, image, tmp_path).running() as kubelet:
        yield Pods(kubelet)


def add_credentials(namespace: Namespace, directory: pathlib.Path) -> dict[str, str]:
    """Creates the Secrets with the commands at the top of cluster.yaml, and returns the password of each user."""
    passwords = make_credentials(directory, namespace.name)
    commands = re.findall(r"^#   kubectl (create .*)", (MANIFESTS / "cluster.yaml").read_text(), re.M)
    for command in commands:
        words = run("bash", "-c", f"printf '%s\\n' {command}").splitlines()
        namespace.kubectl(*(re.sub(r"=(\w+\.\w+)$", rf"={directory}/\1", it) for it in words))
    return passwords


def tls_login(directory: pathlib.Path, passwords: dict[str, str], user: str) -> dict[str, Any]:
    # The client connects to an address, which the certificate does not have.
    tls = {"ssl_ca_certs": directory / "ca.crt", "ssl_check_hostname": False}
    return {"username": user, "password": passwords[user], **tls}


def test_the_presets_follow_each_other_and_roll_back(release: Release, namespace: Namespace) -> None:
    def template() -> Object:
        return namespace.get("statefulsets/ringlane")["spec"]["template"]

    release.install(PRESETS["standalone"])
    until(lambda: list(namespace.all("pods")) == ["ringlane-0"])
    passwords = namespace.secret("ringlane-auth")
    release.upgrade(PRESETS["failover"])
    until(lambda: len(namespace.all("pods")) == len(namespace.all(CLAIMS)) == 3)
    of_failover, claims = template(), namespace.uids(CLAIMS)
    for preset in ("secure", "sharded"):
        release.upgrade(PRESETS[preset])
        assert template() != of_failover
        # The controller can replace a pod only if the standard admits the new one.
        before = namespace.uids("pods")["ringlane-2"]
        namespace.kubectl("delete", "pod", "ringlane-2", "--ignore-not-found", "--wait=false")
        until(lambda before=before: namespace.uids("pods").get("ringlane-2", before) != before)
    assert until(lambda: namespace.get(f"{CLAIMS}/ringlane-2-cold"))["spec"]["resources"] == {
        "requests": {"storage": "110Gi"}
    }
    release.helm("rollback", "2")
    assert template() == of_failover
    assert claims.items() <= namespace.uids(CLAIMS).items()
    assert namespace.secret("ringlane-auth") == passwords


def test_a_new_chart_version_upgrades_but_a_new_size_needs_the_steps_of_the_manual(
    release: Release, namespace: Namespace, tmp_path: pathlib.Path
) -> None:
    release.install(CLUSTER)
    until(lambda: len(namespace.all("pods")) == 3)
    before = namespace.uids("pods")
    larger = {"persistence": {"size": "10Gi"}}
    assert "Forbidden" in release.upgrade(CLUSTER, larger, code=1)
    namespace.kubectl("delete", "statefulset", "ringlane", "--cascade=orphan")
    release.upgrade(CLUSTER, larger)
    until(lambda: namespace.get("statefulsets/ringlane")["status"].get("updatedReplicas") == 3)
    assert namespace.uids("pods") == before

    release.command("package", CHART, "--version=99.0.0", "--app-version=99.0.0", f"--destination={tmp_path}")
    labels = {"commonLabels": {"team": "shop"}}
    release.helm("upgrade", tmp_path / "ringlane-99.0.0.tgz", IMAGE, CLUSTER, larger, labels)
    (container,) = namespace.get("statefulsets/ringlane")["spec"]["template"]["spec"]["containers"]
    assert container["image"].endswith(":99.0.0")


def test_an_upgrade_that_would_start_empty_is_refused(
    release: Release, namespace: Namespace, tmp_path: pathlib.Path
) -> None:
    release.install(CLUSTER)
    until(lambda: len(namespace.all(CLAIMS)) == 3)
    assert "ringlane is a cluster" in release.upgrade({"replicas": 1}, code=1)
    release.helm("uninstall")
    assert "hold a cluster" in release.install(code=1)
    other = Release(namespace, tmp_path, "other")
    other.install({"workload": "Deployment"})
    assert "other-ringlane is a Deployment" in other.upgrade(CLUSTER, code=1)


def test_an_empty_password_is_refused(release: Release, namespace: Namespace) -> None:
    for key in ("password", "cluster-password"):
        namespace.add_secret(key, {"password": "one", "cluster-password": "two", key: ""})
        said = release.install(CLUSTER, {"auth": {"existingSecret": key}}, code=1)
        assert f"the key {key} of auth.existingSecret is empty" in said
    release.install({"auth": {"existingSecret": "cluster-password"}})


def test_passwords_that_are_generated_again_are_refused(
    helm: Helm, namespace: Namespace, tmp_path: pathlib.Path
) -> None:
    file = tmp_path / "rendered"
    for code in (0, 1):
        file.write_text(helm("template", "ringlane", CHART, IMAGE, CLUSTER))
        said = namespace.kubectl("apply", f"--filename={file}", code=code)
    assert "immutable" in said


@pytest.mark.parametrize("first", [CLUSTER, {"autoscaling": {"enabled": True}}], ids=["later", "at first"])
@pytest.mark.parametrize("server_side", ["true", "false"])
def test_an_upgrade_keeps_the_size_that_the_autoscaler_chose(
    release: Release, namespace: Namespace, first: Object, server_side: str
) -> None:
    def replicas() -> int:
        return namespace.get("statefulsets/ringlane")["spec"]["replicas"]

    values = [{"layout": "spread"}, f"--server-side={server_side}"]
    automatic = {"autoscaling": {"enabled": True}}
    release.install(*values, first)
    until(lambda: len(namespace.all("pods")) == 3)
    claims = namespace.uids(CLAIMS)
    release.upgrade(*values, automatic)
    assert replicas() == 3
    # The autoscaler uses the same subresource.
    namespace.kubectl("scale", "statefulset", "ringlane", "--replicas=5")
    until(lambda: len(namespace.all("pods")) == 5)
    release.upgrade(*values, automatic, {"commonLabels": {"team": "shop"}})
    assert replicas() == 5
    namespace.kubectl("scale", "statefulset", "ringlane", "--replicas=3")
    until(lambda: namespace.uids(CLAIMS) == claims)


def test_releases_and_aliases_share_no_name_or_selector(
    release: Release, namespace: Namespace, tmp_path: pathlib.Path
) -> None:
    parent = release.command.parent(tmp_path / "shop", "sessions", "pageCache", "unused")
    values = {"sessions": CLUSTER, "pageCache": CLUSTER, "unused": {"enabled": False}}
    Release(namespace, tmp_path, "shop").helm("install", parent, values, {"global": {"imageRegistry": "r"}})
    # Helm refuses an object that belongs to another release.
    for name in ("a", "a-ringlane", "a" * 52 + "b", "a" * 52 + "c"):
        Release(namespace, tmp_path, name).install(PRESETS["secure"], PRESETS["failover"])
    owners = namespace.all("statefulsets")
    assert {"shop-sessions", "shop-pagecache"} < owners.keys() and len(owners) == 6
    until(lambda: len(namespace.all("pods")) == 18)
    # A backup's pod must not be taken for a server.
    for name in owners.keys() - {"shop-sessions", "shop-pagecache"}:
        namespace.kubectl("create", "job", f"--from=cronjob/{name}-backup", f"{name}-backup-1234567890")
    until(lambda: len(namespace.all("pods")) == 22)
    labels = {name: it["metadata"]["labels"] for name, it in namespace.all("pods").items()}
    kinds = "services,statefulsets,poddisruptionbudgets,networkpolicies"
    for it in json.loads(namespace.kubectl("get", kinds, "--output=json"))["items"]:
        selector = it["spec"].get("selector") or it["spec"]["podSelector"]
        selected = {
            pod for pod in labels if selector.get("matchLabels", selector).items() <= labels[pod].items()
        }
        assert selected == {
            f"{it['metadata']['name'].removesuffix('-nodes')}-{number}" for number in range(3)
        }


def test_the_image_alone_gives_a_server(release: Release, namespace: Namespace, pods: Pods) -> None:
    notes = release.install()
    pods.await_rollout()
    assert f"redis://default:PASSWORD@ringlane.{namespace.name}.svc.cluster.local:6379" in notes
    password = base64.b64decode(namespace.kubectl(*command_in(notes, "get secret"))).decode()
    client = pods.client(password=password)
    assert client.set("greeting", "hello")
    assert client.config_get("lanes", "appendonly", "save") == {"lanes": "1", "appendonly": "no", "save": ""}
    with pytest.raises(redis.AuthenticationError):
        pods.client(password=None).get("greeting")


def test_one_more_value_gives_failover(release: Release, namespace: Namespace, pods: Pods) -> None:
    release.install(CLUSTER)
    pods.await_rollout()
    fill(pods.client())
    pods.await_health()
    slots = pods.client().execute_command("CLUSTER", "SLOTS")
    primary = slots[0][2][0].split(".")[0]
    until(lambda: namespace.get("poddisruptionbudgets/ringlane")["status"]["disruptionsAllowed"] == 1)
    pods.kubelet.podman("kill", pods.kubelet.containers[primary])
    until(lambda: pods.kubelet.failures and len(pods.kubelet.endpoints["ringlane"]) == 2)
    pods.kubelet.failures.clear()

    def transacts() -> bool:
        with contextlib.suppress(redis.ConnectionError):
            return pods.client().pipeline().set("a", 1).set("b", 2).execute() == [True, True]
        return False

    pods.until(transacts)
    assert not lost(pods.client())
    until(lambda: namespace.get("poddisruptionbudgets/ringlane")["status"]["disruptionsAllowed"] == 0)


@pytest.mark.parametrize(
    ("mode", "layout"), [("journal", "single"), ("snapshots", "spread"), ("none", "single")]
)
def test_one_server_becomes_three_with_its_keys(
    release: Release, namespace: Namespace, pods: Pods, mode: str, layout: str
) -> None:
    release.install({"persistence": {"mode": mode}})
    pods.await_rollout()
    fill(pods.client())
    first = namespace.uids("pods")["ringlane-0"]
    values = [CLUSTER, JOURNAL, {"layout": layout}]
    notes = release.upgrade(*values)
    # The update stalls, and the standalone server goes on serving.
    for pod in ("ringlane-1", "ringlane-2"):
        pods.until(
            lambda pod=pod: pods.kubelet.podman.succeeds(
                pods.kubelet.containers.get(pod, "none"), "ringlane", "ping"
            )
        )
        assert "not ready" in pods.execute(pod, "ringlane", "ping", "--ready", code=1)
    assert (namespace.uids("pods")["ringlane-0"], len(pods.kubelet.endpoints["ringlane"])) == (first, 1)
    assert pods.client().set("app:last", "write")
    if mode == "none":
        assert pods.client().save()
    namespace.kubectl(*command_in(notes, "delete pod"))
    pods.await_rollout()
    pods.await_health()
    assert not lost(pods.client(), KEYS | {"app:last": "write"})
    assert "delete pod" not in release.upgrade(*values)


def test_a_journal_becomes_a_snapshot_in_two_upgrades(release: Release, pods: Pods) -> None:
    snapshots = {"persistence": {"mode": "snapshots"}}
    release.install(JOURNAL)
    pods.await_rollout()
    fill(pods.client())
    assert "needs persistence.mode=journal" in release.upgrade(CLUSTER, code=1)
    assert "settings.save" in release.upgrade(snapshots, code=1)
    for values in [JOURNAL | {"settings": {"save": "3600 1"}}, snapshots]:
        release.upgrade(values)
        pods.await_rollout()
        assert not lost(pods.client())


def test_a_cluster_returns_from_users_to_the_password(
    release: Release, namespace: Namespace, pods: Pods
) -> None:
    namespace.add_secret("users", {"users.acl": "user default off\nuser admin on >secret ~* &* +@all\n"})
    release.install(CLUSTER, {"auth": {"usersSecret": "users"}})
    pods.await_rollout()
    rules = ["reset", "on", ">" + namespace.secret("ringlane-auth")["password"], "~*", "&*", "+@all"]
    pods.client(username="admin", password="secret").execute_command("ACL SETUSER", "default", *rules)
    release.upgrade(CLUSTER)
    pods.await_rollout()
    assert pods.client().acl_deluser("admin") == 1


def test_three_nodes_become_six_and_three_again(release: Release, namespace: Namespace, pods: Pods) -> None:
    spread = {"layout": "spread"}
    release.install(spread, CLUSTER)
    pods.await_rollout()
    fill(pods.client())
    first = namespace.uids("pods")
    with load(pods.client):
        release.upgrade(spread, {"replicas": 6})
        pods.await_rollout()
        pods.await_health("ringlane-5")
        assert all(pods.client(pod=pod).info("keyspace") for pod in namespace.all("pods"))
        release.upgrade(spread, CLUSTER)
        pods.await_rollout()
    assert namespace.uids("pods") == first
    assert not lost(pods.client())

    def down() -> int:
        # The exit code tells the health, which is DEGRADED now.
        container = pods.kubelet.containers["ringlane-0"]
        command = [*pods.kubelet.podman.command, "exec", container, "ringlane", "cluster", "status", "--json"]
        status = json.loads(subprocess.run(command, capture_output=True).stdout)
        return sum(node["lives"] is False for node in status["nodes"])

    # A stopped node counts as running until its lease has expired.
    pods.until(lambda: down() == 3)
    for number in (3, 4, 5):
        host = f"ringlane-{number}.ringlane-nodes.{namespace.name}.svc.cluster.local"
        pods.execute("ringlane-0", "ringlane", "cluster", "remove", host)
    pods.await_health()
    assert not lost(pods.client())


@pytest.mark.parametrize(("layout", "mode"), [("single", "none"), ("spread", "journal")])
def test_three_nodes_are_upgraded_and_rolled_back_under_load(
    release: Release, namespace: Namespace, pods: Pods, layout: str, mode: str
) -> None:
    def limits() -> set[str]:
        return {pods.client(pod=it).config_get("maxclients")["maxclients"] for it in namespace.all("pods")}

    values = CLUSTER | {"layout": layout, "persistence": {"mode": mode}}
    release.install(values, {"settings": {"maxclients": 500}})
    pods.await_rollout()
    fill(pods.client())
    with load(pods.client):
        release.upgrade(values, {"settings": {"maxclients": 600}})
        pods.await_rollout()
        assert limits() == {"600"}
        release.helm("rollback")
        pods.await_rollout()
        assert limits() == {"500"}
    assert not lost(pods.client())


def test_a_mistyped_setting_stops_one_pod_until_the_rollback(release: Release, pods: Pods) -> None:
    release.install(CLUSTER)
    pods.await_rollout()
    with load(pods.client):
        release.upgrade(CLUSTER, {"settings": {"max-clients": 600}})
        (failure,) = until(lambda: pods.kubelet.failures)
        assert failure.startswith("ringlane-2") and "max-clients" in failure
        pods.kubelet.failures.clear()
        release.helm("rollback")
        pods.await_rollout()


def test_the_command_of_the_notes_applies_classes_and_the_layout(release: Release, pods: Pods) -> None:
    release.install(CLUSTER, {"settings": {"class": {"session": {"prefix": "session:", "ttl": "1h"}}}})
    pods.await_rollout()
    classes = {"session": {"prefix": "session:", "ttl": "10h", "evict": False}}
    notes = release.upgrade(CLUSTER, {"layout": "spread", "settings": {"class": classes}})
    pods.await_rollout()
    pods.await_health()
    client = pods.client()
    assert client.set("session:1", "a") and client.ttl("session:1") <= 3600
    apply = executed_in(notes, "cluster apply")
    assert "--change-layout" in pods.execute(*apply, code=1)
    pods.execute(*apply, "--change-layout")
    assert pods.execute("ringlane-0", "ringlane", "cluster", "layout").strip() == "spread"
    client = pods.client()
    assert client.set("session:2", "b") and client.ttl("session:2") > 3600


def test_the_command_of_the_notes_applies_new_users(
    release: Release, namespace: Namespace, pods: Pods, tmp_path: pathlib.Path
) -> None:
    passwords = add_credentials(namespace, tmp_path)
    secrets = {"auth": {"usersSecret": "ringlane-users"}, "tls": {"existingSecret": "ringlane-tls"}}
    release.install(CLUSTER, secrets)
    pods.await_rollout()
    users = (tmp_path / "users.acl").read_text() + "user reader on >secret ~* +@read +@connection\n"
    namespace.add_secret("more-users", {"users.acl": users})
    notes = release.upgrade(CLUSTER, secrets, {"auth": {"usersSecret": "more-users"}})
    pods.await_rollout()
    reader = pods.client(**tls_login(tmp_path, {"reader": "secret"}, "reader"))
    with pytest.raises(redis.AuthenticationError):
        reader.get("greeting")
    notes = notes.replace("ADMINISTRATOR", "admin").replace("PASSWORD", passwords["admin"])
    pods.execute(*executed_in(notes, "cluster apply"))
    assert reader.get("greeting") is None


def test_a_new_installation_resumes_the_removed_one(
    release: Release, namespace: Namespace, pods: Pods
) -> None:
    # Nodes that all stop at once wait this long for each other.
    values = [CLUSTER, JOURNAL, {"settings": {"shutdown-timeout": 3}}]
    release.install(*values)
    pods.await_rollout()
    fill(pods.client())
    passwords = namespace.secret("ringlane-auth")
    release.helm("uninstall")
    pods.until(lambda: not namespace.all("pods"))
    kinds = "all,configmaps,secrets,networkpolicies,poddisruptionbudgets,persistentvolumeclaims"
    left = set(namespace.kubectl("get", kinds, "--output=name").split())
    assert left == {"secret/ringlane-auth", *(f"persistentvolumeclaim/node-ringlane-{it}" for it in range(3))}
    release.install(*values)
    pods.await_rollout()
    assert namespace.secret("ringlane-auth") == passwords
    assert not lost(pods.client())


@pytest.mark.parametrize(
    ("layout", "access"), [("single", "password"), ("spread", "users"), ("spread", "certificates")]
)
def test_a_backup_reaches_the_container_that_uploads_it(
    release: Release, namespace: Namespace, pods: Pods, tmp_path: pathlib.Path, layout: str, access: str
) -> None:
    # In place of an upload, the second container restores the backup into another release.
    secret = {"secretKeyRef": {"name": "copy-ringlane-auth", "key": "password"}}
    upload = {
        "image": "ringlane",
        "env": [{"name": "PASSWORD", "valueFrom": secret}],
        "args": ["import", "--from=$(BACKUP_DIR)", "--to=redis://default:$(PASSWORD)@copy-ringlane"],
    }
    values = [CLUSTER, {"layout": layout, "backup": {"schedule": "0 0 29 2 *", "upload": upload}}]
    login = {}
    if access != "password":
        passwords = add_credentials(namespace, tmp_path)
        login = tls_login(tmp_path, passwords, "app")
        namespace.add_secret("backup", {"password": passwords["admin"]})
        backup = {"user": "admin", "passwordFrom": {"name": "backup", "key": "password"}}
        secrets = {"auth": {"usersSecret": "ringlane-users"}, "tls": {"existingSecret": "ringlane-tls"}}
        values.append(secrets | {"backup": backup, "clusterDomain": ""})
    if access == "certificates":
        namespace.add_secret(
            "with-ca", {it: (tmp_path / it).read_text() for it in ("ca.crt", "tls.crt", "tls.key")}
        )
        settings = {"tls-auth-clients": True, "tls-ca-cert-file": "/etc/ringlane/tls/ca.crt"}
        values.append({"tls": {"existingSecret": "with-ca", "caKey": "ca.crt"}, "settings": settings})
        login |= {"ssl_certfile": tmp_path / "tls.crt", "ssl_keyfile": tmp_path / "tls.key"}
    release.install(*values)
    Release(namespace, tmp_path, "copy").install({"persistence": {"volume": False}})
    pods.await_rollout()
    pods.await_rollout("copy-ringlane")
    fill(pods.client(**login))
    namespace.kubectl("create", "job", "--from=cronjob/ringlane-backup", "now")
    pods.until(lambda: namespace.get("jobs/now")["status"].get("succeeded"))
    assert not lost(pods.client("copy-ringlane"))


def test_the_seccomp_profile_allows_io_uring_and_all_that_a_node_does(
    release: Release, namespace: Namespace, pods: Pods, tmp_path: pathlib.Path
) -> None:
    # A system call that the profile lacks ends the process here, so that none fails unnoticed.
    profile = json.loads((CHART / "files/seccomp-io-uring.json").read_text())
    del profile["defaultErrnoRet"]
    (tmp_path / "strict.json").write_text(json.dumps(profile | {"defaultAction": "SCMP_ACT_KILL_PROCESS"}))
    shutil.copy(CHART / "files/seccomp-io-uring.json", tmp_path)
    pods.kubelet.profiles = tmp_path
    login = tls_login(tmp_path, add_credentials(namespace, tmp_path), "admin")
    namespace.add_secret("settings", {"ringlane.toml": 'maxmemory = "64mb"\n'})
    values = {
        "auth": {"existingSecret": "ringlane", "usersSecret": "ringlane-users"},
        "tls": {"existingSecret": "ringlane-tls"},
        "cold": {"size": "256Mi"},
        "resources": {"requests": {"cpu": "1500m"}},
        "settingsSecret": "settings",
        "sentinel": {"enabled": True},
        # OpenShift gives the pods ids of its own choice.
        "podSecurityContext": {"runAsUser": 1000650000, "runAsGroup": 0, "fsGroup": 1000650000},
    }
    release.install(CLUSTER, JOURNAL, values, {"ioUring": {"seccompProfile": "strict.json"}})
    pods.await_rollout()
    client = pods.client(**login)
    large = {f"app:{number}": f"{number:08}" * 2048 for number in range(5000)}
    assert all(client.set(key, value) for key, value in large.items())
    assert client.info("cold")["cold_keys"] > 0
    assert client.eval("return redis.call('get', KEYS[1])", 1, "app:0") and client.save()
    release.upgrade(CLUSTER, JOURNAL, values, {"ioUring": {"seccompProfile": "seccomp-io-uring.json"}})
    pods.await_rollout()
    node = pods.client(pod="ringlane-1", **login)
    assert node.info("server")["multiplexing_api"] == "io_uring"
    assert node.config_get("lanes", "cold-size") == {"lanes": "2", "cold-size": str(256 << 20)}


@pytest.mark.parametrize(
    ("values", "port"),
    [({}, 6379), (CLUSTER, 6380), (CLUSTER | {"layout": "spread"}, 6379)],
    ids=["standalone", "single", "spread"],
)
def test_the_sentinel_port_names_a_primary(release: Release, pods: Pods, values: Object, port: int) -> None:
    release.install(values, {"sentinel": {"enabled": True}})
    pods.await_rollout()
    sentinel = pods.client(port=26379, password=None)
    host, named_port = sentinel.execute_command("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster")
    assert int(named_port) == port
    (address,) = {it[0] for it in map(str.split, pods.kubelet.hosts.read_text().splitlines()) if host in it}
    password = pods.namespace.secret("ringlane-auth")["password"]
    words = ["-h", address, "-p", named_port, "set", "greeting", "hello"]
    assert pods.kubelet.network.redis("cache", *words, password=password) == "OK"


@pytest.mark.parametrize(("name", "kind"), [("single", "deployments"), ("cluster", "statefulsets")])
def test_a_manifest_applies_over_the_released_one(
    namespace: Namespace, pods: Pods, tmp_path: pathlib.Path, name: str, kind: str
) -> None:
    def apply_released(file: str) -> None:
        (tmp_path / file).write_text(
            run("git", "-C", ROOT, "show", f"{RELEASED}:packaging/kubernetes/{file}")
        )
        namespace.kubectl("apply", f"--filename={tmp_path / file}")

    def objects() -> list[str]:
        kinds = "services,deployments,statefulsets,poddisruptionbudgets,hpa,persistentvolumeclaims"
        return namespace.kubectl("get", kinds, "--output=jsonpath={.items[*].metadata.uid}").split()

    if RELEASED not in run("git", "-C", ROOT, "rev-list", "HEAD"):
        pytest.skip("the released commits are not in this clone's history (git fetch --unshallow)")
    login = tls_login(tmp_path, add_credentials(namespace, tmp_path), "app")
    files = [f"{name}.yaml", *["autoscaler.yaml"] * (name == "cluster")]
    for file in files:
        apply_released(file)
    pods.await_rollout(kind=kind)
    fill(pods.client(**login))
    before, old_pods = objects(), namespace.uids("pods")
    for file in files:
        namespace.kubectl("apply", f"--filename={MANIFESTS / file}")
    pods.await_rollout(kind=kind)
    assert objects() == before
    assert not namespace.uids("pods").items() & old_pods.items()
    assert not lost(pods.client(**login))


def test_the_password_is_rotated_as_the_manual_says(
    release: Release, namespace: Namespace, pods: Pods
) -> None:
    def values(password: str) -> Values:
        namespace.add_secret(password, {"password": password, "cluster-password": "nodes"})
        return CLUSTER | {"auth": {"existingSecret": password}}

    def is_reported() -> bool:
        return "--change-password" in pods.await_health()

    release.install(values("first"))
    pods.await_rollout()
    fill(pods.client(password="first"))
    pods.client(password="first").execute_command("ACL SETUSER default >second")
    release.upgrade(values("third"))
    pods.await_rollout()
    pods.until(is_reported)
    pods.execute("ringlane-0", "ringlane", "cluster", "apply", "--change-password", "--pass", "second")
    assert not lost(pods.client(password="third"))
    for old in ("first", "second"):
        with pytest.raises(redis.AuthenticationError):
            pods.client(password=old).ping()
    pods.until(lambda: not is_reported())
