//! This module holds the records of one shard, which are its tombstones and its counters. No read of a key meets them.
//! The table grows and shrinks one segment at a time.

use std::hash::BuildHasher;

use foldhash::quality::FixedState;
use ringlane_base::{Database, HashSeed};
use ringlane_entries::Name;
use ringlane_entries::effects::regions::Subject;
use ringlane_entries::metadata::{Dot, Incarnation, Stamp};
use ringlane_values::types::{Segmented, heap_bytes};

use super::counters::Status;
use super::format::{Content, State};
use super::rooms::{Room, Sizes};

/// What a tombstone counts for against the limit, besides its name: its place in a table that is half full. The real
/// size of the table would not do, because it falls only after most tombstones have gone.
pub const TOMBSTONE_BYTES: usize = 2 * size_of::<Record>();
/// Spreads the stored part of a hash over all the bits that the table uses.
const SPREAD: u64 = 0x9E37_79B9_7F4A_7C15;

const _: () = assert!(size_of::<Record>() == 40);

struct Record {
    stamp: Stamp,
    incarnation: Incarnation,
    hash: u32,
    name_bytes: u32,
    subject: Subject,
    database: Database,
    room: Room,
    /// The name, and then the content of a counter.
    bytes: Box<[u8]>,
}

impl Record {
    fn new(state: &State<'_>, hash: u32, room: Room) -> Self {
        Self {
            room,
            stamp: state.dot.stamp,
            incarnation: state.dot.incarnation,
            hash,
            name_bytes: state.key.bytes.len() as u32,
            subject: state.subject,
            database: state.key.database,
            bytes: [state.key.bytes, state.content.record_bytes()].concat().into(),
        }
    }

    #[inline]
    fn state(&self) -> State<'_> {
        let (bytes, content) = self.bytes.split_at(self.name_bytes as usize);
        State {
            subject: self.subject,
            key: Name { database: self.database, bytes },
            dot: Dot { stamp: self.stamp, incarnation: self.incarnation },
            content: Content::of_record(content),
        }
    }

    fn status(&self) -> Status {
        Status::of(&self.bytes[self.name_bytes as usize..])
    }

    /// A deleted counter is one too.
    fn is_tombstone(&self) -> bool {
        self.status() != Status::Live
    }

    fn may_be_forgotten(&self) -> bool {
        self.is_tombstone() && self.subject != Subject::Marker
    }

    /// Whether the table has room for only one of the two.
    #[inline]
    fn competes_with(&self, state: &State<'_>) -> bool {
        self.subject == state.subject
            && (!self.subject.is_per_incarnation() || self.incarnation == state.dot.incarnation)
            && self.state().key == state.key
    }

    fn table_hash(&self) -> u64 {
        spread(self.hash)
    }

    /// The room against whose limit it counts, if any.
    fn room(&self) -> Option<Room> {
        (self.status() == Status::Deleted).then_some(self.room)
    }

    fn sizes(&self) -> Sizes {
        let (tombstones, bytes) =
            (usize::from(self.may_be_forgotten()), heap_bytes(self.bytes.len()));
        let mut sizes = Sizes { tombstones, bytes, ..Sizes::default() };
        if let Some(room) = self.room() {
            sizes.tombstone_bytes[room] = TOMBSTONE_BYTES + bytes;
        }
        sizes
    }
}

fn spread(hash: u32) -> u64 {
    u64::from(hash).wrapping_mul(SPREAD)
}

/// The flushes whose counters are still in the table. There is at most one for each database, and one for all.
#[derive(Default)]
struct Flushes(Vec<(Option<Database>, Stamp)>);

impl Flushes {
    #[inline]
    fn hide(&self, record: &Record) -> bool {
        !record.is_tombstone()
            && self.0.iter().any(|(database, stamp)| {
                record.stamp <= *stamp && database.is_none_or(|it| it == record.database)
            })
    }
}

pub struct Records {
    table: Segmented<Record>,
    hasher: FixedState,
    /// The table itself is not included.
    sizes: Sizes,
    /// The size of the table, which takes several cache misses to compute.
    table_bytes: usize,
    flushes: Flushes,
}

impl Records {
    pub fn new(seed: HashSeed) -> Self {
        let (table, sizes, flushes) = Default::default();
        Self { table, hasher: FixedState::with_seed(seed.0), sizes, table_bytes: 0, flushes }
    }

    pub fn is_empty(&self) -> bool {
        self.table.is_empty()
    }

    pub fn has_counters(&self) -> bool {
        self.table.len() > self.sizes.tombstones
    }

    pub fn sizes(&self) -> Sizes {
        Sizes { bytes: self.sizes.bytes + self.table_bytes + size_of::<Self>(), ..self.sizes }
    }

