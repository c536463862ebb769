//! Runs every write command once, and checks that its effects reproduce the result in a second store. A write
//! command that is missing from the list fails the test, so a new command cannot be forgotten.

use std::collections::BTreeSet;

use ringlane_base::Database;
use ringlane_command::spec::{Access, Group};
use ringlane_command::{Flags, Run, table};
use ringlane_store::regions::{Allowance, Scan, Sent, State};
use ringlane_store::wire::{Reader, Wire};
use ringlane_store::{Budget, Class, Classes, Detail, Limits, Listener, Policy, Store};

use crate::support::{Lane, elements, words};

/// The test cases: setup commands, separated by semicolons, and the command under test. Further cases of the same
/// command cover a large collection or another option.
pub const LINES: &[(&str, &str)] = &[
    // Strings.
    ("", "APPEND s more"),
    ("SET s 12", "APPEND s more"),
    ("SET s 12", "DECR s"),
    ("", "DECRBY s 5"),
    ("SET s v", "DELEX s IFEQ v"),
    ("SET s v", "DELIFEQ s v"),
    ("SET s v", "GETDEL s"),
    ("SET s v", "GETEX s PX 500"),
    ("SET s v PX 500", "GETEX s PERSIST"),
    ("SET s v", "GETSET s w"),
    ("", "INCR s"),
    ("SET s 5 PX 500", "INCRBY s 7"),
    ("SET s 5 PX 500", "INCRBYFLOAT s 0.5"),
    ("SET s 5 PX 500", "INCREX s BYINT 7 PERSIST"),
    ("SET s 5", "INCREX s BYFLOAT 0.5 EX 5"),
    ("", "MC.STORE s v F7T5"),
    ("SET s 5 PX 500", "MC.STORE s 1 A"),
    ("SET s 5 PX 500", "MC.STORE s 1 P"),
    ("SET s 5", "MC.STORE s v K"),
    ("SET s 5 PX 500", "MC.COUNT s D2"),
    ("", "MC.COUNT s N5J3"),
    ("SET s 5", "MC.TOUCH s T5"),
    ("CL.THROTTLE s 5 1 60", "CL.THROTTLE s 5 1 60 2"),
    ("SET s v VERSIONED", "SET s w PX 500 SLIDING TAGS 2 a b"),
    ("RPUSH l a", "TAG.ADD l a b"),
    ("SET s v TAGS 1 a", "INVALIDATE KEYS s t"),
    ("", "LOCK s 500"),
    ("LOCK s 500", "LOCK.RENEW s TOKEN 900"),
    ("LOCK s 500", "UNLOCK s TOKEN"),
    ("LEASE.GET s 500", "LEASE.SET s TOKEN v TAGS 1 a"),
    ("SET s v PX 5;LEASE.GET s 500 STALE 9", "LEASE.END s TOKEN ABSENT 5"),
    ("SET s 5 PX 500", "INCREX s UBOUND 3 SATURATE PX 700 ENX"),
    ("SET a 1 PX 500", "MSET a 2 b 3"),
    ("SET a 1 PX 500", "MSETEX 2 a 2 b 3 KEEPTTL"),
    ("", "MSETEX 2 a 2 b 3 NX PX 700"),
    ("", "MSETNX a 2 b 3"),
    ("", "PSETEX s 500 v"),
    ("RPUSH s a", "SET s v"),
    ("SET s 1 PX 500", "SET s 2 KEEPTTL"),
    ("SET s v", "SET s w IFNE x EXAT 1700000009"),
    ("", "SETEX s 5 v"),
    ("", "SETNX s v"),
    ("SET s hello", "SETRANGE s 3 xyz"),
    ("", "SETRANGE s 30000 xyz"),
    // Bitmaps and sketches.
    ("", "BITFIELD s SET u8 16 200 INCRBY i5 3 -2"),
    ("SET a abc;SET b abd", "BITOP XOR c a b"),
    ("SET a abc;SET c x", "BITOP AND c a none"),
    ("", "SETBIT s 77 1"),
    ("", "PFADD p a b c"),
    ("PFADD p a b c", "PFADD p d"),
    ("PFADD p a;PFADD q b", "PFMERGE r p q"),
    // Keys.
    ("SET a v PX 500", "COPY a b"),
    ("ZADD a 1 m;SET b x", "COPY a b DB 1 REPLACE"),
    ("SET a v;RPUSH b 1", "DEL a b none"),
    ("SET a v", "EXPIRE a 5"),
    ("SET a v", "EXPIRE a -5"),
    ("SET a v", "EXPIREAT a 1700000009"),
    ("SET a v PX 500", "PEXPIRE a 700 GT"),
    ("SET a v", "PEXPIREAT a 1700000009000"),
    ("SET a v PX 500", "PERSIST a"),
    ("HSET a f v", "MOVE a 1"),
    ("XADD a 1-1 f v;SET b x", "RENAME a b"),
    ("SADD a m", "RENAMENX a b"),
    ("RPUSH a 3 1 2", "SORT a STORE b"),
    ("SET a v;RPUSH b 1", "UNLINK a b none"),
    ("SET a v", "FLUSHALL"),
    ("SET a v", "FLUSHDB"),
    ("SET a v", "SWAPDB 0 1"),
    // Hashes.
    ("HSET h f v g w", "HDEL h f none"),
    ("HSET h f v", "HDEL h f"),
    ("HSET h f v", "HEXPIRE h 5 FIELDS 2 f none"),
    ("HSET h f v", "HEXPIREAT h 1700000009 FIELDS 1 f"),
    ("HSET h f v g w", "HGETDEL h FIELDS 2 f none"),
    ("HSET h f v", "HGETEX h PX 500 FIELDS 1 f"),
    ("HSET h f 5", "HINCRBY h f 7"),
    ("", "HINCRBYFLOAT h f 0.5"),
    ("", "HMSET h f v g w"),
    ("HSET h f v;HPEXPIRE h 500 FIELDS 1 f", "HPERSIST h FIELDS 1 f"),
    ("HSET h f v", "HPEXPIRE h 500 FIELDS 1 f"),
    ("HSET h f v", "HPEXPIRE h 0 FIELDS 1 f"),
    ("HSET h f v", "HPEXPIREAT h 1700000009000 FIELDS 1 f"),
    ("HSET h f v", "HSET h f w g x"),
    ("HSET h a 1 b 2 c 3 d 4", "HSET h e 5"),
    ("HSET h f v", "HSETEX h FXX PX 500 FIELDS 1 f w"),
    ("HSET h f v", "HSETNX h g w"),
    // Lists.
    ("RPUSH l a b", "BLMOVE l k LEFT RIGHT 0"),
    ("RPUSH l a b c", "BLMPOP 0 2 none l RIGHT COUNT 2"),
    ("RPUSH l a b", "BLPOP none l 0"),
    ("RPUSH l a b", "BRPOP none l 0"),
    ("RPUSH l a b", "BRPOPLPUSH l k 0"),
    ("RPUSH l a b", "LINSERT l BEFORE b x"),
    ("RPUSH l a b", "LMOVE l l LEFT RIGHT"),
    ("RPUSH l a b c", "LMPOP 1 l LEFT COUNT 2"),
    ("RPUSH l a b c", "LPOP l 2"),
    ("", "LPUSH l a b c d e"),
    ("RPUSH l a", "LPUSHX l b"),
    ("RPUSH l a b a c a", "LREM l -2 a"),
    ("RPUSH l a b c d e", "LSET l 2 x"),
    ("RPUSH l a b c d e", "LTRIM l 1 2"),
    ("RPUSH l a", "RPOP l"),
    ("RPUSH l a b", "RPOPLPUSH l k"),
    ("RPUSH l a b c", "RPUSH l d e"),
    ("RPUSH l a", "RPUSHX l b"),
    // Sets.
    ("SADD e 1 2", "SADD e 3 word"),
    ("SADD e a b c d", "SADD e f"),
    ("SADD e a b;SADD f b", "SDIFFSTORE g e f"),
    ("SADD e a b;SADD f b c", "SINTERSTORE e e f"),
    ("SADD e a b;SADD f c", "SMOVE e f a"),
    ("SADD e a b c", "SPOP e 2"),
    ("SADD e a b c", "SREM e a none"),
    ("SADD e a b;SADD f c 1", "SUNIONSTORE g e f"),
    // Sorted sets and geospatial indexes.
    ("ZADD z 1 a 2 b 3 c", "BZMPOP 0 2 none z MIN COUNT 2"),
    ("ZADD z 1 a 2 b", "BZPOPMAX none z 0"),
    ("ZADD z 1 a 2 b", "BZPOPMIN none z 0"),
    ("ZADD z 1 a 2 b", "ZADD z 3 a 4 c 5 d 6 e"),
    ("ZADD z 1 a 2 b", "ZADD z INCR 5 a"),
    ("ZADD z 1 a 2 b;ZADD y 1 a", "ZDIFFSTORE x 2 z y"),
    ("ZADD z 1 a", "ZINCRBY z 2 a"),
    ("ZADD z 1 a 2 b;ZADD y 1 a", "ZINTERSTORE z 2 z y WEIGHTS 2 3"),
    ("ZADD z 1 a 2 b 3 c", "ZMPOP 1 z MAX COUNT 2"),
    ("ZADD z 1 a 2 b 3 c", "ZPOPMAX z 2"),
    ("ZADD z 1 a", "ZPOPMIN z"),
    ("ZADD z 1 a 2 b 3 c", "ZRANGESTORE y z 1 2"),
    ("ZADD z 1 a 2 b", "ZREM z a none"),
    ("ZADD z 0 a 0 b 0 c", "ZREMRANGEBYLEX z [a (c"),
    ("ZADD z 1 a 2 b 3 c", "ZREMRANGEBYRANK z 0 1"),
    ("ZADD z 1 a 2 b 3 c", "ZREMRANGEBYSCORE z (1 +inf"),
    ("ZADD z 1 a 2 b;SADD e a", "ZUNIONSTORE y 2 z e AGGREGATE MAX"),
    ("ZADD z 1 a 2 b;SADD e a", "ZUNIONSTORE y 2 z e AGGREGATE COUNT"),
    ("", "GEOADD g 13.36 38.11 Palermo 15.08 37.50 Catania"),
    ("GEOADD g 13.36 38.11 Palermo", "GEORADIUS g 15 37 200 km STORE z"),
    ("GEOADD g 13.36 38.11 Palermo", "GEORADIUSBYMEMBER g Palermo 9 km STOREDIST z"),
    ("GEOADD g 13.36 38.11 Palermo", "GEOSEARCHSTORE z g FROMLONLAT 15 37 BYRADIUS 200 km"),
    // Streams.
    (GIVEN, "XACK x g 1-1 9-9"),
    (GIVEN, "XACKDEL x g DELREF IDS 2 1-1 2-1"),
    (GIVEN, "XADD x MAXLEN 2 DELREF 5-1 f v"),
    (GIVEN, "XADD x NOMKSTREAM * f v g w"),
    (GIVEN, "XAUTOCLAIM x g bob 0 -"),
    (GIVEN, "XCLAIM x g bob 0 1-1 3-1 FORCE IDLE 90 RETRYCOUNT 7"),
    (GIVEN, "XDEL x 1-1 9-9"),
    (GIVEN, "XDELEX x DELREF IDS 1 1-1"),
    (GIVEN, "XREADGROUP GROUP g bob COUNT 1 STREAMS x >"),
    (GIVEN, "XREADGROUP GROUP g bob CLAIM 0 STREAMS x >"),
    (GIVEN, "XREADGROUP GROUP g alice STREAMS x 0"),
    (GIVEN, "XSETID x 9-9 ENTRIESADDED 20 MAXDELETEDID 2-1"),
    (GIVEN, "XTRIM x MINID 2-1"),
    ("", "XGROUP CREATE x g $ MKSTREAM"),
    (GIVEN, "XGROUP CREATECONSUMER x g bob"),
    (GIVEN, "XGROUP DELCONSUMER x g alice"),
    (GIVEN, "XGROUP DESTROY x g"),
    (GIVEN, "XGROUP SETID x g 1-1 ENTRIESREAD 1"),
];

