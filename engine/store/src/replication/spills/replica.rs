//! This module holds the methods of `Store` that spill the marked values of replicas, at once or when the disk allows.

use ringlane_base::SLOTS_PER_SHARD;
use ringlane_cold as cold;
use ringlane_entries::Found;
use ringlane_entries::cursor::Cursor;

use crate::{Key, Misfit, Spill, SpillRoom, Store, TaskStatus};

impl Store {
    /// Sets whether the values of replicas stay in memory, because the disk keeps losing them.
    pub fn suspend_replica_spills(&mut self, is_suspended: bool) {
        self.spills.is_suspended = is_suspended;
    }

    pub(crate) fn can_spill_replicas(&self) -> bool {
        self.cold.can_spill() && !self.spills.is_suspended
    }

    #[cold]
    pub(crate) fn replay_spill(&mut self, key: &Key<'_>) {
        let Some(found) = self.find(key) else { return };
        self.set_spilled(found, true);
        // A cold value is never compressed, so one that is about to be has to wait for that.
        if self.can_spill_replicas()
            && (self.compression.awaits_compression(self.entry(found))
                || cold::spill_found(self, found) == Spill::Lagging)
        {
            self.spills.push(key.database, key.bytes);
        }
    }

    /// Checks that the value which an effect builds on is readable. It is not if a load has spilled it without the
    /// primary's knowledge. The value then counts as lost, because a full sync ignores effects that do not fit.
    #[inline]
    pub(crate) fn check_source(&mut self, key: &Key<'_>) -> Result<(), Misfit> {
        if self.cold.has_values()
            && let Some(found) = self.find(key)
            && self.entry(found).header().is_cold()
            && !cold::promote_found(self, found)
        {
            self.lose_cold(found);
            return Err(Misfit::Differs);
        }
        Ok(())
    }

    /// The bytes of the marked values that replicas still hold in memory.
    pub(crate) fn spill_backlog_bytes(&self) -> usize {
        let shards = if self.spills.may_have_backlog { self.spills.shards.len() } else { 0 };
        (0..shards).map(|shard| self.spill_backlog_of(shard)).sum()
    }

    fn spill_backlog_of(&self, shard: usize) -> usize {
        let bytes = self.spills.shards[shard].in_memory;
        if bytes == 0 || self.is_own(shard * SLOTS_PER_SHARD) { 0 } else { bytes }
    }

    #[inline]
    pub(crate) fn is_spill_backlog_due(&self) -> bool {
        self.spills.may_have_backlog
            && !self.spills.is_suspended
            && self.cold.spill_room() == SpillRoom::Ready
    }

    /// Spills marked values of replicas, and returns the units used.
    pub(crate) fn work_on_spill_backlog(&mut self, budget: usize) -> usize {
        let mut used = 0;
        self.cold.take_spill_units();
        while used < budget && self.is_spill_backlog_due() {
            used +=
                self.spill_next_queued().unwrap_or_else(|| self.scan_for_backlog(budget - used));
        }
        used
    }

    /// Spills all values that are queued for the disk, and waits while it lags.
    pub(crate) fn spill_queued(&mut self, budget: usize) -> TaskStatus {
        let mut used = 0;
        self.cold.take_spill_units();
        while !self.spills.queue.is_empty() && self.can_spill_replicas() {
            if self.cold.is_lagging() {
                self.cold.refuse_spill();
                return TaskStatus::Waiting;
            } else if used >= budget {
                return TaskStatus::Busy;
            }
            used += self.spill_next_queued().unwrap_or(0);
        }
        TaskStatus::Done
    }

    /// Returns the units used, or None if the queue is empty.
    fn spill_next_queued(&mut self) -> Option<usize> {
        let (database, key) = self.spills.pop()?;
        let found = self.find(&self.key(database, &key));
        Some(1 + found.map_or(0, |found| self.spill_if_marked(found)))
    }

    /// Scans one segment of a shard that has a backlog.
    fn scan_for_backlog(&mut self, budget: usize) -> usize {
        let (current, count) = (self.spills.scan.0 / SLOTS_PER_SHARD, self.spills.shards.len());
        let Some(shard) =
            (current..count).chain(0..current).find(|it| self.spill_backlog_of(*it) > 0)
        else {
            self.spills.may_have_backlog = false;
            return 1;
        };
        if shard != current {
            self.spills.scan = (shard * SLOTS_PER_SHARD, Cursor::default());
        }
        let mut spilled = 0;
        let (next, visited) = self.visit_segment(self.spills.scan, |store, found| {
            if spilled < budget {
                spilled += store.spill_if_marked(found);
            }
        });
        self.spills.scan = next.unwrap_or_default();
        visited + spilled
    }

    fn spill_if_marked(&mut self, found: Found) -> usize {
        let header = self.entry(found).header();
        let is_wanted = header.is_spilled() && !header.is_cold() && !self.is_own(found.slot());
        if is_wanted && !self.compression.awaits_compression(self.entry(found)) {
            cold::spill_found(self, found);
        }
        self.cold.take_spill_units()
    }
}
