"""Tests that the copies of a hot key on other lanes never show an old value."""

from support.cluster import until
from support.deployment import HOUR

# Each change of the value 1, and what a read must return after it.
CHANGES = [
    ("SET @ 2", "2"),
    ("INCR @", "2"),
    ("APPEND @ 2", "12"),
    ("SETRANGE @ 0 2", "2"),
    ("SETBIT @ 6 1", "3"),
    ("MSET @ 2 a 2 b 2", "2"),
    ("SET @:new 2; RENAME @:new @", "2"),
    ("SET @:new 2; COPY @:new @ REPLACE", "2"),
    ("RENAME @ @:new", None),
    ("DEL @ a b", None),
    ("GETDEL @", None),
    ("PEXPIREAT @ 1", None),
    ("MULTI; INCR @; INCR @; EXEC", "3"),
    ("EVAL redis.call('INCR',KEYS[1]) 1 @", "2"),
    ("INVALIDATE TAGS @", None),
    ("TAG.ADD @ late; INVALIDATE TAGS late", None),
    ("INVALIDATE CLASS hot", None),
    ("INVALIDATE KEYS @", None),
    ("INVALIDATE MATCH @", None),
    ("FLUSHALL", None),
]
NOT_IN_SPREAD = [
    ("MOVE @ 1", None),
    ("SWAPDB 0 2; SELECT 2; FLUSHDB; SELECT 0", None),
    ("MULTI; SET a 1; SET b 1; INCR @; EXEC", "2"),
    ("EVAL redis.call('MSET','a',1,'b',1,ARGV[1],2) 0 @", "2"),
]


def read_often(reader, keys):
    for key in keys:
        assert set(reader.pipeline(*[f"GET {key}"] * 320)) == {"1"}


def heat(deployment, reader, prefix):
    """Sets a key on each lane to 1, and reads them until copies answer. Returns the keys."""

    def is_copied():
        read_often(reader, keys)
        before = deployment.info("hot_copy_hits")
        reader.each("GET @", keys * 4)
        return len(keys) == 1 or deployment.info("hot_copy_hits") > before

    keys = deployment.key_of_each_lane(prefix)
    reader.each("SET @ 1 TAGS 1 @", keys)
    until(is_copied)
    return keys


def test_no_change_leaves_an_old_copy(deployment, call):
    call("CLASS SET hot hot:")
    reader = deployment.connect()
    changes = CHANGES + (NOT_IN_SPREAD if deployment.kind != "spread" else [])
    for number, (change, expected) in enumerate(changes):
        for key in heat(deployment, reader, f"hot:{number}"):
            call.pipeline(*change.replace("@", key).split("; "))
            assert reader("GET", key) == expected, change


def test_a_pipeline_reads_its_own_writes(deployment, call):
    reader = deployment.connect()
    for number, change in enumerate(
        ["SET @ 2", "MSET @ 2 a 2 b 2", "MULTI; INCR @; EXEC", "WITH async INCR @"]
    ):
        for key in heat(deployment, reader, f"own:{number}"):
            replies = reader.pipeline(*f"GET @; {change}; GET @; DEL @; GET @".replace("@", key).split("; "))
            assert (replies[0], replies[-3:]) == ("1", ["2", 1, None]), change


def test_a_copy_does_not_outlive_its_key(deployment, call):
    reader = deployment.connect()
    keys = heat(deployment, reader, "brief:")
    call.each("PEXPIRE @ 100", keys)
    until(lambda: reader.each("GET @", keys * 320) and call("EXISTS", *keys) == 0)
    assert not any(reader.each("GET @", keys))


def test_some_reads_use_no_copies(deployment, call):
    def hits(reader, keys):
        before = deployment.info("hot_copy_hits")
        read_often(reader, keys * 3)
        return deployment.info("hot_copy_hits") - before

    reader = deployment.connect()
    keys = heat(deployment, reader, "tracked:")
    reader("CLIENT TRACKING on")
    assert hits(reader, keys) == 0
    reader("CLIENT TRACKING off")

    keys = deployment.key_of_each_lane("sliding:")
    call.each(f"SET @ 1 PX {HOUR} SLIDING", keys)
    if deployment.kind == "spread":
        assert hits(reader, keys) == 0
    else:
        # Unlike a copy, a shared lookup reaches the key, and renews its expiry.
        until(lambda: max(call.each("PTTL @", keys)) < HOUR - 50)
        ends = call.each("PEXPIRETIME @", keys)
        hits(reader, keys)
        assert min(call.each("PEXPIRETIME @", keys)) > min(ends) + 40

    reader("CONFIG SET hot-copies no")
    try:
        call.each("SET @ 1", keys)
        until(lambda: hits(reader, keys) == 0)
    finally:
        reader("CONFIG SET hot-copies yes")
