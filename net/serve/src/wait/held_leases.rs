//! This module holds what a connection knows of the leases of its plain GETs, and decides which of those GETs stop waiting.
//!
//! Replies leave in order, so a waiting GET holds up all replies behind it. If the holder of the lease needs one of them,
//! the value would never come. That can happen in two ways:
//!
//! - The GET waits for a lease of its own connection, and any command but another GET of its key follows it.
//! - Two pipelines each hold a lease and wait for the other's. A pipeline therefore waits only for leases that are older
//!   than its own, which rules out a cycle.

use std::collections::{BTreeMap, BTreeSet};

use ringlane_base::{KeyHash, LaneId, Millis};
use ringlane_message::waits::{LeaseId, Number};

/// Identifies a waiting GET by its lane and its number there.
pub(super) type WaitingGet = (LaneId, Number);

#[derive(Default)]
pub struct HeldLeases {
    /// The key of the latest command, if that was a GET.
    last_read: Option<KeyHash>,
    /// The reply position at which the latest run of GETs for that key began. Earlier GETs are followed by a different
    /// command.
    run_start: u32,
    /// None until a GET of the connection takes a lease or waits for one.
    known: Option<Box<LeaseState>>,
}

#[derive(Default)]
struct LeaseState {
    /// The lanes on which the connection may hold leases. All of these leases end by `until`.
    lanes: BTreeSet<LaneId>,
    until: Millis,
    /// Identifies the pipeline that last got a lease, by the client's total input bytes at that time. The second field
    /// is that pipeline's oldest lease.
    pipeline: Option<(u64, LeaseId)>,
    /// The GETs that wait for the connection's own leases, by reply position. The limit on outstanding replies bounds
    /// their number.
    own: BTreeMap<u32, WaitingGet>,
    /// The GETs that wait for other leases, with those leases.
    others: BTreeMap<u32, (WaitingGet, LeaseId)>,
    /// A command other than a GET of the same key has been queued after the GETs in `own`.
    is_followed: bool,
}

impl HeldLeases {
    /// Records a command whose reply would get the position `place`. `read_key` is its key if it is a GET. Returns true
    /// if GETs that wait for the connection's own leases must now stop waiting (`take_followed`).
    #[inline]
    pub fn note_command(&mut self, read_key: Option<KeyHash>, place: u32) -> bool {
        let is_other = read_key.is_none() || read_key != self.last_read;
        if is_other {
            (self.last_read, self.run_start) = (read_key, place);
        }
        self.known.as_mut().is_some_and(|known| {
            known.is_followed |= is_other && !known.own.is_empty();
            known.is_followed
        })
    }

    /// Whether the connection may hold leases. It must then stay on this lane, because other lanes identify it by its
    /// index here.
    pub fn may_hold(&self, now: Millis) -> bool {
        self.known.as_ref().is_some_and(|known| known.until > now)
    }

    /// Takes the GETs that wait for the connection's own leases and are followed by a different command.
    pub(super) fn take_followed(&mut self) -> Vec<WaitingGet> {
        let Some(known) = &mut self.known else { return Vec::new() };
        known.is_followed = false;
        take_if(&mut known.own, |place, get| precedes(place, self.run_start).then_some(*get))
    }

    /// Records a lease on `lane` that ends at `until`. Returns the GETs that must stop waiting.
    pub(super) fn note_held(
        &mut self,
        lane: LaneId,
        until: Millis,
        lease: LeaseId,
        bytes_in: u64,
    ) -> Vec<WaitingGet> {
        let known = self.known.get_or_insert_default();
        known.lanes.insert(lane);
        known.until = known.until.max(until);
        let earlier = known.pipeline.filter(|(bytes, _)| *bytes == bytes_in);
        known.pipeline = Some((bytes_in, earlier.map_or(lease, |(_, oldest)| oldest.min(lease))));
        take_if(&mut known.others, |_, (get, awaited)| (*awaited > lease).then_some(*get))
    }

