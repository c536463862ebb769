"""Compressed values of several blocks, on real servers.

A test build ends if a command reads such a value without waiting for its slices, so these tests also check that.
"""

import base64
import functools
import socket
import urllib.request

import pytest

from support.cluster import free_port, until
from support.compression import CLASS, MB, info, stats, value, values, wait_for_compressed, write
from support.deployment import LAYOUTS, busiest_port
from support.nodes import PASSWORD, Cluster, connect
from support.persistence import FORMATS, background_save, refused, rewrite
from support.regions import Regions
from support.server import Server

BLOCK = 64 << 10
LONGEST = 4 * MB
long_value = functools.cache(value)


def long_values(count, size=300_000, prefix="web:"):
    return {
        f"{prefix}{number}": long_value(str(number % 8), size) + b"." * (number // 8)
        for number in range(count)
    }


def store(client, ports, data):
    for key, text in data.items():
        client.set(key, text)
    wait_for_compressed(ports, len(data))


def check(client, data):
    assert [key for key, text in data.items() if client.get(key) != text] == []


@pytest.fixture(scope="module", params=[1, 3], ids=["one-lane", "three-lanes"])
def server(request):
    settings = {
        "lanes": request.param,
        "requirepass": PASSWORD,
        "maxmemory": "96mb",
        "http_port": free_port(),
    }
    with Server(**settings) as server, connect(server.port) as client:
        write(client, values(2500))
        client.execute_command(CLASS)
        wait_for_compressed([server.port], 2500)
        yield server


@pytest.fixture
def client(server):
    with connect(server.port) as client:
        client.flushall()
        wait_for_compressed([server.port], 0)
        yield client


def test_strings_of_up_to_4_mib_are_compressed(client, server):
    data = {f"web:{size}": long_value("", size) for size in (BLOCK + 1, MB, LONGEST)}
    client.set("web:longer", long_value("", LONGEST) + b"x")
    store(client, [server.port], data)
    found = stats(server.port)
    assert found["plain_bytes"] == sum(map(len, data.values())) and found["compression_ratio"] > 5
    assert sum(map(client.memory_usage, data)) < 1.01 * found["stored_bytes"]
    check(client, data)
    request = urllib.request.Request(f"{server.url}/cache/web:{MB}")
    request.add_header("Authorization", f"Basic {base64.b64encode(f'default:{PASSWORD}'.encode()).decode()}")
    with urllib.request.urlopen(request) as response:
        assert response.read() == data[f"web:{MB}"]


@pytest.mark.parametrize("is_transaction", [False, True], ids=["pipeline", "transaction"])
def test_commands_answer_as_for_plain_values(client, server, is_transaction):
    commands = (
        "STRLEN @,OBJECT ENCODING @,GETRANGE @ 65000 99000,GETRANGE @ 9 -9,DUMP @,BITCOUNT @,GETEX @ EX 999,"
        "EXPIRE @ 999,APPEND @ x,SETRANGE @ 3 x,INCR @,LPUSH @ x,BLPOP @ 1,GETSET @ x,GETDEL @,SET @ x NX GET,"
        "BITOP NOT @ @,RENAME @ @2,COPY @ @2,MGET @ @2 @,DEL @ @2,MSETNX @ x @2 x"
    ).split(",")
    text = long_value("", 600_000)
    for number in range(len(commands)):
        client.mset(dict.fromkeys([f"web:{number}:", f"other:{number}:"], text))
    wait_for_compressed([server.port], len(commands))
    for number, command in enumerate(commands):
        pipeline = client.pipeline(is_transaction)
        pipeline.response_callbacks = {}
        for key in (f"web:{number}:", f"other:{number}:"):
            pipeline.execute_command(*command.replace("@", key).split()).get(key).get(f"{key}2")
        replies = [it if isinstance(it, bytes) else repr(it) for it in pipeline.execute(raise_on_error=False)]
        is_same = replies[:3] == replies[3:]
        assert is_same, command


@pytest.mark.parametrize("prefix", ["web:", "web:{slot}"])
def test_commands_with_many_keys_and_scripts_read_them_and_leave_them_compressed(client, server, prefix):
    data = long_values(8, prefix=prefix)
    keys, texts = list(data), list(data.values())
    store(client, [server.port], data)
    client.rpush("{slot}list", *range(len(keys)))
    each = "local all = {} for i, key in ipairs(%s) do all[i] = redis.call('GET', key) end return all"
    for found in (
        client.mget(keys),
        client.mget(keys + ["missing"] * 600)[: len(keys)],
        client.eval(each % "KEYS", len(keys), *keys),
        client.eval(each % "ARGV", 0, *keys),
        client.eval("return redis.call('MGET', unpack(KEYS))", len(keys), *keys),
        client.sort("{slot}list", get=f"{prefix}*"),
        client.eval("return redis.call('SORT', KEYS[1], 'GET', ARGV[1])", 1, "{slot}list", f"{prefix}*"),
    ):
        is_same = found == texts
        assert is_same
    pipeline = client.pipeline(transaction=False).mget(keys).set(keys[0], texts[1]).get(keys[0])
    assert pipeline.delete(keys[2]).get(keys[2]).execute() == [texts, True, texts[1], 1, None]
    wait_for_compressed([server.port], len(keys) - 1)


def test_every_way_of_writing_compresses_except_a_patch(client, server):
    text, keys = long_value("", MB), [f"web:{number}" for number in range(10)]
    store(client, [server.port], {keys[0]: text})
    client.msetnx(dict.fromkeys(keys[1:3], text))
    client.pipeline().get(keys[0]).set(keys[3], text).set(keys[4], text).execute()
    client.eval("for i = 2, 3 do redis.call('SET', KEYS[i], redis.call('GET', KEYS[1])) end", 3, *keys[4:7])
    client.restore(keys[7], 0, client.dump(keys[0]))
    client.copy(keys[0], keys[8])
    client.copy(keys[0], "other")
    assert client.memory_usage("other") > len(text)
    client.rename("other", keys[9])
    wait_for_compressed([server.port], len(keys))
    client.append(keys[0], "x")
    assert client.memory_usage(keys[0]) > len(text)
    check(client, dict.fromkeys(keys, text) | {keys[0]: text + b"x"})


def test_one_command_cannot_decompress_more_than_a_part_of_the_memory(client, server):
    store(client, [server.port], {"web:0": long_value("", LONGEST)})
    with refused("long compressed values"):
        client.mget(["web:0"] * 100)
    assert client.exists(*["web:0"] * 100) == 100


def test_a_client_that_does_not_read_keeps_few_values_decompressed(client, server):
    data = long_values(8, MB)
    store(client, [server.port], data)
    before = info(server.port, "keyspace_hits")
    with socket.create_connection(("127.0.0.1", server.port)) as idle:
        idle.sendall(
            f"AUTH {PASSWORD}\r\n".encode() + "".join(f"GET {key}\r\n" for key in data).encode() * 100
        )
        until(lambda: info(server.port, "keyspace_hits") > before)
        for _ in range(5):
            check(client, data)
        assert info(server.port, "keyspace_hits") - before - 5 * len(data) < 40


@pytest.mark.parametrize("kind", ["rdb", pytest.param("journal", marks=pytest.mark.long)])
def test_a_file_of_three_times_the_memory_is_saved_and_loaded_whole(instance, kind):
    client, data = instance.start(maxmemory=16 * MB, **FORMATS[kind]), long_values(96, MB // 2)
    client.execute_command(CLASS)
    store(client, [instance.port], dict(list(data.items())[:4]))
    store(client, [instance.port], data)
    rewrite(client) if kind == "journal" else background_save(client)
    instance.restart(lanes=3)
    wait_for_compressed([instance.port], len(data))
    check(instance.client, data)


@pytest.mark.long
def test_long_values_are_spilled_compressed(instance):
    client = instance.start(maxmemory=4 * MB, cold_size="256mb", cold_read_timeout=60_000, lanes=1)
    client.execute_command(CLASS)
    data = long_values(64, MB)
    for count, (key, text) in enumerate(data.items(), 1):
        client.set(key, text)
        until(lambda count=count: stats(instance.port)["compressed_keys"] == count)
    assert 0 < instance.info("cold_bytes") < sum(map(len, data.values())) / 5
    check(client, data)
    assert background_save(client) == "ok"
    check(instance.restart(), data)


@pytest.mark.long
def test_another_region_gets_the_values_that_were_compressed_before_it_was_linked(tmp_path):
    with Regions(tmp_path, us="standalone", eu="standalone") as regions:
        for region in regions:
            region(f"{CLASS} regions copy")
        (us, eu), data = regions, long_values(40)
        with connect(us.port) as sender, connect(eu.port) as receiver:
            store(sender, [us.port], data)
            regions.link()
            wait_for_compressed([eu.port], len(data))
            check(receiver, data)


@pytest.mark.long
@pytest.mark.parametrize("layout", LAYOUTS)
def test_replicas_compress_what_they_get_as_writes_and_in_a_full_sync(tmp_path, layout):
    data = long_values(60, MB // 2)
    with Cluster(tmp_path, layout=layout) as cluster:
        first = busiest_port(cluster.start_all())
        other = next(port for port in cluster.ports if port != first)
        with connect(first) as client:
            client.execute_command(CLASS)
            for key, text in data.items():
                client.set(key, text)
            until(lambda: all(info(port, "compressed_keys") == len(data) for port in cluster.ports))
            cluster.stop(other)
            cluster.start(other)
            cluster.wait_until_replicated(other)
            until(lambda: info(other, "compressed_keys") == len(data))
            client.append("web:0", "x")
            data["web:0"] += b"x"
        cluster.stop(first)
        with connect(other) as client:
            check(client, data)
