"""Tests moving from Ringlane to a real Redis or Valkey, or to another Ringlane: `import --follow` and a single copy."""

import contextlib
import random
import re
import signal
import subprocess
import tempfile
import threading

import pytest
import redis

from support.cluster import free_port, until
from support.nodes import PASSWORD, Cluster
from support.peers import DEBIAN_REDIS, PEERS, running_peer
from support.proxy import Proxy
from support.samples import fill
from support.server import BINARY, PATIENCE_SECONDS, Server

DEBIAN, REDIS, VALKEY = PEERS
RINGLANE = pytest.param(None, id="ringlane")
FAR = 4_000_000_000_000
IN_STEP = "in step with the source"


def url(port, password=None):
    return f"redis://{f':{password}@' if password else ''}127.0.0.1:{port}"


@contextlib.contextmanager
def running(program, directory, *arguments):
    """Yields the port of a peer, or of Ringlane if there is no program."""
    if program:
        with running_peer(program, directory, *arguments) as port:
            yield port
    else:
        with Server(*arguments) as server:
            yield server.port


def client_of(port, **options):
    """A client that returns the replies as they are."""
    client = redis.Redis(port=port, protocol=2, socket_timeout=PATIENCE_SECONDS, **options)
    client.response_callbacks.clear()
    return client


def call(port, *words, **options):
    with client_of(port, **options) as client:
        return client.execute_command(*words)


def run_import(origin, target, *arguments):
    command = [BINARY, "import", "--from", origin, "--to", target, *arguments]
    return subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_SECONDS)


class Following:
    """Runs `ringlane import --follow`. Use it in a `with`."""

    def __init__(self, origin, target, *arguments, options=("--follow",)):
        self.log = tempfile.NamedTemporaryFile("a")
        command = [BINARY, "import", *options, "--from", origin, "--to", target, *arguments]
        self.process = subprocess.Popen(command, stdout=self.log, stderr=self.log)
        self.seen = 0

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()
        print(self.printed())
        self.log.close()

    def printed(self):
        with open(self.log.name) as output:
            return output.read()

    def expect(self, text):
        """Waits for a text that comes after the one that was expected before."""
        until(lambda: self.process.poll() is not None or text in self.printed()[self.seen :])
        self.seen = self.printed().index(text, self.seen) + len(text)

    def ends(self, code, text):
        self.expect(text)
        assert self.process.wait(PATIENCE_SECONDS) == code

    def finish(self, number=signal.SIGINT):
        self.process.send_signal(number)
        self.ends(0, "safe to switch")
        assert "stopped following" in self.printed()


def pairs(flat):
    return dict(zip(flat[::2], flat[1::2], strict=True))


def stream_of(ask, key):
    """Everything but the layout in memory and the times of consumers, which the servers keep differently."""
    info = pairs(ask("XINFO", "STREAM", key, "FULL", "COUNT", 0))
    groups = {}
    for group in map(pairs, info[b"groups"]):
        consumers = {it[b"name"]: it[b"pending"] for it in map(pairs, group[b"consumers"])}
        position = group[b"last-delivered-id"], group[b"entries-read"]
        groups[group[b"name"]] = (position, group[b"pending"], consumers)
    names = (b"length", b"last-generated-id", b"max-deleted-entry-id", b"entries-added", b"entries")
    return [info[name] for name in names], groups


def hash_of(ask, key):
    fields = dict(sorted(pairs(ask("HGETALL", key)).items()))
    try:
        return fields, ask("HPEXPIRETIME", key, "FIELDS", len(fields), *fields)
    except redis.ResponseError:
        return fields, [-1] * len(fields)


READS = {
    b"string": lambda ask, key: ask("GET", key),
    b"list": lambda ask, key: ask("LRANGE", key, 0, -1),
    b"set": lambda ask, key: sorted(ask("SMEMBERS", key)),
    b"zset": lambda ask, key: [
        (member, float(score)) for member, score in pairs(ask("ZRANGE", key, 0, -1, "WITHSCORES")).items()
    ],
    b"hash": hash_of,
    b"stream": stream_of,
}


