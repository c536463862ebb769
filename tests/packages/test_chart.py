"""What Helm makes of the chart without a cluster. RINGLANE_WRITE=1 regenerates the files that are derived from others."""

from __future__ import annotations

import functools
import json
import os
import pathlib
import re
import tomllib
from collections.abc import Iterator

import kubernetes_validate
import pytest
import yaml

from chart import CHART, IMAGE, MANIFESTS, MANUAL, PRESETS, Helm, Object
from machines import ROOT

CLUSTER = {"replicas": 3}
SCHEMA = json.loads((CHART / "values.schema.json").read_text())
# kubernetes-validate knows only the objects of Kubernetes itself.
CUSTOM_KINDS = {"Certificate", "PodMonitor", "PrometheusRule"}
# The labels with a version would change the manifests in each release, and Helm does not manage those objects.
HELMS_LINES = r"^(# Source: | +(helm\.sh/chart|app\.kubernetes\.io/(version|managed-by)): ).*\n"


def one(objects: list[Object], kind: str) -> Object:
    (found,) = (it for it in objects if it["kind"] == kind)
    return found


def pod(objects: list[Object]) -> Object:
    return one(objects, "StatefulSet")["spec"]["template"]


def server(objects: list[Object]) -> Object:
    (container,) = pod(objects)["spec"]["containers"]
    return container


def variables(objects: list[Object]) -> Object:
    found = {it["name"].removeprefix("RINGLANE_"): it.get("value", it) for it in server(objects)["env"]}
    assert len(found) == len(server(objects)["env"])
    return found


def validate(objects: list[Object]) -> None:
    for it in objects:
        if it["kind"] not in CUSTOM_KINDS:
            kubernetes_validate.validate(it, "1.31", strict=True)


def keep_current(file: pathlib.Path, text: str) -> None:
    if os.environ.get("RINGLANE_WRITE"):
        file.write_text(text)
    assert file.read_text() == text, f"run this test with RINGLANE_WRITE=1 to regenerate {file.name}"


@pytest.mark.parametrize("preset", PRESETS)
def test_a_preset_is_valid(helm: Helm, preset: str) -> None:
    helm("lint", "--strict", CHART, IMAGE, PRESETS[preset])
    objects = helm.render(PRESETS[preset])
    validate(objects)
    spec = pod(objects)["spec"]
    assert (len(spec["containers"]), "initContainers" in spec) == (1, False)
    assert spec["enableServiceLinks"] is False
    assert "helm.sh/hook" not in json.dumps(objects)


@pytest.mark.parametrize("name", ["single", "cluster", "autoscaler"])
def test_a_manifest_is_current(helm: Helm, name: str) -> None:
    values = ROOT / "packaging/helm/manifests"
    templates = {
        "single": ["service", "deployment"],
        "cluster": ["service", "headless-service", "disruption-budget", "statefulset"],
        # Applied over cluster.yaml, a StatefulSet without `replicas` would shrink to one pod.
        "autoscaler": ["autoscaler"],
    }[name]
    only = [f"--show-only=templates/{it}.yaml" for it in templates]
    files = [values / "common.yaml", values / f"{name}.yaml"]
    # The manifests must suit the oldest version that the chart supports.
    text = helm("template", "ringlane", CHART, "--kube-version=1.27.0", *files, *only)
    text = re.sub(r"\n\n+", "\n", re.sub(HELMS_LINES, "", text, flags=re.M)).removeprefix("---\n")
    header = "".join(re.findall(r"^#.*\n", (values / f"{name}.yaml").read_text(), re.M))
    source = (
        "# tests/packages/test_chart.py renders this file from the Helm chart and packaging/helm/manifests.\n"
    )
    keep_current(MANIFESTS / f"{name}.yaml", header + source + text)


def test_the_alert_rules_are_current(helm: Helm) -> None:
    rules = (ROOT / "docs/prometheus-rules.yml").read_text()
    keep_current(CHART / "files/prometheus-rules.yml", rules)
    assert one(helm.render({"metrics": {"rules": True}}), "PrometheusRule")["spec"] == yaml.safe_load(rules)


