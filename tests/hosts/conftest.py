import pytest

from guest import Guest
from support.server import BINARY


@pytest.fixture
def guest(tmp_path):
    guest = Guest(tmp_path, {"ringlane": BINARY})
    yield guest
    guest.disk.unlink()
