//! This module tracks the shards of one session at the receiver. It decides when `seen` rises, and when a shard needs
//! a scan, a comparison or a reset.

use std::mem;

use ringlane_base::wire::{Malformed, Wire};
use ringlane_base::{Millis, Shard, ShardMap, ShardSet};
use ringlane_store::Stamp;
use ringlane_store::regions::{Comparison, Dot, Rule, VersionVector, holds};

use super::merging::Applied;
use super::progress::Progress;
use super::source::Source;
use crate::failure::Failure;
use crate::format::{
    Instruction, REPORT_INTERVAL_MS, REQUEST_BYTES_MAX, RETRY_MS, SCANS_MAX, ScanKind, take_changes,
};
use crate::turn::Turn;

/// Each shard is scanned at least this often, for states that no vector shows.
const ROUTINE_SCAN_MS: u64 = 600_000;
/// Each shard's interval is this much shorter than that of the one before it, which spreads the scans.
const ROUTINE_SCAN_SPACING_MS: u64 = 100;

#[derive(Default)]
pub struct Subscriptions {
    /// The sender can send listings.
    pub may_compare: bool,
    sources: ShardMap<Source>,
    /// The shards for which `Subscribe` or `Unsubscribe` has still to be sent.
    joining: ShardSet,
    leaving: ShardSet,
    /// The shards for which `Subscribe` was sent and `Dropped` has not arrived.
    requested: ShardSet,
    /// The shards whose vectors have arrived, and those of them that are not known to lack any of the sender's writes.
    confirmed: ShardSet,
    current: ShardSet,
    /// The shards with merged states over which `seen` has not risen yet.
    uncovered: ShardSet,
    needs_comparison: ShardSet,
    last_compared: Option<Shard>,
    needs_reset: ShardSet,
    needs_scan: ShardSet,
    needs_routine_scan: ShardSet,
    scanning: ShardSet,
    /// The shards that the present review has still to visit.
    unreviewed: ShardSet,
    review_at: Millis,
    /// When `instruct` has something to do, unless an answer comes first.
    due: Millis,
}

impl Subscriptions {
    pub fn shards(&self) -> ShardSet {
        self.sources.keys()
    }

    pub fn confirmed(&self) -> ShardSet {
        self.confirmed
    }

    pub fn current(&self) -> ShardSet {
        self.current
    }

    pub fn due(&self) -> Millis {
        self.due
    }

    pub fn is_scanning(&self) -> bool {
        !self.scanning.is_empty()
    }

    pub fn wake(&mut self) {
        self.due = Millis(0);
    }

    pub fn has(&self, shard: Shard) -> bool {
        self.sources.get(shard).is_some() && !self.joining.has(shard)
    }

    pub fn report(&self, shard: Shard) -> Option<&VersionVector> {
        self.sources.get(shard).filter(|_| self.confirmed.has(shard)).map(|source| &source.seen)
    }

    pub fn add(&mut self, shards: &ShardSet) {
        for shard in shards.iter() {
            self.sources.get_or_default(shard);
            self.joining.insert(shard);
            self.wake();
        }
    }

    pub fn remove(&mut self, shard: Shard, progress: &mut Progress) {
        let Some(source) = self.sources.remove(shard) else { return };
        if source.scan == Some(ScanKind::Full) {
            progress.unfilled.insert(shard);
        }
        if self.uncovered.has(shard) {
            progress.uncovered.insert(shard);
        }
        if self.requested.has(shard) {
            self.leaving.insert(shard);
        }
        progress.refilling.remove(shard);
        for set in [
            &mut self.joining,
            &mut self.confirmed,
            &mut self.current,
            &mut self.uncovered,
            &mut self.needs_comparison,
            &mut self.needs_reset,
            &mut self.needs_scan,
            &mut self.needs_routine_scan,
            &mut self.scanning,
            &mut self.unreviewed,
        ] {
            set.remove(shard);
        }
        self.wake();
    }

    pub fn on_dropped(&mut self, shard: Shard, progress: &mut Progress) {
        self.requested.remove(shard);
        self.leaving.remove(shard);
        if self.has(shard) {
            self.remove(shard, progress);
        }
    }

