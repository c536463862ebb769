"""The alerts about origins show in the status at every node, whichever node has the problem."""

import contextlib
import json

import pytest

from support.cluster import until
from support.nodes import cluster_command, connect
from support.origins import ClusterWithOrigins, HttpOrigin, attempt, write_settings

pytestmark = pytest.mark.long


@contextlib.contextmanager
def backed_cluster(directory, layout):
    with HttpOrigin() as origin:
        file = write_settings(directory, {"api": {"url": origin.url}}, write="behind")
        with ClusterWithOrigins(directory, file, layout=layout, alert_outbox=2) as cluster:
            cluster.start_all()
            with connect(cluster.ports[0]) as client:
                until(lambda: attempt(client.execute_command, "CLASS", "LIST"))
                yield origin, cluster, client


def wait_for_alerts(cluster, names):
    """Waits until all nodes report just these alerts, and returns the last status."""

    def status_with_alerts(port):
        status = json.loads(cluster_command(port, "status", "--json").stdout)
        return {alert["name"] for alert in status["alerts"]} == names and status

    for port in cluster.ports:
        until(lambda port=port: status_with_alerts(port))
    return cluster.status()


def total(status, field):
    return sum(node["origins"][field] for node in status["nodes"])


@pytest.mark.parametrize("layout", ["spread", "single"])
def test_the_status_follows_an_origin_that_refuses_writes(tmp_path, layout):
    with backed_cluster(tmp_path, layout) as (origin, cluster, client):
        # All keys have one primary, whose list holds only a few of these values.
        origin.status = 422
        for port in cluster.ports:
            with connect(port) as each:
                each.config_set("outbox-max", "256kb")
        for number in range(50):
            until(lambda number=number: attempt(client.set, f"api:{{1}}{number}", bytes(4096)))
        until(lambda: len(origin.calls) >= 50)
        origin.status = None
        client.set("api:{1}good", "Ada")
        until(lambda: b"Ada" in list(origin.values.values()))
        status = wait_for_alerts(cluster, {"origin-refusals", "dropped-writes"})
        assert status["health"] == "OK" and 0 < total(status, "refused-writes") < 50
        assert client.execute_command("CLASS", "DISCARD", "ALL") > 0

        origin.status = 401
        client.set("api:{1}denied", "Ada")
        status = wait_for_alerts(cluster, {"origins", "outbox", "dropped-writes"})
        [node] = [it for it in status["nodes"] if it["origins"]["failing"] == ["api"]]
        assert [alert["nodes"] for alert in status["alerts"]] == [[node["address"]]] * 3
        assert (status["health"], total(status, "undelivered-writes")) == ("DEGRADED", 1)
        page = cluster.page()
        assert page.startswith("DEGRADED: The alert origins is firing. The alert outbox is firing.")
        assert "These origins are failing: api." in page
        assert f"! the alert origins is firing on {node['address']}." in page
