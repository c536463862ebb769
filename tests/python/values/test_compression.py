"""The class option `compression` on real servers. A key determines its value, so every reply can be checked."""

import contextlib
import hashlib

import pytest

from support.cluster import until
from support.compression import (
    CLASS,
    MB,
    batches,
    info,
    stats,
    value,
    values,
    wait_for_compressed,
    write,
)
from support.deployment import LAYOUTS, busiest_port
from support.nodes import PASSWORD, Cluster, connect
from support.persistence import FORMATS
from support.regions import Regions
from support.server import Server

BLOCK = 64 << 10
CARD = (
    '<li class="card card--wide"><a class="card__link" href="/products/%s"><img loading="lazy" width="320" '
    'height="180"><h3 class="card__title">Walnut desk</h3></a><p>Ships within five working days.</p></li>'
)


def check(client, data):
    for batch in batches(data):
        assert [key for key, found in zip(batch, client.mget(batch), strict=True) if found != data[key]] == []


def fill(ports, data):
    """Waits for each tenth to be compressed, so that a slow machine evicts nothing."""
    items, step = list(data.items()), len(data) // 10
    with connect(ports[0]) as client:
        client.execute_command(CLASS)
        for start in range(0, len(items), step):
            write(client, dict(items[start : start + step]))
            wait_for_compressed(ports, min(start + step, len(items)))


@pytest.fixture(scope="module", params=[1, 3], ids=["one-lane", "three-lanes"])
def port(request):
    """A server whose class has been trained on values that were there before it."""
    with Server(lanes=request.param, requirepass=PASSWORD) as server, connect(server.port) as client:
        write(client, values(2500))
        client.execute_command(CLASS)
        wait_for_compressed([server.port], 2500)
        yield server.port


@pytest.fixture
def client(port):
    with connect(port) as client:
        client.flushall()
        wait_for_compressed([port], 0)
        yield client


def test_the_statistics_count_only_compressed_values(client, port):
    assert stats(port)["compression_ratio"] == 1
    plain = {"web:short": value("", 63), "web:long": value("", 4 * MB + 1), "other": value("")}
    data = values(300) | plain | {"web:random": hashlib.shake_128().digest(1000)}
    write(client, data)
    wait_for_compressed([port], 300)
    found = stats(port)
    assert (found["keys"], found["plain_bytes"]) == (303, 300 * 375)
    assert 3 < found["compression_ratio"] == pytest.approx(300 * 375 / found["stored_bytes"], abs=0.01)
    assert client.memory_usage("web:0") < client.memory_usage("other") / 2
    check(client, data)


@pytest.mark.parametrize("size", [375, 20_000])
def test_commands_answer_as_for_plain_values(client, port, size):
    commands = (
        "STRLEN @,TYPE @,OBJECT ENCODING @,GETRANGE @ 5 50,DUMP @,BITCOUNT @,GETEX @ EX 999,APPEND @ x,"
        "SETRANGE @ 3 x,SETBIT @ 7 0,INCR @,LPUSH @ x,GETSET @ x,GETDEL @,SET @ x NX GET,BITOP NOT @ @"
    )
    for command in commands.split(","):
        client.mset(dict.fromkeys(["web:0", "other"], value("", size)))
        wait_for_compressed([port], 1)
        pipeline = client.pipeline(transaction=False)
        pipeline.response_callbacks = {}
        for key in ("web:0", "other"):
            pipeline.execute_command(*command.replace("@", key).split()).get(key)
        replies = [repr(it) for it in pipeline.execute(raise_on_error=False)]
        assert replies[:2] == replies[2:], command


def test_every_way_of_writing_compresses(client, port):
    text, keys = value(""), [f"web:{number}" for number in range(12)]
    client.set(keys[0], text, ex=999)
    client.msetnx(dict.fromkeys(keys[1:4], text))
    client.pipeline().get(keys[0]).set(keys[4], text).set(keys[5], text).execute()
    client.eval("for i = 2, 4 do redis.call('SET', KEYS[i], redis.call('GET', KEYS[1])) end", 4, *keys[5:9])
    client.restore(keys[9], 0, client.dump(keys[0]))
    client.copy(keys[0], keys[10])
    client.copy(keys[0], "other")
    assert client.memory_usage("other") > len(text)
    client.rename("other", keys[11])
    wait_for_compressed([port], len(keys))
    check(client, dict.fromkeys(keys, text))


@pytest.mark.parametrize(("prefix", "count"), [("web:", 40), ("web:{slot}", 40), ("web:", 600)])
def test_reads_of_many_long_values_keep_their_order(client, port, prefix, count):
    data = values(20, BLOCK, prefix=prefix)
    keys, expected = (list(it) + [it[0]] * 20 for it in (list(data), list(data.values())))
    keys, expected = keys + ["missing"] * (count - 40), expected + [None] * (count - 40)
    for is_transaction in (False, True):
        client.mset(data)
        wait_for_compressed([port], len(data))
        assert client.eval("return redis.call('MGET', unpack(KEYS))", len(keys), *keys) == expected
        hits = info(port, "keyspace_hits")
        pipeline = client.pipeline(is_transaction).mget(keys).set(keys[0], "new").get(keys[1])
        assert pipeline.delete(keys[1]).execute() == [expected, True, expected[1], 1]
        assert info(port, "keyspace_hits") == hits + 41


def test_long_writes_that_wait_for_compression_keep_their_pipeline(client):
    data, pipeline = values(40, BLOCK), client.pipeline(transaction=False)
    pipeline.mset(data)
    for key in data:
        data[key] = data[key][:20_000]
        pipeline.set(key, data[key]).strlen(key)
    assert pipeline.execute() == [True] + [True, 20_000] * len(data)
    check(client, data)


