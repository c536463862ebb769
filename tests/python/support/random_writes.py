"""Sends seeded random writes of every command and option to a real Redis or Valkey.

Each line of `FORMS` describes a command. Words in lower case are the names of `Words` methods, and others are literal.
`[a | b]` is optional, `(a | b)` is a choice, `{a}` repeats a few times, `{{a}}` repeats often enough for a large
encoding, and `<a>` repeats after its count. A peer refuses the forms that it does not have.
"""

import random
import re
import time

from support.cluster import until
from support.contents import DATABASES, Link, pairs

CONDITION = "[NX | XX | GT | LT | XX GT | LT XX | GT GT]"
EXPIRY = "EX seconds | PX milliseconds | EXAT at_seconds | PXAT at_milliseconds"
COMPARISON = "IFEQ value | IFNE value | IFDEQ digest | IFDNE digest"
END = "(LEFT | RIGHT)"
REFERENCES = "[KEEPREF | DELREF | ACKED]"
TRIM = "(MAXLEN [=] length | MINID [=] old_id | (MAXLEN ~ length | MINID ~ old_id) [LIMIT length])"
RADIUS = "distance (M | KM | FT | MI)"
NEAREST = "[COUNT count [ANY]] [ASC | DESC]"
NEARBY = f"{RADIUS} {NEAREST} (STORE geo | STOREDIST sorted | WITHCOORD WITHDIST WITHHASH)"
COMBINED = "sorted (1 scored [WEIGHTS score] | 3 scored scored scored [WEIGHTS score score score])"
RESTORED = (
    "(0 payload | milliseconds payload | at_milliseconds payload ABSTTL) [REPLACE] [IDLETIME 9 | FREQ 9]"
)
BITS = "GET width bit | [OVERFLOW (WRAP | SAT | FAIL)] (SET | INCRBY) width bit integer"

