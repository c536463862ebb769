"""A standalone server becomes the first node of a cluster with `adopt-keys yes`, and keeps its keys."""

import contextlib
import shutil
import threading
import time

import pytest
import redis

from support.cluster import until
from support.nodes import Cluster, cluster_command, connect
from support.origins import HttpOrigin, as_dict, attempt, write_settings
from support.persistence import FORMATS, PEERS, Instance, corrupt, peer
from support.redis_files import encoded
from support.samples import content, fill
from support.server import Server

LIBRARY = (
    "#!lua name=old\nredis.register_function('read', function(keys) return redis.call('GET', keys[1]) end)"
)
ADOPTS = {"adopt_keys": "yes"}


class Growing(Cluster):
    """Each node has a directory of its own. `first` is the port of the one that was a standalone server."""

    def __init__(self, root, *arguments, **settings):
        super().__init__(root, **settings)
        self.root, self.arguments, self.first = root, arguments, self.ports[0]

    def directory(self, port):
        return self.root / str(port)

    def server(self, port, **settings):
        return Server(*self.arguments, port=port, **self.settings | {"dir": self.directory(port)} | settings)

    def start(self, port, **settings):
        self.servers[port] = self.server(port, **settings).__enter__()

    def grow(self, **settings):
        for port in self.ports:
            self.start(port, **settings)
        self.wait_until_replicated(self.first)

    @contextlib.contextmanager
    def standalone(self, port=None, **settings):
        """Yields a client of a standalone server in a node's directory, which ends once its files are written."""
        with Instance(self.directory(port or self.first)) as instance:
            instance.arguments = self.arguments
            yield instance.start(**settings)
            if "save" in settings:
                instance.client.save()

    def refusal(self, **settings):
        """Returns the log of a start of the first node that must fail and change no file."""
        before, server = self.files(), self.server(self.first, **settings)
        server.launch()
        assert server.process.stdout.readline() == ""
        server.expected_code = 1
        server.process.wait()
        log = server.logged()
        server.__exit__(None)
        assert self.files() == before
        return log

    def files(self, port=None):
        """The content of each file of the standalone server, by its relative path."""
        directory = self.directory(port or self.first)
        paths = (path.relative_to(directory) for path in directory.rglob("*") if path.is_file())
        return {str(it): (directory / it).read_bytes() for it in paths if not str(it).startswith("cluster-")}

    def has_set_aside(self):
        directory = self.directory(self.first)
        return not (directory / "dump.rdb").exists() and not list(directory.glob("journal/*.journal"))

    def wait_for_log(self, port, text):
        until(lambda: text in self.servers[port].logged())

    def forget(self, *ports):
        for port in ports:
            shutil.rmtree(self.directory(port) / f"cluster-{port}")


def describe(client):
    """All that a key has besides its value."""
    meta = {key: as_dict(client.execute_command("META", key)) for key in ("tagged", "stock", "cart:1")}
    fields = {key: [it[name] for name in (b"tags", b"version", b"class")] for key, it in meta.items()}
    return fields, client.pexpiretime("expiring"), client.execute_command("CLASS", "LIST")


def fill_everything(client):
    fill(client, sizes=(3, 300))
    client.mset({f"key:{number}": number for number in range(3000)})
    client.set("expiring", "v", pxat=int(time.time() + 3600) * 1000)
    client.execute_command("SET", "tagged", "v", "TAGS", 1, "sales")
    client.execute_command("SET", "stock", 10, "VERSIONED")
    client.execute_command("CLASS", "SET", "carts", "cart:", "TTL", "1h")
    client.set("cart:1", "v")
    client.function_load(LIBRARY)


def has_outbox(cluster, key):
    """Whether a running node has an outbox in the key's slot. KEYS omits outboxes."""
    names = []
    for port in cluster.servers:
        with connect(port) as client:
            names += client.execute_command("CLUSTER", "GETKEYSINSLOT", redis.crc.key_slot(key.encode()), 9)
    assert key.encode() in names
    return any(name.startswith(b"ringlane:outbox:") for name in names)


