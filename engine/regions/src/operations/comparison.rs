//! This module runs a comparison on a store.

use std::collections::BTreeSet;

use ringlane_base::Shard;
use ringlane_base::wire::{Reader, Wire};
use ringlane_entries::classes::class::RegionMode;
use ringlane_entries::effects::regions::Subject;
use ringlane_entries::metadata::Stamp;
use ringlane_entries::{Entry, Key, Name, Removal};

use super::merge::Refusal;
use super::orphans::COUNTER_UNITS;
use crate::comparison::Comparison;
use crate::counters::{cell_ids, live_cells_of};
use crate::listing::{Listed, PAGE_BYTES_UNIT};
use crate::operations::counters::reset_counter;
use crate::operations::replication::keep_summary;
use crate::operations::send::{is_blocked, scanned_slot};
use crate::rule::{Rule, holds};
use crate::slices::{Allowance, Sent};
use crate::summaries::Page;
use crate::{Host, is_too_far_ahead};

/// The units of looking a key up, and of evicting one.
const KEY_UNITS: usize = 4;
/// The filter of a larger region is shrunk to this many times the size of a local one. Few shards are compared at a time.
const FILTER_RATIO_MAX: usize = 8;

impl Comparison {
    /// Reads a part of the listing, as far as the allowance and pinned slots permit.
    pub fn read(
        &mut self,
        store: &mut impl Host,
        listing: &mut Reader<'_>,
        allowance: &mut Allowance,
    ) -> Result<Sent, Refusal> {
        if !store.regions().owns_region_state(store, self.shard()) {
            return Err(Refusal::NotPrimary);
        }
        while !listing.is_empty() {
            if allowance.is_spent() {
                return Ok(Sent::More);
            }
            let mut rest = *listing;
            match Listed::read(&mut rest).map_err(|_| Refusal::Malformed)? {
                Listed::Summary { page } => self.add_page(store, page)?,
                Listed::Value { key, dot } => match self.key(store, key)? {
                    Some(key) if store.is_pinned(store.slot_index(key.slot)) => {
                        return Ok(Sent::Waits);
                    }
                    Some(key) => self.common.extend(store.dot(&key).filter(|it| *it == dot)),
                    None => {}
                },
                Listed::Counter { key, cells } => {
                    let record = self
                        .key(store, key)?
                        .and_then(|it| store.regions().record_of(Subject::Counter, &it));
                    let own = record.map_or_default(|it| live_cells_of(it.content.record_bytes()));
                    let own: BTreeSet<_> = cell_ids(&own).collect();
                    self.common.extend(cell_ids(cells).filter(|it| own.contains(it)));
                }
            }
            allowance.spend(KEY_UNITS + (listing.left() - rest.left()) / PAGE_BYTES_UNIT);
            *listing = rest;
        }
        Ok(Sent::All)
    }

    /// Does a slice of the evictions. The whole listing must have been read.
    pub fn evict(&mut self, store: &mut impl Host, allowance: &mut Allowance) -> Sent {
        while let Some(cursor) = self.scan.records
            && (self.horizon.is_some() || !self.summaries.is_empty())
        {
            if allowance.is_spent() {
                return Sent::More;
            } else if self.is_blocked(store) {
                return Sent::Waits;
            } else if self.scan.keys.is_some() {
                self.evict_values(store, allowance);
            } else {
                self.evict_cells(store, cursor, allowance);
            }
        }
        Sent::All
    }

    /// Whether an entry that comes next may be checked out.
    pub(crate) fn is_blocked(&self, store: &impl Host) -> bool {
        is_blocked(store, &self.scan)
            || (self.scan.keys.is_none()
                && store.regions().has_counters(self.shard())
                && self.shard().slots().any(|slot| store.is_pinned(store.slot_index(slot))))
    }

    /// Returns None if the store cannot have the key.
    fn key<'a>(&self, store: &impl Host, name: Name<'a>) -> Result<Option<Key<'a>>, Refusal> {
        let key = store.key(name.database, name.bytes);
        if Shard::of(key.slot) != self.shard() || !store.slot_range().contains(&key.slot.index()) {
            return Err(Refusal::Malformed);
        }
        Ok(Some(key).filter(|it| store.has_database(it.database) && holds(Rule::KeepCommon)))
    }

    fn add_page(&mut self, store: &mut impl Host, mut page: Page) -> Result<(), Refusal> {
        let (shard, newest) = (self.shard(), page.dots().newest());
        if !store.regions().summarizes() {
            return Err(Refusal::Malformed);
        } else if is_too_far_ahead(store, newest) {
            return Err(Refusal::ClockAhead);
        } else if store.regions().seen(shard).covers_all(page.dots()) {
            return Ok(());
        }
        store.entries_mut().raise_clock(newest);
        if self.summaries.is_empty() {
            // A fill that is under way may have missed an invalidation too.
            store.void_leases_and_hot_copies(Some(shard));
        }
        let blocks = store.regions().open_blocks(store);
        page.adopt(FILTER_RATIO_MAX * blocks);
        self.summaries.join(&page, store.regions().seen(shard));
        if holds(Rule::KeepSummaries) {
            page.adopt(blocks + blocks / 2);
            keep_summary(store, shard, &page);
        }
        Ok(())
    }

    fn horizon_of(&self, store: &impl Host, subject: Subject, key: Name<'_>) -> Option<Stamp> {
        let is_known = |dot| store.regions().seen(self.shard()).covers(dot);
        self.horizon.or_else(|| self.summaries.horizon(subject, key, is_known))
    }

    fn may_be_stale(&self, store: &impl Host, entry: Entry<'_>) -> bool {
        let Some(database) = store.database_of(entry) else {
            return false;
        };
        let horizon =
            |subject| self.horizon_of(store, subject, Name { database, bytes: entry.key() });
        match store.region_mode_of(entry) {
            RegionMode::Local | RegionMode::Sum => false,
            RegionMode::Invalidate => horizon(Subject::Invalidation).is_some(),
            RegionMode::Copy => horizon(Subject::Key).is_some_and(|horizon| {
                entry.dot().is_none_or(|dot| dot.stamp <= horizon && !self.common.contains(&dot))
            }),
        }
    }

    fn evict_values(&mut self, store: &mut impl Host, allowance: &mut Allowance) {
        let Some(place) = scanned_slot(store, &self.scan) else { return self.scan.advance(None) };
        let (next, units) = store.visit_segment(place, |store, found| {
            if self.may_be_stale(store, store.entry(found)) {
                store.take_found(found, Removal::Evicted);
                self.evicted += 1;
                allowance.spend(KEY_UNITS);
            }
        });
        self.scan.advance(next.filter(|it| it.0 == place.0).map(|it| it.1));
        allowance.spend(units);
    }

    fn evict_cells(&mut self, store: &mut impl Host, cursor: u64, allowance: &mut Allowance) {
        let keys;
        (keys, self.scan.records) = store.regions().live_counters(store, self.shard(), cursor);
        allowance.spend((1 + 2 * keys.len()) * COUNTER_UNITS);
        for key in keys {
            if let Some(horizon) = self.horizon_of(store, Subject::Counter, key.as_key().into()) {
                self.evicted +=
                    usize::from(reset_counter(store, &key.as_key(), horizon, &self.common));
            }
        }
    }
}