FORMS = f"""
APPEND string value
BITFIELD string {{({BITS})}}
BITOP (AND | OR | XOR | DIFF | DIFF1 | ANDOR | ONE) string {{string}}
BITOP NOT string string
DECR counter
DECRBY counter integer
DELEX string [{COMPARISON}]
DELIFEQ string value
GETDEL string
GETEX string [{EXPIRY} | PERSIST]
GETSET string value
INCR counter
INCRBY counter integer
INCRBYFLOAT counter score
INCREX counter [BYFLOAT score | BYINT integer] [SATURATE] [LBOUND -9] [UBOUND 99] [({EXPIRY}) [ENX] | PERSIST]
MSET {{string value}}
MSETEX <string value> [NX | XX | XX XX] [{EXPIRY} | KEEPTTL] [NX]
MSETNX {{string value}}
PSETEX string milliseconds value
SET (string value | counter integer | weight number) [NX | XX | {COMPARISON}] [GET] [{EXPIRY} | KEEPTTL]
SET string value [GET GET | NX NX | XX XX | KEEPTTL KEEPTTL | EX seconds EX seconds | IFEQ value IFEQ value]
SETBIT string offset (0 | 1)
SETEX string seconds value
SETNX string value
SETRANGE string offset value

COPY same_keys [DB database] [REPLACE]
DEL {{key}}
EXPIRE key seconds {CONDITION}
EXPIREAT key at_seconds {CONDITION}
MIGRATE sink (key 0 60000 [COPY] REPLACE | empty 0 60000 REPLACE KEYS {{key}})
MOVE key database
PERSIST key
PEXPIRE key milliseconds {CONDITION}
PEXPIREAT key at_milliseconds {CONDITION}
RENAME same_keys
RENAMENX same_keys
RESTORE dumped {RESTORED}
RESTORE-ASKING dumped {RESTORED}
SELECT database
SORT (list | set | sorted) [BY unsorted] [LIMIT index index] [ASC | DESC] ALPHA STORE list
SORT numbers [BY pattern] [LIMIT index index] [{{GET (# | pattern)}}] [ASC | DESC] STORE list
UNLINK {{key}}

HDEL hash {{member}}
HEXPIRE hash seconds {CONDITION} FIELDS <member>
HEXPIREAT hash at_seconds {CONDITION} FIELDS <member>
HGETDEL hash (FIELDS | FIELDS | FIELDS | OTHER) <member>
HGETEX hash ([{EXPIRY} | PERSIST [PERSIST]] FIELDS <member> | FIELDS <member> ({EXPIRY}))
HINCRBY hash member integer
HINCRBYFLOAT hash member score
HMSET hash {{member value}}
HPERSIST hash (FIELDS | FIELDS | FIELDS | OTHER) <member>
HPEXPIRE hash milliseconds ({CONDITION} FIELDS <member> | FIELDS <member> {CONDITION})
HPEXPIREAT hash at_milliseconds {CONDITION} FIELDS <member>
HSET hash ({{member value}} | {{member integer}} | {{{{element integer}}}})
HSETEX hash [NX | XX] [FNX | FXX | FXX FXX] [{EXPIRY} | KEEPTTL [KEEPTTL]] FIELDS <member value>
HSETEX hash FIELDS <member integer> [FNX | FXX] ({EXPIRY} | KEEPTTL)
HSETNX hash member value

BLMOVE list list {END} {END} 0
BLMPOP 0 <list> {END} [COUNT count]
BLPOP {{list}} 0
BRPOP {{list}} 0
BRPOPLPUSH list list 0
LINSERT list (BEFORE | AFTER) member value
LMOVE list list {END} {END}
LMPOP <list> {END} [COUNT count]
LPOP list [count]
LPUSH (list {{member}} | numbers {{number}})
LPUSHX list {{value}}
LREM list index member
LSET list index value
LTRIM (list | numbers) index index
RPOP list [count]
RPOPLPUSH list list
RPUSH list ({{value}} | {{{{element}}}})
RPUSHX list {{member}}

SADD set ({{member}} | {{integer}} | {{{{element}}}})
SDIFFSTORE set {{set}}
SINTERSTORE set {{set}}
SMOVE set set member
SPOP set [length]
SREM set {{member}}
SUNIONSTORE set {{set}}

BZMPOP 0 <sorted> (MIN | MAX) [COUNT count]
BZPOPMAX {{sorted}} 0
BZPOPMIN {{sorted}} 0
ZADD sorted [NX | XX] [GT | LT] [CH] ({{score member}} | INCR score member)
ZADD (sorted {{{{number element}}}} | words {{0 member}} | words {{{{0 element}}}})
ZDIFFSTORE sorted <scored>
ZINCRBY sorted score member
ZINTERSTORE {COMBINED} [AGGREGATE (SUM | MIN | MAX | COUNT)]
ZMPOP <sorted> (MIN | MAX) [COUNT count]
ZPOPMAX sorted [count]
ZPOPMIN sorted [count]
ZRANGESTORE sorted sorted (index index [REV] | bound bound BYSCORE [REV] [LIMIT length index])
ZRANGESTORE words words word_bound word_bound BYLEX [REV] [LIMIT length index]
ZREM sorted {{member}}
ZREMRANGEBYLEX words word_bound word_bound
ZREMRANGEBYRANK sorted index index
ZREMRANGEBYSCORE sorted bound bound
ZUNIONSTORE {COMBINED} [AGGREGATE (SUM | MIN | MAX | COUNT)]

GEOADD geo [NX | XX] [CH] ({{place member}} | {{place member}} {{place member}})
GEORADIUS geo place {NEARBY}
GEORADIUSBYMEMBER geo member {NEARBY}
GEOSEARCHSTORE sorted geo (FROMMEMBER member | FROMLONLAT place) (BYRADIUS | BYBOX distance) {RADIUS} {NEAREST} [STOREDIST]
GEOSEARCHSTORE sorted geo BYPOLYGON 3 place place place {NEAREST} [STOREDIST]

PFADD sketch [{{element}} | {{{{element}}}}]
PFCOUNT {{sketch}}
PFMERGE sketch [{{sketch}}]

XACK stream group {{old_id}}
XACKDEL stream group {REFERENCES} IDS <old_id>
XADD stream [NOMKSTREAM] {REFERENCES} [{TRIM}] new_id {{member value}}
XADD stream (IDMPAUTO member | IDMP member member) [{TRIM}] * member value
XADD stream [LIMIT 0] new_id 1 value
XAUTOCLAIM stream group consumer (0 | 4000) (- | old_id) [COUNT count] [JUSTID]
XCFGSET stream [IDMP-DURATION 1000] [IDMP-MAXSIZE count]
XCLAIM stream group consumer 0 {{old_id}} [IDLE 5000 | TIME 1000] [RETRYCOUNT length] [FORCE] [JUSTID] [LASTID old_id]
XDEL stream {{old_id}}
XDELEX stream {REFERENCES} IDS <old_id>
XGROUP CREATE stream group (0 | $ | old_id) [MKSTREAM] [ENTRIESREAD (0 | -1)]
XGROUP CREATECONSUMER stream group consumer
XGROUP DELCONSUMER stream group consumer
XGROUP DESTROY stream group
XGROUP SETID stream group (0 | $ | - | + | old_id) [ENTRIESREAD (0 | -1)]
XIDMPRECORD stream member member old_id
XNACK stream group (SILENT | FAIL | FATAL) IDS <old_id> [RETRYCOUNT length] [FORCE]
XREADGROUP GROUP group consumer [COUNT length] [BLOCK 0] [CLAIM (0 | 4000)] [NOACK] STREAMS (stream (newer | 0) | stream stream newer newer)
XREADGROUP GROUP group consumer STREAMS stream newer
XSETID stream (old_id | new_id) [ENTRIESADDED added] [MAXDELETEDID old_id]
XTRIM stream ({TRIM} {REFERENCES} | LIMIT length {REFERENCES} MAXLEN ~ length)

EVAL script 2 string list value
FCALL function 1 counter
FUNCTION DELETE library
FUNCTION LOAD [REPLACE] code
FUNCTION RESTORE libraries [FLUSH | APPEND | REPLACE]
PUBLISH member value
SCRIPT (LOAD script | FLUSH)
SPUBLISH member value
"""
# These would leave little to compare if they were as frequent as the others.
RARE_FORMS = """
FLUSHALL [ASYNC | SYNC]
FLUSHDB [ASYNC | SYNC]
FUNCTION FLUSH [ASYNC | SYNC]
SWAPDB database database
"""
BLOCKING = {
    "BLMOVE",
    "BLMPOP",
    "BLPOP",
    "BRPOP",
    "BRPOPLPUSH",
    "BZMPOP",
    "BZPOPMAX",
    "BZPOPMIN",
    "XREADGROUP",
}
CLOSING = {"[": "]", "(": ")", "{": "}", "{{": "}}", "<": ">"}
TYPES = "string counter hash list numbers set sorted words geo sketch stream".split()
# A brief expiry passes before the next comparison, and any other outlasts the test.
BRIEF_MS = 10
FAR_MS = 4_000_000_000_000
WRITES_PER_ROUND = 400


