"""Tests ACL users over HTTP, at a standalone server and at a replica that relays to its primary."""

import itertools
from concurrent.futures import ThreadPoolExecutor

import pytest

from support.cluster import until
from support.nodes import PASSWORD, Cluster, connect
from support.server import Server
from support.web import Web, basic, bearer

APPLICATION = "~app:* +@read +@write"
NUMBERS = itertools.count()


@pytest.fixture(scope="module", params=["standalone", "replica"])
def server(request, tmp_path_factory):
    if request.param == "standalone":
        with Server(requirepass=PASSWORD) as server:
            server.all_ports = [server.port]
            yield server
        return
    with Cluster(tmp_path_factory.mktemp("nodes"), layout="single", cluster_password=PASSWORD) as cluster:
        for port in cluster.ports:
            cluster.start(port)
        statuses = [cluster.wait_until_replicated(port) for port in cluster.ports]
        address = next(node["address"] for node in statuses[-1]["nodes"] if not node["leads"])
        server = cluster.servers[int(address.split(":")[1])]
        server.all_ports = cluster.ports
        yield server


@pytest.fixture
def admin(server):
    with connect(server.port) as client:
        client.flushall()
        yield client


def change(server, words):
    """Runs an ACL subcommand, and waits until all nodes have its result."""
    connect(server.port).execute_command("ACL", *words.split())
    until(lambda: len({tuple(connect(port).acl_list()) for port in server.all_ports}) == 1)


def user(server, rules):
    name = f"user{next(NUMBERS)}"
    token = name.ljust(32, "x")
    change(server, f"SETUSER {name} on >{token} {rules}")
    web = Web(server, bearer(token))
    web.name, web.token = name, token
    return web


def denials(server, name):
    logs = [connect(port).acl_log(128) for port in server.all_ports]
    return [entry for log in logs for entry in log if entry["username"] == name]


def test_every_form_of_credentials_names_its_user(server):
    alice, web = user(server, ">short +acl|whoami"), Web(server)
    for headers, expected in [
        (bearer(alice.token), alice.name),
        (basic(alice.name, "short"), alice.name),
        (bearer(PASSWORD), "default"),
        (basic("", PASSWORD), "default"),
        ({}, 401),
        (bearer("short"), 401),
        (basic(alice.name, PASSWORD), 401),
        (basic("nobody", "short"), 401),
    ]:
        assert web.whoami(headers) == expected
    assert web.json(f"GET /acl/whoami?_token={alice.token}") == {"result": alice.name}
    [entry] = denials(server, alice.name)
    assert entry["reason"] == "auth"
    assert entry["client-info"]["addr"] == "{}:{}".format(*web.connection.sock.getsockname())
    twin = user(server, f">{alice.token}")
    assert alice.whoami() == 401
    change(server, f"DELUSER {twin.name}")
    assert alice.whoami() == alice.name
    change(server, f"SETUSER {alice.name} off")
    assert alice.whoami() == 401


def requests(key):
    watched, replica = (
        {"If-None-Match": '"0000000000000001", "0000000000000002"'},
        {"Ringlane-Reads": "replica"},
    )
    return [
        (f"PUT /cache/{key}?ttl=600&tags=a", "1", {}, 201),
        (f"PUT /cache/{key}?consistency_level=quorum", "2", watched, 204),
        (f"GET /cache/{key}?ttl=600", None, {"If-Match": "*"}, 200),
        (f"GET /cache/{key}", None, replica, 200),
        (f"GET /cache/{key}?lease=1000", None, {}, 200),
        (f"GET /api/v1/cache/{key}", None, {}, 200),
        ("POST /api/v1/cache", {"key": key, "value": 3}, {}, 200),
        (f"SET /cache/{key}", {"value": 4}, {}, 200),
        (f"INCREMENT /cache/{key}", None, {}, 200),
        (f"POST /cache/{key}/increment?ttl=600", None, {}, 200),
        (f"GET /get/{key}", None, {}, 200),
        (f"DELETE /cache/{key}", None, {"If-None-Match": "*"}, 412),
        (f"DELETE /cache/{key}?lease=1", None, {}, 412),
        (f"DELETE /cache/{key}", None, {}, 204),
        (f"POST /api/v1/throttle/{key}:rate?burst=1&count=1&seconds=1", None, {}, 200),
        (f"POST /api/v1/locks/{key}:lock?lease=60000", None, {}, 200),
        (f"PUT /api/v1/locks/{key}:lock?lease=60000&token=1", None, {}, 409),
        (f"DELETE /api/v1/locks/{key}:lock?token=1", None, {}, 409),
        ("POST /api/v1/invalidate", {"keys": [key]}, {}, 200),
    ]


