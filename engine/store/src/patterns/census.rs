//! This module samples the keys of a store in bounded steps, to estimate the size of each pattern and find the largest keys.
//!
//! A key's chance to be sampled grows with its weight, and a sample counts for the inverse of its chance (Horvitz and
//! Thompson, 1952). The summary of a segment bounds the chances in it, and so decides how many of its buckets are read.

use ringlane_base::Database;
use ringlane_entries::classes::is_outbox;
use ringlane_entries::cursor::Cursor;
use ringlane_entries::eviction::weight_of;
use ringlane_entries::table::segment::Segment;
use ringlane_entries::table::summary::{DATABASE_BITS, Summary};
use ringlane_entries::{Entries, Entry};

use super::report::PatternReport;
use super::shape::{Shape, shape_of};
use super::table::Figures;
use crate::Store;

/// The keys that the stores of a node sample together. If they have fewer, the figures are exact.
const NODE_SAMPLES: usize = 1 << 18;
const STORE_SAMPLES_MIN: usize = 1 << 14;
/// A store samples at least so many keys of each database, so that a small one shows beside a large one.
const DATABASE_SAMPLES_MIN: usize = 256;
/// The samples that a step adds to the table, or the segments and entries after which it begins no further segment.
const UNITS_PER_STEP: usize = 128;

pub struct PatternCensus {
    /// The next segment.
    place: Option<(usize, Cursor)>,
    /// The chance of each key by its database's bit in a summary, and that of each byte.
    key_chances: [f64; DATABASE_BITS as usize],
    byte_chance: f64,
    /// The samples that are not yet in the report.
    pending: Vec<(Database, Shape, Figures)>,
    /// The keys that are patterns of their own and have been read, in order. They are looked up instead of sampled.
    named: Vec<(Database, Vec<u8>)>,
    report: PatternReport,
    rng: fastrand::Rng,
}

impl PatternCensus {
    pub fn new(store: &mut Store) -> Self {
        let samples = (NODE_SAMPLES / store.sampling.stores.max(1)).max(STORE_SAMPLES_MIN);
        Self::with_samples(store, samples)
    }

    pub(super) fn with_samples(store: &mut Store, samples: usize) -> Self {
        let share = |samples: usize, of: usize| samples as f64 / of.max(1) as f64;
        let (table, mut keys) = (store.database_table(), [0; DATABASE_BITS as usize]);
        for database in (0..table.count()).map(Database) {
            keys[usize::from(table.physical(database) % DATABASE_BITS)] += table.keys(database);
        }
        let key_chance = share(samples, keys.iter().sum());
        let mut census = Self {
            place: Some((0, Cursor::default())),
            key_chances: keys.map(|keys| key_chance.max(share(DATABASE_SAMPLES_MIN, keys))),
            byte_chance: share(samples / 2, store.eviction().bytes()),
            pending: Vec::new(),
            report: PatternReport::new(store.traffic.table().clone()),
            named: store.traffic.table().single_keys(),
            rng: store.entries.rng().fork(),
        };
        for (database, name) in &census.named {
            let key = store.key(*database, name);
            let index = key.slot.index().wrapping_sub(store.first_slot().into());
            let is_own = index < store.slot_count() && store.is_own(index);
            if is_own
                && let Some(found) = store.find(&key)
                && !store.is_gone(store.entry(found))
            {
                let (entry, segment) =
                    (store.entry(found), store.slots()[index].segment(found.segment_id()));
                let bytes = (weight_of(entry) + table_share(segment)) as u64;
                census.report.add_sample(*database, name, figures_of(entry, bytes, 1));
            }
        }
        census
    }

    /// Does a bounded step, and returns whether the report is complete.
    pub fn step(&mut self, store: &mut Store) -> bool {
        if !self.pending.is_empty() {
            let first = self.pending.len().saturating_sub(UNITS_PER_STEP);
            for (database, shape, figures) in self.pending.drain(first..) {
                self.report.add_sample(database, &shape, figures);
            }
            return false;
        }
        let mut units = 0;
        while units < UNITS_PER_STEP
            && let Some(place) = self.place
        {
            units += 1 + self.sample_segment(&mut store.entries, place);
            self.place = store.next_place(place);
        }
        units == 0
    }

    pub fn into_report(self) -> PatternReport {
        self.report
    }

    fn chance(&self, physical: u8, weight: usize) -> f64 {
        let by_key = self.key_chances[usize::from(physical % DATABASE_BITS)];
        by_key.max(weight as f64 * self.byte_chance).min(1.0)
    }

    /// The distance between the buckets that are read.
    fn stride(&self, summary: Summary) -> usize {
        if summary.may_exceed(self.report.weight_to_beat()) {
            return 1;
        }
        let databases = (0..DATABASE_BITS).filter(|it| summary.may_have(*it));
        let chance = databases.map(|it| self.chance(it, summary.weight_max())).reduce(f64::max);
        chance.map_or(1, |chance| (1.0 / chance) as usize)
    }

    /// Returns the number of entries that it has read.
    fn sample_segment(&mut self, entries: &mut Entries, place: (usize, Cursor)) -> usize {
        let segment_id = entries.segment_at(place).filter(|_| entries.is_own(place.0));
        let Some((segment_id, segment)) = segment_id.filter(|it| !it.1.table.is_empty()) else {
            return 0;
        };
        let stride = self.stride(segment.summary());
        if stride == 1 {
            segment.prefetch_all(entries.slab());
        }
        let buckets = (self.rng.usize(..stride)..segment.table.num_buckets()).step_by(stride);
        let table_bytes = table_share(segment);
        let mut count = 0;
        for handle in buckets.filter_map(|it| segment.table.get_bucket(it)) {
            self.sample_entry(entries, Entry::of(entries.slab(), handle), stride, table_bytes);
            count += 1;
        }
        if stride == 1 {
            entries.narrow_summary(place.0, segment_id);
        }
        count
    }

    fn sample_entry(
        &mut self,
        entries: &Entries,
        entry: Entry<'_>,
        stride: usize,
        table_bytes: usize,
    ) {
        let physical = entry.header().physical();
        let Some(database) = entries.database_table().logical(physical) else { return };
        if entries.is_gone(entry) || is_outbox(database, entry.key()) {
            return;
        }
        let bytes = (weight_of(entry) + table_bytes) as u64;
        self.report.offer_key(database, entry.key(), entry.header().type_name(), bytes);
        let chance = self.chance(physical, weight_of(entry));
        let is_named = || {
            self.named
                .binary_search_by(|it| (it.0, &it.1[..]).cmp(&(database, entry.key())))
                .is_ok()
        };
        if self.rng.f64() < chance * stride as f64 && !is_named() {
            // Rounding at random leaves the sums unbiased.
            let keys = (1.0 / chance + self.rng.f64()) as u64;
            self.pending.push((database, shape_of(entry.key()), figures_of(entry, bytes, keys)));
        }
    }
}

/// The bytes of a table for each of its entries, which MEMORY USAGE counts too.
fn table_share(segment: &Segment) -> usize {
    segment.table.allocation_size() / segment.table.len()
}

/// The figures of so many keys like this one.
fn figures_of(entry: Entry<'_>, bytes: u64, keys: u64) -> Figures {
    let keys_without_expiry = if entry.expiry().is_none() { keys } else { 0 };
    Figures { keys, keys_without_expiry, bytes: bytes * keys, ..Figures::default() }
}
