//! This module maps each shard to the lane that owns it, and is the only source of that answer. The distribution is
//! chosen when the table is created. Callers must not assume that the slots of a lane are adjacent.

use std::ops::Range;

use crate::ids::LaneId;
use crate::shard::{SHARD_COUNT, SLOTS_PER_SHARD, Shard};
use crate::slot::{SLOT_COUNT, Slot};

/// The lane of each shard. The table fits into the first-level cache of every lane, on cache lines that are never
/// written.
#[derive(Clone, Debug, PartialEq, Eq)]
#[repr(align(128))]
pub struct Owners([LaneId; SHARD_COUNT]);

const _: () = assert!(size_of::<Owners>() == 2048);

impl Owners {
    /// Each shard is of the lane that this gives to it.
    pub fn from_fn(lane_of: impl Fn(Shard) -> LaneId) -> Self {
        let mut lanes = [LaneId(0); SHARD_COUNT];
        for (lane, shard) in lanes.iter_mut().zip(Shard::all()) {
            *lane = lane_of(shard);
        }
        Self(lanes)
    }

    /// Every lane has one run of shards, all as long as they can be alike: lists of slots stay short.
    pub fn in_runs(lanes: u16) -> Self {
        Self::from_fn(|shard| lane_in_runs(shard, lanes))
    }

    /// Gives almost every shard another lane than its neighbour. Tests use it to show that no other code makes
    /// assumptions about ownership.
    pub fn in_stripes(lanes: u16) -> Self {
        // Nearly half a turn a shard. Of these numbers, since with them `a`, `b`, `c` and `d` are of four lanes
        // and `foo` and `bar` of two, each of the same as in runs: tests name them to reach several lanes.
        const STRIDE: usize = 505;
        const FIRST: usize = 512;
        Self::from_fn(|shard| {
            let place = (shard.index() * STRIDE + FIRST) % SHARD_COUNT;
            lane_in_runs(Shard::new(place as u16).expect("below the count"), lanes)
        })
    }

    #[inline]
    pub fn lane_of(&self, slot: Slot) -> LaneId {
        self.0[Shard::of(slot).index()]
    }

    #[inline]
    pub fn lane_of_shard(&self, shard: Shard) -> LaneId {
        self.0[shard.index()]
    }

    /// All lanes that own something, each once.
    pub fn lanes(&self) -> Vec<LaneId> {
        let mut lanes: Vec<LaneId> = self.0.to_vec();
        lanes.sort_unstable();
        lanes.dedup();
        lanes
    }

    /// The lanes that own these slots, each once.
    pub fn lanes_of<'a>(&self, slots: impl IntoIterator<Item = &'a Slot>) -> Vec<LaneId> {
        let mut lanes: Vec<LaneId> = slots.into_iter().map(|slot| self.lane_of(*slot)).collect();
        lanes.sort_unstable();
        lanes.dedup();
        lanes
    }

    /// All slots as ascending runs, each with the lane that owns it and neither that before nor behind it.
    pub fn runs(&self) -> impl Iterator<Item = (LaneId, Range<u16>)> {
        let mut end = 0;
        self.0.chunk_by(|one, next| one == next).map(move |shards| {
            let start = end;
            end += (shards.len() * SLOTS_PER_SHARD) as u16;
            (shards[0], start..end)
        })
    }

    /// The slots of a lane as ascending runs, as long as they can be.
    pub fn runs_of(&self, lane: LaneId) -> impl Iterator<Item = Range<u16>> {
        self.runs().filter_map(move |(owner, run)| (owner == lane).then_some(run))
    }

    /// The slots of a lane, ascending.
    pub fn slots_of(&self, lane: LaneId) -> impl Iterator<Item = Slot> {
        self.runs_of(lane).flatten().filter_map(Slot::new)
    }

    /// The slots that a lane's store needs room for: the lane's own if they are one run, else all there are.
    pub fn room_of(&self, lane: LaneId) -> Range<u16> {
        let mut runs = self.runs_of(lane);
        runs.next().filter(|_| runs.next().is_none()).unwrap_or(0..SLOT_COUNT as u16)
    }

    /// The first slot behind the run of this one; None: it is of the last run.
    pub fn next_run(&self, slot: Slot) -> Option<Slot> {
        let shards = &self.0[Shard::of(slot).index()..];
        let next = shards.iter().position(|lane| *lane != shards[0])?;
        Slot::new(((Shard::of(slot).index() + next) * SLOTS_PER_SHARD) as u16)
    }
}