@pytest.mark.parametrize(
    ("layout", "kind"),
    [
        ("spread", "rdb"),
        ("single", "journal"),
        pytest.param("spread", "journal", marks=pytest.mark.long),
        pytest.param("single", "rdb", marks=pytest.mark.long),
    ],
)
def test_a_new_cluster_adopts_all_that_the_standalone_server_had(tmp_path, layout, kind):
    with HttpOrigin() as origin:
        origin.status = 503
        file = write_settings(tmp_path, {"api": {"url": origin.url}}, write="behind")
        with Growing(tmp_path, file, layout=layout, **FORMATS[kind], **ADOPTS) as cluster:
            with cluster.standalone(lanes=3, **FORMATS[kind]) as client:
                fill_everything(client)
                values, description = content(client), describe(client)
                client.set("api:1", "undelivered")
                if layout == "single":
                    client.execute_command("COPY", "text", "other", "DB", 3)
            files = cluster.files()
            for port in reversed(cluster.ports) if layout == "single" else cluster.ports:
                cluster.start(port)
            cluster.wait_until_replicated(cluster.first)
            until(cluster.has_set_aside)
            assert {it for it in files.values() if it} <= set(cluster.files().values())

            # Only the replicas are left, or with journals only the disks.
            if kind == "journal":
                cluster.kill_all()
                cluster.grow()
            cluster.stop(cluster.first)
            origin.status = None
            until(lambda: origin.values == {"1": b"undelivered"})
            with connect(cluster.ports[1]) as client:
                until(lambda: attempt(client.keys, "api:*"))
                until(lambda: not has_outbox(cluster, "api:1"))
                assert content(client) == values | {b"api:1": b"undelivered"}
                assert describe(client) == description
                assert client.fcall("read", 1, "text") == b"hello"
                client.execute_command("INVALIDATE", "TAGS", "sales")
                assert client.get("tagged") is None
                if layout == "single":
                    client.select(3)
                    assert client.get("other") == b"hello"


@pytest.mark.parametrize("layout", ["spread", pytest.param("single", marks=pytest.mark.long)])
def test_clients_never_miss_an_adopted_key_and_their_changes_stay(tmp_path, layout):
    count, served, wrong, is_done = 20_000, [], [], threading.Event()

    def change_keys(port, numbers):
        for number in numbers:
            with contextlib.suppress(redis.RedisError), connect(port) as client:
                if (value := client.getdel(f"key:{number}")) != b"old":
                    wrong.append((port, number, value))
                client.set(f"key:{number + 1}", "new")
                served.append(number)
            if is_done.wait(0.01):
                return

    with Growing(tmp_path, layout=layout) as cluster:
        with cluster.standalone(**FORMATS["rdb"]) as client:
            client.mset({f"key:{number}": "old" for number in range(count)})
        threads = []
        try:
            for at, port in reversed(list(enumerate(cluster.ports))):
                cluster.start(port, **ADOPTS if port == cluster.first else {})
                threads.append(threading.Thread(target=change_keys, args=(port, range(2 * at, count, 6))))
                threads[-1].start()
            cluster.wait_until_replicated(cluster.first)
            until(lambda: {number % 6 for number in served} == {0, 2, 4})
        finally:
            is_done.set()
            for thread in threads:
                thread.join()
        assert wrong == []
        with connect(cluster.ports[2]) as client:
            assert client.exists(*(f"key:{number}" for number in served)) == 0
            assert set(client.mget(f"key:{number + 1}" for number in served)) == {b"new"}


@pytest.mark.parametrize("kind", FORMATS)
def test_keys_that_cannot_be_adopted_are_a_refusal(tmp_path, kind):
    with Growing(tmp_path, **FORMATS[kind], **ADOPTS) as cluster:
        with cluster.standalone(**FORMATS[kind]) as client:
            client.select(7)
            client.set("elsewhere", "value")
        log = cluster.refusal()
        assert "has keys in database 7" in log and "--layout single" in log
        if kind == "rdb":
            corrupt(cluster.directory(cluster.first) / "dump.rdb", b"elsewhere")
            assert "omit adopt-keys" in cluster.refusal(layout="single", damaged_files="set-aside")


@pytest.mark.parametrize("program", PEERS[:1])
def test_the_log_of_redis_is_adopted_by_way_of_a_journal_and_stays_untouched(tmp_path, program):
    with Growing(tmp_path, appendonly="yes", **ADOPTS) as cluster:
        cluster.directory(cluster.first).mkdir()
        with peer(program, cluster.directory(cluster.first), "--appendonly", "yes") as client:
            client.set("key", "value")
        log = {name: data for name, data in cluster.files().items() if name.startswith("appendonlydir")}
        assert log and "Start this server once without --join" in cluster.refusal()
        with cluster.standalone(appendonly="yes"):
            pass
        cluster.start(cluster.first)
        assert cluster_command(cluster.first, "found").returncode == 0
        until(cluster.has_set_aside)
        with connect(cluster.first) as client:
            assert client.get("key") == b"value"
        assert log.items() <= cluster.files().items()


