"""A release never gets memcached flags or a form of CAS values that it does not know."""

import pytest
import redis
from pymemcache import Client, MemcacheServerError

from support.cluster import until
from support.deployment import Caller
from support.memcached import OpenCluster, Wire
from support.nodes import PASSWORD, Cluster, connect
from support.regions import Regions


@pytest.fixture
def without_flags(released):
    return released


@pytest.fixture
def with_flags(released):
    return released


def restore(port, key):
    """Returns whether the key has been stored with the flags 7."""
    with connect(port) as client:
        client.set("plain", "v")
        try:
            return client.execute_command("RESTORE", key, 0, client.dump("plain"), "REPLACE", "FLAGS", 7)
        except redis.ResponseError:
            return False


def test_a_value_with_flags_is_a_removal_for_an_older_region(without_flags, tmp_path):
    with Regions(tmp_path, binary=without_flags, us="standalone", eu="standalone") as regions:
        new, old = regions
        new.nodes.stop(new.port)
        new.start()
        assert restore(new.port, "copy:{a}scanned")
        regions.link()
        old("SET copy:{a}replaced old")
        regions.pass_markers("a")
        assert restore(new.port, "copy:{a}replaced")
        regions.pass_markers("a")
        keys = ["copy:{a}scanned", "copy:{a}replaced"]
        assert old("EXISTS", *keys) == 0
        assert [new("META", key)["flags"] for key in keys] == [7, 7]


@pytest.mark.parametrize("layout", ["spread", "single"])
def test_flags_wait_for_the_last_node(without_flags, tmp_path, layout):
    def restart(port, **settings):
        cluster.stop(port)
        cluster.start(port, **settings)
        cluster.wait_until_replicated(port)

    with Cluster(tmp_path, layout=layout) as cluster:
        cluster.start_all(without_flags)
        first, second, last = cluster.ports
        restart(first, memcached_port=0)
        restart(second)
        # This hands the old node's shards to the new ones.
        restart(last, binary=without_flags)
        for key in map(str, range(20)):
            assert not restore(first, key)
            client = Client(("127.0.0.1", cluster.servers[first].memcached_port), default_noreply=False)
            client.set("login", f"default {PASSWORD}")
            with pytest.raises(MemcacheServerError):
                client.set(key, "v", flags=7)
        restart(last)
        until(lambda: restore(first, "key"))
        with Caller(last) as call:
            assert call("META key")["flags"] == 7


@pytest.mark.parametrize("layout", ["spread", "single"])
def test_a_cas_value_works_at_every_node_during_an_upgrade(with_flags, tmp_path, layout):
    keys = [b"%d" % number for number in range(30)]

    def read(port):
        with Wire(port) as wire:
            wire.ask(b"".join(b"ms %s 1 ME\r\nv\r\n" % key for key in keys))
            return [int(wire.ask(b"gets %s\r\n" % key).split()[4]) for key in keys]

    def swap(port, values):
        with Wire(port) as wire:
            for key, cas in zip(keys, values, strict=True):
                assert wire.ask(b"cas %s 0 0 1 %d\r\nw\r\n" % (key, cas) * 2) == b"STORED\r\nEXISTS\r\n"

    with OpenCluster(tmp_path, layout=layout) as cluster:
        cluster.start_all(with_flags)
        for port in cluster.ports:
            for source in cluster.memcached_ports():
                for target in cluster.memcached_ports():
                    swap(target, read(source))
            before = read(cluster.servers[port].memcached_port)
            cluster.stop(port)
            cluster.start(port)
            cluster.wait_until_replicated(port)
            swap(cluster.servers[port].memcached_port, before)
        until(lambda: all(2**52 <= cas < 2**53 for cas in read(cluster.memcached_ports()[0])))
