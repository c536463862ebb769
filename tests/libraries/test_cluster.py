"""Both packages against three nodes. The clients have their default settings, and run in the workers' processes."""

import contextlib
import json
import os
import pathlib
import subprocess
import sys

import pytest
import redis

from kinds import KINDS
from support.nodes import PASSWORD, Cluster
from support.sentinels import SENTINEL, start_with_ports

HERE = pathlib.Path(__file__).parent
ENVIRONMENT = os.environ | {"PYTHONPATH": str(HERE.parent / "python")}
PROGRAMS = {"python": [sys.executable, "worker.py"], "node": ["node", "worker.js"]}
MODES = ["standalone", "sentinel", "cluster"]
# As a cluster client, node-redis 5 stays with a dead node.
NODE_KINDS = [f"{name}-{mode}" for name in ("ioredis5", "ioredis6", "redis5", "redis6") for mode in MODES]
NODE_KINDS.remove("redis5-cluster")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("nodes")) as cluster:
        start_with_ports(cluster, *cluster.ports)
        yield cluster


@contextlib.contextmanager
def workers(cluster, task, *jobs):
    """Starts a process for each language and list of kinds. Standalone clients use a node that survives."""
    sentinels = [port + SENTINEL for port in cluster.ports]
    ports = {"standalone": cluster.ports[1:2], "cluster": cluster.ports, "sentinel": sentinels}
    with contextlib.ExitStack() as stack:
        processes = []
        for language, kinds in jobs:
            job = json.dumps({"task": task, "kinds": kinds, "ports": ports, "password": PASSWORD})
            options = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "cwd": HERE, "env": ENVIRONMENT}
            processes.append(
                stack.enter_context(subprocess.Popen([*PROGRAMS[language], job], text=True, **options))
            )
            stack.callback(processes[-1].kill)
        assert [process.stdout.readline() for process in processes] == ["ready\n"] * len(jobs)
        yield processes


def finish(processes):
    """Tells the workers to go on, and returns their results."""
    for process in processes:
        process.stdin.close()
    printed = [process.stdout.read() for process in processes]
    assert [process.wait() for process in processes] == [0] * len(processes)
    return [json.loads(text) for text in printed]


@pytest.mark.parametrize(
    ("language", "kinds"),
    [
        ("python", ["blocking-standalone", "blocking-cluster", "asyncio-sentinel", "asyncio-cluster"]),
        ("node", ["ioredis5-cluster", "ioredis6-standalone", "redis5-sentinel", "redis6-cluster"]),
    ],
    ids=["python", "node"],
)
def test_a_thousand_callers_in_four_processes_compute_a_value_once(cluster, language, kinds):
    with workers(cluster, "stampede", *[(language, [kind]) for kind in kinds]) as processes:
        results = finish(processes)
    [computer] = [kind for result in results for kind in result["computed"]]
    assert [value for result in results for value in result["values"]] == [computer] * 1000


def test_every_client_goes_on_through_a_failover(cluster):
    with workers(cluster, "rounds", ("python", KINDS), ("node", NODE_KINDS)) as processes:
        cluster.kill(cluster.ports[0])
        results = finish(processes)
    assert results == [KINDS, NODE_KINDS]
    with redis.Redis(port=cluster.ports[1], password=PASSWORD) as survivor:
        assert len(survivor.keys("*:item:*")) == 12 * len(KINDS + NODE_KINDS)
