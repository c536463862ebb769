"""Runs the servers and programs with which the memcached port is tested. `scripts/test` installs them."""

import contextlib
import getpass
import subprocess

from support.cluster import free_port, until
from support.nodes import PASSWORD, Cluster, is_listening
from support.peers import DEBIAN
from support.server import PATIENCE_SECONDS, ROOT

DEBIAN_MEMCACHED = DEBIAN / "usr/bin/memcached"
MEMCCAPABLE = "memccapable"

# Only the stage `memcached` of the long tier installs these. The source has the Perl tests in t/, and `memcached-debug`.
REFERENCE_SOURCE = ROOT / ".tools/memcached-1.6.45"
REFERENCE_MEMCACHED = REFERENCE_SOURCE / "memcached"
NUTCRACKER = DEBIAN / "usr/sbin/nutcracker"


class OpenCluster(Cluster):
    """Three nodes with memcached ports, whose clients need no password."""

    def __init__(self, directory, **settings):
        super().__init__(directory, memcached_port=0, requirepass="", cluster_password=PASSWORD, **settings)

    def memcached_ports(self):
        """Those of the running nodes."""
        return [server.memcached_port for server in self.servers.values()]


def run_program(name, *arguments):
    """Runs a file of memcached/programs, and returns what it prints."""
    path = ROOT / "tests/python/memcached/programs" / name
    command = [{".mjs": "node", ".php": "php", ".rb": "ruby"}[path.suffix], path, *arguments]
    done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_SECONDS)
    assert (done.returncode, done.stderr) == (0, ""), done.stdout + done.stderr
    return done.stdout


@contextlib.contextmanager
def listening(command, port):
    """Runs a program, and yields the port once the program listens there."""
    with subprocess.Popen(command, stdin=subprocess.DEVNULL) as process:
        try:
            until(lambda: is_listening(port) or process.poll() is not None)
            assert process.poll() is None, f"{command} did not start"
            yield port
            assert process.poll() is None, f"{command} ended during the test"
        finally:
            process.kill()


def running_memcached(*arguments, program=DEBIAN_MEMCACHED):
    """Use it in a `with`, which gives the port."""
    port = free_port()
    return listening([program, "-l", "127.0.0.1", "-p", str(port), "-u", getpass.getuser(), *arguments], port)
