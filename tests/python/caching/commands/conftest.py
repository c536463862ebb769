"""Runs each test on one lane, on four lanes, and in both layouts of a cluster."""

import pytest

from support.deployment import LAYOUTS, MAXMEMORY, Deployment, busiest_port
from support.nodes import PASSWORD, Cluster
from support.server import Server

LANES = {"one-lane": 1, "four-lanes": 4}


@pytest.fixture(scope="package", params=[*LANES, *LAYOUTS])
def deployment(request, tmp_path_factory):
    kind, settings = request.param, {"maxmemory": MAXMEMORY}
    if kind in LANES:
        with Server(lanes=LANES[kind], requirepass=PASSWORD, **settings) as server:
            yield Deployment(kind, [server])
        return
    with Cluster(tmp_path_factory.mktemp("nodes"), layout=kind, failure_timeout=20000, **settings) as cluster:
        first = busiest_port(cluster.start_all())
        yield Deployment(kind, sorted(cluster.servers.values(), key=lambda it: it.port != first), cluster)


@pytest.fixture
def call(deployment):
    """A connection to the last server of a deployment without keys or classes."""
    with deployment.callers:
        call = deployment.connect(-1)
        call("FLUSHALL")
        for policy in call("CLASS LIST"):
            call("CLASS DEL", policy["name"])
        yield call


@pytest.fixture
def standalone():
    """A server of its own, for a test that does not apply to all deployments."""
    with Server(lanes=4, requirepass=PASSWORD) as server:
        deployment = Deployment("four-lanes", [server])
        with deployment.callers:
            yield deployment