def state_of(port, databases=(0,), with_expiries=True, **options):
    """The keys of a server with their values and expiries, and its functions."""
    state = {}
    for database in databases:
        with client_of(port, db=database, **options) as client:
            ask = client.execute_command
            for key in ask("KEYS", "*"):
                expiry = ask("PEXPIRETIME", key)
                value = READS[ask("TYPE", key)](ask, key)
                state[database, key] = (value, expiry if with_expiries else expiry > 0)
    libraries = map(pairs, call(port, "FUNCTION", "LIST", "WITHCODE", **options))
    return state | {"functions": sorted(it[b"library_code"] for it in libraries)}


def library(name, number):
    return f"#!lua name={name}\nredis.register_function('{name}', function() return {number} end)"


def random_write(rng, databases, has_field_expiries):
    """One command. Keys share their slot in groups, and their names are reused for other types."""
    tag = rng.randrange(6)
    kind = rng.choice(["string", "list", "set", "zset", "hash", "stream", "any", "any"])
    names = ["string", "list", "set", "zset", "hash", "stream", "other"]
    key, other = (
        f"{{{tag}}}{name}" for name in (rng.choice(names) if kind == "any" else kind, rng.choice(names))
    )
    word = rng.choice(
        [rng.randrange(20), f"w{rng.randrange(20)}", rng.randbytes(rng.choice([0, 3, 70, 17000]))]
    )
    many = [f"m{number}" for number in range(rng.choice([1, 3, 200]))]
    far, consumer = FAR + rng.randrange(10**9), rng.choice(["ann", "ben"])
    writes = {
        "string": [
            ("SET", key, word),
            ("SET", key, word, "PXAT", far),
            ("SET", key, word, "TAGS", 1, f"tag{tag}"),
            ("APPEND", key, word),
            ("INCRBY", key, 7),
            ("SETRANGE", key, 5, word),
            ("SETBIT", key, 99, 1),
            ("GETEX", key, "PERSIST"),
            ("PFADD", f"{{{tag}}}registers", word, *many),
            ("SET", f"brief{tag}", word, "PX", rng.randint(1, 30)),
        ],
        "list": [("RPUSH", key, word, *many), ("LPOP", key, 2), ("LMOVE", key, other, "LEFT", "RIGHT")],
        "set": [("SADD", key, word, *many), ("SPOP", key), ("SUNIONSTORE", other, key)],
        "zset": [
            ("ZADD", key, rng.choice([rng.random(), "inf", "-inf", 3]), word),
            ("ZADD", key, *(it for member in many for it in (1, member))),
            ("ZPOPMIN", key),
            ("GEOADD", key, 13.4, 52.5, word),
        ],
        "hash": [("HSET", key, word, word), ("HSET", key, *many, *many), ("HDEL", key, word, "m0")],
        "stream": [
            ("XADD", key, "*", "field", word),
            ("XADD", key, "MAXLEN", 4, "*", word, 1, "second", 2),
            ("XGROUP", "CREATE", key, "group", 0, "MKSTREAM"),
            ("XGROUP", "CREATECONSUMER", key, "group", consumer),
            ("XGROUP", "DELCONSUMER", key, "group", consumer),
            ("XGROUP", "SETID", key, "group", 0),
            ("XREADGROUP", "GROUP", "group", consumer, "COUNT", 2, "STREAMS", key, ">"),
            ("XREADGROUP", "GROUP", "group", consumer, "STREAMS", key, 0),
            ("XAUTOCLAIM", key, "group", consumer, 0, 0, "COUNT", 1),
        ],
        "any": [
            ("DEL", key),
            ("PEXPIREAT", key, far),
            ("PERSIST", key),
            ("RENAME", key, other),
            ("COPY", key, other, "REPLACE"),
            ("MSET", f"a{tag}", word, f"b{tag}", word),
            ("EVAL", "return redis.call('SET', KEYS[1], ARGV[1])", 1, f"script{tag}", word),
            ("INVALIDATE", "KEYS", key),
            ("FUNCTION", "LOAD", "REPLACE", library(f"library{tag % 2}", far)),
            ("FUNCTION", "DELETE", f"library{tag}"),
        ],
    }
    if has_field_expiries:
        writes["hash"] += [
            ("HPEXPIREAT", key, far, "FIELDS", 2, word, "m1"),
            ("HPEXPIREAT", key, far, "FIELDS", 1, "m0"),
            ("HPERSIST", key, "FIELDS", 1, "m1"),
        ]
    if len(databases) > 1:
        writes["any"] += [("MOVE", key, rng.choice(databases)), ("RENAME", key, f"far{rng.randrange(9)}")]
    return rng.choice(writes[kind])


