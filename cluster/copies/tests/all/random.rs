//! Tests replication under random commands of every type, while keys expire, are evicted and are checked out, links
//! break, primaries change and nodes restart. Whenever a replica has all of its primary's groups, both must hold the
//! same data.

use ringlane_base::{HashSeed, SLOT_COUNT, Slot};
use ringlane_cluster_core::{Member, Step};
use ringlane_command::HandlerLimits;
use ringlane_store::{
    AccessOptions, ColdOptions, Detail, FetchFor, Limits, Listener, Options, Policy, Spill, Store,
};

use crate::support::Lane;
use crate::support::lines::{random_line, stream_line};
use crate::world::{Ahead, DATABASE, Storage, World, shard_of};

/// The names of a tag are of one slot, each of another shard.
const TAGS: [&str; 3] = ["a", "b", "c"];
const NAMES_PER_TAG: usize = 6;
const STEPS: usize = 3_000;

struct Run {
    world: World,
    random: fastrand::Rng,
    names: Vec<Vec<String>>,
    checked_out: Option<CheckedOut>,
    /// How often a replica was found to have caught up.
    equal: usize,
    late: usize,
}

/// Keys of a tag that are checked out to a separate store.
struct CheckedOut {
    at: usize,
    by: Member,
    tag: usize,
    elsewhere: Lane,
    ticket: ringlane_store::FetchTicket,
}

impl Run {
    fn new(seed: u64, nodes: usize) -> Self {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut clock = |by: i64| random.i64(-by..by);
        let ahead: Vec<Ahead> = (0..nodes)
            .map(|_| Ahead {
                wall_ms: clock(5_000),
                steady_ms: clock(1_000_000),
                boot_ms: clock(1_000_000_000),
            })
            .collect();
        let name = |tag: &&str| (0..NAMES_PER_TAG).map(|n| format!("{{{tag}}}{n}")).collect();
        let names = TAGS.iter().map(name).collect();
        let world = World::with_clocks(&ahead);
        Self { world, random, names, checked_out: None, equal: 0, late: 0 }
    }

    fn names(&self, tag: usize) -> Vec<String> {
        self.names[tag].clone()
    }

    fn step(&mut self) {
        if self.random.u8(..100) == 0 {
            self.world.lost = [0, 0, 10][self.random.usize(..3)];
        }
        for _ in 0..self.random.usize(..6) {
            self.command();
        }
        match self.random.u16(..400) {
            0..6 => self.change_assignments(),
            6..10 => self.fail_over(),
            10..14 => {
                let nodes = self.world.nodes.len();
                let (a, b) = (self.random.usize(..nodes), self.random.usize(..nodes));
                self.world.cut(a, b, self.random.u64(..2_000));
            }
            14 => {
                let at = self.random.usize(..self.world.nodes.len());
                self.checked_out.take_if(|checked_out| checked_out.at == at);
                self.world.restart(at);
            }
            15..20 => self.limit(),
            20..60 if self.checked_out.is_none() => self.check_out(),
            60..75 => self.give_back(),
            _ => {}
        }
        let after_ms = if self.random.u8(..50) == 0 { 700 } else { self.random.u64(..20) };
        self.world.turns(after_ms);
        for tag in 0..TAGS.len() {
            if self.checked_out.as_ref().is_none_or(|checked_out| checked_out.tag != tag) {
                let names = self.names(tag);
                let names: Vec<&str> = names.iter().map(String::as_str).collect();
                self.equal += self.world.compare(&names);
            }
        }
    }

    /// Runs a command on a primary.
    fn command(&mut self) {
        let (at, tag) =
            (self.random.usize(..self.world.nodes.len()), self.random.usize(..TAGS.len()));
        let names = self.names(tag);
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        let is_on_strings = self.world.nodes[0].storage.cold.is_some() && self.random.bool();
        let line = if is_on_strings {
            string_line(&mut self.random, &names)
        } else {
            line(&mut self.random, &names)
        };
        // Some clients have it kept when they write.
        let access_options = AccessOptions {
            records_write_time: self.random.u8(..6) == 0,
            ..AccessOptions::default()
        };
        if let Some(checked_out) = self
            .checked_out
            .as_mut()
            .filter(|checked_out| checked_out.at == at && checked_out.tag == tag)
        {
            checked_out.elsewhere.store.set_access_options(access_options);
            checked_out.elsewhere.say(&line);
            return;
        }
        let node = &mut self.world.nodes[at];
        if node.replicas.takes_writes(shard_of(TAGS[tag])) {
            if self.random.u16(..300) == 0 && self.checked_out.is_none() {
                node.lane.say("FLUSHALL");
            }
            node.lane.store.set_access_options(access_options);
            node.say(&names, &line);
            if self.random.bool() {
                node.lane.store.end_group();
            }
        }
    }

