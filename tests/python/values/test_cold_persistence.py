"""Tests that snapshots, journals, imports, regions and origins work with cold and compressed values."""

import errno
import re
import socket

import pytest

from support.cluster import until
from support.cold import COLD, MB, batches, check, fill, stats, switch, value, wait_for_disk
from support.durable_regions import link, start
from support.importing import run_import
from support.nodes import PASSWORD, Cluster, connect
from support.origins import HttpOrigin, write_settings
from support.persistence import FORMATS, Instance, background_save, refused, rewrite, wait_until_idle
from support.regions import Regions
from support.server import PATIENCE_SECONDS, Server, peak_bytes

SIZE = 16_000
# A much lower `maxmemory` would apply only to keys and values, and not to the process.
MEMORY = 128 * MB
KEYS = MEMORY // SIZE
PLAIN = {"maxmemory": "2gb", "cold_size": 0, "rdbcompression": "no"}
LARGE = COLD | {"maxmemory": MEMORY, "cold_size": "2gb"}


def download(port):
    """The RDB file that `redis-cli --rdb` would get."""
    with socket.create_connection(("127.0.0.1", port), PATIENCE_SECONDS) as connection:
        connection.sendall(f"AUTH {PASSWORD}\r\nSYNC\r\n".encode())
        with connection.makefile("rb") as replies:
            assert replies.readline() == b"+OK\r\n"
            return replies.read(int(replies.readline()[1:]))


def for_each(client, keys, commands):
    for batch in batches(keys):
        pipeline = client.pipeline(transaction=False)
        for key in batch:
            commands(pipeline, key)
        pipeline.execute()


def rebuild(pipeline, key):
    """Gives a key its own value again, by effects that depend on that value."""
    other = f"{{{key}}}other"
    if key[-1] in "012":
        pipeline.setrange(key, 100, value(key, SIZE)[100:110])
    elif key[-1] in "345":
        pipeline.rename(key, other).rename(other, key)
    else:
        pipeline.copy(key, other).rename(other, key)


@pytest.mark.parametrize("values", ["cold", "compressed,cold"])
@pytest.mark.parametrize("way", ["save", "bgsave", "download", "shutdown", "rewrite"])
def test_files_have_plain_values_and_load_without_cold_storage(instance, way, values):
    instance.environment = switch(values)
    client = instance.start(**COLD, **FORMATS["journal" if way == "rewrite" else "rdb"])
    sizes = {20: 300, 4096: 300, 900_000: 3}
    keys = {size: fill(client, count, size, f"of{size}") for size, count in sizes.items()}
    instance.call("SET tagged some-text EX 1000 TAGS 1 tag")
    client.rpush("list", "a", "b")
    until(lambda: stats(client)["cold_keys"] > sum(sizes.values()))
    if way == "shutdown":
        instance.stop()
    else:
        {
            "save": client.save,
            "bgsave": lambda: background_save(client),
            "download": lambda: instance.rdb.write_bytes(download(instance.port)),
            "rewrite": lambda: rewrite(client),
        }[way]()
        assert stats(client)["cold_promotions"] == stats(client)["cold_hits"] == 0
        instance.kill()
    instance.environment = None
    client = instance.start(**PLAIN)
    assert not any(check(client, keys[size], size) for size in sizes)
    assert client.llen("list") == 2
    assert client.ttl("tagged") > 0
    assert list(instance.call("META tagged")["tags"]) == ["tag"]


@pytest.mark.parametrize(
    ("kind", "policy", "factor"),
    [
        ("journal", "adaptive", 1),
        pytest.param("rdb", "adaptive", 10, marks=pytest.mark.long),
        pytest.param("rdb", "noeviction", 2, marks=pytest.mark.long),
        pytest.param("journal", "noeviction", 10, marks=pytest.mark.long),
    ],
)
def test_a_file_larger_than_memory_is_loaded_and_written_again(instance, kind, policy, factor):
    client = instance.start(**PLAIN, **FORMATS[kind], auto_aof_rewrite_percentage=0)
    keys = fill(client, factor * KEYS, SIZE, paced=False)
    for_each(client, keys[::3], rebuild)
    for lanes in (2, 1):
        instance.stop()
        client = instance.start(**LARGE, maxmemory_policy=policy, lanes=lanes)
        assert client.dbsize() == len(keys)
        assert peak_bytes(instance.server) <= MEMORY
    assert not check(client, keys, SIZE)


