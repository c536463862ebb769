"""Tests what a cluster node answers while it starts or loads its journal, and that its maps of slots are whole."""

import contextlib
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from support.acl_session import Session
from support.cluster import until
from support.deployment import HOUR, KEYS, LAYOUTS, busiest_port
from support.nodes import PASSWORD, Cluster, change_layout, cluster_command, connect, is_listening
from support.persistence import wait_until_idle
from support.server import BINARY, Server
from support.web import Web, basic

SLOTS = 16384
MAPS = ["CLUSTER NODES", "CLUSTER SLOTS", "CLUSTER SHARDS"]


def ranges_of(question, reply):
    if question == "CLUSTER NODES":
        words = (word for line in reply.splitlines() for word in line.split()[8:])
        return [tuple(map(int, word.split("-"))) for word in words]
    if question == "CLUSTER SLOTS":
        return [(first, last) for first, last, *_ in reply]
    return [pair for _, slots, *_ in reply for pair in zip(slots[::2], slots[1::2], strict=True)]


def assert_whole(question, reply):
    assert not str(reply).startswith(("CLUSTERDOWN", "LOADING", "ERR")), reply
    slots = [slot for first, last in sorted(ranges_of(question, reply)) for slot in range(first, last + 1)]
    assert slots == list(range(SLOTS)), f"{question} assigns {len(slots)} slots"


def fields(text):
    return dict(line.split(":", 1) for line in text.splitlines() if ":" in line)


def journaled(disk, layout, **settings):
    return Cluster(disk.data, layout=layout, appendonly="yes", environment=disk.environment, **settings)


def fill(cluster):
    """Returns once all journals have the keys."""
    with Session(cluster.ports[0], PASSWORD) as session:
        assert [session("WITH strong SET", key, "old") for key in KEYS] == ["OK"] * len(KEYS)
    for port in cluster.ports:
        with connect(port) as client:
            wait_until_idle(client)


def launch(cluster, port, **settings):
    """Starts a node, and returns as soon as it listens."""
    server = cluster.servers[port] = Server(port=port, **cluster.settings | settings)
    server.launch()
    until(lambda: is_listening(port))
    return server


def check_forwarding(session, layout):
    assert session("PING") == "PONG"
    assert session("SELECT 1").startswith("OK" if layout == "single" else "ERR")
    assert session("SELECT 0") == "OK"
    assert session("MGET", *KEYS) == ["old"] * len(KEYS)
    assert session.transaction("SET {t}a 1", "INCR {t}a") == ["OK", 2]
    assert session("EVAL", "return redis.call('incr', KEYS[1])", 1, "{t}a") == 3
    assert session("WITH strong RPUSH queue job") == 1
    assert session("BLPOP queue 0") == ["queue", "job"]
    assert session("WAIT 1 0") == 1
    assert session("DBSIZE") == len(KEYS) + 1
    assert session("CLIENT READS replica") == "OK"
    assert session("GET {t}a") == "3"


def check_lane_port(session, layout):
    for question in MAPS:
        assert_whole(question, session(question))
    assert session("GET", KEYS[0]).startswith("MOVED")
    if layout == "spread":
        assert (session("DBSIZE"), session("RANDOMKEY"), session("FLUSHALL")) == (0, None, "OK")


def check_status(cluster, port, layout):
    address = f"127.0.0.1:{port}"

    def others_share_primaries():
        leads = sorted(node["leads"] for node in cluster.status()["nodes"])
        return leads == ([0, 512, 512] if layout == "spread" else [0, 0, 1024])

    until(lambda: [it["address"] for it in cluster.status()["nodes"] if it["loading"]] == [address])
    until(others_share_primaries)
    assert cluster.status()["broken-links"] == []
    summary, *lines = cluster_command(port, "status").stdout.splitlines()
    assert summary.startswith(f"DEGRADED: {address} is loading its journal.")
    assert [line.split()[2] for line in lines if f"  {address}  " in line] == ["loading"]