    fn hash(&self, key: Name<'_>) -> u32 {
        self.hasher.hash_one((key.database.0, key.bytes)) as u32
    }

    /// The record whose place this state would take.
    pub fn rival(&self, state: &State<'_>) -> Option<State<'_>> {
        let record = self.table.find(spread(self.hash(state.key)), |it| it.competes_with(state))?;
        (!self.flushes.hide(record)).then(|| record.state())
    }

    /// Stores a counter, or a tombstone whose rival has no greater dot. Returns whether it did.
    pub fn put(&mut self, state: &State<'_>, room: Room) -> bool {
        let (hash, content) = (self.hash(state.key), state.content.record_bytes());
        let make = || Record::new(state, hash, room);
        let (record, is_new) = self.table.find_or_insert(
            spread(hash),
            |it| it.competes_with(state),
            make,
            Record::table_hash,
        );
        if is_new {
            self.sizes += record.sizes();
            self.table_bytes = self.table.bytes();
        } else if record.state().dot > state.dot && state.subject != Subject::Counter {
            return false;
        } else if record.bytes.len() == state.key.bytes.len() + content.len()
            && record.status() == Status::of(content)
        {
            (record.stamp, record.incarnation) = (state.dot.stamp, state.dot.incarnation);
            record.bytes[state.key.bytes.len()..].copy_from_slice(content);
        } else {
            self.sizes -= std::mem::replace(record, make()).sizes();
            self.sizes += record.sizes();
        }
        true
    }

    /// Visits about `count` records from the cursor on, which begins as 0. Returns the next cursor, unless they were the
    /// last. A record that stays in the table is visited once.
    pub fn scan<'a>(
        &'a self,
        cursor: u64,
        count: usize,
        mut visit: impl FnMut(State<'a>),
    ) -> Option<u64> {
        let next = self.table.scan(cursor, count, Record::table_hash, |record| {
            if !self.flushes.hide(record) {
                visit(record.state());
            }
        });
        (next != 0).then_some(next)
    }

    /// Like `scan`, but it visits fewer records if they have more than `bytes` together.
    pub fn scan_within<'a>(
        &'a self,
        cursor: u64,
        mut count: usize,
        bytes: usize,
        visit: impl FnMut(State<'a>),
    ) -> Option<u64> {
        loop {
            let mut states = Vec::new();
            let next = self.scan(cursor, count, |state| states.push(state));
            let sizes =
                states.iter().map(|it| it.key.bytes.len() + it.content.record_bytes().len());
            if count <= 1 || sizes.sum::<usize>() <= bytes {
                states.into_iter().for_each(visit);
                return next;
            }
            count = count.min(states.len()) / 4;
        }
    }

    /// Like `scan`, but it removes flushed counters, and the tombstones for which `drops` returns true.
    pub fn sweep(
        &mut self,
        cursor: u64,
        count: usize,
        mut drops: impl FnMut(State<'_>, Option<Room>) -> bool,
    ) -> Option<u64> {
        let identity = |record: &Record| {
            (record.hash, record.subject, record.state().dot, record.bytes.as_ptr())
        };
        let mut dropped = Vec::new();
        let next = self.table.scan(cursor, count, Record::table_hash, |record| {
            if self.flushes.hide(record)
                || (record.may_be_forgotten() && drops(record.state(), record.room()))
            {
                dropped.push(identity(record));
            }
        });
        for sought in dropped {
            let record = self.table.remove(
                spread(sought.0),
                |it| identity(it) == sought,
                Record::table_hash,
            );
            self.sizes -= record.expect("the scan has just found it").sizes();
        }
        self.table_bytes = self.table.bytes();
        (next != 0).then_some(next)
    }

    /// Hides the counters up to this stamp until a sweep removes them.
    pub fn flush(&mut self, database: Option<Database>, stamp: Stamp) {
        self.flushes.0.retain(|it| it.0 != database);
        self.flushes.0.push((database, stamp));
    }

    /// Notes that a whole sweep has run since the last flush.
    pub fn end_flushes(&mut self) {
        self.flushes = Flushes::default();
    }

    /// The stamp of a random record, if that is a tombstone in this room.
    pub fn sample(&self, room: Room, rng: &mut fastrand::Rng) -> Option<Stamp> {
        self.table.random(rng).filter(|it| it.room() == Some(room)).map(|it| it.stamp)
    }

    /// Frees a record for each unit, and returns whether none is left. The table cannot be used afterwards.
    pub fn free_some(&mut self, units: &mut u32) -> bool {
        let is_empty = self.table.free_some(units, |record| self.sizes -= record.sizes());
        self.table_bytes = self.table.bytes();
        is_empty
    }
}