def parse(tokens, closing=None):
    """Returns alternatives, each of which is a list of words and of (bracket, alternatives)."""
    alternatives = [[]]
    while (token := next(tokens, None)) != closing:
        if token == "|":
            alternatives.append([])
        else:
            alternatives[-1].append((token, parse(tokens, CLOSING[token])) if token in CLOSING else token)
    return alternatives


def tokens_of(line):
    return re.findall(r"\{\{|\}\}|[][(){}<>|]|[^][(){}<>|\s]+", line)


def lines_of(forms):
    return [line for line in forms.splitlines() if line]


def uncovered(link):
    """Returns the peer's write commands, and their options, that no form has."""

    def options(arguments):
        for argument in map(pairs, arguments):
            yield argument.get(b"token", b"").decode()
            yield from options(argument.get(b"arguments", []))

    missing, documents = set(), pairs(link.call("COMMAND", "DOCS"))
    for command in link.call("COMMAND"):
        document = pairs(documents[command[0]])
        described = {command[0]: documents[command[0]]} | pairs(document.get(b"subcommands", []))
        for name, _, flags, *_ in [command, *command[9]]:
            if b"write" in flags:
                words = name.decode().upper().replace("|", " ")
                lines = [line for line in lines_of(FORMS + RARE_FORMS) if line.startswith(f"{words} ")]
                wanted = set(options(pairs(described[name]).get(b"arguments", []))) - {""}
                absent = wanted - set(tokens_of(" ".join(lines)))
                missing |= {f"{words} {option}" for option in absent} if lines else {words}
    return missing


