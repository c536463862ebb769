//! This test runs random operations on a store and on a plain map in many configurations, and compares them at every
//! step. `RINGLANE_MODEL_OPERATIONS` scales it. A failure prints the seed that reproduces it.

use std::collections::{BTreeSet, HashMap};

use bytes::Bytes;
use ringlane_base::{Clock, Database, Due, HashSeed, Millis, Now};
use ringlane_store::{
    AccessOptions, Budget, Detail, Effect, Expiry, Exported, Key, Limits, Listener, Name, NewValue,
    Options, OwnedValue, Policy, Removal, Stamp, Store, Value,
};

const DATABASES: u8 = 4;

/// What one world is like.
#[derive(Clone, Copy, Debug)]
struct World {
    seed: u64,
    /// How many different keys there are.
    keys: u32,
    /// One value in so many has an allocation of its own.
    blobs: u32,
    /// Slots: 1 makes every key fall into few slots by its hash tag.
    tags: u32,
    limits: Limits,
    /// How often a database is flushed: one operation in so many.
    flushes: u32,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct ModelEntry {
    text: Vec<u8>,
    expiry: Option<Due>,
    updated: Option<Millis>,
}

type Model = HashMap<(u8, Vec<u8>), ModelEntry>;

fn text_of(value: &Value<'_>) -> Vec<u8> {
    match value {
        Value::Text(text) => text.to_vec(),
        Value::Integer(integer) => integer.to_string().into_bytes(),
        Value::Blob(blob) => blob.to_vec(),
        Value::Collection(_) => panic!("only strings are set here"),
    }
}

fn options(seed: u64) -> Options {
    Options { hash_seed: HashSeed(seed), random_seed: seed, databases: DATABASES, slots: 0..16384 }
}

fn owned_text(value: &OwnedValue) -> Vec<u8> {
    text_of(&value.as_value())
}

/// Applies an effect to the model.
fn apply(model: &mut Model, effect: &Effect<'_>) {
    let place = |key: Name<'_>| (key.database.0, key.bytes.to_vec());
    match *effect {
        Effect::Text { key, text, expiry } => {
            model.insert(place(key), ModelEntry { text: text.to_vec(), expiry, updated: None });
        }
        Effect::Integer { key, integer, expiry } => {
            let text = integer.to_string().into_bytes();
            model.insert(place(key), ModelEntry { text, expiry, updated: None });
        }
        Effect::Patch { key, offset, bytes } => {
            let held = model.entry(place(key)).or_default();
            patch(&mut held.text, offset as usize, bytes);
        }
        Effect::Rename { .. } | Effect::Copy { .. } => panic!("values are brought by `import`"),
        Effect::Collection { .. } | Effect::Edit { .. } => panic!("only strings are set here"),
        Effect::Touch { .. } => panic!("all is wanted"),
        Effect::End {}
        | Effect::EndOf { .. }
        | Effect::Updated { .. }
        | Effect::Slide { .. }
        | Effect::Spill { .. }
        | Effect::Invalidate { .. }
        | Effect::Cutoff { .. }
        | Effect::Clock { .. }
        | Effect::Absent { .. }
        | Effect::Queue { .. }
        | Effect::Record { .. }
        | Effect::Progress { .. }
        | Effect::Summary { .. }
        | Effect::Published { .. }
        | Effect::Usage { .. } => {}
        Effect::Expire { key, expiry } => {
            model.get_mut(&place(key)).expect("only what exists changes").expiry = expiry;
        }
        Effect::Metadata { key, stamp, .. } => {
            let at = stamp.map(Stamp::time);
            model.get_mut(&place(key)).expect("only what exists changes").updated = at;
        }
        Effect::Remove { key, .. } => {
            assert!(model.remove(&place(key)).is_some(), "only what exists goes");
        }
        Effect::Flush { database: None } => model.clear(),
        Effect::Flush { database: Some(database) } => {
            model.retain(|(number, _), _| *number != database.0);
        }
        Effect::Swap { a, b } => {
            *model = std::mem::take(model)
                .into_iter()
                .map(|((number, key), held)| {
                    let number = match number {
                        _ if number == a.0 => b.0,
                        _ if number == b.0 => a.0,
                        _ => number,
                    };
                    ((number, key), held)
                })
                .collect();
        }
    }
}

/// Overwrites a text from an offset on; zeros fill a gap.
fn patch(text: &mut Vec<u8>, offset: usize, bytes: &[u8]) {
    let end = offset + bytes.len();
    text.resize(text.len().max(end), 0);
    text[offset..end].copy_from_slice(bytes);
}

struct Run {
    world: World,
    rng: fastrand::Rng,
    store: Store,
    /// A replica that applies the store's effects and has another hash seed.
    replica: Store,
    model: Model,
    now: Now,
    evicted: u64,
    /// What is written is dated.
    dates: bool,
}

impl Run {
    fn new(world: World) -> Self {
        let mut store = Store::new(options(world.seed));
        store.listen(Listener::Replicas, Detail::Changes);
        store.set_limits(world.limits);
        let now = Now::both(Millis(1_700_000_000_000));
        store.begin_turn(now);
        let mut replica = Store::new(options(world.seed ^ 1));
        replica.begin_turn(Now::both(Millis(0)));
        let rng = fastrand::Rng::with_seed(world.seed);
        Self { world, rng, store, replica, model: Model::new(), now, evicted: 0, dates: false }
    }