    pub fn on_vectors(
        &mut self,
        shard: Shard,
        seen: &VersionVector,
        forgotten: &VersionVector,
        progress: &mut Progress,
        turn: &mut Turn<'_>,
    ) {
        let source = self.sources.get_or_default(shard);
        source.seen.join(seen);
        source.forgotten.join(forgotten);
        let must_reset = !forgotten.is_empty() && source.reset_horizon(shard, turn.store).is_some();
        if !self.confirmed.has(shard) {
            self.confirmed.insert(shard);
            self.needs_routine_scan.insert(shard);
            if !must_reset && turn.store.regions().seen(shard).covers_all(seen) {
                self.catch_up(shard, progress);
            } else {
                self.needs_scan.insert(shard);
            }
        } else if must_reset
            && !self.may_compare
            && self.current.has(shard)
            && source.forgotten.covers_all(&source.seen)
        {
            // A sender without summaries was flushed, which is to take effect at once.
            return self.reset(Comparison::new(shard), progress, turn);
        } else if must_reset && source.scan == Some(ScanKind::Full) && !source.has_scan_begun {
            // The coming scan serves this reset too. A sender may forget more often than once in a round trip.
            self.reset(Comparison::new(shard), progress, turn);
            self.needs_scan.remove(shard);
            return progress.unfilled.remove(shard);
        }
        if must_reset {
            self.needs_reset.insert(shard);
            self.current.remove(shard);
        }
    }

    /// The source of states that are about to be merged. They are valid only behind the sender's vectors.
    pub fn source_of_states(&mut self, shard: Shard) -> Result<&mut Source, Failure> {
        if !self.confirmed.has(shard) {
            return Err(Malformed::Meaningless.into());
        }
        self.uncovered.insert(shard);
        Ok(self.sources.get_or_default(shard))
    }

    /// Notes that the states of these writes have been merged.
    pub fn on_writes(&mut self, shard: Shard, after: Stamp, until: Dot, turn: &mut Turn<'_>) {
        self.sources.get_or_default(shard).add_writes(after, until);
        // A rise of `seen` would hide that a reset is needed.
        if !self.needs_reset.has(shard) {
            self.cover_writes(shard, turn);
        }
    }

    pub fn on_scan_end(
        &mut self,
        shard: Shard,
        seen: VersionVector,
        progress: &mut Progress,
        turn: &mut Turn<'_>,
    ) -> Result<Applied, Failure> {
        let source = self.sources.get_or_default(shard);
        if source.scan == Some(ScanKind::Listing) {
            return self.on_listing_end(shard, &seen, progress, turn);
        }
        let kind = source.scan.take().ok_or(Malformed::Meaningless)?;
        source.routine_scan_at =
            turn.now.plus(ROUTINE_SCAN_MS - ROUTINE_SCAN_SPACING_MS * u64::from(shard.number()));
        self.scanning.remove(shard);
        progress.counts.scans += 1;
        if kind == ScanKind::Full && self.needs_reset.has(shard) {
            progress.unfilled.insert(shard);
        }
        source.scanned = Some(seen);
        if mem::take(&mut source.is_summarized) && holds(Rule::CompareBeforeSeen) {
            self.needs_comparison.insert(shard);
        } else {
            self.complete_scan(shard, progress, turn);
        }
        Ok(Applied::All)
    }

    /// Evicts the keys that may be stale. `seen` is the sender's vector at the start of the listing.
    fn on_listing_end(
        &mut self,
        shard: Shard,
        seen: &VersionVector,
        progress: &mut Progress,
        turn: &mut Turn<'_>,
    ) -> Result<Applied, Failure> {
        if turn.store.regions().is_resetting(shard) {
            return Ok(Applied::Blocked(shard));
        }
        let source = self.sources.get_or_default(shard);
        let mut running = source.comparison.take().ok_or(Malformed::Meaningless)?;
        let applied = Applied::of(running.0.evict(turn.store, &mut turn.allowance), shard);
        if applied != Applied::All {
            source.comparison = Some(running);
            return Ok(applied);
        }
        let (comparison, mut survived) = *running;
        survived.join(seen);
        source.scan = None;
        self.scanning.remove(shard);
        if self.needs_reset.has(shard) {
            // The listed keys have survived only the tombstones that the sender had before it began.
            let is_valid = source.has_missed_only(&survived, shard, turn.store);
            source.scanned = None;
            self.reset(if is_valid { comparison } else { Comparison::new(shard) }, progress, turn);
        } else {
            progress.counts.resets += u64::from(comparison.evicted() > 0);
            self.complete_scan(shard, progress, turn);
        }
        Ok(Applied::All)
    }

