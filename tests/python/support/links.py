"""Counts the sockets between the nodes of a cluster, and checks that writes through them run once and in order."""

import concurrent.futures
import contextlib
import itertools
import os
import pathlib
import threading

import redis

from support.cluster import until
from support.nodes import connect

# So many keys reach every lane of a small cluster.
KEYS = 150
ESTABLISHED = "01"
# Two nodes have up to so many connections besides the links of their lanes.
CONTROL_CONNECTIONS_MAX = 4


def inodes(server):
    found = set()
    for file in pathlib.Path(f"/proc/{server.process.pid}/fd").iterdir():
        with contextlib.suppress(FileNotFoundError):
            found.add(os.readlink(file).removeprefix("socket:[").removesuffix("]"))
    return found


def sockets_between(cluster, one, other):
    """The connections between two nodes, each named by the socket of the node that opened it."""
    rows = [line.split() for line in pathlib.Path("/proc/net/tcp").read_text().splitlines()[1:]]
    called = {row[9]: int(row[2].split(":")[1], 16) for row in rows if row[3] == ESTABLISHED}
    return {
        inode
        for caller, port in [(one, other), (other, one)]
        for inode in inodes(cluster.servers[caller])
        if called.get(inode) == port + 10000
    }


class Writer:
    """Appends rising numbers to lists on all lanes, in pipelines at the level quorum."""

    def __init__(self, port, name):
        self.client = connect(port)
        self.client.execute_command("CLIENT", "CONSISTENCY", "quorum")
        self.keys = [f"{name}:{key}" for key in range(KEYS)]
        self.acknowledged = {key: [] for key in self.keys}
        self.errors = []
        self.rounds = 0

    def run(self, done):
        connection = self.client.connection
        for number in itertools.takewhile(lambda _: not done.wait(0.02), itertools.count(0, 2)):
            writes = [(key, number + step) for key in self.keys for step in range(2)]
            connection.send_packed_command(connection.pack_commands([("RPUSH", *it) for it in writes]))
            for key, value in writes:
                try:
                    connection.read_response()
                    self.acknowledged[key].append(value)
                except redis.ResponseError as error:
                    self.errors.append(str(error))
            self.rounds += 1

    def check(self):
        for key, acknowledged in self.acknowledged.items():
            stored = [int(value) for value in self.client.lrange(key, 0, -1)]
            assert stored == sorted(set(stored)), f"{key} has a write twice or out of order"
            assert set(acknowledged) <= set(stored), f"{key} has lost a write"


@contextlib.contextmanager
def writing(ports, name):
    """Runs a writer for each entry of `ports`, and checks the lists in the end."""
    writers = [Writer(port, f"{name}:{number}") for number, port in enumerate(ports)]
    done = threading.Event()
    with concurrent.futures.ThreadPoolExecutor(len(writers)) as pool:
        runs = [pool.submit(writer.run, done) for writer in writers]
        try:
            wait_for_rounds(writers)
            yield writers
            wait_for_rounds(writers)
        finally:
            done.set()
    for writer, run in zip(writers, runs, strict=True):
        run.result()
        writer.check()
        writer.client.close()


def wait_for_rounds(writers):
    """Waits until each writer has sent a whole pipeline and has its replies."""
    wanted = [(writer, writer.rounds + 2) for writer in writers]
    until(lambda: all(writer.rounds >= rounds for writer, rounds in wanted))
