//! Tests replication between three stores: a primary, a replica that is in sync from the start, and a replica that
//! repeats full syncs during writes. All must be equal after each random command. Meanwhile keys expire and are
//! evicted, values are checked out, and the clocks disagree.

use std::collections::{BTreeMap, BTreeSet};

use ringlane_base::{Database, HashSeed, Millis, Now, SLOT_COUNT, Shard, Slot};
use ringlane_command::HandlerLimits;
use ringlane_store::types::Hash;
use ringlane_store::{
    AccessOptions, Budget, Detail, Limits, Listener, Misfit, Options, PackLimits, Policy, Role,
    Stats, Store, SyncId, SyncProgress,
};

use crate::support::contents::{contents, contents_ahead};
use crate::support::lines::{random_line, stream_line};
use crate::support::{Lane, NOW};

const DATABASE: Database = Database(0);
/// The hash tags of the keys. Each tag maps to a different shard.
const TAGS: [&str; 5] = ["a", "b", "c", "d", "e"];

const SLICE_BYTES: usize = 64 << 10;

/// The workload of the primary.
#[derive(Clone, Copy)]
struct Load {
    steps: usize,
    tags: usize,
    names_per_tag: usize,
    /// Generates a command on some of the given keys.
    line: fn(&mut fastrand::Rng, &[&str]) -> String,
    /// The eviction policy, or `None` for unlimited memory.
    policy: Option<Policy>,
}

fn store(seed: u64) -> Store {
    let slots = 0..SLOT_COUNT as u16;
    let options = Options { hash_seed: HashSeed(7), random_seed: seed, databases: 1, slots };
    let mut store = Store::new(options);
    // Low limits produce both packed and large collections.
    store.set_pack_limits(PackLimits {
        zset_max_listpack_entries: 6,
        list_max_listpack_size: -1,
        hash_max_listpack_entries: 6,
        set_max_listpack_entries: 6,
        set_max_intset_entries: 6,
        stream_node_max_entries: 5,
        ..PackLimits::default()
    });
    store.begin_turn(Now::both(NOW));
    store.keep_shards();
    store
}

/// Returns options that record the write time in one of six cases.
fn random_access_options(random: &mut fastrand::Rng) -> AccessOptions {
    AccessOptions { records_write_time: random.u8(..6) == 0, ..AccessOptions::default() }
}

fn lane(store: Store) -> Lane {
    let limits = HandlerLimits { databases: 1, ..HandlerLimits::default() };
    Lane { store, limits, ..Lane::default() }
}

fn set_roles(store: &mut Store, role: Role) {
    Shard::all().for_each(|shard| store.set_role(shard, role));
}

/// A replica's store, with its own clocks.
struct Follower {
    store: Store,
    /// The offset of this store's wall clock from the primary's, in milliseconds.
    wall_ahead: i64,
    steady_ahead: i64,
}

impl Follower {
    fn new(random: &mut fastrand::Rng, role: Role) -> Self {
        let mut store = store(random.u64(..));
        set_roles(&mut store, role);
        // A replica never evicts by itself, so it must ignore this limit.
        store.set_limits(Limits { bytes_max: Some(1), ..Limits::default() });
        let steady_ahead = random.i64(-1_000_000..1_000_000);
        Self { store, wall_ahead: random.i64(-5_000..5_000), steady_ahead }
    }

    fn begin_turn(&mut self, now: Now, wall_ahead: i64) {
        let ahead = |time: Millis, by| Millis(time.0.saturating_add_signed(by));
        let (wall, steady) = (ahead(now.wall, wall_ahead), ahead(now.steady, self.steady_ahead));
        self.store.begin_turn(Now { wall, steady });
    }

    fn follow(&mut self, now: Now, shard: Shard, group: &[u8]) -> Result<(), Misfit> {
        self.begin_turn(now, self.wall_ahead);
        self.store.work(Budget { units: 50 });
        let made_at = self.store.now().steady;
        self.store.follow(shard, group, made_at)
    }
}

/// The progress of a shard's full sync.
#[derive(Clone, Copy, PartialEq)]
enum Stage {
    Syncing(SyncId),
    Synced,
}