class Writer:
    """Sends seeded random writes. Those that do not fit the type of their key are refused."""

    def __init__(self, seed, databases=(0,), has_field_expiries=True, **options):
        print(f"seed {seed}")
        self.rng, self.options = random.Random(seed), options
        self.databases, self.has_field_expiries = databases, has_field_expiries

    def write(self, port, pipelines=12):
        for _ in range(pipelines):
            with client_of(port, db=self.rng.choice(self.databases), **self.options) as client:
                pipe = client.pipeline(transaction=len(self.databases) > 1 and self.rng.random() < 0.3)
                for _ in range(30):
                    pipe.execute_command(*random_write(self.rng, self.databases, self.has_field_expiries))
                pipe.execute(raise_on_error=False)

    def settle(self, port):
        """Waits until no key of the source is about to expire."""
        for database in self.databases:
            until(lambda at=database: not call(port, "KEYS", "brief*", db=at, **self.options))

    @contextlib.contextmanager
    def writing(self, port):
        """Writes in the background, also while the server fails."""
        stop = threading.Event()

        def write():
            while not stop.wait(0.02):
                with contextlib.suppress(redis.RedisError):
                    self.write(port, 1)

        thread = threading.Thread(target=write)
        thread.start()
        try:
            yield
        finally:
            stop.set()
            thread.join()


def becomes_equal(target, source, databases=(0,), **options):
    """Waits until the target has what the source has. The options are those of the source."""
    expected = state_of(source, databases, **options)

    def is_equal():
        # A key may disappear while it is read.
        with contextlib.suppress(KeyError, redis.ResponseError):
            return state_of(target, databases) == expected

    try:
        until(is_equal)
    except AssertionError:
        assert state_of(target, databases) == expected


@pytest.mark.parametrize("seed", [1, *(pytest.param(seed, marks=pytest.mark.long) for seed in (2, 3))])
@pytest.mark.parametrize("program", [*PEERS, RINGLANE])
def test_random_writes_of_every_type_arrive(tmp_path, program, seed):
    databases = (0, 1, 9)
    writer = Writer(seed, databases, has_field_expiries=program != DEBIAN_REDIS)
    with Server(lanes=3) as source, running(program, tmp_path) as target:
        call(target, "SET", "surplus", 1, db=5)
        call(target, "FUNCTION", "LOAD", library("surplus", 1))
        with redis.Redis(port=source.port, db=2) as client:
            fill(client, sizes=(3, 300))
        with Following(url(source.port), url(target), "--flush") as following:
            with writer.writing(source.port):
                following.expect(IN_STEP)
            for command in ["SWAPDB 1 2", "FLUSHDB", "INVALIDATE TAGS tag1 tag2", "SWAPDB 2 1"]:
                writer.write(source.port, 3)
                call(source.port, *command.split())
            writer.settle(source.port)
            becomes_equal(target, source.port, (*databases, 2, 5))
            # No comparison follows these writes, so each must be reported.
            writer.write(source.port, 30)
            call(source.port, "SET", "in a new database", 1, db=7)
            writer.settle(source.port)
            following.finish(signal.SIGTERM)
        assert state_of(target, range(16)) == state_of(source.port, range(16))


