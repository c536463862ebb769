"""A restricted user's rights travel with the commands that reach keys which they do not name."""

import contextlib
import dataclasses

import pytest
import redis

from support.cluster import PATIENCE_SECONDS, until
from support.nodes import PASSWORD, Cluster
from support.server import Server

OWN = [f"own:{number}" for number in range(12)]
OTHER = [f"other:{{{key}}}" for key in OWN]
VISIBLE = sorted([*OWN, "read:1"])
RULES = ["reset", "on", f">{PASSWORD}", "~own:*", "%R~read:*", "&own", "&__redis__:*", "+@all", "db=0"]
CALL = "return redis.pcall(unpack(ARGV))"
# This takes several slices.
LONG_CALL = f"for i = 1, 200000 do end {CALL}"
NO_KEY = "ACL failure in script: No permissions to access a key"
LIBRARY = """#!lua name=scope
redis.register_function('call', function(_, args) return redis.pcall(unpack(args)) end)
redis.register_function('spin', function() while true do end end)"""


class Client:
    """Returns replies as they are, and errors as their texts."""

    def __init__(self, port, user):
        login = {"username": user, "password": PASSWORD, "protocol": 2}
        self.connection = redis.Connection(
            port=port, decode_responses=True, socket_timeout=PATIENCE_SECONDS, **login
        )

    def __call__(self, *words):
        self.send(*words)
        return self.read()

    def send(self, *words):
        self.connection.send_command(*words)

    def read(self):
        try:
            return self.connection.read_response()
        except redis.ResponseError as error:
            return str(error)

    def transaction(self, *commands):
        self("MULTI")
        for command in commands:
            assert self(*command) == "QUEUED"
        return [str(it) if isinstance(it, Exception) else it for it in self("EXEC")]


@dataclasses.dataclass
class Deployment:
    kind: str
    # In the layout `single`, the first node relays its clients.
    servers: list


@pytest.fixture(
    scope="module",
    params=["one lane", "four lanes", "spread", pytest.param("single", marks=pytest.mark.long)],
)
def deployment(request, tmp_path_factory):
    kind = request.param
    if "lane" in kind:
        with Server(lanes=1 if kind == "one lane" else 4, requirepass=PASSWORD) as server:
            yield Deployment(kind, [server])
        return
    with Cluster(tmp_path_factory.mktemp("nodes"), layout=kind, cluster_password=PASSWORD) as cluster:
        nodes = sorted(cluster.start_all()["nodes"], key=lambda node: node["leads"])
        yield Deployment(kind, [cluster.servers[int(node["address"].split(":")[1])] for node in nodes])


@pytest.fixture
def login(deployment):
    with contextlib.ExitStack() as stack:

        def login(user, port=deployment.servers[0].port):
            client = Client(port, user)
            stack.callback(client.connection.disconnect)
            return client

        yield login


@pytest.fixture
def admin(login):
    admin = login("default")
    assert admin("ACL", "SETUSER", "app", *RULES) == "OK"
    assert admin("FLUSHALL") == "OK"
    assert admin("MSET", *(word for key in VISIBLE + OTHER for word in (key, "1"))) == "OK"
    assert admin("FUNCTION", "LOAD", "REPLACE", LIBRARY) == "scope"
    return admin


@pytest.fixture
def app(admin, login):
    return login("app")


def as_dict(pairs):
    return dict(zip(pairs[::2], pairs[1::2], strict=True))


def test_scripts_are_checked_and_logged_wherever_they_run(deployment, login, admin, app):
    nodes = [login("default", server.port) for server in deployment.servers]
    for node in nodes:
        node("ACL", "LOG", "RESET")
    denied = 0
    for own, other in zip(OWN, OTHER, strict=True):
        assert app("EVAL", CALL, 1, own, "GET", own) == "1"
        for keys in [[own]] if deployment.kind == "spread" else [[own], OWN, []]:
            for script in [("EVAL", CALL), ("EVAL", LONG_CALL), ("FCALL", "call")]:
                command = (*script, len(keys), *keys, "DEL", other)
                assert app(*command) == NO_KEY
                assert app.transaction(("GET", own), command) == ["1", NO_KEY]
                denied += 2
        assert app("EVAL", "return redis.acl_check_cmd('get', ARGV[1])", 1, own, other) is None
        assert admin("EVAL", CALL, 1, own, "GET", other) == "1"
    entries = [as_dict(entry) for node in nodes for entry in node("ACL", "LOG", 100)]
    assert {(it["context"], it["username"], it["object"]) for it in entries} == {
        ("lua", "app", it) for it in OTHER
    }
    assert sum(it["count"] for it in entries) == denied
    assert all(
        ("user=app" if deployment.kind == "spread" else "addr=") in it["client-info"] for it in entries
    )
    assert "access a channel" in app("EVAL", CALL, 1, OWN[0], "PUBLISH", "other", "text")


def test_a_change_of_rules_applies_to_the_next_script(admin, app):
    for own, other in list(zip(OWN, OTHER, strict=True))[:3]:
        assert admin("ACL", "SETUSER", "app", "allkeys", "allchannels", "alldbs") == "OK"
        assert app("EVAL", CALL, 1, own, "GET", other) == "1"
        assert (app("MULTI"), app("EVAL", CALL, 1, own, "GET", other)) == ("OK", "QUEUED")
        assert admin("ACL", "SETUSER", "app", *RULES) == "OK"
        assert str(app("EXEC")[0]) == NO_KEY


