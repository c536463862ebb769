"""Runs Helm on the chart, and makes the files that its users need."""

from __future__ import annotations

import json
import os
import pathlib
import re
import tempfile
from typing import Any

import yaml

from machines import ROOT, run

CHART = ROOT / "packaging/helm/ringlane"
MANIFESTS = ROOT / "packaging/kubernetes"
MANUAL = ROOT / "docs/kubernetes.md"
PRESETS = {file.stem: file for file in sorted((ROOT / "packaging/helm/presets").glob("*.yaml"))}
IMAGE = {"image": {"repository": "registry.example/ringlane"}}
# An object of Kubernetes, or a part of one.
Object = dict[str, Any]
Values = Object | pathlib.Path


class Helm:
    """Helm with a home of its own. It knows no cluster but that of `kubeconfig`."""

    def __init__(self, directory: pathlib.Path, kubeconfig: pathlib.Path | None = None) -> None:
        self.directory = directory
        kubeconfig = kubeconfig or directory / "no-cluster"
        variables = [f"PATH={os.environ['PATH']}", f"HOME={directory}", f"KUBECONFIG={kubeconfig}"]
        self.command = ["env", "--ignore-environment", *variables, "helm"]

    def __call__(self, *words: Values | str, code: int = 0) -> str:
        """Each dictionary and each YAML file among the words is a set of values."""
        return run(*self.command, *map(self.argument, words), code=code)

    def argument(self, word: Values | str) -> str:
        if isinstance(word, dict):
            with tempfile.NamedTemporaryFile("w", dir=self.directory, delete=False) as file:
                json.dump(word, file)
            return f"--values={file.name}"
        is_file = isinstance(word, pathlib.Path) and word.suffix == ".yaml"
        return f"--values={word}" if is_file else str(word)

    def render(self, *values: Values, release: str = "shop", chart: pathlib.Path = CHART) -> list[Object]:
        image = [IMAGE] if chart == CHART else []
        return list(yaml.load_all(self("template", release, chart, *image, *values), yaml.CSafeLoader))

    def parent(self, directory: pathlib.Path, *aliases: str) -> pathlib.Path:
        """A chart that depends on the packed chart under each of these aliases."""
        version = yaml.safe_load((CHART / "Chart.yaml").read_text())["version"]
        dependencies = [
            {"name": "ringlane", "version": version, "alias": it, "condition": f"{it}.enabled"}
            for it in aliases
        ]
        self("package", CHART, f"--destination={directory}/charts")
        about = {"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": dependencies}
        (directory / "Chart.yaml").write_text(json.dumps(about))
        (directory / "values.yaml").write_text(json.dumps({it: IMAGE | {"enabled": True} for it in aliases}))
        return directory


def make_credentials(directory: pathlib.Path, namespace: str = "default") -> dict[str, str]:
    """Makes ca.crt, tls.crt, tls.key and users.acl as the manual says, and returns the password of each user."""
    steps = re.findall(r"^```sh\n(.*?)^```", (ROOT / "docs/security.md").read_text(), re.M | re.S)
    (names,) = re.findall(r'NAMES=".*"', MANUAL.read_text().replace(".default.", f".{namespace}."))
    run("env", "-C", directory, "bash", "-ec", re.sub("NAMES=.*", names, steps[0]) + steps[1])
    return dict(re.findall(r"user (\w+) on >(\w+)", (directory / "users.acl").read_text()))