@pytest.mark.parametrize("program", [VALKEY])
def test_each_kind_of_change_is_reported_by_itself(tmp_path, program):
    changes = [
        "XADD stream 1-1 a b",
        "XADD stream 2-1 a b",
        "XGROUP CREATE stream group 0",
        "XGROUP CREATECONSUMER stream group ann",
        "XREADGROUP GROUP group ann STREAMS stream >",
        "XREADGROUP GROUP group ann STREAMS stream 0",
        "XREADGROUP GROUP group cat STREAMS stream >",
        "XCLAIM stream group ben 0 1-1",
        "XACK stream group 1-1",
        "XDEL stream 2-1",
        "XSETID stream 9-9",
        "XGROUP SETID stream group 0",
        "XGROUP DELCONSUMER stream group ann",
        "XGROUP DESTROY stream group",
        "HSET hash a 1 b 2",
        f"HPEXPIREAT hash {FAR} FIELDS 1 a",
        "HPERSIST hash FIELDS 1 a",
        f"PEXPIREAT hash {FAR}",
        "MOVE hash 1",
        "SET tagged 1 TAGS 1 tag",
        "INVALIDATE TAGS tag",
        "INVALIDATE MATCH str*",
        "FLUSHALL",
    ]
    with (
        Server() as source,
        running(program, tmp_path) as target,
        Following(url(source.port), url(target)) as following,
    ):
        following.expect(IN_STEP)
        for change in changes:
            print(change)
            call(source.port, *change.split())
            becomes_equal(target, source.port, (0, 1))
        following.finish()


@pytest.mark.parametrize("program", [REDIS])
def test_broken_links_and_a_restart_of_the_source_are_repaired(tmp_path, instance, program):
    writer = Writer(4, (0, 1))
    source = free_port()
    settings = {"port": source, "requirepass": ""}
    instance.start(**settings)
    with (
        running(program, tmp_path) as target,
        Proxy([("127.0.0.1", source)]) as before,
        Proxy([("127.0.0.1", target)]) as behind,
        Following(url(before.port), url(behind.port)) as following,
    ):
        writer.write(source)
        following.expect(IN_STEP)
        for proxy, side in [(before, "source"), (behind, "target")]:
            with proxy.broken():
                following.expect(f"the link to the {side} is down")
                writer.write(source)
                call(target, "FLUSHDB")
                call(target, "SET", "surplus", 1)
            following.expect(IN_STEP)
            writer.settle(source)
            becomes_equal(target, source, (0, 1))
        call(source, "SAVE")
        call(source, "SET", "unsaved", 1)
        until(lambda: call(target, "EXISTS", "unsaved"))
        instance.kill()
        instance.start(**settings)
        following.expect("the link to the source is down")
        following.expect(IN_STEP)
        following.finish()
        assert call(target, "EXISTS", "unsaved") == 0
        assert state_of(target, (0, 1)) == state_of(source, (0, 1))


@pytest.mark.long
@pytest.mark.parametrize("program", [DEBIAN])
def test_too_many_waiting_keys_become_a_full_comparison(tmp_path, program):
    with (
        Server() as source,
        running(program, tmp_path) as target,
        Proxy([("127.0.0.1", target)]) as proxy,
        Following(url(source.port), url(proxy.port)) as following,
        client_of(source.port) as client,
    ):
        client.execute_command("SET", "removed", 1)
        following.expect(IN_STEP)
        with proxy.stalled():
            client.execute_command("SET", "holds the copier up", 1)
            following.expect("the target has fallen behind: the lag is")
            client.execute_command("DEL", "removed")
            client.execute_command("MSET", *(it for number in range(5) for it in (number, bytes(2 << 20))))
            # The limit is 32 MiB of names.
            for number in range(40):
                name = b"%d" % number + bytes(1 << 20)
                client.pipeline(transaction=False).set(name, 1).delete(name).execute()
            following.expect("too many changed keys wait, so all keys will be compared")
        following.expect("comparing all keys, because too many changed keys were waiting")
        following.finish()
        assert state_of(target) == state_of(source.port)


@pytest.mark.parametrize("program", [REDIS, RINGLANE])
def test_renewed_sliding_expiries_arrive_and_the_import_renews_none(tmp_path, program):
    with Server() as source, running(program, tmp_path) as target:
        for key in ("read", "unread"):
            call(source.port, "SET", key, 1, "EX", 1600, "SLIDING", "TAGS", 1, "tag")
        with Following(url(source.port), url(target)) as following:
            following.expect(IN_STEP)
            call(source.port, "GET", "read")
            following.finish()
            assert ("lost tags, flags, a sliding expiry or a version" in following.printed()) == bool(program)
        for port in (source.port, target):
            assert call(port, "TTL", "unread") <= 1600 < call(port, "TTL", "read")
        if not program:
            meta = pairs(call(target, "META", "read"))
            assert (meta[b"sliding"], meta[b"tags"]) == (1_600_000, [b"tag"])


