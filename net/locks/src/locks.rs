//! This module records which slots of this lane are locked by multi-lane or offloaded commands, and which requests wait
//! for them. Other slots are still served.
//!
//! A waiter joins the queues of all its slots when it arrives. Once it is first in a free slot's queue, it *occupies*
//! that slot, which sets the slot aside for it. It resumes when it occupies all its slots. Every slot thus sees its
//! commands in the order of their arrival, however long any of them waits.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::hash::{BuildHasherDefault, Hasher};
use std::rc::Rc;

use ringlane_base::{LaneId, Slot};
use ringlane_hooks::rule::{self, Rule};
use ringlane_hooks::threshold::Threshold;
use ringlane_message::lane_message::RemoteTransaction;
use ringlane_message::moment::{Moment, Moments};
use ringlane_message::parcel::{Parcel, ReturnTo};
use ringlane_message::slots::keys::Listed;
use ringlane_message::slots::{Ask, LockRequest, SlotSet};
use ringlane_message::waits::{Number, QueueId, WatchRequest};
use smallvec::SmallVec;

use crate::claims::{Claims, spread};
use crate::held::HeldSlots;

/// An `Ask::Look` request waits until all its slots are free at once. After this many other commands have released
/// their locks, it is answered anyway, so that it cannot starve.
const LOOK_RELEASES_MAX: Threshold = Threshold::new(256, 3).with_salt(28);

/// The distinct slots of one waiter.
pub type Slots = SmallVec<Slot, 8>;

/// A request or command that waits for slots, with the lane that has sent it.
pub enum Waiter {
    /// A single request, alone in its parcel.
    Request(LaneId, Box<Parcel>),
    /// A transaction whose keys all belong to this lane.
    RemoteTransaction(LaneId, Box<RemoteTransaction>),
    /// A WATCH request. It waits because the slot's holder has not applied its changes yet.
    Watch(LaneId, Box<WatchRequest>),
    /// A queue of requests that have waited for cold values. Its first request now has to wait for a slot.
    Queue(QueueId),
    /// A blocked command of this lane that has been woken.
    Blocked(Number),
    /// A lock request. Its slots or keys are granted when it resumes, except for an `Ask::Look`, which locks nothing.
    Lock(LaneId, Box<LockRequest>),
}

/// A waiter that is ready to run.
pub struct Resumed {
    pub waiter: Waiter,
    /// Whether a script may have used undeclared keys during the wait. A read that is split among lanes may then have
    /// seen only some of the script's writes, and may have to be repeated.
    pub has_met_permit: bool,
    /// When it arrived.
    pub moment: Moment,
}

/// When a waiter arrived.
#[derive(Clone, Copy)]
pub struct Stamp {
    late_takes: u64,
    moment: Moment,
}

/// A waiter's position in the order of arrival.
type Arrival = u64;

struct Waiting {
    waiter: Waiter,
    slots: Slots,
    /// The number of `slots` that are not yet set aside for this waiter. It resumes when this reaches 0.
    missing: usize,
    stamp: Stamp,
}

/// How a waiter treats a slot that is reserved for blocked commands (see `Reservation`).
#[derive(Clone, Copy, PartialEq, Eq)]
enum AtReservation {
    /// The waiter stays queued. It needs no other slot, so it delays no other command.
    Waits,
    /// The waiter skips the queue, because it is a blocked command for which the slot is reserved.
    Passes,
    /// The waiter ends the reservation, because it may hold another slot that the blocked command needs.
    Ends,
}

impl AtReservation {
    /// Returns the conduct of a waiter that may need other slots too.
    fn of(is_woken: bool) -> Self {
        if is_woken { Self::Passes } else { Self::Ends }
    }
}

/// Holds back a slot's other requests, so that commands blocked on one of its keys, such as BLPOP, can retry first.
#[derive(Default)]
struct Reservation {
    keys: u32,
    has_ended: bool,
}

/// Hashes a slot with one multiplication.
#[derive(Default)]
struct SlotHasher(u64);

impl Hasher for SlotHasher {
    fn write(&mut self, _: &[u8]) {
        unreachable!("a slot is hashed as one number");
    }

