"""Sends the same random requests to Ringlane and to a real memcached, and compares the replies.

The requests are pipelined, are written in random pieces, and use all three dialects on the same keys. `RINGLANE_SEED`
replays one seed, and `RINGLANE_SEEDS` sets how many the long test runs.

The comparison allows for these differences:

- CAS values are paired: both servers must change an item's value at the same requests. `md` with only `x` is a write, so
  it changes the stamp, whereas memcached keeps the CAS value.
- Remaining times are rounded, because the servers get a request at different times.
- `h`, `l` and the like are estimates, and `me` describes the server's own memory.
- `mg` with `N` creates no item, so its keys get only the requests of a client that uses leases. A plain deletion voids
  the lease but finds nothing, so its reply is not asked for.
- memcached sometimes changes a counter in place, depending on how its input arrives. It then pads the number with spaces,
  on which its protocol.txt tells clients not to rely, and keeps the item's marks. So counters are never stale or leased.
- `E`, `stats` and a delayed `flush_all` are not sent, and `noreply` is not combined with a malformed request.
- `delete` never has more than three words. 1.6.45 ignores the others, but `memccapable` requires an error.
"""

import base64
import collections
import contextlib
import itertools
import os
import random
import re
import struct
import time

import pytest

from support.memcached import (
    REFERENCE_MEMCACHED,
    Response,
    Wire,
    full_cas,
    packet,
    running_memcached,
    serving,
    short_cas,
)

CHOSEN_SEED = os.environ.get("RINGLANE_SEED")
SHORT_SEED = int(CHOSEN_SEED or 0)
LONG_SEEDS = [SHORT_SEED] if CHOSEN_SEED else range(1, 1 + int(os.environ.get("RINGLANE_SEEDS", 3)))

TEXTS = [b"k%d" % number for number in range(6)] + [b"{a}1", b"{a}2", "é\t".encode(), b"L" * 250]
COUNTERS = [b"n%d" % number for number in range(4)]
LEASED = [b"lease%d" % number for number in range(3)]
ENCODED = [b"\0 \r\n", b"\xff" * 100]
NUMBERS = [0, 1, 9, 10, 999, 2**32, 2**63 - 1, 2**63, 2**64 - 1]
FLAGS = [0, 0, 1, 2**16, 2**31, 2**32 - 1]
# All expiries are multiples of this many seconds, which is far longer than a test.
STEP = 100_000
TOO_LONG = b"K" * 251
TOO_LARGE = b"x" * (2**20 + 1)
NOOP, LAST_OPAQUE = 0x0A, 2**32 - 1
# memcached's `flush_all` can miss items that its background threads hold or have reordered.
STEADY = ["-o", "no_lru_maintainer,no_lru_crawler"]

