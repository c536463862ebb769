//! This module frees the tombstones and summaries that `forgotten` covers, and keeps the others within their rooms. The
//! oldest tombstones of a full room are folded into summaries. Where that is not possible they are forgotten early, which
//! resets a region that has missed them. Replicas sweep by themselves.

use ringlane_base::{Shard, ShardSet};
use ringlane_entries::metadata::Stamp;
use ringlane_entries::{Entries, Role};

use crate::comparison::Comparison;
use crate::rooms::Room;
use crate::rule::{Rule, holds};
use crate::slices::RecordCursor;
use crate::state::ShardState;
use crate::summaries::{Folding, Place};
use crate::sweep::Trimming;
use crate::vector::VersionVector;
use crate::{Host, Regions, begin_reset};

/// A sample says which tombstones are the oldest.
const SAMPLES: usize = 128;
const SAMPLING_UNITS: usize = 4 * SAMPLES;
/// The records that a sweep takes together.
pub(crate) const SWEEP_STEP: usize = 128;
/// The bytes of new pages that count as one unit of work.
const ALLOCATION_BYTES_UNIT: usize = 256;

impl Regions {
    pub(crate) fn has_sweeping(&self, entries: &Entries) -> bool {
        let sweep = &self.sweep;
        sweep.cursor.is_some() || !sweep.due.is_empty() || self.full_room(entries).is_some()
    }

    pub(crate) fn excess_bytes(&self, entries: &Entries, room: Room) -> usize {
        let sizes = &self.sizes;
        sizes.used(room).saturating_sub(self.rooms(entries).limit(room, sizes))
    }

    /// The room that most needs trimming, unless some is under way.
    fn full_room(&self, entries: &Entries) -> Option<Room> {
        let sweep = &self.sweep;
        let is_full = |room: &Room| {
            self.excess_bytes(entries, *room) > 0
                && self.sizes.used(*room) > sweep.tolerated_bytes[*room]
                && sweep.crowded.is_empty()
                && (self.folds(entries, *room) || may_forget(entries))
        };
        Room::ALL.into_iter().filter(is_full).max_by_key(|it| self.excess_bytes(entries, *it))
    }

    /// No summary can stand for a pattern. That of tags changes the rounds, so all nodes must be known to read it.
    fn folds(&self, entries: &Entries, room: Room) -> bool {
        match room {
            Room::Evictable | Room::Protected => self.summarizes() || entries.is_loading(),
            Room::Tags => self.summarizes() && holds(Rule::FoldTags),
            Room::Patterns => false,
        }
    }

    fn may_trim(&self, entries: &Entries, shard: Shard, room: Room) -> bool {
        self.folds(entries, room) || (self.owns_region_state(entries, shard) && may_forget(entries))
    }

    fn plan_trimming(&mut self, entries: &mut Entries, room: Room) {
        let (rooms, sizes) = (self.rooms(entries), self.sizes);
        let limit = rooms.limit(room, &sizes);
        let mut shards: ShardSet =
            self.all().filter(|it| self.may_trim(entries, *it, room)).collect();
        // A pass visits all records, so it should free about an eighth of the room.
        let kept_bytes = if self.folds(entries, room) && room == Room::Tags {
            limit - limit / 8
        } else if self.folds(entries, room) {
            let summary_bytes = sizes.summary_bytes[room].max(rooms.open_bytes());
            limit.saturating_sub(summary_bytes + 2 * rooms.margin()).max(rooms.margin() / 4)
        } else {
            // The primaries of the other shards make room in those.
            let replicas = self.all().filter(|it| entries.role(*it) == Role::Replica).count();
            (limit - limit / 8) / (shards.len() + replicas).max(1) * shards.len()
        };
        let cutoff = self.cutoff(entries, &shards, room, kept_bytes);
        let shrinks_summaries = sizes.summary_bytes[room] + rooms.margin() > limit;
        let sweep = &mut self.sweep;
        shards = shards.iter().filter(|it| self.active.has(*it)).collect();
        (sweep.crowded, sweep.trimming) = (shards, Trimming { room, cutoff, shrinks_summaries });
        sweep.tolerated_bytes[room] = sizes.used(room) + rooms.margin();
        sweep.due.append(&mut shards);
    }

    /// Estimates the stamp after which the tombstones of these shards take `kept_bytes` in a room.
    pub(crate) fn cutoff(
        &mut self,
        entries: &mut Entries,
        shards: &ShardSet,
        room: Room,
        kept_bytes: usize,
    ) -> Stamp {
        let records = || shards.iter().filter_map(|it| self.records(it));
        let bytes: usize = records().map(|it| it.sizes().tombstone_bytes[room]).sum();
        if bytes <= kept_bytes {
            return Stamp(0);
        }
        let (mut stamps, mut passed, mut drawn) = (Vec::new(), 0, 0);
        for records in records() {
            passed += records.sizes().tombstone_bytes[room];
            let share = std::mem::replace(&mut drawn, passed * SAMPLES / bytes)..drawn;
            stamps.extend(share.filter_map(|_| records.sample(room, entries.rng())));
        }
        stamps.sort_unstable();
        stamps.get(stamps.len() * (bytes - kept_bytes) / bytes).copied().unwrap_or(entries.clock())
    }
}

