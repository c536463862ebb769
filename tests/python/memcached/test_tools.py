"""Tests what memcached's tools and monitors use: statistics, listings of items and the delayed flush."""

import random
import re
import socket
import subprocess
import time
from urllib.parse import unquote_to_bytes

import pytest

from support.cluster import until
from support.memcached import KINDS, MEMCACHED_TOOL, Wire, running, running_memcached, serving, store
from support.server import PATIENCE_SECONDS

COUNTS = [
    *(
        f"{it}_{outcome}"
        for it in ("get", "touch", "delete", "incr", "decr", "cas")
        for outcome in ("hits", "misses")
    ),
    *("cmd_get", "cmd_set", "cmd_touch", "cmd_flush", "cas_badval", "store_too_large"),
]
KEYS = [b"key:%d" % number for number in range(3000)]


@pytest.fixture(scope="module", params=KINDS)
def ports(request, tmp_path_factory):
    with serving(request.param, tmp_path_factory.mktemp("nodes"), lanes=3) as ports:
        yield ports


def fill(wire):
    stores = b"".join(store(key, key) for key in KEYS)
    assert wire.ask(b"flush_all\r\n" + stores) == b"OK\r\n" + b"STORED\r\n" * len(KEYS)


def dumped(text):
    return sorted(map(unquote_to_bytes, re.findall(rb"^key=(\S+) exp=", text, re.MULTILINE)))


def tool(*words):
    return subprocess.run(words, capture_output=True, timeout=PATIENCE_SECONDS, check=True).stdout


def test_requests_are_counted_as_in_memcached(ports):
    def counts(port):
        chance = random.Random(1)
        with Wire(port) as wire:
            assert wire.ask(b"stats reset\r\nflush_all\r\n") == b"RESET\r\nOK\r\n"
            for _ in range(2000):
                key, end = b"k%d" % chance.randrange(20), chance.choice([b"", b" noreply"])
                cas = (wire.ask(b"gets %s\r\n" % key).split() + [b"0"] * 5)[4]
                requests = [
                    *(store(key, b"1", verb, end) for verb in (b"set", b"add", b"replace", b"append")),
                    *(store(key, b"1", b"cas", b" " + it + end) for it in (cas, b"1234567")),
                    *(b"%s %s 100%s\r\n" % (verb, key, end) for verb in (b"incr", b"decr", b"touch")),
                    *(b"%s %s\r\n" % (verb, key) for verb in (b"delete", b"get other", b"gat 100")),
                ]
                wire.ask(chance.choice(requests))
            wire.ask(store(b"k", bytes(2 << 20)))
            stats = wire.stats()
            assert wire.ask(b"stats reset\r\n") == b"RESET\r\n"
            assert {wire.stats()[name] for name in COUNTS} == {"0"}
        return {name: stats[name] for name in COUNTS}

    with running_memcached() as port:
        assert counts(ports[-1]) == counts(port)


def test_a_reset_leaves_info_alone_and_follows_resetstat():
    with running() as (_, wire, client):
        wire.ask(store(b"k", bytes(100_000)) + store(b"k", b"v", b"add"))
        assert wire.stats()["total_items"] == "1"
        assert wire.ask(b"stats reset\r\n") == b"RESET\r\n"
        assert int(wire.stats()["bytes_read"]) < 100_000 < client.info()["total_net_input_bytes"]
        wire.ask(b"get k\r\n")
        client.config_resetstat()
        assert wire.stats()["get_hits"] == "0"


def test_memcacheds_tools_see_every_item(ports):
    with Wire(ports[0]) as wire:
        fill(wire)
    for address in (f"127.0.0.1:{port}" for port in ports):
        assert sorted(tool("memcdump", f"--servers={address}").split()) == sorted(KEYS)
        assert dumped(tool("perl", MEMCACHED_TOOL, address, "keys")) == sorted(KEYS)
        dump = tool("perl", MEMCACHED_TOOL, address, "dump")
        assert sorted(re.findall(rb"^add (\S+) 0 0 \d+\r\n\1\r$", dump, re.MULTILINE)) == sorted(KEYS)
        assert re.search(rb"^ +1 ", tool("perl", MEMCACHED_TOOL, address, "display"), re.MULTILINE)
        for mode in ("stats", "settings", "sizes"):
            tool("perl", MEMCACHED_TOOL, address, mode)
        assert b"curr_items" in tool("memcstat", "--binary", f"--servers={address}")