# Both versions of memcached refuse these in the same words.
MALFORMED = [
    b"bogus\r\n",
    b"GET k0\r\n",
    b"delete %s\r\n" % TOO_LONG,
    b"incr n0 x\r\n",
    b"incr n0 -1\r\n",
    b"decr n0 18446744073709551616\r\n",
    b"touch k0 x\r\n",
    b"gat x k0\r\n",
    b"set k0 0 0 -1\r\n",
    b"set k0 0 0 x\r\n",
    b"set k0 0 0 1\r\nabc",
    b"mg k0 v v\r\n",
    b"mg k0 Y\r\n",
    b"mg k0 Tx\r\n",
    b"ms k0 1 MZ\r\na\r\n",
    b"ms k0 1\r\nabc",
    b"ma n0 MZ\r\n",
    b"ma n0 Dx\r\n",
]
MALFORMED_FOR_REFERENCE = [
    b"\r\n",
    b" \n",
    b"x\r\n",
    b"version\r\n",
    b"verbosity 0\r\n",
    b"verbosity\r\n",
    b"verbosity x\r\n",
    b"flush_all x\r\n",
    b"stats bogus\r\n",
    *(b"%s\r\n" % it for it in b"get gets gat set cas delete incr touch mg ms md ma me".split()),
    *(b"%s k0\r\n" % it for it in b"gat set incr touch ms".split()),
    b"delete absent 0\r\n",
    b"delete absent 1\r\n",
    b"incr absent 1 more\r\n",
    b"set k0 x 0 1\r\na\r\n",
    b"set k0 0 x 1\r\na\r\n",
    b"set k0 -1 0 1\r\na\r\n",
    b"cas k0 0 0 1\r\na\r\n",
    b"cas k0 0 0 1 x\r\na\r\n",
    b"set %s 0 0 1\r\na\r\n" % TOO_LONG,
    *(b"%s %s\r\n" % (it, TOO_LONG) for it in b"mg md ma me".split()),
    b"ms %s 1\r\na\r\n" % TOO_LONG,
    b"ms k0 x\r\n",
    b"ms k0 1 Fx\r\na\r\n",
    b"ms k0 1 Cx\r\na\r\n",
    b"md k0 Y\r\n",
    b"md k0 Cx\r\n",
    b"ma n0 Jx\r\n",
    b"mg !!!! b\r\n",
    b"mg k0 !\r\n",
    b"mg absent O%s\r\n" % (b"o" * 31),
    b"mg absent O%s\r\n" % (b"o" * 32),
    *(b"%s absent%s\r\n" % (it, b" v" * 30) for it in (b"mg", b"md", b"ma")),
]


def joined(*pairs):
    return [b"".join(requests) for requests in zip(*pairs, strict=True)]