@pytest.mark.parametrize("layout", LAYOUTS)
def test_a_loading_node_serves_through_the_others_and_is_not_ready(disk, tmp_path, layout):
    aclfile = tmp_path / "users.acl"
    aclfile.write_text("user app on >old ~* &* +@all\n")
    with journaled(disk, layout, aclfile=aclfile) as cluster, contextlib.ExitStack() as stack:
        port = busiest_port(cluster.start_all())
        lane_port, other = cluster.servers[port].lane_ports[1], next(it for it in cluster.ports if it != port)
        probe = [BINARY, "ping", "--ready", "-p", str(port), "-a", PASSWORD]
        fill(cluster)
        with Session(lane_port, PASSWORD) as lane:
            lane_id = lane("CLUSTER MYID")
        cluster.stop(port)
        admin = stack.enter_context(Session(other, PASSWORD))
        assert admin("ACL SETUSER app resetpass >new") == "OK"

        with disk.stalled("read", ".journal") as wait_for_hit:
            server = launch(cluster, port, http_port=port + 2)
            server.http_port = port + 2
            session = stack.enter_context(Session(port))
            assert session("AUTH app old").startswith("WRONGPASS")
            assert session("AUTH app new") == "OK"
            assert_whole("CLUSTER NODES", session("CLUSTER NODES"))
            wait_for_hit()
            info = fields(session("INFO"))
            assert (info["loading"], info["async_loading"]) == ("0", "1")
            assert session("BGSAVE").startswith("LOADING")
            check_forwarding(session, layout)
            # This waits for the end of all handovers, during which a flush at a lane port gets CLUSTERDOWN.
            check_status(cluster, port, layout)
            check_lane_port(stack.enter_context(Session(lane_port, "app", "new")), layout)
            web = Web(server, basic("app", "new"))
            assert web.json(f"POST /get/{KEYS[0]}") == {"result": "old"}
            assert (web.ask("GET /health").status, web.ask("GET /ready").status) == (200, 503)
            assert subprocess.run(probe).returncode != 0

        server.wait_until_ready()
        cluster.wait_until_replicated(port)
        assert session("INCR {t}a") == 4, "the connection outlasts the load"
        assert subprocess.run(probe).returncode == 0
        reader = stack.enter_context(Session(port, PASSWORD))
        assert stack.enter_context(Session(lane_port, PASSWORD))("CLUSTER MYID") == lane_id
        assert fields(reader("INFO persistence"))["async_loading"] == "0"
        assert reader("CLIENT READS replica MAXLAG", HOUR) == "OK"
        assert [reader("GET", key) for key in KEYS] == ["old"] * len(KEYS)


@pytest.mark.parametrize("layout", [LAYOUTS[0], pytest.param(LAYOUTS[1], marks=pytest.mark.long)])
def test_a_cluster_whose_nodes_all_load_answers_loading(disk, layout):
    with journaled(disk, layout, lanes=1) as cluster:
        cluster.start_all()
        fill(cluster)
        cluster.kill_all()
        with disk.stalled("read", ".journal"):
            servers = [launch(cluster, port) for port in cluster.ports]
            with Session(cluster.ports[0], PASSWORD) as session:
                until(lambda: fields(session("INFO persistence"))["loading"] == "1")
                assert session("GET", KEYS[0]).startswith("LOADING")
                assert_whole("CLUSTER SLOTS", session("CLUSTER SLOTS"))
        for server in servers:
            cluster.wait_until_replicated(server.wait_until_ready().port)
        with Session(cluster.ports[0], PASSWORD) as session:
            assert session("MGET", *KEYS) == ["old"] * len(KEYS)


@pytest.mark.long
def test_a_load_ends_although_the_transactions_of_clients_never_pause(disk):
    with journaled(disk, "spread", lanes=1) as cluster, contextlib.ExitStack() as stack:
        cluster.start_all()
        fill(cluster)
        other, _, port = cluster.ports
        [key] = cluster.keys_of(other, 1)
        cluster.stop(port)
        admin = stack.enter_context(Session(other, PASSWORD))
        is_done = threading.Event()

        def transact():
            with Session(port, PASSWORD) as session:
                while not is_done.is_set():
                    assert isinstance(session.transaction(f"APPEND {{{key.decode()}}}n x")[0], int)

        pool = stack.enter_context(ThreadPoolExecutor(8))
        stack.callback(is_done.set)
        with disk.stalled("read", ".journal"):
            server = launch(cluster, port)
            clients = [pool.submit(transact) for _ in range(8)]
            until(lambda: admin("STRLEN", f"{{{key.decode()}}}n") > 100)
        server.wait_until_ready()
        is_done.set()
        for client in clients:
            client.result()


