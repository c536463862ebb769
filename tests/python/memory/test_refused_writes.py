"""Tests that a write with several keys changes nothing if it is refused, and cannot exceed `maxmemory` without bound."""

import contextlib
import itertools
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from support.cluster import until
from support.contents import Link, differences, parts, read_command
from support.nodes import PASSWORD, Cluster
from support.origins import HttpOrigin, cache
from support.server import Server

MB = 1 << 20
# The limit is so small that it counts only keys and values.
MAXMEMORY = 12 * MB
# No write of this fits beside the ballast.
LONG = "v" * 40_000
BALLAST = "b" * 17_000
GEO = "GEOADD $a 13 38 LONG 14 38 m; ZADD $z 1 old"
LISTS = "RPUSH $a LONG m LONG; RPUSH $z old"
SETS = "SADD $a LONG m; SADD $c m n; SADD $z old"
SORTED = "ZADD $a 1 LONG 2 m; ZADD $c 1 m 2 n; ZADD $z 1 old"
STREAMS = "XADD $a 1 f v; XADD $z 1 f v; XGROUP CREATE $a g 0; XGROUP CREATE $z g 0"
STRINGS = "SET $a old; SET $z old"

# The commands that prepare the keys, and the command itself. `$z` is its destination, or its last key. MANY stands for
# enough further keys or pairs to make it a bulk command.
EXAMPLES = [
    (STRINGS, "MSET $a new $c LONG $z LONG"),
    (STRINGS, "MSET $a new MANY $z LONG"),
    ("", "MSETNX $a new $c LONG $z LONG"),
    (STRINGS, "MSETEX 3 $a new $c LONG $z LONG KEEPTTL"),
    (STRINGS, "DEL $a $z"),
    (STRINGS, "DEL $a MANY $z"),
    (STRINGS, "UNLINK $a $z"),
    (STRINGS, "INVALIDATE KEYS $a $z"),
    ("SET $a LONG; SET $z old", "RENAME $a $z"),
    ("SET $a LONG", "RENAMENX $a $z"),
    ("SET $a LONG; SET $z old", "COPY $a $z REPLACE"),
    ("SET $z LONG", "MOVE $z 1"),
    ("SET $z old", "RESTORE $z 0 DUMPED REPLACE"),
    ("SET $a LONG; SET $z old", "BITOP OR $z $a $c"),
    ("PFADD $a x; PFADD $z y", "PFMERGE $z $a"),
    (LISTS, "SORT $a ALPHA STORE $z"),
    (LISTS, "LMOVE $a $z LEFT LEFT"),
    (LISTS, "BLMOVE $a $z LEFT LEFT 0"),
    (LISTS, "RPOPLPUSH $a $z"),
    (LISTS, "BRPOPLPUSH $a $z 0"),
    (LISTS, "LMPOP 2 $c $z LEFT"),
    (LISTS, "BLMPOP 0 2 $c $z LEFT"),
    (LISTS, "BLPOP $c $z 0"),
    (LISTS, "BRPOP $c $z 0"),
    (SETS, "SMOVE $a $z LONG"),
    (SETS, "SUNIONSTORE $z $a $c"),
    (SETS, "SINTERSTORE $z $a $a"),
    (SETS, "SDIFFSTORE $z $a $c"),
    (SORTED, "ZUNIONSTORE $z 2 $a $c"),
    (SORTED, "ZINTERSTORE $z 2 $a $a"),
    (SORTED, "ZDIFFSTORE $z 2 $a $c"),
    (SORTED, "ZRANGESTORE $z $a 0 -1"),
    (SORTED, "ZMPOP 2 $z $a MIN"),
    (SORTED, "BZMPOP 0 2 $z $a MIN"),
    (SORTED, "BZPOPMIN $z $a 0"),
    (SORTED, "BZPOPMAX $z $a 0"),
    (GEO, "GEORADIUS $a 13 38 500 km STORE $z"),
    (GEO, "GEORADIUSBYMEMBER $a m 500 km STORE $z"),
    (GEO, "GEOSEARCHSTORE $z $a FROMMEMBER m BYRADIUS 500 km"),
    (STREAMS, "XREADGROUP GROUP g reader NOACK STREAMS $a $z > >"),
]
MANY = 300
WAYS = ["alone", "offloaded", "transaction", "script"]


def is_error(reply):
    return isinstance(reply, Exception)


def must(link, *commands):
    replies = link.run(commands)
    assert not any(map(is_error, replies)), replies
    return replies


