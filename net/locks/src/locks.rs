//! This module records the slots of this lane that are held by commands over several lanes or by offloaded commands.
//! Requests for a held slot are queued, and other slots are still served. A command that waits for a slot while it
//! holds others takes them in a fixed order (`order`), so no two commands can deadlock. `slot_acquire` decides when it
//! asks each lane and what it releases meanwhile. The one command with the permit takes slots in any order and keeps
//! them; a command that meets one of those slots releases all of its own. Several commands may hold a slot together if they
//! only claim different keys in it (`claims`).

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::hash::{BuildHasherDefault, Hasher};
use std::rc::Rc;

use ringlane_base::{LaneId, Slot};
use ringlane_hooks::rule::{self, Rule};
use ringlane_hooks::threshold::Threshold;
use ringlane_message::lane_message::RemoteTransaction;
use ringlane_message::parcel::Parcel;
use ringlane_message::slots::keys::{KeyList, Listed};
use ringlane_message::slots::{Ask, LockRequest, SlotSet, WORDS};
use ringlane_message::waits::{QueueId, WatchRequest};

use crate::claims::{Claims, spread};

/// A request or command that waits for a slot, in the order of coming.
pub enum Waiter {
    /// A single request, alone in its parcel, and the lane that sent it.
    Request(LaneId, Box<Parcel>),
    /// A transaction whose keys are all of this lane.
    RemoteTransaction(LaneId, Box<RemoteTransaction>),
    /// Keys to watch: the command that holds the slot has not changed them yet.
    Watch(LaneId, Box<WatchRequest>),
    /// Requests that have waited for cold values. The first of them needs this slot.
    Queue(QueueId),
    /// A command that has the slots before `next` and wants this one.
    Lock { from: LaneId, request: Box<LockRequest>, next: usize },
}

impl Waiter {
    fn locks(&self) -> bool {
        matches!(self, Self::Lock { .. })
    }
}

/// A waiter's place in the order of arrival. It stays the same however often the waiter finds a
/// slot held, so that a later request for its key never passes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Arrival(u64);

/// A command with at least this many slots takes those of a lane all at once, when all are free. If it waited for them
/// one by one, it would block other commands on the slots that it already had.
pub const WIDE_SLOTS_MIN: Threshold = Threshold::new(256, 4).with_salt(28);
/// Times that slots are given back before such a command takes its slots one after another all the same.
const PATIENCE: Threshold = Threshold::new(256, 3).with_salt(28);

/// A command of very many slots that waits until none of them is held.
struct Wide {
    from: LaneId,
    request: Box<LockRequest>,
    /// How often slots have been given back since it came.
    given_back: usize,
}

/// Held slots, a bit each, since a command of very many keys holds nearly all of them. Readers
/// share it.
pub struct Held([Cell<u64>; WORDS]);

impl Held {
    #[inline]
    pub fn contains(&self, slot: Slot) -> bool {
        self.0[slot.index() / 64].get() >> (slot.index() % 64) & 1 == 1
    }

    pub fn to_set(&self) -> SlotSet {
        SlotSet::of_words(|word| self.0[word].get())
    }

    /// The first held slot.
    pub fn first(&self) -> Option<Slot> {
        let (word, bits) = self.0.iter().enumerate().find(|(_, bits)| bits.get() != 0)?;
        Slot::new((word * 64) as u16 + bits.get().trailing_zeros() as u16)
    }

