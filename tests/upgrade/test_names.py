"""Every name that programs could use in a released version still exists."""

import json
import re
import subprocess
import time
import urllib.request

import pytest
import redis

from support.server import BINARY, PATIENCE_SECONDS, Server


def ask(server, *words):
    """The reply as the server sent it, without redis-py's conversions."""
    with redis.Redis(port=server.port, protocol=2, decode_responses=True) as client:
        client.response_callbacks.clear()
        return client.execute_command(*words)


def fetch(server, path):
    with urllib.request.urlopen(server.url + path, timeout=PATIENCE_SECONDS) as answer:
        return answer.read().decode()


def commands(server):
    return set(ask(server, "COMMAND", "LIST"))


def settings(server):
    return set(ask(server, "CONFIG", "GET", "*")[::2])


def info_fields(server):
    # Some sections have a line only for what has happened, so those are left out.
    sections = ["server", "clients", "memory", "persistence", "stats", "replication", "cpu", "cluster"]
    return set(re.findall(r"^(\w+):", ask(server, "INFO", *sections), re.MULTILINE))


def routes(server):
    paths = json.loads(fetch(server, "/openapi.json"))["paths"]
    return {(method, path) for path, methods in paths.items() for method in methods}


def json_keys(server):
    schemas = json.loads(fetch(server, "/openapi.json"))["components"]["schemas"]
    parts = [(name, part) for name, schema in schemas.items() for part in [schema, *schema.get("allOf", [])]]
    return {(name, key) for name, part in parts for key in part.get("properties", [])}


def metrics(server):
    return set(re.findall(r"^# TYPE (\S+ \S+)$", fetch(server, "/metrics"), re.MULTILINE))


@pytest.mark.parametrize("names", [commands, settings, info_fields, routes, json_keys, metrics])
def test_no_name_is_gone(released, names):
    with Server(binary=released) as old, Server() as new:
        before = names(old)
        assert len(before) > 10, before
        # Some metrics appear only once a lane has done its first periodic work.
        deadline = time.monotonic() + PATIENCE_SECONDS
        while (gone := before - names(new)) and time.monotonic() < deadline:
            time.sleep(0.1)
        assert gone == set()


@pytest.mark.parametrize(
    "subcommand", ["", "import", "top", "ping", "cluster", "cluster status", "cluster drain"]
)
def test_no_flag_is_gone(released, subcommand):
    def flags(binary):
        text = subprocess.check_output([binary, *subcommand.split(), "--help"], text=True)
        return set(re.findall(r"(?<![\w-])--[a-z][a-z-]*", text))

    before = flags(released)
    assert "--help" in before
    assert before - flags(BINARY) == set()


def test_the_ready_line_has_the_same_fields(released):
    with Server(binary=released) as old, Server() as new:
        assert re.sub(r"\d+", "N", new.ready_line) == re.sub(r"\d+", "N", old.ready_line)