def test_the_chart_has_the_version_of_the_server() -> None:
    about = yaml.safe_load((CHART / "Chart.yaml").read_text())
    (version,) = re.findall(r'^version = "(.*)"$', (ROOT / "Cargo.toml").read_text(), re.M)
    assert (about["version"], about["appVersion"]) == (version, version)


def test_the_schema_describes_every_value() -> None:
    def described(schema: Object, values: Object, prefix: str) -> Iterator[str]:
        for name, value in values.items():
            assert schema["properties"][name]["description"]
            yield prefix + name
            if value and "description" in json.dumps(schema["properties"][name].get("properties")):
                yield from described(schema["properties"][name], value, f"{prefix}{name}.")

    paths = set(described(SCHEMA, yaml.safe_load((CHART / "values.yaml").read_text()), ""))
    templates = "".join(file.read_text() for file in (CHART / "templates").iterdir())
    used = set(re.findall(r"\.Values\.((?!settings\.)\w+(?:\.\w+)?)", templates))
    assert len(used) > 40 and used <= paths
    assert not [path for path in paths if not re.search(rf'[."]{path.rsplit(".")[-1]}\b', templates)]


def test_the_manual_names_only_values_that_exist() -> None:
    paths = re.findall(r"--set (\w+(?:\.\w+)*)=", MANUAL.read_text())
    for row in re.findall(r"^\| (`.*?) \|", MANUAL.read_text().split("\n## ")[1], re.M):
        paths += re.findall(r"`(\w+(?:\.\w+)*)`", row)
    assert len(paths) > 15
    for path in paths:
        assert functools.reduce(lambda schema, name: schema["properties"][name], path.split("."), SCHEMA)


@pytest.mark.parametrize(
    ("values", "words"),
    [
        ("image.repository=", ["image.repository is required"]),
        ("replicaCount=3,persistence.enabled=true", ["'replicaCount'", "/persistence", "'enabled'"]),
        ("replicas=2", ["/replicas", "1, or 3 or more"]),
        ("replicas=0,layout=sharded,cold.size=1gb", ["/replicas", "/layout", "/cold/size"]),
        ("replicas=3,persistence.mode=snapshots", ["/persistence/mode", "replicas"]),
        ("replicas=3,persistence.volume=false,workload=Deployment", ["/persistence/volume", "/workload"]),
        ("persistence.mode=journal,persistence.volume=false", ["/persistence/volume", "persistence.mode"]),
        ("autoscaling.enabled=true,autoscaling.minReplicas=2", ["/layout", "/autoscaling/minReplicas"]),
        ("layout=spread,autoscaling.enabled=true,autoscaling.minReplicas=25", ["autoscaling.maxReplicas"]),
        ("layout=spread,autoscaling.enabled=true,settings.shutdown-timeout=1700", ["less than 1800"]),
        ("tls.existingSecret=a,tls.issuerRef.name=b", ["/tls/issuerRef", "tls.existingSecret"]),
        ("cold.size=1Gi,cold.volume.emptyDir.medium=Memory", ["/cold/volume/emptyDir/medium", "direct I/O"]),
        ("cold.volume.emptyDir.sizeLimit=1Gi,service.nodePort=30000", ["cold.size", "service.type"]),
        ("settingsSecret=a,settings.maxclients=5", ["/settings/maxclients", "settingsSecret"]),
        ("settings.appendonly=true,settings.port=1,settings.save=1 1", ["/appendonly", "/port", "/save"]),
        ("settings.maxmemory_policy=noeviction", ["as settings.maxmemory-policy"]),
        ("settings.maxmemory=512Mi", ["settings.maxmemory", "kb, mb or gb"]),
        ("settings.maxmemory=4GB", ["settings.maxmemory must be below resources.limits.memory"]),
        ("settings.maxmemory=500000000,resources.limits.memory=0.5G", ["settings.maxmemory must be below"]),
        ("settings.maxmemory=0", ["settings.maxmemory must be below"]),
        ("settings.maxmemory=100%", ["settings.maxmemory must be below"]),
        ("resources.limits.memory=512m", ["resources.limits.memory needs a unit"]),
        ("image.repository=registry.example:5000/ringlane:1.0", ["image.repository", "image.tag"]),
        ("service.port=8379", ["service.port must differ"]),
        ("service.port=11211,memcached.enabled=true", ["service.port must differ"]),
        ("settings.memcached-port=11211", ["/settings/memcached-port", "memcached.enabled"]),
        ("auth.usersSecret=a,settings.user.b=on", ["/settings/user", "auth.usersSecret"]),
        ("auth.usersSecret=a,metrics.podMonitor=true", ["/metrics/passwordFrom"]),
        ("auth.usersSecret=a,backup.schedule=@daily", ["/backup/passwordFrom", "/backup/upload"]),
        ("resources.requests.cpu=0,resources.limits=null", ["/resources/requests/cpu", "settings.maxmemory"]),
        ("replicas=3,extraEnv[0].name=RINGLANE_SHUTDOWN_TIMEOUT", ["extraEnv", "RINGLANE_SHUTDOWN_TIMEOUT"]),
        (
            "selectorLabels.a=b,commonLabels.a=b,backup.schedule=@daily,backup.upload.image=c",
            ["selectorLabels"],
        ),
        (f"fullnameOverride={'a' * 46},persistence=null", ["/fullnameOverride", "'persistence'"]),
    ],
)
def test_a_mistake_is_refused_by_name(helm: Helm, values: str, words: list[str]) -> None:
    said = helm("template", "shop", CHART, IMAGE, f"--set={values}", code=1)
    assert all(word in said for word in words), said