    fn set(&self, slot: Slot, held: bool) {
        let (word, bit) = (&self.0[slot.index() / 64], 1 << (slot.index() % 64));
        word.set(if held { word.get() | bit } else { word.get() & !bit });
    }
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

/// The outcome of asking for slots.
pub enum Acquired {
    /// All slots are held now; or, for a command that only looks, have been seen free.
    Taken(Box<LockRequest>),
    /// The command waits in a queue.
    Waits,
    /// One slot is held with the permit. The command gets none, and must also give back those of
    /// other lanes.
    GivesWay(Box<LockRequest>),
}

/// The held slots and their queues.
pub struct Locks {
    held: Rc<Held>,
    /// The held slots that are not held whole.
    claims: Claims,
    /// Slots with a key that a blocked command is to try first, and how many such keys. Requests wait for them as for
    /// held ones. Commands that lock slots do not: they would hold others meanwhile, which the blocked one may need.
    reserved: SlotMap<u32>,
    /// Held slots, and keys of `reserved`.
    closed_count: usize,
    /// Slots that are held with the permit.
    kept: Box<SlotSet>,
    /// The commands and requests that wait for each slot.
    queues: SlotMap<BTreeMap<Arrival, Waiter>>,
    waiting: usize,
    arrivals: u64,
    /// Commands of very many slots, in the order of their coming.
    wide: VecDeque<Wide>,
    /// The next waiter of each slot that has become free. They go on in the order of their arrival,
    /// since one that waits at its first slot must not pass earlier ones that wait at its others.
    freed: BTreeSet<(Arrival, Slot)>,
    /// Commands that have given way while they waited, and are still to be told.
    gave_way: VecDeque<(LaneId, Box<LockRequest>)>,
    /// Slots that those commands held, to be freed next.
    given_up: Vec<Slot>,
    /// True while the waiters of `freed` are being run.
    is_resuming: bool,
}

impl Default for Locks {
    fn default() -> Self {
        Self {
            held: Rc::new(Held([const { Cell::new(0) }; WORDS])),
            claims: Claims::default(),
            reserved: SlotMap::default(),
            closed_count: 0,
            kept: Box::default(),
            queues: SlotMap::default(),
            waiting: 0,
            arrivals: 0,
            wide: VecDeque::new(),
            freed: BTreeSet::new(),
            gave_way: VecDeque::new(),
            given_up: Vec::new(),
            is_resuming: false,
        }
    }
}

impl Locks {
    /// Whether requests must wait for any slot: the one branch that they pay.
    #[inline]
    pub fn any(&self) -> bool {
        self.closed_count > 0
    }

    /// Whether requests for this slot must wait.
    #[inline]
    pub fn is_closed(&self, slot: Slot) -> bool {
        (self.holds(slot) && (rule::holds(Rule::RequestsWaitForClaims) || !self.claims.has(slot)))
            || self.reserved.contains_key(&slot)
    }

    #[inline]
    pub fn holds(&self, slot: Slot) -> bool {
        self.held.contains(slot)
    }

    /// Whether a key of this slot may be looked up for another client than its holder, which removes it if it has
    /// expired. In a held slot, that removal could enter the stream behind the holder's write and yet precede it here.
    #[inline]
    pub fn lets_expire(&self, slot: Slot) -> bool {
        !self.holds(slot) || !rule::holds(Rule::ExpiryWaitsForRelease)
    }

    /// The first slot that is held, or else the first that is reserved.
    pub fn first_closed(&self) -> Option<Slot> {
        self.held.first().or_else(|| self.reserved.keys().min().copied())
    }

    /// The held slots, for readers that look at them while a command has the lane.
    #[inline]
    pub fn held(&self) -> Rc<Held> {
        Rc::clone(&self.held)
    }

    /// Takes a slot that is free, at once.
    pub fn take(&mut self, slot: Slot) {
        assert!(!self.holds(slot), "the caller has checked that the slot is free");
        self.hold(slot);
    }

    fn hold(&mut self, slot: Slot) {
        self.held.set(slot, true);
        self.closed_count += 1;
    }

    /// Has later requests for a key of this slot wait until `unreserve`.
    pub fn reserve(&mut self, slot: Slot) {
        *self.reserved.entry(slot).or_default() += 1;
        self.closed_count += 1;
    }

    /// The blocked commands of a key have tried. Requests that may go on stand in `next_freed`.
    pub fn unreserve(&mut self, slot: Slot) {
        let keys = self.reserved.get_mut(&slot).expect("a key is reserved once, and then let go");
        *keys -= 1;
        self.closed_count -= 1;
        if *keys == 0 {
            self.reserved.remove(&slot);
            self.hand_over(slot);
        }
    }

    /// Marks these slots as held with the permit. Commands that wait for them give way.
    pub fn keep(&mut self, slots: &[Slot]) {
        for slot in slots {
            debug_assert!(self.holds(*slot), "what is kept is held");
            self.kept.add(*slot);
            self.make_way(*slot);
        }
        self.free_given_up();
    }

    /// Requests and commands that wait.
    pub fn waiting(&self) -> usize {
        self.waiting
    }

