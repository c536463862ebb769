"""Tests how the headers and statuses of an HTTP origin are understood."""

import email.utils
import subprocess
import time

import pytest

from support.cluster import free_port, until
from support.nodes import is_listening
from support.origins import HttpOrigin, attempt, cache, fails, health, undelivered
from support.peers import DEBIAN

NGINX = DEBIAN / "usr/sbin/nginx"
CONFIGURATION = """
daemon off; pid nginx.pid; master_process off;
events {}
http {
    access_log off;
    client_body_temp_path temporary; proxy_temp_path temporary; fastcgi_temp_path temporary;
    uwsgi_temp_path temporary; scgi_temp_path temporary;
    server { listen 127.0.0.1:PORT; location / { ROUTE } }
}
"""


@pytest.fixture
def origin():
    with HttpOrigin() as origin:
        yield origin


def test_response_headers_are_honoured(origin, tmp_path):
    expires = email.utils.formatdate(time.time() + 3000, usegmt=True)
    cases = [
        ({"Cache-Control": "max-age=5000", "Age": 4000}, 1000),
        ({"Expires": expires}, 3000),
        ({"Expires": expires, "Cache-Control": "max-age=2000"}, 2000),
        ({"Content-Encoding": ""}, 86400),
        ({"Content-Encoding": "Identity"}, 86400),
    ]
    with cache(tmp_path, {"api": {"url": origin.url}}, ttl="1d") as (_, client):
        for number, (headers, ttl) in enumerate(cases):
            origin.overrides[str(number)] = lambda it, headers=headers: it.answer(200, b"Ada", headers)
            assert client.get(f"api:{number}") == b"Ada"
            assert ttl - 500 < client.ttl(f"api:{number}") <= ttl


def test_no_call_is_made_until_retry_after_has_passed(origin, tmp_path):
    times = []

    def answer(handler):
        times.append(time.monotonic())
        handler.answer(*((200, b"Ada") if len(times) > 1 else (429, b"", {"Retry-After": 1})))

    origin.status = answer
    with cache(tmp_path, {"api": {"url": origin.url}}) as (_, client):
        with fails("429"):
            client.get("api:first")
        until(lambda: attempt(client.get, f"api:{time.monotonic()}"))
    assert times[1] - times[0] >= 1


@pytest.mark.skipif(not NGINX.exists(), reason="nginx is not installed")
def test_writes_outlast_a_proxy_that_has_lost_its_route(origin, tmp_path):
    port = free_port()

    def run_proxy(route, is_done):
        (tmp_path / "nginx.conf").write_text(CONFIGURATION.replace("PORT", str(port)).replace("ROUTE", route))
        with subprocess.Popen([NGINX, "-p", tmp_path, "-c", "nginx.conf"]) as process:
            try:
                until(lambda: is_listening(port))
                until(is_done)
            finally:
                process.kill()

    url = f"http://127.0.0.1:{port}/items/{{key}}"
    with cache(tmp_path, {"api": {"url": url}}, write="behind") as (_, client):
        client.mset({f"api:{number}": "Ada" for number in range(3)})
        run_proxy("return 404;", lambda: health(client)["refusals"] >= 3)
        assert not health(client)["healthy"] and undelivered(client) == 3
        run_proxy(f"proxy_pass http://127.0.0.1:{origin.server_port};", lambda: undelivered(client) == 0)
        assert origin.values == dict.fromkeys("012", b"Ada") and health(client)["healthy"]
