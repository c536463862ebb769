"""A save takes so little memory that a full cache keeps its keys."""

import itertools
import threading

import pytest
import redis

from support.cluster import until
from support.full_cache import (
    MB,
    NOISE,
    TEXT,
    check_loss,
    costing_little,
    fill,
    fill_collection,
    limit_for,
    sets,
    settled_keys,
    write,
)
from support.nodes import Cluster, connect
from support.persistence import Instance, background_save, rewrite, wait_until_idle

pytestmark = pytest.mark.long
LIMIT = limit_for(1)
EQUAL_BYTES = 1000


def check_save(instance, limit=LIMIT):
    client = instance.client
    with costing_little(client, [instance.server], limit):
        assert background_save(client) == "ok"


@pytest.mark.parametrize("lanes", [1, 4, 64])
def test_a_save_and_a_rewrite_of_mixed_sizes(instance, lanes):
    client = instance.start(lanes=lanes, maxmemory=limit_for(lanes))
    fill(client)
    check_save(instance, limit_for(lanes))
    with costing_little(client, [instance.server], limit_for(lanes)):
        client.config_set("appendonly", "yes")
        rewrite(client)


def equal_sets():
    """With equal sizes, a few large values cannot make all the room that a save takes."""
    return (("SET", f"key:{number}", NOISE[:EQUAL_BYTES]) for number in itertools.count())


def test_saves_of_equal_sizes(instance):
    """Keys have taken the memory of the code that a save runs."""
    client, commands = instance.start(lanes=2, maxmemory=LIMIT), equal_sets()
    fill(client, commands)
    for _ in range(2):
        check_save(instance)
        write(client, commands, 8 * MB)


def test_the_first_save_and_a_load_of_a_small_cache(instance):
    keys_lost_max = 6 * MB // EQUAL_BYTES
    client = instance.start(lanes=2, maxmemory=64 * MB)
    before = fill(client, equal_sets())
    assert background_save(client) == "ok"
    assert settled_keys(client) >= before - keys_lost_max
    assert settled_keys(instance.restart()) >= before - keys_lost_max


def test_a_save_of_compressed_values(instance):
    client = instance.start(lanes=4, maxmemory=LIMIT)
    client.execute_command("CLASS", "SET", "pages", "key:", "compression", "yes")
    fill(client, sets(source=TEXT))
    check_save(instance)


def test_a_save_of_a_large_hash_tag(instance):
    client = instance.start(lanes=4, maxmemory=LIMIT)
    both = zip(sets("{tag}"), sets("one:"), sets("two:"), strict=True)
    fill(client, itertools.chain.from_iterable(both))
    check_save(instance)


@pytest.mark.parametrize("kind", ["hash", "list", "stream"])
def test_a_save_and_a_load_of_a_large_collection(instance, kind):
    client = instance.start(lanes=4, maxmemory=LIMIT)
    length_of = fill_collection(client, kind, LIMIT // 3)
    length = length_of(client)
    keys = fill(client)
    check_save(instance)
    client = instance.restart()
    assert length_of(client) == length
    check_loss(keys, settled_keys(client), [instance.server], LIMIT)


def test_a_save_to_a_slow_disk_while_keys_are_written(disk):
    with Instance(disk.data, disk.environment) as instance:
        client = instance.start(lanes=4, maxmemory=LIMIT)
        fill(client)
        write(client, [("SET", f"hot:{number}", NOISE[:50_000]) for number in range(8)], 1)
        is_over = threading.Event()

        def overwrite(client, number):
            while not is_over.is_set():
                client.set(f"hot:{number}", NOISE[:50_000])

        writers = [threading.Thread(target=overwrite, args=[instance.connect(), it]) for it in range(2)]
        with costing_little(client, [instance.server], LIMIT):
            try:
                with disk.slow("write", 2) as wait_until_hit:
                    client.bgsave()
                    wait_until_hit()
                    for writer in writers:
                        writer.start()
                    # More than fits into the margin of the cache.
                    before = client.info("stats")["total_net_input_bytes"]
                    until(lambda: client.info("stats")["total_net_input_bytes"] > before + 16 * MB)
            finally:
                is_over.set()
            for writer in writers:
                writer.join()
            wait_until_idle(client)
        assert client.info("persistence")["rdb_last_bgsave_status"] == "ok"


def test_writes_wait_for_a_stalled_save_only_for_a_while(disk):
    with Instance(disk.data, disk.environment) as instance:
        client = instance.start(maxmemory=LIMIT)
        write(client, sets(), 4 * MB)
        with disk.stalled("write") as wait_until_hit:
            client.bgsave()
            wait_until_hit()
            with pytest.raises(redis.OutOfMemoryError, match="stalled or too slow"):
                write(client, sets(), 4 * MB)
            assert client.get("key:0")
        wait_until_idle(client)
        assert client.set("key:0", "new")


@pytest.mark.parametrize("layout", ["spread", "single"])
def test_saves_of_all_nodes(tmp_path, layout):
    with Cluster(tmp_path, layout=layout, lanes=4, maxmemory=LIMIT) as cluster:
        cluster.start_all()
        with connect(cluster.primary_of_most_shards()) as client:
            fill(client)
            with costing_little(client, cluster.servers.values(), LIMIT):
                for port in cluster.ports:
                    with connect(port) as node:
                        assert background_save(node) == "ok"
