"""Tests the operator's side of regions: settings, links, their failures, readiness and monitoring."""

import contextlib
import json
import pathlib
import shutil
import socket
import socketserver
import subprocess
import threading

import pytest
import redis

from support.cluster import until
from support.deployment import Caller, busiest_port
from support.importing import source
from support.nodes import PASSWORD
from support.proxy import Proxy
from support.regions import Region, Regions
from support.server import BINARY, Server
from support.web import Web, bearer

SECRET = "hunter2"
WAITS = "this new region waits for its first sync"


def region(name, *arguments, **settings):
    common = {"region": name, "requirepass": PASSWORD, "region_password": PASSWORD}
    return Server(*arguments, **common | settings)


def call(server, *words):
    with Caller(server.port) as caller:
        return caller(*words)


def command_line(server, *words):
    command = [BINARY, "region", *words, "-p", str(server.port), "-a", PASSWORD]
    return subprocess.run(command, capture_output=True, text=True)


def url(port, scheme="redis"):
    return f"{scheme}://127.0.0.1:{port}"


def links(server):
    return call(server, "REGION STATUS")["links"]


def readiness(server):
    return call(server, "INFO server").split("readiness:")[1].splitlines()[0]


def error_of(server, address, name="eu"):
    """The error of a new link, which is then removed."""
    call(server, "REGION ADD", name, address)
    until(lambda: links(server)[name]["error"])
    error = links(server)[name]["error"]
    assert call(server, "REGION REMOVE", name) == 1
    return error


@pytest.fixture
def nowhere():
    """An address that refuses connections."""
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        yield url(unused.getsockname()[1])


@pytest.fixture(scope="module")
def us():
    with region("us") as server:
        yield server


@contextlib.contextmanager
def mock(*replies):
    """The address of a server that sends one of these replies after each read, and closes at None."""

    class Handler(socketserver.BaseRequestHandler):
        def handle(self):
            left = iter(replies)
            with contextlib.suppress(OSError):
                while self.request.recv(1 << 20) and (reply := next(left, b"")) is not None:
                    self.request.sendall(reply)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as server:
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        yield url(server.server_address[1])
        server.shutdown()


def test_a_link_shows_in_the_command_line_http_and_the_metrics():
    def has_thread(server):
        names = pathlib.Path(f"/proc/{server.process.pid}/task").glob("*/comm")
        return any(name.read_text() == "regions\n" for name in names)

    with region("us") as us, region("eu") as eu:
        policy = {"prefix": "p:", "regions": "copy", "home": "eu"}
        for server in eu, us:
            web = Web(server, bearer(PASSWORD))
            assert web.ask("PUT /api/v1/classes/p", policy).status == 204
        assert web.json("GET /api/v1/classes/p")["policy"] == policy
        call(eu, "SET p:1 v")
        assert "has no links" in command_line(us, "status").stdout
        added = command_line(us, "add", "eu", url(eu.port))
        assert "only until the server restarts, because it has no settings file" in added.stdout, added
        until(lambda: readiness(us) == "ready")
        assert call(us, "GET p:1") == "v"
        assert has_thread(us) and not has_thread(eu)
        assert "name=region:us" in call(eu, "CLIENT LIST")

        printed = json.loads(command_line(us, "status", "--json").stdout)
        expected = {"address": url(eu.port), "state": "up", "error": None, "shards_synced": 1024}
        for status in printed, web.json("GET /api/v1/regions"), call(us, "REGION STATUS"):
            assert (status["region"], status["ready"]) == ("us", 1)
            assert status["links"]["eu"].items() >= expected.items()
        assert "Links up: 1 of 1." in command_line(us, "status").stdout
        assert "link_eu:state=up,up=1," in call(us, "INFO region_links")
        metrics = web.ask("GET /metrics").body.decode().splitlines()
        assert 'ringlane_region_link_up{link="eu"} 1' in metrics
        assert "ringlane_region_links_down 0" in metrics
        assert any(line.startswith("ringlane_region_lag_seconds ") for line in metrics)

        assert [command_line(us, "remove", "eu").returncode for _ in range(2)] == [0, 1]
        until(lambda: "name=region:us" not in call(eu, "CLIENT LIST"))