    /// Takes the slots from `next` on. If one is not free the command waits in its queue, or, if it
    /// wants very many, for `next_wide`; if one is held with the permit, nothing stays taken. A
    /// command that only looks takes none, and gets its request back when all are free.
    pub fn acquire(&mut self, from: LaneId, request: Box<LockRequest>, next: usize) -> Acquired {
        let looks = request.ask == Ask::Look;
        let very_many = next == 0
            && request.slots.len() >= WIDE_SLOTS_MIN.get()
            && !request.has_permit
            && !request.claims;
        if (looks || very_many) && !self.are_free(&request.slots) {
            self.wide.push_back(Wide { from, request, given_back: 0 });
            self.waiting += 1;
            return Acquired::Waits;
        }
        if looks { Acquired::Taken(request) } else { self.acquire_in_order(from, request, next) }
    }

    fn acquire_in_order(
        &mut self,
        from: LaneId,
        request: Box<LockRequest>,
        next: usize,
    ) -> Acquired {
        for index in next..request.slots.len() {
            let slot = request.slots[index];
            // A blocked command may ask again in the moment in which it releases its slots. It must not pass the
            // commands that wait for them, since it may have stepped back for one of those.
            let must_queue = request.waiter.is_some() && self.is_awaited(slot);
            if !self.holds(slot) && !must_queue {
                self.hold(slot);
                if request.has_permit {
                    self.keep(&[slot]);
                }
            } else if self.kept.contains(slot)
                && !request.has_permit
                && rule::holds(Rule::GiveWayToPermit)
            {
                self.given_up.extend(&request.slots[..index]);
                self.free_given_up();
                return Acquired::GivesWay(request);
            } else if rule::holds(Rule::WholeSlotWaitsForClaims) || !self.claims.has(slot) {
                self.park(slot, Waiter::Lock { from, request, next: index }, None);
                return Acquired::Waits;
            }
        }
        Acquired::Taken(request)
    }

    /// Whether a command waits to lock the slot.
    fn is_awaited(&self, slot: Slot) -> bool {
        self.queues.get(&slot).is_some_and(|queue| queue.values().any(Waiter::locks))
    }

    fn are_free(&self, slots: &[Slot]) -> bool {
        !self.any() || !slots.iter().any(|slot| self.holds(*slot))
    }

    /// Takes all of these slots, if all are free.
    pub fn try_acquire(&mut self, slots: &[Slot]) -> bool {
        let free = self.are_free(slots);
        if free {
            for slot in slots {
                self.hold(*slot);
            }
        }
        free
    }

    /// Claims all keys of a sorted list, or none. With `may_join`, their slots may have the claims of other commands,
    /// unless a blocked command is to try there first.
    pub fn try_claim(&mut self, keys: &KeyList, may_join: bool) -> bool {
        let is_open = |(slot, keys)| {
            !self.holds(slot)
                || (may_join
                    && self.claims.admits(slot, keys)
                    && !self.reserved.contains_key(&slot))
        };
        if !keys.by_slot().all(is_open) {
            return false;
        }
        for (slot, keys) in keys.by_slot() {
            if !self.holds(slot) {
                self.hold(slot);
            }
            self.claims.add(slot, keys);
        }
        true
    }

    /// Ends the claims of a command on its keys in one slot, or frees the slot if the command has waited for it and holds
    /// it whole. Returns whether the slot is free.
    pub fn end_claims(&mut self, slot: Slot, keys: &[Listed]) -> bool {
        let is_free = !self.claims.remove(slot, keys);
        if is_free {
            self.release(slot);
        }
        is_free
    }

    /// The most commands that have shared one of the slots that have claims now.
    pub fn claimants_max(&self) -> usize {
        self.claims.claimants_max()
    }

    /// Notes that slots have been freed and their waiters have run.
    #[inline]
    pub fn note_given_back(&mut self) {
        if let Some(first) = self.wide.front_mut() {
            first.given_back += 1;
        }
    }

    /// The next command of very many slots that has got them, or has seen them free. To be called
    /// until there is none.
    pub fn next_wide(&mut self) -> Option<(LaneId, Acquired)> {
        let first = self.wide.front()?;
        if first.given_back < PATIENCE.get() && !self.are_free(&first.request.slots) {
            return None;
        }
        let Wide { from, request, .. } = self.wide.pop_front()?;
        self.waiting -= 1;
        if request.ask == Ask::Look {
            return Some((from, Acquired::Taken(request)));
        }
        Some((from, self.acquire_in_order(from, request, 0)))
    }

