"""Runs the examples in the README and the manual, changing only their ports."""

import http.server
import os
import re
import subprocess
import sys
import threading

import pymemcache
import pytest
import redis

from support.server import BINARY, PATIENCE_SECONDS, ROOT, Server


def blocks(page):
    return re.findall(r"^```(sh|python|js)\n(.*?)^```", (ROOT / page).read_text(), re.M | re.S)


# Blocks that call scripts/ build, start or test the project, so they cannot run inside a test.
README = [(kind, text) for kind, text in blocks("README.md") if not text.startswith("scripts/")]
CLIENTS = blocks("docs/clients.md")
CACHING = blocks("docs/caching.md")


@pytest.fixture(scope="module")
def server():
    with Server() as server:
        yield server


def test_the_pages_have_their_examples():
    assert [kind for kind, _ in README] == ["sh", "python"]
    assert [kind for kind, _ in CACHING if kind != "sh"] == ["python", "js"] * 9
    assert [kind for kind, _ in CLIENTS] == ["sh", "sh", "python", "js", "python", "python", "python"]


def run(server, kind, text, tmp_path):
    """Runs an example, and returns what it prints."""
    text = text.replace("6379", str(server.port)).replace("7379", str(server.lane_ports[0]))
    if kind == "sh":
        text = text.replace("target/release/", "")
        text = f'ringlane() {{ RINGLANE_PORT={server.port} "{BINARY}" "$@"; }}\n{text}'
    command = {"sh": ["bash", "-euo", "pipefail"], "python": [sys.executable], "js": ["node"]}[kind]
    # Node looks for packages beside the file.
    directory = ROOT / "tests/clients/node" if kind == "js" else tmp_path
    if kind == "js" and not (directory / "node_modules").exists():
        pytest.skip("the packages of node are not installed; scripts/test node installs them")
    path = directory / f".readme-{os.getpid()}.{'mjs' if kind == 'js' else kind}"
    path.write_text(text)
    try:
        done = subprocess.run([*command, str(path)], capture_output=True, text=True, timeout=PATIENCE_SECONDS)
    finally:
        path.unlink()
    assert done.returncode == 0, done.stderr
    return done.stdout


# The README's example in Python needs the client library, so tests/libraries runs it.
@pytest.mark.parametrize(("kind", "text"), README[:1] + CLIENTS)
def test_an_example(server, kind, text, tmp_path):
    printed = run(server, kind, text, tmp_path)
    if kind == "sh":
        assert "hello" in printed
    if (kind, text) == CLIENTS[0]:
        assert "lane0:" in printed
        assert "[OK] All 16384 slots covered." in printed
    if kind == "js":
        assert printed == "Ada\n"


class Users(http.server.BaseHTTPRequestHandler):
    """The origin of the caching page. It refuses every request that the page does not describe."""

    def do_GET(self):
        self.answer(self.path == "/users/1", b"Ada")

    def do_PUT(self):
        self.answer(
            (self.path, self.rfile.read(int(self.headers["Content-Length"]))) == ("/users/2", b"Bob"), b""
        )

    def answer(self, is_expected, body):
        self.send_response(200 if is_expected else 400)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


@pytest.fixture(scope="module")
def caching_settings(tmp_path_factory):
    """The configuration file of the caching page, with its origin running."""
    [text] = re.findall(r"^```toml\n(.*?)^```", (ROOT / "docs/caching.md").read_text(), re.M | re.S)
    path = tmp_path_factory.mktemp("caching") / "ringlane.toml"
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Users) as origin:
        assert "127.0.0.1:8080" in text
        path.write_text(text.replace("8080", str(origin.server_port)))
        threading.Thread(target=origin.serve_forever).start()
        yield path
        origin.shutdown()


@pytest.mark.parametrize(("kind", "text"), CACHING, ids=lambda it: it if it.isalpha() else "")
def test_a_caching_example_prints_what_its_comments_say(caching_settings, kind, text, tmp_path):
    expected = re.findall(r"^ *(?:print|console\.log)\(.* (?:#|//) (.*)$", text, re.M)
    with Server(caching_settings) as server:
        assert run(server, kind, text, tmp_path).splitlines() == (["OK"] if kind == "sh" else expected)


@pytest.mark.parametrize(("kind", "text"), blocks("docs/http.md"))
def test_an_example_over_http(server, kind, text, tmp_path):
    path = tmp_path / "example"
    path.write_text(text.replace("localhost:8379", server.url.removeprefix("http://")))
    command = {"sh": ["bash", "-euo", "pipefail"], "python": [sys.executable]}[kind]
    done = subprocess.run([*command, str(path)], capture_output=True, text=True, timeout=PATIENCE_SECONDS)
    assert done.returncode == 0, done.stderr
    unwanted = [
        line for line in done.stdout.splitlines() if '"error"' in line and "If-None-Match" not in line
    ]
    assert not unwanted, done.stdout


def test_the_class_of_the_memcached_page_protects_other_keys(tmp_path):
    (text,) = re.findall(r"^```toml\n(.*?)^```", (ROOT / "docs/memcached.md").read_text(), re.M | re.S)
    (tmp_path / "ringlane.toml").write_text(text)
    with Server(tmp_path / "ringlane.toml", memcached_port=0) as server:
        items, keys = pymemcache.Client(("127.0.0.1", server.memcached_port)), redis.Redis(port=server.port)
        assert items.set("greeting", "hello", noreply=False) and keys.rpush("jobs", "mail")
        assert keys.get("mc:greeting") == b"hello"
        assert items.flush_all(noreply=False)
        assert (items.get("greeting"), keys.llen("jobs")) == (None, 1)
