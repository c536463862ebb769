import pytest
import redis

from certificates import Authority
from faulty_disk import FaultyDisk, compile_library
from persistence import Instance
from replica import CLUSTERS, serve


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
    config.addinivalue_line("markers", "standalone: is about the node itself, and does not run at a replica")
    config.addinivalue_line("markers", "long: runs in `scripts/test long`, not in the usual run")
    config.add_cleanup(CLUSTERS.close)