    /// Spills or promotes a value on its primary, and returns whether it is cold now.
    fn move_value(&mut self) -> bool {
        let name = &self.names[self.random.usize(..TAGS.len())][self.random.usize(..NAMES_PER_TAG)];
        let Some(at) = self.world.primary(shard_of(name)) else { return false };
        let node = &mut self.world.nodes[at];
        node.disk.faults.delay_steps_max = self.random.u32(..4);
        let ticket = node.fetch(&[name], FetchFor::Background);
        let store = &mut node.lane.store;
        let key = store.key(DATABASE, name.as_bytes());
        let is_cold = if store.is_cold(&key) {
            !store.promote(&key)
        } else {
            store.spill(&key) == Spill::Done
        };
        store.release_ticket(ticket);
        is_cold
    }

    fn try_step(&mut self, tag: usize, step: Step) {
        self.world.try_change(shard_of(TAGS[tag]), step);
    }

    fn change_assignments(&mut self) {
        let tag = self.random.usize(..TAGS.len());
        let member = self.world.member(self.random.usize(..self.world.nodes.len()));
        let step = match self.random.u8(..8) {
            0 => Step::Leave(member),
            1..4 => Step::Prefer(member),
            _ => Step::Add(member),
        };
        self.try_step(tag, step);
        if self.world.row(shard_of(TAGS[tag])).epoch.0 == 0 {
            self.try_step(tag, Step::Begin(member));
        }
    }

    /// Fences a primary that is still alive.
    fn fail_over(&mut self) {
        let checked_out = self
            .checked_out
            .as_ref()
            .map(|checked_out| checked_out.tag)
            .filter(|_| self.random.bool());
        let tag = checked_out.unwrap_or_else(|| self.random.usize(..TAGS.len()));
        self.try_step(tag, Step::Fence);
    }

    fn limit(&mut self) {
        let policy = Policy::ALL[self.random.usize(..Policy::ALL.len())];
        let at = self.random.usize(..self.world.nodes.len());
        let store = &mut self.world.nodes[at].lane.store;
        let bytes_max = self
            .random
            .bool()
            .then(|| store.memory().total().saturating_sub(self.random.usize(..1 << 20)));
        store.set_limits(Limits { bytes_max, entries_max: None, policy });
    }

    fn check_out(&mut self) {
        let tag = self.random.usize(..TAGS.len());
        let Some(at) = self.world.primary(shard_of(TAGS[tag])) else { return };
        let by = self.world.member(at);
        let ticket = self.world.nodes[at].fetch(&self.names[tag], FetchFor::Client);
        let store = &mut self.world.nodes[at].lane.store;
        let options = Options {
            hash_seed: HashSeed(7),
            random_seed: 7,
            databases: 1,
            slots: 0..SLOT_COUNT as u16,
        };
        let limits = HandlerLimits { databases: 1, ..HandlerLimits::default() };
        let mut elsewhere = Lane { store: Store::new(options), limits, ..Lane::default() };
        elsewhere.store.begin_turn(store.now());
        store.pin(Slot::of(TAGS[tag].as_bytes()));
        for name in &self.names[tag] {
            let key = store.key(DATABASE, name.as_bytes());
            elsewhere.store.give_back(&key, store.check_out(&key));
        }
        elsewhere.store.listen(Listener::Replicas, store.listening());
        self.checked_out = Some(CheckedOut { at, by, tag, elsewhere, ticket });
    }

    fn give_back(&mut self) {
        let Some(CheckedOut { at, by, tag, mut elsewhere, ticket }) = self.checked_out.take()
        else {
            return;
        };
        let node = &mut self.world.nodes[at];
        assert_eq!(node.me, by);
        self.late += usize::from(!node.replicas.takes_writes(shard_of(TAGS[tag])));
        let store = &mut node.lane.store;
        let effects = elsewhere.store.take_effects();
        elsewhere.store.listen(Listener::Replicas, Detail::Nothing);
        for name in &self.names[tag] {
            let key = store.key(DATABASE, name.as_bytes());
            elsewhere.store.pin(key.slot);
            store.give_back(&key, elsewhere.store.check_out(&key));
        }
        store.record_effects(&effects);
        store.release_ticket(ticket);
        store.end_group();
        store.unpin(Slot::of(TAGS[tag].as_bytes()));
    }