class Requests:
    """Makes pairs of requests, for memcached and for Ringlane, which differ only in their CAS values.

    Without `is_reference`, it leaves out what memcached has changed since 1.6.18.
    """

    def __init__(self, seed, is_reference):
        self.random, self.is_reference = random.Random(seed), is_reference
        self.pick = self.random.choice
        self.began = int(time.time())
        # The pairs of CAS values that each key has had, and the key of each opaque value.
        self.cas_pairs, self.keys = collections.defaultdict(list), []

    def chance(self, probability):
        return self.random.random() < probability

    def opaque(self, key):
        self.keys.append(key)
        return len(self.keys) - 1

    def key(self):
        return self.pick(TEXTS + COUNTERS)

    def number(self):
        # 1.6.18 sometimes takes a number with the highest bit for a negative one.
        return self.pick(NUMBERS if self.is_reference else NUMBERS[:-3])

    def value(self, key):
        if key in COUNTERS:
            return self.pick([b"%d" % self.number()] * 5 + [b"007", b"-1", b"1x", b"%d" % 2**64])
        if self.chance(0.003):
            return TOO_LARGE
        size = self.pick([0, 1, 5, 20, 300] * 8 + [5000, 20_000])
        return (b"x" + self.pick([b"\r\nEND\r\nMN\r\n", b"\x80"]) + self.random.randbytes(size))[:size]

    def expiry(self, may_be_past=True):
        if may_be_past and self.chance(0.08):
            return self.pick([-1, 30 * 86400 + 1, self.began - STEP])
        return self.pick([0, 0, STEP, 3 * STEP, 25 * STEP, self.began + 5 * STEP, self.began + 99 * STEP])

    def cas(self, key):
        known = self.cas_pairs[key]
        return self.pick([*known[-1:] * 6, *known[-3:], (2**64 - 1,) * 2, (0, 0)])

    def line(self, *words, value=None, cas=(0, 0)):
        """`@` in a word after the key stands for the CAS value."""
        words = [it if isinstance(it, bytes) else str(it).encode() for it in words if it != ""]
        space, end = self.pick([b" "] * 9 + [b"  "]), self.pick([b"\r\n"] * 9 + [b"\n"])
        line, data = space.join(words) + end, b"" if value is None else value + b"\r\n"
        return [line.replace(b"@", b"%d" % it) + data for it in cas]

    def noreply(self):
        return self.pick(["", "", "", "noreply"])

    def text_read(self):
        verb = self.pick(["get", "gets", "gets", "gat", "gats"])
        keys = [self.key() for _ in range(self.pick([1, 1, 1, 2, 5, 40]))]
        return self.line(verb, self.expiry() if "a" in verb else "", *keys)

    def text_store(self):
        verb = self.pick(["set", "set", "add", "replace", "append", "prepend", "cas", "cas"])
        key = self.pick(TEXTS) if "pend" in verb else self.key()
        value, cas = self.value(key), "@" if verb == "cas" else ""
        words = [verb, key, self.pick(FLAGS), self.expiry(), len(value), cas, self.noreply()]
        return self.line(*words, value=value, cas=self.cas(key))

    def text_other(self):
        words = self.pick(
            [
                ["delete", self.key()],
                ["touch", self.key(), self.expiry()],
                ["incr", self.pick([*COUNTERS, TEXTS[0]]), self.number()],
                ["decr", self.pick(COUNTERS), self.number()],
            ]
        )
        return self.line(*(["flush_all"] if self.chance(0.02) else words), self.noreply())

    def malformed(self):
        return [self.pick(MALFORMED + MALFORMED_FOR_REFERENCE * self.is_reference)] * 2

    def meta(self, verb, key, optional, *required, value=None):
        """Sends about a third of the optional flags."""
        flags = [*required, *(it for it in [*optional, "k", "q", "Pproxy"] if self.chance(0.3))]
        # The padding of a counter is not compared, and only its opaque value tells which key a reply is about.
        if key in COUNTERS or self.chance(0.8):
            flags.append(f"O{self.opaque(key)}")
        if key in ENCODED:
            flags.append("b")
        if verb == "ma" and not self.is_reference and any(it.startswith("N") for it in flags):
            flags = [it for it in flags if it != "q"]
        self.random.shuffle(flags)
        name = base64.b64encode(key) if key in ENCODED else key
        size = "" if value is None else len(value)
        return self.line(verb, name, size, *flags, value=value, cas=self.cas(key))

    def meta_get(self):
        key = self.pick(TEXTS + COUNTERS + ENCODED)
        flags = [*"vcfthlu", f"T{self.expiry(False)}"] + ["C@"] * self.is_reference
        if key not in COUNTERS:
            flags += ["s", f"R{self.pick([2, 15]) * STEP}"]
        return self.meta("mg", key, flags)

    def meta_set(self):
        key = self.pick(TEXTS + COUNTERS + ENCODED)
        mode = self.pick("SSERAP" if key in TEXTS else "SSER")
        flags = ["c", "C@", f"F{self.pick(FLAGS)}", f"T{self.expiry()}"]
        if self.is_reference:
            flags += ["s", f"N{self.expiry()}"] + ["I"] * (key not in COUNTERS)
        return self.meta(
            "ms", key, flags, f"M{mode}" * (mode != "S" or self.chance(0.5)), value=self.value(key)
        )

    def meta_delete(self):
        key = self.pick(TEXTS + ENCODED)
        if self.chance(0.5):
            return self.meta("md", self.pick([key, self.key()]), ["C@"])
        flags = ["C@", f"T{self.expiry()}"]
        if not self.is_reference or key in ENCODED or self.chance(0.6):
            return self.meta("md", key, flags, "I")
        flags.append(f"F{self.pick(FLAGS)}")
        if self.chance(0.5):
            return self.meta("md", key, flags, "I", "x")
        return joined(self.meta("md", key, flags, "x"), self.line("mg", key, "v f t"), self.line("md", key))

    def meta_count(self):
        flags = [*"vct", "C@", f"M{self.pick('I+D-')}", f"D{self.number()}", f"J{self.number()}"]
        key, expiry = self.pick(COUNTERS), self.expiry(False)
        if self.chance(0.1):
            return self.meta("ma", TEXTS[0], flags)
        flags.append(f"N{self.expiry(False)}")
        if self.chance(0.7):
            return self.meta("ma", key, flags)
        # Against its protocol.txt, memcached forgets `T` whenever the new number needs a new item.
        return joined(self.meta("ma", key, flags, f"T{expiry}"), self.line("touch", key, expiry))

    def meta_lease(self):
        key = self.pick(LEASED)
        return self.pick(
            [
                *[lambda: self.meta("mg", key, "vsft", "c", "N3000")] * 2,
                lambda: self.meta("ms", key, ["c"], "C@", value=self.value(key)),
                lambda: self.meta("ms", key, ["c"], value=self.value(key)),
                lambda: self.meta("md", key, [], "C@"),
                lambda: self.line("delete", key, "noreply"),
            ]
        )()

    def meta_examine(self):
        return self.line("me", self.key())

    def text(self):
        makers = [self.text_read, self.text_store, self.text_other, self.meta_get, self.meta_set] * 3
        makers += [self.meta_delete, self.meta_count, self.meta_lease] * 2 + [self.malformed]
        return self.pick(makers + [self.meta_examine] * self.is_reference)()

    def binary(self):
        key, text, counter = self.key(), self.pick(TEXTS), self.pick([*COUNTERS, TEXTS[0]])
        expiry = max(self.expiry(), 0)
        touch, store = struct.pack(">I", expiry), struct.pack(">II", self.pick(FLAGS), expiry)
        creation = self.pick([self.expiry(False), 2**32 - 1]) if counter in COUNTERS else 2**32 - 1
        count = struct.pack(">QQI", self.number(), self.number(), creation)
        opcodes, key, extras, value = self.pick(
            [
                *[([0x00, 0x09, 0x0C, 0x0D], key, b"", b"")] * 3,
                ([0x1C, 0x1D, 0x1E, 0x23, 0x24], key, touch, b""),
                *[([0x01, 0x02, 0x03, 0x11, 0x12, 0x13], key, store, self.value(key))] * 3,
                ([0x0E, 0x0F, 0x19, 0x1A], text, b"", self.value(text)),
                ([0x04, 0x14], key, b"", b""),
                *[([0x05, 0x06, 0x15, 0x16], counter, count, b"")] * 2,
                ([NOOP, 0x7F] * 9 + [0x08, 0x18] + [0x0B] * self.is_reference, b"", b"", b""),
            ]
        )
        opcode, opaque = self.pick(opcodes), self.opaque(key)
        cas = self.cas(key) if self.chance(0.3) else (0, 0)
        return [packet(opcode, key, extras, value, it, opaque) for it in cas]


