//! This module holds the limits of the entries, and reports their memory.

use std::sync::Arc;

use ringlane_values::memory::account::Memory;

use crate::memory::arena::Arena;
use crate::memory::classes::PAGE_BYTES;
use crate::table::slot_table::SlotTable;
use crate::{Entries, Limits};

/// Writes may exceed the memory limit by `1 / DEBT_SHARE` of it until upkeep catches up, so that no single write has to
/// do all the eviction that a large value needs.
pub const DEBT_SHARE: usize = 32;

/// The number of free pages that stay resident for future writes.
const POOL_PAGES: usize = 16;

impl Entries {
    pub fn change_limits(&mut self, limits: Limits) {
        self.limits = limits;
        self.upkeep.stuck = false;
        self.eviction.policy = limits.policy;
        self.eviction.by_entries = limits.bytes_max.is_none();
        if limits.policy != crate::Policy::Adaptive {
            self.eviction.ghosts.clear();
        }
    }

    /// Sets whether the adaptive policy ages large entries faster than small ones.
    pub fn set_weighs_sizes(&mut self, weighs: bool) {
        self.eviction.weighs_sizes = weighs;
    }

    /// The bytes of the slot array, directories, slab metadata, tags, wheels and ghosts.
    #[inline(always)]
    pub fn overhead_bytes(&self) -> usize {
        (self.slots.len() + self.upkeep.spare.capacity()) * size_of::<SlotTable>()
            // Subtract the released pages of the slot array only under a shared limit. A store with its own limit will
            // come to use nearly all its slots.
            - self.sharing.map_or(0, |_| self.upkeep.tidy.released_bytes())
            + self.wide_bytes
            + self.tags.bytes()
            + self.slab.metadata_bytes()
            + self.wheels.bytes()
            + self.eviction.ghosts.bytes()
    }

    /// The bytes of the slab, and of the values outside it.
    #[inline]
    pub fn resident_bytes(&self) -> usize {
        self.slab.resident_bytes()
            + self.slab.large_bytes()
            + self.outside_bytes
            + self.upkeep.large_bytes
    }

    /// Returns the memory usage of the entries, excluding that of the store's features.
    pub fn own_memory(&self) -> Memory {
        let ghosts = self.eviction.ghosts.bytes();
        let wheel = self.wheels.bytes();
        let records = self.tags.bytes();
        Memory {
            slab_resident: self.slab.resident_bytes(),
            slab_ahead: self.slab.ahead_bytes(),
            slab_live: self.slab.live_bytes(),
            tables: self.slab.table_bytes(),
            blobs: self.slab.large_bytes() + self.outside_bytes + self.upkeep.large_bytes + records,
            ghosts,
            wheel,
            fixed: self.overhead_bytes() - ghosts - wheel - records,
        }
    }

    #[inline]
    pub fn return_group_buffers(&mut self) {
        self.groups.return_memory();
    }

    /// Returns the memory of empty slot tables and of all free slab pages to the system.
    pub fn release_unused(&mut self) {
        self.upkeep.tidy.release_slots(&mut self.slots, SlotTable::is_empty);
        self.slab.release(0, usize::MAX);
    }

    /// Sets the limit that this store shares with others; `Limits::bytes_max` is its share. A write that exceeds the
    /// share but fits the shared limit is accepted once nothing else is left to evict here. With None, or under
    /// `noeviction`, only the share counts. Call it after `Store::set_limits`.
    pub fn set_whole_limit(&mut self, bytes: Option<usize>) {
        self.whole_max = bytes.filter(|_| self.limits.policy != crate::Policy::NoEviction);
    }

    /// Returns the slab's arena if it is short of pre-faulted pages, once per shortage, so that the caller can ask a
    /// helper thread for more. Returns None if the shared memory limit is nearly reached.
    #[inline]
    pub fn take_short_arena(&mut self) -> Option<Arc<Arena>> {
        self.slab.take_short().filter(|_| !self.is_crowded())
    }

    /// Whether the store shares a limit that has nearly been reached.
    #[inline]
    pub fn is_crowded(&self) -> bool {
        self.sharing.is_some_and(|sharing| sharing.free_bytes_max < usize::MAX)
    }

    /// The bytes that can be given back without eviction.
    pub fn reclaimable_bytes(&self) -> usize {
        let returns_ahead = self.sharing.is_some() && !self.is_loading;
        let ahead = if returns_ahead { self.slab.ahead_bytes() } else { 0 };
        self.slab.gatherable_bytes() + self.slab.pool_bytes() + ahead + self.upkeep.large_bytes
    }

    /// Estimates the bytes of flushed keys that have not been freed yet.
    #[inline]
    pub fn flushed_bytes(&self) -> usize {
        if self.upkeep.deferred_free.is_empty() {
            return 0;
        }
        self.upkeep.flushed_bytes.min(self.occupied_bytes().saturating_sub(self.eviction.bytes()))
    }

    /// Estimates the store's memory usage without its reclaimable bytes, in constant time.
    #[inline]
    pub fn occupied_bytes(&self) -> usize {
        self.slab.live_bytes() + self.slab.large_bytes() + self.outside_bytes
    }

    #[inline]
    pub fn has_pages_ahead_to_return(&self) -> bool {
        self.is_crowded() && self.slab.ahead_bytes() > 0
    }

    pub fn has_pages_to_gather(&self) -> bool {
        let bytes_max = self.sharing.map_or(usize::MAX, |sharing| sharing.free_bytes_max);
        self.slab.scattered_bytes() > bytes_max && self.slab.gatherable_bytes() > bytes_max
    }

    #[inline]
    pub fn pool_pages_max(&self) -> usize {
        self.sharing.map_or(POOL_PAGES, |it| POOL_PAGES.min(it.free_bytes_max / PAGE_BYTES))
    }

    /// Returns the resident bytes that a write would add, given the size of its cell and of its value outside the slab.
    #[inline]
    pub fn needed(&self, cell: usize, outside: usize) -> usize {
        outside + if self.slab.has_cell(cell) { 0 } else { cell.max(PAGE_BYTES) }
    }
}