struct World {
    first: Lane,
    follower: Follower,
    copier: Follower,
    copies: BTreeMap<Shard, Stage>,
    names: Vec<String>,
    /// The index of the hash tag whose keys are checked out, if any.
    checked_out: Option<usize>,
    empty_bytes: usize,
    load: Load,
    copied: usize,
    /// The keys that have changed since the last comparison.
    changed: BTreeSet<String>,
    case: String,
}

impl World {
    fn new(seed: u64, load: Load, random: &mut fastrand::Rng) -> Self {
        let mut first = store(seed);
        first.listen(Listener::Replicas, Detail::Changes);
        let empty_bytes = first.memory().total();
        let name = |number| {
            let (tag, number) = (number / load.names_per_tag, number % load.names_per_tag);
            format!("{{{}}}{number}", TAGS[tag])
        };
        Self {
            first: lane(first),
            follower: Follower::new(random, Role::Replica),
            copier: Follower::new(random, Role::Absent),
            copies: BTreeMap::new(),
            names: (0..load.tags * load.names_per_tag).map(name).collect(),
            checked_out: None,
            empty_bytes,
            load,
            copied: 0,
            changed: BTreeSet::new(),
            case: String::new(),
        }
    }

    /// Returns the keys that are not checked out.
    fn free(&self) -> Vec<&str> {
        let of_tag = |tag| tag * self.load.names_per_tag..(tag + 1) * self.load.names_per_tag;
        let checked_out = self.checked_out.map(of_tag);
        let names = self.names.iter().enumerate();
        let free = names.filter(|(at, _)| {
            checked_out.as_ref().is_none_or(|checked_out| !checked_out.contains(at))
        });
        free.map(|(_, name)| name.as_str()).collect()
    }

    /// Sends the effect groups to both replicas. During a full sync, a shard may still lack the keys that they change.
    fn send(&mut self) {
        let now = self.first.store.now();
        let mut groups = Vec::new();
        let said =
            self.first.store.unread_effects(Listener::Replicas).flat_map(|effect| effect.keys());
        self.changed.extend(said.map(|key| String::from_utf8(key.bytes.to_vec()).unwrap()));
        self.first.store.take_groups(&mut |shard, group| groups.push((shard, group.clone())));
        for (shard, group) in groups {
            assert_eq!(self.follower.follow(now, shard, &group), Ok(()), "{}", self.case);
            let Some(stage) = self.copies.get(&shard) else { continue };
            let fits = self.copier.follow(now, shard, &group);
            let may_lack = matches!(stage, Stage::Syncing(_)) && fits == Err(Misfit::Differs);
            assert!(may_lack || fits == Ok(()), "{}: {fits:?}", self.case);
        }
    }

    /// Starts, continues or discards the full sync of a random shard.
    fn copy(&mut self, random: &mut fastrand::Rng) {
        let tag = TAGS[random.usize(..self.load.tags)];
        let shard = Shard::of(Slot::of(tag.as_bytes()));
        let stage = self.copies.get(&shard).copied();
        let breaks = random.u8(..if stage == Some(Stage::Synced) { 10 } else { 60 }) == 0;
        if !breaks {
            return self.next_sync_part(shard);
        }
        if let Some(Stage::Syncing(id)) = stage {
            self.first.store.end_sync(id);
        }
        self.copier.store.set_role(shard, Role::Absent);
        self.copies.remove(&shard);
    }

    /// Starts a shard's full sync, or transfers its next part.
    fn next_sync_part(&mut self, shard: Shard) {
        match self.copies.get(&shard) {
            None => {
                self.copier.store.set_role(shard, Role::Replica);
                let id = self.first.store.begin_sync(shard);
                self.copies.insert(shard, Stage::Syncing(id));
            }
            Some(Stage::Synced) => {}
            Some(&Stage::Syncing(id)) => {
                let (copied, group) = self.first.store.next_sync_part(id, SLICE_BYTES);
                let now = self.first.store.now();
                assert_eq!(self.copier.follow(now, shard, &group), Ok(()), "{}", self.case);
                match copied {
                    SyncProgress::Some | SyncProgress::Waits => {}
                    SyncProgress::All => {
                        self.first.store.end_sync(id);
                        self.copies.insert(shard, Stage::Synced);
                        self.copied += 1;
                        self.changed.extend(self.names.iter().cloned());
                    }
                    SyncProgress::Lost => panic!("{}: there are few keys", self.case),
                }
            }
        }
    }

