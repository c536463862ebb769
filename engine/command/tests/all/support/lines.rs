//! Generates random write commands as lines of text.

use super::NOW;

/// The number of databases that the generated commands use.
pub const DATABASES: u8 = 3;

/// Generates a command on some of these keys that usually succeeds. It covers every family of write commands except
/// streams.
pub fn random_line(random: &mut fastrand::Rng, keys: &[&str]) -> String {
    let mut key = || keys[random.usize(..keys.len())];
    let (k, l, m) = (key(), key(), key());
    let number = random.i32(-50..200);
    let big = "x".repeat(random.usize(..40_000));
    let at = NOW.0 + random.u64(..40_000);
    if random.u8(..4) == 0 {
        return list_line(random, k, l);
    }
    match random.u8(..60) {
        0 | 1 => format!("SET {k} {number}"),
        2 => format!("SET {k} value-{number} PX {}", random.u32(1..30_000)),
        3 => format!("SET {k} {l} NX GET EXAT {}", at / 1000),
        4 => format!("SET {k} {number} KEEPTTL"),
        5 => format!("SET {k} x IFEQ {number}"),
        6 => format!("SET {k} x{big}"),
        7 => format!("APPEND {k} {number}"),
        8 => format!("APPEND {k} y{big}"),
        9 => format!("SETRANGE {k} {} {number}", random.u32(..50)),
        10 => format!("INCR {k}"),
        11 => format!("DECRBY {k} {number}"),
        12 => format!("INCRBYFLOAT {k} {number}.25"),
        13 => format!("GETDEL {k}"),
        14 => format!("GETEX {k} PX {}", random.u32(1..30_000)),
        15 => format!("GETEX {k} PERSIST"),
        16 => format!("GETSET {k} {l}"),
        17 => format!("MSET {k} 1 {l} {number} {m} {number}"),
        18 => format!("MSETNX {k} 1 {l} 2"),
        19 => format!("SETEX {k} 9 {number}"),
        20 => format!("SETNX {k} {number}"),
        21 => format!("DEL {k} {l}"),
        22 => format!("UNLINK {k}"),
        23 => format!("DELIFEQ {k} {number}"),
        24 => format!("EXPIRE {k} {} {}", number / 10, ["NX", "XX", "GT", "LT"][random.usize(..4)]),
        25 => format!("PEXPIREAT {k} {at}"),
        26 => format!("PERSIST {k}"),
        27 => format!("RENAME {k} {l}"),
        28 => format!("RENAMENX {k} {l}"),
        29 => format!("COPY {k} {l} DB {} REPLACE", random.u8(..DATABASES)),
        30 => format!("MOVE {k} {}", random.u8(..DATABASES)),
        31 => format!("SELECT {}", random.u8(..DATABASES)),
        32 if random.u8(..8) == 0 => ["FLUSHDB", "FLUSHALL"][random.usize(..2)].to_owned(),
        32 => format!("SWAPDB {} {}", random.u8(..DATABASES), random.u8(..DATABASES)),
        33 => format!("SETBIT {k} {} {}", random.u32(..400), random.u8(..2)),
        34 => format!("BITOP {} {k} {l} {m}", ["AND", "OR", "XOR", "ONE"][random.usize(..4)]),
        35 => format!("BITFIELD {k} SET u{} {} {number}", number.rem_euclid(60) + 1, number.abs()),
        36 => format!("PFADD {k} {number} {l}"),
        37 => format!("PFMERGE {k} {l}"),
        38 => format!("PFCOUNT {k}"),
        39 | 40 => format!("ZADD {k} {number} m{} {number}.5 n{}", number % 7, number % 20),
        41 => format!(
            "ZADD {k} {} {number} m{}",
            ["NX", "XX", "GT", "LT"][number.rem_euclid(4) as usize],
            number % 7
        ),
        42 => format!("ZINCRBY {k} 0.5 m{}", number % 7),
        43 => format!("ZREM {k} m{} n{}", number % 7, number % 20),
        44 => format!("ZPOPMIN {k}"),
        45 => format!("ZMPOP 2 {k} {l} MAX COUNT 2"),
        46 => format!("ZREMRANGEBYSCORE {k} {number} (60"),
        47 => format!("ZRANGESTORE {k} {l} 1 20"),
        48 => format!("ZUNIONSTORE {k} 2 {k} {l}"),
        49 => format!("ZDIFFSTORE {k} 2 {k} {l}"),
        50 => format!("GEOADD {k} {}.5 {} place{}", number % 180, number % 80, number % 7),
        51 => format!("GEOSEARCHSTORE {k} {l} FROMLONLAT 10 10 BYRADIUS 5000 km"),
        52 => format!("DEL {k}"),
        53 => format!("GET {k}"),
        54..57 => hash_line(random, k),
        _ => set_line(random, k, l),
    }
}