def test_origins_are_left_alone(tmp_path):
    """The origin is down, so writes stay in the outbox."""
    configuration = tmp_path / "ringlane.toml"
    configuration.write_text(
        f'[origin.api]\nurl = "http://127.0.0.1:{free_port()}/{{key}}"\n'
        '[class.user]\nprefix = "user:"\norigin = "api"\nwrite = "behind"\n'
    )
    with Server(configuration) as writing, Server() as other:
        call(writing.port, "SET", "user:1", "Ada")
        with Following(url(writing.port), url(other.port)) as following:
            following.expect(IN_STEP)
            call(writing.port, "SET", "user:2", "Bob")
            following.finish()
        assert run_import(url(writing.port), url(other.port)).stdout.startswith("2 keys copied")
        assert sorted(call(other.port, "KEYS", "*")) == [b"user:1", b"user:2"]
        undelivered = lambda: {key: call(writing.port, "DUMP", key) for key in outboxes}
        slots = [call(writing.port, "CLUSTER", "KEYSLOT", key) for key in ["user:1", "user:2"]]
        names = [key for slot in slots for key in call(writing.port, "CLUSTER", "GETKEYSINSLOT", slot, 9)]
        outboxes = [name for name in names if name.startswith(b"ringlane:outbox:")]
        before = undelivered()
        assert len(before) == 2
        # Removing a key from a target must not queue its deletion at the origin.
        call(other.port, "FLUSHALL")
        with Following(url(other.port), url(writing.port), "--flush") as following:
            following.expect(IN_STEP)
            following.finish()
        assert (call(writing.port, "KEYS", "user:*"), undelivered()) == ([], before)
        # The server would wait for these writes when it stops.
        call(writing.port, "FLUSHALL")


@pytest.mark.long
@pytest.mark.parametrize("program", [DEBIAN])
def test_large_values_take_little_memory_and_evicted_keys_are_removed(tmp_path, program):
    rng = random.Random(9)
    with Server(maxmemory="300mb") as source, running(program, tmp_path, "--save", "") as target:
        for number in range(200):
            call(source.port, "SET", number, rng.randbytes(1 << 20))
        with Following(url(source.port), url(target)) as following:
            following.expect(IN_STEP)
            with open(f"/proc/{following.process.pid}/status") as status:
                assert int(re.search(r"VmHWM:\s*(\d+)", status.read())[1]) < 100_000
            assert call(target, "DBSIZE") == 200
            call(source.port, "CONFIG", "SET", "maxmemory", "100mb")
            until(lambda: call(source.port, "DBSIZE") < 100)
            call(source.port, "CONFIG", "SET", "maxmemory", "1gb")
            until(lambda: sorted(call(target, "KEYS", "*")) == sorted(call(source.port, "KEYS", "*")))
            following.finish()


@pytest.mark.parametrize("program", PEERS)
def test_a_single_copy_reaches_each_peer(tmp_path, program):
    writer = Writer(5, (0, 3), has_field_expiries=program != DEBIAN_REDIS)
    with Server() as source, running(program, tmp_path) as target:
        writer.write(source.port, 30)
        writer.settle(source.port)
        call(source.port, "FUNCTION", "FLUSH")
        done = run_import(url(source.port), url(target))
        assert done.returncode == 0, done
        copied, expected = (state_of(port, (0, 3), with_expiries=False) for port in (target, source.port))
        assert copied == expected


@pytest.mark.parametrize("program", [DEBIAN])
def test_expiring_fields_stop_the_move_to_redis_7_0_unless_they_are_skipped(tmp_path, program):
    with Server() as source, running(program, tmp_path) as target:
        addresses = url(source.port), url(target)
        call(source.port, "HSET", "hash", "a", 1)
        call(source.port, "SET", "text", 1)
        with Following(*addresses, "--skip-unsupported") as following:
            following.expect(IN_STEP)
            assert call(target, "EXISTS", "hash") == 1
            call(source.port, "HPEXPIREAT", "hash", FAR, "FIELDS", 1, "a")
            following.finish()
            assert "1 copies were skipped because the target lacks their type" in following.printed()
        assert call(target, "KEYS", "*") == [b"text"]
        for arguments in [(), ("--follow", "--flush")]:
            done = run_import(*addresses, *arguments)
            assert done.returncode == 1, done
            assert re.search("is a hash with expiring fields.*add --skip-unsupported", done.stderr), done