    /// Checks out the keys of one slot, changes them in another store, and returns them. Commands on other keys run
    /// meanwhile.
    fn check_out(&mut self, random: &mut fastrand::Rng) {
        let (tag, count) = (random.usize(..self.load.tags), self.load.names_per_tag);
        let names = self.names[tag * count..][..count].to_vec();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        let mut elsewhere = lane(store(random.u64(..)));
        elsewhere.store.begin_turn(self.first.store.now());
        let store = &mut self.first.store;
        store.pin(Slot::of(names[0].as_bytes()));
        for name in &names {
            let key = store.key(DATABASE, name.as_bytes());
            elsewhere.store.give_back(&key, store.check_out(&key));
        }
        self.checked_out = Some(tag);
        elsewhere.store.listen(Listener::Replicas, store.listening());
        let mut said = String::new();
        for _ in 0..random.usize(..12) {
            let command = (self.load.line)(random, &names);
            elsewhere.store.set_access_options(random_access_options(random));
            elsewhere.say(&command);
            said.extend(command.chars().take(200).chain([';']));
            self.step(random);
        }
        self.checked_out = None;
        let effects = elsewhere.store.take_effects();
        elsewhere.store.listen(Listener::Replicas, Detail::Nothing);
        let store = &mut self.first.store;
        for name in &names {
            let key = store.key(DATABASE, name.as_bytes());
            elsewhere.store.pin(key.slot);
            store.give_back(&key, elsewhere.store.check_out(&key));
        }
        store.record_effects(&effects);
        store.unpin(Slot::of(names[0].as_bytes()));
        self.case = format!("elsewhere: {said}");
        self.send();
        self.compare(random);
    }

    fn step(&mut self, random: &mut fastrand::Rng) {
        if let Some(policy) = self.load.policy.filter(|_| random.u8(..100) == 0) {
            let bytes_max = Some(self.empty_bytes + random.usize(32 << 10..512 << 10));
            self.first.store.set_limits(Limits { bytes_max, entries_max: None, policy });
        }
        if random.u8(..4) == 0 {
            self.first.wait(random.u64(..1_500));
        }
        if random.u8(..8) == 0 {
            self.first.store.work(Budget { units: random.u32(1..100) });
        }
        self.first.store.set_access_options(random_access_options(random));
        let flushes = self.checked_out.is_none() && random.u16(..500) == 0;
        let command =
            if flushes { "FLUSHALL".into() } else { (self.load.line)(random, &self.free()) };
        self.first.say(&command);
        self.case = command.chars().take(200).collect();
        if random.bool() {
            self.first.store.end_group();
        }
        self.send();
        self.copy(random);
        self.compare(random);
    }

    /// Compares the changed keys, and occasionally all keys.
    fn compare(&mut self, random: &mut fastrand::Rng) {
        let now = self.first.store.now();
        let changed = std::mem::take(&mut self.changed);
        let all = random.u8(..100) == 0;
        let free = self.free().into_iter().filter(|name| all || changed.contains(*name));
        for name in free.map(str::to_owned).collect::<Vec<_>>() {
            let name = name.as_bytes();
            let ours = contents(&mut self.first.store, DATABASE, name);
            // The read may have expired the key.
            self.send();
            let whole = self.copies.get(&Shard::of(Slot::of(name))) == Some(&Stage::Synced);
            for other in [Some(&mut self.follower), whole.then_some(&mut self.copier)] {
                let Some(other) = other else { continue };
                other.begin_turn(now, 0);
                let ahead = other.steady_ahead;
                let theirs = contents_ahead(&mut other.store, DATABASE, name, ahead);
                assert_eq!(ours, theirs, "{}: {}", self.case, name.escape_ascii());
            }
        }
        for (place, tag) in TAGS.iter().enumerate() {
            if self.checked_out == Some(place) {
                continue; // A checked-out slot is replicated only after it is returned.
            }
            let shard = Shard::of(Slot::of(tag.as_bytes()));
            let counts = |store: &Store| {
                let counts = store.shard_counts(shard);
                (counts.keys, counts.expiring)
            };
            let ours = counts(&self.first.store);
            assert_eq!(ours, counts(&self.follower.store), "{}", self.case);
            if self.copies.get(&shard) == Some(&Stage::Synced) {
                assert_eq!(ours, counts(&self.copier.store), "{}", self.case);
            }
        }
        assert_eq!((self.follower.store.len(DATABASE), self.copier.store.len(DATABASE)), (0, 0));
    }

