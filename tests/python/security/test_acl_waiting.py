"""A command that waits is refused if its user loses the right to it, on whichever lane or node it waits."""

import contextlib

import pytest

from support.acl_site import CLOSED, CLUSTER, NO_KEY, Site, keys
from support.cluster import until
from support.cold import COLD, switch
from support.nodes import PASSWORD
from support.origins import ClusterWithOrigins, HttpOrigin, write_settings
from support.regions import Regions
from support.server import Server
from support.single import primary_of

SCRIPTS = {"script_time_limit": 600_000}


@pytest.fixture(scope="module")
def origin():
    with HttpOrigin() as origin:
        yield origin


@pytest.fixture(scope="module", params=["lanes", "spread", pytest.param("single", marks=pytest.mark.long)])
def deployment(request, origin, tmp_path_factory):
    """Yields the port of the clients, and that of the administrator."""
    directory = tmp_path_factory.mktemp("waiting")
    file = write_settings(directory, {"api": {"url": origin.url}})
    if request.param == "lanes":
        with Server(file, lanes=3, requirepass=PASSWORD, **SCRIPTS) as server:
            yield server.port, server.port
        return
    with ClusterWithOrigins(directory, file, layout=request.param, **CLUSTER | SCRIPTS) as cluster:
        cluster.start_all()
        first = primary_of(cluster) if request.param == "single" else cluster.ports[0]
        yield cluster.ports[cluster.ports.index(first) - (request.param == "single")], first


@pytest.fixture
def site(deployment):
    with Site(deployment[0], admin_port=deployment[1]) as site:
        site.change("~*")
        yield site


def send_each(site, commands):
    """Returns a client for each command, once the server has checked them all."""
    clients = [site.login() for _ in commands]
    for client, command in zip(clients, commands, strict=True):
        client.send(command)
    until(
        lambda: not any(" cmd=auth " in line for line in site.listed()) and len(site.listed()) == len(clients)
    )
    return clients


def test_a_wait_for_a_lease_ends_at_once(site):
    assert site.admin("CLASS SET pages page: lease 10m") == "OK"
    lost, kept = keys(8, "page"), keys(4, "page:kept")
    site.admin.all(*(f"GET {key}" for key in lost + kept))
    commands = [f"GET {key}" for key in kept + lost] + [f"LEASE.GET {key} 600000" for key in lost]
    clients = send_each(site, commands)
    site.change("resetkeys ~page:kept:*")
    assert {(client.read(), client("PING")) for client in clients[4:]} == {(NO_KEY, "PONG")}
    assert site.last_denial()["username"] == site.user
    site.admin.all(*(f"SET {key} value" for key in lost + kept))
    assert {client.read() for client in clients[:4]} == {"value"}


def test_a_wait_for_an_origin_ends_at_once(site, origin):
    origin.values |= {str(number): b"value" for number in range(8)} | {"kept": b"value"}
    with origin.paused():
        commands = ["GET api:kept", *(f"GET {key}" for key in keys(8, "api"))]
        kept, *clients = send_each(site, [*commands, "MGET api:0 api:1 api:2"])
        site.change("resetkeys ~api:kept")
        assert {client.read() for client in clients} == {NO_KEY}
    assert kept.read() == "value"


def test_a_read_of_a_deleted_user_gets_no_value(site):
    assert site.admin("CLASS SET pages page: lease 10m") == "OK"
    site.admin.all(*(f"GET {key}" for key in keys(6, "page")))
    clients = send_each(site, [f"GET {key}" for key in keys(6, "page")])
    assert site.admin(f"ACL DELUSER {site.user}") == 1
    site.admin.all(*(f"SET {key} value" for key in keys(6, "page")))
    assert {client.read() for client in clients} <= {
        CLOSED,
        "-NOPERM The user of this command has been deleted",
    }


def test_nothing_is_taken_once_the_change_is_acknowledged(site):
    """The pushes are pipelined behind the change, so they race with the messages that end the waits."""
    lists = keys(6, "list")
    for _ in range(5):
        clients = site.block(*(f"BLPOP {key} 0" for key in lists))
        replies = site.admin.all(f"ACL SETUSER {site.user} resetkeys", *(f"RPUSH {key} 1" for key in lists))
        assert replies == ["OK"] + [1] * 6
        assert {client.read() for client in clients} == {NO_KEY}
        assert site.admin.all(*(f"LPOP {key}" for key in lists)) == ["1"] * 6
        site.change("~*")


@contextlib.contextmanager
def locked(site, *names):
    """Holds the slots of these keys with a script."""
    holder = site.connect()
    assert holder(f"AUTH {PASSWORD}") == "OK"
    holder.send(["EVAL", "while true do end", str(len(names)), *names])
    until(lambda: "scripts_paused:1" in site.admin("INFO everything"))
    yield
    assert site.admin("SCRIPT KILL") == "OK"
    assert holder.read().startswith("-")


def test_a_command_that_waits_for_a_locked_slot_is_checked_again():
    with Server(lanes=3, requirepass=PASSWORD, **SCRIPTS) as server, Site(server.port) as site:
        site.change("~*")
        site.admin.all("SET {a}text value", "RPUSH {a}list 1", "SET {a}kept value")
        commands = ["GET {a}text", "GETDEL {a}text", "BLPOP {a}list 0", ["MGET", "{a}text", *keys(9)]]
        commands += [["SUNION", "{a}set", *keys(9)], ["BLPOP", "{a}list", *keys(9), "0"]]
        commands += [["MGET", *["{a}text"] * 300]]
        with locked(site, "{a}"):
            kept, *clients = send_each(site, ["GET {a}kept", *commands * 3])
            site.change("resetkeys ~own:* ~{a}kept")
        assert {client.read() for client in clients} == {NO_KEY}
        assert kept.read() == "value"
        assert site.admin.all("GET {a}text", "LLEN {a}list") == ["value", 1]


def test_a_command_that_waits_for_a_cold_value_is_checked_again(disk):
    settings = COLD | {"dir": disk.data, "lanes": 3, "requirepass": PASSWORD, "cold_read_timeout": 60_000}
    with (
        Server(environment=disk.environment | switch("cold"), **settings) as server,
        Site(server.port) as site,
    ):
        names, value = keys(8), "v" * 600
        site.admin.all(*(f"SET {key} {value}" for key in names))
        until(lambda: "cold_keys:8" in site.admin("INFO everything"))
        with disk.stalled("read") as wait_until_stalled:
            commands = [f"{name} {key}" for key in names[1:] for name in ("GET", "GETDEL")]
            kept, *clients = send_each(site, ["GET own:0", *commands])
            wait_until_stalled()
            site.change("resetkeys ~own:0")
        assert {client.read() for client in clients} == {NO_KEY}
        assert kept.read() == value
        assert site.admin("DBSIZE") == 8


def test_a_region_that_loses_its_right_gets_no_later_write(tmp_path):
    with Regions(tmp_path, {"region_user": "link"}, us="standalone", eu="standalone") as (us, eu):
        us(f"ACL SETUSER link on >{PASSWORD} +region|pull %R~*")
        us("SET copy:key before")
        eu(f"REGION ADD us redis://127.0.0.1:{us.port}")
        until(lambda: eu("GET copy:key") == "before")
        us("ACL SETUSER link resetkeys")
        us("SET copy:key after")
        until(lambda: "does not let this user pull" in str(eu.status()))
        assert eu("GET copy:key") == "before"