@pytest.mark.parametrize("program", [REDIS])
def test_a_single_copy_skips_arrays_if_it_may(tmp_path, program):
    with running(program, tmp_path) as source, Server() as target:
        call(source, "ARSET", "array", 0, "a")
        call(source, "SET", "text", 1)
        done = run_import(url(source), url(target.port))
        assert done.returncode == 1 and re.search("array: .*add --skip-unsupported", done.stderr), done
        done = run_import(url(source), url(target.port), "--skip-unsupported")
        assert done.returncode == 0, done
        assert done.stdout.startswith("1 keys copied, 1 were skipped because the target lacks their type")


def test_unsuitable_addresses_are_refused():
    with Server() as source, Server() as target:

        def refusal(origin=source.port, to=target.port):
            done = run_import(url(origin), url(to), "--follow")
            assert done.returncode == 1, done
            return done.stderr

        assert "is a lane port" in refusal(origin=source.lane_ports[0])
        assert "is a lane port" in refusal(to=target.lane_ports[1])
        assert "are the same server" in refusal(to=source.port)
        call(target.port, "FUNCTION", "LOAD", library("own", 1))
        assert "already has functions" in refusal()
        call(target.port, "SET", "own", 1, db=2)
        assert "already has keys" in refusal()
        call(source.port, "CONFIG", "SET", "import-mode", "yes")
        assert "is still following another server" in refusal()
        call(source.port, "CONFIG", "SET", "import-mode", "no")
        call(source.port, "REPLICAOF", "127.0.0.1", free_port())
        assert "is still following another server" in refusal()
        assert call(target.port, "GET", "own", db=2) == b"1"


@pytest.mark.parametrize("program", [VALKEY])
def test_an_incomplete_target_is_never_called_safe(tmp_path, program):
    with Server() as source, running(program, tmp_path, "--maxmemory", "4mb") as target:
        addresses = url(source.port), url(target), "--flush"
        for number in range(100):
            call(source.port, "SET", number, bytes(100_000))
        with Following(*addresses, "--batch", "1") as following:
            following.ends(1, "raise the target's maxmemory")
        call(target, "CONFIG", "SET", "maxmemory", 0, "maxmemory-policy", "allkeys-lru")
        with Following(*addresses) as following:
            following.expect(IN_STEP)
            call(target, "CONFIG", "SET", "maxmemory", "4mb")
            following.expect("the target has evicted")
            following.process.send_signal(signal.SIGINT)
            following.ends(1, "but the target has evicted")
        call(target, "REPLICAOF", "127.0.0.1", free_port())
        with Following(*addresses) as following:
            following.expect("READONLY")
            following.process.send_signal(signal.SIGINT)
            following.ends(1, "interrupted before the copy")
            assert IN_STEP not in following.printed()


@pytest.mark.long
@pytest.mark.parametrize("side", ["source", "target"])
def test_a_silent_server_is_named_and_makes_the_end_fail(side):
    with Server() as source, Server() as target:
        ports = {"source": source.port, "target": target.port}
        with Proxy([("127.0.0.1", ports[side])]) as proxy:
            addresses = [url(port) for port in (ports | {side: proxy.port}).values()]
            silence = f"127.0.0.1:{proxy.port} has not responded for 5 seconds"
            with proxy.stalled(), Following(*addresses, options=()) as copy:
                copy.expect(silence)
            with Following(*addresses) as following:
                following.expect(IN_STEP)
                with proxy.stalled():
                    call(source.port, "SET", "late", 1)
                    following.process.send_signal(signal.SIGINT)
                    following.expect(silence)
                    following.ends(1, "but the target may lack the writes of the last")