    /// Queues a request or command that found the slot closed. `arrival` is set if it has waited before.
    pub fn park(&mut self, slot: Slot, waiter: Waiter, arrival: Option<Arrival>) {
        assert!(
            self.holds(slot) || self.is_closed(slot) || self.is_awaited(slot),
            "nothing waits for a free slot alone"
        );
        let arrival =
            arrival.filter(|_| rule::holds(Rule::KeepPlaceInQueue)).unwrap_or_else(|| {
                self.arrivals += 1;
                Arrival(self.arrivals)
            });
        self.queues.entry(slot).or_default().insert(arrival, waiter);
        self.waiting += 1;
    }

    /// Frees a slot. Its waiters come from `next_freed`, up to the first command that locks it.
    pub fn release(&mut self, slot: Slot) {
        if !rule::holds(Rule::WholeSlotWaitsForClaims)
            && (!self.holds(slot) || self.claims.has(slot))
        {
            return;
        }
        self.free(slot);
        self.free_given_up();
    }

    fn free(&mut self, slot: Slot) {
        assert!(self.holds(slot), "a slot is released once, by its holder");
        self.held.set(slot, false);
        self.closed_count -= 1;
        self.kept.remove(slot);
        if !self.queues.is_empty() {
            self.hand_over(slot);
        }
    }

    /// Lets the first waiter of a slot go on, unless the slot is held. At a reserved slot, commands
    /// that lock it pass the requests.
    fn hand_over(&mut self, slot: Slot) {
        let Some(queue) = self.queues.get(&slot).filter(|_| !self.holds(slot)) else { return };
        let is_reserved = self.reserved.contains_key(&slot);
        if let Some((arrival, _)) = queue.iter().find(|(_, waiter)| !is_reserved || waiter.locks())
        {
            self.freed.insert((*arrival, slot));
        }
    }

    /// The slot is held with the permit now: commands that wait for it and hold others give these
    /// up.
    fn make_way(&mut self, slot: Slot) {
        let Some(queue) = self.queues.remove(&slot) else { return };
        let mut rest = BTreeMap::new();
        for waiter in queue {
            match waiter {
                (_, Waiter::Lock { from, request, next })
                    if !request.has_permit && rule::holds(Rule::GiveWayToPermit) =>
                {
                    self.waiting -= 1;
                    self.given_up.extend(&request.slots[..next]);
                    self.gave_way.push_back((from, request));
                }
                (arrival, other) => drop(rest.insert(arrival, other)),
            }
        }
        if !rest.is_empty() {
            self.queues.insert(slot, rest);
        }
    }

    /// Frees slots that were given up. That may make others give way, so it is a loop, not a
    /// recursion.
    fn free_given_up(&mut self) {
        while let Some(slot) = self.given_up.pop() {
            self.free(slot);
        }
    }

    /// The next command that has given way. It holds nothing here, and must be told.
    #[inline]
    pub fn next_that_gave_way(&mut self) -> Option<(LaneId, Box<LockRequest>)> {
        self.gave_way.pop_front()
    }

    /// Notes that the lane begins to run the waiters of freed slots. Returns false if a caller is doing so already.
    #[inline]
    pub fn begin_resuming(&mut self) -> bool {
        !std::mem::replace(&mut self.is_resuming, true)
    }

    #[inline]
    pub fn end_resuming(&mut self) {
        self.is_resuming = false;
    }

    /// Whether there are waiters that may go on.
    #[inline]
    pub fn has_freed(&self) -> bool {
        !self.freed.is_empty()
    }

    /// The next waiter that may go on. A command that has waited for a slot holds it then. A request
    /// may find the slot closed again, and is then parked with its first `Arrival`.
    pub fn next_freed(&mut self) -> Option<(Arrival, Waiter)> {
        loop {
            let (arrival, slot) = if rule::holds(Rule::ResumeInArrivalOrder) {
                self.freed.pop_first()?
            } else {
                self.freed.pop_last()?
            };
            let Some(waiter) = self.leave_queue(slot, arrival) else { continue };
            if let Waiter::Lock { request, .. } = &waiter {
                self.hold(slot);
                if request.has_permit {
                    self.keep(&[slot]);
                }
            } else {
                self.hand_over(slot);
            }
            return Some((arrival, waiter));
        }
    }

