//! This module frees the tombstones and summaries that `forgotten` covers, and keeps the others within their rooms. The
//! oldest tombstones of a full room are folded into summaries. Where that is not possible they are forgotten early, which
//! resets a region that has missed them. Replicas sweep by themselves.

use ringlane_base::{Shard, ShardSet};
use ringlane_entries::metadata::Stamp;

use crate::Role;
use crate::regions::comparison::Comparison;
use crate::regions::rooms::Room;
use crate::regions::rule::{Rule, holds};
use crate::regions::slices::RecordCursor;
use crate::regions::state::ShardState;
use crate::regions::summaries::{Folding, Place};
use crate::regions::sweep::Trimming;
use crate::regions::vector::VersionVector;
use crate::store::Store;

/// A sample says which tombstones are the oldest.
const SAMPLES: usize = 128;
const SAMPLING_UNITS: usize = 4 * SAMPLES;
/// The records that a sweep takes together.
pub(super) const SWEEP_STEP: usize = 128;
/// The bytes of new pages that count as one unit of work.
const ALLOCATION_BYTES_UNIT: usize = 256;

impl Store {
    /// Lets the writer of a record or a summary do some upkeep, if that has not kept the rooms near their limits.
    #[inline]
    pub(super) fn help_sweeping(&mut self) {
        let (bytes, mut used) = (self.rooms().bytes, 0);
        while self.regions.sizes.used_in_all_rooms() > bytes
            && Room::ALL.into_iter().any(|room| self.excess_bytes(room) > bytes / 8)
            && used < SWEEP_STEP
            && self.has_sweeping()
        {
            used += self.sweep_step();
        }
    }

    pub(super) fn has_sweeping(&self) -> bool {
        let sweep = &self.regions.sweep;
        sweep.cursor.is_some() || !sweep.due.is_empty() || self.full_room().is_some()
    }

    /// Does one step, and returns the units used.
    pub(super) fn sweep_step(&mut self) -> usize {
        let sweep = &self.regions.sweep;
        if let Some((shard, cursor)) = sweep.shard.zip(sweep.cursor) {
            return self.sweep_shard(shard, cursor);
        }
        let later = sweep
            .shard
            .and_then(|it| Shard::new(it.number() + 1))
            .and_then(|it| sweep.due.iter_from(it).find(|due| *due >= it));
        // What is forgotten already is freed first, so room is checked only at the end of a round.
        if let (None, Some(room)) = (later, self.full_room()) {
            self.plan_trimming(room);
            return SAMPLING_UNITS;
        }
        let sweep = &mut self.regions.sweep;
        if let Some(shard) = later.or_else(|| sweep.due.iter().next()) {
            sweep.due.remove(shard);
            (sweep.shard, sweep.cursor) = (Some(shard), Some(RecordCursor::FIRST));
            self.regions.change_shard(shard, |it| it.summaries.forget(&it.forgotten));
        }
        1
    }

    fn excess_bytes(&self, room: Room) -> usize {
        let sizes = &self.regions.sizes;
        sizes.used(room).saturating_sub(self.rooms().limit(room, sizes))
    }

    /// The room that most needs trimming, unless some is under way.
    fn full_room(&self) -> Option<Room> {
        let sweep = &self.regions.sweep;
        let is_full = |room: &Room| {
            self.excess_bytes(*room) > 0
                && self.regions.sizes.used(*room) > sweep.tolerated_bytes[*room]
                && sweep.crowded.is_empty()
                && (self.folds(*room) || self.may_forget())
        };
        Room::ALL.into_iter().filter(is_full).max_by_key(|it| self.excess_bytes(*it))
    }

    /// No summary can stand for a pattern. That of tags changes the rounds, so all nodes must be known to read it.
    fn folds(&self, room: Room) -> bool {
        match room {
            Room::Evictable | Room::Protected => self.summarizes() || self.is_loading(),
            Room::Tags => self.summarizes() && holds(Rule::FoldTags),
            Room::Patterns => false,
        }
    }

    fn may_forget(&self) -> bool {
        !self.context().is_replaying && !self.is_loading()
    }

    fn may_trim(&self, shard: Shard, room: Room) -> bool {
        self.folds(room) || (self.owns_region_state(shard) && self.may_forget())
    }

    fn plan_trimming(&mut self, room: Room) {
        let (rooms, sizes) = (self.rooms(), self.regions.sizes);
        let limit = rooms.limit(room, &sizes);
        let mut shards: ShardSet =
            self.regions.all().filter(|it| self.may_trim(*it, room)).collect();
        // A pass visits all records, so it should free about an eighth of the room.
        let kept_bytes = if self.folds(room) && room == Room::Tags {
            limit - limit / 8
        } else if self.folds(room) {
            let summary_bytes = sizes.summary_bytes[room].max(rooms.open_bytes());
            limit.saturating_sub(summary_bytes + 2 * rooms.margin()).max(rooms.margin() / 4)
        } else {
            // The primaries of the other shards make room in those.
            let replicas = self.regions.all().filter(|it| self.role(*it) == Role::Replica).count();
            (limit - limit / 8) / (shards.len() + replicas).max(1) * shards.len()
        };
        let cutoff = self.cutoff(&shards, room, kept_bytes);
        let shrinks_summaries = sizes.summary_bytes[room] + rooms.margin() > limit;
        let sweep = &mut self.regions.sweep;
        shards = shards.iter().filter(|it| self.regions.active.has(*it)).collect();
        (sweep.crowded, sweep.trimming) = (shards, Trimming { room, cutoff, shrinks_summaries });
        sweep.tolerated_bytes[room] = sizes.used(room) + rooms.margin();
        sweep.due.append(&mut shards);
    }

