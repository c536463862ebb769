"""Workers with every blocking command share a few queues. Each job must reach exactly one of them."""

import collections
import contextlib
import itertools
import random
import re
import selectors
import time

import pytest
import redis

from support.nodes import PASSWORD
from support.server import PATIENCE_SECONDS, Server
from support.single import single

# Of two lanes, the first has q0, q1 and w2, and the second has q2, w5 and w8.
WORKERS = [
    *["BLPOP q0 q1 q2 0"] * 3,
    *(f"BLPOP q{number} 0" for number in range(3)),
    "BRPOP q1 q0 0",
    "BLMPOP 0.01 2 q2 q1 LEFT COUNT 2",
    "BLMOVE q0 w2 LEFT RIGHT 0",
    "BLMOVE q1 w5 LEFT RIGHT 0",
    "BRPOPLPUSH q2 w8 0",
    "BLMOVE q1 q0 LEFT RIGHT 0",
    "BLPOP w2 w5 w8 0",
    "BZPOPMIN z0 z1 z2 0",
    "BZPOPMAX z1 0",
    "BZMPOP 0 2 z2 z0 MIN",
    "XREADGROUP GROUP g all COUNT 1 BLOCK 0 NOACK STREAMS x0 x1 x2 > > >",
    "XREADGROUP GROUP g two BLOCK 10 NOACK STREAMS x2 x0 > >",
    "XREADGROUP GROUP g one BLOCK 0 NOACK STREAMS x1 >",
    "XREAD BLOCK 0 STREAMS x0 x1 x2 $ $ $",
]
PUSHES = ["RPUSH q{} {}"] * 4 + ["ZADD z{} 1 {}", "XADD x{} MAXLEN 1000 * field {}"]
# These commands leave the job for another worker.
PASSING = ("BLMOVE", "BRPOPLPUSH", "XREAD")
WAITING_JOBS_MAX = 4


class Site:
    def __init__(self, connect):
        self.producers, self.workers = [connect(), connect()], selectors.DefaultSelector()
        self.chance, self.numbers = random.Random(1), itertools.count()
        self.waiting, self.served = set(), collections.Counter()
        for stream in range(3):
            self.call(f"XGROUP CREATE x{stream} g $ MKSTREAM")
        for command in WORKERS:
            worker = connect()
            worker.send_command(command)
            self.workers.register(worker._sock, selectors.EVENT_READ, (worker, command))

    def call(self, command):
        self.producers[0].send_command(command)
        return self.producers[0].read_response()

    def push(self):
        senders = self.chance.choices(self.producers, k=self.chance.randint(1, 6))
        for sender in senders:
            self.waiting.add(job := f"job{next(self.numbers)}")
            sender.send_command(self.chance.choice(PUSHES).format(self.chance.randrange(3), job))
        for sender in senders:
            sender.read_response()

    def work_until(self, jobs_left):
        deadline = time.monotonic() + PATIENCE_SECONDS
        while len(self.waiting) > jobs_left:
            assert time.monotonic() < deadline, f"no worker gets {self.waiting}"
            for ready, _ in self.workers.select(1):
                worker, command = ready.data
                for job in re.findall(r"job\d+", str(worker.read_response())):
                    self.served[command] += 1
                    if command.split()[0] not in PASSING:
                        assert job in self.waiting, f"{command} got {job} again"
                        self.waiting.remove(job)
                worker.send_command(command)


def run_jobs(ports, seconds, password=None):
    ports = itertools.cycle(ports)
    with contextlib.ExitStack() as stack:

        def connect():
            connection = redis.Connection(
                "127.0.0.1", next(ports), password=password, socket_timeout=PATIENCE_SECONDS
            )
            stack.callback(connection.disconnect)
            return connection

        site, end = Site(connect), time.monotonic() + seconds
        patient = {command for command in WORKERS if "0" in command.split()}
        while time.monotonic() < end or patient - set(site.served):
            assert time.monotonic() < end + PATIENCE_SECONDS, f"only these get jobs: {site.served}"
            site.push()
            site.work_until(site.chance.randrange(WAITING_JOBS_MAX))
        site.work_until(0)
        assert site.call("EXISTS q0 q1 q2 w2 w5 w8 z0 z1 z2") == 0
        print(site.served)


SECONDS = pytest.mark.parametrize("seconds", [1, pytest.param(60, marks=pytest.mark.long)])


@SECONDS
@pytest.mark.parametrize("lanes", [2, 3, 16])
def test_each_job_reaches_one_worker(lanes, seconds):
    # With three lanes, the connections stay on all of them.
    with Server(lanes=lanes, consolidate_lanes="no" if lanes == 3 else "yes") as server:
        run_jobs([server.port], seconds)


@SECONDS
def test_each_job_reaches_one_worker_in_the_layout_single(tmp_path, seconds):
    with single(tmp_path) as cluster:
        run_jobs(cluster.ports, seconds, PASSWORD)
