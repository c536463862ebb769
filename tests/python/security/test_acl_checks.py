"""Tests that a user's rules hold on every path by which a command can run.

Tests that take `anywhere` or `standalone` also run against Valkey, which must give the same replies.
"""

import base64
import itertools
import json
import os
import random
import shutil
import urllib.error
import urllib.request

import pytest

from support.acl_site import CLOSED, CLUSTER, NO_KEY, OWN, Site, keys
from support.cluster import PATIENCE_SECONDS, free_port, until
from support.importing import source
from support.nodes import PASSWORD, Cluster
from support.server import Server
from support.single import primary_of, single

NO_CHANNEL = "-NOPERM No permissions to access a channel"
NOAUTH = "-NOAUTH Authentication required."
WRONGPASS = "-WRONGPASS invalid username-password pair or user is disabled."
CHANGED = "NOPERM ACLs rules changed between the moment the transaction was accumulated and the EXEC call."


@pytest.fixture(scope="module")
def valkey(tmp_path_factory):
    if not shutil.which("valkey-server"):
        pytest.skip("valkey-server is not installed")
    with source(tmp_path_factory.mktemp("valkey"), program="valkey-server") as client:
        client.config_set("requirepass", PASSWORD)
        yield [client.get_connection_kwargs()["port"]]


@pytest.fixture(scope="module")
def lanes(identity):
    settings = {"lanes": 3, "requirepass": PASSWORD, "tls_auth_clients_user": "CN"}
    with Server(tls=identity, port=free_port(), **settings) as server:
        yield server.port, server


@pytest.fixture(scope="module")
def spread(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("spread"), layout="spread", **CLUSTER) as cluster:
        cluster.start_all()
        yield cluster.ports[0], cluster.servers[cluster.ports[0]]


@pytest.fixture(scope="module")
def replica(tmp_path_factory):
    with single(tmp_path_factory.mktemp("single"), **CLUSTER) as cluster:
        primary = primary_of(cluster)
        port = next(port for port in cluster.ports if port != primary)
        yield port, cluster.servers[port], primary


def sites(*names):
    @pytest.fixture(params=names)
    def fixture(request):
        with Site(*request.getfixturevalue(request.param)) as site:
            yield site

    return fixture


anywhere = sites("valkey", "lanes", "spread", "replica")
standalone = sites("valkey", "lanes")
ringlane = sites("lanes", "spread", "replica")
clustered = sites("spread", "replica")
local = sites("lanes")


def test_logins(standalone):
    client, user = standalone.connect(), standalone.user
    assert client.all("GET own:1", f"AUTH {user} wrong", "AUTH nobody pass") == [NOAUTH, WRONGPASS, WRONGPASS]
    denial = standalone.last_denial()
    assert (denial["reason"], denial["object"], denial["username"]) == ("auth", "AUTH", "nobody")
    assert "proto" in client(f"HELLO 3 AUTH {user} pass")
    assert client.all("HELLO 2 AUTH default wrong", "ACL WHOAMI") == [WRONGPASS, user]
    assert f" user={user} " in client("CLIENT INFO")
    standalone.change("off -@all +get")
    assert client.all("GET own:1", f"AUTH {user} pass") == [None, WRONGPASS]
    assert client.all("RESET", "GET own:1") == ["RESET", NOAUTH]


def test_a_pipeline_is_checked_for_the_user_of_the_moment(anywhere):
    client = anywhere.login()
    writes = [f"SET {prefix}:{number} 1" for number in range(20) for prefix in ("own", "other")]
    restricted = ["OK", NO_KEY] * 20
    replies = client.all(*writes, f"AUTH {PASSWORD}", *writes, f"AUTH {anywhere.user} pass", *writes)
    assert replies == restricted + ["OK"] * 42 + restricted
    assert client.all("MGET own:1 other:1", "DEL own:1 other:1", "WATCH other:1") == [NO_KEY] * 3
    assert client.all("PUBLISH other 1", "SUBSCRIBE own:1 other", "PSUBSCRIBE own:1*") == [NO_CHANNEL] * 3
    assert client(["SET", "other:1", "x" * 100_000]) == NO_KEY
    denial = anywhere.last_denial()
    assert (denial["reason"], denial["context"], denial["object"]) == ("key", "toplevel", "other:1")
    assert "addr={}:{} ".format(*client.stream.getsockname()) in denial["client-info"]


