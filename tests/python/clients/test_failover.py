"""Unmodified frameworks with their default settings keep working through a failover and an outage of the layout `single`.

Each application in `failover/` doubles the numbers on its input by means of its framework. They all share one cluster.
No application or worker is restarted, and no worker handles errors. All frameworks but BullMQ pass a lost connection or
a timeout on to the application, also with Redis, so the applications repeat such a call. An error reply ends them.
"""

import contextlib
import itertools
import os
import pathlib
import select
import shutil
import subprocess
import sys
import time

import pytest
import redis

from support.cluster import PATIENCE_SECONDS, until
from support.nodes import PASSWORD, connect
from support.single import roles, single, start

DIRECTORY = pathlib.Path(__file__).with_name("failover")
# The command of each application, and that of its worker.
PROGRAMS = {
    "celery": ["python celery_app.py", "python -m celery -A celery_app:application worker --pool solo"],
    "rq": ["python rq_app.py", "python -m rq.cli worker"],
    "django": ["python django_app.py"],
    "bullmq": ["node ../../../clients/node/bullmq-app.js"],
    "sidekiq": ["ruby sidekiq_app.rb", "sidekiq -r ./sidekiq_app.rb -q default -q low"],
}
# rq's worker tries again one second after it has lost its connection.
RETRY_SECONDS = 1.5


@contextlib.contextmanager
def running(command, port, database, **pipes):
    words = [sys.executable if word == "python" else word for word in command.split()]
    url = f"redis://:{PASSWORD}@127.0.0.1:{port}/{database}"
    environment = os.environ | {"REDIS_URL": url, "RQ_REDIS_URL": url}
    with subprocess.Popen(words, cwd=DIRECTORY, env=environment, bufsize=0, **pipes) as process:
        try:
            yield process
        finally:
            process.kill()


class Frameworks:
    """The applications, which use one port, and their workers, which use another."""

    def __init__(self, stack, application_port, worker_port):
        self.application_port, self.worker_port = application_port, worker_port
        self.applications, self.workers = {}, []
        self.numbers = itertools.count(1)
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        for database, (name, (command, *workers)) in enumerate(PROGRAMS.items()):
            if name != "sidekiq" or shutil.which("sidekiq"):
                self.applications[name] = stack.enter_context(
                    running(command, application_port, database, **pipes)
                )
                self.workers += [stack.enter_context(running(it, worker_port, database)) for it in workers]

    def ask(self):
        """Gives each application the next number."""
        self.number = next(self.numbers)
        for application in self.applications.values():
            application.stdin.write(b"%d\n" % self.number)

    def expect_answers(self):
        for name, application in self.applications.items():
            until(lambda it=application: self.check_workers() or select.select([it.stdout], [], [], 0)[0])
            assert application.stdout.readline() == b"%d\n" % (2 * self.number), name

    def check_workers(self):
        assert not [it.args for it in self.workers if it.poll() is not None]

    def settle(self):
        """Does a job, and waits until a fault would lose nothing."""
        self.ask()
        self.expect_answers()
        with connect(self.worker_port) as client:
            # rq's worker survives a lost connection only while it waits for a job, with any server.
            database = str(list(PROGRAMS).index("rq"))
            client.dbsize()
            until(lambda: any(it["db"] == database and it["cmd"] == "blmove" for it in client.client_list()))


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with single(tmp_path_factory.mktemp("nodes"), cluster_close_when_down="yes") as cluster:
        yield cluster


@pytest.fixture(scope="module")
def frameworks(cluster):
    with contextlib.ExitStack() as stack:
        # After the first failover, one of the two replicas is the primary, and the other relays to it.
        _, *replicas = roles(cluster)
        yield Frameworks(stack, *replicas)


def wait_until_replicated(cluster, port):
    with connect(port) as client:
        client.set("written", 1)
        assert client.wait(len(cluster.servers) - 1, 0) == len(cluster.servers) - 1


def wait_until_closed(port):
    """Waits until the node ends a command by closing its connection."""
    with connect(port) as client, pytest.raises(redis.ConnectionError):
        client.blpop("nothing", PATIENCE_SECONDS)


def test_work_goes_on_during_and_after_a_failover(cluster, frameworks):
    frameworks.settle()
    wait_until_replicated(cluster, frameworks.worker_port)
    (primary,) = set(cluster.ports) - {frameworks.application_port, frameworks.worker_port}
    assert roles(cluster)[0] == primary
    cluster.kill(primary)
    frameworks.ask()
    frameworks.expect_answers()
    frameworks.settle()
    if "sidekiq" not in frameworks.applications:
        pytest.skip("ruby-sidekiq is not installed, so only the other frameworks were tested")


@pytest.mark.parametrize("side", ["worker_port", pytest.param("application_port", marks=pytest.mark.long)])
def test_work_goes_on_after_the_majority_was_lost(cluster, frameworks, side):
    """The node of one side runs throughout, and the other side finds its node gone."""
    frameworks.settle()
    survivor = getattr(frameworks, side)
    wait_until_replicated(cluster, survivor)
    cluster.kill(*set(cluster.servers) - {survivor})
    wait_until_closed(survivor)
    frameworks.ask()
    # The outage lasts until the node has also turned away those who came back.
    time.sleep(RETRY_SECONDS)
    wait_until_closed(survivor)
    for port in set(cluster.ports) - {survivor}:
        start(cluster, port)
    frameworks.expect_answers()
    frameworks.settle()