class Words:
    """Makes the arguments of commands. A method returns one word or a list of words."""

    def __init__(self, rng, sink_port):
        self.rng, self.sink_port = rng, sink_port
        self.pick = lambda *choices: rng.choice(choices)
        self.last_ms = 0
        self.payloads, self.dumped_key, self.function_dump = {"string:0": b""}, "string:0", b""

    def of(self, word):
        if word in TYPES:
            # Some commands meet a key of another type, or the key with an empty name.
            return (
                self.pick(self.key(), self.key(), "")
                if self.rng.random() < 0.01
                else f"{word}:{self.rng.randrange(3)}"
            )
        return getattr(self, word)() if word.islower() else word

    def key(self):
        return self.same_keys()[0]

    def same_keys(self):
        kind = self.rng.choice(TYPES)
        return [f"{kind}:{self.rng.randrange(3)}" for _ in range(2)]

    def scored(self):
        return self.of(self.pick("sorted", "sorted", "set"))

    def database(self):
        return self.pick(0, 0, *DATABASES)

    def weight(self):
        return f"weight:{self.rng.randrange(5)}"

    def pattern(self):
        return self.pick("weight:*", "hash:*->a", "nosort")

    def unsorted(self):
        return "nosort"

    def member(self):
        return self.pick("a", "b", "c", "d", "1", "-7", "", b"\0\xff\r\n", "long" * 20)

    def element(self):
        return self.pick("", "e") + str(self.rng.randrange(3000))

    def value(self):
        return self.pick(self.member, self.member, self.integer, lambda: "v" * self.pick(44, 300, 9000))()

    def empty(self):
        return ""

    def digest(self):
        return "0123456789abcdef"

    def integer(self):
        edges = (2**63 - 1, -(2**63), 2**31, -(2**31) - 1, 2**53 + 1)
        return self.rng.choice(edges) if self.rng.random() < 0.1 else self.rng.randint(-300, 300)

    def number(self):
        edges = ("0x10", "1e2", " 7", "", "inf", "-0", "+2", ".5")
        return self.rng.choice(edges) if self.rng.random() < 0.01 else self.rng.randrange(5)

    def score(self):
        edges = (
            "inf -inf +Infinity -0 1e308 5e-324 1e-400 1e400 0x10 -0X1.8p1 0x.1P-3 0x1p-1074 1e23 .5 5. 1E+2"
        )
        return self.pick(self.rng.choice(edges.split()), self.integer(), self.rng.uniform(-9, 9), 1)

    def bound(self):
        return self.pick("", "(") + str(self.pick(self.score(), self.score(), "-inf", "+inf", "", " 2", " "))

    def word_bound(self):
        return self.pick("-", "+", "[b", "(b", "[", "(e2", "[2")

    def count(self):
        return self.pick(1, 2, 3, 200)

    def length(self):
        return self.pick(0, 1, 2, 5, 20, 150, 1000)

    def index(self):
        return self.pick(0, 0, 1, 2, 50, -1, -1, -2, -50, 2**63 - 1, -(2**63) + 1)

    def offset(self):
        return self.pick(0, 1, 7, 100, 20000)

    def bit(self):
        return self.pick("", "#") + str(self.pick(0, 1, 7, 100))

    def width(self):
        return self.pick("i1", "u1", "i8", "u8", "u13", "i32", "u63", "i64")

    def seconds(self):
        return self.pick(10_000, 20_000, 30_000, 2**37, 0, -1)

    def milliseconds(self):
        return self.pick(1, BRIEF_MS, 10_000_000, 20_000_000, 2**47, 0)

    def at_seconds(self):
        return self.at_milliseconds() // 1000

    def at_milliseconds(self):
        return self.pick(FAR_MS, FAR_MS + 1, FAR_MS + 5000, 2**46 - 1, 2**46, 2**48, 2**62, 1000, 0)

    def place(self):
        return [self.pick(self.rng.uniform(13, 14), 13.5, "0xd"), self.rng.uniform(52, 53)]

    def distance(self):
        return self.pick(0, 30, 60.5, 50000, "0x40")

    def group(self):
        return self.pick("g", "g", "g", "h")

    def consumer(self):
        return self.pick("ann", "bob", "cy")

    def newer(self):
        return ">"

    def new_id(self):
        """The ids lie in the future, so that those which the peer chooses are near them."""
        self.last_ms += self.rng.random() < 0.2
        return f"{FAR_MS + self.last_ms}-{self.pick('*', '*', '*', 1)}" if self.rng.random() < 0.9 else "*"

    def old_id(self):
        return f"{FAR_MS + self.last_ms - self.rng.randrange(3)}{self.pick('', '-0', '-1', '-2')}"

    def added(self):
        """It only rises. Redis 8 and Valkey disagree about a group that has read more entries than were added."""
        return 1000 * self.last_ms

    def sink(self):
        return ["127.0.0.1", self.sink_port]

    def dumped(self):
        self.dumped_key = self.rng.choice(sorted(self.payloads))
        return f"{self.dumped_key[:-1]}{self.rng.randrange(3)}"

    def payload(self):
        return self.payloads[self.dumped_key]

    def script(self):
        return self.pick(
            "redis.call('SET', KEYS[1], ARGV[1], 'PX', 10000000) return redis.call('RPUSH', KEYS[2], 0.1)",
            f"redis.call('SELECT', {self.database()}) redis.call('APPEND', KEYS[1], ARGV[1])",
            "redis.call('LPUSH', KEYS[2], ARGV[1]) redis.call('PUBLISH', 'news', 1) error('half done')",
        )

    def library(self):
        return self.pick("first", "second")

    def function(self):
        return f"{self.library()}_add"

    def code(self):
        name, step = self.library(), self.rng.randrange(9)
        body = f"function(keys) return redis.call('INCRBY', keys[1], {step}) end"
        named = f"{{function_name='{name}_add', callback={body}, flags={{'allow-oom'}}, description='Adds.'}}"
        arguments = self.pick(f"('{name}_add', {body})", named)
        return f"#!{self.pick('lua', 'LUA')} name={name}\n{self.pick('redis', 'server')}.register_function{arguments}"

    def libraries(self):
        return self.function_dump


