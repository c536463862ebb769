//! This is the table of what clients can accumulate. A step may be `all` only if it concerns all N, or if its work grows
//! in Valkey too.

use super::Layout::{Single, Spread, Standalone};
use super::Who::{Crowd, Me, Other};
use super::{CLOSE, Row, Step, TICK, all, at_once, check, check_within, one};

const CONNECTIONS: &[Step] = &[
    all(Crowd, "PING", "PONG"),
    one(Me, "PING", "PONG"),
    one(Me, "SET a 1; SET b 2; MGET a b", "*2 $1 1 $1 2"),
    one(Other, "CLIENT UNBLOCK $ME", ":0"),
    one(Me, TICK, ""),
    one(Me, CLOSE, ""),
    all(Crowd, CLOSE, ""),
];

#[test]
fn connections() {
    check(&[
        Row { name: "connections", layout: Standalone, steps: CONNECTIONS },
        Row { name: "connections in single", layout: Single, steps: CONNECTIONS },
        Row { name: "connections in spread", layout: Spread, steps: CONNECTIONS },
    ]);
}

const CHANNELS: &[Step] = &[
    all(Me, "SUBSCRIBE c%", ":$N"),
    one(Me, "SUBSCRIBE new", "new"),
    one(Other, "PUBLISH c1 hello", ":"),
    one(Me, "UNSUBSCRIBE c1", "hello"),
    one(Other, "PUBSUB NUMSUB c2; SUBSCRIBE c2", "subscribe"),
    one(Other, CLOSE, ""),
    one(Me, TICK, ""),
    all(Other, "PUBSUB CHANNELS", "*"),
    all(Me, "UNSUBSCRIBE", ":0"),
    all(Me, "SUBSCRIBE c%", ":$N"),
    all(Me, CLOSE, ""),
    one(Me, "PUBSUB NUMSUB c$N", ":0"),
];

const WAYS_TO_LEAVE: &[Step] = &[
    at_once(Me, "SUBSCRIBE [c%]", ":$N"),
    all(Me, "UNSUBSCRIBE c%; SUBSCRIBE d%", "d$N :$N"),
    all(Me, "RESET; PUBSUB CHANNELS", "+RESET *0"),
    at_once(Me, "SUBSCRIBE [c%]", ":$N"),
    all(Other, "CLIENT KILL ID $ME", ":1"),
    one(Other, "PUBSUB CHANNELS", "*0"),
];

const SHARD_CHANNELS: &[Step] = &[
    all(Me, "SSUBSCRIBE c%", ":$N"),
    one(Me, "SSUBSCRIBE new", "new"),
    one(Other, "SPUBLISH c1 hello", ":1"),
    one(Me, "SUNSUBSCRIBE c1", "hello"),
    one(Other, "SSUBSCRIBE c2", ":1"),
    one(Other, CLOSE, ""),
    all(Me, "SUNSUBSCRIBE", ":0"),
];

const PATTERNS: &[Step] = &[
    all(Me, "PSUBSCRIBE c%:*", ":$N"),
    one(Me, "PSUBSCRIBE new*", "new"),
    one(Other, "PUBLISH c1:x hello", ":1"),
    one(Me, "PUNSUBSCRIBE c1:*", "hello"),
    one(Other, "PUBSUB NUMPAT; PSUBSCRIBE c2:*", ":$N"),
    one(Other, CLOSE, ""),
    all(Me, "PUNSUBSCRIBE", ":0"),
    all(Me, "PSUBSCRIBE *:%", ":$N"),
    at_once(Other, "PUBLISH x:1 hello", ":1"),
    one(Me, "PUNSUBSCRIBE *:1", "hello"),
    all(Me, CLOSE, ""),
];

const SUBSCRIBERS: &[Step] = &[
    all(Crowd, "SUBSCRIBE all c%; PSUBSCRIBE all*; SSUBSCRIBE all", "ssubscribe"),
    one(Me, "SUBSCRIBE all; PSUBSCRIBE all*; SSUBSCRIBE all", "ssubscribe"),
    one(Other, "PUBLISH c1 hello", ":1"),
    all(Other, "PUBLISH all hello; SPUBLISH all hello", ":"),
    one(Me, "UNSUBSCRIBE all; PUNSUBSCRIBE all*", "hello"),
    one(Me, CLOSE, ""),
    one(Other, "PUBSUB NUMSUB all", ":$N"),
    all(Crowd, CLOSE, ""),
];

