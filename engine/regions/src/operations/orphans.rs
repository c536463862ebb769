//! This module finds the counters whose entries have gone unnoticed, and deletes them. That happens to a key that expires
//! while it is in a file, and to one that is removed while it has no region or its class is not `sum`. Such a class
//! keeps the records of its other keys, so that nothing is counted twice if it becomes `sum` again.

use ringlane_base::Shard;
use ringlane_entries::effects::regions::Change;
use ringlane_entries::{Entries, OwnedKey};

use crate::counters::Status;
use crate::operations::counters::publish_counter;
use crate::records::Records;
use crate::{Host, Regions};

/// The records that are visited together, and the units of visiting one.
const RECORDS_STEP: usize = 32;
pub(crate) const COUNTER_UNITS: usize = 8;
/// A shard is searched again after this time if a key was locked or may still go unnoticed.
const REPEAT_MS: u64 = 60_000;

impl Regions {
    /// Has upkeep search a shard, or all of them.
    pub fn begin_orphan_search(&mut self, shard: Option<Shard>) {
        match shard {
            Some(shard) if self.has_counters(shard) => self.orphans.due.extend([shard]),
            None if self.is_used() => {
                self.all().for_each(|it| self.begin_orphan_search(Some(it)));
            }
            Some(_) | None => {}
        }
    }

    pub(crate) fn has_counters(&self, shard: Shard) -> bool {
        self.records(shard).is_some_and(Records::has_counters)
    }

    /// The keys of some counters that are not deleted, and the next cursor as for `Records::scan`.
    pub(crate) fn live_counters(
        &self,
        entries: &Entries,
        shard: Shard,
        cursor: u64,
    ) -> (Vec<OwnedKey>, Option<u64>) {
        let mut keys = Vec::new();
        let next = self.records(shard).filter(|it| it.has_counters()).and_then(|records| {
            records.scan(cursor, RECORDS_STEP, |state| {
                if Status::of(state.content.record_bytes()) == Status::Live
                    && entries.has_database(state.key.database)
                {
                    keys.push(entries.key(state.key.database, state.key.bytes).into());
                }
            })
        });
        (keys, next)
    }

    pub(crate) fn has_orphan_search(&self, entries: &Entries) -> bool {
        let search = &self.orphans;
        (search.place.is_some()
            || !search.due.is_empty()
            || search.repeat_at.is_some_and(|at| at <= entries.now().steady))
            && entries.region().is_some()
            && !entries.is_loading()
    }
}

/// Does one step of the search, and returns the units used.
pub(crate) fn search_orphans(store: &mut impl Host) -> usize {
    let now = store.now().steady;
    let search = &mut store.regions_mut().orphans;
    if search.repeat_at.take_if(|at| *at <= now).is_some() {
        search.due.append(&mut search.repeated);
    }
    let Some((shard, cursor)) = search.place.take() else {
        if let Some(shard) = search.due.iter().next() {
            search.due.remove(shard);
            search.place = Some((shard, 0));
        }
        return 1;
    };
    if !store.regions().owns_region_state(store, shard) {
        return 1;
    }
    let (keys, next) = store.regions().live_counters(store, shard, cursor);
    store.regions_mut().orphans.place = next.map(|cursor| (shard, cursor));
    for key in keys.iter().map(OwnedKey::as_key) {
        let is_pinned = store.is_pinned(store.slot_index(key.slot));
        if !is_pinned && !store.exists(&key) {
            publish_counter(store, &key, Change::Deleted);
        } else if is_pinned || !store.is_counter(key.bytes) {
            store.regions_mut().orphans.repeated.insert(shard);
            store.regions_mut().orphans.repeat_at = Some(store.now().steady.plus(REPEAT_MS));
        }
    }
    (1 + keys.len()) * COUNTER_UNITS
}
