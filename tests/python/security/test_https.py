"""Tests HTTPS for the API, and the alert on certificates with its delivery to an HTTPS webhook."""

import http.server
import json
import os
import socket
import subprocess

import pytest

from support.certificates import Authority
from support.cluster import until
from support.nodes import PASSWORD, connect
from support.server import PATIENCE_SECONDS, Server
from support.web import Web, bearer

BROWSER = {"User-Agent": "Mozilla/5.0"}


def https(identity, **settings):
    return Server(*identity.server_arguments(), http_tls="yes", requirepass=PASSWORD, **settings)


@pytest.fixture(scope="module")
def server(identity):
    with https(identity, tls_auth_clients="optional", tls_auth_clients_user="CN") as server:
        connect(server.port).execute_command("ACL", "SETUSER", "alice", "on", "~app:*", "+@all")
        yield server


@pytest.mark.parametrize("version", ["1.1", "2"])
def test_large_values_pass_by_both_versions_of_http(server, authority, version):
    value = os.urandom(3 << 20)
    curl = ["curl", "-sSf", "--noproxy", "*", f"--http{version}", "--cacert", authority.cert]
    curl += ["-u", f":{PASSWORD}", "-w", "%{http_version}", f"https://localhost:{server.http_port}/cache/k"]
    subprocess.check_output([*curl, "-T", "-"], input=value, timeout=PATIENCE_SECONDS)
    assert subprocess.check_output(curl, timeout=PATIENCE_SECONDS) == value + version.encode()


def test_events_are_not_held_back(server, authority):
    stream = Web(server, bearer(PASSWORD), authority.client_context()).begin("GET /subscribe/news")
    connect(server.port).publish("news", "hello")
    assert b"data: message,news,hello\n" in stream


def test_a_certificate_names_the_user_unless_there_is_a_password(server, authority):
    alice = Web(server, context=authority.issue("alice").client_context())
    assert [alice.whoami(it) for it in (bearer(PASSWORD), bearer("wrong"), {})] == ["default", 401, "alice"]
    assert [alice.ask(f"GET /set/{key}/1").status for key in ("app:1", "other")] == [200, 403]
    for source in (authority, authority.issue("bob"), authority.issue("alice", "alice")):
        assert Web(server, context=source.client_context()).whoami() == 401
    assert "bob" in {entry["username"] for entry in connect(server.port).acl_log()}


def test_other_sites_cannot_use_a_browsers_certificate(server, authority):
    alice = Web(server, BROWSER, authority.issue("alice").client_context())
    own, foreign = f"127.0.0.1:{server.http_port}", {"Origin": "https://other.example"}
    assert alice.whoami({"Origin": f"https://{own}"}) == "alice"
    assert alice.whoami({"Origin": f"http://{own}"}) == alice.whoami(foreign) == 403
    for origins, status in [("*", 401), ("", 403)]:
        connect(server.port).config_set("http-origins", origins)
        assert alice.whoami(foreign) == alice.whoami({"Sec-Fetch-Site": "cross-site"}) == status
        assert alice.ask("GET /get/app:1", headers={"Sec-Fetch-Site": "none"}).status == 200
        assert alice.ask("GET /del/app:1", headers={"Sec-Fetch-Site": "none"}).status == 403


def test_the_wrong_scheme_is_logged(server, authority):
    assert Web(server).ask("GET /health").status == 400
    until(lambda: "without TLS to the TLS port" in server.logged())
    with Server() as plain:
        with pytest.raises(OSError):
            Web(plain, context=authority.client_context()).ask("GET /health")
        until(lambda: "at a port without TLS" in plain.logged())
        until(lambda: Web(plain).json("GET /alerts"))
        alerts = Web(plain).json("GET /alerts")
        assert [(it["state"], it["value"]) for it in alerts if it["name"] == "certificate"] == [("ok", None)]


def test_client_certificates_are_required_by_default_and_certificates_reload(authority, identity, tmp_path):
    with https(identity) as server:
        with pytest.raises(OSError):
            Web(server, context=authority.client_context()).ask("GET /health")
        old, new = Web(server, context=identity.client_context()), Authority(tmp_path).issue()
        assert old.ask("GET /console").status == 200
        assert (
            b"\nringlane_tls_certificate_expiry_seconds " in old.ask(f"GET /metrics?_token={PASSWORD}").body
        )
        connect(server.port).config_set(*(word.removeprefix("--") for word in new.server_arguments()))
        assert Web(server, context=new.client_context()).ask("GET /health").status == 200
        assert old.ask("GET /health").status == 200


def test_the_limits_on_connections_apply(identity):
    with https(identity, http_connections_max=1) as server:
        client, context = connect(server.port), identity.client_context()
        first = Web(server, context=context)
        assert first.ask("GET /health").status == 200
        # It is told why only if its request comes in time.
        until(lambda: status_of_health(server, context) == 503)
        first.connection.close()
        client.config_set("http-connections-max", 10, "http-timeout", 1)
        client.set("large", bytes(16 << 20))
        stalled = Web(server, bearer(PASSWORD), context).begin("GET /cache/large")
        silent = socket.create_connection(("127.0.0.1", server.http_port), PATIENCE_SECONDS)
        assert context.wrap_socket(silent, server_hostname="localhost").recv(1) == b""
        until(lambda: client.info("everything")["http_connections"] == 0)
        stalled.close()


def status_of_health(server, context):
    try:
        return Web(server, context=context).ask("GET /health").status
    except OSError:
        return None


class Hook(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        self.server.notices.append(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
        self.send_response(204)
        self.end_headers()


@pytest.mark.parametrize("is_trusted", [True, pytest.param(False, marks=pytest.mark.long)])
def test_an_expiring_certificate_is_reported_to_an_https_webhook(authority, identity, tmp_path, is_trusted):
    with http.server.HTTPServer(("127.0.0.1", 0), Hook) as hook:
        hook.socket = identity.server_context().wrap_socket(hook.socket, server_side=True)
        hook.notices, hook.timeout = [], 0.1
        roots = {"SSL_CERT_FILE": (authority if is_trusted else Authority(tmp_path)).cert}
        url = f"https://localhost:{hook.server_port}/alerts"
        with https(authority.issue(days=(-1, 3)), alert_webhook=url, environment=roots) as server:
            until(lambda: hook.handle_request() or hook.notices or "cannot deliver" in server.logged())
        alerts = [(it["commonLabels"]["alertname"], it["status"]) for it in hook.notices]
        assert alerts == [("RinglaneCertificate", "firing")] * is_trusted