    /// Takes a waiter from the queue, unless it has left or wants to lock a slot that is held again.
    fn leave_queue(&mut self, slot: Slot, arrival: Arrival) -> Option<Waiter> {
        let is_held = self.holds(slot);
        let queue = self.queues.get_mut(&slot)?;
        if is_held && queue.get(&arrival)?.locks() {
            return None;
        }
        let waiter = queue.remove(&arrival)?;
        if queue.is_empty() {
            self.queues.remove(&slot);
        }
        self.waiting -= 1;
        Some(waiter)
    }
}

#[cfg(test)]
mod tests {
    use ringlane_base::{Database, KeyHash, SLOT_COUNT};
    use ringlane_message::slots::keys::Need;
    use ringlane_store::Key;

    use super::*;
    use crate::claims::CLAIMANTS_MAX;

    #[allow(clippy::unnecessary_box_returns, reason = "a message carries this box")]
    fn request(coordinator: u32, slots: &[u16]) -> Box<LockRequest> {
        let slots = slots.iter().map(|&number| slot(number)).collect();
        let holder = ringlane_message::slots::Holder::Coordinator(coordinator);
        Box::new(LockRequest { slots, ..LockRequest::of_entries(holder, KeyList::default()) })
    }

    fn slot(number: u16) -> Slot {
        Slot::new(number).expect("a slot")
    }

    /// Asks for slots. True if the command has got them.
    fn takes(locks: &mut Locks, request: Box<LockRequest>, next: usize) -> bool {
        matches!(locks.acquire(LaneId(0), request, next), Acquired::Taken(_))
    }

    /// The command of very many slots whose turn it is.
    fn wide(locks: &mut Locks) -> Option<Box<LockRequest>> {
        match locks.next_wide()?.1 {
            Acquired::Taken(request) => Some(request),
            Acquired::Waits | Acquired::GivesWay(_) => None,
        }
    }

    #[test]
    fn a_blocked_command_that_asks_again_at_once_does_not_pass_those_that_wait() {
        let mut locks = Locks::default();
        let blocked = || Box::new(LockRequest { waiter: Some(7), ..*request(1, &[5]) });
        assert!(takes(&mut locks, blocked(), 0));
        assert!(!takes(&mut locks, request(2, &[5]), 0));
        locks.release(slot(5));
        assert!(!takes(&mut locks, blocked(), 0));
        let Some((_, Waiter::Lock { request, .. })) = locks.next_freed() else { panic!() };
        assert!(request.waiter.is_none() && locks.next_freed().is_none());
        assert!(matches!(release(&mut locks, 5)[..], [Waiter::Lock { .. }]));
    }

    /// Frees a slot. Returns the waiters that may go on.
    fn release(locks: &mut Locks, number: u16) -> Vec<Waiter> {
        locks.release(slot(number));
        std::iter::from_fn(|| locks.next_freed()).map(|(_, waiter)| waiter).collect()
    }

    /// A list of keys, each given by its slot and its hash.
    fn keys(keys: &[(u16, u64)]) -> KeyList {
        let mut list = KeyList::default();
        for &(number, hash) in keys {
            let key =
                Key { bytes: b"", slot: slot(number), hash: KeyHash(hash), database: Database(0) };
            list.push(&key, Need::Nothing, false);
        }
        list
    }

    #[test]
    fn commands_on_different_keys_share_a_slot_until_the_last_has_left() {
        let (mut locks, first, second) =
            (Locks::default(), keys(&[(5, 1), (5, 1)]), keys(&[(5, 2)]));
        assert!(locks.try_claim(&first, true) && !locks.try_claim(&second, false));
        assert!(!locks.try_claim(&keys(&[(4, 9), (5, 1)]), true) && !locks.holds(slot(4)));
        locks.reserve(slot(5));
        assert!(!locks.try_claim(&second, true), "a blocked command comes first");
        locks.unreserve(slot(5));
        assert!(locks.try_claim(&second, true) && !takes(&mut locks, request(1, &[5]), 0));
        assert!(!locks.end_claims(slot(5), first.listed()) && locks.next_freed().is_none());
        assert!(locks.end_claims(slot(5), second.listed()) && locks.next_freed().is_some());
        assert!(!locks.try_claim(&first, true), "the slot is held whole");
    }