@pytest.mark.parametrize("size", ["1000mb", "1g", "75%", 900_000_000])
def test_maxmemory_may_be_below_the_limit(helm: Helm, size: str | int) -> None:
    assert "maxmemory = " in helm("template", "shop", CHART, IMAGE, f"--set=settings.maxmemory={size}")


def test_an_empty_value_may_be_null(helm: Helm) -> None:
    def nulls(values: Object) -> Object:
        inner = {name: nulls(it) for name, it in values.items() if isinstance(it, dict) and nulls(it)}
        return inner | {name: None for name, it in values.items() if it in ("", [], {})}

    used = {
        "layout": "spread",
        "auth": {"existingSecret": "passwords"},
        "tls": {"existingSecret": "certificate"},
        "autoscaling": {"enabled": True},
        "metrics": {"podMonitor": True, "rules": True},
        "backup": {"schedule": "@daily", "upload": {"image": "uploader"}},
    }
    defaults = yaml.safe_load((CHART / "values.yaml").read_text())
    assert helm.render(nulls(defaults), IMAGE, used) == helm.render(used)


def test_two_renderings_with_an_existing_secret_are_identical(helm: Helm) -> None:
    values = [IMAGE, PRESETS["sharded"], PRESETS["failover"], {"auth": {"existingSecret": "passwords"}}]
    assert helm("template", "shop", CHART, *values) == helm("template", "shop", CHART, *values)


def test_scaling_and_certificates_restart_nothing_but_settings_do(helm: Helm) -> None:
    values = CLUSTER | {"settings": {"maxclients": 100}, "tls": {"issuerRef": {"name": "first"}}}
    before = pod(helm.render(values))
    assert pod(helm.render(values, {"replicas": 6, "tls": {"issuerRef": {"name": "second"}}})) == before
    after = pod(helm.render(values, {"settings": {"maxclients": 200}}))
    assert after["spec"] == before["spec"]
    assert after["metadata"]["annotations"] != before["metadata"]["annotations"]


def test_the_grace_period_follows_the_shutdown_timeout(helm: Helm) -> None:
    values = {"settings": {"shutdown-timeout": 600}, "persistence": {"saveSeconds": 30}}
    objects = helm.render(PRESETS["sharded"], values, {"settingsSecret": "settings"})
    assert variables(objects)["SHUTDOWN_TIMEOUT"] == "600"
    assert pod(objects)["spec"]["containers"][0]["lifecycle"] == {"preStop": {"sleep": {"seconds": 5}}}
    assert pod(objects)["spec"]["terminationGracePeriodSeconds"] == 635
    (policy,) = one(objects, "HorizontalPodAutoscaler")["spec"]["behavior"]["scaleDown"]["policies"]
    assert policy["periodSeconds"] > 635
    assert "ConfigMap" not in {it["kind"] for it in objects}


