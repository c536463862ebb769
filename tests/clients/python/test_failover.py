"""Unmodified frameworks keep working when the primary of the layout `single` is killed.

Each application in `failover/` doubles the numbers on its input by means of its framework. Neither it nor its worker
handles errors or is restarted. They all share one cluster and one kill.

The failure timeout is raised so that a busy machine causes no CLUSTERDOWN, and the clients' timeouts are raised with it.
"""

import contextlib
import os
import pathlib
import select
import shutil
import subprocess
import sys

import pytest

from cluster import PATIENCE_SECONDS, until
from nodes import PASSWORD, connect
from test_relay import metric, roles
from test_single_stream import single

DIRECTORY = pathlib.Path(__file__).with_name("failover")
# The command of each application, and that of its worker.
PROGRAMS = {
    "celery": ["python celery_app.py", "python -m celery -A celery_app:application worker --pool solo"],
    "rq": ["python rq_app.py", "python -m rq.cli worker"],
    "django": ["python django_app.py"],
    "bullmq": ["node ../../node/bullmq-app.js"],
    "sidekiq": ["ruby sidekiq_app.rb", "sidekiq -r ./sidekiq_app.rb -q default -q low"],
}


@contextlib.contextmanager
def running(command, url, **pipes):
    words = [sys.executable if word == "python" else word for word in command.split()]
    environment = os.environ | {"REDIS_URL": url, "RQ_REDIS_URL": url}
    with subprocess.Popen(words, cwd=DIRECTORY, env=environment, bufsize=0, **pipes) as process:
        try:
            yield process
        finally:
            process.kill()


def answer(application):
    assert select.select([application.stdout], [], [], PATIENCE_SECONDS)[0], application.args
    return application.stdout.readline()


@pytest.fixture(scope="module")
def applications(tmp_path_factory):
    """The applications, each of which was given the number 2 right after the kill."""
    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(single(tmp_path_factory.mktemp("nodes"), failure_timeout=5000))
        primary, *replicas = roles(cluster)
        started = {}
        for database, (name, (command, *workers)) in enumerate(PROGRAMS.items()):
            if name == "sidekiq" and not shutil.which("sidekiq"):
                continue
            options = f"?socket_timeout={PATIENCE_SECONDS}" if name in ("rq", "django") else ""
            # One of the two replicas becomes the primary, and the other relays to it.
            one, other = (f"redis://:{PASSWORD}@127.0.0.1:{port}/{database}{options}" for port in replicas)
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
            started[name] = stack.enter_context(running(command, one, **pipes))
            started[name].stdin.write(b"1\n")
            for worker in workers:
                stack.enter_context(running(worker, other))
        assert {name: answer(it) for name, it in started.items()} == dict.fromkeys(started, b"2\n")
        with connect(primary) as client:
            assert client.wait(2, 0) == 2
        cluster.kill(primary)
        # A command that is sent before the dead process's sockets have closed is lost, as with any server.
        survivors = list(cluster.servers.values())
        until(
            lambda: (
                metric(survivors[0], "relayed_connections") == 0
                or any(metric(server, "shards_led") for server in survivors)
            )
        )
        for application in started.values():
            application.stdin.write(b"2\n")
        yield started


@pytest.mark.parametrize("name", PROGRAMS)
def test_work_goes_on_during_and_after_a_failover(applications, name):
    if name not in applications:
        pytest.skip("ruby-sidekiq is not installed")
    assert answer(applications[name]) == b"4\n"
    applications[name].stdin.write(b"3\n")
    assert answer(applications[name]) == b"6\n"