fn hash_line(random: &mut fastrand::Rng, key: &str) -> String {
    let (field, number) = (random.u8(..12), random.i32(-50..200));
    let wait = random.u32(..6_000);
    match random.u8(..12) {
        0..3 => format!("HSET {key} f{field} {number} g{number} x"),
        3 => format!("HSETEX {key} PX {wait} FIELDS 2 f{field} {number} e{number} y"),
        4 => format!("HSETEX {key} KEEPTTL FIELDS 1 f{field} {number}"),
        5 => format!("HPEXPIRE {key} {wait} FIELDS 2 f{field} g{number}"),
        6 => format!("HPERSIST {key} FIELDS 1 f{field}"),
        7 => format!("HINCRBY {key} f{field} {number}"),
        8 => format!("HINCRBYFLOAT {key} f{field} 0.5"),
        9 => format!("HGETDEL {key} FIELDS 2 f{field} f{number}"),
        10 => format!("HGETEX {key} PX {wait} FIELDS 1 f{field}"),
        _ => format!("HDEL {key} f{field} g{number}"),
    }
}

fn set_line(random: &mut fastrand::Rng, key: &str, other: &str) -> String {
    let (member, number) = (random.u8(..12), random.i32(-50..200));
    match random.u8(..12) {
        0..3 => format!("SADD {key} m{member} {number} {member}"),
        3 => format!("SADD {key} {number} {member}"),
        4 => format!("SREM {key} m{member} {number}"),
        5 => format!("SPOP {key}"),
        6 => format!("SPOP {key} {}", member / 2),
        7 => format!("SMOVE {key} {other} {member}"),
        8 => format!("SUNIONSTORE {key} {key} {other}"),
        9 => format!("SINTERSTORE {other} {key} {other}"),
        10 => format!("SDIFFSTORE {other} {other} {key}"),
        _ => format!("SADD {other} {number} m{member}"),
    }
}

/// Generates a list command. Some elements are long enough to outgrow the packed encoding.
fn list_line(random: &mut fastrand::Rng, k: &str, l: &str) -> String {
    let small = random.u8(..5);
    let long = "y".repeat(random.usize(..3_000));
    let ends = ["LEFT", "RIGHT"];
    let (from, to) = (ends[random.usize(..2)], ends[random.usize(..2)]);
    match random.u8(..20) {
        0..4 => format!("RPUSH {k} {small} {long} e{small}"),
        4..6 => format!("LPUSH {k} e{long} {small}"),
        6 => format!("LPUSHX {k} {small} {small}"),
        7 => format!("LPOP {k} {small}"),
        8 => format!("RPOP {k}"),
        9 => format!("LSET {k} {small} {long}"),
        10 => format!("LINSERT {k} AFTER {small} {long}"),
        11 => format!("LREM {k} {} {small}", random.i8(-2..3)),
        12 => format!("LTRIM {k} {small} -{}", small + 1),
        13 => format!("LMOVE {k} {l} {from} {to}"),
        14 => format!("RPOPLPUSH {k} {l}"),
        15 => format!("LMPOP 2 {k} {l} {from} COUNT {}", small + 1),
        16 => format!("BLPOP {k} {l} 0.1"),
        17 => format!("BLMOVE {k} {l} {from} {to} 0.1"),
        18 => format!("SORT {k} ALPHA LIMIT 0 5 STORE {l}"),
        _ => format!("SORT {k} BY nosort GET # GET {k}* STORE {l}"),
    }
}

/// Generates a command on one of two streams.
pub fn stream_line(random: &mut fastrand::Rng, [s, t]: [&str; 2]) -> String {
    let key = [s, t][random.usize(..2)];
    let who = ["alice", "bob"][random.usize(..2)];
    let id = random.u64(1_700_000_000_000..1_700_000_003_000);
    let some = random.u8(..9);
    match random.u8(..16) {
        0 => format!("XADD {key} MAXLEN ~ {} * name {some}", random.u8(..40)),
        1 => format!(
            "XADD {key} MAXLEN 30 {} * other {some}",
            ["KEEPREF", "DELREF", "ACKED"][random.usize(..3)]
        ),
        2 => format!("XDEL {key} {id}"),
        3 => format!("XTRIM {key} MINID {id}"),
        4 => format!("XGROUP CREATE {key} g 0 MKSTREAM"),
        5 => format!("XREADGROUP GROUP g {who} COUNT {some} STREAMS {key} >"),
        6 => format!("XREADGROUP GROUP g {who} STREAMS {key} 0"),
        7 => format!("XREADGROUP GROUP g {who} NOACK COUNT {some} STREAMS {key} >"),
        8 => format!("XACK {key} g {id}"),
        9 if some < 5 => {
            format!("XREADGROUP GROUP g {who} COUNT {some} CLAIM {some} STREAMS {key} >")
        }
        9 => format!("XCLAIM {key} g {who} 10 {id} {id}-1 FORCE"),
        10 => format!("XAUTOCLAIM {key} g {who} 100 - COUNT {}", some + 1),
        11 if some == 0 => format!("XGROUP DELCONSUMER {key} g {who}"),
        12 if some == 0 => format!("DEL {key}"),
        13 if some == 0 => format!("RENAME {s} {t}"),
        14 => format!("XACKDEL {key} g DELREF IDS 1 {id}"),
        _ => format!("XADD {key} * name {some} more value"),
    }
}