def test_a_listing_ends_although_its_client_has_ended_its_output(ports):
    with Wire(ports[-1]) as wire:
        fill(wire)
        wire.send(b"lru_crawler metadump all\r\n")
        wire.socket.shutdown(socket.SHUT_WR)
        text = wire.read()
        assert dumped(text) == sorted(KEYS) and text.endswith(b"\nEND\r\n")


def test_a_listing_has_only_the_items_that_its_user_may_read():
    users = ("--user", "app on >word ~mc:app* +@read", "--user", "writer on >word ~* +@write")
    with running(*users, requirepass="other") as (server, wire, client):
        client.execute_command("CLASS SET items mc:")
        client.config_set("memcached-class", "items")
        client.mset({"mc:app 1": "v", "mc:secret": "v", "app": "v"})
        client.rpush("mc:apps", "element")
        client.expire("mc:app 1", 1000)
        wire.send(store(b"login", b"app word"))
        assert wire.line() == b"STORED\r\n"
        text = wire.ask(b"lru_crawler metadump all\r\n")
        assert dumped(text) == [b"app 1"]
        assert int(re.search(rb"exp=(\d+)", text)[1]) == pytest.approx(client.expiretime("mc:app 1"), abs=2)
        assert wire.stats(b"settings")["evictions"] == "on"
        assert re.fullmatch(rb"SERVER_ERROR NOPERM .*\r\n", wire.ask(b"flush_all 1\r\n"))
        with Wire(server.memcached_port) as writer:
            writer.send(store(b"login", b"writer word") + b"stats cachedump 1 0\r\n")
            assert re.fullmatch(rb"STORED\r\nSERVER_ERROR NOPERM .*\r\n", writer.read())
        with Wire(server.memcached_port) as admin:
            admin.send(store(b"login", b"default other"))
            assert admin.line() == b"STORED\r\n" and admin.stats()["curr_items"] == "3"


def test_a_listing_that_is_not_read_takes_little_memory():
    with running() as (_, wire, client):
        for first in range(0, 200_000, 10_000):
            client.mset({f"{number:0200}": "" for number in range(first, first + 10_000)})
        wire.send(b"lru_crawler metadump all\r\n")
        calls = [None]

        def has_stopped():
            time.sleep(0.2)
            calls.append(client.info("commandstats").get("cmdstat_mc.get", {}).get("calls"))
            return calls[-1] and calls[-1] == calls[-2]

        until(has_stopped)
        assert calls[-1] < 100_000
        assert max(int(it["tot-mem"]) for it in client.client_list()) < 2 << 20
        assert sum(1 for _ in iter(wire.line, b"END\r\n")) == 200_000


def test_a_delayed_flush_runs_once_after_its_client_has_left(ports):
    for port in ports:
        with Wire(port) as wire:
            fill(wire)
            assert wire.ask(b"flush_all 1000\r\nget key:0\r\n").startswith(b"OK\r\nVALUE")
            assert wire.ask(b"flush_all 1 noreply\r\n") == b""
        with Wire(ports[0]) as wire:
            until(lambda: wire.ask(b"get %s\r\n" % b" ".join(KEYS)) == b"END\r\n")


def test_a_later_flush_replaces_a_delayed_one():
    with running() as (server, wire, client):
        for later in (b"flush_all\r\n", b"flush_all %d\r\n" % (time.time() + 1000)):
            assert wire.ask(b"flush_all 2\r\n" + later + store(b"k", b"v")) == b"OK\r\nOK\r\nSTORED\r\n"
            time.sleep(2.5)
            assert client.get("k") == b"v"
        server.process.terminate()
        server.process.wait(PATIENCE_SECONDS)
        assert "A delayed flush_all will not run" in server.logged()


@pytest.mark.long
def test_a_delayed_flush_that_keeps_failing_is_given_up_and_logged():
    with running() as (server, wire, client):
        assert wire.ask(store(b"k", b"v") + b"flush_all 3\r\n") == b"STORED\r\nOK\r\n"
        client.execute_command("ACL SETUSER default -flushdb")
        until(lambda: "A delayed flush_all has failed" in server.logged())
        assert client.get("k") == b"v" and client.acl_log()[0]["count"] == 30
