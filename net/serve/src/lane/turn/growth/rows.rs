//! This is the table of what clients can accumulate. A step may be `all` only if it concerns all N, or if its work grows
//! in Valkey too.

use super::Layout::{Single, Spread, Standalone};
use super::Who::{Crowd, Me, Other};
use super::{CLOSE, Row, Step, TICK, all, at_once, check, one};

const CONNECTIONS: &[Step] = &[
    all(Crowd, "PING", "PONG"),
    one(Me, "PING", "PONG"),
    one(Me, "SET a 1; SET b 2; MGET a b", "*2 $1 1 $1 2"),
    one(Other, "CLIENT UNBLOCK $ME", ":0"),
    one(Me, TICK, ""),
    one(Me, CLOSE, ""),
    at_once(Crowd, CLOSE, ""),
];

#[test]
fn connections() {
    check(&[
        Row { name: "connections", layout: Standalone, steps: CONNECTIONS },
        Row { name: "connections in single", layout: Single, steps: CONNECTIONS },
        Row { name: "connections in spread", layout: Spread, steps: CONNECTIONS },
    ]);
}