/// A stream with a group, one of whose consumers has two of the entries pending.
pub const GIVEN: &str = "XADD x 1-1 f a;XADD x 2-1 f b;XADD x 3-1 f c;XADD x 4-1 f d;\
                     XGROUP CREATE x g 0;XREADGROUP GROUP g alice COUNT 2 STREAMS x >";

/// A primary lane, and a replica that changes only by applying its effects.
struct Replica {
    lane: Lane,
    copy: Lane,
}

impl Replica {
    /// Creates both lanes, with collections that stay packed up to `elements` elements.
    fn with(elements: usize) -> Self {
        let (mut lane, mut copy) = (Lane::default(), Lane::default());
        for store in [&mut lane.store, &mut copy.store] {
            let mut limits = *store.pack_limits();
            limits.hash_max_listpack_entries = elements;
            limits.set_max_listpack_entries = elements;
            limits.set_max_intset_entries = elements;
            limits.zset_max_listpack_entries = elements;
            limits.list_max_listpack_size = i32::try_from(elements).unwrap();
            store.set_pack_limits(limits);
        }
        lane.store.listen(Listener::Replicas, Detail::Changes);
        Self { lane, copy }
    }

    /// Runs a command and applies its effects to the replica. Returns the number of effects.
    fn run(&mut self, args: &[&[u8]]) -> usize {
        self.lane.run(args);
        let effects = self.lane.store.take_effects();
        effects.iter().map(|effect| self.copy.store.apply(&effect).unwrap()).count()
    }

