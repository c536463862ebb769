//! These tests run a store against a disk in memory. This file has their fixture.

mod eviction;
mod faults;
mod model;
mod reading;
mod space;

use std::ops::Range;

use ringlane_base::{Database, Due, HashSeed, Millis, Now, SLOT_COUNT};
use ringlane_cold::record_of;
use ringlane_entries::Entry;

use crate::{
    Budget, ColdOptions, ColdStats, Expiry, FetchFor, FetchTicket, Limits, NewValue, Options,
    OutOfMemory, OwnedKey, Policy, Spill, Store, TestDisk, Value,
};

const MIB: usize = 1 << 20;
const VALUE_BYTES: usize = 4000;
const TIMEOUT_MS: u64 = 1000;
/// A wait that takes more turns than this would never end.
const TURNS_MAX: usize = 100_000;

/// A value that no other number has.
fn value(number: usize, len: usize) -> Vec<u8> {
    let mut text = format!("<{number}>").into_bytes().repeat(len / 3 + 1);
    text.truncate(len);
    text
}

fn text_of(value: Value<'_>) -> Vec<u8> {
    match value {
        Value::Text(text) => text.to_vec(),
        Value::Blob(blob) => blob.to_vec(),
        Value::Integer(_) | Value::Collection(_) => panic!("only strings were written"),
    }
}

/// A store with its disk and its clock. Keys are named by numbers.
struct Lane {
    store: Store,
    disk: TestDisk,
}

impl Lane {
    /// A lane with the smallest buffers and no memory limit.
    fn new(file_bytes: usize) -> Self {
        Self::with(1, Self::options(file_bytes))
    }

    fn options(file_bytes: usize) -> ColdOptions {
        ColdOptions {
            memory_bytes: MIB,
            block_bytes: 512,
            read_timeout_ms: TIMEOUT_MS,
            ..ColdOptions::new(file_bytes as u64)
        }
    }

    fn with(seed: u64, options: ColdOptions) -> Self {
        let mut store = Store::new(Options {
            hash_seed: HashSeed(seed),
            random_seed: seed,
            databases: 2,
            slots: 0..SLOT_COUNT as u16,
        });
        store.begin_turn(Now::both(Millis(1000)));
        store.enable_cold(options);
        Self { store, disk: TestDisk::new(seed) }
    }

    /// Leaves this many bytes to the keys.
    fn limited(mut self, bytes: usize, policy: Policy) -> Self {
        self.store.set_limits(Limits {
            bytes_max: Some(self.store.fixed_bytes() + bytes),
            entries_max: None,
            policy,
        });
        self
    }

    /// A key of 16 bytes in one of 100 slots.
    fn key(&self, number: usize) -> OwnedKey {
        self.store
            .key(Database(0), format!("{{{:02}}}{number:012}", number % 100).as_bytes())
            .into()
    }

    fn expiry_in(&self, ms: u64) -> Due {
        Due::at(Millis(self.store.now().wall.0 + ms))
    }

    fn stats(&self) -> ColdStats {
        self.store.stats().cold
    }

    fn turn(&mut self, elapsed_ms: u64) {
        self.store.begin_turn(Now::both(Millis(self.store.now().steady.0 + elapsed_ms)));
        self.store.work(Budget { units: 1000 });
        self.disk.step(&mut self.store);
    }

    fn pass(&mut self, ms: u64) {
        (0..ms.div_ceil(10)).for_each(|_| self.turn(10));
    }

    fn run_until(&mut self, mut is_done: impl FnMut(&mut Store) -> bool) {
        for _ in 0..TURNS_MAX {
            if is_done(&mut self.store) {
                return;
            }
            self.turn(1);
        }
        panic!("the wait does not end");
    }

    fn settle(&mut self) {
        self.disk.settle(&mut self.store);
    }

    /// Writes like a client that is no faster than the disk.
    fn set(&mut self, number: usize, len: usize, expiry: Expiry) -> Result<(), OutOfMemory> {
        self.turn(1);
        self.run_until(|store| !store.cold().is_lagging());
        self.store.set(&self.key(number).as_key(), NewValue::Text(&value(number, len)), expiry)
    }

    fn fill(&mut self, numbers: Range<usize>, len: usize) {
        numbers.for_each(|number| self.set(number, len, Expiry::Never).unwrap());
    }

    fn spill(&mut self, number: usize) -> Spill {
        let key = self.key(number);
        self.run_until(|store| store.spill(&key.as_key()) != Spill::Lagging);
        self.store.spill(&key.as_key())
    }

    /// Writes values and moves them to the disk.
    fn fill_cold(&mut self, numbers: Range<usize>) {
        for number in numbers {
            self.set(number, VALUE_BYTES, Expiry::Never).unwrap();
            assert_eq!(self.spill(number), Spill::Done, "{number}");
        }
        self.settle();
    }

    fn ticket(&mut self, purpose: FetchFor, numbers: Range<usize>) -> FetchTicket {
        let ticket = self.store.open_ticket(purpose);
        for number in numbers {
            self.store.fetch(&ticket, &self.key(number).as_key());
        }
        ticket
    }

    /// The value of a key that is readable.
    fn get(&mut self, number: usize) -> Option<Vec<u8>> {
        self.store.get(&self.key(number).as_key()).map(text_of)
    }

    /// Reads keys, checks their values, and returns how many exist.
    fn read(&mut self, purpose: FetchFor, numbers: Range<usize>) -> usize {
        let exists = |number: &usize| {
            let (key, ticket) = (self.key(*number), self.store.open_ticket(purpose));
            self.run_until(|store| store.fetch(&ticket, &key.as_key()));
            let text = self.get(*number);
            self.store.release_ticket(ticket);
            text.inspect(|text| assert!(*text == value(*number, text.len()), "{number}")).is_some()
        };
        numbers.filter(exists).count()
    }

    fn existing(&self, numbers: Range<usize>) -> usize {
        numbers.filter(|it| self.store.exists(&self.key(*it).as_key())).count()
    }

    fn cold(&self, numbers: Range<usize>) -> usize {
        numbers.filter(|it| self.store.is_cold(&self.key(*it).as_key())).count()
    }

    /// Compares the counts of cold values with the entries.
    fn check_accounts(&mut self) {
        self.store.drain(usize::MAX);
        let store = &self.store;
        let (mut keys, mut queued, mut live_bytes) = (0, 0, 0);
        let counts = store.cold_counts(0..SLOT_COUNT);
        for (slot, table) in store.slots().iter().enumerate().filter(|(_, table)| !table.is_empty())
        {
            let before = keys;
            for handle in table.segments().into_iter().flat_map(|it| &it.table) {
                let entry = Entry::of(store.entries.slab(), handle);
                let Some(value) = entry.cold() else { continue };
                keys += 1;
                queued += usize::from(store.is_own(slot) && !entry.is_kept());
                live_bytes += record_of(entry, value.len as usize).bytes() as u64;
            }
            assert_eq!(counts.get(slot).copied().unwrap_or(0), keys - before);
        }
        assert_eq!(counts.iter().sum::<u32>(), keys);
        assert_eq!(
            (store.cold().usage().keys, store.cold().usage().live_bytes),
            (keys.into(), live_bytes)
        );
        assert_eq!(store.eviction().queues().cold().entries, queued);
        assert!(self.disk.file_mut().len() as u64 <= store.cold.options().file_bytes);
    }
}
