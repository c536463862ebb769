"""Tests that a rolling restart, a join and a drain cause no error, under steady load on a full cache."""

import pytest

from support.mixed_load import MixedLoad, filler
from support.nodes import Cluster, cluster_command, connect

SETTINGS = {"maxmemory": "16mb", "maxmemory_policy": "volatile-lru", "shutdown_timeout": 120}


def fill(port):
    with connect(port) as client:
        for first in range(0, 5000, 100):
            pipeline = client.pipeline(transaction=False)
            for number in range(first, first + 100):
                pipeline.execute_command(*filler(number))
            pipeline.execute()
        assert client.dbsize() < 5000


def primaries(status):
    return [int(node["address"].split(":")[1]) for node in status["nodes"] if node["leads"]]


def run_planned_work(directory, layout, drains_primary, **settings):
    with Cluster(directory, count=4, layout=layout, **SETTINGS | settings) as cluster:
        *members, newcomer = cluster.ports
        for port in members:
            cluster.start(port)
        cluster.wait_until_replicated(members[0])
        fill(members[0])
        status = cluster.wait_until_replicated(members[0])
        with MixedLoad(cluster) as load:
            for port in members:
                load.add(port)
            load.check("before any work")

            for port in members:
                load.stopping, load.moves_primary = port, primaries(status) == [port]
                cluster.stop(port)
                cluster.start(port)
                status = cluster.wait_until_replicated(port)
                load.check(f"the restart of {port}")

            cluster.start(newcomer)
            load.add(newcomer)
            status = cluster.wait_until_replicated(newcomer)
            load.check("the join")

            drained = next(port for port in members if (port in primaries(status)) == drains_primary)
            load.moves_primary = primaries(status) == [drained]
            assert cluster_command(newcomer, "drain", f"127.0.0.1:{drained}").returncode == 0
            cluster.wait_until_replicated(newcomer)
            load.check("the drain")


@pytest.mark.parametrize("layout", ["spread", "single"])
def test_planned_work_causes_no_error(tmp_path, layout):
    run_planned_work(tmp_path, layout, drains_primary=True)


@pytest.mark.long
@pytest.mark.parametrize("layout", ["spread", "single"])
def test_planned_work_causes_no_error_with_journals_and_more_lanes(tmp_path, layout):
    run_planned_work(tmp_path, layout, drains_primary=layout == "spread", appendonly="yes", lanes=4)