    #[test]
    fn overlapping_claims_do_not_starve_a_request() {
        let mut locks = Locks::default();
        assert!(locks.try_claim(&keys(&[(5, 0)]), true));
        locks.park(slot(5), Waiter::Request(LaneId(0), Box::default()), None);
        let is_free = |hash: &u64| {
            locks.try_claim(&keys(&[(5, *hash)]), true);
            locks.end_claims(slot(5), keys(&[(5, hash - 1)]).listed())
        };
        assert_eq!((1..100).find(is_free), Some(CLAIMANTS_MAX.get() as u64));
        assert!(matches!(locks.next_freed(), Some((_, Waiter::Request(..)))));
    }

    #[test]
    fn a_held_slot_queues_and_hands_over_in_order() {
        let mut locks = Locks::default();
        let lane = LaneId(0);
        let five = slot(5);
        assert!(takes(&mut locks, request(1, &[3, 5]), 0));
        locks.park(five, Waiter::Request(lane, Box::default()), None);
        assert!(!takes(&mut locks, request(2, &[1, 5, 9]), 0));
        locks.park(five, Waiter::Request(lane, Box::default()), None);
        assert_eq!(locks.waiting(), 3);

        let free = release(&mut locks, 5);
        assert!(matches!(free[0], Waiter::Request(..)));
        let Some(Waiter::Lock { request, next, .. }) = free.into_iter().nth(1) else {
            panic!("the second command was next");
        };
        assert!(locks.holds(five), "the slot goes over to the waiting command");
        assert!(takes(&mut locks, request, next + 1));
        assert!(matches!(release(&mut locks, 5)[..], [Waiter::Request(..)]));
        assert!(!locks.holds(five));
        for other in [1, 3, 9] {
            assert!(locks.any());
            assert!(release(&mut locks, other).is_empty());
        }
        assert!(!locks.any());
        assert_eq!(locks.waiting(), 0);
    }

    #[test]
    fn requests_wait_for_a_reserved_slot_and_commands_pass_them() {
        let (mut locks, five) = (Locks::default(), slot(5));
        locks.reserve(five);
        locks.reserve(five);
        assert!(locks.any() && locks.is_closed(five) && !locks.holds(five));
        assert_eq!(locks.first_closed(), Some(five));
        locks.park(five, Waiter::Request(LaneId(0), Box::default()), None);
        assert!(takes(&mut locks, request(1, &[5]), 0));
        assert!(!takes(&mut locks, request(2, &[5]), 0));
        assert!(matches!(release(&mut locks, 5)[..], [Waiter::Lock { .. }]));
        locks.unreserve(five);
        assert!(release(&mut locks, 5).is_empty() && locks.waiting() == 1);
        locks.unreserve(five);
        assert!(matches!(locks.next_freed(), Some((_, Waiter::Request(..)))));
        assert!(!locks.any() && locks.waiting() == 0);
    }

    #[test]
    fn a_request_of_several_slots_does_not_pass_earlier_ones() {
        let mut locks = Locks::default();
        assert!(takes(&mut locks, request(1, &[3, 5]), 0));
        // The second wants both, and waits at its first.
        for (lane, number) in [(1, 5), (2, 3)] {
            locks.park(slot(number), Waiter::Request(LaneId(lane), Box::default()), None);
        }
        locks.release(slot(3));
        locks.release(slot(5));
        let freed = std::iter::from_fn(|| locks.next_freed()).map(|(_, waiter)| match waiter {
            Waiter::Request(from, _) => from.0,
            _ => panic!("only requests were parked"),
        });
        assert_eq!(freed.collect::<Vec<_>>(), [1, 2]);
    }

    #[test]
    fn a_command_with_very_many_slots_holds_none_while_it_waits() {
        let mut locks = Locks::default();
        let all: Vec<u16> = (0..SLOT_COUNT as u16).collect();
        assert!(takes(&mut locks, request(1, &[5]), 0));
        assert!(!takes(&mut locks, request(2, &all), 0));
        assert!(!takes(&mut locks, request(3, &all), 0));
        assert!(takes(&mut locks, request(4, &all[6..]), 0), "its own are free");
        assert_eq!(locks.waiting(), 2);
        assert!(!locks.holds(slot(4)) && locks.holds(slot(6)));
        for &number in &all[6..] {
            release(&mut locks, number);
        }
        assert!(wide(&mut locks).is_none(), "5 is held");

        release(&mut locks, 5);
        let second = wide(&mut locks).expect("no slot is held");
        assert!(matches!(second.holder, ringlane_message::slots::Holder::Coordinator(2)));
        assert!(all.iter().all(|&number| locks.holds(slot(number))));
        assert!(wide(&mut locks).is_none(), "the second holds them all");
        for &number in &all {
            release(&mut locks, number);
        }
        assert!(wide(&mut locks).is_some());
        assert_eq!(locks.waiting(), 0);
    }