def test_the_routes_work_within_the_users_rights_and_nowhere_else(server, admin):
    alice, idle = user(server, APPLICATION), user(server, "~*")
    for *request, status in requests("app:1"):
        response = alice.ask(*request)
        assert response.status == status, (request, response.body)
    assert alice.ask("PUT /cache/app:2", "v").headers["Ringlane-Version"]
    token = alice.ask("GET /cache/app:2", headers={"Ringlane-Reads": "replica"}).headers["Ringlane-Token"]
    assert alice.ask("GET /cache/app:2", headers={"Ringlane-After": token}).body == b"v"
    assert denials(server, alice.name) == []

    admin.set("other", "7")
    for web, (*request, _) in itertools.product([alice, idle], requests("other")):
        response = web.ask(*request)
        assert (response.status, b"NOPERM" in response.body) == (403, True), (request, response.body)
    assert alice.ask("POST /api/v1/invalidate", {"tags": ["a"]}).status == 403
    assert alice.ask("PUT /api/v1/classes/mine", {"prefix": "app:"}).status == 403
    operations = [{"delete": {"key": "other"}}, {"get": {"key": "app:2", "consistency_level": "quorum"}}]
    refused, found = alice.json("POST /api/v1/batch", operations)
    assert refused["error"].startswith("NOPERM") and found["value"] == "v"
    assert alice.ask("POST /api/v1/invalidate", {"match": "*"}).status == 200
    assert admin.mget("other", "app:2") == [b"7", None]
    assert ("key", "other") in {(it["reason"], it["object"]) for it in denials(server, alice.name)}


def test_details_that_the_user_may_not_read_are_null(server, admin):
    alice = user(server, "~app:* +get +set +incrby")
    assert alice.ask("PUT /cache/app:1?ttl=600&tags=a", "1").status == 201
    [in_batch] = alice.json("POST /api/v1/batch", [{"get": {"key": "app:1"}}])
    for entry in (in_batch, alice.json("GET /api/v1/cache/app:1")):
        assert [entry[it] for it in ("value", "ttl", "last_updated", "tags")] == ["1", None, None, []]
    assert alice.json("POST /cache/app:1/increment") == {"value": 2, "ttl": None}
    assert denials(server, alice.name) == []
    writer = user(server, "%W~app:* +@all")
    assert writer.ask("POST /api/v1/cache", {"key": "app:1", "value": "2"}).status == 200
    assert writer.ask("PUT /cache/app:1", "3", {"If-Match": "*", "If-None-Match": "*"}).status == 403


def test_commands_that_the_client_chooses_all_need_permission(server, admin):
    alice = user(server, "~app:* +set")
    assert alice.ask("PUT /cache/app:1", "1").status == 201
    commands = [["EXISTS", "app:1"], ["WATCH", "app:1"], ["CLIENT", "CONSISTENCY", "QUORUM"]]
    assert [it["error"][:6] for it in alice.json("POST /pipeline", commands)] == ["NOPERM"] * 3
    transaction = [["SET", "app:1", "2"], ["SET", "other", "2"]]
    assert alice.ask("POST /multi-exec", transaction[:1]).status == 403
    change(server, f"SETUSER {alice.name} +@transaction")
    assert alice.ask("POST /multi-exec", transaction).status == 403
    assert admin.get("app:1") == b"1"
    assert alice.json("POST /multi-exec", transaction[:1]) == [{"result": "OK"}]


