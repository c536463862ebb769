import pytest
import redis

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


def pytest_configure(config):
    config.addinivalue_line("markers", "standalone: is about the node itself, and does not run at a replica")
    config.add_cleanup(CLUSTERS.close)