    fn say(&mut self, line: &str) -> usize {
        let words = words(line);
        self.run(&words.iter().map(Vec::as_slice).collect::<Vec<_>>())
    }

    fn assert_equal(&mut self, case: &str) {
        assert_eq!(all(&mut self.lane), all(&mut self.copy), "{case}");
    }
}

/// Describes all keys and values, in an order that does not depend on how they are stored.
fn all(lane: &mut Lane) -> Vec<String> {
    let mut lines = Vec::new();
    for database in 0..2 {
        lane.database = Database(database);
        for key in elements(lane, "KEYS *") {
            let key = String::from_utf8(key).unwrap();
            let kind = lane.say(&format!("TYPE {key}"));
            let (read, unordered) = match &kind[1..] {
                "string" => (format!("GET {key}"), false),
                "list" => (format!("LRANGE {key} 0 -1"), false),
                "hash" => (format!("HGETALL {key}"), true),
                "set" => (format!("SMEMBERS {key}"), true),
                "zset" => (format!("ZRANGE {key} 0 -1 WITHSCORES"), false),
                "stream" => (format!("XINFO STREAM {key} FULL COUNT 0"), false),
                other => panic!("{other}"),
            };
            let mut held = lane.say(&read);
            if unordered {
                let mut held_words = elements(lane, &read);
                held_words.sort();
                held = format!("{held_words:?}");
            }
            let times = match &kind[1..] {
                "hash" => lane.say(&format!("HPEXPIRETIME {key} FIELDS 4 f g h e")),
                _ => String::new(),
            };
            let expiry = lane.say(&format!("PEXPIRETIME {key}"));
            let metadata = lane.say(&format!("META {key}"));
            lines.push(format!("{database} {key} {kind} {expiry} {held} {times} {metadata}"));
        }
    }
    lane.database = Database(0);
    lines.sort();
    lines
}