def test_requests_leave_no_rights_for_later_ones(server, admin):
    alice = user(server, APPLICATION)
    assert alice.json("POST /pipeline", [["AUTH", PASSWORD], ["SET", "other", "7"]])[1] == {"result": "OK"}
    assert alice.json("POST /pipeline", [["RESET"], ["GET", "other"]])[1]["error"].startswith("NOAUTH")

    def alternate(_):
        web = Web(server)
        return [web.ask("GET /cache/other", headers=bearer(it)).status for it in [PASSWORD, alice.token] * 20]

    with ThreadPoolExecutor(4) as pool:
        assert list(pool.map(alternate, range(4))) == [[200, 403] * 20] * 4
    change(server, f"SETUSER {alice.name} ~other")
    assert alice.ask("GET /cache/other").status == 200
    change(server, f"DELUSER {alice.name}")
    change(server, f"SETUSER {alice.name} on >{alice.token} {APPLICATION}")
    assert alice.ask("GET /cache/other").status == 403


def test_an_upload_does_not_pass_to_a_new_user_of_the_same_name(server, admin):
    alice = user(server, APPLICATION)
    headers = alice.headers | {"Content-Length": "1", "Expect": "100-continue"}
    alice.connection.request("POST", "/set/other", headers=headers)
    assert alice.connection.sock.recv(100).startswith(b"HTTP/1.1 100")
    change(server, f"DELUSER {alice.name}")
    change(server, f"SETUSER {alice.name} on >another ~* +@all")
    alice.connection.send(b"1")
    assert alice.connection.getresponse().status == 401


def test_the_status_pages_need_info(server):
    alice, monitor = user(server, "~* +@all -info"), user(server, "+info")
    pages = {"/metrics": 200, "/alerts": 200, "/api/v1/history": 200}
    for path, status in (pages | {"/api/v1/cluster": 200 if len(server.all_ports) > 1 else 404}).items():
        assert (alice.ask(f"GET {path}").status, monitor.ask(f"GET {path}").status) == (403, status)
    assert [(it["object"], it["count"]) for it in denials(server, alice.name)] == [("info", 4)]
    assert alice.ask("GET /openapi.json").status == 200


@pytest.mark.parametrize(
    ("path", "words"),
    [
        ("/subscribe/news", "DELUSER {}"),
        ("/subscribe/news", "SETUSER {} resetchannels"),
        ("/subscribe/news", "SETUSER {} off"),
        ("/psubscribe/news", "SETUSER {} -psubscribe"),
        ("/monitor", "SETUSER {} resetkeys"),
    ],
)
def test_an_event_stream_ends_with_its_users_rights(server, admin, path, words):
    alice = user(server, "~* &news +@pubsub +monitor")
    assert alice.ask("GET /subscribe/other").status == 403
    stream = alice.begin(f"GET {path}")
    change(server, f"SETUSER {alice.name} +get")
    admin.publish("news", "before")
    assert any(b"before" in line for line in stream)
    change(server, words.format(alice.name))
    admin.publish("news", "after")
    assert b"after" not in stream.read()


def test_a_server_without_a_password():
    with Server("--rename-command", "INFO", "") as server:
        web, client = Web(server), connect(server.port, None)
        assert web.whoami(basic("proxy", "its own")) == web.whoami(bearer("any")) == "default"
        client.execute_command("ACL", "SETUSER", "guest", "on", "nopass", "+acl|whoami")
        assert (web.whoami(basic("guest", "")), web.whoami(basic("typo", ""))) == ("guest", 401)
        assert web.ask("GET /metrics", headers=basic("guest", "")).status == 403
        client.execute_command("ACL", "SETUSER", "default", "off")
        assert web.whoami() == web.whoami(bearer("any")) == 401
        assert web.whoami(basic("guest", "") | {"Host": "rebound.example"}) == 421
        assert web.ask("GET /health").status == 200


def test_idle_connections_are_limited_across_users():
    with Server() as server:
        web, client = Web(server), connect(server.port, None)
        for name in range(70):
            client.execute_command("ACL", "SETUSER", name, "on", ">p", "+acl|whoami")
            assert web.whoami(basic(name, "p")) == str(name)
        latest = {"default", *map(str, range(70 - 64, 70))}
        until(lambda: {it["user"] for it in client.client_list()} <= latest)
