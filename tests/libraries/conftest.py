import pytest
import redis

from support.cluster import free_port
from support.server import Server


@pytest.fixture(scope="session")
def server():
    with Server(sentinel_port=(sentinel_port := free_port())) as server:
        server.sentinel_port = sentinel_port
        yield server


@pytest.fixture
def raw(server):
    """A plain client of the empty server."""
    with redis.Redis(port=server.port, decode_responses=True) as client:
        client.flushall()
        yield client
