//! This module defines the `Store`, which holds the entries and the features, and runs commands under a context.

use std::ops::Deref;

use ringlane_base::{Now, Slot};
use ringlane_caching::Caching;
use ringlane_cold::Cold;
use ringlane_compression::Compression;
use ringlane_entries::Entries;
use ringlane_entries::table::stored::PlainBuffer;
use ringlane_regions::Regions;

use crate::curve::Sampling;
use crate::loading::Loading;
use crate::marking::Marking;
use crate::pace::state::Sectors;
use crate::patterns::Traffic;
use crate::replication::spills::Spills;
use crate::{Options, Stats, WriteContext};

/// One lane's keyspace. Every time is `now`, which `begin_turn` sets once a turn.
///
/// It dereferences to its entries, but only for reading. Every change goes through the store, so that the features learn of it.
pub struct Store {
    pub(crate) entries: Entries,
    pub(crate) marking: Marking,
    /// Upkeep is evicting to restore the reserve for writes.
    pub(crate) is_restoring_reserve: bool,
    pub(crate) syncs_begun: u64,
    pub(crate) sectors: Sectors,
    pub(crate) sampling: Sampling,
    pub(crate) traffic: Traffic,
    /// The bits of the effect that was replayed last, if that was an `Effect::Usage`.
    pub(crate) next_usage: Option<u8>,
    pub(crate) spills: Spills,
    pub(crate) loading: Loading,
    pub(crate) caching: Caching,
    pub(crate) regions: Regions,
    pub(crate) cold: Cold,
    pub(crate) compression: Compression,
    /// The last encoded value that a command has read.
    pub(crate) plain_buffer: PlainBuffer,
}

impl Deref for Store {
    type Target = Entries;

    #[inline(always)]
    fn deref(&self) -> &Entries {
        &self.entries
    }
}

impl Store {
    /// An empty store. Reserves addresses, but next to no memory, until the first key comes.
    #[allow(clippy::needless_pass_by_value)] // Options are made for one store.
    pub fn new(options: Options) -> Self {
        Self {
            entries: Entries::new(&options),
            marking: Marking::default(),
            is_restoring_reserve: false,
            syncs_begun: 0,
            sectors: Sectors::default(),
            sampling: Sampling::default(),
            traffic: Traffic::new(options.random_seed),
            next_usage: None,
            spills: Spills::default(),
            loading: Loading::default(),
            caching: Caching::default(),
            regions: Regions::new(&options.slots, options.hash_seed),
            cold: Cold::default(),
            compression: Compression::default(),
            plain_buffer: PlainBuffer::default(),
        }
    }

    /// An empty store with the same slots, hash seed and packing limits.
    #[must_use]
    pub fn another(&mut self) -> Self {
        let mut other = Self::new(Options {
            hash_seed: self.hash_seed(),
            random_seed: self.entries.rng().u64(..),
            databases: self.databases(),
            slots: self.first_slot()..self.first_slot() + self.slot_count() as u16,
        });
        other.set_pack_limits(*self.pack_limits());
        other.set_write_policy(self.write_policy().clone());
        other.entries.set_now(self.now());
        other.set_import_mode(self.import_mode());
        other
    }

    /// Sets the time of everything until the next call. Each clock may jump either way: what goes
    /// by the other does not notice.
    #[inline]
    pub fn begin_turn(&mut self, now: Now) {
        self.entries.set_now(now);
        self.compression.begin_turn();
        self.plain_buffer.release();
    }

    /// Sets the time for the commands of a transaction or script that began in an earlier turn. Returns the time to put
    /// back.
    #[inline]
    pub fn replace_now(&mut self, now: Now) -> Now {
        self.entries.replace_now(now)
    }

    /// Pins the slot, because its values are in use elsewhere and their changes are still to come. Until `unpin`, none
    /// of its entries is evicted, and an expired one is removed only when it is accessed.
    pub fn pin(&mut self, slot: Slot) {
        self.revoke_hot_copies_in(slot);
        self.entries.set_pinned(self.slot_index(slot), true);
    }

    /// Runs `work` as if these slots were pinned too. It must not pin or unpin any itself.
    pub fn with_pinned(&mut self, slots: impl Iterator<Item = Slot>, work: impl FnOnce(&mut Self)) {
        let before = self.pinned().to_vec();
        slots.for_each(|slot| self.entries.set_pinned(self.slot_index(slot), true));
        work(self);
        self.entries.pinned_mut().copy_from_slice(&before);
    }

    /// Runs `command` under this context.
    #[inline(always)]
    pub fn with_context<R>(
        &mut self,
        context: WriteContext,
        command: impl FnOnce(&mut Self) -> R,
    ) -> R {
        let outer = self.entries.replace_context(context);
        let result = command(self);
        self.entries.replace_context(outer);
        result
    }

    pub fn reset_stats(&mut self) {
        self.restart_counted();
        self.traffic.reset();
        self.caching.reset_counts();
        self.regions.reset_counts();
        *self.entries.stats_mut() = Stats::default();
    }

    /// Runs a command again whose hits and misses have been counted.
    pub fn repeating<R>(&mut self, run: impl FnOnce(&mut Self) -> R) -> R {
        let reads = self.reads();
        let result = self.with_context(WriteContext { is_repeating: true, ..self.context() }, run);
        self.set_reads(reads);
        result
    }

    /// Keeps the changes from other regions if `is_quiet` is true. They must then leave copied values and counters equal.
    ///
    /// This suits a write that derives the same value from the old one. An assignment must travel even if it changes
    /// nothing here, because it has to replace the concurrent writes of other regions.
    #[inline]
    pub fn quietly_if<R>(&mut self, is_quiet: bool, change: impl FnOnce(&mut Self) -> R) -> R {
        self.with_context(
            WriteContext { is_quiet: is_quiet | self.context().is_quiet, ..self.context() },
            change,
        )
    }
}