def test_a_read_of_many_long_values_is_offloaded(client, port):
    data = values(8, BLOCK, prefix="web:{slot}")
    client.mset(data)
    wait_for_compressed([port], len(data))
    before = info(port, "commands_run_aside")
    assert client.mget(list(data)[:2]) == list(data.values())[:2] and client.exists(*data) == len(data)
    assert info(port, "commands_run_aside") == before
    assert client.mget(data) == list(data.values())
    assert client.bitop("OR", "{slot}", *data) == BLOCK
    assert info(port, "commands_run_aside") == before + 2
    client.rpush("{slot}list", *(key.removeprefix("web:{slot}") for key in data))
    assert client.sort("{slot}list", by="nosort", get="web:{slot}*") == list(data.values())
    # The lanes look up and decompress the keys of a pattern in slices. Only a long reply is left for a helper thread.
    assert info(port, "commands_run_aside") == before + 2
    slices = client.info("work").get("work_several_lanes", {"slices": 0})["slices"]
    client.rpush("{slot}list", *(key.removeprefix("web:{slot}") for key in list(data) * 31))
    # These slices are counted only for a client of the keys' own lane. Open connections are spread over all lanes.
    with contextlib.ExitStack() as stack:
        for other in (stack.enter_context(connect(port)) for _ in range(9)):
            assert other.sort("{slot}list", by="nosort", get="web:{slot}*") == list(data.values()) * 32
    assert info(port, "work_several_lanes")["slices"] > slices
    assert info(port, "commands_run_aside") == before + 2 + 9


def test_changed_values_get_a_new_dictionary_and_outlive_their_class(instance):
    client, cards = instance.start(lanes=2), values(2500, 240, CARD)
    client.execute_command(CLASS)
    write(client, values(2500))
    wait_for_compressed([instance.port], 2500)

    def is_retrained():
        pipeline = client.pipeline(transaction=False)
        for key, card in cards.items():
            pipeline.set(key, card)
        pipeline.execute()
        found = stats(instance.port)
        return found["compressed_keys"] == 2500 and found["compression_ratio"] > 3

    until(is_retrained)
    until(lambda: instance.info("compression_dictionaries") == 1)
    instance.call("CLASS DEL web")
    check(client, cards)
    client.flushall()
    until(lambda: instance.info("compression_dictionaries") == 0)


def test_a_small_class_from_the_settings_file_is_compressed(instance, tmp_path):
    (file := tmp_path / "ringlane.toml").write_text('[class.web]\nprefix = "web:"\ncompression = true\n')
    instance.arguments = [str(file)]
    write(instance.start(), values(20))
    assert instance.call("CLASS LIST") == [{"name": "web", "prefix": "web:", "compression": "yes"}]
    wait_for_compressed([instance.port], 20)
    check(instance.client, values(20))


@pytest.mark.parametrize("size", [4000, *(pytest.param(it, marks=pytest.mark.long) for it in (750, BLOCK))])
@pytest.mark.parametrize("kind", FORMATS)
def test_a_file_of_three_times_the_memory_is_loaded_whole(instance, kind, size):
    instance.start(maxmemory=8 * MB, **FORMATS[kind])
    data = values(24 * MB // size, size)
    fill([instance.port], data)
    instance.stop()
    check(instance.start(lanes=3), data)


@pytest.mark.long
@pytest.mark.parametrize("lanes", [1, 2])
def test_writes_that_outrun_compression_wait_instead_of_filling_the_memory(instance, lanes):
    client = instance.start(maxmemory=24 * MB, maxmemory_policy="noeviction", lanes=lanes)
    fill([instance.port], values(2000, 4000))
    data, pipeline = values(72 * MB // 4000, 4000), client.pipeline(transaction=False)
    write(pipeline, data)
    pipeline.execute()
    check(client, data)


def test_each_region_compresses_for_itself(tmp_path):
    with Regions(tmp_path, us="standalone", eu="standalone") as regions:
        for region in regions:
            region(f"{CLASS} regions copy")
        regions.link()
        us, eu = regions
        with connect(us.port) as sender, connect(eu.port) as receiver:
            for data in (values(2500), values(2600, 400)):
                write(sender, data)
                plain_bytes = sum(map(len, data.values()))
                until(lambda expected=plain_bytes: stats(eu.port)["plain_bytes"] == expected)
                check(receiver, data)


@pytest.mark.long
@pytest.mark.parametrize("layout", LAYOUTS)
def test_a_cluster_keeps_three_times_its_memory_through_full_syncs_and_restarts(tmp_path, layout):
    data = values(96 * MB // 4000, 4000)
    settings = {"maxmemory": 32 * MB, "appendonly": "yes", "failure_timeout": 20000}
    with Cluster(tmp_path, layout=layout, **settings) as cluster:
        first = busiest_port(cluster.start_all())
        empty_bytes = info(first, "used_memory_rss")
        fill(cluster.ports if layout == "spread" else [first], data)
        other = next(port for port in cluster.ports if port != first)

        def check_all_nodes():
            for port in cluster.ports:
                cluster.wait_until_replicated(port)
                with connect(port) as client:
                    check(client, data)
                until(lambda port=port: info(port, "compressed_keys") == len(data))
                # Not even half of the values were ever plain at once.
                assert info(port, "used_memory_peak") - empty_bytes < 48 * MB

        # The second start loads the journal that the first has rewritten.
        for _ in range(2):
            for port in cluster.ports:
                with connect(port) as client:
                    client.config_set("appendfsync", "always")
            check_all_nodes()
            cluster.kill_all()
            cluster.start_all()
        cluster.stop(other)
        cluster.start(other, appendonly="no")
        check_all_nodes()
