"""Tests HTTP versions and persistent connections with curl."""

import json
import subprocess

import pytest

from support.server import Server


def ask(server, option, count):
    """So many requests of one process: each answer with the version, and whether it took a new connection."""
    command = ["curl", "--silent", option, "--write-out", " %{http_version} %{num_connects}\n"]
    done = subprocess.run([*command, *[f"{server.url}/incr/n"] * count], capture_output=True, text=True)
    return done.stdout.splitlines()


def test_both_versions_are_spoken():
    with Server() as server:
        assert ask(server, "--http1.1", 2) == ['{"result":1} 1.1 1', '{"result":2} 1.1 0']
        assert ask(server, "--http2-prior-knowledge", 1) == ['{"result":3} 2 1']


@pytest.mark.parametrize("version", ["--http1.1", "--http2-prior-knowledge"])
def test_a_refused_upload_gets_its_response(version):
    with Server(requirepass="token") as server:
        command = ["curl", "--silent", "--show-error", version, "--request", "PUT", "--data-binary", "@-"]
        done = subprocess.run(
            [*command, f"{server.url}/cache/k"], input=b"x" * 20_000_000, capture_output=True
        )
        assert done.returncode == 0, done.stderr
        assert json.loads(done.stdout)["status"] == 401
