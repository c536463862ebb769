"""Tests the journals, snapshots, ACL files and links between regions of the releases that have them."""

import pytest

from support.cluster import until
from support.nodes import PASSWORD, Cluster, connect
from support.persistence import FORMATS, Instance
from support.regions import Regions
from support.samples import content, fill
from support.server import BINARY


@pytest.fixture
def persistent(released):
    """A release that has persistence. Users and regions came with that."""
    return released


@pytest.mark.parametrize("names", [{}, {"appendfilename": "own.aof", "dbfilename": "own.rdb"}], ids=str)
@pytest.mark.parametrize("lanes", [2, 3])
@pytest.mark.parametrize("form", FORMATS)
def test_the_files_of_a_server_are_loaded_and_continued(persistent, tmp_path, form, lanes, names):
    with Instance(tmp_path / "data") as instance:
        instance.binary = persistent
        fill(instance.start(**FORMATS[form], **names))
        stored = content(instance.client)
        instance.stop()
        instance.binary = BINARY
        assert content(instance.start(lanes=lanes)) == stored
        instance.client.set("later", "write")
        instance.stop()
        assert content(instance.start()) == stored | {b"later": b"write"}


@pytest.mark.parametrize("layout", ["spread", "single"])
def test_the_journals_of_a_stopped_cluster_are_loaded(persistent, tmp_path, layout):
    with Cluster(tmp_path, layout=layout, appendonly="yes", appendfsync="always") as cluster:
        cluster.start_all(persistent)
        with connect(cluster.ports[0]) as client:
            client.execute_command("CLIENT", "CONSISTENCY", "quorum")
            fill(client)
            stored = content(client)
        for _ in range(2):
            cluster.kill_all()
            cluster.start_all()
            with connect(cluster.ports[1]) as client:
                assert content(client) == stored


def test_a_saved_acl_file_is_read(persistent, tmp_path):
    (aclfile := tmp_path / "users.acl").write_text(f"user default on >{PASSWORD} ~* &* +@all\n")
    with Instance(tmp_path / "data") as instance:
        instance.binary = persistent
        instance.start(aclfile=aclfile)
        instance.call("ACL SETUSER app on >word ~app:* %R~shared:* &news +@read (~log:* +append)")
        instance.call("ACL SAVE")
        users = instance.call("ACL LIST")
        instance.binary = BINARY
        instance.restart()
        assert instance.call("ACL LIST") == users


@pytest.mark.parametrize("busy", [0, 1])
def test_flushes_and_long_outages_reach_a_region_of_another_version(persistent, tmp_path, busy):
    kinds = {"us": "standalone", "eu": "standalone"}
    with Regions(tmp_path, {"maxmemory": "64mb"}, binary=persistent, **kinds) as regions:
        regions.all[0].nodes.stop(regions.all[0].port)
        regions.all[0].start(binary=BINARY)
        regions.link()
        sender, receiver = regions.all[busy], regions.all[1 - busy]
        sender("MSET copy:{a}deleted 1 copy:{a}kept 1")
        regions.pass_markers("a")
        with regions.partition(sender, receiver):
            sender("DEL copy:{a}deleted")
            for batch in range(20):
                sender("DEL", *(f"copy:{batch}:{number:0500}" for number in range(1000)))
            until(lambda: sender.status()["tombstones_dropped"] > 10_000)
        until(lambda: receiver("MGET copy:{a}deleted copy:{a}kept") == [None, "1"])
        sender("FLUSHALL")
        until(lambda: receiver("DBSIZE") == 0)
        regions.pass_markers("a")


def test_linked_regions_are_upgraded_one_at_a_time(persistent, tmp_path):
    with Regions(
        tmp_path, {"appendonly": "yes"}, binary=persistent, us="standalone", eu="standalone"
    ) as regions:
        regions.link()
        for upgraded, region in enumerate(regions):
            region(f"SET copy:{region.name} before")
            region("INCR sum:visits")
            regions.pass_markers(region.name)
            region.nodes.stop(region.port)
            region.start(binary=BINARY)
            # A standalone server without a settings file forgets its links.
            regions.link()
            until(lambda count=str(upgraded + 1): all(it("GET sum:visits") == count for it in regions))
        assert [region("MGET copy:us copy:eu") for region in regions] == [["before"] * 2] * 2
