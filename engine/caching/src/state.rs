//! This module combines the parts of `caching` into one part of the store.

use std::collections::VecDeque;

use ringlane_entries::OwnedKey;
use ringlane_entries::cursor::Walk;
use ringlane_entries::metadata::Stamp;

use super::hot_copies::HotCopies;
use super::leases::Leases;

/// The numbers of one class on one lane.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClassCounts {
    pub hits: u64,
    pub misses: u64,
    /// The hits that found a stale value.
    pub stale_hits: u64,
    pub evictions: u64,
    pub leases: u64,
    pub loads: u64,
}

/// Something that the store's lane has to act on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The origin of the key's class is to load it under this lease.
    Load { key: OwnedKey, token: Stamp },
    /// The key's lease has ended without a value, so the commands that wait for it should try again.
    LeaseEnded(OwnedKey),
    /// The key may have a write in its outbox.
    Queued(OwnedKey),
    /// A write with this stamp has entered the key's outbox. It has `replaced` one encoded `Undelivered` there, and has
    /// taken the `unlisted` one off the list of refused writes.
    Written {
        key: OwnedKey,
        stamp: Stamp,
        replaced: Option<Box<[u8]>>,
        unlisted: Option<Box<[u8]>>,
    },
    /// The key may have got or lost a refused write.
    Refused(OwnedKey),
    /// The store has ceased to be the primary of some shards.
    Demoted,
    /// All outboxes have been flushed.
    Flushed,
}

#[derive(Default)]

pub struct Caching {
    pub(crate) leases: Leases,
    /// A reader has been given a lease's token since `take_new_token` was last called.
    pub(crate) has_new_token: bool,
    pub(crate) hot_copies: HotCopies,
    /// Removes invalidated entries.
    pub(crate) sweep: Walk,
    /// The entries that the latest sweep has removed.
    pub(crate) swept: usize,

    /// The lane takes them in every turn.
    pub(crate) events: VecDeque<Event>,
    pub(crate) counts: Vec<ClassCounts>,

    /// There may be enough invalidated entries for a sweep.
    pub(crate) may_need_sweep: bool,

    /// A read at a replica has found a key whose expiry the primary should extend.
    pub(crate) renewals: Vec<OwnedKey>,
}

impl Caching {
    #[inline]
    pub fn is_sweeping(&self) -> bool {
        !self.sweep.is_finished()
    }

    #[inline]
    pub fn reset_counts(&mut self) {
        self.counts.fill(ClassCounts::default());
    }

    /// Adds the hits and misses of a store with the same classes.
    pub fn add_reads(&mut self, scratch: &Self) {
        for (own, theirs) in self.counts.iter_mut().zip(&scratch.counts) {
            own.hits += theirs.hits;
            own.misses += theirs.misses;
            own.stale_hits += theirs.stale_hits;
        }
    }
}
