//! This module applies the rounds of the broadcast at one lane, and checks the values that arrive afterwards. What it removes
//! counts as evicted, so nothing travels back.

use ringlane_base::{Shard, Slot};
use ringlane_entries::classes::class::RegionMode;
use ringlane_entries::cursor::Walk;
use ringlane_entries::effects::regions::Step;
use ringlane_entries::metadata::{Stamp, split_tags};
use ringlane_entries::tags::Invalidated;
use ringlane_entries::{Entries, Entry, Removal};

use crate::format::{Content, State};
use crate::invalidations::round::{Item, JobProgress, Round, RoundReply};
use crate::invalidations::target::Target;
use crate::rule::{Rule, holds};
use crate::vector::VersionVector;
use crate::{Host, Regions};

/// The leases, or the units of keys, after which a step of a scan ends.
const STEP_UNITS: usize = 128;
/// A clock floor is this far ahead, so that frequent invalidations do not add an effect to every shard each time.
const CLOCK_FLOOR_AHEAD_MS: u64 = 500;

#[derive(Default)]
enum Stage {
    #[default]
    Start,
    Tags,
    /// The last lease that was looked at, and the newest one that matters. Leases come first, because a fill could otherwise
    /// store a key that the scan has passed.
    Leases((Stamp, Stamp)),
    Keys(Walk),
}

/// One lane's progress in a round.
#[derive(Default)]
pub struct RoundJob {
    stage: Stage,
    items_done: usize,
    has_gap: bool,
    reply: Option<RoundReply>,
}

impl RoundJob {
    /// Does a bounded step. If the round has tags, the caller must call `repeat_in` for each slot that is locked now, when it
    /// is released.
    pub fn step(
        &mut self,
        round: &Round,
        store: &mut impl Host,
        met: &mut Invalidated,
    ) -> JobProgress {
        let Round { header, items, folded } = round;
        match &mut self.stage {
            Stage::Start if round.has_items() && store.is_marking() => return JobProgress::Waits,
            Stage::Start => {
                if let Some(header) = header {
                    let newest = items
                        .iter()
                        .map(|it| it.dot.stamp)
                        .fold(header.forgotten.newest().max(folded.newest()), Stamp::max);
                    if holds(Rule::RaiseClocks) {
                        store.entries_mut().raise_clock(newest);
                        if round.has_items() {
                            let (regions, entries) = store.parts();
                            regions.raise_clock_floors(entries, newest);
                        }
                    }
                    self.has_gap =
                        !store.regions_mut().invalidations.filter.update(header, items, folded);
                    self.stage = Stage::Tags;
                } else {
                    self.stage = Stage::Leases((Stamp(0), store.clock()));
                }
            }
            Stage::Tags => {
                if let Some(item) = items.get(self.items_done) {
                    *met += apply_tag(store, item, None);
                    self.items_done += 1;
                } else if store.regions_mut().invalidations.filter.prune() {
                    let state = &mut store.regions_mut().invalidations;
                    state.wants_refill |= state.filter.take_end_of_overflow();
                    return self.finish(store);
                }
            }
            Stage::Leases(cursor) => {
                let is_stale = |entries: &Entries, database, key: &[u8]| {
                    entries.region_mode(key) != RegionMode::Local
                        && items.iter().any(|it| it.is_new && it.target.matches_name(database, key))
                };
                if store.void_matching_leases(cursor, STEP_UNITS, is_stale) {
                    let mut walk = Walk::default();
                    store.add_used_slots(&mut walk);
                    self.stage = Stage::Keys(walk);
                }
            }
            Stage::Keys(walk) if walk.is_finished() => {
                store.regions_mut().invalidations.wants_refill |=
                    items.iter().any(|it| it.target.is_substitute());
                return self.finish(store);
            }
            Stage::Keys(walk) => {
                let pinned = store.pinned().to_vec();
                return scan_for(store, items, walk, &pinned);
            }
        }
        JobProgress::More
    }

    fn finish(&mut self, store: &impl Host) -> JobProgress {
        self.reply =
            Some(if self.has_gap { RoundReply::GAP } else { RoundReply::of(store.clock()) });
        JobProgress::Done
    }

    /// Applies the tags again in a shard where a slot has just been released.
    pub fn repeat_in(
        &self,
        shard: Shard,
        round: &Round,
        store: &mut impl Host,
        met: &mut Invalidated,
    ) {
        if !store.is_primary_of(shard) {
            return;
        }
        for item in round.items.iter().take(self.items_done) {
            *met += apply_tag(store, item, Some(shard));
        }
    }