#[test]
fn subscriptions() {
    check(&[
        Row { name: "channels", layout: Standalone, steps: CHANNELS },
        Row { name: "channels in single", layout: Single, steps: CHANNELS },
        Row { name: "channels in spread", layout: Spread, steps: CHANNELS },
        Row { name: "ways to leave", layout: Standalone, steps: WAYS_TO_LEAVE },
        Row { name: "shard channels", layout: Standalone, steps: SHARD_CHANNELS },
        Row { name: "patterns", layout: Standalone, steps: PATTERNS },
        Row { name: "subscribers", layout: Standalone, steps: SUBSCRIBERS },
    ]);
}

const TRACKED_KEYS: &[Step] = &[
    one(Me, "HELLO 3; CLIENT TRACKING ON", "+OK"),
    all(Me, "GET k%", "_"),
    one(Other, "SET k1 v", "+OK"),
    one(Me, "GET new", "invalidate *1 $2 k1"),
    one(Other, "HELLO 3; CLIENT TRACKING ON; GET k2; GET a; GET b", "+OK"),
    one(Other, CLOSE, ""),
    one(Me, TICK, ""),
    one(Other, "HELLO 3; CLIENT TRACKING ON", "+OK"),
    all(Me, CLOSE, ""),
    one(Other, "INFO stats", "tracking_total_keys:0"),
];

const PREFIXES: &[Step] = &[
    one(Me, "HELLO 3", "proto"),
    all(Me, "CLIENT TRACKING ON BCAST PREFIX k%:", "+OK"),
    one(Other, "SET k1: v; SET a v; SET b v", "+OK"),
    one(Me, "CLIENT TRACKING ON BCAST PREFIX new", "invalidate *1 $3 k1:"),
    one(Other, "CLIENT TRACKING ON BCAST PREFIX k2:", "+OK"),
    one(Other, CLOSE, ""),
    all(Me, "CLIENT TRACKING OFF; CLIENT TRACKING ON BCAST PREFIX k9:", "+OK +OK"),
    one(Other, "SET k9: v; INFO stats", "tracking_total_prefixes:1 "),
    one(Me, "PING", "k9:"),
];

const TRACKING_CLIENTS: &[Step] = &[
    all(Crowd, "HELLO 3; CLIENT TRACKING ON; GET a", "+OK"),
    one(Me, "HELLO 3; CLIENT TRACKING ON; GET a", "+OK"),
    one(Other, "CLIENT TRACKING ON REDIRECT $ME; SET k1 v", "+OK +OK"),
    one(Me, CLOSE, ""),
    all(Other, "SET a v", "+OK"),
    all(Crowd, "CLIENT TRACKING OFF; CLIENT TRACKING ON BCAST PREFIX a PREFIX k%:", "invalidate"),
    one(Me, "HELLO 3; CLIENT TRACKING ON BCAST PREFIX a; SET k1: v", "+OK +OK"),
    one(Me, CLOSE, ""),
    all(Other, "SET a v", "+OK"),
    all(Crowd, CLOSE, ""),
];

#[test]
fn tracked_keys() {
    // The largest turns split segments of the tables, which fewer keys do not fill.
    let row = Row { name: "tracked keys", layout: Standalone, steps: TRACKED_KEYS };
    check_within(5000..=usize::MAX, &[row]);
}

#[test]
fn tracking() {
    check(&[
        Row { name: "prefixes", layout: Standalone, steps: PREFIXES },
        Row { name: "tracking clients", layout: Standalone, steps: TRACKING_CLIENTS },
    ]);
}

const CONSUMERS: &[Step] = &[
    one(Me, "XGROUP CREATE a g 0 MKSTREAM", "+OK"),
    all(Me, "XGROUP CREATECONSUMER a g c%", ":1"),
    one(Me, "XGROUP DELCONSUMER a g c$N", ":0"),
    one(Me, "XGROUP CREATECONSUMER a g new", ":1"),
    one(Me, "XADD a 1 f v; XREADGROUP GROUP g c1 STREAMS a >; XINFO GROUPS a", "consumers :$N"),
    one(Me, CLOSE, ""),
    all(Me, "XPENDING a g; XINFO STREAM a FULL; COPY a {a}2", "new"),
    all(Me, "XINFO CONSUMERS a g; XGROUP DESTROY a g; DEL {a}2", ":1 :1"),
];

