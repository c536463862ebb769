"""A network namespace with only a loopback interface. Sockets, threads and processes stay where they were made."""

import contextlib
import ctypes
import os
import subprocess

import pytest

CLONE_NEWNET = 0x40000000
CURRENT = "/proc/thread-self/ns/net"
LIBC = ctypes.CDLL(None, use_errno=True)


def check(result):
    if result != 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


@contextlib.contextmanager
def returning():
    with open(CURRENT) as before:
        try:
            yield
        finally:
            check(LIBC.setns(before.fileno(), CLONE_NEWNET))


class Namespace:
    """A test that may not make one is skipped."""

    def __init__(self):
        if subprocess.run(["unshare", "--net", "true"], capture_output=True).returncode != 0:
            pytest.skip("network namespaces need CAP_SYS_ADMIN")
        with returning():
            check(LIBC.unshare(CLONE_NEWNET))
            subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
            self.descriptor = os.open(CURRENT, os.O_RDONLY)

    def close(self):
        os.close(self.descriptor)

    @contextlib.contextmanager
    def entered(self):
        """Moves the calling thread into it."""
        with returning():
            check(LIBC.setns(self.descriptor, CLONE_NEWNET))
            yield