    fn key_bytes(&mut self) -> Vec<u8> {
        let number = self.rng.u32(..self.world.keys);
        let tag = number % self.world.tags;
        let mut key = format!("{{{tag}}}key:{number}").into_bytes();
        if number.is_multiple_of(7) {
            key.extend(std::iter::repeat_n(b'x', (number % 300) as usize));
        }
        if number.is_multiple_of(5003) {
            key.extend(std::iter::repeat_n(b'y', 40_000));
        }
        key
    }

    fn text(&mut self) -> Vec<u8> {
        let len = match self.rng.u32(..10) {
            0 => return self.rng.i64(..).to_string().into_bytes(),
            1 => return self.rng.i8(..).to_string().into_bytes(),
            2 => return self.rng.i32(..).to_string().into_bytes(),
            3..6 => self.rng.usize(..32),
            6..9 => self.rng.usize(..300),
            _ => self.rng.usize(..5000),
        };
        let len = if self.rng.u32(..self.world.blobs) == 0 { len + 16_000 } else { len };
        let byte = self.rng.u8(b'a'..=b'z');
        vec![byte; len]
    }

    fn expiry(&mut self) -> Expiry {
        let clock = Clock::ALL[usize::from(self.rng.bool())];
        let here = self.now.on(clock);
        match self.rng.u32(..6) {
            0 => Expiry::Keep,
            1 => Expiry::At(Due::on(clock, here.plus(self.rng.u64(1..200)))),
            2 => Expiry::At(Due::on(clock, here.plus(self.rng.u64(1..200_000)))),
            3 => Expiry::At(Due::on(clock, Millis(here.0 - self.rng.u64(..2)))),
            _ => Expiry::Never,
        }
    }

    /// Takes the effects since the last time into model and replica.
    fn follow(&mut self) {
        for effect in &self.store.take_effects() {
            if let Effect::Remove { cause: Removal::Evicted, .. } = effect {
                self.evicted += 1;
            }
            apply(&mut self.model, &effect);
            self.replica.apply(&effect).expect("it fits what is there");
        }
    }

    fn held(&self, database: Database, key: &[u8]) -> Option<&ModelEntry> {
        self.model.get(&(database.0, key.to_vec()))
    }

    /// Compares one key in the store, the model and the replica.
    fn compare(&mut self, database: Database, bytes: &[u8]) {
        let key = self.store.key(database, bytes);
        let in_store = self.store.peek(&key).map(|value| text_of(&value));
        let expiry = self.store.expiry(&key).flatten();
        let updated = self.store.updated(&key).flatten();
        self.follow();
        let held = self.held(database, bytes);
        assert_eq!(in_store.as_ref(), held.map(|held| &held.text), "{:?}", self.world);
        assert_eq!(expiry, held.and_then(|held| held.expiry), "{:?}", self.world);
        assert_eq!(updated, held.and_then(|held| held.updated), "{:?}", self.world);
        let key = self.replica.key(database, bytes);
        let in_replica = self.replica.peek(&key).map(|value| text_of(&value));
        assert_eq!(in_store, in_replica, "{:?}", self.world);
        assert_eq!(expiry, self.replica.expiry(&key).flatten(), "{:?}", self.world);
        assert_eq!(updated, self.replica.updated(&key).flatten(), "{:?}", self.world);
    }

