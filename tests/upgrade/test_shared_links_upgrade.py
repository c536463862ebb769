"""Large nodes change from direct to shared links when the last node is upgraded, and no client notices."""

from support.cluster import until
from support.links import CONTROL_CONNECTIONS_MAX, sockets_between, writing
from support.nodes import Cluster, connect

# Two nodes have 25 pairs of lanes.
LANES = 5


def test_links_become_shared_under_load_without_an_error(at_protocol_3, tmp_path):
    with Cluster(tmp_path, lanes=LANES) as cluster:
        cluster.start_all(at_protocol_3)
        first, second, last = cluster.ports
        for port in first, second:
            cluster.stop(port)
            cluster.start(port)
            cluster.wait_until_replicated(port)
        through_all_lanes = [first, second] * LANES

        unused = sockets_between(cluster, first, second)
        with writing(through_all_lanes, "before") as writers:
            direct = sockets_between(cluster, first, second) - unused
        assert len(direct) > 3 * LANES
        assert [error for writer in writers for error in writer.errors] == []

        cluster.stop(last)
        [key] = cluster.keys_of(second, 1)
        with connect(first) as blocked, writing(through_all_lanes, "during") as writers:
            blocked.connection.send_command("BLPOP", key, 0)
            cluster.start(last)
            until(lambda: cluster.status()["protocol"] >= 4)
            # The writers keep these links busy, so they do not close for being idle.
            until(lambda: len(direct & sockets_between(cluster, first, second)) <= CONTROL_CONNECTIONS_MAX)
            cluster.wait_until_replicated(last)
            with connect(last) as client:
                client.rpush(key, "job")
            assert list(blocked.connection.read_response()) == [key, b"job"]
        assert [error for writer in writers for error in writer.errors] == []
