//! This module holds what a receiver knows about one shard of a sender, and compares it with the local shard.

use ringlane_base::{Millis, Shard};
use ringlane_store::regions::{Comparison, Dot, Rule, State, VersionVector, holds};
use ringlane_store::{Stamp, Store};

use crate::format::ScanKind;

/// A write of a third region normally arrives from there. After this long, it is fetched from a region that has it.
const RELAY_AFTER_MS: u64 = 10_000;

#[derive(Default)]
pub struct Source {
    /// The sender's vectors, as of the item that is being applied.
    pub seen: VersionVector,
    pub forgotten: VersionVector,
    /// The local `seen` as the sender knows it.
    pub reported: VersionVector,
    /// The scan that is under way, and whether any of its states have arrived.
    pub scan: Option<ScanKind>,
    pub has_scan_begun: bool,
    pub routine_scan_at: Millis,
    /// The sender has only summaries of some tombstones that the present scan should have brought.
    pub is_summarized: bool,
    /// The vector to which `seen` rises after the comparison.
    pub scanned: Option<VersionVector>,
    /// The comparison that is under way, and the sender's `forgotten` before it.
    pub comparison: Option<Box<(Comparison, VersionVector)>>,
    run: Option<Run>,
    /// A `seen` of the sender that the local one did not cover at that time.
    lacked: Option<(Millis, VersionVector)>,
}

/// A range of one incarnation's writes that have all arrived.
#[derive(Clone, Copy)]
struct Run {
    after: Stamp,
    until: Dot,
}

impl Run {
    fn follows(self, vector: &VersionVector) -> bool {
        vector.get(self.until.incarnation) >= self.after
    }
}

impl Source {
    /// Notes that these writes have been merged.
    pub fn add_writes(&mut self, after: Stamp, until: Dot) {
        let forgotten = self.forgotten.get(until.incarnation);
        let earlier = self.run.filter(|run| run.until == Dot { stamp: after, ..until });
        // What the sender forgot before sending it has not arrived.
        let after =
            if forgotten > after { forgotten } else { earlier.map_or(after, |run| run.after) };
        self.run = Some(Run { after, until });
    }

    /// Notes that everything has arrived that this vector covers.
    pub fn close_gap(&mut self, seen: &VersionVector) {
        if let Some(run) = self.run.as_mut().filter(|run| run.follows(seen)) {
            run.after = Stamp(0);
        }
    }

    /// Raises `seen` over the writes that have arrived. Returns false if earlier ones are missing.
    pub fn raise_seen(&mut self, shard: Shard, store: &mut Store) -> bool {
        let Some(run) = self.run else { return true };
        let follows = run.follows(store.regions().seen(shard));
        if follows {
            store.raise_seen(shard, run.until);
        }
        follows
    }

    /// The newest version of a tombstone that the sender may have forgotten before it arrived here. If there is one,
    /// any older local value may have been deleted, and the shard must be reset.
    pub fn reset_horizon(&self, shard: Shard, store: &Store) -> Option<Stamp> {
        if !holds(Rule::Reset) || (self.scan.is_some() && !holds(Rule::RestartScan)) {
            return None;
        }
        let (seen, forgotten) = (store.regions().seen(shard), store.regions().forgotten(shard));
        // Without the run, a sender that keeps forgetting would reset the shard again before any scan could end.
        let is_in_run = |dot: &Dot| {
            self.run.is_some_and(|run| {
                run.until.incarnation == dot.incarnation
                    && *dot <= run.until
                    && (run.follows(seen) || run.follows(forgotten))
            })
        };
        unknown(&self.forgotten, seen, forgotten)
            .filter(|dot| !is_in_run(dot))
            .map(|dot| dot.stamp)
            .max()
    }

    /// The newest version of a tombstone that was forgotten here before the sender had it. The sender's values up to
    /// this version may have been deleted.
    pub fn newest_forgotten(&self, shard: Shard, store: &Store) -> Option<Stamp> {
        let missed = unknown(store.regions().forgotten(shard), &self.seen, &self.forgotten);
        missed.map(|dot| dot.stamp).max().filter(|_| holds(Rule::RefuseOldValues))
    }

    /// Like `newest_forgotten`, for one key and the tombstones that were folded here.
    pub fn newest_folded(&self, shard: Shard, state: &State<'_>, store: &Store) -> Option<Stamp> {
        let is_known = |dot| self.seen.covers(dot) || self.forgotten.covers(dot);
        let floor = store.regions().summaries(shard).horizon(state.subject, state.key, is_known);
        floor.filter(|_| holds(Rule::RefuseSummarizedValues))
    }

    /// Whether the vector covers every forgotten tombstone that is missing here.
    pub fn has_missed_only(&self, vector: &VersionVector, shard: Shard, store: &Store) -> bool {
        unknown(&self.forgotten, store.regions().seen(shard), store.regions().forgotten(shard))
            .all(|dot| vector.covers(dot))
    }

    /// Whether the shard was reset and has not been filled since. Only then is `forgotten` ahead of `seen`, so this
    /// survives a failover or a restart.
    pub fn can_refill(&self, shard: Shard, store: &Store) -> bool {
        !store.regions().seen(shard).covers_all(&store.regions().forgotten(shard).meet(&self.seen))
    }

    /// Whether the sender has had something for too long that is missing here.
    pub fn take_overdue(&mut self, seen: &VersionVector, now: Millis) -> bool {
        self.lacked.take_if(|(_, lacked)| seen.covers_all(lacked));
        let is_overdue =
            self.lacked.take_if(|(since, _)| now.since(*since) >= RELAY_AFTER_MS).is_some();
        if self.lacked.is_none() && !seen.covers_all(&self.seen) {
            self.lacked = Some((now, self.seen.clone()));
        }
        is_overdue
    }
}

/// The entries of `vector` that a shard has neither seen nor forgotten.
fn unknown(
    vector: &VersionVector,
    seen: &VersionVector,
    forgotten: &VersionVector,
) -> impl Iterator<Item = Dot> {
    vector.iter().filter(|dot| !seen.covers(*dot) && !forgotten.covers(*dot))
}
