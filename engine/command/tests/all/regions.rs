//! Checks for every command that only real changes are sent to other regions, and that only a class's `home` region can
//! change its keys.
//!
//! Each case runs in every `regions` mode that shares keys, inside and outside the home region, and both on the key's
//! lane and in a scratch store. The keys that a link would send are compared with those that have changed.

use std::collections::BTreeSet;

use ringlane_base::{Database, Due, Shard};
use ringlane_command::caching::check_write;
use ringlane_command::{Access, Args, CommandError, CommandSpec, Flags, Group, Keys, Run, table};
use ringlane_store::regions::{Allowance, RegionMode, Scan, Sent, State, VersionVector};
use ringlane_store::wire::{Reader, Wire};
use ringlane_store::{Class, Classes, Listener, Removal};
use ringlane_testing::grammar;
use ringlane_testing::words::Words;

use crate::checked_keys::create;
use crate::effects_of_each::{GIVEN, LINES};
use crate::support::contents::contents;
use crate::support::{Lane, bulk, words};

/// The number of commands that are generated from the grammar of each row.
const GENERATED_CASES: usize = 12;

/// These commands may send an unchanged key, because they must override the concurrent writes of other regions.
const ASSIGNMENTS: &str = "set setex psetex getset mset msetex setrange increx copy rename restore \
    hset hmset hsetex lset del unlink getdel delex invalidate|keys expire pexpire expireat pexpireat getex \
    hexpire hpexpire hexpireat hpexpireat hgetex xsetid xgroup|setid xclaim \
    bitop sort sdiffstore sinterstore sunionstore zdiffstore zinterstore zunionstore zrangestore \
    georadius georadiusbymember geosearchstore mc.store mc.touch";

/// The writes that name no key. They are allowed in every region, except SWAPDB, which is refused in all.
const WRITES_WITHOUT_KEYS: &str = "flushall flushdb swapdb class|discard class|retry \
    invalidate|class invalidate|match invalidate|tags region|invalidate \
    function|delete function|flush function|load function|restore";

/// Further cases in the form of `LINES`. PAYLOAD stands for a serialised integer.
const MORE: &[(&str, &str)] = &[
    ("", "RESTORE s 500 PAYLOAD"),
    ("SET s 1", "RESTORE s 500 PAYLOAD REPLACE"),
    ("SET s 1", "MOVE s 1"),
    ("SET s 1", "COPY s t"),
    ("SET s 1", "RENAME s t"),
    ("SET s 1", "DEL s"),
    ("SET s 1", "MC.STORE s v KI"),
    ("SET s 1", "GETEX s PX 500"),
    ("SET s 5 VERSIONED", "UNLOCK s 5"),
    ("SET s 5 VERSIONED", "LOCK.RENEW s 5 500"),
    ("SET s 5", "CL.THROTTLE s 5 1 60"),
    ("SET s 1 PX 50 SLIDING;WAIT", "GET s"),
    ("SET s 1 PX 50 SLIDING;WAIT", "TOUCH s"),
    ("SET s 1.50", "INCRBYFLOAT s 0"),
    ("HSET h f v g w k x;HPEXPIRE h 5 FIELDS 1 f;WAIT", "HDEL h g f"),
    ("", "XADD x MAXLEN 0 1-1 f v"),
    ("", "XADD x MAXLEN 0 DELREF 1-1 f v"),
    (GIVEN, "XAUTOCLAIM x g bob 9000 -"),
];