class Writer:
    """Writes to a primary in rounds. MIGRATE sends its keys to the server at `sink_port`."""

    def __init__(self, seed, port, sink_port):
        self.rng = random.Random(seed)
        self.words = Words(self.rng, sink_port)
        self.link, self.waiters = Link(port), [Link(port) for _ in range(3)]
        known = {name.decode().upper() for name in self.link.call("COMMAND", "LIST")}
        self.forms, self.rare_forms = (
            [parse(iter(tokens_of(line))) for line in lines_of(forms) if line.split()[0] in known]
            for forms in (FORMS, RARE_FORMS)
        )
        # The commands of the last round.
        self.sent = []

    def expand(self, alternatives):
        words = []
        for part in self.rng.choice(alternatives):
            if isinstance(part, str):
                word = self.words.of(part)
                words += word if isinstance(word, list) else [word]
                continue
            bracket, inner = part
            few, often = self.rng.randint(1, 3), self.rng.choice([5, 140, 600])
            times = {"(": 1, "[": self.rng.random() < 0.4, "{": few, "<": few, "{{": often}[bracket]
            words += [times] if bracket == "<" else []
            for _ in range(times):
                words += self.expand(inner)
        return words

    def command(self):
        return self.expand(self.rng.choice(self.rare_forms if self.rng.random() < 0.002 else self.forms))

    def stream_with_readers(self):
        """Returns commands that give the other stream commands entries and pending entries to work on."""
        key, group = self.words.of("stream"), self.words.group()
        count = self.rng.choice([3, 3, 3, 120])
        entries = [["XADD", key, self.words.new_id(), "field", number] for number in range(count)]
        reading = ["XREADGROUP", "GROUP", group, self.words.consumer(), "STREAMS", key, ">"]
        return [["XGROUP", "CREATE", key, group, 0, "MKSTREAM"], *entries, reading]

    def write_round(self):
        """Returns when the primary has run the writes, and their brief expiries have passed."""
        commands, blocking = [], []
        for _ in range(WRITES_PER_ROUND):
            command, chance = self.command(), self.rng.random()
            if command[0] in BLOCKING and len(blocking) < len(self.waiters):
                blocking.append(command)
            elif command[0] in BLOCKING or chance < 0.05:
                # Nothing blocks in a transaction.
                commands += [["MULTI"], command, self.command(), ["EXEC"]]
            else:
                commands += [command, *(self.stream_with_readers() if chance > 0.97 else [])]
        waiting = [(waiter, waiter.call("CLIENT", "ID")) for waiter in self.waiters[: len(blocking)]]
        for waiter, command in zip(self.waiters, blocking, strict=False):
            waiter.send([command])
        self.link.run(commands)
        for waiter, number in waiting:
            until(lambda it=waiter, id=number: self.link.call("CLIENT", "UNBLOCK", id) or it.has_reply())
            waiter.read()
        self.sent = blocking + commands
        time.sleep((BRIEF_MS + 2) / 1000)
        keys = [self.words.key() for _ in range(5)]
        dumps = self.link.run([["DUMP", key] for key in keys])
        self.words.payloads |= {key: dump for key, dump in zip(keys, dumps, strict=True) if dump}
        self.words.function_dump = self.link.call("FUNCTION", "DUMP")
