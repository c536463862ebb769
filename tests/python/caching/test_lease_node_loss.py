"""Tests that the leases of a node's clients end when the node is killed."""

import pytest

from support.deployment import Caller
from support.nodes import Cluster


@pytest.mark.long
def test_a_lease_ends_with_the_node_of_its_holder(tmp_path):
    with Cluster(tmp_path, layout="spread") as cluster:
        cluster.start_all()
        doomed, primary, _ = cluster.ports
        keys = [f"page:{{{key.decode()}}}" for key in cluster.keys_of(primary, 8)]
        with Caller(doomed) as holder, Caller(primary) as waiter:
            waiter("CLASS SET pages page: lease 1h")
            assert set(holder.each("GET @", keys)) == {None}
            waiter.send(*(f"GET {key}" for key in keys))
            assert not waiter.connection.can_read(0.05)
            cluster.kill(doomed)
            assert {waiter.read() for _ in keys} == {None}