def test_a_change_applies_to_the_next_command_even_for_a_hot_key(anywhere):
    anywhere.change("~* allchannels")
    clients = [anywhere.login() for _ in range(4)]
    anywhere.admin("SET hot 1")
    for client in clients:
        assert client.all(*["GET hot"] * 1000) == ["1"] * 1000
    anywhere.change("resetkeys -ping")
    for client in clients:
        assert client.all("GET hot", "PING") == [NO_KEY, anywhere.no_command("ping")]


def test_one_selector_must_allow_all_keys_of_a_long_command(anywhere):
    anywhere.change("(+@all ~second:*)")
    client, own, second = anywhere.login(), keys(300), keys(300, "second")
    pairs = [word for key in own for word in (key, "value")]
    assert client.all(["MSET", *pairs, "other", "1"], ["EXISTS", *own]) == [NO_KEY, 0]
    assert anywhere.last_denial()["object"] == "other"
    assert client.all(["MSET", *pairs], ["EXISTS", *second]) == ["OK", 0]
    assert client.all(["DEL", *own[:32], *second], ["MGET", *own, "other"]) == [NO_KEY] * 2
    assert client.all("MULTI", ["DEL", *own, "other"], "DISCARD") == ["OK", NO_KEY, "OK"]
    assert client(["DEL", *own]) == 300


def test_a_denied_command_discards_its_transaction(anywhere):
    client = anywhere.login()
    aborted = "-EXECABORT Transaction discarded because of previous errors."
    assert client.all("MULTI", "SET own:1 1", "GET other", "EXEC") == ["OK", "QUEUED", NO_KEY, aborted]
    assert anywhere.last_denial()["context"] == "multi"


@pytest.mark.parametrize("tag", "abc")
def test_exec_checks_again(anywhere, tag):
    anywhere.change("~* allchannels")
    some, none, own, other = anywhere.login(), anywhere.login(), f"own:{{{tag}}}", f"other:{{{tag}}}"
    script = ["EVAL", "return redis.call('del', KEYS[1])", "1", own]
    some.all("MULTI", f"INCR {own}", f"INCR {other}", "PUBLISH other 1", script, f"INCR {own}")
    none.all("MULTI", ["DEL", *keys(300, other)])
    anywhere.change(f"resetkeys {OWN} -del")
    first, key, channel, called, last = some("EXEC")
    assert (first, last, anywhere.admin(f"GET {other}")) == (1, 2, None)
    assert CHANGED in key and CHANGED in channel and "ACL failure in script" in called
    assert CHANGED in none("EXEC")[0]


def test_queued_commands_are_checked_in_the_database_that_they_will_use(standalone):
    standalone.change("db=0 (+@all ~second:* db=1)")
    client = standalone.login()
    assert client.all("MULTI", "SELECT 1", "SET second:1 1", "EXEC")[3] == ["OK", "OK"]
    assert client.all("MULTI", "SELECT 0", "SET second:1 1")[2].startswith("-NOPERM")


@pytest.mark.parametrize("queued", [["SELECT 1"], ["DEL own:2"] * 65, [["MGET", *keys(8192)]]])
def test_exec_discards_what_it_cannot_run_in_part(local, queued):
    client = local.login()
    client.all("MULTI", *queued, "SET own:1 1")
    local.change("-select -del")
    assert client("EXEC").startswith("-EXECABORT Transaction discarded because of: NOPERM")
    assert client("GET own:1") is None