    /// Promotes the replica, as if the primary had failed.
    fn take_over(mut self) {
        let store = &mut self.follower.store;
        let (keys, expiring) = (self.first.store.len(DATABASE), self.first.store.expires(DATABASE));
        set_roles(store, Role::Own);
        assert_eq!((store.len(DATABASE), store.expires(DATABASE)), (keys, expiring));
        store.set_limits(Limits::default());
        for _ in 0..100 {
            store.begin_turn(store.now().plus(1_000));
            while store.work(Budget { units: 1_000 }).more {}
        }
        // Some hashes are removed because their last field expires.
        assert!(store.len(DATABASE) <= keys - expiring);
        assert_eq!((store.expires(DATABASE), store.fielded(DATABASE)), (0, 0));
        set_roles(store, Role::Absent);
        while store.work(Budget { units: 1_000 }).more {}
        assert_eq!((store.len(DATABASE), store.memory().blobs), (0, 0));
    }
}

/// Generates a command for any type. Some commands create values that are synced in several parts.
fn any_line(random: &mut fastrand::Rng, names: &[&str]) -> String {
    let mut name = || names[random.usize(..names.len())];
    let (one, other) = (name(), name());
    match random.u8(..40) {
        0..6 => long_line(random, &[one]),
        6..14 => stream_line(random, [one, other]),
        _ => loop {
            let line = random_line(random, names);
            // There is only one database, and a flush must not run while keys are checked out.
            if !line.starts_with("SELECT") && !line.starts_with("FLUSH") {
                return line;
            }
        },
    }
}

/// Generates a command on a value that is long enough to be synced in several parts. It usually matches the key's type.
fn long_line(random: &mut fastrand::Rng, names: &[&str]) -> String {
    let at = random.usize(..names.len());
    let (one, other, n) = (names[at], names[random.usize(..names.len())], random.u8(..20));
    let type_number = if names.len() == 1 || n == 0 { random.usize(..6) } else { at % 6 };
    let choice = if random.u8(..8) == 0 { 6 } else { type_number };
    let mut long = || "v".repeat(random.usize(10_000..30_000));
    match (choice, n % 3) {
        (0, 0) => format!("SETRANGE {one} {} {}", u32::from(n) * 9_000, long()),
        (0, _) => format!("APPEND {one} {}{}{}", long(), long(), long()),
        (1, 0) => format!("LPOP {one} {}", n / 4),
        (1, _) => format!("RPUSH {one} {} {n} {} {} {}", long(), long(), long(), long()),
        (2, 0) => format!("HDEL {one} {n} b{} c{}", n / 2, n / 3),
        (2, _) => format!("HSET {one} {n} {} b{n} {} c{n} {}", long(), long(), long()),
        (3, 0) => format!("SPOP {one} {}", n / 3),
        (3, _) => format!("SADD {one} a{} b{n} c{}", long(), long()),
        (4, 0) => format!("ZPOPMAX {one} {}", n / 3),
        (4, _) => format!("ZADD {one} {n} a{n} 2 b{} {n} c{}", long(), long()),
        (5, 0) => format!("XTRIM {one} MAXLEN {n}"),
        (5, _) => format!("XADD {one} * a {} b {} c {n}", long(), long()),
        _ => match n {
            0..4 => format!("DEL {one}"),
            4..8 => format!("RENAME {one} {other}"),
            8..12 => format!("COPY {one} {other} REPLACE"),
            _ => format!("EXPIRE {one} {n}"),
        },
    }
}

