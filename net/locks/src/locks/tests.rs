//! These tests use the id of the sending lane as the name of each waiter. The lane simulation tests the locks of
//! several lanes together.

use ringlane_base::{Database, KeyHash};
use ringlane_message::slots::Holder;
use ringlane_message::slots::keys::{KeyList, Need};
use ringlane_store::Key;

use super::*;
use crate::claims::CLAIMANTS_MAX;

fn slot(number: u16) -> Slot {
    Slot::new(number).expect("a slot")
}

fn whole(slots: &[u16]) -> LockRequest {
    let slots = slots.iter().copied().map(slot).collect();
    LockRequest { slots, ..LockRequest::of_entries(Holder::Coordinator(0), KeyList::default()) }
}

/// A claim on the key with this hash in slot 5.
fn claim(hash: u64) -> LockRequest {
    let mut request = LockRequest { claims: true, ..whole(&[]) };
    let key = Key { bytes: b"", slot: slot(5), hash: KeyHash(hash), database: Database(0) };
    request.keys.push(&key, Need::Nothing, false);
    request
}

fn gets(locks: &mut Locks, name: u16, request: LockRequest) -> bool {
    let is_woken = request.waiter.is_some();
    locks.acquire(LaneId(name), Box::new(request), true, |_| is_woken).is_some()
}

fn park(locks: &mut Locks, name: u16, slots: &[u16]) {
    locks.park(
        slots.iter().copied().map(slot).collect(),
        Waiter::Request(LaneId(name), Box::default()),
    );
}

/// Releases these slots, and returns the waiters that resume.
fn release(locks: &mut Locks, slots: &[u16]) -> Vec<u16> {
    for number in slots {
        locks.release(slot(*number));
    }
    locks.note_given_back();
    let name = |resumed: Resumed| match resumed.waiter {
        Waiter::Request(from, _) | Waiter::Lock(from, _) => from.0,
        _ => unreachable!("the tests have no others"),
    };
    std::iter::from_fn(|| locks.next_freed()).map(name).collect()
}

#[test]
fn every_slot_sees_its_waiters_in_the_order_of_their_arrival() {
    for seed in 0..300 {
        let (mut random, mut locks) = (fastrand::Rng::with_seed(seed), Locks::default());
        let (mut wanted, mut holders, mut ran) = (Vec::<Vec<u16>>::new(), Vec::new(), Vec::new());
        while wanted.len() < 30 || !holders.is_empty() {
            let (name, before) = (wanted.len() as u16, ran.len());
            if name < 30 && (holders.is_empty() || random.bool()) {
                let count = random.usize(1..=3);
                let slots = random.choose_multiple(0..6, count);
                // Even-numbered waiters lock their slots, and the others are ordinary requests.
                if name.is_multiple_of(2) {
                    ran.extend(gets(&mut locks, name, whole(&slots)).then_some(name));
                } else if slots.iter().any(|it| locks.is_closed(slot(*it))) {
                    park(&mut locks, name, &slots);
                } else {
                    ran.push(name);
                }
                wanted.push(slots);
            } else {
                let holder: u16 = holders.swap_remove(random.usize(..holders.len()));
                ran.extend(release(&mut locks, &wanted[usize::from(holder)]));
            }
            holders.extend(ran[before..].iter().filter(|name| name.is_multiple_of(2)));
        }
        assert!(ran.len() == 30 && !locks.any() && locks.waiting() == 0, "seed {seed}");
        for number in 0..6 {
            assert!(
                ran.iter().filter(|name| wanted[usize::from(**name)].contains(&number)).is_sorted(),
                "seed {seed}"
            );
        }
    }
}

#[test]
fn a_command_that_asks_again_at_once_does_not_pass_those_that_wait() {
    let mut locks = Locks::default();
    assert!(gets(&mut locks, 1, whole(&[5])) && !gets(&mut locks, 2, whole(&[5])));
    locks.release(slot(5));
    assert!(!gets(&mut locks, 1, LockRequest { waiter: Some(7), ..whole(&[5]) }));
    assert_eq!([release(&mut locks, &[]), release(&mut locks, &[5])], [[2], [1]]);
}