    #[test]
    fn try_and_look_take_nothing_unless_all_slots_are_free() {
        let mut locks = Locks::default();
        let look =
            |number| Box::new(LockRequest { ask: Ask::Look, ..*request(number, &[4, 5, 6]) });
        assert!(takes(&mut locks, look(1), 0) && !locks.any());
        assert!(locks.try_acquire(&[slot(5)]));
        assert!(!locks.try_acquire(&[slot(4), slot(5)]) && !locks.holds(slot(4)));
        assert!(!takes(&mut locks, look(2), 0));
        assert!(!takes(&mut locks, look(3), 0));
        assert!(wide(&mut locks).is_none());
        release(&mut locks, 5);
        assert!(wide(&mut locks).is_some() && wide(&mut locks).is_some(), "both may try now");
        assert!(!locks.any() && locks.waiting() == 0);
    }

    #[test]
    fn a_command_that_meets_a_slot_of_the_permit_holder_releases_its_own() {
        let (mut locks, lane) = (Locks::default(), LaneId(0));
        let permitted = |coordinator, slots: &[u16]| {
            Box::new(LockRequest { has_permit: true, ..*request(coordinator, slots) })
        };
        assert!(takes(&mut locks, permitted(1, &[5]), 0));
        let met = locks.acquire(lane, request(2, &[3, 5, 7]), 0);
        assert!(matches!(met, Acquired::GivesWay(_)) && !locks.holds(slot(3)));
        // The command queues for 9 behind others; they give way once it has that slot.
        assert!(takes(&mut locks, request(3, &[9]), 0));
        assert!(!takes(&mut locks, permitted(1, &[9]), 0));
        assert!(!takes(&mut locks, request(4, &[4, 9]), 0) && locks.holds(slot(4)));
        locks.park(slot(9), Waiter::Request(lane, Box::default()), None);
        assert!(matches!(release(&mut locks, 9)[..], [Waiter::Lock { .. }]));
        let (_, gave_way) = locks.next_that_gave_way().expect("it held 4");
        assert!(matches!(gave_way.holder, ringlane_message::slots::Holder::Coordinator(4)));
        assert!(!locks.holds(slot(4)) && locks.waiting() == 1);
        // A command that gets the permit later keeps the slots that it has.
        assert!(takes(&mut locks, request(5, &[20]), 0));
        assert!(!takes(&mut locks, request(6, &[19, 20]), 0));
        locks.keep(&[slot(20)]);
        assert!(locks.next_that_gave_way().is_some() && !locks.holds(slot(19)));
        for number in [5, 9, 20] {
            release(&mut locks, number);
        }
        assert!(!locks.any() && locks.waiting() == 0);
        assert!(takes(&mut locks, request(7, &[5, 9]), 0), "they are as any other slots");
    }

    #[test]
    fn a_command_with_very_many_slots_gets_them_though_some_are_always_held() {
        let mut locks = Locks::default();
        let all: Vec<u16> = (0..SLOT_COUNT as u16).collect();
        assert!(takes(&mut locks, request(1, &[5]), 0));
        assert!(!takes(&mut locks, request(2, &all), 0));
        for _ in 0..PATIENCE.get() {
            assert!(wide(&mut locks).is_none(), "5 is held");
            assert!(takes(&mut locks, request(3, &[7]), 0), "others go on");
            release(&mut locks, 7);
            locks.note_given_back();
        }
        assert!(wide(&mut locks).is_none(), "5 is held");
        assert!(locks.holds(slot(4)), "it has begun to take them");
        let Some(Waiter::Lock { request, next, .. }) = release(&mut locks, 5).pop() else {
            panic!("it was next")
        };
        assert!(takes(&mut locks, request, next + 1));
    }
}