/// Generates a command on small values. The varying number of keys makes the hash tables' segments split, merge and
/// shrink.
fn small_line(random: &mut fastrand::Rng, names: &[&str]) -> String {
    let mut text = || "v".repeat(random.usize(100..400));
    let value = text();
    let name = names[random.usize(..names.len())];
    match random.u8(..60) {
        0 | 1 => {
            let most = names.iter().filter(|_| random.u8(..20) > 0);
            most.fold("DEL".to_owned(), |line, name| line + " " + name)
        }
        2 | 3 => {
            let some = names.iter().filter(|_| random.bool());
            some.fold("MSET".to_owned(), |line, name| line + " " + name + " " + &value)
        }
        4..20 => format!("DEL {name}"),
        _ => format!("SET {name} {value}"),
    }
}

fn run(seed: u64, load: Load) -> Stats {
    println!("seed {seed}, {:?}", load.policy);
    let mut random = fastrand::Rng::with_seed(seed);
    let mut world = World::new(seed, load, &mut random);
    for _ in 0..load.steps {
        if random.u8(..20) == 0 {
            world.check_out(&mut random);
        }
        world.step(&mut random);
    }
    let stats = *world.first.store.stats();
    assert!(world.copied > 5, "{stats:?}, {} copies", world.copied);
    world.take_over();
    stats
}

#[test]
fn replicas_equal_their_primary_at_every_point() {
    for (seed, policy) in (1..).zip(Policy::ALL) {
        let load = Load {
            steps: 1_500,
            tags: TAGS.len(),
            names_per_tag: 7,
            line: any_line,
            policy: Some(policy),
        };
        let stats = run(seed, load);
        assert!(stats.expired > 0, "{stats:?}");
        assert_eq!(stats.evicted > 0, policy != Policy::NoEviction, "{stats:?}");
    }
}

#[test]
fn long_values_are_copied_in_parts_while_they_change() {
    for seed in 1..4 {
        let (line, policy) = (long_line, None);
        run(seed, Load { steps: 1_000, tags: 2, names_per_tag: 6, line, policy });
    }
}

#[test]
fn slots_are_copied_while_their_segments_split_and_merge() {
    for seed in 1..4 {
        let (line, policy) = (small_line, None);
        run(seed, Load { steps: 2_000, tags: 2, names_per_tag: 700, line, policy });
    }
}

/// A long value is synced in parts. If the primary removes the elements synced so far, the replica's key becomes empty
/// and is removed, although the rest of the value has yet to arrive. The stores must still end up equal.
#[test]
fn a_value_changes_between_two_of_its_parts() {
    let long = "v".repeat(30_000);
    let hash = (0..9).fold(String::new(), |line, field| format!("{line} {field} {long}"));
    let list = format!("RPUSH {{a}}1{}", format!(" {long}").repeat(9));
    // Each case has commands that create the value, and commands that change it once a part has been synced.
    let cases = [
        (vec![format!("HSET {{a}}1{hash}"), "EXPIRE {a}1 100".into()], vec!["HDEL {a}1 COPIED"]),
        (vec![list.clone()], vec!["FLUSHALL", &list]),
        (vec![list.clone()], vec!["LPUSH {a}1 first"]),
        (vec![list.clone()], vec!["DEL {a}1", "SET {a}1 text"]),
    ];
    let mut random = fastrand::Rng::with_seed(7);
    for (made, changed) in cases {
        let load =
            Load { steps: 0, tags: 1, names_per_tag: 2, line: |_, _| String::new(), policy: None };
        let mut world = World::new(7, load, &mut random);
        let say = |world: &mut World, line: &str| {
            assert!(!world.first.say(line).starts_with('-'), "{line}");
            world.send();
        };
        for line in made {
            say(&mut world, &line);
        }
        let shard = Shard::of(Slot::of(b"a"));
        while world.copier.store.shard_counts(shard).keys == 0 {
            world.next_sync_part(shard);
        }
        let key = world.copier.store.key(DATABASE, b"{a}1");
        let copied = match world.copier.store.view::<Hash>(&key) {
            Ok(Some(hash)) => hash.iter().map(|(field, _)| field.to_vec()).collect(),
            _ => Vec::new(),
        };
        assert!(copied.len() < 9, "a part of it");
        let copied = String::from_utf8(copied.join(&b' ')).unwrap();
        for line in changed {
            say(&mut world, &line.replace("COPIED", &copied));
        }
        while world.copies.get(&shard) != Some(&Stage::Synced) {
            world.next_sync_part(shard);
        }
        world.compare(&mut random);
    }
}
