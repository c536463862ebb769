"""Tests regions that are clusters: routing from any node, handovers, failovers and changes of the layout."""

import contextlib
import itertools
import signal

import pytest
import redis

from support.cluster import until
from support.deployment import LAYOUTS, Caller, busiest_port
from support.nodes import cluster_command
from support.regions import Regions

ROUNDS = itertools.count()


def keys_of(region):
    """Keys that only this region writes. Every lane of a cluster has some."""
    return [f"copy:{region.name}:{number}" for number in range(200)]


def values(region, keys):
    """The distinct values of these keys, or None while the region is unavailable."""
    with contextlib.suppress(redis.RedisError):
        return set(region("MGET", *keys))


def write(region):
    """Gives the region's keys a new value, and returns it."""
    value = str(next(ROUNDS))

    def attempt():
        with contextlib.suppress(redis.RedisError), region.connect() as call:
            return call.each(f"SET @ {value}", keys_of(region))

    until(attempt)
    return value


def exchange(regions):
    """Writes in all regions, and waits until each has the writes of all."""
    written = {region: write(region) for region in regions}
    until(lambda: all(values(it, keys_of(by)) == {written[by]} for by in regions for it in regions))


def assert_no_resets(regions):
    for region in regions:
        until(lambda region=region: all(it["state"] == "up" for it in region.status()["links"].values()))
        assert [it["resets"] for it in region.status()["links"].values()] == [0]


@pytest.mark.long
def test_clusters_of_both_layouts_replicate_through_any_node_and_across_handovers(tmp_path):
    with Regions(tmp_path, us="spread", eu="single") as regions:
        us, eu = regions
        for us_port, eu_port in zip(us.nodes.ports, eu.nodes.ports, strict=True):
            us(f"REGION ADD eu redis://127.0.0.1:{eu_port}")
            eu(f"REGION ADD us redis://127.0.0.1:{us_port}")
            exchange(regions)
        regions.link()
        for region in regions:
            region.nodes.stop(busiest_port(region.nodes.status()))
        exchange(regions)
        assert_no_resets(regions)


@pytest.mark.parametrize(
    "advertise", ["lanes", *(pytest.param(it, marks=pytest.mark.long) for it in ["node", "off"])]
)
def test_links_work_whatever_the_main_port_advertises(tmp_path, advertise):
    with Regions(tmp_path, {"advertise": advertise}, us="spread", eu="standalone") as regions:
        regions.link()
        exchange(regions)


@pytest.mark.long
@pytest.mark.parametrize("layout", LAYOUTS)
def test_what_has_arrived_survives_a_failover_without_the_link(tmp_path, layout):
    with Regions(tmp_path, us=layout, eu="standalone") as regions:
        us, eu = regions
        regions.link()
        exchange(regions)
        with regions.partition(us, eu):
            with us.connect() as call:
                # A strong read waits until the replicas have what it returns.
                arrived = set(call.each("WITH STRONG GET @", keys_of(eu)))
            us.nodes.kill(busiest_port(us.nodes.status()))
            until(lambda: values(us, keys_of(eu)) == arrived)
            eu("DEL", *keys_of(eu))
        until(lambda: values(us, keys_of(eu)) == {None})
        exchange(regions)
        assert_no_resets(regions)


@pytest.mark.long
@pytest.mark.parametrize("layout", LAYOUTS)
def test_a_deposed_primary_that_resumes_does_no_harm(tmp_path, layout):
    with Regions(tmp_path, us=layout, eu="standalone") as regions:
        us, eu = regions
        regions.link()
        exchange(regions)
        port = busiest_port(us.nodes.status())
        # Commands go to the first server, so this one becomes the last.
        deposed = us.nodes.servers[port] = us.nodes.servers.pop(port)
        deposed.process.send_signal(signal.SIGSTOP)
        # The answers with these values wait in the sockets of the stopped node.
        value = write(eu)
        until(lambda: values(us, keys_of(eu)) == {value})
        us("DEL", *keys_of(eu))
        deposed.process.send_signal(signal.SIGCONT)
        us.nodes.wait_until_replicated(port)
        with Caller(port) as at_deposed:
            until(lambda: all(values(it, keys_of(eu)) == {None} for it in (us, eu, at_deposed)))
        exchange(regions)


@pytest.mark.long
def test_links_continue_after_changes_of_the_layout(tmp_path):
    with Regions(tmp_path, us="spread", eu="standalone") as regions:
        us, _ = regions
        regions.link()
        for layout in ["single", "spread"]:
            exchange(regions)
            until(lambda layout=layout: cluster_command(us.port, "layout", layout).returncode == 0)
        exchange(regions)
        assert_no_resets(regions)
