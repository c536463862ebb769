"""Runs the examples in the README and the manual, changing only their ports."""

import os
import re
import subprocess
import sys

import pytest

from server import PATIENCE_SECONDS, ROOT, Server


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
    assert [kind for kind, _ in README] == ["sh"]
    assert [kind for kind, _ in CLIENTS] == ["sh", "python", "js", "python", "python", "python"]


@pytest.mark.parametrize(("kind", "text"), README + CLIENTS + CACHING)
def test_an_example(server, kind, text, tmp_path):
    is_cli_tour = (kind, text) == CLIENTS[0]
    is_rate_limit = (kind, text) in CACHING
    text = text.replace("6379", str(server.port)).replace("7379", str(server.lane_ports[0]))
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
    if kind == "sh":
        assert "hello" in done.stdout
    if is_cli_tour:
        assert "lane0:" in done.stdout
        assert "[OK] All 16384 slots covered." in done.stdout
    if is_rate_limit:
        assert done.stdout == "0 15\n"
    elif kind == "js":
        assert done.stdout == "Ada\n"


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
