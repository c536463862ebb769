"""Checks what docs/production.md says that each recipe can lose. A lower `maxmemory` makes a cache fill sooner."""

import concurrent.futures
import contextlib
import itertools
import os
import random
import threading
import time

import pytest
import redis

from support.cluster import until
from support.doctor import findings, ringlane
from support.importing import url
from support.nodes import PASSWORD, cluster_command, connect
from support.recipes import PLAIN, QUEUES, SHARDED, Recipe

SMALL = ("--maxmemory", "200mb")
VALUE = os.urandom(8000)
CLUSTERS = pytest.mark.parametrize("text", [QUEUES, SHARDED], ids=["queues", "sharded"])


def write(client, keys):
    """Returns the keys that were accepted."""
    accepted = []
    for first in range(0, len(keys), 100):
        batch, pipeline = keys[first : first + 100], client.pipeline(transaction=False)
        for key in batch:
            pipeline.set(key, VALUE)
        replies = pipeline.execute(raise_on_error=False)
        accepted += [key for key, reply in zip(batch, replies, strict=True) if reply is True]
    return accepted


def names(prefix, count):
    return [f"{prefix}:{number}" for number in range(count)]


def once_served(port, *command):
    replies = []

    def is_answered():
        with contextlib.suppress(redis.RedisError), connect(port) as client:
            replies.append(client.execute_command(*command))
        return replies

    until(is_answered)
    return replies[0]


@contextlib.contextmanager
def clients(steps):
    """Repeats each step with a client of its port, which reconnects after an error."""
    ending = threading.Event()

    def repeat(port, step):
        while not ending.wait(0.05):
            with contextlib.suppress(redis.RedisError), connect(port) as client:
                while not ending.is_set():
                    step(client)

    with concurrent.futures.ThreadPoolExecutor(len(steps)) as threads:
        running = [threads.submit(repeat, *it) for it in steps]
        try:
            yield
        finally:
            ending.set()
    for it in running:
        it.result()


def bulk_writers(port, keys):
    request = redis.Connection().pack_commands([("SET", key, VALUE) for key in keys])

    def step(client):
        client.connection.send_packed_command(request)
        for _ in keys:
            client.connection.read_response()

    return [(port, step)] * 4


def restart(recipe, port):
    recipe.stop(port)
    recipe.start(port)
    recipe.wait_until_replicated(port)


def test_a_plain_cache_loses_keys_only_once_it_is_full(tmp_path):
    with Recipe(tmp_path, PLAIN, 1, *SMALL) as recipe:
        recipe.start(*recipe.ports)
        client = connect(*recipe.ports)
        assert len(write(client, names("first", 8000))) == client.dbsize() == 8000
        assert len(write(client, names("later", 24000))) == 24000 > client.dbsize()


@pytest.mark.long
@CLUSTERS
def test_a_failover_under_overload_loses_100_ms_and_no_quorum_write(tmp_path, text):
    with Recipe(tmp_path, text, 3) as recipe:
        recipe.start_all()
        primary = recipe.primary_of_most_shards()
        jobs, counter, *bulk = recipe.keys_of(primary, 100)
        times, counts = [], []

        def push(client):
            client.rpush(jobs, "job")
            times.append(time.monotonic())
            time.sleep(0.005)

        def count(client):
            counts.append(client.execute_command("WITH quorum INCR", counter))

        with clients([(primary, push), (primary, count), *bulk_writers(primary, bulk)]):
            until(lambda: len(times) > 100 and counts)
            time.sleep(5)
            recipe.kill(primary)
        survivor = next(iter(recipe.servers))
        lost = times[once_served(survivor, "LLEN", jobs) :]
        assert not lost or lost[-1] - lost[0] <= 0.1
        assert int(once_served(survivor, "GET", counter)) >= counts[-1]


@pytest.mark.long
@pytest.mark.parametrize("layout", ["single", "spread"])
def test_a_stall_and_a_lost_machine_cost_no_earlier_write(tmp_path, layout):
    with Recipe(tmp_path, QUEUES, 3, "--maxmemory", "300mb", "--layout", layout) as recipe:
        recipe.start_all()
        primary = recipe.primary_of_most_shards()
        replicas, client = [it for it in recipe.ports if it != primary], connect(primary)
        sessions = write(client, names("session", 10000))
        client.execute_command("SET", "page", "old", "TAGS", 1, "tag")
        client.execute_command("INVALIDATE TAGS tag")
        tokens = [client.execute_command("LOCK lock 1")]
        recipe.wait_until_replicated(primary)

        def lock(client):
            tokens.append(client.execute_command("LOCK lock 1"))

        with clients([(primary, lock), *bulk_writers(primary, recipe.keys_of(primary, 100))]):
            with recipe.frozen(*replicas):
                time.sleep(1.8)
            time.sleep(random.uniform(0, 3))
            recipe.kill(primary)
        assert once_served(replicas[0], "EXISTS", *sessions, "page") == 10000
        assert int(once_served(replicas[0], "LOCK lock 1")) > max(int(it) for it in tokens if it)