const GROUPS: &[Step] = &[
    all(Me, "XGROUP CREATE a g% 0 MKSTREAM", "+OK"),
    one(Me, "XGROUP CREATE a new 0; XGROUP DESTROY a g2", "+OK :1"),
    one(Me, "XADD a MAXLEN 1 1 f v; XREADGROUP GROUP g1 c STREAMS a >; XACK a g1 1", ":1"),
    all(Me, "XINFO GROUPS a; DEL a", "new"),
];

const PENDING_ENTRIES: &[Step] = &[
    one(Me, "XGROUP CREATE a g 0 MKSTREAM", "+OK"),
    all(Me, "XADD a % f v", "$N-0"),
    all(Me, "XREADGROUP GROUP g c STREAMS a >", "$N-0"),
    one(Me, "XADD a $N-1 f v; XREADGROUP GROUP g c STREAMS a >", "$N-1"),
    one(Me, "XACK a g $N", ":1"),
    one(Me, "XPENDING a g; XPENDING a g - + 1 c; XREADGROUP GROUP g c COUNT 1 STREAMS a 0", ":$N"),
    one(Me, "XCLAIM a g d 0 2; XAUTOCLAIM a g d 0 0 COUNT 1; XGROUP DELCONSUMER a g d", ":2"),
    one(Me, CLOSE, ""),
    all(Me, "DEL a", ":1"),
];

#[test]
fn streams() {
    check(&[
        Row { name: "consumers", layout: Standalone, steps: CONSUMERS },
        Row { name: "groups", layout: Standalone, steps: GROUPS },
        Row { name: "pending entries", layout: Standalone, steps: PENDING_ENTRIES },
    ]);
}

const SCRIPTS: &[Step] = &[
    all(Me, "SCRIPT LOAD \"return %\"", "$40"),
    all(Me, "EVAL \"return -%\" 0; EVAL \"return 0-%\" 0", ":-$N"),
    one(Me, "SCRIPT LOAD \"return 0\"", "$40"),
    // Each of these evicts a script.
    one(Me, "EVAL \"return 'a'\" 0; EVAL \"return 'b'\" 0", "$1 b"),
    one(Me, "EVALSHA e0e1f9fabfc9d4800c877a703b823ac0578ff8db 0", ":1"),
    one(Other, "EVALSHA e0e1f9fabfc9d4800c877a703b823ac0578ff8db 0", ":1"),
    one(Me, "INFO memory", "number_of_cached_scripts"),
    one(Me, CLOSE, ""),
    at_once(Me, "SCRIPT FLUSH; EVAL \"return 1\" 0", "+OK :1"),
];

const LIBRARIES: &[Step] = &[
    all(
        Me,
        "FUNCTION LOAD \"#!lua name=l%\nredis.register_function('f%', function() return % end)\"",
        "l$N",
    ),
    one(Other, "FCALL f1 0", ":1"),
    all(Me, "FCALL f% 0", ":$N"),
    one(
        Me,
        "FUNCTION LOAD \"#!lua name=new\nredis.register_function('g', function() return 0 end)\"",
        "new",
    ),
    one(Me, "FCALL g 0; FCALL F1 1 a; FCALL f1 1 b", ":0 :1 :1"),
    one(Me, "FUNCTION DELETE l2; FCALL f1 0", "+OK :1"),
    one(Me, "FUNCTION STATS", "libraries_count :$N"),
    one(Me, CLOSE, ""),
    at_once(Me, "FUNCTION LIST; FUNCTION FLUSH", "+OK"),
];

const FUNCTIONS: &[Step] = &[
    at_once(
        Me,
        "FUNCTION LOAD \"#!lua name=l\n[redis.register_function('f%', function() return % end)]\"",
        "l",
    ),
    at_once(Me, "FCALL f1 1 a; FCALL f1 1 b", ":1 :1"),
    one(Me, "FCALL f2 1 b; FCALL f$N 1 a", ":2 :$N"),
    one(
        Me,
        "FUNCTION LOAD \"#!lua name=new\nredis.register_function('g', function() return 0 end)\"",
        "new",
    ),
    one(Me, "FCALL g 0; FUNCTION DELETE new; FCALL f1 0", ":0 +OK :1"),
];

#[test]
fn scripts() {
    // A server has at most 10,000 libraries.
    check_within(
        1..=900,
        &[
            Row { name: "scripts", layout: Standalone, steps: SCRIPTS },
            Row { name: "libraries", layout: Standalone, steps: LIBRARIES },
            Row { name: "functions", layout: Standalone, steps: FUNCTIONS },
        ],
    );
}
