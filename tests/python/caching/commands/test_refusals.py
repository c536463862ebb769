"""Tests that the caching commands refuse bad input, and the places where they cannot run."""

import pytest
import redis

from support.deployment import HOUR


def test_commands_that_wait_are_refused_in_transactions_and_scripts(call):
    lines = [
        "LEASE.GET k 1",
        "LEASE.SET k 1 v",
        "LEASE.END k 1",
        "LOCK k 1",
        "LOCK.RENEW k 1 1",
        "UNLOCK k 1",
    ]
    for line in [*lines, "CLASS SET c c:", "INVALIDATE TAGS t", "INVALIDATE CLASS c", "INVALIDATE MATCH *"]:
        call.send("MULTI", line, "EXEC")
        _, queued, executed = (call.reply_or_error() for _ in range(3))
        assert "not allowed" in str(queued), line
        assert isinstance(executed, redis.exceptions.ExecAbortError)
        with pytest.raises(redis.ResponseError, match="not allowed"):
            call("EVAL", "return redis.call(unpack(ARGV))", 1, "k", *line.split())


TAGS = [f"t{number}" for number in range(1025)]
BAD_STAMPS = ["", "x", "-1", "1.5", "9" * 30]
BAD_TAGS = ["", "a b", "a,b", "x" * 257, "class:c"]
# What the error must say, and the command. An empty text stands for any error.
BAD_INPUT = [
    *(
        ("invalid version", line, it)
        for line in ["SET k x IFVERSION", "DELEX k IFVERSION"]
        for it in BAD_STAMPS
    ),
    *(("invalid token", line, it) for line in ["UNLOCK k", "LEASE.END k"] for it in BAD_STAMPS),
    *(("invalid token", line, it, 1) for line in ["LOCK.RENEW k", "LEASE.SET k"] for it in BAD_STAMPS),
    *(
        ("invalid tag", line, it)
        for line in ["SET k x TAGS 2 u", "TAG.ADD k u", "INVALIDATE TAGS t"]
        for it in BAD_TAGS
    ),
    ("too many tags", "SET k x TAGS 1025", *TAGS),
    ("too many tags", "TAG.ADD k", *TAGS[1:]),
    ("too many tags", "SET k x KEEPTTL TAGS 1024", *TAGS[1:]),
    ("too many tags", "INVALIDATE TAGS t", *TAGS[1:]),
    ("SLIDING", "SET k x SLIDING"),
    *(
        ("", f"SET k x {it}")
        for it in ["TAGS", "TAGS 2 a", "TAGS -1", "IFVERSION", "GET VERSIONED", "GET IFVERSION 0"]
    ),
    *(
        ("", f"{name} new {it}")
        for name in ["LEASE.GET", "LOCK"]
        for it in ["0", "-1", "x", "1 WAIT", "1 WAIT -1", "1 SOON 1", f"1 WAIT {HOUR + 1}"]
    ),
    ("", "LEASE.GET new", HOUR + 1),
    ("", "LEASE.END new 1 ABSENT x"),
    ("", "META k EVERYTHING"),
    ("", "INVALIDATE EVERYTHING k"),
    ("wrong number", "INVALIDATE TAGS"),
    ("WRONGTYPE", "LEASE.GET list 1000"),
    ("no such class", "INVALIDATE CLASS nothing"),
    ("no such class", "CLASS STATS nothing"),
    ("no such origin", "CLASS SET c c: origin nothing"),
    ("invalid class name", "CLASS SET a/b d:"),
    ("cannot change", "CLASS SET c d:"),
    ("already has the prefix", "CLASS SET d c:"),
    ("256 bytes", "CLASS SET d", "p" * 257),
    ("colour", "CLASS SET c c: colour red"),
    *(
        (it.split()[0], f"CLASS SET c c: {it}")
        for it in [
            "ttl",
            "ttl soon",
            "ttl-max -1",
            "jitter 101",
            "share x",
            "evict 2",
            "lease 2h",
            "tags {x}",
            "consistency most",
            "write behind",
            "stale 1s sliding yes",
        ]
    ),
]


def test_bad_input_is_named_and_changes_nothing(call):
    call.pipeline("CLASS SET c c: ttl 1h", "SET k v VERSIONED TAGS 1 t", "RPUSH list x")
    state = lambda: call.pipeline("META k VALUE", "CLASS LIST", "DBSIZE")
    before, wrong = state(), []
    for text, *words in BAD_INPUT:
        call.connection.send_command(*words)
        reply = call.reply_or_error()
        if not isinstance(reply, redis.ResponseError) or text not in str(reply):
            wrong.append((words[:3], str(reply)))
    assert wrong == []
    assert state() == before
    assert call("SET k v TAGS 1024", "x" * 256, *TAGS[2:]) == "OK"