    /// Estimates the stamp after which the tombstones of these shards take `kept_bytes` in a room.
    fn cutoff(&mut self, shards: &ShardSet, room: Room, kept_bytes: usize) -> Stamp {
        let records = || shards.iter().filter_map(|it| self.regions.records(it));
        let bytes: usize = records().map(|it| it.sizes().tombstone_bytes[room]).sum();
        if bytes <= kept_bytes {
            return Stamp(0);
        }
        let (mut stamps, mut passed, mut drawn) = (Vec::new(), 0, 0);
        for records in records() {
            passed += records.sizes().tombstone_bytes[room];
            let share = std::mem::replace(&mut drawn, passed * SAMPLES / bytes)..drawn;
            stamps.extend(share.filter_map(|_| records.sample(room, self.entries.rng())));
        }
        stamps.sort_unstable();
        stamps.get(stamps.len() * (bytes - kept_bytes) / bytes).copied().unwrap_or(self.clock())
    }

    fn sweep_shard(&mut self, shard: Shard, cursor: RecordCursor) -> usize {
        let (sweep, before) = (&self.regions.sweep, self.regions.sizes);
        let trimming = Some(sweep.trimming)
            .filter(|it| sweep.crowded.has(shard) && self.may_trim(shard, it.room))
            .unwrap_or_default();
        let (next, units) = match cursor {
            RecordCursor::Records(cursor) => {
                let summaries =
                    trimming.shrinks_summaries.then_some(RecordCursor::Summaries(Place::default()));
                let next = self.sweep_records(shard, cursor, trimming);
                (next.map(RecordCursor::Records).or(summaries), SWEEP_STEP / 4)
            }
            RecordCursor::Summaries(mut place) => {
                // Halving an open summary that is only a little too large would waste much of the room.
                let blocks = self.open_blocks() * 5 / 4;
                let visited =
                    self.regions.change_shard(shard, |it| it.summaries.shrink(&mut place, blocks));
                (visited.map(|_| RecordCursor::Summaries(place)), 1 + visited.unwrap_or(0) / 4)
            }
        };
        let (sweep, after) = (&mut self.regions.sweep, &self.regions.sizes);
        sweep.cursor = next;
        if next.is_none() {
            sweep.crowded.remove(shard);
        }
        for room in Room::ALL.into_iter().filter(|it| after.used(*it) < before.used(*it)) {
            sweep.tolerated_bytes[room] = 0;
        }
        units
            + (before.tombstones - after.tombstones)
            + after.bytes.saturating_sub(before.bytes) / ALLOCATION_BYTES_UNIT
    }

    /// Frees some tombstones of a shard. The cursor is as for `Records::scan`.
    fn sweep_records(&mut self, shard: Shard, cursor: u64, trimming: Trimming) -> Option<u64> {
        // Tombstones that `seen` does not cover come from unfinished scans. Forgetting them takes a reset.
        let takes_unseen =
            self.excess_bytes(trimming.room) > self.rooms().bytes && !self.is_loading();
        let (folds, is_due_again) = (self.folds(trimming.room), self.regions.sweep.due.has(shard));
        let (classes, blocks) = (&self.classes().clone(), self.open_blocks());
        let (mut early, mut count) = (VersionVector::default(), 0);
        let next = self.regions.change_shard(shard, |state| {
            let ShardState { seen, forgotten, records, summaries, .. } = state;
            let (records, mut folding) =
                (records.as_mut()?, Folding { classes, seen, blocks, rng: self.entries.rng() });
            let next = records.sweep(cursor, SWEEP_STEP, |tombstone, room| {
                let is_forgotten = tombstone.all_dots(|dot| forgotten.covers(dot));
                let goes = room == Some(trimming.room)
                    && tombstone.dot.stamp <= trimming.cutoff
                    && (takes_unseen || tombstone.all_dots(|dot| seen.covers(dot)));
                match (goes && !is_forgotten, folds) {
                    (true, true) => summaries.fold(&tombstone, &mut folding),
                    (true, false) => early.join(&tombstone.dots()),
                    (false, _) => {}
                }
                count += u64::from(goes);
                goes || is_forgotten
            });
            if next.is_none() && !is_due_again {
                records.end_flushes();
            }
            next
        });
        self.regions.stats.displaced += count;
        match early.horizon(self.seen(shard)) {
            Some(horizon) => self.begin_reset(Comparison::new(shard), horizon, &early),
            None => self.forget_up_to(shard, &early),
        }
        next
    }
}