def test_a_blocked_command_takes_nothing_after_losing_its_key(anywhere):
    anywhere.change("~* allchannels")
    others = keys(8, "other")
    kept, *clients = anywhere.block(*(f"BLPOP {key} 0" for key in ["own:1", *others]))
    anywhere.change("resetkeys ~own:*")
    for client, key in zip(clients, others, strict=True):
        if anywhere.server is None:
            # Valkey checks only when the command wakes up.
            anywhere.admin(f"RPUSH {key} 1")
        assert (client.read(), client("PING")) == (NO_KEY, "PONG")
    anywhere.admin("RPUSH own:1 1")
    assert kept.read() == ["own:1", "1"]


def test_a_command_that_waits_on_several_lanes_is_refused(local):
    clients = local.block(["BLPOP", *keys(9), "0"], "WITH QUORUM BLPOP own:1 0")
    local.change("-blpop")
    assert [client.read() for client in clients] == [local.no_command("blpop")] * 2
    assert local.admin.all("RPUSH own:1 1", "LLEN own:1") == [1, 1]


def test_a_paused_command_is_checked_when_the_pause_ends(standalone):
    standalone.admin("CLIENT PAUSE 600000 WRITE")
    clients = standalone.block("SET own:1 1", ["DEL", *keys(300)])
    standalone.change("resetkeys ~own:?? ~own:[02-9]")
    standalone.admin("CLIENT UNPAUSE")
    assert [client.read() for client in clients] == [NO_KEY] * 2


def test_subscribers_that_lose_a_channel_are_closed(anywhere):
    anywhere.change("allchannels")
    many = ["SUBSCRIBE", "other", *keys(300)]
    commands = [["SUBSCRIBE", *keys(300)], many, ["PSUBSCRIBE", "own:1*"], ["SSUBSCRIBE", "other"]]
    kept, *others = clients = [anywhere.login() for _ in commands]
    for client, command in zip(clients, commands, strict=True):
        client.send(command)
        assert [client.read()[1] for _ in command[1:]] == command[1:]
    anywhere.change(OWN)
    anywhere.admin.all("PUBLISH other 1", "PUBLISH own:1 1")
    assert [client.read() for client in others] == [CLOSED] * 3
    assert kept.read() == ["message", "own:1", "1"]


def test_a_monitor_needs_all_keys_for_as_long_as_it_runs(ringlane):
    client = ringlane.login()
    assert client("MONITOR").startswith("-NOPERM")
    ringlane.change("%R~*")
    assert client("MONITOR") == "OK"
    ringlane.change("resetkeys")
    ringlane.admin("GET hidden")
    assert not any("hidden" in line for line in iter(client.read, CLOSED))


@pytest.mark.parametrize("command", ["ACL DELUSER", "CLIENT KILL USER"])
def test_connections_are_closed_whatever_they_are_doing(anywhere, command):
    clients = anywhere.block(*(f"BLPOP {key} 0" for key in keys(4)))
    for first in ["GET own:1", "MULTI", "WATCH own:1", "SUBSCRIBE own:1", "CLIENT TRACKING ON"]:
        clients.append(anywhere.login())
        clients[-1](first)
        clients[-1].stream.sendall(b"*3\r\n$3\r\nSET\r\n$5\r\nown:1\r\n$99999\r\nhalf")
    assert anywhere.admin(f"{command} {anywhere.user}") == (1 if "ACL" in command else len(clients))
    anywhere.change(f"on >pass {OWN}")
    assert {client.read() for client in clients} == {CLOSED}
    assert anywhere.admin("CLIENT KILL USER nobody") == "-ERR No such user 'nobody'"


def test_a_user_that_deletes_itself_gets_that_reply_and_no_other(anywhere):
    assert anywhere.login().all(f"ACL DELUSER {anywhere.user}", "SET own:1 1") == [1, CLOSED]
    assert anywhere.admin("GET own:1") is None