def test_bad_links_are_refused_and_no_password_is_shown(nowhere):
    with region("", slowlog_log_slower_than=0) as server:
        assert "this region has no name" in command_line(server, "add", "eu", nowhere).stderr
        call(server, "CONFIG SET region us region-password", SECRET)
        for number in range(7):
            call(server, f"REGION ADD r{number}", nowhere)
        with_password = nowhere.replace("//", f"//link:{SECRET}@")
        for line, message in [
            (f"REGION ADD eu {nowhere}", "at most 8 regions"),
            (f"REGION ADD us {nowhere}", "itself named us"),
            (f"REGION ADD r0 {with_password}", "cannot contain a user or password"),
            (f"REGION ADD {with_password} r0", "needs a name"),
            (f"REGION ADD r0 {nowhere}/1", "must be redis://host:port"),
            ("CONFIG SET region eu", "while it has links"),
        ]:
            with pytest.raises(redis.ResponseError, match=message) as refusal:
                call(server, line)
            assert SECRET not in str(refusal.value)
        assert len(links(server)) == 7
        printed = command_line(server, "add", "eu", with_password).stderr
        assert "region-password" in printed
        assert SECRET not in printed + str(call(server, "SLOWLOG GET -1")) + server.logged()


def test_a_link_that_is_down_gets_one_line(nowhere):
    with region("us") as us:
        added = command_line(us, "add", "eu", nowhere)
        assert (added.returncode, added.stderr.count("\n")) == (1, 1)
        assert f"{nowhere} cannot be reached: Connection refused" in added.stderr
        until(lambda: links(us)["eu"]["failures"] > 6 and "cannot be reached" in us.logged())
        assert us.logged().count("cannot be reached") == 1
        assert "region_links_down:1" in call(us, "INFO region")


def test_a_wrong_server_or_login_is_named():
    with region("us") as us, region("us") as other:
        assert "this region itself" in error_of(us, url(us.port), "a")
        assert "duplicate name" in error_of(us, url(other.port), "b")
        call(other, "CONFIG SET region eu")
        assert "a region named eu" in error_of(us, url(other.port), "c")
        assert "its main port" in error_of(us, url(other.http_port), "d")
        call(other, f"ACL SETUSER narrow on >{SECRET} +region|pull ~app:*")
        for name, user, password, message in [
            ("e", "", "", "requires a password"),
            ("f", "", SECRET, "refused the user or the password"),
            ("g", "narrow", SECRET, "+region|pull %R~*"),
        ]:
            call(us, "CONFIG SET region-user", user, "region-password", password)
            assert message in error_of(us, url(other.port), name)
        assert SECRET not in us.logged() + other.logged()


@pytest.mark.skipif(not shutil.which("redis-server"), reason="redis-server is not installed")
def test_a_redis_is_named(us, tmp_path):
    with source(tmp_path, program="redis-server") as client:
        assert "it is Redis" in error_of(us, url(client.info()["tcp_port"]))


HELLO = b"*0\r\n"
BAD_REPLIES = {
    "closed": ([None], "without an answer"),
    "echo": ([f"-ERR no {PASSWORD}\x1b\r\n".encode()], "answered: ERR no (redacted)"),
    "long_login": ([b"+" * 5000], "does not answer as Ringlane"),
    "long_line": ([HELLO, b"$" * 5000], "does not answer as Ringlane"),
    "huge": ([HELLO, b"$99999999999\r\n"], "an answer of more than"),
    "null": ([HELLO, b"$-1\r\n"], "does not answer as Ringlane"),
    "unended": ([HELLO, b"$1\r\nabc"], "does not answer as Ringlane"),
}


@pytest.mark.parametrize("name", BAD_REPLIES)
def test_a_bad_reply_fails_only_its_link(us, name):
    replies, message = BAD_REPLIES[name]
    with mock(*replies) as address:
        assert message in error_of(us, address, name)


@pytest.mark.long
def test_a_silent_server_times_out(us):
    with mock() as address:
        assert "did not answer in time" in error_of(us, address, "silent")