@pytest.mark.long
def test_a_node_without_a_current_table_gives_no_map(tmp_path):
    with Cluster(tmp_path, lanes=1, advertise="lanes") as cluster:
        first, *others = cluster.ports

        def refusals():
            with Session(first, PASSWORD) as session:
                assert fields(session("CLUSTER INFO"))["cluster_state"] == "fail"
                session.socket.sendall("".join(f"{it}\r\n" for it in MAPS).encode())
                return {session.read() for _ in MAPS}

        cluster.start(first)
        [refusal] = refusals()
        assert refusal.startswith("CLUSTERDOWN") and "until it has joined" in refusal
        for port in others:
            cluster.start(port)
        cluster.wait_until_replicated(first)

        cluster.kill(*others)
        with Session(first, PASSWORD) as session:
            until(lambda: "may be outdated" in session("CLUSTER NODES"))
            assert session("CONFIG SET cluster-allow-reads-when-down yes") == "OK"
            assert_whole("CLUSTER NODES", session("CLUSTER NODES"))

        # It now has only the tables of its log.
        cluster.kill(first)
        cluster.start(first)
        assert refusals() == {refusal}


@pytest.mark.long
@pytest.mark.parametrize("advertise", ["auto", "lanes", "node"])
def test_every_map_is_whole_through_restarts_failovers_and_changes_of_the_layout(tmp_path, advertise):
    with Cluster(tmp_path, advertise=advertise) as cluster, ThreadPoolExecutor(6) as pool:
        cluster.start_all()
        is_done, ids = threading.Event(), {}

        def watch(port, questions):
            count = 0
            while not is_done.wait(0.05):
                with contextlib.suppress(ConnectionError):
                    count += ask_for_maps(port, questions)
            return count

        def ask_for_maps(port, questions):
            try:
                with Session(port, PASSWORD) as session:
                    replies = [session(question) for question in questions]
            except AssertionError as error:
                assert "closed the connection" in str(error)
                return 0
            for question, reply in zip(questions, replies, strict=True):
                assert_whole(question, reply)
            for node, address, *_ in map(str.split, replies[0].splitlines()):
                assert ids.setdefault(address, node) == node, "Redisson follows slots by the id"
            return 1

        watchers = []
        for port, server in cluster.servers.items():
            watchers.append(pool.submit(watch, port, MAPS[:2] if advertise == "auto" else MAPS))
            watchers.append(pool.submit(watch, server.lane_ports[1], MAPS))
        try:
            for layout in ("single", "spread"):
                cluster.stop(cluster.ports[0])
                cluster.start(cluster.ports[0])
                port = busiest_port(cluster.wait_until_replicated(cluster.ports[0]))
                cluster.kill(port)
                until(lambda: sorted(it["leads"] for it in cluster.status()["nodes"])[0] == 0)
                if layout == "single":
                    # Lettuce would not follow MOVED to a node that returns, unless it is listed meanwhile.
                    survivor = next(iter(cluster.servers.values())).lane_ports[0]
                    with Session(survivor, PASSWORD) as session:
                        listed = 1 if advertise == "node" else 2
                        until(lambda: session("CLUSTER NODES").count("master,fail") == listed)  # noqa: B023
                cluster.start(port)
                cluster.wait_until_replicated(port)
                change_layout(cluster, layout)
        finally:
            is_done.set()
        assert all(watcher.result() > 0 for watcher in watchers)


@pytest.mark.long
def test_logins_stop_waiting_at_a_node_that_cannot_rejoin(tmp_path):
    with Cluster(tmp_path, lanes=1) as cluster:
        cluster.start_all()
        port = cluster.ports[0]
        with Session(port, PASSWORD) as admin:
            assert admin("ACL SETUSER app on >secret-of-app ~* +@all") == "OK"
        cluster.kill_all()
        cluster.start(port, http_port=port + 2)
        web = Web(cluster.servers[port], basic("app", "secret-of-app"))
        with Session(port) as session, ThreadPoolExecutor() as pool:
            response = pool.submit(web.ask, "POST /get/key")
            assert session("AUTH app secret-of-app").startswith("LOADING")
            assert response.result().status == 503
        assert subprocess.run([BINARY, "ping", "-p", str(port), "-a", PASSWORD]).returncode == 0
