"""Tests that several threads serve HTTP, and that its limits and counters remain those of the node."""

import collections
import gzip
import os
import pathlib
import socket
from concurrent.futures import ThreadPoolExecutor

import pytest

from support.cluster import until
from support.nodes import connect
from support.server import PATIENCE_SECONDS, Server
from support.web import Web

LANES = 4
ALL_THREADS = {"http", "http-1", "http-2", "http-3"}


def threads(server):
    """The nanoseconds for which each HTTP thread has run, by its name."""
    found = {}
    for task in pathlib.Path(f"/proc/{server.process.pid}/task").iterdir():
        try:
            name, run_ns = (task / "comm").read_text().strip(), (task / "schedstat").read_text().split()[0]
        except OSError:
            continue
        if name.startswith("http"):
            found[name] = int(run_ns)
    return found


def connections(server, count=LANES, **options):
    """Opens connections in turn, so that the first `LANES` are on different threads."""
    webs = []
    for _ in range(count):
        webs.append(Web(server, **options))
        assert webs[-1].ask("GET /health").status == 200
    return webs


def proxies(client):
    return [it for it in client.client_list() if it["name"] == "http"]


def block(web, key):
    web.connection.request("GET", f"/blpop/{key}/0")


@pytest.fixture
def server():
    with Server(lanes=LANES) as server:
        yield server


@pytest.fixture
def client(server):
    return connect(server.port, None)


@pytest.mark.parametrize("is_tls", [False, True], ids=["HTTP", "HTTPS"])
def test_each_connection_is_served_by_its_own_thread(is_tls, identity, authority):
    arguments = [*identity.server_arguments(), "--http-tls", "yes"] if is_tls else []
    with Server(*arguments, lanes=LANES, tls_auth_clients="no") as server:
        until(lambda: set(threads(server)) == {"http"})
        webs = connections(server, 2 * LANES, context=authority.client_context() if is_tls else None)
        assert set(threads(server)) == ALL_THREADS

        def busiest(web):
            before = threads(server)
            for _ in range(50):
                assert web.ask("PUT /cache/k", b"v").status in (201, 204)
            after = threads(server)
            # The first thread also samples the metrics.
            others = {name: after[name] - before[name] for name in ALL_THREADS - {"http"}}
            name = max(others, key=others.get)
            return name if others[name] > (after["http"] - before["http"]) / 4 else "http"

        assert collections.Counter(map(busiest, webs)) == dict.fromkeys(ALL_THREADS, 2)


def test_unused_threads_end_and_start_again(server, client):
    def files():
        return len(os.listdir(f"/proc/{server.process.pid}/fd"))

    client.config_set("http-timeout", 1)
    before = files()
    for _ in range(2):
        webs = connections(server)
        assert [web.ask("GET /cache/k").status for web in webs] == [404] * LANES
        assert set(threads(server)) == ALL_THREADS
        for web in webs:
            web.connection.close()
        until(lambda: set(threads(server)) == {"http"} and files() <= before + 2 * len(proxies(client)))


def test_requests_reach_all_lanes_and_end_with_the_server(server, client):
    webs = connections(server, 2 * LANES)
    for web in webs:
        block(web, "list")
    until(lambda: client.info()["blocked_clients"] == len(webs))
    assert collections.Counter(int(it["lane"]) for it in proxies(client)) == dict.fromkeys(range(LANES), 2)
    server.process.terminate()
    assert server.process.wait(PATIENCE_SECONDS) == 0
    assert [web.connection.getresponse().status for web in webs] == [503] * len(webs)


def test_connections_and_streams_are_limited_across_threads(server, client):
    client.config_set("http-connections-max", LANES, "http-streams-max", 2)
    webs = connections(server)
    assert Web(server).ask("GET /health").status == 503
    streams = [web.begin("GET /subscribe/news") for web in webs]
    assert [stream.status for stream in streams] == [200, 200, 503, 503]
    info = client.info("everything")
    counted = [info[f"http_{name}"] for name in ("connections", "event_streams", "requests", "turned_away")]
    assert counted == [LANES, 2, LANES, 3]


def test_memory_is_limited_across_threads(server, client):
    client.config_set("http-memory-max", "1mb")
    webs = connections(server)
    upload = webs[1].connection.sock
    upload.sendall(b"PUT /cache/k HTTP/1.1\r\nHost: localhost\r\nContent-Length: 900000\r\n\r\n")
    client.set("large", b"x" * 600_000)

    def holds_much():
        if client.info("everything")["http_held_bytes"] > 500_000:
            return True
        upload.sendall(b"x" * 20_000)

    until(holds_much)
    assert [webs[index].ask("GET /cache/large").status for index in (0, 2, 3)] == [503] * 3
    upload.shutdown(socket.SHUT_RDWR)
    for index in (0, 2, 3):
        # Only one reply fits, and its thread may free it after the client has received the last byte.
        until(lambda: client.info("everything")["http_held_bytes"] == 0)
        assert webs[index].ask("GET /cache/large").status == 200


