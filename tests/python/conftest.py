import os
import zlib

import pytest
import redis

from support.certificates import Authority
from support.faulty_disk import FaultyDisk, compile_library
from support.persistence import Instance
from support.replica import CLUSTERS, serve

GIVEN_BACKEND = os.environ.get("RINGLANE_IO")
# With this variable, which Podman and LXC set, the log and `doctor` would warn about every server on loopback.
os.environ.pop("container", None)


def backend_of(path):
    """Half of the files run with epoll, and the other half if TEST_TURN is odd. RINGLANE_IO overrides that."""
    turn = int(os.environ.get("TEST_TURN", "0"))
    return GIVEN_BACKEND or ("auto", "epoll")[(zlib.crc32(path.name.encode()) + turn) % 2]


@pytest.fixture(scope="module", autouse=True)
def backend(request):
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("RINGLANE_IO", backend_of(request.path))
        yield


def pytest_runtest_setup(item):
    item.add_report_section("setup", "backend", f"RINGLANE_IO={backend_of(item.path)}")


@pytest.fixture(scope="module")
def server():
    with serve() as server:
        yield server


@pytest.fixture(params=[2, 3], ids=["RESP2", "RESP3"])
def client(server, request):
    """redis-py in both versions of the protocol, on an empty server."""
    client = redis.Redis(port=server.port, protocol=request.param, decode_responses=True)
    client.flushall()
    yield client
    client.close()


@pytest.fixture
def instance(tmp_path):
    """A standalone server with a directory of its own. The test starts it."""
    with Instance(tmp_path / "data") as instance:
        yield instance


@pytest.fixture(scope="session")
def faulty_disk_library(tmp_path_factory):
    return compile_library(tmp_path_factory.mktemp("library"))


@pytest.fixture
def disk(faulty_disk_library, tmp_path):
    return FaultyDisk(faulty_disk_library, tmp_path)


@pytest.fixture(scope="session")
def authority(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("certificates"))


@pytest.fixture(scope="session")
def identity(authority):
    """A certificate for this host, which servers and clients can both use. It names no user."""
    return authority.issue()


def pytest_configure(config):
    config.add_cleanup(CLUSTERS.close)