/// The cases that must send nothing to other regions.
const IDLE: &[(&str, &str)] = &[
    ("PFADD p a", "PFCOUNT p"),
    ("PFADD p a;PFADD q b", "PFCOUNT p q"),
    ("PFADD p a b;PFADD q b;PFCOUNT p", "PFMERGE p q"),
    ("SET s 1", "APPEND s \"\""),
    ("SET s 1", "SETRANGE s 0 \"\""),
    ("SET s 1", "INCRBY s 0"),
    ("SET s 1", "DECRBY s 0"),
    ("SET s 1", "INCRBYFLOAT s 0"),
    ("SET s 1", "INCREX s UBOUND 1 SATURATE"),
    ("SET s 1", "INCREX s UBOUND 1"),
    ("SET s 1", "SET s 2 NX"),
    ("SET s 1", "MSETEX 1 s 2 NX"),
    ("SET s 1", "DELEX s IFEQ 2"),
    ("SET s 1", "GETEX s"),
    ("SET s 1;PERSIST s", "GETEX s PERSIST"),
    ("SET s 1 EX 5", "EXPIRE s 1 GT"),
    ("SET s 1", "RENAME s s"),
    ("SET s 1;SET t 2", "COPY s t"),
    ("SET s 1;COPY s s DB 1", "MOVE s 1"),
    ("SET s 1", "LEASE.GET s 500"),
    ("HSET h f v", "HTTL h FIELDS 1 f"),
    ("HSET h f v", "HPTTL h FIELDS 1 f"),
    ("HSET h f v", "HEXPIRETIME h FIELDS 1 f"),
    ("HSET h f v", "HPEXPIRETIME h FIELDS 1 f"),
    ("HSET h f 1", "HINCRBY h f 0"),
    ("HSET h f 1", "HINCRBYFLOAT h f 0"),
    ("HSET h f v", "HSETEX h FNX FIELDS 1 f w"),
    ("HSET h f v", "HGETEX h PERSIST FIELDS 1 f"),
    ("HSET h f v", "HEXPIRE h 5 XX FIELDS 1 f"),
    ("HSET h f v g w;HPEXPIRE h 5 FIELDS 1 f;WAIT", "HGETALL h"),
    ("HSET h f v g w;HPEXPIRE h 5 FIELDS 1 f;WAIT", "HDEL h f"),
    ("HSET h f v;HPEXPIRE h 5 FIELDS 1 f;WAIT", "HGETDEL h FIELDS 1 f"),
    ("RPUSH l 1", "LTRIM l 0 -1"),
    ("RPUSH l 1", "LPOP l 0"),
    ("RPUSH l 1", "RPOPLPUSH l l"),
    ("RPUSH l 1 2", "LMOVE l l LEFT LEFT"),
    ("RPUSH l 1", "SORT l"),
    ("SADD e a", "SMOVE e e a"),
    ("SADD e a", "SPOP e 0"),
    ("ZADD z 1 a", "ZINCRBY z 0 a"),
    ("GEOADD g 1 1 a", "GEORADIUS g 1 1 9 km"),
    ("GEOADD g 1 1 a", "GEORADIUSBYMEMBER_RO g a 9 km"),
    ("GEOADD g 1 1 a", "GEOSEARCH g FROMMEMBER a BYRADIUS 9 km"),
    (POLLED, "XREADGROUP GROUP g alice STREAMS x >"),
    (POLLED, "XREADGROUP GROUP g alice STREAMS x 9"),
    (POLLED, "XAUTOCLAIM x g alice 9000 -"),
    (POLLED, "XCLAIM x g alice 9000 1-1"),
    (POLLED, "XTRIM x MINID 1"),
    (POLLED, "XTRIM x MAXLEN 0 ACKED"),
    ("", "COMMAND GETKEYS GET s"),
    ("", "COMMAND GETKEYSANDFLAGS GET s"),
];

/// A stream whose only entry was delivered a while ago.
const POLLED: &str = "XADD x 1-1 f v;XGROUP CREATE x g 0;XREADGROUP GROUP g alice STREAMS x >;WAIT";