    /// When a key was last written that is written now, if it keeps that.
    fn updated(&self, before: Option<&ModelEntry>) -> Option<Millis> {
        let kept = before.is_some_and(|held| held.updated.is_some());
        // A stamp never goes back, and its counter carries into its time.
        let next = Stamp(self.store.clock().0 + (1 << 8));
        (kept || self.dates || self.store.keeps_updated()).then_some(self.now.wall.max(next.time()))
    }

    /// What a write must leave behind.
    fn expect(&mut self, key: &Key<'_>, expected: ModelEntry) {
        self.follow();
        let held = self.held(key.database, key.bytes).cloned();
        if expected.expiry.is_some_and(|at| at.is_due(self.now)) {
            assert_eq!(held, None, "{:?}", self.world);
        } else {
            assert_eq!(held, Some(expected), "{:?}", self.world);
        }
    }

    fn operation(&mut self) {
        let database = Database(if self.rng.u32(..3) == 0 { self.rng.u8(..DATABASES) } else { 0 });
        let bytes = self.key_bytes();
        let key = self.store.key(database, &bytes);
        // So that what the operation finds is what the model holds.
        self.compare(database, &bytes);
        let before = self.held(database, &bytes).cloned();
        match self.rng.u32(..100) {
            0..40 => self.set(&key, before),
            40..50 => {
                let removed = self.store.remove(&key, Removal::Deleted);
                assert_eq!(removed, before.is_some());
            }
            50..58 => self.append(&key, before),
            58..64 => self.set_range(&key, before),
            64..72 => {
                let expiry = match self.expiry() {
                    Expiry::At(at) => Some(at),
                    Expiry::Keep | Expiry::Never => None,
                };
                assert_eq!(self.store.set_expiry(&key, expiry), before.is_some());
                if let Some(before) = before
                    && (self.evicted == 0 || self.store.expiry(&key).is_some())
                {
                    self.expect(&key, ModelEntry { expiry, ..before });
                }
            }
            72..86 => {
                let hits = self.store.stats().reads.hits;
                let value = self.store.get(&key).map(|value| text_of(&value));
                assert_eq!(value, before.map(|held| held.text));
                assert_eq!(self.store.stats().reads.hits - hits, u64::from(value.is_some()));
            }
            86..92 => self.time_passes(),
            92..97 => {
                self.store.work(Budget { units: self.rng.u32(1..400) });
            }
            97 => self.move_key(&key),
            _ => self.whole(database),
        }
        self.follow();
        self.compare(database, &bytes);
    }

    fn set(&mut self, key: &Key<'_>, before: Option<ModelEntry>) {
        let text = self.text();
        let expiry = self.expiry();
        let updated = self.updated(before.as_ref());
        let blob = Bytes::from(text.clone());
        let new = if self.rng.bool() { NewValue::Text(&text) } else { NewValue::Blob(&blob) };
        if self.store.set(key, new, expiry).is_err() {
            assert!(self.world.limits.bytes_max.is_some());
            return;
        }
        let expiry = match expiry {
            Expiry::Keep => before.and_then(|held| held.expiry),
            Expiry::Never => None,
            Expiry::At(at) => Some(at),
        };
        self.expect(key, ModelEntry { text, expiry, updated });
    }

    fn append(&mut self, key: &Key<'_>, before: Option<ModelEntry>) {
        let (added, updated) = (self.text(), self.updated(before.as_ref()));
        let Ok(len) = self.store.append(key, &added) else { return };
        let ModelEntry { mut text, expiry, .. } = before.unwrap_or_default();
        text.extend(added);
        assert_eq!(len, text.len());
        self.expect(key, ModelEntry { text, expiry, updated });
    }

