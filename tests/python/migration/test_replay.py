"""Tests that an importer accepts what a replica of its source accepts, and ends up with the same data.

A real primary with default settings gets random writes. `RINGLANE_SEED` replays one seed, and `RINGLANE_SEEDS` sets how
many the long test runs.
"""

import contextlib
import os
import shutil
import subprocess
import tempfile

import pytest
import redis

from support.cluster import free_port, until
from support.contents import CONSUMER, Link, contents, differences
from support.peers import DEBIAN_REDIS, PEERS, peer_parameter, running_peer
from support.random_writes import Writer, uncovered
from support.server import BINARY, PATIENCE_SECONDS, Server

REDIS = [peer_parameter("redis", "redis-server")]
VALKEY = [peer_parameter("valkey", "valkey-server")]
CHOSEN_SEED = os.environ.get("RINGLANE_SEED")
SHORT_SEED = int(CHOSEN_SEED or 0)
LONG_SEEDS = [SHORT_SEED] if CHOSEN_SEED else range(1, 1 + int(os.environ.get("RINGLANE_SEEDS", 2)))
NOT_RANDOM = {
    # Ringlane lacks arrays and vector sets.
    *"ARDEL ARDELRANGE ARINSERT ARMSET ARRING ARSEEK ARSET VADD VREM VSETATTR".split(),
    # These have tests of their own below.
    *["CLUSTER FLUSHSLOT", "TRIMSLOTS", "PFDEBUG"],
    # These do not change what a replica receives.
    *["MIGRATE AUTH", "MIGRATE AUTH2"],
}


def import_command(origin, server, *arguments):
    return [BINARY, "import", "--from", str(origin), "--to", f"redis://127.0.0.1:{server.port}", *arguments]


def begin_log(link, has_preamble="yes"):
    assert link.call("CONFIG", "SET", "aof-use-rdb-preamble", has_preamble, "appendonly", "yes") == b"OK"
    idle = (b"aof_rewrite_in_progress:0", b"aof_rewrite_scheduled:0")
    until(lambda: all(map(link.call("INFO", "persistence").__contains__, idle)))


def end_log(link):
    assert link.call("CONFIG", "SET", "appendonly", "no") == b"OK"


@contextlib.contextmanager
def loaded(path, load):
    """Yields what `load` starts in a directory that has only a copy of this file or log directory."""
    with tempfile.TemporaryDirectory() as directory:
        (shutil.copytree if path.is_dir() else shutil.copy)(path, f"{directory}/{path.name}")
        with load(directory, "--appendonly", "yes" if path.is_dir() else "no") as started:
            yield started


def started_on(path):
    return loaded(path, lambda directory, *options: Server(*options, dir=directory))