#[test]
fn only_real_changes_travel_and_only_from_the_home_region() {
    let mut regions = Vec::new();
    for mode in ["copy", "invalidate", "sum"] {
        for (is_home, has_scratch) in [(true, false), (true, true), (false, false), (false, true)] {
            regions.push(Region::new(mode, is_home, has_scratch));
        }
    }
    let (listed, mut faults) = (listed_cases(), Vec::new());
    for spec in table::all_with_subcommands() {
        if spec.access == Access::Write && spec.keys == Keys::None {
            assert!(is_among(spec, WRITES_WITHOUT_KEYS), "{} evades the home region", spec.name);
            continue;
        }
        // These commands write no keys themselves. Those inside a script or transaction are sent to regions
        // individually.
        if matches!(spec.run, Run::Serve(_))
            || spec.group == Group::Scripting
            || spec.flags.intersects(Flags::JOB | Flags::LONG_POLL)
            || !spec.subcommands.is_empty()
        {
            assert!(
                spec.access != Access::Write || spec.runs_script(),
                "{} has no case",
                spec.name
            );
            continue;
        }
        let (generated, mut is_covered) = (generated_cases(spec), false);
        for case in listed.iter().filter(|it| it.spec.id == spec.id).chain(&generated) {
            for region in &mut regions {
                is_covered |= region.check(case, &mut faults);
            }
        }
        if !is_covered {
            faults.push(format!("{} has no case that works: add one to MORE", spec.name));
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

struct Case {
    spec: &'static CommandSpec,
    /// The setup commands. With `None`, each key is instead created with the type that the command expects.
    before: Option<&'static str>,
    command: Vec<Vec<u8>>,
    is_idle: bool,
}

/// Each listed command runs after its preparation, and also on absent keys.
fn listed_cases() -> Vec<Case> {
    let mut cases = Vec::new();
    for (lines, is_idle) in [(LINES, false), (MORE, false), (IDLE, true)] {
        for (before, line) in lines {
            let command = words(line);
            let spec = table::resolve(&slices(&command)).unwrap();
            cases.push(Case { spec, before: Some(""), command: command.clone(), is_idle: false });
            cases.push(Case { spec, before: Some(before), command, is_idle });
        }
    }
    cases
}

fn generated_cases(spec: &'static CommandSpec) -> Vec<Case> {
    let (nodes, mut words) = (grammar::parse(spec.arguments), Words::with_seed(1));
    let commands: BTreeSet<_> =
        (0..GENERATED_CASES).map(|_| grammar::command(spec, &nodes, &mut words)).collect();
    let valid = commands.into_iter().filter(|it| table::resolve(&slices(it)).is_ok());
    valid.map(|command| Case { spec, before: None, command, is_idle: false }).collect()
}

fn slices(words: &[Vec<u8>]) -> Vec<&[u8]> {
    words.iter().map(Vec::as_slice).collect()
}

fn is_among(spec: &CommandSpec, names: &str) -> bool {
    names.split(' ').any(|name| name == spec.name)
}

type Name = (Database, Vec<u8>);

#[derive(PartialEq)]
struct KeyState {
    value: Vec<u8>,
    expiry: Option<Due>,
    tags: Vec<u8>,
    is_shared: bool,
    is_integer: bool,
}

/// What a command has done to one of its keys.
struct Outcome {
    old: Option<KeyState>,
    new: Option<KeyState>,
    /// Whether the command has succeeded, and the key is not merely a source.
    is_written: bool,
    is_sent: bool,
}

/// A lane whose keys all belong to one class that is shared between regions.
struct Region {
    lane: Lane,
    scratch: Option<Lane>,
    mode: RegionMode,
    is_home: bool,
    /// The version vector of the writes already sent, for each shard.
    sent: Vec<VersionVector>,
}

impl Region {
    fn new(mode: &str, is_home: bool, has_scratch: bool) -> Self {
        let mut options = vec!["all", "", "regions", mode, "home", "eu"];
        if has_scratch {
            // Only classes without a default TTL overwrite strings in place, so half of the runs get one to cover both
            // paths.
            options.extend(["ttl", "1h"]);
        }
        let (class, mut lane) = (Class::parse(&options).unwrap(), Lane::default());
        let mode = class.regions;
        lane.store.set_classes(&Classes::default().with(class).unwrap());
        lane.store.set_region(Some(if is_home { "eu" } else { "us" }));
        let sent = Shard::all().map(|it| lane.store.regions().seen(it).clone()).collect();
        Self { lane, scratch: has_scratch.then(Lane::default), mode, is_home, sent }
    }

    /// Runs a case twice, since the second run often has nothing to change. Returns whether it has succeeded and, if it is
    /// a write, has changed a key.
    fn check(&mut self, case: &Case, faults: &mut Vec<String>) -> bool {
        let (spec, mut has_worked) = (case.spec, false);
        let (command, names) = self.prepare(case);
        let words = slices(&command);
        let args = Args::new(&words, &[]);
        let written = spec.keys_of(args).enumerate().filter(|it| spec.writes_key(it.0));
        let written: Vec<_> = written.map(|it| words[it.1]).collect();
        for run in 1..=2 {
            let old: Vec<_> = names.iter().map(|it| self.held(it)).collect();
            self.skip_unsent();
            let refusal = check_write(&self.lane.store, spec, args, Database(0)).err();
            let is_misjudged = refusal.is_some() && written.is_empty();
            let has_run = refusal.or_else(|| self.run(spec, &words, &names)).is_none();
            let sent = self.take_sent();
            let line = words.join(&b' ').escape_ascii().to_string();
            assert!(!is_misjudged, "{line} is refused although it only reads");
            assert!(sent.iter().all(|it| names.contains(it)), "{line} sends another key");
            for (name, old) in names.iter().zip(old) {
                let is_written = has_run && written.contains(&&name.1[..]);
                let outcome =
                    Outcome { old, new: self.held(name), is_written, is_sent: sent.contains(name) };
                has_worked |= outcome.old != outcome.new;
                if let Some(fault) = self.fault(case, &outcome) {
                    faults.push(format!(
                        "{line} after {:?} {fault} {} ({:?}, home {}, scratch {}, run {run})",
                        case.before,
                        name.1.escape_ascii(),
                        self.mode,
                        self.is_home,
                        self.scratch.is_some()
                    ));
                }
            }
            has_worked |= has_run && spec.access != Access::Write;
        }
        for (database, name) in &names {
            self.lane.store.remove(&self.lane.store.key(*database, name), Removal::Deleted);
        }
        has_worked
    }

    /// Says which rule the outcome breaks, if any.
    fn fault(&self, case: &Case, outcome: &Outcome) -> Option<&'static str> {
        let (spec, is_sent) = (case.spec, outcome.is_sent);
        let [old, new] =
            [&outcome.old, &outcome.new].map(|it| it.as_ref().filter(|it| it.is_shared));
        let has_new_value = old.map(|it| &it.value) != new.map(|it| &it.value);
        let may_write = self.is_home || spec.flags.contains(Flags::INVALIDATES);
        if !may_write || !outcome.is_written {
            // Two exceptions: a read that renews a counter's sliding expiry is sent to other regions, and PFCOUNT may
            // cache its estimate in the value unless the mode is `copy`.
            let slides = may_write && self.mode == RegionMode::Sum && !has_new_value && old != new;
            let caches = spec.name == "pfcount" && self.mode != RegionMode::Copy;
            return (is_sent != slides || (has_new_value && !caches))
                .then_some("is no plain read of");
        }
        // If a lock or a rate limit replaces a shared value, or LEASE.END removes one, that counts as a local eviction
        // and need not be sent.
        let evicts = spec.name == "lease.end" || (outcome.new.is_some() && new.is_none());
        let is_fill = self.mode == RegionMode::Invalidate && old.is_none() && new.is_some();
        let is_change = match self.mode {
            RegionMode::Copy => old != new,
            RegionMode::Invalidate => has_new_value,
            RegionMode::Sum => old != new && old.iter().chain(&new).any(|it| it.is_integer),
            RegionMode::Local => false,
        };
        if case.is_idle || is_fill || (old == new && !is_among(spec, ASSIGNMENTS)) {
            is_sent.then_some("needlessly sends")
        } else {
            (is_change && !is_sent && !evicts).then_some("does not send")
        }
    }

    /// Creates the keys of a case, bypassing the class's restrictions. Returns the complete command and its keys.
    fn prepare(&mut self, case: &Case) -> (Vec<Vec<u8>>, Vec<Name>) {
        let (lane, mut command, mut names) = (&mut self.lane, case.command.clone(), Vec::new());
        case.spec.visit_keys(
            Args::new(&slices(&command), &[]),
            Database(0),
            16,
            &mut |database, key| {
                let name = (database, key.to_vec());
                if !names.contains(&name) {
                    names.push(name);
                }
            },
        );
        for (_, name) in names.iter().filter(|it| case.before.is_none() && it.0 == Database(0)) {
            create(lane, case.spec, name);
        }
        for line in case.before.unwrap_or_default().split_terminator(';') {
            if line == "WAIT" {
                lane.wait(10);
                continue;
            }
            assert!(!lane.say(line).starts_with('-'), "{line}");
            let name = (Database(0), words(line).swap_remove(1));
            if !names.contains(&name) {
                names.push(name);
            }
        }
        for word in &mut command {
            if word == b"TOKEN" {
                *word = lane.store.clock().to_string().into_bytes();
            } else if word == b"PAYLOAD" {
                let mut source = Lane::default();
                source.say("SET s 7");
                *word = bulk(&source.run(&[b"DUMP", b"s"]));
            }
        }
        (command, names)
    }

    /// Runs a command. It uses the scratch store if there is one and the command is allowed in a transaction.
    fn run(&mut self, spec: &CommandSpec, args: &[&[u8]], names: &[Name]) -> Option<CommandError> {
        let Some(scratch) = self.scratch.as_mut().filter(|_| !spec.flags.contains(Flags::NO_MULTI))
        else {
            return self.lane.refusal(args);
        };
        let store = &mut self.lane.store;
        let keys: Vec<_> =
            names.iter().map(|(database, name)| store.key(*database, name)).collect();
        scratch.store.set_scratch(true);
        scratch.store.set_write_policy(store.write_policy().clone());
        scratch.store.begin_turn(store.now());
        scratch.store.listen(Listener::Replicas, store.listening());
        for key in &keys {
            store.pin(key.slot);
            scratch.store.give_back(key, store.check_out(key));
        }
        let refusal = scratch.refusal(args);
        let effects = scratch.store.take_effects();
        for key in &keys {
            store.give_back(key, scratch.store.check_out(key));
            scratch.store.give_back(key, None);
        }
        store.record_effects(&effects);
        for key in &keys {
            store.unpin(key.slot);
        }
        refusal
    }

    fn held(&mut self, (database, name): &Name) -> Option<KeyState> {
        let store = &mut self.lane.store;
        let (value, expiry, metadata) = contents(store, *database, name)?;
        let tags = metadata.map_or_default(|it| it.tags);
        let key = store.key(*database, name);
        let is_integer = store.peek(&key)?.integer().is_some();
        Some(KeyState {
            value,
            expiry,
            tags,
            is_shared: store.holds_shared_value(&key),
            is_integer,
        })
    }

    fn skip_unsent(&mut self) {
        for shard in self.lane.store.take_changed_shards().iter() {
            self.sent[shard.index()] = self.lane.store.regions().seen(shard).clone();
        }
    }

    /// The keys that a link would send now.
    fn take_sent(&mut self) -> Vec<Name> {
        let (store, mut encoded, mut allowance) =
            (&mut self.lane.store, Vec::new(), Allowance::UNLIMITED);
        for shard in store.take_changed_shards().iter() {
            let sent = std::mem::replace(
                &mut self.sent[shard.index()],
                store.regions().seen(shard).clone(),
            );
            let lacks = |dot| !sent.covers(dot);
            assert_eq!(
                store.send_scan(&mut Scan::new(shard), lacks, &mut allowance, &mut encoded),
                Sent::All
            );
        }
        let mut states = Reader::new(&encoded);
        std::iter::from_fn(|| (!states.is_empty()).then(|| State::read(&mut states).unwrap().key))
            .map(|key| (key.database, key.bytes.to_vec()))
            .collect()
    }
}
