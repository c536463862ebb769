"""Tests that a cluster gives up no journal that may hold the last copy of its keys."""

import ctypes
import shutil

import pytest

from support.cluster import until
from support.doctor import ringlane
from support.nodes import PASSWORD, Cluster, connect
from support.server import Server

KEYS = {f"job:{number}": "value" for number in range(2000)}
PR_CAPBSET_DROP, CAP_DAC_OVERRIDE, CAP_DAC_READ_SEARCH = 24, 1, 2
LIBC = ctypes.CDLL(None)


def obey_file_modes():
    """Makes them apply to root too."""
    for capability in CAP_DAC_OVERRIDE, CAP_DAC_READ_SEARCH:
        LIBC.prctl(PR_CAPBSET_DROP, capability, 0, 0, 0)


@pytest.fixture(params=["single", pytest.param("spread", marks=pytest.mark.long)])
def cluster(request, tmp_path):
    with Cluster(tmp_path, layout=request.param, appendonly="yes", prepare=obey_file_modes) as cluster:
        cluster.start_all()
        client = connect(cluster.ports[0])
        assert client.mset(KEYS) and client.waitaof(1, 2, 0) == [1, 2]
        yield cluster


def journals(cluster):
    return [cluster.settings["dir"] / f"cluster-{port}" / "journal" for port in cluster.ports]


@pytest.mark.parametrize(
    "pattern", ["*/journal/*.journal", pytest.param("*/journal", marks=pytest.mark.long)]
)
def test_unreadable_journals_are_awaited_and_one_repaired_node_heals_the_others(cluster, tmp_path, pattern):
    cluster.kill_all()
    paths = sorted(tmp_path.glob(pattern))
    for path in paths:
        path.chmod(0)
    for port in cluster.ports:
        cluster.start(port)
    until(lambda: cluster.page().count("which cannot load its journal") == 3)
    until(lambda: "Permission denied" in cluster.page())
    assert cluster.status()["health"] == "DOWN" and sorted(tmp_path.glob(pattern)) == paths
    assert "no memory" not in cluster.page()
    assert "cannot load its journal" in ringlane("ping", "--ready", "-p", port, "-a", PASSWORD).stderr
    cluster.stop(port)
    for path in paths:
        path.chmod(0o700 if f"cluster-{port}" in path.parts else 0)
    cluster.start(port)
    assert cluster.wait_until_replicated(port)["shards"]["lost"] == 0
    assert connect(port).exists(*KEYS) == len(KEYS)


@pytest.mark.long
def test_a_journal_that_comes_back_too_late_is_kept_and_opens_in_a_standalone_server(cluster, tmp_path):
    cluster.kill_all()
    first, *others = journals(cluster)
    first.rename(tmp_path / "away")
    for journal in others:
        shutil.rmtree(journal)
    assert cluster.start_all()["shards"]["lost"] == 1024
    cluster.kill_all()
    shutil.rmtree(first)
    (tmp_path / "away").rename(first)
    cluster.start_all()
    assert connect(cluster.ports[0]).dbsize() == 0
    (kept,) = first.parent.glob("journal.outdated-*")
    shutil.copytree(kept, tmp_path / "rescue/journal")
    with Server(dir=tmp_path / "rescue", appendonly="yes") as server, connect(server.port, None) as client:
        until(lambda: not client.info("persistence")["loading"])
        assert client.exists(*KEYS) == len(KEYS)


@pytest.mark.long
def test_nodes_that_stop_together_do_not_wait_for_each_other(cluster):
    for port in cluster.ports:
        connect(port).config_set("shutdown-timeout", 600)
    for server in cluster.servers.values():
        server.process.terminate()
    until(lambda: all(it.process.poll() == 0 for it in cluster.servers.values()))
    assert "may be lost" not in cluster.logs()
    for port in cluster.ports:
        cluster.stop(port)
    cluster.start_all()
    assert connect(port).exists(*KEYS) == len(KEYS)