class Comparison:
    """Reads replies, and takes out of them what may differ. Each becomes its text, its key and its CAS value."""

    def __init__(self, requests):
        self.requests = requests
        self.ours_of, self.theirs_of = {}, {}

    def text_replies(self, wire):
        while (line := wire.line()) != b"MN\r\n":
            assert line.endswith(b"\r\n"), line
            words, key, cas, value = line[:-2].split(b" "), None, 0, b""
            if words[0] == b"VALUE":
                key, cas, size_at = words[1], int(words.pop()) if len(words) == 5 else 0, 3
            elif words[0] in (b"VA", b"HD", b"EN", b"NF", b"NS", b"EX", b"ME"):
                size_at = 1
                for at, word in enumerate(words[1:], 1):
                    match = re.fullmatch(rb"([Octhl]|cas=|exp=|la=|fetch=|cls=|size=)(\d+|yes|no)", word)
                    name, number = match.groups() if match else (None, None)
                    if name == b"O":
                        key = self.requests.keys[int(number)]
                    elif name in (b"c", b"cas="):
                        words[at], cas = name, int(number)
                        assert cas < 2**32, line
                    elif name in (b"t", b"exp="):
                        words[at] = b"%s%d" % (name, round(int(number) / STEP))
                    elif name:
                        words[at] = name
            if words[0] in (b"VALUE", b"VA"):
                value = wire.read(int(words[size_at]) + 2)
                if key in COUNTERS:
                    words[size_at], value = b"", value.replace(b" ", b"")
            yield (b" ".join(words), value), key, cas

    def binary_replies(self, wire):
        while (reply := wire.response()).opaque != LAST_OPAQUE:
            key = self.requests.keys[reply.opaque]
            value = reply.value.rstrip(b" ") if key in COUNTERS and reply.extras else reply.value
            yield Response(*reply[:3], 0, reply.extras, reply.key, value), key, reply.cas

    def compare(self, theirs, ours):
        (expected, key, their_cas), (reply, _, our_cas) = theirs, ours
        assert reply == expected
        assert bool(our_cas) == bool(their_cas), reply
        # Every dialect accepts both forms, so later requests use the one that came first.
        short = short_cas(full_cas(our_cas))
        if their_cas:
            assert self.ours_of.setdefault(their_cas, short) == short, f"the CAS value changed: {reply}"
        # A value that expires at once gets no stamp.
        if their_cas and key and our_cas != 1:
            if (key, short) not in self.theirs_of:
                self.requests.cas_pairs[key].append((their_cas, our_cas))
            assert self.theirs_of.setdefault((key, short), their_cas) == their_cas, f"it stayed: {reply}"