    /// Raises `seen` over a scan. It begins anew if the sender has meanwhile forgotten something that is missing here.
    fn complete_scan(&mut self, shard: Shard, progress: &mut Progress, turn: &mut Turn<'_>) {
        let source = self.sources.get_or_default(shard);
        let is_whole = !self.needs_reset.has(shard) && !progress.unfilled.has(shard);
        let Some(seen) = source.scanned.take().filter(|_| is_whole) else {
            return self.needs_scan.insert(shard);
        };
        progress.refilling.remove(shard);
        seen.iter().for_each(|dot| turn.store.raise_seen(shard, dot));
        source.close_gap(&seen);
        self.catch_up(shard, progress);
        self.cover_writes(shard, turn);
    }

    pub fn on_uncovered(&mut self, shard: Shard) {
        self.needs_routine_scan.insert(shard);
    }

    /// Starts the resets that are due, and appends the instructions for the next request.
    pub fn instruct(&mut self, progress: &mut Progress, turn: &mut Turn<'_>, out: &mut Vec<u8>) {
        mem::take(&mut self.leaving)
            .iter()
            .for_each(|shard| Instruction::Unsubscribe { shard }.write(out));
        if turn.now >= self.review_at && self.unreviewed.is_empty() {
            (self.unreviewed, self.review_at) = (self.confirmed, turn.now.plus(REPORT_INTERVAL_MS));
        }
        self.due = self.review_at;
        // A shard that comes back waits for the end of its earlier subscription, whose items would be mistaken for new.
        for shard in (self.joining - self.requested).iter() {
            if !self.has_room(shard, turn, out) {
                return;
            }
            self.subscribe(shard, turn, out);
        }
        for shard in self.unreviewed.iter() {
            if !self.has_room(shard, turn, out) {
                return;
            }
            self.review(shard, progress, turn, out);
        }
        self.start_resets(progress, turn, out);
        self.start_scans(progress, turn, out);
    }

    /// Charges for work on a shard, or puts it off to the next step.
    fn has_room(&mut self, shard: Shard, turn: &mut Turn<'_>, out: &[u8]) -> bool {
        if turn.is_spent() || out.len() >= REQUEST_BYTES_MAX / 2 {
            self.wake();
            return false;
        }
        turn.charge(shard);
        true
    }

    fn subscribe(&mut self, shard: Shard, turn: &Turn<'_>, out: &mut Vec<u8>) {
        self.joining.remove(shard);
        self.requested.insert(shard);
        let seen = take_changes(
            &mut self.sources.get_or_default(shard).reported,
            turn.store.regions().seen(shard),
        );
        Instruction::Subscribe { shard, seen }.write(out);
    }

    fn review(
        &mut self,
        shard: Shard,
        progress: &mut Progress,
        turn: &Turn<'_>,
        out: &mut Vec<u8>,
    ) {
        self.unreviewed.remove(shard);
        let source = self.sources.get_or_default(shard);
        report_seen(source, shard, turn, out);
        if source.scan.is_some() || source.scanned.is_some() {
            return;
        }
        if source.take_overdue(turn.store.regions().seen(shard), turn.now) {
            self.needs_scan.insert(shard);
        }
        if turn.now >= source.routine_scan_at {
            self.needs_routine_scan.insert(shard);
        }
        if progress.refused.has(shard) && source.newest_forgotten(shard, turn.store).is_none() {
            progress.refused.remove(shard);
            progress.unfilled.insert(shard);
        }
    }

    /// Starts resets and comparisons. A reset follows a comparison if the shard has keys that might stay.
    fn start_resets(&mut self, progress: &mut Progress, turn: &mut Turn<'_>, out: &mut Vec<u8>) {
        // A shard that must be reset once more keeps its place among the few.
        let busy = if self.may_compare { self.scanning } else { ShardSet::default() };
        // A sender that only passes a summary on may have shrunk it. A link that is catching up can bring the original.
        let deferred = (self.current & turn.syncing) - progress.refilling;
        let compared = self.needs_comparison - deferred;
        let waiting = ((self.needs_reset | compared) & turn.writable) - busy;
        let refilling = progress.refilling;
        // The shards take turns, because under a heavy load the first ones may soon be due again.
        let (others, last) = (waiting - refilling, self.last_compared);
        let is_later = |shard: &Shard| Some(*shard) > last;
        let others = others.iter().filter(is_later).chain(others.iter().filter(|it| !is_later(it)));
        for shard in (waiting & refilling).iter().chain(others) {
            if !(refilling.has(shard) || progress.may_reset(&turn.primaries))
                || !self.has_room(shard, turn, out)
            {
                return;
            }
            if !(self.needs_comparison.has(shard)
                || (self.may_compare && turn.store.may_have_keys(shard)))
            {
                self.reset(Comparison::new(shard), progress, turn);
            } else if self.scanning.len() < SCANS_MAX {
                self.start_comparison(shard, progress, turn, out);
            }
        }
    }

