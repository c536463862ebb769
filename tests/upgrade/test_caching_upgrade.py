"""Class options and ACL rules that a released node cannot read stay out of its cluster until it has been upgraded."""

from support.acl_session import Session
from support.cluster import until
from support.nodes import PASSWORD, Cluster
from support.server import Server

CHANGES = ["CLASS SET pages page: lease 1h holder-wait 0", "ACL SETUSER app on nopass %T~app:* +@all"]


def test_new_options_and_rules_wait_for_the_last_node(at_protocol_3, tmp_path):
    file = tmp_path / "ringlane.conf"
    file.write_text("class early early: lease 1s holder-wait 0\n")
    with Cluster(tmp_path) as cluster:
        cluster.start_all(at_protocol_3)
        first, *others = cluster.ports
        cluster.stop(first)
        cluster.servers[first] = Server(file, port=first, **cluster.settings).__enter__()
        cluster.wait_until_replicated(first)
        with Session(first, PASSWORD) as new, Session(others[0], PASSWORD) as old:
            assert [new(line).split()[0] for line in CHANGES] == ["TRYAGAIN"] * 2
            assert new("CLASS SET pages page: lease 1h") == "OK"
            assert [policy[1] for policy in old("CLASS LIST")] == ["pages"]
            for number, (holder, reader) in enumerate([(new, old), (old, new)] * 8):
                lines = [f"GET page:{number}", f"SET page:{number} v"]
                assert [*map(holder, lines), reader(lines[0])] == [None, "OK", "v"]
        for port in others:
            assert "cannot be read" not in cluster.servers[port].logged()
            cluster.stop(port)
            cluster.start(port)
            cluster.wait_until_replicated(port)
        with Session(first, PASSWORD) as new:
            until(lambda: [new(line) for line in CHANGES] == ["OK"] * 2)