def test_the_autoscaler_owns_the_size_and_finds_its_gauge(helm: Helm) -> None:
    objects = helm.render(PRESETS["sharded"])
    spec = one(objects, "StatefulSet")["spec"]
    assert "replicas" not in spec
    assert spec["persistentVolumeClaimRetentionPolicy"] == {"whenScaled": "Delete", "whenDeleted": "Retain"}
    (metric,) = one(objects, "HorizontalPodAutoscaler")["spec"]["metrics"]
    (endpoint,) = one(objects, "PodMonitor")["spec"]["podMetricsEndpoints"]
    labels = {it["targetLabel"]: it["replacement"] for it in endpoint["relabelings"]}
    assert metric["external"]["metric"]["selector"]["matchLabels"] == labels


@pytest.mark.parametrize(
    ("layout", "flag", "closes"), [("single", "--ready", "yes"), ("spread", "--serving", None)]
)
def test_a_layout_has_its_probe(helm: Helm, layout: str, flag: str, closes: str | None) -> None:
    objects = helm.render(CLUSTER, {"layout": layout})
    assert server(objects)["readinessProbe"]["exec"]["command"] == ["ringlane", "ping", flag]
    assert variables(objects).get("CLUSTER_CLOSE_WHEN_DOWN") == closes


def test_settings_become_toml(helm: Helm) -> None:
    tables = {
        "user": {"app": 'on >a"b\\c ~* +@all'},
        "class": {"a.b": {"prefix": "é:", "tags": ["x", "y"]}},
        "origin": {"api": {"url": "http://api/{key}?a&b", "headers": {"A": "1\n", "B c": "2"}}},
    }
    plain = {"maxmemory": 8_000_000_000, "rename-command": [["FLUSHALL", ""]], "lanes": 3}
    settings = tables | plain | {"appendfsync": False, "timeout": None}
    objects = helm.render({"settings": settings, "resources": {"limits": {"memory": "10Gi"}}})
    text = one(objects, "ConfigMap")["data"]["ringlane.toml"]
    assert tomllib.loads(text) == tables | plain | {"appendfsync": "no"}
    assert "maxmemory = 8000000000\n" in text
    # The file of the image is replaced, and the probes of running pods must not see a later version.
    for name, value in tomllib.loads((ROOT / "packaging/image.toml").read_text()).items():
        assert variables(objects)[name.upper().replace("-", "_")] == value
    (mount,) = (it for it in server(objects)["volumeMounts"] if "subPath" in it)
    assert (mount["mountPath"], variables(objects)["LANES"]) == (variables(objects)["CONFIG"], "3")


def test_the_certificate_has_the_names_that_clients_are_given(helm: Helm) -> None:
    objects = helm.render(PRESETS["secure"], {"clusterDomain": "k8s.example"})
    certificate = one(objects, "Certificate")["spec"]
    announced = variables(objects)["ANNOUNCE_HOST"].replace("$(POD_NAME)", "*")
    service = {"shop-ringlane", "shop-ringlane.default.svc", "shop-ringlane.default.svc.k8s.example"}
    assert {announced.replace("$(POD_NAMESPACE)", "default"), *service} <= set(certificate["dnsNames"])
    assert {"name": "tls", "secret": {"secretName": certificate["secretName"]}} in pod(objects)["spec"][
        "volumes"
    ]


def test_only_nodes_reach_the_node_port(helm: Helm) -> None:
    objects = helm.render(PRESETS["secure"], {"sentinel": {"enabled": True}})
    job = one(objects, "CronJob")["spec"]["jobTemplate"]["spec"]["template"]

    def reachable(labels: Object) -> set[int]:
        ports: set[int] = set()
        for rule in one(objects, "NetworkPolicy")["spec"]["ingress"]:
            if any(it["podSelector"]["matchLabels"].items() <= labels.items() for it in rule["from"]):
                for it in rule.get("ports", [{"port": 1, "endPort": 65535}]):
                    ports.update(range(it["port"], it.get("endPort", it["port"]) + 1))
        return ports

    of_clients = {6379, 6380, 8379, 26379, *range(7379, 7379 + 256)}
    assert reachable({"cache-client": "true"}) == reachable(job["metadata"]["labels"]) == of_clients
    assert 16379 in reachable(pod(objects)["metadata"]["labels"])
    assert not reachable(pod(helm.render(release="other"))["metadata"]["labels"])


