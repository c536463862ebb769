"""Tests that commands with very many keys are atomic if the keys share a slot."""

import contextlib
import itertools
import signal
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis

from support.cluster import until
from support.nodes import PASSWORD, Cluster, cluster_command, connect
from support.server import Server

KEY_COUNT = 3000
ROUNDS = 4


def keys_with(tag, count=KEY_COUNT):
    return [f"{{{tag}}}{number}" for number in range(count)]


def mset(client, keys, value):
    return client.mset(dict.fromkeys(keys, value))


def check_readers(writer_port, reader_port, tag):
    """One client sets and removes all keys, while another must never see a mixture."""
    keys, is_done = keys_with(tag), threading.Event()

    def read():
        with connect(reader_port) as client:
            while not is_done.is_set():
                # This transaction is atomic by other means than the large commands.
                ends = client.pipeline().get(keys[0]).get(keys[-1]).execute()
                assert ends[0] == ends[1]
                values = client.mget(keys)
                assert len(values) == KEY_COUNT and len(set(values)) == 1
                assert {client.exists(*keys), client.touch(*keys)} <= {0, KEY_COUNT}

    with connect(writer_port) as client, ThreadPoolExecutor() as pool:
        reading = pool.submit(read)
        try:
            for number in range(ROUNDS):
                assert mset(client, keys, number) and mset(client, keys, -number)
                assert (client.delete, client.unlink)[number % 2](*keys) == KEY_COUNT
            assert client.msetnx(dict.fromkeys(keys, "new"))
        finally:
            is_done.set()
        reading.result()
        assert client.mset({key: key for key in keys})
        assert client.mget([*keys, f"{{{tag}}}missing"]) == [*map(str.encode, keys), None]
        assert client.delete(*keys, *keys) == KEY_COUNT


def check_replica_reader(writer_port, reader_port, tag):
    """A replica answers an MGET of up to 256 keys itself."""
    keys, is_done = keys_with(tag, 200), threading.Event()

    def write():
        with connect(writer_port) as client:
            for number in itertools.takewhile(lambda _: not is_done.is_set(), itertools.count()):
                mset(client, keys, number)

    with connect(reader_port) as client, ThreadPoolExecutor() as pool:
        client.readonly()
        writes = pool.submit(write)
        try:
            assert {len(set(client.mget(keys))) for _ in range(1000)} == {1}
        finally:
            is_done.set()
        writes.result()
        assert any(lane["replica_reads"] for lane in client.info("nodes").values())


@contextlib.contextmanager
def writing(port, keys):
    """Runs the block in the middle of a series of MSETs, which ends with the server."""
    has_written = threading.Event()

    def write():
        with connect(port) as client, contextlib.suppress(redis.ConnectionError):
            connection = client.connection
            commands = [("MSET", *itertools.chain(*dict.fromkeys(keys, it).items())) for it in "abc"]
            packed = connection.pack_commands(commands)
            while True:
                connection.send_packed_command(packed)
                for _ in commands:
                    assert connection.read_response() == b"OK"
                    has_written.set()

    with ThreadPoolExecutor() as pool:
        written = pool.submit(write)
        until(lambda: has_written.is_set() or written.done())
        yield
        written.result()


def test_a_standalone_server_and_its_journal_never_have_half_of_an_mset(tmp_path):
    settings = {"dir": tmp_path, "appendonly": "yes", "requirepass": PASSWORD}
    keys = keys_with("a", 20_000)
    with Server(**settings) as server:
        # The slot of the tag b is in the first lane, and that of a in the second.
        check_readers(server.port, server.lane_ports[0], "b")
        check_readers(server.lane_ports[1], server.port, "a")
        with writing(server.port, keys):
            server.expected_code = -signal.SIGKILL
            server.process.kill()
    with Server(**settings) as server, connect(server.port) as client:
        assert set(client.mget(keys)) in ({b"a"}, {b"b"}, {b"c"})


def test_no_client_and_no_replica_sees_half_of_an_mset(tmp_path):
    with Cluster(tmp_path) as cluster:
        cluster.start_all()
        front, owner, other = cluster.ports
        tag = cluster.keys_of(owner, 1)[0].decode()
        check_readers(front, other, tag)
        check_replica_reader(owner, other, tag)
        keys = keys_with(tag, 20_000)
        with connect(front) as client:
            client.execute_command("CLIENT", "CONSISTENCY", "strong")
            assert mset(client, keys, "a")
        with writing(owner, keys):
            cluster.kill(owner)
        until(lambda: cluster.page().startswith("DEGRADED"))
        with connect(front) as client:
            assert set(client.mget(keys)) in ({b"a"}, {b"b"}, {b"c"})


@pytest.mark.long
def test_the_same_holds_at_a_lane_port_and_in_the_layout_single(tmp_path):
    with Cluster(tmp_path, lanes=1) as cluster:
        cluster.start_all()
        front, owner, other = cluster.ports
        tag = cluster.keys_of(owner, 1)[0].decode()
        check_readers(cluster.servers[owner].lane_ports[0], front, tag)
        assert cluster_command(front, "layout", "single").returncode == 0
        check_readers(front, other, tag)


@pytest.mark.parametrize(
    "command, count, tag",
    [
        ("MSET", 1000, "{a}"),
        ("MSET", 1000, ""),
        ("MSET", 200, "{a}"),
        ("MSETNX", 200, "{a}"),
        ("MSETEX", 200, "{a}"),
    ],
)
def test_a_command_that_meets_the_memory_limit_writes_all_keys_or_none(command, count, tag):
    with (
        Server(maxmemory="48mb", maxmemory_policy="noeviction") as server,
        connect(server.port, None) as client,
    ):
        for batch in itertools.count():
            keys = [f"{tag}{batch}:{number}" for number in range(count)]
            pairs = itertools.chain(*dict.fromkeys(keys, "v" * (3_000_000 // count)).items())
            try:
                client.execute_command(command, *[count] * (command == "MSETEX"), *pairs)
            except redis.OutOfMemoryError:
                assert batch > 0 and client.exists(*keys) == 0
                break
            assert client.exists(*keys) == count


def test_an_mset_that_is_larger_than_the_memory_is_refused():
    with Server(maxmemory="32mb") as server, connect(server.port, None) as client:
        with pytest.raises(redis.OutOfMemoryError):
            mset(client, keys_with("a", 400), "v" * 100_000)
        assert client.dbsize() == 0
        client.config_set("maxmemory-policy", "noeviction")
        with pytest.raises(redis.OutOfMemoryError):
            client.mset({"{a}small": "v", "{a}large": "v" * 40_000_000})
        assert client.dbsize() == 0


def test_an_mget_whose_reply_is_too_long_to_hold_is_read_key_by_key(tmp_path):
    keys = keys_with("a", 600)
    with Server(dir=tmp_path, cold_size="64mb") as server, connect(server.port, None) as client:
        assert client.mset({key: key * 1500 for key in keys})
        assert client.mget(keys) == [key.encode() * 1500 for key in keys]
        assert "errorstat_OOM" not in client.info("errorstats")