@pytest.mark.long
def test_a_save_of_a_full_server_costs_no_key_while_values_change(instance):
    client = instance.start(**LARGE, maxmemory_policy="noeviction")
    keys = fill(client, 2 * KEYS, SIZE)
    client.execute_command("BGSAVE")
    for key in keys[::7]:
        transaction = client.pipeline()
        rebuild(transaction, key)
        transaction.execute()
    wait_until_idle(client)
    client.config_set("maxmemory-policy", "adaptive")
    download(instance.port)
    assert client.dbsize() == len(keys)
    assert peak_bytes(instance.server) <= MEMORY
    client = instance.restart(**PLAIN)
    assert client.dbsize() == len(keys)
    assert not check(client, keys, SIZE)


@pytest.mark.long
@pytest.mark.parametrize(
    ("way", "lanes"), [("start", 2), ("file", 2), ("scan", 1), ("scan", 2), ("scan", 3), ("log", 2)]
)
def test_loads_and_imports_wait_for_a_slow_disk(disk, tmp_path, way, lanes):
    with Server(**PLAIN, dir=tmp_path) as source, connect(source.port, None) as client:
        keys = fill(client, 2 * KEYS, SIZE, paced=False)
        client.save()
        settings = LARGE | {"cold_dir": disk.data, "lanes": lanes}
        if way == "log":
            (tmp_path / "dump.rdb").rename(tmp_path / "appendonly.aof")
            settings |= FORMATS["journal"]
        origin = {"file": tmp_path / "dump.rdb", "scan": f"redis://127.0.0.1:{source.port}"}.get(way)
        if not origin:
            settings["dir"] = tmp_path
        with (
            disk.slow("write", 30),
            Server(environment=disk.environment, **settings) as server,
            connect(server.port, None) as target,
        ):
            if origin:
                result = run_import(origin, server)
                assert result.returncode == 0, result.stderr
            assert target.dbsize() == len(keys), f"{stats(target)}\n{server.logged()}"
            assert peak_bytes(server) <= MEMORY
            assert not check(target, keys, SIZE)


@pytest.mark.long
@pytest.mark.parametrize("layout", ["spread", "single"])
def test_a_cluster_loads_journals_that_are_larger_than_its_memory(tmp_path, layout):
    with Cluster(tmp_path, layout=layout, **PLAIN, **FORMATS["journal"]) as cluster:
        cluster.start_all()
        with connect(cluster.ports[0]) as client:
            keys = fill(client, 2 * KEYS, SIZE, paced=False)
            for_each(client, keys[::3], rebuild)
            assert client.wait(1, 0) >= 1
        cluster.kill_all()
        cluster.settings |= LARGE
        cluster.start_all()
        assert max(map(peak_bytes, cluster.servers.values())) <= MEMORY
        with connect(cluster.ports[0]) as client:
            assert not check(client, keys, SIZE)