    /// Does a step of a scan in slots that have just been released, because a contended slot is free only at this moment.
    pub fn scan_released(&mut self, slots: &[Slot], round: &Round, store: &mut impl Host) {
        if let Stage::Keys(walk) = &mut self.stage {
            let mut skipped = vec![u64::MAX; store.pinned().len()];
            for index in slots.iter().map(|slot| store.slot_index(*slot)) {
                skipped[index / 64] &= !(1 << (index % 64));
            }
            scan_for(store, &round.items, walk, &skipped);
        }
    }

    /// The lane's reply, once it is done.
    pub fn reply(&self) -> Option<RoundReply> {
        self.reply
    }
}

/// The version below which an item removes copied values.
fn cutoff(item: &Item) -> Stamp {
    if holds(Rule::SpareNewerValues) { item.dot.stamp } else { Stamp(i64::MAX as u64) }
}

impl Regions {
    /// Rounds reach only primaries. This makes their successors write with greater stamps too, whatever their clocks say.
    fn raise_clock_floors(&mut self, entries: &mut Entries, stamp: Stamp) {
        let floor = Stamp::at(stamp.time().plus(CLOCK_FLOOR_AHEAD_MS));
        for shard in self.all() {
            if self.summarizes()
                && self.owns_region_state(entries, shard)
                && self.shard_mut(shard).clock_floor < stamp
            {
                self.take_step(entries, shard, Step::ClockFloor(floor));
                self.shard_mut(shard).has_own_clock_floor = true;
            }
        }
    }

    /// Whether the lane has all its region's invalidations. Until then it must neither send nor merge values.
    #[inline]
    pub fn knows_invalidations(&self) -> bool {
        self.invalidations.filter.is_complete()
    }

    /// Covers the invalidations that the values of this store have survived.
    pub fn applied_invalidations(&self) -> &VersionVector {
        self.invalidations.filter.applied()
    }

    /// Whether a received state is a value that an invalidation has overtaken. It must then be merged as a tombstone.
    /// `sender` is what `applied_invalidations` returned at the sender.
    #[inline]
    pub fn is_outdated(
        &mut self,
        entries: &Entries,
        state: &State<'_>,
        sender: &VersionVector,
    ) -> bool {
        let State { key, dot, content: Content::Value(value), .. } = *state else { return false };
        let filter = &self.invalidations.filter;
        if filter.may_have_forgotten(dot, sender)
            || (!value.tags.is_empty() && filter.may_have_folded(dot, sender))
        {
            return true;
        }
        if filter.is_empty() || !holds(Rule::DropLateValues) {
            return false;
        }
        let class = entries.classes().find(key.bytes).map(|it| it.1.tag());
        split_tags(value.tags).chain(class).any(|tag| filter.has_newer_tag(tag, dot))
            || self.invalidations.filter.has_newer_pattern(key, dot, sender)
    }

    /// Returns true once after values were dropped that may be valid. The other regions should then send all theirs again.
    pub fn take_refill_request(&mut self) -> bool {
        std::mem::take(&mut self.invalidations.wants_refill)
    }
}

fn apply_tag(store: &mut impl Host, item: &Item, released: Option<Shard>) -> Invalidated {
    let Target::Tag(tag) = &item.target else { return Invalidated::default() };
    let mut met = store.invalidate_older(tag, cutoff(item), released);
    if item.is_new {
        met += store.invalidate_unversioned(tag, released);
    }
    met
}

fn scan_for(
    store: &mut impl Host,
    items: &[Item],
    walk: &mut Walk,
    skipped: &[u64],
) -> JobProgress {
    let mut used = 0;
    while used < STEP_UNITS
        && let Some(place) = walk.next(skipped)
    {
        let (mut next, mut units) = (None, 1);
        if store.is_own(place.0) {
            (next, units) = store.visit_segment(place, |store, found| {
                if is_target(store, store.entry(found), items) {
                    store.take_found(found, Removal::Invalidated);
                }
            });
        }
        walk.advance(place.0, next);
        used += units;
    }
    if used == 0 { JobProgress::Waits } else { JobProgress::More }
}

fn is_target(entries: &Entries, entry: Entry<'_>, items: &[Item]) -> bool {
    let Some(database) = entries.database_of(entry) else {
        return false;
    };
    let mut matching = items.iter().filter(|it| {
        it.target.matches_name(database, entry.key())
            && (it.target != Target::Tagged || !entries.tags_beside_class(entry).is_empty())
    });
    match entries.region_mode_of(entry) {
        RegionMode::Local | RegionMode::Sum => false,
        RegionMode::Invalidate => matching.any(|it| it.is_new),
        RegionMode::Copy => matching.any(|it| entry.stamp() < Some(cutoff(it))),
    }
}