def test_deleting_a_user_reaches_connections_that_move_between_lanes(local):
    clients = [local.connect() for _ in range(300)]
    for client in clients:
        client.send(f"AUTH {local.user} pass", "CLIENT INFO")
    staying = [client for client in clients if client.read() == "OK" and "lane=0" in client.read()]
    for client in set(clients) - set(staying):
        client.close()
    local.admin.all(f"ACL DELUSER {local.user}", f"ACL SETUSER {local.user} on >pass {OWN}")
    assert {client.read() for client in staying} == {CLOSED}


def test_with_checks_the_command_inside(ringlane):
    replies = ringlane.login().all("WITH QUORUM SET own:1 1", "WITH QUORUM SET other 1")
    assert replies == ["OK", NO_KEY]


def test_a_lane_port_checks_before_it_redirects(ringlane):
    client = ringlane.login(ringlane.server.lane_ports[0])
    assert any("-MOVED" in str(client(f"GET {key}")) for key in keys(20))
    assert {client(f"GET {key}") for key in keys(20, "other")} == {NO_KEY}


def test_reads_from_replicas_are_checked(clustered):
    client = clustered.login()
    assert client("CLIENT READS REPLICA") == "OK"
    assert set(client.all(*(f"GET {key}" for key in keys(20)))) == {None}
    assert set(client.all(*(f"GET {key}" for key in keys(20, "other")), "MGET own:1 other")) == {NO_KEY}


def test_a_new_user_can_be_relayed_at_once(replica):
    with Site(*replica) as site:
        for name in keys(5, "new"):
            create = f"ACL SETUSER {name} on >pass {OWN}"
            commands = [f"AUTH {PASSWORD}", create, f"AUTH {name} pass", "SET own:1 1", "GET other"]
            assert site.connect().all(*commands, "ACL WHOAMI") == ["OK"] * 4 + [NO_KEY, name]


def test_a_relayed_client_does_not_depend_on_its_former_user(replica):
    with Site(*replica) as site:
        client = site.login()
        assert client.all("GET own:1", f"AUTH {PASSWORD}", f"ACL DELUSER {site.user}") == [None, "OK", 1]
        until(lambda: site.connect()(f"AUTH {site.user} pass") == WRONGPASS)
        assert client("GET other") is None


def test_each_http_request_has_its_own_user_and_address(ringlane):
    def post(credentials, *command):
        headers = {"Authorization": "Basic " + base64.b64encode(credentials.encode()).decode()}
        request = urllib.request.Request(ringlane.server.url, json.dumps(command).encode(), headers)
        try:
            response = urllib.request.urlopen(request, timeout=PATIENCE_SECONDS)
        except urllib.error.HTTPError as error:
            response = error
        with response:
            return response.read().decode()

    ringlane.login()
    addresses = set()
    for key in keys(4, "other"):
        assert "OK" in post(f"default:{PASSWORD}", "SET", key, "1")
        assert "OK" in post(f"{ringlane.user}:pass", "SET", "own:1", "1")
        assert "unknown command" in post(f"{ringlane.user}:pass", "relay sender", "x" * 40)
        assert "NOPERM" in post(f"{ringlane.user}:pass", "GET", key)
        addresses.add(ringlane.last_denial()["client-info"].split()[1])
    assert len(addresses) > 1 and all(it.startswith("addr=127.0.0.1:") for it in addresses)


def test_a_certificate_names_an_enabled_user(local, authority):
    def connect(name):
        return local.connect(local.server.tls_port, authority.issue(name).client_context())

    assert connect(local.user).all("GET own:1", "GET other", "RESET", "PING") == [
        None,
        NO_KEY,
        "RESET",
        NOAUTH,
    ]
    local.change("off")
    for name in [local.user, "nobody"]:
        assert connect(name).all("PING", f"AUTH {PASSWORD}") == [NOAUTH, "OK"]
        assert local.last_denial()["username"] == name