#[test]
fn commands_on_different_keys_share_a_slot_until_something_waits_for_it() {
    let mut locks = Locks::default();
    assert!(gets(&mut locks, 1, claim(1)) && gets(&mut locks, 2, claim(2)));
    assert!(!gets(&mut locks, 3, claim(1)) && !gets(&mut locks, 4, claim(4)));
    assert!(!locks.end_claims(slot(5), claim(1).keys.listed()) && locks.next_freed().is_none());
    assert!(locks.end_claims(slot(5), claim(2).keys.listed()));
    assert_eq!(release(&mut locks, &[]), [3]);
}

#[test]
fn overlapping_claims_do_not_hold_a_slot_for_ever() {
    let mut locks = Locks::default();
    assert!(gets(&mut locks, 0, claim(0)));
    let is_free = |hash: &u64| {
        gets(&mut locks, 0, claim(*hash));
        locks.end_claims(slot(5), claim(hash - 1).keys.listed())
    };
    assert_eq!((1..100).find(is_free), Some(CLAIMANTS_MAX.get() as u64));
}

#[test]
fn a_reservation_favours_the_blocked_command_until_a_multi_slot_request_ends_it() {
    let mut locks = Locks::default();
    locks.reserve(slot(5));
    park(&mut locks, 1, &[5]);
    assert!(!gets(&mut locks, 2, LockRequest { waiter: Some(7), ..whole(&[5]) }));
    assert_eq!(release(&mut locks, &[]), [2]);
    assert_eq!(release(&mut locks, &[5]), [0; 0]);
    park(&mut locks, 3, &[4, 5]);
    assert_eq!(release(&mut locks, &[]), [1, 3]);
    locks.unreserve(slot(5));
    assert!(!locks.any());
}

#[test]
fn waiting_for_free_slots_locks_nothing_and_is_bounded() {
    let mut locks = Locks::default();
    let look = || LockRequest { ask: Ask::Look, ..whole(&[4, 5]) };
    assert!(gets(&mut locks, 1, look()) && !locks.any());
    locks.take(slot(5));
    assert!(
        !gets(&mut locks, 1, look()) && !gets(&mut locks, 2, look()) && !locks.is_closed(slot(4))
    );
    assert_eq!((1..1000).find(|_| release(&mut locks, &[]) == [1]), Some(LOOK_RELEASES_MAX.get()));
    assert_eq!(release(&mut locks, &[5]), [2]);
    assert!(!locks.any());
}

#[test]
fn those_that_wait_for_the_script_with_the_permit_give_up_their_other_slots() {
    let mut locks = Locks::default();
    let script = |slots| LockRequest { has_permit: true, ..whole(slots) };
    assert!(gets(&mut locks, 1, script(&[5])) && !gets(&mut locks, 2, whole(&[3, 5])));
    park(&mut locks, 3, &[4, 5]);
    assert!(!gets(&mut locks, 1, script(&[3, 4])));
    assert!(matches!(locks.make_way()[..], [(LaneId(2), _)]));
    assert_eq!([release(&mut locks, &[]), release(&mut locks, &[3, 4, 5])], [[1], [3]]);
    assert!(!locks.any() && locks.waiting() == 0);
}

#[test]
fn the_script_with_the_permit_never_gives_way() {
    let mut locks = Locks::default();
    let script = |slots| LockRequest { has_permit: true, ..whole(slots) };
    // The previous holder of the permit has sent its release, but it has not arrived yet.
    assert!(gets(&mut locks, 1, script(&[5])) && !gets(&mut locks, 2, script(&[4, 5])));
    assert!(locks.make_way().is_empty());
    assert_eq!(release(&mut locks, &[5]), [2]);
    assert!(locks.holds(slot(4)) && locks.holds(slot(5)));
}

#[test]
fn claims_exclude_whole_slots_and_commands_that_may_not_share() {
    for (request, may_share) in [(whole(&[5]), true), (claim(2), false)] {
        let mut locks = Locks::default();
        assert!(gets(&mut locks, 1, claim(1)));
        assert!(locks.acquire(LaneId(2), Box::new(request), may_share, |_| false).is_none());
        assert!(locks.end_claims(slot(5), claim(1).keys.listed()));
        assert_eq!(release(&mut locks, &[]), [2]);
    }
    let mut locks = Locks::default();
    assert!(gets(&mut locks, 1, whole(&[5])) && !gets(&mut locks, 2, claim(1)));
}

#[test]
fn a_failed_attempt_takes_no_slot() {
    let mut locks = Locks::default();
    locks.take(slot(6));
    assert!(!locks.try_acquire(&[slot(4), slot(6)]));
    assert!(!locks.holds(slot(4)) && locks.holds(slot(6)));
}