    #[inline]
    fn write_u16(&mut self, slot: u16) {
        self.0 = spread(slot);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

type SlotMap<T> = HashMap<Slot, T, BuildHasherDefault<SlotHasher>>;

/// The held slots and their queues.
#[derive(Default)]
pub struct Locks {
    held: Rc<HeldSlots>,
    /// The held slots in which only individual keys are claimed.
    claims: Claims,
    reserved: SlotMap<Reservation>,
    /// The number of locked slots, plus slots that are set aside for a waiter, plus keys with a reservation. If it is
    /// 0, no request has to wait.
    closed_count: usize,
    /// The slots that the holder of the permit has locked.
    kept: Box<SlotSet>,
    kept_slots: usize,
    waiting: BTreeMap<Arrival, Waiting>,
    /// The waiters of each slot, excluding the one for which it is already set aside. Empty queues are removed.
    queues: SlotMap<VecDeque<(Arrival, AtReservation)>>,
    arrivals: Arrival,
    /// The `Ask::Look` requests, which wait for their slots to be free without locking them. `releases_waited` counts
    /// the commands that have released their locks while the first request has waited.
    looking: VecDeque<(LaneId, Box<LockRequest>)>,
    releases_waited: usize,
    /// The next waiter of each slot that has become free.
    freed: BTreeSet<(Arrival, Slot)>,
    /// True while the waiters of `freed` are being run.
    is_resuming: bool,
    /// The slots of `report_when_free`, before and after they have become free.
    reported: Box<SlotSet>,
    reopened: Vec<Slot>,
    /// The slots that are set aside for deferred requests, and those of them that have been released or asked for.
    deferred: Box<SlotSet>,
    stirred: Vec<Slot>,
    /// The lane's source of moments. A waiter keeps the moment of its arrival.
    pub moments: Moments,
}

/// Queries about the state of the slots.
impl Locks {
    /// Whether any slot is locked, set aside for a waiter, or reserved for blocked commands. If none is, a request
    /// needs no further lock checks.
    #[inline]
    pub fn any(&self) -> bool {
        self.closed_count > 0
    }

    /// Whether requests for this slot must wait.
    #[inline]
    pub fn is_closed(&self, slot: Slot) -> bool {
        (!self.held.is_free(slot)
            && (rule::holds(Rule::RequestsWaitForClaims) || !self.claims.has(slot)))
            || self.is_reserved(slot)
    }

    #[inline]
    pub fn holds(&self, slot: Slot) -> bool {
        self.held.contains(slot)
    }

    /// Whether one command has locked the slot, as opposed to claiming keys in it.
    pub fn holds_whole(&self, slot: Slot) -> bool {
        self.holds(slot) && !self.claims.has(slot)
    }

    /// Whether the slot is neither held nor set aside.
    #[inline]
    pub fn is_free(&self, slot: Slot) -> bool {
        self.held.is_free(slot)
    }

    #[inline]
    pub fn is_reserved(&self, slot: Slot) -> bool {
        self.reserved.get(&slot).is_some_and(|it| !it.has_ended)
    }

    /// Whether the slot is set aside for a waiter, or a waiter is queued for it.
    #[inline]
    pub fn is_awaited(&self, slot: Slot) -> bool {
        self.held.occupied.contains(slot) || self.queues.contains_key(&slot)
    }

    #[inline]
    fn is_vacant(&self, slot: Slot) -> bool {
        !self.holds(slot) && !self.is_awaited(slot)
    }

    /// Whether a lookup by a client that does not hold the slot may remove an expired key. It may not while the slot is
    /// locked: the removal could happen before the holder's write here, but after it in the replication stream.
    #[inline]
    pub fn lets_expire(&self, slot: Slot) -> bool {
        !self.holds(slot) || !rule::holds(Rule::ExpiryWaitsForRelease)
    }

    /// Returns the lowest held slot, or else the lowest reserved slot.
    pub fn first_closed(&self) -> Option<Slot> {
        self.held
            .first()
            .or_else(|| self.reserved.keys().copied().filter(|it| self.is_reserved(*it)).min())
    }

    /// Returns a shared handle to the held slots, which can be read while a running command borrows the lane.
    #[inline]
    pub fn held(&self) -> Rc<HeldSlots> {
        Rc::clone(&self.held)
    }

    /// Returns a counter that increases whenever a script may have accessed an undeclared key. Such an access bypasses
    /// the order in which commands queue for slots.
    #[inline]
    pub fn late_takes(&self) -> u64 {
        self.held.late_takes()
    }

    /// Whether any waiter may run a script when it resumes. With many waiters, returns true without searching them.
    #[inline]
    pub fn may_resume_script(&self) -> bool {
        const SEARCHED_MAX: usize = 32;
        self.waiting.len() > SEARCHED_MAX
            || self.waiting.values().any(|it| match &it.waiter {
                Waiter::Request(_, parcel) => parcel.has_script(),
                Waiter::RemoteTransaction(_, transaction) => transaction.commands.has_script(),
                Waiter::Queue(_) => true,
                Waiter::Watch(..) | Waiter::Lock(..) | Waiter::Blocked(_) => false,
            })
    }

    /// Returns the number of waiting requests and commands.
    pub fn waiting(&self) -> usize {
        self.waiting.len() + self.looking.len()
    }

    /// Returns the highest number of claimants of any slot that currently has claims.
    pub fn claimants_max(&self) -> usize {
        self.claims.claimants_max()
    }
}

/// Locking and releasing slots. `next_freed` returns the waiters that can resume after a release.
impl Locks {
    /// Locks a free slot for a running command.
    pub fn take(&mut self, slot: Slot) {
        assert!(!self.holds(slot), "the caller has checked that the slot is free");
        self.held.locked.set(slot, true);
        self.closed_count += 1;
    }

    /// Locks all these slots if none is locked or has a waiter. Returns whether it succeeded.
    pub fn try_acquire(&mut self, slots: &[Slot]) -> bool {
        let are_vacant = slots.iter().all(|slot| self.is_vacant(*slot));
        if are_vacant {
            for slot in slots {
                self.take(*slot);
            }
        }
        are_vacant
    }

    /// The number of slots that the holder of the permit has locked.
    #[inline]
    pub fn kept_slots(&self) -> usize {
        self.kept_slots
    }

    /// Marks these locked slots as belonging to the holder of the permit.
    pub fn keep(&mut self, slots: &[Slot]) {
        for slot in slots {
            debug_assert!(self.holds(*slot), "what is kept is held");
            self.kept_slots += usize::from(!self.kept.contains(*slot));
            self.kept.add(*slot);
        }
    }

    /// Handles a lock request. Returns it if it is granted at once, and queues it otherwise. With `may_share`, it may
    /// claim keys in a slot in which other commands have claims. `is_woken_at` tells whether this is a blocked command
    /// for which a slot is reserved, so that it may skip that slot's queue.
    pub fn acquire(
        &mut self,
        from: LaneId,
        mut request: Box<LockRequest>,
        may_share: bool,
        is_woken_at: impl Fn(Slot) -> bool,
    ) -> Option<Box<LockRequest>> {
        request.moment = self.moments.issue(None);
        if request.ask == Ask::Look {
            if self.are_free(&request.slots) {
                return Some(request);
            }
            request.slots.iter().for_each(|slot| self.stir(*slot));
            self.looking.push_back((from, request));
            return None;
        }
        let is_open = if request.claims {
            request
                .keys
                .by_slot()
                .all(|(slot, keys)| self.is_vacant(slot) || (may_share && self.admits(slot, keys)))
        } else {
            let passes =
                |slot| !rule::holds(Rule::WholeSlotWaitsForClaims) && self.claims.has(slot);
            request.slots.iter().all(|slot| self.is_vacant(*slot) || passes(*slot))
        };
        if is_open {
            self.grant(&request);
            return Some(request);
        }
        let slots =
            if request.claims { request.keys.slots().collect() } else { request.slots[..].into() };
        self.enqueue(slots, Waiter::Lock(from, request), |slot| {
            AtReservation::of(is_woken_at(slot))
        });
        None
    }

    fn are_free(&self, slots: &[Slot]) -> bool {
        !self.any() || slots.iter().all(|slot| self.held.is_free(*slot))
    }

    fn admits(&self, slot: Slot, keys: &[Listed]) -> bool {
        self.claims.admits(slot, keys)
            && !self.reserved.contains_key(&slot)
            && !(self.is_awaited(slot) && rule::holds(Rule::PassNoWaiter))
    }

    fn grant(&mut self, request: &LockRequest) {
        for (slot, keys) in request.keys.by_slot().take_while(|_| request.claims) {
            if !self.holds(slot) {
                self.take(slot);
            }
            self.claims.add(slot, keys);
        }
        for slot in &request.slots {
            if rule::holds(Rule::WholeSlotWaitsForClaims) || !self.holds(*slot) {
                self.take(*slot);
            }
        }
        if request.has_permit {
            self.keep(&request.slots);
        }
    }

    /// Ends the claims of a command on its keys in one slot. Returns whether the slot is free.
    pub fn end_claims(&mut self, slot: Slot, keys: &[Listed]) -> bool {
        let is_free = !self.claims.remove(slot, keys);
        if is_free {
            self.release(slot);
        }
        is_free
    }

    pub fn release(&mut self, slot: Slot) {
        if !rule::holds(Rule::WholeSlotWaitsForClaims)
            && (!self.holds(slot) || self.claims.has(slot))
        {
            return;
        }
        assert!(self.holds(slot), "a slot is released once, by its holder");
        self.held.locked.set(slot, false);
        self.closed_count -= 1;
        if self.kept.contains(slot) {
            self.kept.remove(slot);
            self.kept_slots -= 1;
            self.held.note_late_take();
        }
        self.stir(slot);
        self.hand_over(slot);
    }

    /// Notes that a command has released its slots. This counts towards the limit on how long an `Ask::Look` waits.
    #[inline]
    pub fn note_given_back(&mut self) {
        self.releases_waited += usize::from(!self.looking.is_empty());
    }

    /// Reserves a slot, so that the commands blocked on one of its keys can retry first. Single-slot requests wait
    /// until `unreserve` is called, or until any other kind of command has to wait for the slot.
    pub fn reserve(&mut self, slot: Slot) {
        let mut queue = self.queues.get(&slot).into_iter().flatten();
        let is_wanted =
            self.held.occupied.contains(slot) || queue.any(|(_, it)| *it == AtReservation::Ends);
        let reservation = self.reserved.entry(slot).or_default();
        reservation.keys += 1;
        reservation.has_ended = is_wanted && rule::holds(Rule::EndReservation);
        self.closed_count += 1;
    }

    /// Stops a reservation from holding back the slot's waiters. `unreserve` must still be called.
    fn end_reservation(&mut self, slot: Slot) {
        if let Some(reservation) = self.reserved.get_mut(&slot) {
            reservation.has_ended = true;
            self.hand_over(slot);
        }
    }

    /// Undoes one call of `reserve`, after the key's blocked commands have been retried.
    pub fn unreserve(&mut self, slot: Slot) {
        let reservation =
            self.reserved.get_mut(&slot).expect("a key is reserved once, and then let go");
        reservation.keys -= 1;
        self.closed_count -= 1;
        if reservation.keys == 0 {
            self.reserved.remove(&slot);
        }
        self.hand_over(slot);
    }
}

/// Queueing and resuming waiters.
impl Locks {
    /// Queues a request because `is_closed` is true for one of its slots.
    pub fn park(&mut self, slots: Slots, waiter: Waiter) {
        let conduct = if slots.len() == 1 { AtReservation::Waits } else { AtReservation::Ends };
        let slots = if rule::holds(Rule::JoinAllQueues) {
            slots
        } else {
            slots.into_iter().filter(|it| self.is_closed(*it)).collect()
        };
        self.enqueue(slots, waiter, |_| conduct);
    }

    /// Queues a woken command because one of its slots is held or awaited. `is_woken_at` is as for `acquire`.
    pub fn park_blocked(
        &mut self,
        slots: Slots,
        number: Number,
        is_woken_at: impl Fn(Slot) -> bool,
    ) {
        self.enqueue(slots, Waiter::Blocked(number), |slot| AtReservation::of(is_woken_at(slot)));
    }

    /// Has `next_reopened` return a slot that is not free now as soon as it is, before its next waiter resumes.
    pub fn report_when_free(&mut self, slot: Slot) {
        self.reported.add(slot);
        self.stir(slot);
    }

    #[inline]
    pub fn has_reopened(&self) -> bool {
        !self.reopened.is_empty()
    }

    pub fn next_reopened(&mut self) -> Option<Slot> {
        self.reopened.pop()
    }

    fn enqueue(
        &mut self,
        slots: Slots,
        waiter: Waiter,
        conduct_at: impl Fn(Slot) -> AtReservation,
    ) {
        self.arrivals += 1;
        let mut missing = 0;
        for &slot in &slots {
            if self.is_vacant(slot) && !self.is_reserved(slot) {
                self.set_occupied(slot, true);
                continue;
            }
            missing += 1;
            self.stir(slot);
            let conduct = conduct_at(slot);
            self.queues.entry(slot).or_default().push_back((self.arrivals, conduct));
            match conduct {
                AtReservation::Ends if rule::holds(Rule::EndReservation) => {
                    self.end_reservation(slot);
                }
                AtReservation::Passes => self.hand_over(slot),
                AtReservation::Waits | AtReservation::Ends => {}
            }
        }
        assert!(missing > 0, "nothing waits for free slots alone");
        let request = if let Waiter::Request(_, it) = &waiter { it.requests.first() } else { None };
        let stamp = self.stamp(request.map(|it| it.return_to));
        self.waiting.insert(self.arrivals, Waiting { waiter, slots, missing, stamp });
    }

    /// Sets a free slot aside, so that everything else waits for it, or ends that.
    pub fn set_occupied(&mut self, slot: Slot, is_occupied: bool) {
        self.held.occupied.set(slot, is_occupied);
        if is_occupied {
            self.closed_count += 1;
        } else {
            self.closed_count -= 1;
            self.hand_over(slot);
        }
    }

    /// Returns the waiter that is next in line for the slot, if the slot is available to it now.
    #[inline]
    fn next_at(&self, slot: Slot) -> Option<Arrival> {
        let queue = self.queues.get(&slot).filter(|_| self.held.is_free(slot))?;
        let is_reserved = self.is_reserved(slot);
        queue
            .iter()
            .find(|(_, conduct)| !is_reserved || *conduct == AtReservation::Passes)
            .map(|(arrival, _)| *arrival)
    }

    #[inline]
    fn hand_over(&mut self, slot: Slot) {
        if self.reported.contains(slot) && self.is_free(slot) {
            self.reported.remove(slot);
            self.reopened.push(slot);
        }
        if let Some(arrival) = self.next_at(slot) {
            self.freed.insert((arrival, slot));
        }
    }

    /// Removes a waiter from a slot's queue. Returns false if it was not queued, which means that the slot is already
    /// set aside for it.
    fn leave_queue(&mut self, slot: Slot, arrival: Arrival) -> bool {
        let Some(queue) = self.queues.get_mut(&slot) else { return false };
        let Ok(at) = queue.binary_search_by_key(&arrival, |it| it.0) else { return false };
        queue.remove(at);
        if queue.is_empty() {
            self.queues.remove(&slot);
        }
        true
    }

    /// Prevents a deadlock when the holder of the permit needs more slots. Every other waiter for a slot that the
    /// holder has locked gives up its other slots. An ordinary request stays queued for that one slot. Lock requests
    /// are removed and returned, and the caller must tell their senders to retry.
    pub fn make_way(&mut self) -> Vec<(LaneId, Box<LockRequest>)> {
        let kept = self.queues.iter().filter(|(slot, _)| self.kept.contains(**slot));
        let met: BTreeMap<Arrival, Slot> =
            kept.flat_map(|(slot, queue)| queue.iter().map(|it| (it.0, *slot))).collect();
        let mut refused = Vec::new();
        for (arrival, kept) in met {
            let stays_at = match &self.waiting[&arrival].waiter {
                Waiter::Lock(_, request) if request.has_permit => continue,
                Waiter::Lock(..) => None,
                _ => Some(kept),
            };
            let waiting = self.waiting.remove(&arrival).expect("it is in a queue");
            for &slot in waiting.slots.iter().filter(|slot| Some(**slot) != stays_at) {
                if !self.leave_queue(slot, arrival) {
                    self.set_occupied(slot, false);
                }
            }
            if let Waiter::Lock(from, request) = waiting.waiter {
                refused.push((from, request));
            } else {
                self.waiting
                    .insert(arrival, Waiting { slots: [kept][..].into(), missing: 1, ..waiting });
            }
        }
        refused
    }

    /// Notes that the lane begins to run the waiters of freed slots. Returns false if it is already doing so further up
    /// the call stack.
    #[inline]
    pub fn begin_resuming(&mut self) -> bool {
        !std::mem::replace(&mut self.is_resuming, true)
    }

    #[inline]
    pub fn end_resuming(&mut self) {
        self.is_resuming = false;
    }

    /// Whether any waiter may be ready to resume.
    #[inline]
    pub fn has_freed(&self) -> bool {
        !self.freed.is_empty()
    }

    /// Returns the oldest waiter that can resume. The caller must run it before calling this again.
    pub fn next_freed(&mut self) -> Option<Resumed> {
        while let Some((arrival, slot)) = self.freed.pop_first() {
            if self.next_at(slot) != Some(arrival) {
                self.hand_over(slot);
                continue;
            }
            self.leave_queue(slot, arrival);
            self.set_occupied(slot, true);
            let waiting = self.waiting.get_mut(&arrival).expect("it was in a queue");
            waiting.missing -= 1;
            if waiting.missing == 0 {
                return self.resume(arrival);
            }
        }
        let (_, first) = self.looking.front()?;
        if self.releases_waited < LOOK_RELEASES_MAX.get() && !self.are_free(&first.slots) {
            return None;
        }
        self.releases_waited = 0;
        let (from, request) = self.looking.pop_front()?;
        Some(Resumed {
            moment: request.moment,
            waiter: Waiter::Lock(from, request),
            has_met_permit: false,
        })
    }

    fn resume(&mut self, arrival: Arrival) -> Option<Resumed> {
        let Waiting { waiter, slots, stamp, .. } = self.waiting.remove(&arrival)?;
        if let Waiter::Lock(_, request) = &waiter {
            self.grant(request);
        }
        for slot in slots {
            self.set_occupied(slot, false);
        }
        Some(self.resume_with(waiter, stamp))
    }

    /// Notes the arrival of a waiter, which may be a request with this address.
    pub fn stamp(&mut self, return_to: Option<ReturnTo>) -> Stamp {
        Stamp { late_takes: self.late_takes(), moment: self.moments.issue(return_to) }
    }

    pub fn resume_with(&self, waiter: Waiter, Stamp { late_takes, moment }: Stamp) -> Resumed {
        Resumed { waiter, has_met_permit: late_takes != self.late_takes(), moment }
    }
}

/// Slots whose first requests are deferred because their replies are long. The lane keeps those requests, and has to run
/// them once the slot `is_wanted`.
impl Locks {
    /// Sets a free slot aside.
    pub fn set_aside(&mut self, slot: Slot) {
        self.deferred.add(slot);
        self.set_occupied(slot, true);
        self.stir(slot);
    }

    pub fn end_set_aside(&mut self, slot: Slot) {
        self.deferred.remove(slot);
        self.set_occupied(slot, false);
    }

    #[inline]
    pub fn is_set_aside(&self, slot: Slot) -> bool {
        self.deferred.contains(slot)
    }

    pub fn is_wanted(&self, slot: Slot) -> bool {
        self.queues.contains_key(&slot)
            || self.reported.contains(slot)
            || self.looking.iter().any(|(_, request)| request.slots.contains(&slot))
    }

    #[inline]
    fn stir(&mut self, slot: Slot) {
        if self.deferred.contains(slot) {
            self.stirred.push(slot);
        }
    }

    #[inline]
    pub fn has_stirred(&self) -> bool {
        !self.stirred.is_empty()
    }

    /// Returns a slot that is set aside, and may be wanted or no longer locked.
    pub fn next_stirred(&mut self) -> Option<Slot> {
        self.stirred.pop()
    }

    /// Returns the slot's first waiter, if that is a request for this slot alone.
    pub fn first_request(&self, slot: Slot) -> Option<&Parcel> {
        let Waiting { waiter, slots, .. } = &self.waiting[&self.queues.get(&slot)?.front()?.0];
        if let (Waiter::Request(_, parcel), 1) = (waiter, slots.len()) {
            Some(parcel)
        } else {
            None
        }
    }

    /// Takes the request that `first_request` has returned.
    pub fn take_first_request(&mut self, slot: Slot) -> Option<(LaneId, Box<Parcel>, Stamp)> {
        let (arrival, _) = *self.queues.get(&slot)?.front()?;
        self.leave_queue(slot, arrival);
        let Waiting { waiter, stamp, .. } = self.waiting.remove(&arrival)?;
        let Waiter::Request(from, parcel) = waiter else { unreachable!("it is a request") };
        Some((from, parcel, stamp))
    }
}

#[cfg(test)]
mod tests;