def test_tls_with_a_client_certificate_and_a_restricted_user(tmp_path, authority, identity):
    path = tmp_path / "ringlane.toml"
    path.write_text(
        '[class.p]\nprefix = "p:"\nregions = "copy"\nhome = "eu"\n'
        f'[regions.eu]\nuser = "link"\npassword = "{SECRET}"\nca-cert-file = "{identity.ca}"\n'
    )
    with (
        Region(tmp_path / "eu", "eu", tls=authority.issue(hosts=["localhost"])) as eu,
        region("us", path, environment={"SSL_CERT_FILE": identity.cert}) as us,
    ):
        eu.nodes.start(eu.nodes.ports[0])
        eu(f"ACL SETUSER link on >{SECRET} +region|pull %R~*")
        eu("CLASS SET p p: regions copy home eu")
        tls_port = eu.nodes.servers[eu.port].tls_port
        address = f"rediss://localhost:{tls_port}"
        assert "requires TLS" in error_of(us, url(tls_port), "a")
        assert "or use redis://" in error_of(us, url(eu.port, "rediss"), "b")
        assert "name its CA in region-ca-cert-file" in error_of(us, address, "c")
        call(us, "CONFIG SET region-ca-cert-file", identity.ca)
        assert "not valid for the name 127.0.0.1" in error_of(us, url(tls_port, "rediss"), "d")
        call(us, "CONFIG SET region-ca-cert-file missing.pem")
        assert "missing.pem" in error_of(us, address, "e")
        assert "requires a client certificate" in command_line(us, "add", "eu", address).stderr
        call(us, "CONFIG SET tls-client-cert-file", identity.cert, "tls-client-key-file", identity.key)
        value = "v" * 500_000
        eu("SET p:1", value)
        until(lambda: call(us, "GET p:1") == value)
        assert "user=link" in eu("CLIENT LIST")


FILES = {
    "a.toml": f'# Our cache\nregion = "us"\n\n[regions.eu]\npassword = "{SECRET}" # theirs\n',
    "a.conf": f"# Our cache\nregion us\nregions eu password {SECRET}\n",
}


@pytest.mark.parametrize("name", FILES)
def test_links_are_kept_in_the_settings_file(tmp_path, nowhere, name):
    path = tmp_path / name
    path.write_text(FILES[name])
    with region("us", path, bind="127.0.0.1") as us:
        assert [call(us, "REGION ADD", other, nowhere) for other in ("eu", "ap", "eu")] == ["OK"] * 3
    with region("us", path, bind="127.0.0.1") as us:
        assert {name: it["address"] for name, it in links(us).items()} == {"ap": nowhere, "eu": nowhere}
        assert [call(us, "REGION REMOVE", other) for other in ("eu", "ap", "eu")] == [1, 1, 0]
        assert path.read_text().removesuffix("\n# Generated by CONFIG REWRITE\n") == FILES[name]
        shutil.rmtree(tmp_path)
        assert "cannot be written" in call(us, "REGION ADD eu", nowhere)
        tmp_path.mkdir()
        call(us, "CONFIG REWRITE")
        assert nowhere in path.read_text()


def test_the_first_link_in_a_redis_file_does_not_open_the_server(tmp_path, nowhere):
    path = tmp_path / "empty.conf"
    path.touch()
    with region("us", path) as us:
        before = call(us, "CONFIG GET bind maxmemory-policy region")
        call(us, "REGION ADD eu", nowhere)
    assert "\nbind " in path.read_text()
    with Server(path, requirepass=PASSWORD) as us:
        assert call(us, "CONFIG GET bind maxmemory-policy region") == before


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("regions eu address {}", "line 1: this region has no name"),
        ("region 'u s'", "line 1: a region needs a name"),
        (f"region us\nregions eu password a {SECRET}", "line 2: regions eu: the options are"),
        (f'[regions.eu]\naddress = "redis://:{SECRET}@"', "cannot contain a user or password"),
        (f'[regions.eu]\npasword = "{SECRET}"', "line 2: regions eu: unknown option"),
    ],
)
def test_a_bad_file_is_refused(nowhere, text, message):
    command = [BINARY, "-", "--port", "0", "--bind", "127.0.0.1"]
    done = subprocess.run(command, input=text.format(nowhere), capture_output=True, text=True)
    assert done.returncode == 1 and message in done.stderr and SECRET not in done.stderr