/// Lets the writer of a record or a summary do some upkeep, if that has not kept the rooms near their limits.
#[inline]
pub(crate) fn help_sweeping(store: &mut impl Host) {
    let (bytes, mut used) = (store.regions().rooms(store).bytes, 0);
    while store.regions().sizes.used_in_all_rooms() > bytes
        && Room::ALL.into_iter().any(|room| store.regions().excess_bytes(store, room) > bytes / 8)
        && used < SWEEP_STEP
        && store.regions().has_sweeping(store)
    {
        used += sweep_step(store);
    }
}

/// Does one step, and returns the units used.
#[inline(never)]
pub(crate) fn sweep_step(store: &mut impl Host) -> usize {
    let sweep = &store.regions().sweep;
    if let Some((shard, cursor)) = sweep.shard.zip(sweep.cursor) {
        return sweep_shard(store, shard, cursor);
    }
    let later = sweep
        .shard
        .and_then(|it| Shard::new(it.number() + 1))
        .and_then(|it| sweep.due.iter_from(it).find(|due| *due >= it));
    // What is forgotten already is freed first, so room is checked only at the end of a round.
    if let (None, Some(room)) = (later, store.regions().full_room(store)) {
        let (regions, entries) = store.parts();
        regions.plan_trimming(entries, room);
        return SAMPLING_UNITS;
    }
    let sweep = &mut store.regions_mut().sweep;
    if let Some(shard) = later.or_else(|| sweep.due.iter().next()) {
        sweep.due.remove(shard);
        (sweep.shard, sweep.cursor) = (Some(shard), Some(RecordCursor::FIRST));
        store.regions_mut().change_shard(shard, |it| it.summaries.forget(&it.forgotten));
    }
    1
}

fn may_forget(entries: &Entries) -> bool {
    !entries.context().is_replaying && !entries.is_loading()
}

fn sweep_shard(store: &mut impl Host, shard: Shard, cursor: RecordCursor) -> usize {
    let (sweep, before) = (&store.regions().sweep, store.regions().sizes);
    let trimming = Some(sweep.trimming)
        .filter(|it| sweep.crowded.has(shard) && store.regions().may_trim(store, shard, it.room))
        .unwrap_or_default();
    let (next, units) = match cursor {
        RecordCursor::Records(cursor) => {
            let summaries =
                trimming.shrinks_summaries.then_some(RecordCursor::Summaries(Place::default()));
            let next = sweep_records(store, shard, cursor, trimming);
            (next.map(RecordCursor::Records).or(summaries), SWEEP_STEP / 4)
        }
        RecordCursor::Summaries(mut place) => {
            // Halving an open summary that is only a little too large would waste much of the room.
            let blocks = store.regions().open_blocks(store) * 5 / 4;
            let visited = store
                .regions_mut()
                .change_shard(shard, |it| it.summaries.shrink(&mut place, blocks));
            (visited.map(|_| RecordCursor::Summaries(place)), 1 + visited.unwrap_or(0) / 4)
        }
    };
    let Regions { sweep, sizes: after, .. } = store.regions_mut();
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
fn sweep_records(
    store: &mut impl Host,
    shard: Shard,
    cursor: u64,
    trimming: Trimming,
) -> Option<u64> {
    // Tombstones that `seen` does not cover come from unfinished scans. Forgetting them takes a reset.
    let takes_unseen = store.regions().excess_bytes(store, trimming.room)
        > store.regions().rooms(store).bytes
        && !store.is_loading();
    let (folds, is_due_again) =
        (store.regions().folds(store, trimming.room), store.regions().sweep.due.has(shard));
    let (classes, blocks) = (&store.classes().clone(), store.regions().open_blocks(store));
    let (mut early, mut count) = (VersionVector::default(), 0);
    let (regions, entries) = store.parts();
    let next = regions.change_shard(shard, |state| {
        let ShardState { seen, forgotten, records, summaries, .. } = state;
        let (records, mut folding) =
            (records.as_mut()?, Folding { classes, seen, blocks, rng: entries.rng() });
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
    store.regions_mut().stats.displaced += count;
    match early.horizon(store.regions().seen(shard)) {
        Some(horizon) => begin_reset(store, Comparison::new(shard), horizon, &early),
        None => store.with_regions(|regions, entries| regions.forget_up_to(entries, shard, &early)),
    }
    next
}
