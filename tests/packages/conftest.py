from __future__ import annotations

import shutil
from collections.abc import Iterator

import pytest

from chart import Helm
from machines import PACKAGES, Network, Podman, leave_mounts


@pytest.fixture(scope="session", autouse=True)
def own_mounts() -> None:
    leave_mounts()


@pytest.fixture(scope="session")
def podman(tmp_path_factory: pytest.TempPathFactory) -> Podman:
    return Podman(tmp_path_factory.mktemp("podman"))


@pytest.fixture
def network(request: pytest.FixtureRequest) -> Iterator[Network]:
    """Machines with the names that the test gives, or one."""
    with Network(*getattr(request, "param", ["cache"])) as network:
        yield network


@pytest.fixture(scope="session")
def image(podman: Podman) -> str:
    (file,) = PACKAGES.glob("ringlane-*-image-*.tar")
    return podman.load(file)


@pytest.fixture(scope="session")
def redis_image(podman: Podman) -> str:
    (file,) = PACKAGES.glob("ringlane-*-redis-*.tar")
    return podman.load(file)


@pytest.fixture(scope="session")
def helm(tmp_path_factory: pytest.TempPathFactory) -> Helm:
    """Helm without a cluster."""
    if not shutil.which("helm"):
        pytest.skip("Helm is not installed, and conda-forge's needs micromamba")
    return Helm(tmp_path_factory.mktemp("helm"))