#[test]
fn every_writing_command_has_effects_that_make_the_same() {
    let mut tried = BTreeSet::new();
    for elements in [128, 3] {
        for (before, line) in LINES {
            let mut followed = Replica::with(elements);
            for command in before.split(';').filter(|command| !command.is_empty()) {
                followed.say(command);
            }
            let effects =
                followed.say(&line.replace("TOKEN", &followed.lane.store.clock().to_string()));
            assert!(effects > 0, "{line} behind {before:?} has no effect");
            followed.assert_equal(line);
            let words = words(line);
            let args: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
            tried.insert(table::resolve(&args).unwrap().name);
        }
        // RESTORE takes a binary payload, so it cannot be in `LINES`.
        let mut followed = Replica::with(elements);
        followed.say("ZADD z 1 a 2 b 3 c 4 d");
        let restore: [&[u8]; 4] = [b"RESTORE", b"y", b"500", &dumped(&mut followed.lane, "z")];
        assert!(followed.run(&restore) > 0);
        followed.assert_equal("RESTORE");
        tried.insert("restore");
    }
    let writing = table::all_with_subcommands()
        // Scripts and libraries are not in a store, and scripts write only through the commands tested here.
        .filter(|spec| spec.access == Access::Write && spec.group != Group::Scripting)
        .filter(|spec| matches!(spec.run, Run::Store(_)) && !spec.flags.contains(Flags::JOB));
    let names: BTreeSet<_> = writing.map(|spec| spec.name).collect();
    assert!(names.len() > 100, "{names:?}");
    let untried: Vec<_> = names.difference(&tried).collect();
    assert!(untried.is_empty(), "{untried:?} write: give each a line in LINES");
    let surplus: Vec<_> = tried.difference(&names).collect();
    assert!(surplus.is_empty(), "{surplus:?} have lines in LINES but no row that writes");
}