    fn set_range(&mut self, key: &Key<'_>, before: Option<ModelEntry>) {
        let (added, updated) = (self.text(), self.updated(before.as_ref()));
        let offset_max = if self.rng.u32(..20) == 0 { 20_000 } else { 100 };
        let offset = self.rng.usize(..offset_max);
        let Ok(len) = self.store.set_range(key, offset, &added) else { return };
        if added.is_empty() {
            return;
        }
        let ModelEntry { mut text, expiry, .. } = before.unwrap_or_default();
        patch(&mut text, offset, &added);
        assert_eq!(len, text.len());
        self.expect(key, ModelEntry { text, expiry, updated });
    }

    fn time_passes(&mut self) {
        const HOUR: u64 = 3_600_000;
        let passed = self.rng.u64(..40);
        let (wall, steady) = (self.now.wall, self.now.steady);
        self.now = match self.rng.u32(..300) {
            // The wall clock is set back and forward, and an hour passes.
            0 => Now { wall: Millis(wall.0 - HOUR), steady },
            1 => Now { wall: wall.plus(HOUR), steady },
            2 => Now { wall: wall.plus(HOUR), steady: steady.plus(HOUR) },
            _ => Now { wall: wall.plus(passed), steady: steady.plus(passed) },
        };
        self.store.begin_turn(self.now);
        match self.rng.u32(..100) {
            0 => self.store.set_keeps_updated(self.rng.bool()),
            1..5 => {
                self.dates = self.rng.bool();
                self.store.set_access_options(AccessOptions {
                    records_write_time: self.dates,
                    ..AccessOptions::default()
                });
            }
            _ => {}
        }
    }

    fn move_key(&mut self, key: &Key<'_>) {
        let Some(exported) = self.store.export(key) else { return };
        let bytes = self.key_bytes();
        let to = self.store.key(Database(1), &bytes);
        if self.store.import(&to, &exported).is_ok() {
            let Exported { value, expiry, metadata } = exported;
            let updated = metadata.and_then(|it| it.stamp).map(Stamp::time);
            self.expect(&to, ModelEntry { text: owned_text(&value), expiry, updated });
        }
    }

    /// Operations on all keys of a database.
    fn whole(&mut self, database: Database) {
        match self.rng.u32(..self.world.flushes) {
            0 => {
                let database = self.rng.bool().then_some(database);
                self.store.flush(database);
            }
            1..3 => self.store.swap(database, Database(self.rng.u8(..DATABASES))),
            3..6 => {
                let key = self.store.random_key(database);
                if let Some(key) = key {
                    assert!(self.held(database, &key).is_some());
                }
            }
            6..8 => self.scan(database),
            _ => {}
        }
        self.follow();
        for database in (0..DATABASES).map(Database) {
            let of = |((number, _), _): &(&(u8, Vec<u8>), &ModelEntry)| *number == database.0;
            let count = self.model.iter().filter(of).count();
            assert_eq!(self.store.len(database), count, "{:?}", self.world);
            let expiring = self.model.iter().filter(of).filter(|(_, held)| held.expiry.is_some());
            assert_eq!(self.store.expires(database), expiring.count(), "{:?}", self.world);
        }
    }