def send_in_pieces(wire, data, pieces):
    while data:
        size = pieces.choice([1, 2, 7, 24, 100, 1500, len(data)])
        wire.send(data[:size])
        data = data[size:]


def run(seed, rounds, memcached_port, ports, is_reference):
    print(f"RINGLANE_SEED={seed} replays this test")
    requests, pieces = Requests(seed, is_reference), random.Random(seed)
    comparison = Comparison(requests)
    dialects = [
        (requests.text, b"mn\r\n", comparison.text_replies),
        (requests.binary, packet(NOOP, opaque=LAST_OPAQUE), comparison.binary_replies),
    ]
    with contextlib.ExitStack() as stack:
        # Each dialect has one connection to memcached, and two to each node.
        theirs, *ours = (
            [stack.enter_context(Wire(it)) for _ in dialects] for it in [memcached_port, *ports * 2]
        )
        for wires in (theirs, ours[0]):
            assert wires[0].ask(b"flush_all\r\n") == b"OK\r\n"
        history = collections.deque(maxlen=1000)
        for _ in range(rounds):
            dialect = requests.pick([0, 0, 1])
            make, end, read = dialects[dialect]
            batch = [make() for _ in range(requests.pick([1, 1, 3, 10, 60]))]
            if dialect == 0 and not is_reference and requests.chance(0.01):
                # This goes alone, because memcached drops the replies that it has not yet sent. 1.6.45 also adds an
                # empty line to the error, against its protocol.txt.
                batch = [requests.line("get", requests.pick(["", "k0"]), TOO_LONG)]
            history.extend(pair[0][:120] for pair in batch)
            their_wire, our_wire = theirs[dialect], pieces.choice(ours)[dialect]
            their_wire.send(b"".join(pair[0] for pair in batch) + end)
            send_in_pieces(our_wire, b"".join(pair[1] for pair in batch) + end, pieces)
            try:
                for pair in itertools.zip_longest(
                    read(their_wire), read(our_wire), fillvalue=(None, None, 0)
                ):
                    history.append(f"memcached replied {pair[0]}"[:160])
                    comparison.compare(*pair)
            except BaseException:
                print(*history, sep="\n")
                raise


def test_replies_are_those_of_debians_memcached(tmp_path):
    with running_memcached(*STEADY) as port, serving("standalone", tmp_path, lanes=4) as ports:
        run(SHORT_SEED, 600, port, ports, is_reference=False)


@pytest.fixture(scope="module", params=["standalone", "single", "spread"])
def ports(request, tmp_path_factory):
    with serving(request.param, tmp_path_factory.mktemp("nodes"), lanes=4) as ports:
        yield ports


@pytest.mark.long
@pytest.mark.parametrize("seed", LONG_SEEDS)
def test_replies_are_those_of_the_reference(ports, seed):
    with running_memcached(*STEADY, program=REFERENCE_MEMCACHED) as port:
        run(seed, 3000, port, ports, is_reference=True)