@pytest.mark.long
def test_a_write_is_on_all_disks_after_two_seconds(tmp_path):
    with Recipe(tmp_path, QUEUES, 3) as recipe:
        recipe.start_all()
        client = connect(recipe.primary_of_most_shards())
        client.set("session", "value")
        time.sleep(2)
        # In a transaction, WAITAOF only counts.
        assert client.execute_command("MULTI") and client.execute_command("WAITAOF 1 2 0")
        assert client.execute_command("EXEC") == [[1, 2]]


@pytest.mark.long
@CLUSTERS
def test_planned_restarts_lose_and_repeat_no_job(tmp_path, text):
    numbers, pushed, popped, queues = itertools.count(), set(), [], names("queue", 4)

    def push(client):
        job = b"%d" % next(numbers)
        client.lpush(random.choice(queues), job)
        pushed.add(job)

    def pop(client):
        popped.extend((client.brpop(random.choice(queues), 1) or ())[1:])

    with Recipe(tmp_path, text, 3) as recipe:
        recipe.start_all()
        with clients(list(itertools.product(recipe.ports, [push] * 3 + [pop] * 8))):
            for port in recipe.ports * 3:
                restart(recipe, port)
        popped += [job for queue in queues for job in connect(port).lrange(queue, 0, -1)]
    assert pushed and pushed - set(popped) == set() and len(popped) == len(set(popped))


@pytest.mark.long
@pytest.mark.parametrize(("text", "count"), [(QUEUES, 3), (PLAIN, 1)], ids=["queues", "standalone"])
def test_a_full_server_refuses_writes_and_takes_its_own_backup(tmp_path, text, count):
    with Recipe(tmp_path, text, count, *SMALL, "--maxmemory-policy", "noeviction") as recipe:
        recipe.start_all() if count > 1 else recipe.start(*recipe.ports)
        client, address = connect(recipe.ports[0]), url(recipe.ports[0], PASSWORD)
        keys = write(client, names("session", 26000))
        for turn in range(4):
            time.sleep(2)
            keys += write(client, names(turn, 2000))
        assert client.dbsize() == len(keys) < 26000
        assert ringlane("backup", "--from", address, "--to", tmp_path / "backup").returncode == 0
        done = ringlane("import", "--from", tmp_path / "backup", "--to", address, "--flush")
        assert done.returncode == 0 and client.exists(*keys) == len(keys), done.stderr
        assert client.config_get("import-mode") == {"import-mode": "no"}


@pytest.mark.long
@pytest.mark.parametrize(("arguments", "count"), [(SMALL, 40_000), ((), 200_000)], ids=["200mb", "1gb"])
def test_a_restart_of_a_full_sharded_cache_keeps_99_percent(tmp_path, arguments, count):
    with Recipe(tmp_path, SHARDED, 3, *arguments) as recipe:
        recipe.start_all()
        assert len(write(connect(recipe.ports[0]), names("page", count))) == count
        for port in recipe.ports:
            before = connect(port).dbsize()
            restart(recipe, port)
            assert 0.99 * before <= connect(port).dbsize() < count


def test_two_failed_nodes_cost_only_their_own_keys_which_is_reported_until_it_is_cleared(tmp_path):
    with Recipe(tmp_path, SHARDED, 3) as recipe:
        first, *others = recipe.ports
        held = {it["address"]: it["copies"] for it in recipe.start_all()["nodes"]}[f"127.0.0.1:{first}"]
        client = connect(first)
        own = write(client, recipe.keys_of(first, 300))
        recipe.kill(*others)
        for port in others:
            recipe.start(port)
        status = recipe.wait_until_replicated(port)
        assert (status["health"], status["shards"]["lost"]) == ("OK", 1024 - held)
        assert client.exists(*own) == 300

        def reports():
            about_losses = (it for it in findings(recipe.file, "--port", first) if "lost" in it["problem"])
            return {f"{it['check']} {it['severity']}" for it in about_losses}

        until(lambda: reports() == {"alert warning", "status warning"})
        assert ringlane("ping", "--ready", "-p", first, "-a", PASSWORD).returncode == 0
        assert cluster_command(port, "clear-losses").returncode == 0
        until(lambda: recipe.status()["shards"]["lost"] == client.info("cluster")["cluster_shards_lost"] == 0)
