//! These are the rows for blocked clients and watched keys.

use super::Layout::{Single, Spread, Standalone};
use super::Who::{Crowd, Me, Other};
use super::{CLOSE, Row, Step, TICK, all, at_once, check, check_within, one};

/// This N fills the slices of blocked commands and watches.
const COUNT_MAX: usize = 200;

/// Blocks a crowd. Beside it, one client blocks, times out and leaves, and `write` serves one.
const fn beside_crowd(
    setup: &'static str,
    crowd: &'static str,
    mine: &'static str,
    write: &'static str,
) -> [Step; 8] {
    [
        one(Other, setup, ""),
        all(Crowd, crowd, ""),
        one(Me, mine, ""),
        one(Other, "CLIENT UNBLOCK $ME TIMEOUT", ":1"),
        one(Me, mine, "*-1"),
        one(Me, CLOSE, ""),
        one(Other, write, ""),
        at_once(Crowd, CLOSE, ""),
    ]
}

const GROUPS: &str = "XGROUP CREATE a g 0 MKSTREAM; XGROUP CREATE b g 0 MKSTREAM";

const ONE_LIST: &[Step] = &beside_crowd("PING", "BLPOP b 0", "BLPOP b 0.01", "RPUSH b x");
const OWN_LISTS: &[Step] = &beside_crowd("PING", "BLPOP l% 0", "BLPOP b 0.01", "RPUSH l1 x");
const TWO_LISTS: &[Step] = &beside_crowd("PING", "BLPOP a b 0", "BLPOP a b 0.01", "RPUSH b x");
const MOVES: &[Step] =
    &beside_crowd("PING", "BRPOPLPUSH a b 0", "BRPOPLPUSH a b 0.01", "RPUSH a x; RPUSH b y");
const SORTED_SET: &[Step] =
    &beside_crowd("PING", "BZPOPMIN a 0", "BZPOPMIN a 0.01", "SET a x; DEL a; ZADD a 1 x");
const LATER_ENTRIES: &[Step] = &beside_crowd(
    "PING",
    "XREAD BLOCK 0 STREAMS b %",
    "XREAD BLOCK 10 STREAMS b $",
    "XADD b 1-1 f v",
);
const ONE_GROUP: &[Step] = &beside_crowd(
    GROUPS,
    "XREADGROUP GROUP g c% BLOCK 0 STREAMS b >",
    "XREADGROUP GROUP g me BLOCK 10 STREAMS b >",
    "XADD b 1-1 f v; XACK b g 1-1",
);
const TWO_STREAMS: &[Step] = &beside_crowd(
    GROUPS,
    "XREADGROUP GROUP g c% BLOCK 0 CLAIM 60000 STREAMS a b > >",
    "XREADGROUP GROUP g me BLOCK 10 STREAMS a b > >",
    "XADD b 1-1 f v",
);

/// The key `b` belongs to the second node, so the crowd waits across a link.
const IN_SPREAD: &[Step] = &[
    one(Other, "XGROUP CREATE b g 0 MKSTREAM", "OK"),
    all(Crowd, "XREADGROUP GROUP g c% BLOCK 0 STREAMS b >", ""),
    one(Me, "XREADGROUP GROUP g me BLOCK 0 STREAMS b >", ""),
    one(Me, CLOSE, ""),
    one(Other, "XADD b 1-1 f v", "1-1"),
    at_once(Crowd, CLOSE, ""),
];

const ALL_SERVED: &[Step] = &[
    all(Crowd, "XREAD BLOCK 0 STREAMS a $", ""),
    all(Other, "XADD a 1-1 f v", "1-1"),
    all(Crowd, "BLPOP b 0.01", "1-1"),
    all(Crowd, TICK, "*-1"),
];

#[test]
fn blocked_pops() {
    check_within(
        1..=COUNT_MAX,
        &[
            Row { name: "blocked on one list", layout: Standalone, steps: ONE_LIST },
            Row { name: "blocked on lists of their own", layout: Standalone, steps: OWN_LISTS },
            Row { name: "blocked on two lanes", layout: Single, steps: TWO_LISTS },
            Row { name: "blocked moves", layout: Standalone, steps: MOVES },
            Row { name: "blocked on a sorted set", layout: Standalone, steps: SORTED_SET },
        ],
    );
}

#[test]
fn blocked_readers() {
    check_within(
        1..=COUNT_MAX,
        &[
            Row { name: "blocked until later entries", layout: Standalone, steps: LATER_ENTRIES },
            Row { name: "blocked in one group", layout: Single, steps: ONE_GROUP },
            Row { name: "blocked on two streams", layout: Standalone, steps: TWO_STREAMS },
            Row { name: "blocked in spread", layout: Spread, steps: IN_SPREAD },
            Row { name: "blocked and all answered", layout: Standalone, steps: ALL_SERVED },
        ],
    );
}

const WATCHED_KEYS: &[Step] = &[
    one(Other, "SET {b}1 x EX 1000", "OK"),
    all(Me, "WATCH {b}%", "OK"),
    one(Me, "WATCH {b}new", "OK"),
    one(Other, "WATCH {b}1; UNWATCH", "OK"),
    one(Me, TICK, ""),
    all(Me, "MULTI; GET b; EXEC", "*1"),
    at_once(Me, "WATCH [{b}%]", "OK"),
    one(Other, "SET {b}1 y", "OK"),
    all(Me, CLOSE, ""),
];

const WATCHING_CLIENTS: &[Step] = &[
    all(Crowd, "WATCH b", "OK"),
    one(Me, "WATCH b; MULTI; GET b; EXEC", "*1"),
    one(Me, "WATCH b", "OK"),
    one(Me, CLOSE, ""),
    all(Other, "SET b 1", "OK"),
    one(Other, "SET b 2", "OK"),
    all(Crowd, "MULTI; EXEC", "*-1"),
];

#[test]
fn watched_keys() {
    check(&[Row { name: "watched keys", layout: Standalone, steps: WATCHED_KEYS }]);
}

#[test]
fn watching_clients() {
    check_within(
        1..=COUNT_MAX,
        &[Row { name: "watching clients", layout: Standalone, steps: WATCHING_CLIENTS }],
    );
}