/// `MC.STORE … KI` marks a value as stale. It is not in `LINES`, because the tests of regions and of a full store also
/// use that list, and there the value is removed instead.
#[test]
fn a_stale_mark_reaches_the_replica() {
    let mut followed = Replica::with(3);
    followed.say("SET s 5");
    followed.say("MC.STORE s v KI");
    followed.assert_equal("MC.STORE");
    assert!(followed.copy.say("MC.GET s wn").contains('X'));
}

#[test]
fn every_writing_command_reaches_another_region() {
    /// The commands that change nothing in other regions. SWAPDB is among them because it is refused.
    const LOCAL: [&str; 6] = ["CL.THROTTLE", "LOCK", "LOCK.RENEW", "UNLOCK", "LEASE.END", "SWAPDB"];
    let class = Class::parse(&["all", "", "regions", "copy"]).unwrap();
    let classes = Classes::default().with(class).unwrap();
    for elements in [128, 3] {
        for (before, line) in LINES {
            let (mut followed, mut other) = (Replica::with(elements), Replica::with(elements).copy);
            for (lane, name) in
                [(&mut followed.lane, "a"), (&mut followed.copy, "a"), (&mut other, "b")]
            {
                lane.store.set_classes(&classes);
                lane.store.set_region(Some(name));
            }
            for command in before.split(';').filter(|command| !command.is_empty()) {
                followed.say(command);
            }
            pull(&mut other.store, &mut followed.lane.store);
            let earlier = all(&mut other);
            followed.say(&line.replace("TOKEN", &followed.lane.store.clock().to_string()));
            followed.assert_equal(line);
            pull(&mut other.store, &mut followed.lane.store);
            let is_local = LOCAL.contains(&line.split(' ').next().unwrap());
            assert_eq!(
                all(&mut other),
                if is_local { earlier } else { all(&mut followed.lane) },
                "{line}"
            );
        }
    }
}