def test_only_a_new_region_waits_for_its_first_sync(tmp_path, nowhere):
    path = tmp_path / "ringlane.toml"
    settings = {"dir": tmp_path, "region_ready_timeout": 3600}
    with (
        region("eu", **settings) as eu,
        Proxy([("127.0.0.1", eu.port)]) as proxy,
        contextlib.ExitStack() as stack,
    ):
        path.write_text(f'regions.eu.address = "{url(proxy.port)}"\nregions.us.address = "{nowhere}"\n')
        with proxy.broken():
            us = stack.enter_context(region("us", path, **settings))
            until(lambda: links(us)["eu"]["error"])
            assert (readiness(us), Web(us).ask("GET /ready").status) == (WAITS, 503)
        until((tmp_path / "ringlane-region-us.synced").exists)
        assert call(us, "REGION ADD ap", nowhere) == "OK"
        assert readiness(us) == "ready"
        stack.close()
        with proxy.broken(), region("us", path, **settings) as us:
            assert (readiness(us), list(links(us))) == ("ready", ["ap", "eu"])

        call(eu, "SET key 1")
        call(eu, "REGION ADD us", nowhere)
        until(lambda: readiness(eu) == "ready")


def test_a_new_region_that_reaches_no_other_becomes_ready(nowhere):
    with region("us", region_ready_timeout=1) as us:
        call(us, "REGION ADD eu", nowhere)
        until(lambda: readiness(us) == "ready")
        assert "could not sync" in us.logged()


@pytest.mark.parametrize("layout", ["spread", pytest.param("single", marks=pytest.mark.long)])
def test_a_cluster_shares_its_name_links_and_readiness(tmp_path, nowhere, layout):
    with (
        Region(tmp_path, "", layout, region_ready_timeout=3600) as us,
        region("eu") as eu,
    ):
        busiest = busiest_port(us.nodes.start_all())
        nodes = sorted(us.nodes.servers.values(), key=lambda node: node.port == busiest)
        assert call(nodes[0], "CONFIG SET region us") == "OK"
        until(lambda: all(call(node, "CONFIG GET region") == {"region": "us"} for node in nodes))
        assert "this region itself" in error_of(nodes[1], url(nodes[2].port), "ap")
        assert call(nodes[1], "REGION ADD eu", nowhere) == "OK"
        until(lambda: all(readiness(node) == WAITS for node in nodes))
        assert command_line(nodes[0], "add", "eu", url(eu.port)).returncode == 0
        until(lambda: all(readiness(node) == "ready" for node in nodes))
        for node in nodes:
            status = Web(node, bearer(PASSWORD)).json("GET /api/v1/regions")
            assert status["links"]["eu"]["shards_synced"] == 1024


@pytest.mark.long
def test_a_cluster_takes_its_region_from_a_file_once_and_stays_ready(tmp_path, nowhere):
    path = tmp_path / "ringlane.toml"
    path.write_text(f'[regions.eu]\naddress = "{nowhere}"\n')
    with Region(tmp_path, "", "spread", region_ready_timeout=3600) as us:
        us.start()
        for number in range(100):
            us(f"SET key:{number} 1")
        us.nodes.stop(us.port)
        us.start(region="us", config=path)
        until(lambda: "eu" in links(us) and all(readiness(it) == "ready" for it in us.nodes.servers.values()))
        us("CLASS SET later later:")
        us.nodes.kill_all()
        us.start(region="other")
        status = us("REGION STATUS")
        assert (status["region"], status["ready"], list(status["links"])) == ("us", 1, ["eu"])
        until(lambda: "regions that differ from the cluster's (other)" in us.nodes.logs())


@pytest.mark.long
def test_alerts_report_an_outage_and_its_consequences(tmp_path):
    settings = {"alert_region_conflicts": 1, "alert_region_lag": 2000, "alert_region_tombstones": 1}
    with Regions(tmp_path, settings, us="standalone", eu="standalone") as regions:
        us, eu = regions
        web = Web(us.nodes.servers[us.port], bearer(PASSWORD))

        def raised():
            return {it["name"] for it in web.json("GET /alerts") if it["state"] != "ok"}

        regions.link()
        # Only the region that receives first is certain to see the conflict.
        with regions.proxies[eu, us].broken():
            with regions.proxies[us, eu].broken():
                us("SET copy:a 1")
                eu("SET copy:a 2")
                us("DEL", *(f"copy:{number}" for number in range(10_000)))
                until(lambda: raised() >= {"region-links", "region-lag", "region-tombstones"})
            until(lambda: "region-conflicts" in raised() and "region-links" not in raised())
        assert not raised() & {"region-resets", "region-clock"}
        with regions.partition(us, eu):
            eu("DEL copy:a")
            for batch in range(20):
                eu("DEL", *(f"copy:{batch}:{number:01000}" for number in range(1000)))
            assert eu.status()["summaries"] > 0
        until(lambda: "region-resets" in raised())