@pytest.mark.long
def test_a_lane_that_was_loaded_first_makes_room_for_the_next(tmp_path):
    with Cluster(tmp_path, layout="spread", **PLAIN, **FORMATS["journal"]) as cluster:
        cluster.start_all()
        with connect(cluster.ports[0]) as client:
            # These hash tags belong to different lanes.
            keys = [key for tag in ["{a}", "{b}"] for key in fill(client, KEYS // 2, SIZE, tag, paced=False)]
            assert client.wait(2, 0) == 2
        cluster.kill_all()
        cluster.settings |= LARGE
        cluster.start_all()
        assert max(map(peak_bytes, cluster.servers.values())) <= MEMORY
        with connect(cluster.ports[0]) as client:
            assert not check(client, keys, SIZE)


@pytest.fixture
def faulty(disk, tmp_path):
    """A server with a snapshot and then further keys, which are all cold. Only its cold files are on `disk`."""
    with Instance(tmp_path / "saved", disk.environment | switch("cold")) as instance:
        client = instance.start(**COLD, **FORMATS["rdb"], cold_dir=disk.data)
        client.save()
        instance.keys = fill(client, 500)
        wait_for_disk(client)
        yield instance


def test_a_stalled_disk_fails_a_save_and_keeps_the_keys_and_the_old_file(faulty, disk):
    old = faulty.rdb.read_bytes()
    with disk.stalled("read"):
        faulty.client.config_set("cold-read-timeout", 100)
        with refused("cold-dir is stalled"):
            faulty.client.save()
        faulty.client.config_set("cold-read-timeout", COLD["cold_read_timeout"])
        assert faulty.rdb.read_bytes() == old
        assert faulty.info("rdb_last_bgsave_status") == "err"
    until(lambda: stats(faulty.client)["cold_status"] != "stalled")
    faulty.stop()
    assert not check(faulty.start(), faulty.keys)


def test_a_stalled_disk_does_not_hold_up_a_shutdown(faulty, disk):
    old = faulty.rdb.read_bytes()
    with disk.stalled("read"):
        faulty.client.config_set("cold-read-timeout", 100)
        assert "cold-dir is stalled" in faulty.stop(1)
    assert faulty.rdb.read_bytes() == old


def test_the_last_save_reports_the_keys_that_it_could_not_read(faulty, disk):
    faulty.client.rpush("list", "a")
    with disk.failing("read", errno.EIO):
        lost = sum(map(int, re.findall(r"(\d+) keys are not saved", faulty.stop())))
    assert len(check(faulty.start(), faulty.keys)) == lost > 0
    assert faulty.client.llen("list") == 1


def test_regions_exchange_cold_values_also_after_expire(tmp_path):
    with (
        Instance(tmp_path / "us", switch("compressed,cold")) as us,
        Instance(tmp_path / "eu", switch("cold")) as eu,
    ):
        keys = fill(start(us, "us", **COLD).client, 400, prefix="copy:before")
        link(us, start(eu, "eu", **COLD))
        keys += fill(eu.client, 400, prefix="copy:after")
        until(lambda: us.client.dbsize() == eu.client.dbsize() == len(keys))
        for_each(us.client, keys, lambda pipeline, key: pipeline.expire(key, 1000))
        until(lambda: eu.client.info("keyspace")["db0"]["expires"] == len(keys))
        assert stats(us.client)["cold_promotions"] == 0
        assert check(us.client, keys) == check(eu.client, keys) == []
        for region in (us, eu):
            region.call.pipeline("INCRBY sum:a 5", "EXPIRE sum:a 1000")
        until(lambda: us.call("GET sum:a") == eu.call("GET sum:a") == "10")


@pytest.mark.long
@pytest.mark.parametrize("policy", ["adaptive", "noeviction"])
def test_a_new_region_receives_more_than_its_memory(tmp_path, policy):
    settings = LARGE | {"maxmemory_policy": policy}
    with Regions(tmp_path, settings, us="standalone", eu="standalone") as regions:
        us, eu = regions
        with connect(us.port) as sender, connect(eu.port) as receiver:
            keys = fill(sender, 2 * KEYS, SIZE, "copy")
            regions.link()
            until(lambda: receiver.dbsize() == len(keys))
            assert not check(receiver, keys, SIZE)


def test_an_origin_gets_writes_whose_keys_are_cold_and_fills_become_cold(instance, tmp_path):
    with HttpOrigin() as origin:
        origin.status = 503
        instance.environment = switch("compressed,cold")
        instance.arguments = [write_settings(tmp_path, {"api": {"url": origin.url}}, write="behind")]
        keys = fill(instance.start(**COLD), 20, prefix="api")
        until(lambda: stats(instance.client)["cold_keys"] == len(keys))
        instance.client.save()
        instance.kill()
        origin.status = None
        client = instance.start()
        until(lambda: origin.values == {key.removeprefix("api:"): value(key) for key in keys})
        origin.values["new"] = value("api:new")
        assert not check(client, ["api:new"]) + check(client, [*keys, "api:new"])
        assert [call.key for call in origin.calls if call.method == "GET"] == ["new"]