/// The lane that gets this shard where so many lanes have a contiguous run each.
pub fn lane_in_runs(shard: Shard, lanes: u16) -> LaneId {
    LaneId((shard.index() * usize::from(lanes) / SHARD_COUNT) as u16)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As many as a server may have.
    const LANES_MAX: u16 = 256;

    fn slot(number: u16) -> Slot {
        Slot::new(number).expect("a slot")
    }

    #[test]
    fn every_slot_is_listed_where_its_lane_is_asked_for_its_own() {
        for lanes in [1, 2, 3, 4, 7, 16, 100, LANES_MAX] {
            for owners in [Owners::in_runs(lanes), Owners::in_stripes(lanes)] {
                let mut seen = 0;
                for lane in (0..lanes).map(LaneId) {
                    let slots: Vec<Slot> = owners.slots_of(lane).collect();
                    let fewest = SHARD_COUNT / usize::from(lanes) * SLOTS_PER_SHARD;
                    assert!((fewest..=fewest + SLOTS_PER_SHARD).contains(&slots.len()));
                    assert!(
                        slots.is_sorted() && slots.iter().all(|it| owners.lane_of(*it) == lane)
                    );
                    let room = owners.room_of(lane);
                    assert!(slots.iter().all(|slot| room.contains(&slot.number())));
                    seen += slots.len();
                }
                assert_eq!(seen, SLOT_COUNT, "{lanes} lanes");
            }
        }
    }

    #[test]
    fn runs_are_one_a_lane_and_stripes_are_many() {
        let owners = Owners::in_runs(3);
        let runs: Vec<_> = owners.runs().collect();
        assert_eq!(
            runs,
            [(LaneId(0), 0..5472), (LaneId(1), 5472..10928), (LaneId(2), 10928..16384)]
        );
        assert_eq!(owners.next_run(slot(5471)), Some(slot(5472)));
        assert_eq!(owners.next_run(slot(16383)), None);
        assert_eq!((owners.room_of(LaneId(1)), owners.room_of(LaneId(3))), (5472..10928, 0..16384));
        for lanes in [2, 3, 4, LANES_MAX] {
            let owners = Owners::in_stripes(lanes);
            let mut at = Some(slot(0));
            let mut count = 0;
            for (lane, run) in owners.runs() {
                assert_eq!(at, Some(slot(run.start)));
                assert_eq!(owners.lane_of(slot(run.end - 1)), lane);
                at = owners.next_run(slot(run.start));
                count += 1;
            }
            assert_eq!(at, None);
            assert!(count > SHARD_COUNT - SHARD_COUNT / 50, "{lanes} lanes: {count} runs");
        }
    }

    #[test]
    fn keys_that_tests_name_are_of_several_lanes_in_stripes_as_well() {
        let (runs, stripes) = (Owners::in_runs(4), Owners::in_stripes(4));
        for (key, lane) in [("b", 0), ("c", 1), ("d", 2), ("a", 3)] {
            let slot = Slot::of(key.as_bytes());
            assert_eq!((runs.lane_of(slot), stripes.lane_of(slot)), (LaneId(lane), LaneId(lane)));
        }
        let stripes = Owners::in_stripes(2);
        let lanes = [&b"foo"[..], b"bar"].map(|key| stripes.lane_of(Slot::of(key)));
        assert_eq!(lanes, [LaneId(1), LaneId(0)]);
    }
}