class Case:
    """An example with keys of its own. All begin with `k`, and the destination with `kz`."""

    def __init__(self, number, tag, dumped):
        before, self.line = EXAMPLES[number]
        self.keys = [f"k{letter}:{tag}{number}" for letter in "acz"]
        many = [f"km:{tag}{number}:{at}" for at in range(MANY)] if "MANY" in self.line else []
        words = {f"${key[1]}": [key] for key in self.keys} | {"LONG": [LONG], "DUMPED": [dumped]}
        words["MANY"] = [word for key in many for word in (key, "new")] if "MSET" in self.line else many
        expand = lambda line: [it for word in line.split() for it in words.get(word, [word])]
        self.before = [expand(line) for line in before.split(";") if line]
        self.words = expand(self.line)
        self.named_keys = [word for word in self.words if word in self.keys or word in many]
        # A sample of the many keys is compared.
        self.keys += many[:: MANY // 5]

    def run(self, link, way):
        """Returns the command's own reply."""
        if way == "transaction":
            reply = link.run([["MULTI"], self.words, ["EXEC"]])[-1]
            return reply if is_error(reply) else reply[0]
        if way == "script":
            keys = self.named_keys
            return link.call("EVAL", "return redis.call(unpack(ARGV))", len(keys), *keys, *self.words)
        return link.call(*self.words)


def databases_of(link):
    """The layout `spread` has only database 0. That comes last, so that it stays selected."""
    return [it for it in (1, 0) if not is_error(link.call("SELECT", it))]


def snapshot(link, cases, databases):
    """The contents of the keys of each case."""
    found = {}
    for database in databases:
        keys = [key for case in cases for key in case.keys if database == 0 or "MOVE $z" in case.line]
        kinds = must(link, ["SELECT", database], *(["TYPE", key] for key in keys))[1:]
        there = [(key, kind) for key, kind in zip(keys, kinds, strict=True) if kind != b"none"]
        replies = iter(
            must(link, *(it for key in there for it in (read_command(*key), ["PEXPIRETIME", key[0]])))
        )
        for key, kind in there:
            found[database, key] = parts(link, key, kind, next(replies)) | {"is": (kind, next(replies))}
    return [{name: it for name, it in found.items() if name[1] in case.keys} for case in cases]


class Ballast:
    """Keys that fill the memory, or the share of a class."""

    def __init__(self, link, prefix):
        self.link, self.prefix, self.keys, self.numbers = link, prefix, [], itertools.count()

    def add(self, count=1):
        """Returns whether all were accepted."""
        keys = [f"{self.prefix}{next(self.numbers)}" for _ in range(count)]
        replies = self.link.run([["SET", key, BALLAST] for key in keys])
        self.keys += [key for key, reply in zip(keys, replies, strict=True) if not is_error(reply)]
        return not any(map(is_error, replies))

    def remove(self, count):
        must(self.link, ["DEL", self.prefix, *self.keys[-count:]])
        del self.keys[-count:]

    def fill(self):
        count = 1
        while self.add(count):
            count = min(2 * count, 32)
            assert len(self.keys) * len(BALLAST) < 4 * MAXMEMORY, "it is never refused"

    def bring_to_the_limit(self):
        """Leaves so little room that commands are admitted, but their writes do not fit."""
        while self.keys and not self.add():
            self.remove(2)
        self.fill()

    def make_room(self):
        self.remove(300)
        until(lambda: not is_error(self.link.run([["MULTI"], ["SET", self.prefix, BALLAST], ["EXEC"]])[-1]))


@contextlib.contextmanager
def at_the_limit(_, ballast):
    yield ballast.bring_to_the_limit
    ballast.make_room()


@contextlib.contextmanager
def above_the_limit(link, ballast):
    ballast.bring_to_the_limit()
    script = "#!lua flags=allow-oom\nredis.call('setrange', KEYS[1], 6e6, 'x')"
    must(link, ["EVAL", script, 1, f"{ballast.prefix}excess"])
    yield lambda: None
    must(link, ["DEL", f"{ballast.prefix}excess"])
    ballast.make_room()


@contextlib.contextmanager
def with_a_full_class(link, _):
    ballast = Ballast(link, "kz:ballast")
    assert ballast.add(20)
    must(link, ["CLASS", "SET", "last", "kz", "evict", "no", "share", "1%"])
    until(lambda: not ballast.add())
    yield lambda: None
    must(link, ["CLASS", "DEL", "last"])
    ballast.remove(len(ballast.keys))


@contextlib.contextmanager
def with_a_class_of_counters(link, _):
    must(link, ["CLASS", "SET", "last", "kz", "regions", "sum"])
    yield lambda: None
    must(link, ["CLASS", "DEL", "last"])


def check_examples(link, roomy, reason, tags=("{a}", "")):
    """Each command changes nothing, or does what it does on a server with room. Returns the refused ones."""
    dumped = must(roomy, ["SET", "dumped", LONG], ["DUMP", "dumped"])[1]
    ballast, refused = Ballast(link, f"kb:{tags[-1]}"), set()
    databases = databases_of(link)
    for tag in tags:
        cases = [Case(number, tag, dumped) for number in range(len(EXAMPLES))]
        keys = [key for case in cases for key in case.keys + case.named_keys]
        clear = [command for it in databases for command in (["SELECT", it], ["DEL", *keys])]
        prepare = [command for case in cases for command in case.before]
        must(roomy, ["FLUSHALL"], *prepare)
        before = snapshot(roomy, cases, databases)
        must(roomy, *(case.words for case in cases))
        done = snapshot(roomy, cases, databases)
        for way in WAYS:
            must(link, ["CONFIG", "SET", "offload-elements", 1 if way == "offloaded" else 1024], *prepare)
            replies = []
            with reason(link, ballast) as before_each:
                for case in cases:
                    before_each()
                    replies.append(case.run(link, way))
                after = snapshot(link, cases, databases)
                must(link, *clear)
            for case, reply, found, old, new in zip(cases, replies, after, before, done, strict=True):
                expected = old if is_error(reply) else new
                assert not differences(found, expected), f"{case.line} ({way}, {tag!r}): {reply!r:.100}"
                refused |= {case.line.split()[0]} if is_error(reply) else set()
    return refused


@pytest.fixture(scope="module")
def roomy():
    with Server(lanes=1) as server:
        yield Link(server.port)


def test_every_write_with_several_keys_has_an_example(roomy):
    rows = [it for row in roomy.call("COMMAND") for it in (row, *row[9])]
    several = {
        name.decode().upper().replace("|", " ")
        for name, _, flags, first, last, *_ in rows
        if b"write" in flags and (last != first or b"movablekeys" in flags)
    }
    assert {"MSET", "SORT", "INVALIDATE KEYS"} <= several
    missing = {name for name in several if not any(line.startswith(f"{name} ") for _, line in EXAMPLES)}
    assert not missing, "give each of these commands a line in EXAMPLES"


@pytest.mark.parametrize("lanes", [1, 4])
@pytest.mark.parametrize(
    ("policy", "reason"),
    [
        ("noeviction", at_the_limit),
        ("noeviction", above_the_limit),
        pytest.param("volatile-lru", at_the_limit, marks=pytest.mark.long),
        pytest.param("adaptive", at_the_limit, marks=pytest.mark.long),
        pytest.param("adaptive", with_a_full_class, marks=pytest.mark.long),
        pytest.param("adaptive", with_a_class_of_counters, marks=pytest.mark.long),
    ],
)
def test_a_refused_command_has_changed_nothing(roomy, lanes, policy, reason):
    with Server(lanes=lanes, maxmemory=MAXMEMORY, maxmemory_policy=policy) as server:
        link = Link(server.port)
        if policy == "adaptive" and reason is at_the_limit:
            must(link, ["CLASS", "SET", "all", "k", "evict", "no"])
        assert {"MSETNX", "COPY", "RESTORE", "SUNIONSTORE"} <= check_examples(link, roomy, reason)


@pytest.mark.long
@pytest.mark.parametrize(("layout", "tags"), [("spread", ["{a}"]), ("single", ["{a}", ""])])
def test_the_same_holds_in_a_cluster(roomy, tmp_path, layout, tags):
    with Cluster(tmp_path, layout=layout, maxmemory=MAXMEMORY, maxmemory_policy="noeviction") as cluster:
        cluster.start_all()
        link = Link(cluster.ports[0])
        link.connection.password = PASSWORD
        assert {"MSETNX", "COPY"} <= check_examples(link, roomy, above_the_limit, tags)


@pytest.mark.long
@pytest.mark.parametrize("lanes", [1, 4])
def test_a_last_key_or_value_that_is_too_long_refuses_all_pairs(lanes):
    with Server(lanes=lanes, maxmemory=20 * MB) as server:
        link = Link(server.port)
        for count, last in itertools.product((8, MANY), (["k" * (16 * MB + 1), "v"], ["k", "v" * 21 * MB])):
            pairs = [word for number in range(count) for word in (number, "v")] + last
            for command in (["MSET"], ["MSETNX"], ["MSETEX", count + 1]):
                assert is_error(link.call(*command, *pairs)) and link.call("DBSIZE") == 0, command


def pairs_of_a_megabyte(prefix, count):
    return [word for number in range(count) for word in (f"{prefix}:{number}", "v" * (MB // count))]


# The first key of the third is overwritten in place, which needs no memory.
WRITES_OF_A_MEGABYTE = {
    "bulk": lambda at: [["MSET", *pairs_of_a_megabyte(f"k{at}", MANY)]],
    "bulk in one slot": lambda at: [["MSET", *pairs_of_a_megabyte(f"k{{a}}{at}", MANY)]],
    "one lane": lambda at: [["MSET", "k{a}", "v", *pairs_of_a_megabyte(f"k{{a}}{at}", 16)]],
    "several lanes": lambda at: [["MSET", *pairs_of_a_megabyte(f"k{at}", 16)]],
    "transaction": lambda at: [["MULTI"], ["SET", f"k{at}", "v" * MB], ["EXEC"]],
    "script": lambda at: [
        ["EVAL", "redis.call('set', KEYS[1], ARGV[1])", 2, f"k{{a}}{at}", "k{b}", "v" * MB]
    ],
}


@pytest.mark.parametrize("policy", ["noeviction", "adaptive"])
def test_admitted_writes_stop_at_the_limit_if_nothing_can_be_evicted(policy):
    with Server(lanes=4, maxmemory=MAXMEMORY, maxmemory_policy=policy) as server:
        link = Link(server.port)
        must(link, ["CLASS", "SET", "all", "k", "evict", "no"])
        for name, write in WRITES_OF_A_MEGABYTE.items():
            must(link, ["FLUSHALL", "SYNC"])
            until(lambda write=write: not any(map(is_error, link.run(write(0)))))
            replies = (link.run(write(at)) for at in range(1, 2 * MAXMEMORY // MB))
            assert any(is_error(reply) for each in replies for reply in each), name


@pytest.mark.parametrize("lanes", [1, 4])
def test_a_changed_limit_applies_from_the_next_write(lanes):
    with Server(lanes=lanes, maxmemory=MAXMEMORY, maxmemory_policy="noeviction") as server:
        link = Link(server.port)
        must(link, *(["SET", f"ballast{at}", BALLAST] for at in range(300)))
        for limit in [MB, MAXMEMORY, MB, 0] * 50:
            must(link, ["CONFIG", "SET", "maxmemory", limit])
            replies = link.run([["SET", key, "v"] for key in "abcd"])
            assert [is_error(it) for it in replies] == [limit == MB] * 4, limit


@pytest.mark.parametrize("destination", ["{a}", "{b}"], ids=["one lane", "two lanes"])
@pytest.mark.parametrize("is_transaction", [False, True])
def test_commands_that_wait_for_their_keys_do_not_exceed_the_limit_together(destination, is_transaction):
    with Server(lanes=4, maxmemory=MAXMEMORY, maxmemory_policy="noeviction") as server:
        link, *others = (Link(server.port) for _ in range(41))
        must(link, ["SET", "{a}source", "v" * 2 * MB])
        commands = {it: ["BITOP", "NOT", f"{destination}{at}", "{a}source"] for at, it in enumerate(others)}
        for other, command in commands.items():
            must(other, *([["MULTI"], command] if is_transaction else [["PING"]]))
        for other, command in commands.items():
            other.send([["EXEC"] if is_transaction else command])
        replies = [other.read() for other in others]
        accepted = sum(reply in (2 * MB, [2 * MB]) for reply in replies)
        assert link.call("EXISTS", *(command[2] for command in commands.values())) == accepted
        assert 0 < accepted * 2 * MB <= 2 * MAXMEMORY


def test_a_full_outbox_of_one_lane_refuses_all_keys_of_a_command(tmp_path):
    with (
        HttpOrigin() as origin,
        cache(tmp_path, {"api": {"url": origin.url}}, write="behind") as (server, _),
        origin.paused(),
    ):
        links = [Link(server.port) for _ in range(8)]
        # The slots of the tags a and b are in different lanes.
        must(links[0], ["CONFIG", "SET", "outbox-max", "256kb"], ["MSET", "api:{a}", "old", "api:{b}", "old"])
        Ballast(links[0], "api:{a}").fill()
        for link in links:
            assert "outbox-max" in str(link.call("DEL", "api:{b}", "api:{a}"))
            assert "outbox-max" in str(link.call("MSET", "api:{b}", "new", "api:{a}", "new"))
            assert link.call("MGET", "api:{a}", "api:{b}") == [b"old", b"old"]


@pytest.mark.long
@pytest.mark.parametrize("tag", ["{a}", ""])
def test_a_class_that_appears_during_a_bulk_command_does_not_stop_it_halfway(tag):
    keys, is_done = [f"k{tag}{number}" for number in range(2000)], threading.Event()

    def change_classes(link):
        while not is_done.is_set():
            must(link, ["CLASS", "SET", "counters", "k", "regions", "sum"])
            must(link, ["CLASS", "DEL", "counters"])

    with Server(lanes=4) as server, ThreadPoolExecutor() as pool:
        link, changes = Link(server.port), pool.submit(change_classes, Link(server.port))
        try:
            for _ in range(20):
                reply = link.call("MSET", *(word for key in keys for word in (key, "text")))
                assert link.call("DEL", *keys) == (0 if is_error(reply) else len(keys))
        finally:
            is_done.set()
        changes.result()
