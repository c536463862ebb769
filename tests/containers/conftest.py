from __future__ import annotations

import os
import pathlib
import shutil
from collections.abc import Iterator

import pytest

from engine import IMAGE, PACKAGES, ROOT, attempt, docker


@pytest.fixture(scope="session", autouse=True)
def images() -> None:
    # The tests remove all containers and volumes of their engine.
    if not pathlib.Path(os.environ.get("DOCKER_CONFIG", "")).parent.name.startswith("ringlane-docker."):
        pytest.exit("these tests need a private engine; run: scripts/test long containers", returncode=1)
    for file in PACKAGES.glob("ringlane-*.tar"):
        docker("load", "--input", file)
    # The Compose files would build the image if it did not have this name.
    docker("tag", IMAGE, "ringlane")


@pytest.fixture(autouse=True)
def workspace(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Runs a test in a directory with a copy of `packaging`, and with an engine that has only the images."""
    shutil.copytree(ROOT / "packaging", tmp_path / "packaging", ignore=shutil.ignore_patterns(".env"))
    monkeypatch.chdir(tmp_path)
    yield
    for container in docker("ps", "--all", "--quiet").split():
        # pytest shows this if the test has failed.
        print(attempt("docker", "logs", "--tail=30", container).stdout)
        docker("rm", "--force", container)
    for volume in docker("volume", "ls", "--quiet").split():
        docker("volume", "rm", volume)
    docker("network", "prune", "--force")