    /// Scans a database while it changes: what was there throughout must be seen.
    fn scan(&mut self, database: Database) {
        let now = self.now;
        // What is due is gone, and may come again.
        let lives = |held: &ModelEntry| held.expiry.is_none_or(|at| !at.is_due(now));
        let of = |((number, key), held): (&(u8, Vec<u8>), &ModelEntry)| {
            (*number == database.0 && lives(held)).then(|| key.clone())
        };
        let mut throughout: BTreeSet<Vec<u8>> = self.model.iter().filter_map(of).collect();
        let mut seen = BTreeSet::new();
        let count = self.rng.usize(1..50);
        let (mut cursor, mut calls) = (0, 0);
        loop {
            cursor = self.store.scan(database, cursor, count, &mut |key, _| {
                seen.insert(key.to_vec());
            });
            if cursor == 0 {
                break;
            }
            calls += 1;
            if calls % 8 == 0 {
                for _ in 0..self.rng.u32(..60) {
                    let bytes = self.key_bytes();
                    let key = self.store.key(database, &bytes);
                    if self.rng.bool() {
                        let _ = self.store.set(&key, NewValue::Text(b"v"), Expiry::Keep);
                    } else {
                        self.store.remove(&key, Removal::Deleted);
                        // Whether or not it comes again.
                        throughout.remove(&bytes);
                    }
                }
                self.follow();
                throughout.retain(|key| self.model.contains_key(&(database.0, key.clone())));
            }
        }
        self.follow();
        for key in throughout {
            let there = self.held(database, &key).is_some_and(lives);
            assert!(!there || seen.contains(&key), "a key was missed: {:?}", self.world);
        }
    }
}

fn operations(share: u64) -> u64 {
    let all = std::env::var("RINGLANE_MODEL_OPERATIONS").ok().and_then(|text| text.parse().ok());
    all.unwrap_or(750_000) / share
}

fn run(world: World, operations: u64) -> Run {
    let mut run = Run::new(world);
    for _ in 0..operations {
        run.operation();
        if let Some(max) = world.limits.bytes_max {
            let total = run.store.memory().total();
            assert!(total <= max + max / 16, "{total} of {max}: {world:?}");
        }
    }
    // At the end everything is compared, and everything goes.
    let places: Vec<(u8, Vec<u8>)> = run.model.keys().cloned().collect();
    for (number, key) in places {
        run.compare(Database(number), &key);
    }
    run.store.flush(None);
    while run.store.work(Budget { units: 1000 }).more {}
    let memory = run.store.memory();
    assert_eq!((memory.slab_live, memory.blobs), (0, 0), "{world:?}");
    run
}

const UNLIMITED: Limits = Limits { bytes_max: None, entries_max: None, policy: Policy::Adaptive };

#[test]
fn many_small_keys_over_all_slots() {
    let world =
        World { seed: 1, keys: 20_000, blobs: 500, tags: 20_000, limits: UNLIMITED, flushes: 2000 };
    run(world, operations(5));
}

#[test]
fn large_slots_that_split_and_merge() {
    let world =
        World { seed: 2, keys: 8_000, blobs: 5000, tags: 2, limits: UNLIMITED, flushes: 300 };
    run(world, operations(5));
}

#[test]
fn a_handful_of_keys_with_flushes_and_swaps() {
    let world = World { seed: 3, keys: 40, blobs: 10, tags: 40, limits: UNLIMITED, flushes: 12 };
    run(world, operations(10));
}

#[test]
fn every_policy_keeps_the_limit_and_records_its_evictions() {
    for (seed, policy) in (10..).zip(Policy::ALL) {
        let limits = Limits { bytes_max: Some(6 << 20), entries_max: None, policy };
        let world = World { seed, keys: 20_000, blobs: 100, tags: 3000, limits, flushes: 4000 };
        // A much shorter run would not fill the store.
        let run = run(world, operations(30).max(100_000));
        assert_eq!(run.evicted > 0, policy != Policy::NoEviction, "{policy:?}");
    }
}

#[test]
fn a_limit_in_entries_is_exact() {
    for (seed, policy) in (30..).zip(Policy::ALL) {
        let limits = Limits { bytes_max: None, entries_max: Some(500), policy };
        let world = World { seed, keys: 2000, blobs: 1000, tags: 2000, limits, flushes: 4000 };
        let mut run = Run::new(world);
        for _ in 0..operations(100) {
            let database = Database(0);
            let bytes = run.key_bytes();
            let key = run.store.key(database, &bytes);
            let _ = run.store.set(&key, NewValue::Text(b"value"), Expiry::Never);
            run.follow();
            assert!(run.model.len() <= 500, "{policy:?}");
        }
        let refuses = policy == Policy::NoEviction || policy.is_volatile();
        assert_eq!(run.store.stats().refused > 0, refuses, "{policy:?}");
        assert_eq!(run.evicted > 0, !refuses, "{policy:?}");
    }
}
