"""Tests the journals, snapshots, ACL files and links between regions of the releases that have them."""

import subprocess

import pytest

from cluster import until
from nodes import PASSWORD, Cluster, connect
from persistence import FORMATS, Instance
from regions import Regions
from samples import content, fill
from server import BINARY


@pytest.fixture
def persistent(released):
    """The released binary, if it has persistence. Users and regions came with that."""
    if "damaged-files" not in subprocess.check_output([released, "--help"], text=True):
        pytest.skip("this release writes no keys to disk")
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