def test_all_threads_see_changed_settings_at_once_and_one_history(server, client):
    webs = connections(server)
    for limit, status in [("1kb", 413), ("1mb", 200)] * 3:
        client.config_set("http-body-max", limit)
        assert [web.ask("POST /set/k", b"x" * 2000).status for web in webs] == [status] * LANES
    until(lambda: all(web.json("GET /api/v1/history")["end_unix_ms"] > 0 for web in webs))
    client.config_set("requirepass", "p")
    assert [web.ask("GET /cache/k").status for web in webs] == [401] * LANES


def test_threads_share_their_idle_connections_to_the_lanes(server, client):
    webs = connections(server, LANES + 1)
    assert [web.ask("GET /cache/k").status for web in webs] == [404] * len(webs)
    assert len(proxies(client)) == 1
    # The first and the last are on one thread, which is then busy and has an idle connection.
    block(webs[0], "list")
    until(lambda: client.info()["blocked_clients"] == 1)
    assert webs[-1].ask("GET /cache/k").status == 404
    client.config_set("maxclients", 3)
    assert client.info()["connected_clients"] == 3
    assert webs[1].ask("GET /cache/k").status == 404


def test_idle_connections_are_limited_across_threads(server, client):
    client.config_set("maxclients", 640)
    webs = connections(server, 120)
    for web in webs:
        block(web, "list")
    until(lambda: client.info()["blocked_clients"] == len(webs))
    client.rpush("list", *range(len(webs)))
    assert {web.connection.getresponse().status for web in webs} == {200}
    until(lambda: len(proxies(client)) == 640 // 8)


def test_short_and_long_replies_keep_their_order(server, client):
    values = {f"k{size}": str(size)[0] * size for size in (1, 20, 3000, 8170, 8200, 70_000)}
    client.mset(values)
    keys = list(values)

    def check(number):
        web = Web(server)
        for step in range(30):
            asked = [keys[(number + step * index) % len(keys)] for index in range(1 + step % 7)]
            # The replies before a blocking command leave before those behind it.
            commands = [words for key in asked for words in (["GET", key], ["BLPOP", "list", "0.001"])]
            commands = commands if step % 10 == 3 else commands[::2]
            commands.append(["ECHO", values[asked[0]]])
            replies = [it["result"] for it in web.json("POST /pipeline", commands) if it["result"]]
            assert replies == [values[key] for key in [*asked, asked[0]]]

    with ThreadPoolExecutor(6) as pool:
        list(pool.map(check, range(6)))


def test_a_connection_that_moves_to_another_lane_runs_each_command_once(server, client):
    client.config_set("consolidate-lanes", "no")
    webs = connections(server, 5 * LANES)[::LANES]
    for web in webs:
        block(web, "list")
    until(lambda: client.info()["blocked_clients"] == len(webs))
    # All begin on the first lane, but a tick may move them before their commands arrive.
    assert (
        sum(it["lane"] != "0" for it in proxies(client))
        <= client.info("everything")["connections_handed_over"]
    )
    client.rpush("list", *range(len(webs)))
    assert {web.connection.getresponse().read() != b"" for web in webs} == {True}
    until(lambda: len({it["lane"] for it in proxies(client)}) > 1)
    before = {it["id"] for it in proxies(client)}
    for web in webs:
        web.connection.request("POST", "/pipeline", '[["INCR","count"],["BLPOP","list",0]]')
    until(lambda: client.info()["blocked_clients"] == len(webs))
    assert (int(client.get("count")), {it["id"] for it in proxies(client)}) == (len(webs), before)


def test_values_are_compressed_and_framed_like_other_responses(server, client):
    client.set("k", "text " * 1000)
    web = Web(server, {"Accept": "text/plain"})
    plain, head = web.ask("GET /cache/k"), web.ask("HEAD /cache/k")
    assert (plain.getheader("Content-Length"), len(plain.body)) == ("5000", 5000)
    assert (head.getheader("Content-Length"), head.getheader("ETag")) == ("5000", plain.getheader("ETag"))
    for line, body in [("GET /cache/k", None), ("POST /", ["GET", "k"]), ("GET /get/k", None)]:
        packed = web.ask(line, body, {"Accept-Encoding": "gzip"})
        assert packed.getheader("Content-Encoding") == "gzip"
        assert "accept-encoding" in packed.getheader("Vary").lower()
        assert gzip.decompress(packed.body) == web.ask(line, body).body