@pytest.mark.parametrize(
    ("preset", "name"), [("failover", "MEMCACHED_PORT"), ("secure", "MEMCACHED_TLS_PORT")]
)
def test_the_memcached_port_is_reachable(helm: Helm, preset: str, name: str) -> None:
    objects = helm.render(PRESETS[preset], {"memcached": {"enabled": True}})
    validate(objects)
    assert [it for it in variables(objects).items() if "MEMCACHED" in it[0]] == [(name, "11211")]
    assert {"name": "memcached", "containerPort": 11211} in server(objects)["ports"]
    services = [it["spec"]["ports"] for it in objects if it["kind"] == "Service"]
    assert [{"name": "memcached", "port": 11211} in ports for ports in services] == [True, True]
    assert {"protocol": "TCP", "port": 11211} in one(objects, "NetworkPolicy")["spec"]["ingress"][1]["ports"]


# With --reuse-values, a release of an earlier chart lacks the value.
@pytest.mark.parametrize("values", [{}, {"memcached": None}])
def test_the_memcached_port_is_closed_by_default(helm: Helm, values: Object) -> None:
    assert not re.search(r"\b11211\b", json.dumps(helm.render(CLUSTER, values)))


def test_long_names_fit_and_stay_apart(helm: Helm) -> None:
    names = []
    for release in ["a" * 52 + "b", "a" * 52 + "c", "1.a", "1-a"]:
        objects = helm.render(PRESETS["secure"], release=release)
        names += [(it["kind"], it["metadata"]["name"]) for it in objects]
    assert len(set(names)) == len(names)
    assert all(re.fullmatch("[a-z][-a-z0-9]{0,51}", name) for _, name in names)


def test_the_usual_values_pass_through(helm: Helm) -> None:
    of_pod = {
        "tolerations": [{"key": "cache", "operator": "Exists"}],
        "nodeSelector": {"disk": "ssd"},
        "affinity": {"nodeAffinity": {}},
        "priorityClassName": "high",
        "serviceAccountName": "cache",
    }
    service = {"type": "LoadBalancer", "loadBalancerSourceRanges": ["10.0.0.0/8"], "loadBalancerClass": "a/b"}
    digest = "sha256:" + "0" * 64
    values = {
        "global": {"imageRegistry": "mirror.example", "imagePullSecrets": ["shared"], "ofTheParent": 1},
        "image": {"repository": "cache/ringlane", "digest": digest},
        "imagePullSecrets": [{"name": "own"}],
        "service": service | {"port": 6000, "annotations": {"a": "1"}},
        "commonLabels": {"team": "shop"},
        "podLabels": {"tier": "cache", "app.kubernetes.io/component": "other"},
        "podAnnotations": {"b": "2"},
        "podSecurityContext": {"runAsUser": None, "runAsGroup": None, "fsGroup": None},
        "extraEnv": [{"name": "TZ", "value": "UTC"}],
        "extraVolumes": [{"name": "roots", "configMap": {"name": "roots"}}],
        "extraVolumeMounts": [{"name": "roots", "mountPath": "/roots"}],
    }
    objects = helm.render(CLUSTER, of_pod, values)
    validate(objects)
    metadata, spec = pod(objects)["metadata"], pod(objects)["spec"]
    assert of_pod.items() <= spec.items()
    assert not {"runAsUser", "runAsGroup", "fsGroup"} & spec["securityContext"].keys()
    assert spec["imagePullSecrets"] == [{"name": "own"}, {"name": "shared"}]
    assert server(objects)["image"] == f"mirror.example/cache/ringlane@{digest}"
    assert (variables(objects)["TZ"], spec["volumes"]) == ("UTC", values["extraVolumes"])
    assert server(objects)["volumeMounts"][-1:] == values["extraVolumeMounts"]
    assert all(it["metadata"]["labels"]["team"] == "shop" for it in [*objects, pod(objects)])
    (front,) = (it for it in objects if it["kind"] == "Service" and "type" in it["spec"])
    assert service.items() <= front["spec"].items() and front["metadata"]["annotations"] == {"a": "1"}
    assert front["spec"]["ports"][0] == {"name": "redis", "port": 6000, "targetPort": 6379}
    assert (front["spec"]["selector"] | {"tier": "cache"}).items() <= metadata["labels"].items()
    assert metadata["annotations"] == {"b": "2"}