@pytest.mark.long
@pytest.mark.parametrize("layout", ["spread", "single"])
@pytest.mark.parametrize("program", [VALKEY])
def test_a_cluster_is_followed_through_the_failure_of_each_node(tmp_path, program, layout):
    databases = (0,) if layout == "spread" else (0, 4)
    writer = Writer(6, databases, password=PASSWORD)
    with (
        Cluster(tmp_path, layout=layout) as cluster,
        running(program, tmp_path) as target,
    ):
        cluster.start_all()
        first, second, _ = cluster.ports
        done = run_import(url(first, PASSWORD), url(second, PASSWORD), "--follow")
        assert "are the same server or cluster" in done.stderr, done
        for database in databases:
            call(first, "SET", "only", 1, db=database, password=PASSWORD)
        for port in cluster.ports:
            done = run_import(url(port, PASSWORD), url(target))
            assert done.stdout.startswith(f"{len(databases)} keys copied"), done
        with Following(url(first, PASSWORD), url(target), "--flush") as following:
            following.expect(IN_STEP)
            for failed in cluster.ports:
                other = second if failed == first else first
                with writer.writing(other):
                    cluster.kill(failed)
                    until(lambda at=other: accepts(at))
                writer.settle(other)
                becomes_equal(target, other, databases, password=PASSWORD)
                with writer.writing(other):
                    cluster.start(failed)
                    cluster.wait_until_replicated(failed)
            writer.write(second)
            writer.settle(second)
            following.finish()
        assert state_of(target, databases) == state_of(first, databases, password=PASSWORD)


def accepts(port):
    with contextlib.suppress(redis.RedisError):
        return call(port, "DBSIZE", password=PASSWORD) >= 0


@pytest.mark.long
@pytest.mark.parametrize("layout", ["spread", "single"])
def test_a_cluster_is_filled_although_the_named_node_fails(tmp_path, layout):
    writer = Writer(7)
    with Server() as source, Cluster(tmp_path, layout=layout) as cluster:
        cluster.start_all()
        named, other, _ = cluster.ports
        with Following(url(source.port), url(named, PASSWORD)) as following:
            with writer.writing(source.port):
                following.expect(IN_STEP)
                cluster.kill(named)
                following.expect("the link to the target is down")
                following.expect(IN_STEP)
            writer.settle(source.port)
            following.finish()
        assert state_of(other, password=PASSWORD) == state_of(source.port)


@pytest.mark.long
@pytest.mark.parametrize("program", PEERS)
def test_a_redis_cluster_is_filled_while_a_slot_moves(tmp_path, program):
    writer = Writer(8, has_field_expiries=program != DEBIAN_REDIS)
    with contextlib.ExitStack() as stack:
        source, nodes = stack.enter_context(Server()).port, []
        for first in (0, 8192):
            options = ("--cluster-enabled", "yes", "--cluster-config-file", f"{first}.conf")
            nodes.append(stack.enter_context(running(program, tmp_path, *options)))
            call(nodes[-1], "CLUSTER", "ADDSLOTSRANGE", first, first + 8191)
        low, high = nodes
        call(low, "CLUSTER", "MEET", "127.0.0.1", high)
        until(lambda: all(b"cluster_state:ok" in call(node, "CLUSTER", "INFO") for node in nodes))
        call(high, "SET", "{a}surplus", 1)
        writer.write(source)
        following = stack.enter_context(Following(url(source), url(low), "--flush"))
        following.expect(IN_STEP)
        slot, owner = call(low, "CLUSTER", "KEYSLOT", "b"), call(high, "CLUSTER", "MYID")
        call(high, "CLUSTER", "SETSLOT", slot, "IMPORTING", call(low, "CLUSTER", "MYID"))
        for node in (high, low):
            call(node, "CLUSTER", "SETSLOT", slot, "NODE", owner)
        call(source, "SET", "{b}moved", 1)
        writer.write(source)
        writer.settle(source)
        following.finish()
        expected, states = state_of(source), [state_of(node) for node in nodes]
        assert states[0] | states[1] == expected
        assert states[0]["functions"] == expected["functions"]
        call(source, "SET", "elsewhere", 1, db=1)
        done = run_import(url(source), url(low), "--follow", "--flush")
        assert done.returncode == 1 and "the target refused database 1" in done.stderr, done
