//! This module holds what work for other regions keeps between two slices: its cursors, and the large collections that it
//! is encoding or building.

use ringlane_base::wire::{Malformed, Reader, Wire};
use ringlane_base::{Millis, Now, Shard, Slot};
use ringlane_entries::cursor::Cursor;
use ringlane_entries::metadata::Dot;
use ringlane_values::TypeName;
use ringlane_values::types::rebuild::Progress;
use ringlane_values::types::{
    Body, Changes, CollectionType, Edit, Hash, List, PackLimits, Set, SortedSet, Stream,
};

use super::summaries::Place;

/// The most collections that are being encoded, and that are being built. Further ones are not sliced.
pub(crate) const UNFINISHED_MAX: usize = 8;
/// An unfinished collection is dropped after this time without progress, because its link may have ended.
const UNFINISHED_MS_MAX: u64 = 10_000;
/// The bytes that are copied in one unit of work.
const BYTES_UNIT: usize = 512;
/// The changes that one slice applies in any case.
const CHANGES_MIN: usize = 64;
const CHANGE_UNITS: usize = 2;

/// What is left of one slice. A unit takes about 100 ns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Allowance {
    pub bytes: usize,
    pub units: usize,
}

impl Allowance {
    pub const UNLIMITED: Self = Self { bytes: usize::MAX, units: usize::MAX };

    #[inline]
    pub fn is_spent(&self) -> bool {
        self.bytes == 0 || self.units == 0
    }

    #[inline]
    pub(crate) fn spend(&mut self, units: usize) {
        self.units = self.units.saturating_sub(units);
    }

    #[inline]
    pub(crate) fn spend_bytes(&mut self, bytes: usize) {
        self.bytes = self.bytes.saturating_sub(bytes);
        self.spend(bytes / BYTES_UNIT);
    }
}

/// How a slice of sending or comparing has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sent {
    All,
    /// The allowance is spent.
    More,
    /// A slot is pinned, a value is being fetched, or the shard is being reset.
    Waits,
}

/// The progress of a scan of one shard. Keys come before records, so a key that is removed meanwhile is not missed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scan {
    pub(crate) shard: Shard,
    /// None once all keys have been visited.
    pub(crate) keys: Option<(Slot, Cursor)>,

    /// None once all records have been visited.
    pub(crate) records: Option<u64>,
}

impl Scan {
    pub fn new(shard: Shard) -> Self {
        let keys = shard.slots().next().map(|slot| (slot, Cursor::default()));
        Self { shard, keys, records: Some(0) }
    }

    /// Moves to this position of the present slot, or else to the next slot.
    pub fn advance(&mut self, next: Option<Cursor>) {
        self.keys = self.keys.and_then(|(slot, _)| {
            let slot = Slot::new(slot.number() + u16::from(next.is_none()))?;
            (Shard::of(slot) == self.shard).then(|| (slot, next.unwrap_or_default()))
        });
    }
}

/// A position among the records and summaries of a shard. Summaries come last, so that a tombstone which is folded
/// meanwhile is not missed.
#[derive(Clone, Copy, Debug)]
pub enum RecordCursor {
    Records(u64),
    Summaries(Place),
}

impl RecordCursor {
    pub const FIRST: Self = Self::Records(0);
}

/// Work that continues in a later slice, each with a fingerprint of its input and the time of its last slice.
pub(crate) struct Unfinished<T>(Vec<(u64, Millis, T)>);

impl<T> Default for Unfinished<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T> Unfinished<T> {
    pub fn take(&mut self, fingerprint: u64) -> Option<T> {
        let at = self.0.iter().position(|it| it.0 == fingerprint)?;
        Some(self.0.remove(at).2)
    }

    pub fn has_room(&self) -> bool {
        self.0.len() < UNFINISHED_MAX
    }

    pub fn put(&mut self, fingerprint: u64, work: T, now: Now) {
        self.0.push((fingerprint, now.steady, work));
    }

    pub fn has_abandoned(&self, now: Now) -> bool {
        self.0.first().is_some_and(|it| now.steady.since(it.1) > UNFINISHED_MS_MAX)
    }

    pub fn take_abandoned(&mut self, now: Now) -> Option<T> {
        self.has_abandoned(now).then(|| self.0.remove(0).2)
    }
}

/// A collection that is being encoded.
#[derive(Default)]
pub(crate) struct Encoding {
    pub dot: Dot,
    pub progress: Progress,
    pub changes: Changes,
}

/// A received collection that is being built outside the keyspace.
pub(crate) struct Building {
    pub body: Body,
    /// The changes so far with the times of this store, for its replicas.
    pub changes: Changes,
    read_bytes: usize,
}

impl Building {
    pub fn new() -> Self {
        Self { body: Body::Packed(Vec::new()), changes: Changes::default(), read_bytes: 0 }
    }

    /// Applies the next of these changes, and returns whether the collection is complete.
    pub fn apply_next(
        &mut self,
        type_name: TypeName,
        all: Reader<'_>,
        limits: &PackLimits,
        allowance: &mut Allowance,
    ) -> Result<bool, Malformed> {
        match type_name {
            TypeName::String => Err(Malformed::Meaningless),
            TypeName::List => self.build::<List>(all, limits, allowance),
            TypeName::Set => self.build::<Set>(all, limits, allowance),
            TypeName::SortedSet => self.build::<SortedSet>(all, limits, allowance),
            TypeName::Hash => self.build::<Hash>(all, limits, allowance),
            TypeName::Stream => self.build::<Stream>(all, limits, allowance),
        }
    }

    fn build<T: CollectionType>(
        &mut self,
        all: Reader<'_>,
        limits: &PackLimits,
        allowance: &mut Allowance,
    ) -> Result<bool, Malformed> {
        let (mut rest, mut count) = (all, 0);
        rest.take(self.read_bytes)?;
        let mut value = match std::mem::replace(&mut self.body, Body::Packed(Vec::new())) {
            Body::Packed(block) => T::from_packed(block),
            Body::Large(large) if large.type_name() == T::TYPE => T::from_large(large),
            Body::Large(_) => return Err(Malformed::Meaningless),
        };
        let mut edit = Edit { value: &mut value, limits, now: Now::default(), changes: None };
        while !rest.is_empty() && (count < CHANGES_MIN || allowance.units > 0) {
            let (before, change) = (rest.left(), Wire::read(&mut rest)?);
            if !T::repeat(&mut edit, &change) {
                return Err(Malformed::Meaningless);
            }
            self.changes.push(&change);
            allowance.spend(CHANGE_UNITS + (before - rest.left()) / BYTES_UNIT);
            count += 1;
        }
        if value.is_empty() || all.is_empty() {
            return Err(Malformed::Meaningless);
        }
        (self.body, self.read_bytes) = (value.into_body(), all.left() - rest.left());
        Ok(rest.is_empty())
    }
}