    fn start_comparison(
        &mut self,
        shard: Shard,
        progress: &mut Progress,
        turn: &Turn<'_>,
        out: &mut Vec<u8>,
    ) {
        let source = self.sources.get_or_default(shard);
        source.comparison = Some(Box::new((Comparison::new(shard), source.forgotten.clone())));
        report_seen(source, shard, turn, out);
        Instruction::Scan { shard, kind: *source.scan.insert(ScanKind::Listing) }.write(out);
        progress.refilling.insert(shard);
        self.last_compared = Some(shard);
        self.needs_comparison.remove(shard);
        self.scanning.insert(shard);
    }

    fn reset(&mut self, comparison: Comparison, progress: &mut Progress, turn: &mut Turn<'_>) {
        let shard = comparison.shard();
        self.needs_reset.remove(shard);
        self.needs_scan.insert(shard);
        self.current.remove(shard);
        let source = self.sources.get_or_default(shard);
        // Another region may have supplied the tombstones in the meantime.
        if let Some(horizon) = source.reset_horizon(shard, turn.store) {
            turn.store.begin_reset(comparison, horizon, &source.forgotten);
            turn.reset.insert(shard);
            progress.note_reset(shard);
        }
    }

    fn start_scans(&mut self, progress: &mut Progress, turn: &mut Turn<'_>, out: &mut Vec<u8>) {
        let ready = self.confirmed - self.scanning - self.needs_reset - self.needs_comparison;
        let needed = (self.needs_scan | progress.unfilled) & ready;
        let routine = (self.needs_routine_scan & ready) - needed;
        for (shards, kind, limit) in
            [(needed, ScanKind::Missing, SCANS_MAX), (routine, ScanKind::Routine, SCANS_MAX / 2)]
        {
            for shard in shards.iter().take(limit.saturating_sub(self.scanning.len())) {
                if turn.store.regions().is_resetting(shard) {
                    // Its states could not be merged yet, and would hold up those of the other shards.
                    self.due = self.due.min(turn.now.plus(RETRY_MS));
                } else if self.has_room(shard, turn, out) {
                    self.start_scan(shard, kind, progress, turn, out);
                }
            }
        }
    }

    fn start_scan(
        &mut self,
        shard: Shard,
        kind: ScanKind,
        progress: &mut Progress,
        turn: &mut Turn<'_>,
        out: &mut Vec<u8>,
    ) {
        let source = self.sources.get_or_default(shard);
        source.has_scan_begun = false;
        let is_full = progress.unfilled.has(shard) || source.can_refill(shard, turn.store);
        let kind = *source.scan.insert(if is_full { ScanKind::Full } else { kind });
        report_seen(source, shard, turn, out);
        Instruction::Scan { shard, kind }.write(out);
        // A scan may break off, so `seen` rises only at its end.
        if !holds(Rule::SeenAfterData) {
            source.seen.iter().for_each(|dot| turn.store.raise_seen(shard, dot));
        }
        progress.unfilled.remove(shard);
        self.needs_scan.remove(shard);
        self.needs_routine_scan.remove(shard);
        self.scanning.insert(shard);
    }

    fn catch_up(&mut self, shard: Shard, progress: &mut Progress) {
        self.current.insert(shard);
        progress.synced.insert(shard);
    }

    /// Raises `seen` over the writes that have arrived, or plans a scan for the gap before them. A scan that is under
    /// way may close the gap, so this is repeated at its end.
    fn cover_writes(&mut self, shard: Shard, turn: &mut Turn<'_>) {
        let is_covered = self.sources.get_or_default(shard).raise_seen(shard, turn.store);
        if !is_covered {
            self.current.remove(shard);
        }
        match (self.scanning.has(shard) || self.needs_comparison.has(shard), is_covered) {
            (true, _) => {}
            (false, true) => self.uncovered.remove(shard),
            (false, false) => self.needs_scan.insert(shard),
        }
    }
}

fn report_seen(source: &mut Source, shard: Shard, turn: &Turn<'_>, out: &mut Vec<u8>) {
    let seen = take_changes(&mut source.reported, turn.store.regions().seen(shard));
    if !seen.is_empty() {
        Instruction::Seen { shard, seen }.write(out);
    }
}