def test_only_the_users_keys_are_listed(deployment, admin, app):
    ways = [app]
    if deployment.kind != "spread":
        ways += [
            lambda *words: app.transaction(words)[0],
            lambda *words: app("EVAL", CALL, 0, *words),
            lambda *words: app.transaction(("EVAL", CALL, len(OWN), *OWN, *words))[0],
        ]
    for run in ways:
        assert sorted(run("KEYS", "*")) == VISIBLE
        assert {run("RANDOMKEY") for _ in range(5)} <= set(VISIBLE)
        for count in [10, 10000]:
            cursor, found = 0, []
            while cursor != "0":
                cursor, keys = run("SCAN", cursor, "COUNT", count)
                found += keys
            assert sorted(found) == VISIBLE
    admin("DEL", *VISIBLE)
    assert [run("RANDOMKEY") for run in ways] == [None] * len(ways)


def test_lane_ports_and_slots_list_only_the_users_keys(deployment, login, admin):
    servers = deployment.servers if deployment.kind == "spread" else deployment.servers[-1:]
    if deployment.kind != "spread":
        assert admin("COPY", OWN[0], f"own:{{{OWN[0]}}}", "DB", 1) == 1
    lanes = [login("app", port) for server in servers for port in server.lane_ports]
    assert sorted(key for lane in lanes for key in lane("KEYS", "*")) == VISIBLE
    assert sorted(key for lane in lanes for key in lane("SCAN", 0, "COUNT", 500)[1]) == VISIBLE
    for clients in [lanes, [login("app", server.port) for server in servers]]:
        for own in OWN:
            slot = redis.crc.key_slot(own.encode())
            for count in [1, 10]:
                assert [key for it in clients for key in it("CLUSTER", "GETKEYSINSLOT", slot, count)] == [own]


def test_sort_by_other_keys_needs_the_right_to_read_all(deployment, admin, app):
    for own in OWN[:8]:
        key = f"own:list{{{own}}}"
        # The first list is sorted on a helper thread.
        app("RPUSH", key, *["other"] * (5000 if own == OWN[0] else 1))
        assert app("SORT", key, "ALPHA", "LIMIT", 0, 1) == ["other"]
        for pattern in [f"other:{{{own}}}*"] + ([] if deployment.kind == "spread" else ["*"]):
            for option in ["BY", "GET"]:
                command = ("SORT", key, "ALPHA", option, pattern)
                refusal = f"{option} option of SORT denied due to insufficient ACL permissions."
                assert (
                    app(*command)
                    == app.transaction(command)[0]
                    == app("EVAL", CALL, 1, key, *command)
                    == refusal
                )
    admin("ACL", "SETUSER", "app", "%R~*")
    app("RPUSH", "own:{own:0}", *[""] * 5000)
    assert app("SORT", "own:{own:0}", "ALPHA", "GET", "other:{own:0}*") == ["1"] * 5000


def test_invalidation_spares_other_keys_and_their_leases(admin, app):
    token = admin("LEASE.GET", "other:leased", 60000)[2]
    assert app("INVALIDATE", "MATCH", "*") == len(OWN)
    assert sorted(admin("KEYS", "*")) == sorted([*OTHER, "read:1"])
    assert admin("LEASE.SET", "other:leased", token, "1") == 1
    for name, prefix in [("covered", "own:class:"), ("wider", "ow")]:
        assert admin("CLASS", "SET", name, prefix) == admin("SET", prefix + "1", "1") == "OK"
    # A class has keys in all databases.
    assert "access database" in app("INVALIDATE", "CLASS", "covered")
    assert admin("ACL", "SETUSER", "app", "alldbs") == "OK"
    assert "access a key" in app("INVALIDATE", "CLASS", "wider")
    assert app("INVALIDATE", "CLASS", "covered") == "OK"
    assert admin("MGET", "own:class:1", "ow1") == [None, "1"]
    assert admin("CLASS", "DEL", "covered") == admin("CLASS", "DEL", "wider") == 1


def listen(tracker, target):
    assert tracker("CLIENT", "TRACKING", "ON", "BCAST", "REDIRECT", target("CLIENT", "ID")) == "OK"
    target("SUBSCRIBE", "__redis__:invalidate")


def test_broadcasts_name_only_the_users_keys(deployment, login, admin, app):
    target = login("default")
    listen(app, target)
    if deployment.kind != "spread":
        assert admin("COPY", OWN[0], f"own:{{{OWN[0]}}}", "DB", 1) == 1
    admin("DEL", *OTHER)
    admin("MSET", *(word for key in OTHER + OWN for word in (key, "2")))
    named = set()
    while not named >= set(OWN):
        named.update(target.read()[2] or OWN)
    assert named == set(OWN)


def test_a_redirect_does_not_reveal_names_to_its_target(login, admin, app):
    listen(login("default"), app)
    admin("DEL", OTHER[0])
    assert app.read()[2] is None


def test_long_scripts_reveal_no_arguments_and_end_without_their_user():
    with Server(lanes=1, requirepass=PASSWORD, script_time_limit=60000) as server:
        admin, caller, app = (Client(server.port, user) for user in ["default", "default", "app"])
        admin("ACL", "SETUSER", "app", *RULES)
        admin("FUNCTION", "LOAD", LIBRARY)
        caller.send("FCALL", "spin", 1, "other:1", "private")
        until(lambda: admin("FUNCTION", "STATS")[1])
        assert as_dict(app("FUNCTION", "STATS")[1])["command"] == ["FCALL", "spin"]
        # The function's slot is locked, so this script lists its keys after the user has been deleted.
        app.send("EVAL", CALL, 0, "KEYS", "*")
        until(lambda: "scripts_paused:2" in admin("INFO", "everything"))
        assert admin("ACL", "DELUSER", "app") == 1
        assert admin("FUNCTION", "KILL") == "OK"
        until(lambda: "scripts_paused:0" in admin("INFO", "everything"))
