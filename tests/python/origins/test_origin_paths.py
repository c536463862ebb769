"""No key reaches a file outside its origin's path behind nginx, which decodes a path before it resolves it."""

import contextlib
import subprocess
import urllib.request

import pytest
import redis

from support.cluster import free_port, until
from support.nodes import is_listening
from support.origins import cache, fails, health, undelivered
from support.peers import DEBIAN

NGINX = DEBIAN / "usr/sbin/nginx"
pytestmark = pytest.mark.skipif(not NGINX.exists(), reason="nginx is not installed")

# The proxy resolves the path, and the file server behind it does so again. With `$uri`, it is also decoded twice.
CONFIGURATION = """
daemon off; master_process off; pid nginx.pid;
events {}
http {
    access_log access.log;
    client_body_temp_path temporary; proxy_temp_path temporary; fastcgi_temp_path temporary;
    uwsgi_temp_path temporary; scgi_temp_path temporary;
    server { listen 127.0.0.1:FILES; root files; dav_methods PUT DELETE; create_full_put_path on; }
    server { listen 127.0.0.1:PROXY; location / { proxy_pass http://127.0.0.1:FILES$uri; } }
}
"""
PATHS = {
    "whole": "/users/{key}",
    "joined": "/users/{1}{2}",
    "dotted": "/users/.{key}",
    "query": "/?file={key}",
}
ESCAPES = [
    "whole:../private/report",
    "whole:a/../../private/report",
    "whole:a//..//../private/report",
    "whole:%2e%2e/private/report",
    "whole:..%2Fprivate%2Freport",
    "whole:%252e%252e%252fprivate/report",
    "whole:..\\private\\report",
    "whole:..;x/private/report",
    "whole:a/..",
    "whole:/",
    "whole:;x",
    "joined:a/.:./../private/report",
    "joined:%2:e./private/report",
    "dotted:./private/report",
    "dotted:/report",
    "query:../private/report",
]


@pytest.fixture
def nginx(tmp_path):
    """Yields the URLs of the file server and of the proxy."""
    for name in ("users", "private"):
        (tmp_path / "files" / name).mkdir(parents=True)
    (tmp_path / "files/private/report").write_text("secret")
    ports = files, proxy = free_port(), free_port()
    text = CONFIGURATION.replace("FILES", str(files)).replace("PROXY", str(proxy))
    (tmp_path / "nginx.conf").write_text(text)
    with subprocess.Popen([NGINX, "-p", tmp_path, "-c", "nginx.conf"]) as process:
        try:
            until(lambda: process.poll() is not None or all(map(is_listening, ports)))
            yield [f"http://127.0.0.1:{port}" for port in ports]
        finally:
            process.kill()


@contextlib.contextmanager
def client_of(directory, url, write):
    origins = {name: {"url": url + path} for name, path in PATHS.items()}
    with cache(directory, origins, write=write) as (_, client):
        yield client


def test_nginx_leaves_the_path_for_an_encoded_key(nginx):
    for url, path in zip(nginx, ["..%2Fprivate%2Freport", "%252e%252e%2Fprivate%2Freport"], strict=True):
        with urllib.request.urlopen(f"{url}/users/{path}") as response:
            assert response.read() == b"secret"


@pytest.mark.parametrize("write", ["through", "behind"])
def test_a_key_that_could_leave_the_path_is_refused_before_anything_is_written(nginx, tmp_path, write):
    with client_of(tmp_path, nginx[1], write) as client:
        many = {f"whole:{number}": "changed" for number in range(3000)}
        for key in ESCAPES:
            for command in [
                ("GET", key),
                ("SET", key, "changed"),
                ("DEL", key),
                ("GETDEL", key),
                ("MSET", "whole:1", "changed", key, "changed"),
            ]:
                with fails("URL"):
                    client.execute_command(*command)
        with fails("URL"):
            client.mset(many | {ESCAPES[0]: "changed"})
        with pytest.raises(redis.ResponseError, match=r"ORIGIN .*URL"):
            client.eval("return redis.call('set', KEYS[1], 'changed')", 1, ESCAPES[0])
        with pytest.raises(redis.ResponseError, match=r"ORIGIN .*URL"):
            client.pipeline().set("whole:1", "changed").set(ESCAPES[0], "changed").execute()
        assert (client.dbsize(), undelivered(client)) == (0, 0)
    assert (tmp_path / "access.log").read_text() == ""
    assert (tmp_path / "files/private/report").read_text() == "secret"


@pytest.mark.parametrize("write", ["through", "behind"])
def test_ordinary_keys_keep_their_files(nginx, tmp_path, write):
    names = ["7", "team/7", "a..b/.c", "...", "a;b", "50%", "é è"]
    with client_of(tmp_path, nginx[0], write) as client:
        files = {f"whole:{name}": tmp_path / "files/users" / name for name in names}
        assert client.mset(dict.fromkeys(files, "written"))
        until(lambda: all(file.exists() for file in files.values()) and undelivered(client) == 0)
        assert {file.read_text() for file in files.values()} == {"written"}
        for file in files.values():
            file.write_text("loaded")
        client.execute_command("INVALIDATE", "KEYS", *files)
        assert set(client.mget(files)) == {b"loaded"}
        client.delete(*files)
        until(lambda: not any(file.exists() for file in files.values()))
        assert health(client, "whole")["refusals"] == 0
    assert "PUT /users/team%2F7 " in (tmp_path / "access.log").read_text()