    /// Records that the GET at reply position `place` waits for another connection's `lease`, or with None for a lease
    /// of its own connection. Returns whether it may keep waiting.
    pub(super) fn note_waiting(
        &mut self,
        place: u32,
        get: WaitingGet,
        lease: Option<LeaseId>,
        bytes_in: u64,
    ) -> bool {
        let known = self.known.get_or_insert_default();
        known.own.remove(&place);
        known.others.remove(&place);
        let may_wait = lease.map_or(!precedes(place, self.run_start), |lease| {
            known.pipeline.is_none_or(|(bytes, oldest)| bytes != bytes_in || lease < oldest)
        });
        match lease {
            None if may_wait => _ = known.own.insert(place, get),
            Some(lease) if may_wait => _ = known.others.insert(place, (get, lease)),
            None | Some(_) => {}
        }
        may_wait
    }

    /// Forgets the oldest GETs that have been answered, stopping at the first that still waits.
    pub(super) fn forget_answered(&mut self, is_owed: impl Fn(u32) -> bool) {
        let Some(known) = &mut self.known else { return };
        while let Some(first) = known.own.first_entry().filter(|it| !is_owed(*it.key())) {
            first.remove();
        }
        while let Some(first) = known.others.first_entry().filter(|it| !is_owed(*it.key())) {
            first.remove();
        }
    }

    /// Takes the lanes at which the connection, which is closing, may still hold leases.
    pub(super) fn take_lanes(&mut self, now: Millis) -> BTreeSet<LaneId> {
        self.known.take().filter(|known| known.until > now).map_or_default(|it| it.lanes)
    }
}

/// Removes and returns the GETs that `pick` finds.
fn take_if<T>(
    places: &mut BTreeMap<u32, T>,
    pick: impl Fn(u32, &T) -> Option<WaitingGet>,
) -> Vec<WaitingGet> {
    let mut taken = Vec::new();
    places.retain(|place, it| pick(*place, it).inspect(|get| taken.push(*get)).is_none());
    taken
}

/// Whether the reply position `place` comes before `other`. Positions wrap around.
fn precedes(place: u32, other: u32) -> bool {
    place.wrapping_sub(other).cast_signed() < 0
}

#[cfg(test)]
mod tests {
    use super::*;

    const GET: WaitingGet = (LaneId(1), 7);
    const LANE: LaneId = LaneId(1);
    const UNTIL: Millis = Millis(100);

    #[test]
    fn another_command_ends_the_wait_for_an_own_lease_whenever_that_becomes_known() {
        for other in [None, Some(KeyHash(2))] {
            let (mut early, mut late) = (HeldLeases::default(), HeldLeases::default());
            for leases in [&mut early, &mut late] {
                assert!(!leases.note_command(None, u32::MAX));
                assert!(!leases.note_command(Some(KeyHash(1)), u32::MAX));
            }
            assert!(early.note_waiting(u32::MAX, GET, None, 0));
            assert!(!early.note_command(Some(KeyHash(1)), 0));
            assert!(early.note_command(other, 1));
            assert_eq!(early.take_followed(), [GET]);
            assert!(!late.note_command(other, 0));
            assert!(!late.note_waiting(u32::MAX, GET, None, 0));
        }
    }

    #[test]
    fn a_pipeline_waits_only_for_leases_that_are_older_than_its_own() {
        let held = LeaseId { token: 5, slot: 1 };
        for (token, slot, may_wait) in [(4, 2, true), (5, 0, true), (5, 2, false), (6, 0, false)] {
            let awaited = LeaseId { token, slot };
            let (mut early, mut late) = (HeldLeases::default(), HeldLeases::default());
            assert!(early.note_waiting(0, GET, Some(awaited), 9));
            assert_eq!(early.note_held(LANE, UNTIL, held, 9).is_empty(), may_wait);
            assert_eq!(late.note_held(LANE, UNTIL, held, 9), []);
            assert_eq!(late.note_waiting(1, GET, Some(awaited), 9), may_wait);
            assert!(late.note_waiting(2, GET, Some(awaited), 10), "a later request may wait");
        }
    }
}
