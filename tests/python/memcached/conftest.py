import pytest

from support.memcached import running_memcached


@pytest.fixture
def real_memcached():
    """The port of an empty memcached from Debian."""
    with running_memcached() as port:
        yield port
