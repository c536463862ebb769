"""Users are set once for a whole cluster, and survive restarts and failovers."""

import signal
from concurrent.futures import ThreadPoolExecutor

import pytest

from support.acl_session import Session, accepts
from support.cluster import until
from support.nodes import PASSWORD, Cluster, connect

LAYOUTS = ["spread", "single"]
ADMIN = ("admin", "root")
FIRST_USERS = "user admin on >root ~* &* +@all\n"


def with_acl_file(directory, layout, **settings):
    path = directory / "users.acl"
    path.write_text(FIRST_USERS)
    return Cluster(directory, layout=layout, aclfile=path, **settings)


def run(port, line):
    with Session(port, *ADMIN) as admin:
        return admin(line)


def verdicts(cluster, name, password):
    """What the lanes of all running nodes say to a password."""
    return {accepts(port, name, password) for it in cluster.servers.values() for port in it.lane_ports}


def start(cluster):
    cluster.start_all()
    until(lambda: verdicts(cluster, *ADMIN) == {True})


@pytest.fixture(scope="module", params=LAYOUTS)
def cluster(request, tmp_path_factory):
    with with_acl_file(tmp_path_factory.mktemp("users"), request.param) as cluster:
        start(cluster)
        yield cluster


def test_a_password_is_rotated_on_all_nodes_before_the_reply(cluster):
    assert run(cluster.ports[0], "ACL SETUSER app on >0 ~app:* +set") == "OK"
    with Session(cluster.ports[1], "app", 0) as app:
        for old, port in enumerate(cluster.ports * 2):
            assert run(port, f"ACL SETUSER app >{old + 1}") == "OK"
            assert verdicts(cluster, "app", old + 1) == verdicts(cluster, "app", old) == {True}
            assert run(port, f"ACL SETUSER app <{old}") == "OK"
            assert verdicts(cluster, "app", old) == {False}
            assert app("SET app:1 x") == "OK"
        assert run(cluster.ports[2], "ACL DELUSER app nobody") == 1
        assert app.is_closed()


def test_concurrent_changes_apply_exactly_once(cluster):
    def change(port):
        with Session(port, *ADMIN) as admin:
            for number in range(4):
                assert admin(f"ACL SETUSER shared >{port} (~{port}:{number})") == "OK"
                assert admin(f"ACL SETUSER shared <{port}") == "OK"

    with ThreadPoolExecutor(3) as pool, Session(cluster.ports[0], *ADMIN) as admin:
        list(pool.map(change, cluster.ports))
        assert len(admin.user("shared")["selectors"]) == 12
        assert sorted(pool.map(lambda port: run(port, "ACL DELUSER shared"), cluster.ports)) == [0, 0, 1]


def test_the_changes_of_a_transaction_keep_their_order(cluster):
    for port in cluster.ports:
        with Session(port, *ADMIN) as session:
            lines = [
                "ACL SETUSER brief on >a +@all",
                "ACL SETUSER brief off +nope",
                "ACL SETUSER brief <a >b",
            ]
            first, bad, last = session.transaction(*lines)
            assert first == last == session("AUTH brief b") == "OK" and "+nope" in bad
            assert session("ACL DELUSER brief") == 1
            assert session.is_closed()


def test_the_acl_file_replaces_the_users_of_all_nodes(cluster):
    path, port = cluster.settings["aclfile"], cluster.ports[1]
    assert run(port, "ACL SETUSER unlisted") == "OK"
    path.write_text(FIRST_USERS + "".join(f"user {number} ~{'x' * 200}\n" for number in range(700)))
    assert "at most" in run(port, "ACL LOAD")
    path.write_text(FIRST_USERS + "user listed on >a\n")
    assert run(port, "ACL LOAD") == run(port, "ACL SAVE") == run(port, "ACL LOAD") == "OK"
    assert [run(it, "ACL USERS") for it in cluster.ports] == [["admin", "default", "listed"]] * 3


