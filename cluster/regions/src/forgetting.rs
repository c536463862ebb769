//! This module drops the tombstones that every other region has reported to have. The store itself folds further ones
//! when they run out of room.
//!
//! Forgetting has a price: a region that links later is reset, and loses its older keys. So a shard forgets nothing
//! while it has no tombstones, and a region without links keeps its tombstones for as long as they fit.

use std::collections::VecDeque;

use ringlane_base::{Millis, Shard, ShardMap, ShardSet};
use ringlane_store::Store;
use ringlane_store::regions::{Allowance, VersionVector};

use crate::format::{REPORT_INTERVAL_MS, charge};

/// A report counts once its region has upheld it for so long that a failover there will not take it back.
const REPORT_AGE_MS: u64 = 10_000;
/// For this long after its last link was removed, a region forgets without any report.
const RELEASE_MS: u64 = REPORT_AGE_MS + 3 * REPORT_INTERVAL_MS;
/// The work of one slice.
const SLICE_UNITS: usize = 150;

/// What one region has seen of a shard, and when that region was last heard from.
#[derive(Clone, Copy)]
pub struct Report<'a> {
    pub seen: &'a VersionVector,
    pub heard_at: Millis,
}

/// What the other regions have reported about a shard.
pub enum Reports {
    /// No region is linked or pulls.
    Nobody,
    /// A linked region has no session.
    Incomplete,
    All {
        seen: VersionVector,
        heard_at: Millis,
    },
}

impl Reports {
    /// Adds the report of one more region.
    #[must_use]
    pub fn and(self, report: Option<Report<'_>>) -> Self {
        match (self, report) {
            (Self::Incomplete, _) | (_, None) => Self::Incomplete,
            (Self::Nobody, Some(Report { seen, heard_at })) => {
                Self::All { seen: seen.clone(), heard_at }
            }
            (Self::All { seen, heard_at }, Some(report)) => {
                Self::All { seen: seen.meet(report.seen), heard_at: heard_at.min(report.heard_at) }
            }
        }
    }
}

#[derive(Default)]
pub struct Forgetting {
    /// What all regions had seen, oldest first. A pass adds at most one entry, and only one is kept beyond
    /// `REPORT_AGE_MS`.
    history: ShardMap<VecDeque<(Millis, VersionVector)>>,
    /// The newest report that has reached that age. It still holds during an outage, so the evictions of the values that it
    /// covers need no tombstones.
    confirmed: ShardMap<VersionVector>,
    /// The shards that the present pass has still to visit.
    unvisited: ShardSet,
    next_pass_at: Millis,
    releases_until: Millis,
}

impl Forgetting {
    /// Releases the tombstones that have waited for the last link, which was removed.
    pub fn release(&mut self, now: Millis) {
        self.releases_until = now.plus(RELEASE_MS);
    }

    pub fn is_releasing(&self, now: Millis) -> bool {
        now < self.releases_until
    }

    /// Discards the reports about these shards.
    pub fn discard(&mut self, shards: &ShardSet) {
        for shard in ((self.history.keys() | self.confirmed.keys()) & *shards).iter() {
            self.confirmed.remove(shard);
            self.history.remove(shard);
        }
    }

    pub fn due(&self, now: Millis) -> Millis {
        if self.unvisited.is_empty() { self.next_pass_at } else { now }
    }

    pub fn step(
        &mut self,
        store: &mut Store,
        writable: &ShardSet,
        now: Millis,
        reports: impl Fn(Shard) -> Reports,
    ) {
        if self.unvisited.is_empty() && now >= self.next_pass_at {
            (self.unvisited, self.next_pass_at) = (*writable, now.plus(REPORT_INTERVAL_MS));
        }
        self.unvisited = self.unvisited & *writable;
        let mut allowance = Allowance { bytes: usize::MAX, units: SLICE_UNITS };
        for shard in self.unvisited.iter() {
            if allowance.is_spent() {
                return;
            }
            self.unvisited.remove(shard);
            let seen = store.regions().seen(shard);
            if seen == store.regions().forgotten(shard) {
                continue;
            }
            charge(&mut allowance, seen);
            match reports(shard) {
                Reports::All { seen: by_all, heard_at } => {
                    self.visit(shard, Report { seen: &by_all.meet(seen), heard_at }, now);
                }
                Reports::Nobody if self.is_releasing(now) => {
                    self.visit(shard, Report { seen, heard_at: now }, now);
                }
                Reports::Nobody => self.discard(&ShardSet::from_iter([shard])),
                Reports::Incomplete => drop(self.history.remove(shard)),
            }
            if store.regions().has_tombstones(shard)
                && let Some(report) = self.confirmed.remove(shard)
            {
                store.forget_up_to(shard, &report);
            }
        }
    }

    fn visit(&mut self, shard: Shard, of_all: Report<'_>, now: Millis) {
        let Report { seen: seen_by_all, heard_at } = of_all;
        let history = self.history.get_or_default(shard);
        if self.confirmed.get(shard).is_some_and(|it| !seen_by_all.covers_all(it)) {
            self.confirmed.remove(shard);
        }
        // A region has lost something, or one more region pulls.
        if history.back().is_some_and(|(_, last)| !seen_by_all.covers_all(last)) {
            history.clear();
        }
        if history.back().is_none_or(|(_, last)| last != seen_by_all) {
            history.push_back((now, seen_by_all.clone()));
        }
        let aged =
            history.iter().take_while(|(at, _)| heard_at.since(*at) >= REPORT_AGE_MS).count();
        if aged == 0 {
            return;
        }
        history.drain(..aged - 1);
        self.confirmed.get_or_default(shard).clone_from(&history[0].1);
    }
}