@pytest.mark.parametrize("command", ["ACL DELUSER", "CLIENT KILL USER"])
def test_a_connection_with_half_a_tls_record_is_closed(local, authority, command):
    client = local.connect(local.server.tls_port, authority.issue(local.user).client_context())
    client.send("PING", "BLPOP own:1 0")
    assert client.read() == "PONG"
    os.write(client.stream.fileno(), b"\x17\x03\x03\x10\x00half")
    assert local.admin(f"{command} {local.user}") == 1
    assert (client.read(), local.listed()) == (CLOSED, [])


def test_new_clients_are_default_only_while_it_is_enabled_and_open(standalone):
    standalone.callback(standalone.admin, f"ACL SETUSER default on ~* >{PASSWORD}")
    standalone.admin("ACL SETUSER default nopass resetkeys")
    assert standalone.connect().all("PING", "GET other", "RESET", "GET other") == [
        "PONG",
        NO_KEY,
        "RESET",
        NO_KEY,
    ]
    standalone.admin("ACL SETUSER default off")
    assert standalone.connect().all("PING", "AUTH default any") == [NOAUTH, WRONGPASS]


def test_no_password_is_shown_and_the_slow_log_hides_keys(local):
    admin, monitor = local.admin, local.connect()
    local.callback(admin, "CONFIG SET slowlog-log-slower-than 10000")
    monitor.all(f"AUTH {PASSWORD}", "CONFIG SET slowlog-log-slower-than 0", "MONITOR")
    replies = admin.all(
        *(f"{start} hunter2" for start in ["AUTH", "AUTH a b", "AUHT", "AUT a", "AUTHH", "HELO 3 AUTH a"]),
        *(f"HELLO 2 {start} hunter2" for start in ["AUTH a", "AUTH", "AUHT a", "AUTH a b"]),
        *(f"{start} >hunter2" for start in ["ACL", "ACL SETUSR a", "ALC SETUSER a", "ACL SETUSER a"]),
        *(f"{start} hunter2" for start in ["WITH ASYNC AUTH", "WITH ASYNC AUHT", "ACL DRYRUN a AUTH"]),
        *(f"{start} requirepass hunter2" for start in ["CONFIG STE", "CONFG SET", "CONFIG SET no such"]),
        ["AUTH hunter2"],
        ["ACL", "SETUSER a >hunter2"],
        "ECHO last",
    )
    lines = list(itertools.takewhile(lambda line: '"last"' not in line, iter(monitor.read, CLOSED)))
    shown = [*replies, *lines, *admin("SLOWLOG GET -1"), *admin("ACL LOG"), local.server.logged()]
    assert [it for it in shown if "hunter2" in str(it)] == []
    assert ["ECHO", "last"] in [entry[3] for entry in admin("SLOWLOG GET -1")]
    entries = [entry[3] for entry in local.login()("SLOWLOG GET -1")]
    assert ["ECHO", "(redacted)"] in entries and all(it[1:] in ([], ["(redacted)"]) for it in entries)


def test_nothing_runs_and_little_is_buffered_before_a_login(local):
    client = local.connect()
    for name in set(local.admin("COMMAND LIST")) - {"auth", "hello", "quit", "reset"}:
        replies = client.all(*([*name.split("|"), *["1"] * count] for count in range(4)))
        assert all("NOAUTH" in reply for reply in replies), name
    for start in [b"*11\r\n", b"*2\r\n$4\r\nAUTH\r\n$20000\r\n"]:
        client = local.connect()
        client.stream.sendall(start)
        assert "Protocol error" in client.read() and client.read() == CLOSED
    pieces = [
        b"*0\r\n",
        b"*-1\r\n",
        b"\r\n",
        b"*2\r\n",
        b"$4\r\n",
        b"AUTH",
        b"HELLO 3 ",
        b"RESET\r\n",
        b" a",
        b'"',
    ]
    for seed in range(100):
        local.connect().stream.sendall(b"".join(random.Random(seed).choices(pieces, k=12)))
    deaf = local.connect()
    with pytest.raises(ConnectionError):
        while True:
            deaf.stream.sendall(b"AUTH a b\r\n" * 1000)
    assert local.admin("DBSIZE") == 0