def test_two_suppliers_bootstrap_no_cluster_and_a_node_that_joins_brings_no_keys(tmp_path):
    with Growing(tmp_path, layout="single") as cluster:
        first, second, third = cluster.ports
        for port in (first, second):
            with cluster.standalone(port, **FORMATS["rdb"]) as client:
                client.set(port, "value")
                if port == second:
                    client.function_load(LIBRARY)
                    client.execute_command("CLASS", "SET", "carts", "cart:")
        files = cluster.files(second)
        for port in cluster.ports:
            cluster.start(port, **ADOPTS)
        for port in cluster.ports:
            cluster.wait_for_log(port, "several nodes have adopt-keys yes")
        assert "several nodes" in cluster_command(third, "found").stderr
        assert cluster.status()["cluster"] is None

        cluster.stop(second)
        cluster.start(second)
        cluster.wait_until_replicated(first)
        assert "dump.rdb" in cluster.servers[second].logged()
        with connect(second) as client:
            assert client.keys() == [str(first).encode()]

        # It loses its directory, and loads its files because no other node answers at first.
        [lost] = [it["node"] for it in cluster.status()["nodes"] if it["address"].endswith(f":{second}")]
        cluster.kill_all()
        cluster.forget(second)
        cluster.start(second, **ADOPTS)
        assert "will bootstrap a new cluster" in cluster.servers[second].logged()
        for port in (first, third):
            cluster.start(port, **ADOPTS)
        cluster.wait_for_log(second, "ignores")
        until(lambda: cluster_command(first, "remove", lost).returncode == 0)
        cluster.wait_until_replicated(first)
        with connect(second) as client:
            assert (client.keys(), client.function_list()) == ([], [])
            assert client.execute_command("CLASS", "LIST") == []
        assert cluster.files(second) == files


@pytest.mark.long
@pytest.mark.parametrize("layout", ["spread", "single"])
@pytest.mark.parametrize("kind", FORMATS)
@pytest.mark.parametrize("moment", ["is in cluster", "serves the adopted keys"])
@pytest.mark.parametrize("end", ["kill", "stop"])
def test_an_interruption_loses_no_file_and_the_adoption_can_be_finished(tmp_path, layout, kind, moment, end):
    values = {f"key:{number}".encode(): b"v" * 100 for number in range(20_000)}
    with Growing(tmp_path, layout=layout, **FORMATS[kind], **ADOPTS) as cluster:
        with cluster.standalone(**FORMATS[kind]) as client:
            client.mset(values)
        files = cluster.files()
        for port in reversed(cluster.ports):
            cluster.start(port)
        cluster.wait_for_log(cluster.first, moment)
        getattr(cluster, end)(cluster.first)
        assert cluster.has_set_aside() or cluster.files() == files
        cluster.start(cluster.first)
        until(lambda: cluster.has_set_aside() or "To adopt them again" in cluster.page() + cluster.logs())
        if not cluster.has_set_aside():
            assert (kind, end) == ("rdb", "kill") and cluster.files() == files
            cluster.kill_all()
            cluster.forget(*cluster.ports)
            cluster.grow()
        cluster.wait_until_replicated(cluster.first)
        until(cluster.has_set_aside)
        with connect(cluster.ports[1]) as client:
            assert client.mget(values) == list(values.values())


@pytest.mark.long
@pytest.mark.parametrize("layout", ["spread", "single"])
@pytest.mark.parametrize("kind", FORMATS)
def test_a_full_cache_is_adopted_as_far_as_it_fits(tmp_path, layout, kind):
    with Growing(tmp_path, layout=layout, maxmemory="64mb", **FORMATS[kind], **ADOPTS) as cluster:
        with cluster.standalone(maxmemory="160mb", **FORMATS[kind]) as client:
            for batch in range(160):
                client.mset({f"key:{batch}:{number}": b"v" * 1000 for number in range(1000)})
            count = client.dbsize()
        cluster.grow()
        until(cluster.has_set_aside)
        cluster.stop(cluster.first)
        with connect(cluster.ports[1]) as client:
            assert count / 4 < client.dbsize() < count
            assert client.set("new", "value")


def test_a_log_of_redis_that_the_journal_lacks_is_a_refusal(tmp_path):
    with Growing(tmp_path, appendonly="yes", **ADOPTS) as cluster:
        with cluster.standalone(appendonly="yes") as client:
            client.set("key", "old")
        (cluster.directory(cluster.first) / "appendonly.aof").write_bytes(encoded("SET key new"))
        assert "Start this server once without --join" in cluster.refusal()


def test_a_journal_that_would_be_ignored_is_a_refusal(tmp_path):
    with Growing(tmp_path, **ADOPTS) as cluster:
        with cluster.standalone(appendonly="yes") as client:
            client.set("key", "value")
        assert "Add `--appendonly yes`" in cluster.refusal()
