//! This module finds the counters whose entries have gone unnoticed, and deletes them. That happens to a key that expires
//! while it is in a file, and to one that is removed while it has no region or its class is not `sum`. Such a class
//! keeps the records of its other keys, so that nothing is counted twice if it becomes `sum` again.

use ringlane_base::Shard;
use ringlane_entries::effects::regions::Change;

use crate::OwnedKey;
use crate::regions::counters::Status;
use crate::regions::records::Records;
use crate::store::Store;

/// The records that are visited together, and the units of visiting one.
const RECORDS_STEP: usize = 32;
pub(super) const COUNTER_UNITS: usize = 8;
/// A shard is searched again after this time if a key was locked or may still go unnoticed.
const REPEAT_MS: u64 = 60_000;

impl Store {
    /// Has upkeep search a shard, or all of them.
    pub(crate) fn begin_orphan_search(&mut self, shard: Option<Shard>) {
        match shard {
            Some(shard) if self.has_counters(shard) => self.regions.orphans.due.extend([shard]),
            None if self.regions.is_used() => {
                self.regions.all().for_each(|it| self.begin_orphan_search(Some(it)));
            }
            Some(_) | None => {}
        }
    }

    pub(super) fn has_counters(&self, shard: Shard) -> bool {
        self.regions.records(shard).is_some_and(Records::has_counters)
    }

    /// The keys of some counters that are not deleted, and the next cursor as for `Records::scan`.
    pub(super) fn live_counters(&self, shard: Shard, cursor: u64) -> (Vec<OwnedKey>, Option<u64>) {
        let mut keys = Vec::new();
        let next = self.regions.records(shard).filter(|it| it.has_counters()).and_then(|records| {
            records.scan(cursor, RECORDS_STEP, |state| {
                if Status::of(state.content.record_bytes()) == Status::Live
                    && self.has_database(state.key.database)
                {
                    keys.push(self.key(state.key.database, state.key.bytes).into());
                }
            })
        });
        (keys, next)
    }

    pub(super) fn has_orphan_search(&self) -> bool {
        let search = &self.regions.orphans;
        (search.place.is_some()
            || !search.due.is_empty()
            || search.repeat_at.is_some_and(|at| at <= self.now().steady))
            && self.region().is_some()
            && !self.is_loading()
    }

    /// Does one step of the search, and returns the units used.
    pub(super) fn search_orphans(&mut self) -> usize {
        let search = &mut self.regions.orphans;
        if search.repeat_at.take_if(|at| *at <= self.entries.now().steady).is_some() {
            search.due.append(&mut search.repeated);
        }
        let Some((shard, cursor)) = search.place.take() else {
            if let Some(shard) = search.due.iter().next() {
                search.due.remove(shard);
                search.place = Some((shard, 0));
            }
            return 1;
        };
        if !self.owns_region_state(shard) {
            return 1;
        }
        let (keys, next) = self.live_counters(shard, cursor);
        self.regions.orphans.place = next.map(|cursor| (shard, cursor));
        for key in keys.iter().map(OwnedKey::as_key) {
            let is_pinned = self.is_pinned(self.slot_index(key.slot));
            if !is_pinned && !self.exists(&key) {
                self.publish_counter(&key, Change::Deleted);
            } else if is_pinned || !self.is_counter(key.bytes) {
                self.regions.orphans.repeated.insert(shard);
                self.regions.orphans.repeat_at = Some(self.entries.now().steady.plus(REPEAT_MS));
            }
        }
        (1 + keys.len()) * COUNTER_UNITS
    }
}