def test_requirepass_is_local_until_the_default_user_is_changed(cluster):
    first, second, _ = cluster.ports
    assert "Set cluster-password" in run(first, "ACL SETUSER default >shared")
    for port in cluster.ports:
        assert run(port, f"CONFIG SET cluster-password {PASSWORD}") == "OK"
    assert run(first, "CONFIG SET requirepass local") == run(first, "ACL SETUSER other") == "OK"
    assert [accepts(port, "default", "local") for port in cluster.ports] == [True, False, False]

    assert run(second, "ACL SETUSER default >shared") == "OK"
    assert verdicts(cluster, "default", "shared") == {True}
    assert verdicts(cluster, "default", "local") == {False}
    assert run(first, "CONFIG SET requirepass next") == "OK"
    assert "CONFIG SET failed" in run(first, "CONFIG SET requirepass refused timeout x")
    cluster.settings["aclfile"].write_text(FIRST_USERS)
    assert run(second, "ACL LOAD") == "OK"
    assert verdicts(cluster, "default", "next") == {True}
    assert verdicts(cluster, "default", PASSWORD) == {False}


def test_a_restricted_user_with_the_password_of_the_nodes_earns_a_warning(cluster):
    assert run(cluster.ports[0], f"ACL SETUSER careless on >{PASSWORD} +get") == "OK"
    until(lambda: "careless" in cluster.logs())
    assert PASSWORD not in cluster.logs()


def test_a_node_that_has_missed_a_revocation_forwards_nothing(tmp_path):
    with with_acl_file(tmp_path, "spread") as cluster:
        start(cluster)
        other, _, paused = cluster.ports
        keys = [key.decode() for key in cluster.keys_of(other, 4)]
        assert run(other, "ACL SETUSER app on >pw ~* +@all") == "OK"
        with Session(paused, "app", "pw") as app:
            assert [app("GET", key) for key in keys] == [None] * 4
            cluster.servers[paused].process.send_signal(signal.SIGSTOP)
            until(lambda: run(other, "ACL SETUSER app resetkeys") == "OK")
            until(lambda: any(node["lives"] is False for node in cluster.status()["nodes"]))
            app.socket.sendall("".join(f"SET {key} v\r\n" for key in keys).encode())
            cluster.servers[paused].process.send_signal(signal.SIGCONT)
            assert {app.read().split()[0] for _ in keys} <= {"NOPERM", "CLUSTERDOWN"}


@pytest.mark.long
def test_a_command_that_waits_for_a_failover_is_checked_again(tmp_path):
    with with_acl_file(tmp_path, "spread", failure_timeout=60000) as cluster:
        start(cluster)
        status = cluster.status()
        followers = [node["address"] for node in status["nodes"] if node["node"] != status["leader"]]
        port, lost = (int(address.split(":")[1]) for address in followers)
        key = cluster.keys_of(lost, 1)[0]
        assert run(port, "ACL SETUSER app on >pw ~* +@all") == "OK"
        cluster.kill(lost)
        with Session(port, "app", "pw") as app, Session(port, *ADMIN) as admin, connect(port) as client:
            app.socket.sendall(b"GET %s\r\n" % key)
            until(lambda: any(lane["held"] for lane in client.info("nodes").values()))
            admin.socket.sendall(b"ACL SETUSER app resetkeys\r\n")
            assert app.read().startswith("NOPERM")


@pytest.mark.long
@pytest.mark.parametrize("layout", LAYOUTS)
def test_users_survive_failovers_and_restarts(tmp_path, layout):
    with with_acl_file(tmp_path, layout, cluster_password=PASSWORD) as cluster:
        start(cluster)
        assert run(cluster.ports[0], "ACL SETUSER app on >0") == "OK"
        assert run(cluster.ports[0], "ACL SETUSER default off") == "OK"

        def has_caught_up(port, password):
            assert not accepts(port, "app", password - 1) and not accepts(port, "default", PASSWORD)
            return accepts(port, "app", password)

        def rotate_without(port, password):
            cluster.kill(port)
            other = next(iter(cluster.servers))
            until(lambda: run(other, f"ACL SETUSER app resetpass >{password}") == "OK")
            assert verdicts(cluster, "app", password) == {True}
            cluster.start(port)
            until(lambda: has_caught_up(port, password))
            cluster.wait_until_replicated(port)

        # Each node fails once, so the Raft leader and the primary are among them.
        for password, port in enumerate(cluster.ports, 1):
            rotate_without(port, password)
        until(lambda: "differ" in cluster.logs())

        first, *others = cluster.ports
        cluster.kill(*others)
        assert run(first, "ACL SETUSER lonely").startswith("UNKNOWN")
        cluster.kill(first)
        cluster.start(first)
        assert not has_caught_up(first, 3) and not accepts(first, *ADMIN)
        for port in others:
            cluster.start(port)
        until(lambda: all(has_caught_up(port, 3) for port in cluster.ports))