/// The limits allow no further byte, or at most one further key, so that a command may hit them halfway through.
#[test]
fn a_command_that_is_refused_for_lack_of_memory_has_changed_nothing() {
    let mut refused = BTreeSet::new();
    for elements in [128, 3] {
        for keys_more in [None, Some(0), Some(1)] {
            for (before, line) in LINES.iter().chain(&[("SET y v;ZADD z 1 a", "RESTORE y 0")]) {
                let mut lane = Replica::with(elements).lane;
                for command in before.split(';').filter(|command| !command.is_empty()) {
                    lane.say(command);
                }
                let mut words = words(&line.replace("TOKEN", &lane.store.clock().to_string()));
                if words[0] == b"RESTORE" {
                    words.extend([dumped(&mut lane, "z"), b"REPLACE".to_vec()]);
                }
                let args: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
                let earlier = all(&mut lane);
                lane.store.take_effects();
                lane.store.set_limits(Limits {
                    bytes_max: keys_more.is_none().then_some(1),
                    entries_max: keys_more.map(|more| lane.store.total_len() + more),
                    policy: Policy::NoEviction,
                });
                if lane.refusal(&args).is_some() {
                    refused.insert(table::resolve(&args).unwrap().name);
                    assert!(lane.store.take_effects().is_empty(), "{line} behind {before:?}");
                    assert_eq!(all(&mut lane), earlier, "{line} behind {before:?}");
                }
                assert!(!lane.store.is_admitted(), "{line} leaves the next command admitted");
            }
        }
    }
    for name in ["mset", "msetnx", "msetex", "restore", "rename", "smove", "blmove", "bitfield"] {
        assert!(refused.contains(name), "{name} was never refused");
    }
}

/// Copies the changes that `receiver` lacks from `sender`, as a link between their regions would.
fn pull(receiver: &mut Store, sender: &mut Store) {
    for shard in sender.take_changed_shards().iter() {
        ringlane_store::regions::compare(receiver, sender, shard);
        let (mut allowance, mut encoded) = (Allowance::UNLIMITED, Vec::new());
        let lacks = |dot| !receiver.regions().seen(shard).covers(dot);
        assert_eq!(
            sender.send_scan(&mut Scan::new(shard), lacks, &mut allowance, &mut encoded),
            Sent::All
        );
        let mut states = Reader::new(&encoded);
        while !states.is_empty() {
            receiver
                .merge_above(
                    None,
                    &State::read(&mut states).unwrap(),
                    sender.regions().seen(shard),
                    &mut allowance,
                )
                .unwrap();
        }
        sender.regions().seen(shard).iter().for_each(|dot| receiver.raise_seen(shard, dot));
    }
}

/// Returns the DUMP payload of a key.
fn dumped(lane: &mut Lane, key: &str) -> Vec<u8> {
    let reply = lane.run(&[b"DUMP", key.as_bytes()]);
    let start = reply.iter().position(|&byte| byte == b'\n').unwrap() + 1;
    reply[start..reply.len() - 2].to_vec()
}

/// The expiry of keys and hash fields also produces effects.
#[test]
fn expiry_is_replicated() {
    let mut followed = Replica::with(128);
    for line in [
        "SET s v PX 100",
        "HSET h f v g w",
        "HPEXPIRE h 100 FIELDS 1 f",
        "HSET gone f v",
        "HPEXPIRE gone 100 FIELDS 1 f",
        "ZADD z 1 m",
        "PEXPIRE z 100",
    ] {
        assert!(followed.say(line) > 0, "{line}");
    }
    followed.lane.wait(200);
    let now = followed.lane.store.now();
    followed.copy.store.begin_turn(now);
    followed.say("GET s");
    while followed.lane.store.work(Budget { units: 10 }).more {}
    assert_eq!(followed.lane.say("KEYS *"), "[\"h\"]");
    assert_eq!(followed.lane.say("HKEYS h"), "[\"g\"]");
    // The effects of background expiry are applied with those of the next command.
    followed.say("DBSIZE");
    followed.assert_equal("after a while");
}