    /// Ends all faults and lets all replicas catch up. Returns how many shadow replicas were adopted.
    fn heal(mut self) -> u64 {
        self.give_back();
        self.world.lost = 0;
        for node in &mut self.world.nodes {
            node.lane.store.set_limits(Limits::default());
        }
        for _ in 0..5 {
            for tag in 0..TAGS.len() {
                for at in 0..self.world.nodes.len() {
                    self.try_step(tag, Step::Add(self.world.member(at)));
                }
            }
            self.world.settle();
        }
        for tag in 0..TAGS.len() {
            let names = self.names(tag);
            let names: Vec<&str> = names.iter().map(String::as_str).collect();
            let row = self.world.row(shard_of(names[0])).clone();
            assert_eq!(self.world.compare(&names), self.world.nodes.len() - 1, "{row:?}");
        }
        self.world.nodes.iter().map(|node| node.replicas.stats().replaced).sum()
    }
}

/// A command about some of these keys.
fn line(random: &mut fastrand::Rng, names: &[&str]) -> String {
    let mut name = || names[random.usize(..names.len())];
    let (one, other) = (name(), name());
    match random.u8(..60) {
        // Too long to go at once.
        0 => format!("SET {one} {}", "v".repeat(random.usize(200_000..500_000))),
        1..8 => format!("RPUSH {one} {}", "v".repeat(random.usize(10_000..60_000))),
        8..16 => stream_line(random, [one, other]),
        _ => loop {
            let line = random_line(random, names);
            if !line.starts_with("SELECT") && !line.starts_with("FLUSH") {
                return line;
            }
        },
    }
}

/// A command whose effect may build on a string.
fn string_line(random: &mut fastrand::Rng, names: &[&str]) -> String {
    let mut name = || names[random.usize(..names.len())];
    let (one, other) = (name(), name());
    match random.u8(..6) {
        0 => format!("APPEND {one} +"),
        1 => format!("SETRANGE {one} 1 v"),
        2 => format!("RENAME {one} {other}"),
        3 => format!("COPY {one} {other} REPLACE"),
        _ => format!("SET {one} {}", "v".repeat([5, 5, 5, 70_000][random.usize(..4)])),
    }
}

/// Runs six seeds, and more until all has happened that is looked for.
fn check(first_seed: u64, nodes: usize) {
    let (mut equal, mut late, mut replaced) = (0, 0, 0);
    for seed in first_seed..first_seed + 30 {
        println!("seed {seed}, {nodes} nodes");
        let mut run = Run::new(seed, nodes);
        for step in 0..STEPS {
            if step == STEPS / 4 {
                assert_eq!(run.world.steady_batches, 0);
                run.world.upgrade();
            }
            run.step();
        }
        assert!(run.world.steady_batches > 0);
        (equal, late) = (equal + run.equal, late + run.late);
        replaced += run.heal();
        if seed >= first_seed + 5 && equal > STEPS && late > 0 && (replaced > 0 || nodes > 2) {
            return;
        }
    }
    panic!("{equal} times equal, {late} late changes, {replaced} copies replaced");
}

#[test]
fn a_replica_that_has_caught_up_equals_its_primary() {
    check(0, 3);
}

/// Without a third replica, the second one stays in sync until its shadow replica is complete.
#[test]
fn two_nodes_hold_the_same() {
    check(100, 2);
}

/// No replica ever needs a value from its disk, which the world would report as a misfit. `RINGLANE_SEEDS` runs more seeds.
#[test]
fn replicas_with_cold_values_equal_their_primaries() {
    let mut spilled = 0;
    for seed in 0..std::env::var("RINGLANE_SEEDS").map_or(3, |it| it.parse().unwrap()) {
        println!("seed {seed}");
        let mut run = Run::new(seed, 2 + seed as usize % 3);
        run.world.upgrade();
        // A fourth node has no file.
        for node in run.world.nodes.iter_mut().take(3) {
            let options = ColdOptions {
                spills_all: true,
                memory_bytes: 4 << 20,
                read_timeout_ms: 600_000,
                ..ColdOptions::new(32 << 20)
            };
            node.set_storage(Storage { cold: Some(options), limit: None });
        }
        for _ in 0..STEPS {
            spilled += usize::from(run.move_value());
            run.step();
        }
        run.heal();
    }
    assert!(spilled > STEPS / 10, "{spilled}");
}