class Move:
    """A primary that has had some writes, and its followers: a real replica, REPLICAOF and `import --follow`."""

    def __init__(self, stack, program, seed, directory):
        self.program, self.seed, self.directory, self.rounds = program, seed, directory, 0

        def peer(name, *arguments):
            (directory / name).mkdir()
            return stack.enter_context(running_peer(program, directory / name, *arguments))

        port = peer("primary")
        self.primary, self.writer = Link(port), Writer(seed, port, sink_port=peer("sink"))
        for _ in range(3):
            self.writer.write_round()
        self.replica = Link(peer("replica", "--replicaof", "127.0.0.1", str(port)))
        replicating, imported = stack.enter_context(Server()), stack.enter_context(Server())
        self.followers = {"REPLICAOF": Link(replicating.port), "import --follow": Link(imported.port)}
        assert self.followers["REPLICAOF"].call("REPLICAOF", "127.0.0.1", port) == b"OK"
        output = stack.enter_context((directory / "output").open("w"))
        command = import_command(f"redis://127.0.0.1:{port}", imported, "--follow")
        self.importer = stack.enter_context(subprocess.Popen(command, stdout=output, stderr=output))
        stack.callback(self.importer.kill)
        self.logged = lambda: replicating.logged() + (directory / "output").read_text()
        # These writes arrive while the primary delays the sync.
        self.writer.write_round()

    def run(self, rounds):
        print(f"RINGLANE_SEED={self.seed} replays this test")
        # This mark may be a part of the snapshot, and so arrive before other keys.
        self.pass_mark()
        self.compare_followers()
        for has_preamble in ("yes", "no"):
            begin_log(self.primary, has_preamble)
            for _ in range(rounds // 2):
                self.writer.write_round()
                self.compare_followers()
            end_log(self.primary)
            self.compare_loads(self.directory / "primary/appendonlydir")
        assert self.primary.call("SAVE") == b"OK"
        self.compare_loads(self.directory / "primary/dump.rdb")

    def pass_mark(self):
        mark = b"%d" % self.rounds
        self.primary.run([["SELECT", 0], ["SET", "mark", mark]])

        def has_mark(link):
            assert self.importer.poll() is None and "refused" not in self.logged(), self.logged()
            return link.run([["SELECT", 0], ["GET", "mark"]])[1] == mark

        until(lambda: all(map(has_mark, [self.replica, *self.followers.values()])))

    def compare_followers(self):
        self.rounds += 1
        self.pass_mark()
        expected = contents(self.replica)
        for name, link in self.followers.items():
            self.compare(name, link, expected)

    def compare_loads(self, path):
        """A peer that loads the file is the reference, because a rewritten log does not hold everything."""
        with loaded(path, lambda *arguments: running_peer(self.program, *arguments)) as port:
            expected = contents(Link(port))
        with started_on(path) as server:
            self.compare(f"a start on {path.name}", Link(server.port), expected)
        with Server() as server:
            subprocess.run(import_command(path, server), check=True, timeout=PATIENCE_SECONDS)
            self.compare(f"import --from {path.name}", Link(server.port), expected)

    def compare(self, name, link, expected):
        found = contents(link)
        if self.program == DEBIAN_REDIS:
            # Unlike later versions, Redis 7.0 creates no consumer for an XCLAIM that claims nothing.
            for key in found.keys() & expected.keys():
                if key[0] != "library":
                    parts = found[key].items()
                    found[key] = {name: it for name, it in parts if it != CONSUMER or name in expected[key]}
        for (database, key), how in differences(found, expected).items():
            # Redis sometimes replays its own commands wrongly, such as HPERSIST for a field that is due by then.
            if found.get((database, key)) == contents(self.primary).get((database, key)):
                continue
            writes = [words for words in self.writer.sent if key.decode() in words]
            print("the last writes of the key:", *(f"{words!r:.300}" for words in writes[-30:]), sep="\n")
            pytest.fail(f"seed {self.seed}, round {self.rounds}, {name}: {key} in {database} has {how}")


@pytest.fixture(scope="module")
def short_moves(tmp_path_factory):
    """All peers start together, so that their sync delays overlap."""
    with contextlib.ExitStack() as stack:
        programs = filter(shutil.which, (peer.values[0] for peer in PEERS))
        yield {it: Move(stack, it, SHORT_SEED, tmp_path_factory.mktemp("move")) for it in programs}


@pytest.mark.parametrize("program", PEERS)
def test_random_writes_give_the_data_of_a_real_replica(short_moves, program):
    short_moves[program].run(rounds=4)


@pytest.mark.long
@pytest.mark.parametrize("seed", LONG_SEEDS)
@pytest.mark.parametrize("program", PEERS)
def test_many_random_writes_give_the_data_of_a_real_replica(tmp_path, program, seed):
    with contextlib.ExitStack() as stack:
        Move(stack, program, seed, tmp_path).run(rounds=100)


@pytest.mark.parametrize("program", PEERS)
def test_the_random_writes_have_every_command_and_option(tmp_path, program):
    with running_peer(program, tmp_path) as port:
        assert uncovered(Link(port)) - NOT_RANDOM == set()


STREAM = ["XADD s 1-1 f v", "XADD s 2-1 f v", "XGROUP CREATE s g 0", "XREADGROUP GROUP g c STREAMS s >"]
# Each case is what precedes a command, and the command. A source accepts it, but Ringlane refuses it from a client.
ONLY_FROM_IMPORTERS = [
    (STREAM, "XADD s MAXLEN = 1 LIMIT 1 3-1 f v"),
    (STREAM, "XTRIM s MINID = 3 LIMIT 1"),
    (STREAM, "XADD s IDMP producer first 3-1 f v"),
    (STREAM, "XCLAIM s g nobody XNACK FAIL IDS 1 1-1"),
    ([*STREAM, "XDEL s 2-1"], "XSETID s 1-1"),
    (STREAM, "XSETID s 2-1 MAXDELETEDID 3-1"),
    (["HSET h f v"], "HEXPIRE h 1000 XX GT FIELDS 1 f"),
    (["HSET h f v"], f"HPEXPIREAT h {2**46} FIELDS 1 f"),
    (["HSET h f v"], "HGETDEL h OTHER 1 f"),
    ([], "HSETEX h EX -1 PXAT 4000000000000 FIELDS 1 f v"),
    (["SET k a"], "SET k b IFEQ c IFEQ a"),
    ([], "ZADD z 0x10 m"),
    ([], "ZREMRANGEBYSCORE z (0x1 2"),
    ([], "ZUNIONSTORE z 1 y WEIGHTS 0x2"),
    ([], "GEOSEARCHSTORE z y FROMLONLAT 0xd 52 BYRADIUS 0x40 km"),
    (["RPUSH l 0x10"], "SORT l STORE m"),
    (["RPUSH l a"], f"LSET l {2**32} b"),
]


def test_clients_keep_the_stricter_rules():
    with Server(import_mode="yes") as server:
        client, importer = Link(server.port), Link(server.port)
        importer.call("CLIENT", "IMPORT-SOURCE", "ON")
        for before, line in ONLY_FROM_IMPORTERS:
            client.run([it.split() for it in ["FLUSHALL", *before]])
            assert isinstance(client.call(*line.split()), redis.ResponseError), line
            assert not isinstance(importer.call(*line.split()), redis.ResponseError), line


def test_a_duplicate_that_the_source_has_dropped_is_not_added():
    with Server(import_mode="yes") as server:
        importer = Link(server.port)
        importer.call("CLIENT", "IMPORT-SOURCE", "ON")
        importer.run([["XADD", "s", "IDMP", "producer", "first", id, "f", "v"] for id in ("1-1", "*")])
        assert importer.call("XLEN", "s") == 1


@pytest.mark.parametrize("program", REDIS)
@pytest.mark.parametrize(
    "writes",
    [["XDEL s 1-1", "XDELEX s DELREF IDS 2 1-1 2-1"], ["XACK s g 2-1", "XTRIM s MAXLEN 1 ACKED"]],
    ids=["DELREF of a deleted entry", "ACKED behind a pending entry"],
)
def test_the_references_of_groups_count_as_in_redis(tmp_path, program, writes):
    lines = [*STREAM, *writes, "XPENDING s g", "XRANGE s - +"]
    with Server() as server, running_peer(program, tmp_path) as port:
        ours, theirs = (Link(it).run([line.split() for line in lines]) for it in (server.port, port))
        assert ours == theirs


@pytest.mark.parametrize("program", REDIS)
def test_a_snapshot_loads_without_its_arrays_and_with_released_entries(tmp_path, program):
    arrays = ["ARSET array 0 short 1 3.5 longer-than-a-word", "ARSET array 100000 far", "ARINSERT ring a"]
    lines = [*STREAM, "XNACK s g FATAL IDS 1 1-1", *arrays, "EXPIRE array 1000", "VADD v VALUES 2 1 2 e"]
    with running_peer(program, tmp_path) as port:
        source = Link(port)
        replies = source.run([line.split() for line in [*lines, "MSET a 1 b 2 c 3", "SAVE"]])
        assert not any(isinstance(reply, redis.ResponseError) for reply in replies), replies
        payloads = {"array": source.call("DUMP", "array"), "module": source.call("DUMP", "v")}
        source.call("DEL", "array", "ring", "v")
        expected = contents(source)
    with started_on(tmp_path / "dump.rdb") as server:
        link = Link(server.port)
        for name, payload in payloads.items():
            assert str(link.call("RESTORE", "k", 0, payload)) == f"Bad data format: unsupported type {name}"
        assert differences(contents(link), expected) == {}
        link.call("SELECT", 0)
        assert link.call("XAUTOCLAIM", "s", "g", "d", 3_600_000, 0)[1] == [[b"1-1", [b"f", b"v"]]]
        # The count of a fatal release is the highest there is, and another delivery must not make it invalid.
        assert link.call("RESTORE", "copy", 0, link.call("DUMP", "s")) == b"OK"


@pytest.mark.parametrize("program", REDIS)
def test_redis_accepts_a_field_expiry_that_only_valkey_can_set(tmp_path, program):
    with Server(import_mode="yes") as server, running_peer(program, tmp_path) as port:
        importer = Link(server.port)
        importer.call("CLIENT", "IMPORT-SOURCE", "ON")
        assert importer.call("HSETEX", "h", "PXAT", 2**62, "FIELDS", 1, "f", "v") == 1
        assert Link(port).call("RESTORE", "h", 0, importer.call("DUMP", "h")) == b"OK"


@pytest.mark.parametrize("program", PEERS)
def test_a_log_may_change_the_encoding_of_a_hyperloglog(tmp_path, program):
    with running_peer(program, tmp_path, "--appendonly", "yes") as port:
        source = Link(port)
        assert source.run([["PFADD", "h", "a"], ["PFDEBUG", "TODENSE", "h"], ["PFADD", "h", "b"]]) == [1] * 3
        end_log(source)
    with started_on(tmp_path / "appendonlydir") as server:
        assert Link(server.port).call("PFCOUNT", "h") == 2


@pytest.mark.long
@pytest.mark.parametrize("program", [*REDIS, *VALKEY])
def test_the_log_of_a_cluster_node_may_empty_a_slot(tmp_path, program):
    options = ("--appendonly", "yes", "--cluster-enabled", "yes", "--cluster-port", str(free_port()))
    with running_peer(program, tmp_path, *options) as port:
        source = Link(port)
        source.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        until(lambda: source.call("SET", "kept", 1) == b"OK")
        slot = source.run([["SET", "gone", 1], ["CLUSTER", "KEYSLOT", "gone"]])[1]
        if program == "redis-server":
            # Redis trims only the slots that it no longer has.
            source.call("CLUSTER", "DELSLOTS", slot)
            source.call("CONFIG", "SET", "cluster-require-full-coverage", "no")
            until(lambda: source.call("TRIMSLOTS", "RANGES", 1, slot, slot) == b"OK")
        else:
            assert source.call("CLUSTER", "FLUSHSLOT", slot) == b"OK"
        end_log(source)
    with started_on(tmp_path / "appendonlydir") as server:
        assert Link(server.port).call("KEYS", "*") == [b"kept"]
