//! This state machine decides in which order a command asks several lanes for its slots, and what it does when some are
//! not free. It knows no lanes or slots: it takes each answer and returns the next step.
//!
//! A command with few slots takes them lane by lane, and keeps those that it has while it waits for the next. A command
//! with very many slots would block too many others that way, so it takes a lane's slots only if they are free.
//! Otherwise it releases what it has, waits until that lane could grant all of them, and starts again. A command with
//! few slots does the same when it meets a slot that is held with the permit (`permit`), because the holder keeps that
//! slot until it ends and may need any other.
//!
//! A command that claims its keys may ask all lanes at once, and each answers without waiting. After a refusal it keeps
//! the lanes before the first that refused, gives back the later ones and waits at that lane. It then asks the rest at
//! once again. So it too waits only while it holds earlier lanes, and each round gains a lane.
//!
//! After `ROUNDS_MAX` fresh starts a command waits for the permit itself and then takes its slots in order, so it
//! finishes whatever other commands do.

use std::ops::Range;

use ringlane_hooks::threshold::Threshold;
use ringlane_message::slots::{Answer, Ask};

/// Rounds in which a command of very many slots gives back what it has, before it asks for the
/// permit.
pub const ROUNDS_MAX: Threshold = Threshold::new(16, 2).with_salt(35);

/// The next step of a command that asks for slots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// Wait for the permit.
    Permit,
    /// Ask this lane, and the others that `SlotAcquire::begin_round` names.
    Ask(usize, Ask),
    /// All slots are taken.
    Taken,
}

/// How a command stands to the permit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Permission {
    None,
    /// The command waits for the permit and holds no slot.
    Wanted,
    Given,
}

/// How far a command has come with its lanes, which are counted from 0, in the order that `order`
/// gives them.
#[derive(Clone, Copy, Debug)]
pub struct SlotAcquire {
    lanes: usize,
    /// The next lane to ask: the slots of those before it are taken.
    next: usize,
    ask: Ask,
    /// How it asks at each fresh start. A command that only tried again would lose to those that queue for its slots.
    first_ask: Ask,
    rounds: usize,
    permission: Permission,
    /// `Ask::Try` goes to all remaining lanes at once.
    is_at_once: bool,
    /// In such a round, the lanes that have not answered, and the first that has refused or else `lanes`.
    awaited: usize,
    first_refusal: usize,
}

impl SlotAcquire {
    /// A command with slots of so many lanes. `very_many`: it holds none of them while it waits for
    /// others.
    #[inline]
    pub fn new(lanes: usize, very_many: bool) -> Self {
        let ask = if very_many && lanes > 1 { Ask::Try } else { Ask::Wait };
        Self {
            lanes,
            next: 0,
            ask,
            first_ask: ask,
            rounds: 0,
            permission: Permission::None,
            is_at_once: false,
            awaited: 0,
            first_refusal: lanes,
        }
    }

    /// A command that asks all its lanes at once.
    pub fn at_once(lanes: usize) -> Self {
        Self { is_at_once: true, ..Self::new(lanes, true) }
    }

    /// A command that must never give back a slot, so that it needs the permit first.
    pub fn with_permit(lanes: usize) -> Self {
        Self { permission: Permission::Wanted, ..Self::new(lanes, false) }
    }

    /// A command that has the permit and all its slots.
    #[inline]
    pub fn all_taken(lanes: usize) -> Self {
        Self { next: lanes, permission: Permission::Given, ..Self::new(lanes, false) }
    }

    #[inline]
    pub fn next(&self) -> Next {
        if self.permission == Permission::Wanted {
            Next::Permit
        } else if self.next < self.lanes {
            Next::Ask(self.next, self.ask)
        } else {
            Next::Taken
        }
    }

    /// Returns the lanes that `Next::Ask` concerns. Their answers go to `answered_by`.
    pub fn begin_round(&mut self) -> Range<usize> {
        let end = if self.asks_together() { self.lanes } else { self.next + 1 };
        (self.awaited, self.first_refusal) = (end - self.next, self.lanes);
        self.next..end
    }

    fn asks_together(&self) -> bool {
        self.is_at_once && self.ask == Ask::Try
    }

    /// Whether the command asks all its lanes in this round.
    pub fn asks_all(&self) -> bool {
        self.asks_together() && self.next == 0
    }

    /// Takes the answer of a lane. Returns true after the last of a round. The lanes that have granted but are not
    /// `taken` must then be given back before `next` is followed.
    pub fn answered_by(&mut self, lane: usize, answer: Answer) -> bool {
        if !self.asks_together() {
            self.answered(answer);
            if self.is_at_once && answer == Answer::Taken && self.next + 1 < self.lanes {
                self.ask = Ask::Try;
            }
            return true;
        }
        self.awaited -= 1;
        if answer != Answer::Taken {
            self.first_refusal = self.first_refusal.min(lane);
        }
        if self.awaited == 0 {
            (self.next, self.ask) = (self.first_refusal, Ask::Wait);
        }
        self.awaited == 0
    }

    /// The lanes whose slots the command has.
    pub fn taken(&self) -> Range<usize> {
        let taken = if self.ask == Ask::Look { 0 } else { self.next };
        0..taken
    }

    /// The command has got the permit.
    pub fn permit(&mut self) {
        debug_assert_eq!(self.permission, Permission::Wanted, "it has waited for it");
        self.permission = Permission::Given;
    }

    pub fn has_permit(&self) -> bool {
        self.permission == Permission::Given
    }

    /// The command has ended. True if it must give back the permit.
    pub fn end_permit(&mut self) -> bool {
        std::mem::replace(&mut self.permission, Permission::None) == Permission::Given
    }

    /// Takes the answer of the lane that was asked. The slots of the returned lanes must be given
    /// back before `next` is followed.
    pub fn answered(&mut self, answer: Answer) -> Range<usize> {
        match (self.ask, answer) {
            (Ask::Try | Ask::Wait, Answer::Taken) => self.next += 1,
            (Ask::Try | Ask::Wait, Answer::NotFree) => {
                debug_assert!(!self.has_permit(), "the permit holder never gives way");
                self.rounds += 1;
                self.ask = Ask::Look;
                return 0..self.next;
            }
            (Ask::Look, Answer::Free) => {
                self.next = 0;
                if self.rounds < ROUNDS_MAX.get() {
                    self.ask = self.first_ask;
                } else {
                    (self.ask, self.permission) = (Ask::Wait, Permission::Wanted);
                    self.is_at_once = false;
                }
            }
            (Ask::Try | Ask::Wait, Answer::Free) | (Ask::Look, Answer::Taken | Answer::NotFree) => {
                unreachable!("a lane answers what it was asked")
            }
        }
        0..0
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{HashMap, VecDeque};

    use ringlane_base::{LaneId, Owners, SLOTS_PER_SHARD, Slot};
    use ringlane_message::slots::keys::KeyList;
    use ringlane_message::slots::{Holder, LockRequest};

    use super::*;
    use crate::locks::{Acquired, Locks, WIDE_SLOTS_MIN, Waiter};
    use crate::order::slots_by_lane;
    use crate::permit::Permit;

    /// Slots of each lane. A command that wants all of them wants very many.
    const SLOTS: usize = WIDE_SLOTS_MIN.usual();
    /// Slots of each lane that commands of few slots choose from: so few that these commands meet.
    const WANTED_SLOTS: usize = 3 * SLOTS_PER_SHARD;
    const SEEDS: u64 = 400;

    /// How the slots are assigned to lanes.
    #[derive(Clone, Copy, Debug)]
    enum Assignment {
        Runs,
        /// Each shard goes to the next lane.
        Stripes,
    }

    enum Envelope {
        Lock(Box<LockRequest>),
        Answer(usize, Answer),
        Release(Vec<Slot>),
        /// The command has the permit now.
        Permit(usize),
    }

    struct Command {
        coordinator_lane: usize,
        groups: Vec<(usize, Vec<Slot>)>,
        slot_acquire: SlotAcquire,
        /// For a script: the slots that it will turn to while it runs, of one lane each time, the
        /// next last.
        turns: Vec<(usize, Vec<Slot>)>,
        /// The script waits for the slots of a turn.
        turning: bool,
        /// The command has all its slots, and has not given them back yet.
        runs: bool,
        ended: bool,
    }

    impl Command {
        fn new(
            coordinator_lane: usize,
            groups: Vec<(usize, Vec<Slot>)>,
            slot_acquire: SlotAcquire,
        ) -> Self {
            let turns = Vec::new();
            Self {
                coordinator_lane,
                groups,
                slot_acquire,
                turns,
                turning: false,
                runs: false,
                ended: false,
            }
        }
    }

    /// Lanes that exchange messages, in order between each pair, and commands that take and release slots.
    struct World {
        locks: Vec<Locks>,
        message: Vec<Vec<VecDeque<Envelope>>>,
        commands: Vec<Command>,
        owners: Owners,
        /// `SLOTS` of each lane, ascending.
        slots: Vec<Vec<Slot>>,
        /// The command that holds a slot.
        holders: HashMap<Slot, usize>,
        permit: Permit,
        /// How often a command has waited for the permit, and how often one of few slots has given
        /// way.
        waited: usize,
        gave_way: usize,
        random: fastrand::Rng,
    }

    impl World {
        fn new(lanes: usize, assignment: Assignment, seed: u64) -> Self {
            let message = || (0..lanes).map(|_| VecDeque::new()).collect();
            let owners = Owners::from_fn(|shard| {
                LaneId(match assignment {
                    Assignment::Runs => (shard.index() * SLOTS_PER_SHARD / SLOTS).min(lanes - 1),
                    Assignment::Stripes => shard.index() % lanes,
                } as u16)
            });
            let slots = |lane| owners.slots_of(LaneId(lane)).take(SLOTS).collect();
            Self {
                slots: (0..lanes as u16).map(slots).collect(),
                owners,
                locks: (0..lanes).map(|_| Locks::default()).collect(),
                message: (0..lanes).map(|_| message()).collect(),
                commands: Vec::new(),
                holders: HashMap::new(),
                permit: Permit::default(),
                waited: 0,
                gave_way: 0,
                random: fastrand::Rng::with_seed(seed),
            }
        }

        /// Begins a command of so many slots of each of these lanes.
        fn begin(
            &mut self,
            coordinator_lane: usize,
            lanes: &[usize],
            slots: std::ops::Range<usize>,
        ) {
            let slots: Vec<Slot> =
                lanes.iter().flat_map(|lane| &self.slots[*lane][slots.clone()]).copied().collect();
            self.begin_in_order(coordinator_lane, slots);
        }

        fn begin_in_order(&mut self, coordinator_lane: usize, slots: Vec<Slot>) {
            let very_many = slots.len() >= WIDE_SLOTS_MIN.get();
            let groups = slots_by_lane(&self.owners, slots.into_iter()).into_iter();
            let groups: Vec<_> = groups.map(|(lane, slots)| (lane.index(), slots)).collect();
            let slot_acquire = SlotAcquire::new(groups.len(), very_many);
            self.add(Command::new(coordinator_lane, groups, slot_acquire));
        }

        /// Begins a command that takes few slots in the order of their numbers, however often it
        /// comes back to a lane.
        fn begin_by_number(&mut self, coordinator_lane: usize, slots: &[Slot]) {
            let lane_of = |slot: &Slot| self.owners.lane_of(*slot);
            let groups = slots.chunk_by(|one, next| lane_of(one) == lane_of(next));
            let groups: Vec<_> =
                groups.map(|slots| (lane_of(&slots[0]).index(), slots.to_vec())).collect();
            let slot_acquire = SlotAcquire::new(groups.len(), false);
            self.add(Command::new(coordinator_lane, groups, slot_acquire));
        }

        /// Some slots here and there, ascending.
        fn some_slots(&mut self) -> Vec<Slot> {
            let random = &mut self.random;
            let mut slots: Vec<Slot> = (0..random.usize(2..7))
                .map(|_| self.slots[random.usize(..self.slots.len())][random.usize(..WANTED_SLOTS)])
                .collect();
            slots.sort_unstable();
            slots.dedup();
            slots
        }

        fn add(&mut self, command: Command) {
            self.commands.push(command);
            self.advance_coordinator(self.commands.len() - 1);
        }

        /// Begins a script that will turn to slots that it does not name, in any order. Either it
        /// begins on one lane without a lock, has written there, and comes to hold the slots that
        /// it has touched when it is paused; or, where that cannot be, it takes the permit first.
        fn begin_script(&mut self, coordinator_lane: usize) {
            let lanes = self.locks.len();
            let mut some = |of: usize| {
                let first = self.random.usize(..SLOTS - 3);
                let slots = (first..first + self.random.usize(1..4)).step_by(2);
                (of, slots.map(|it| self.slots[of][it]).collect::<Vec<_>>())
            };
            let begins = some(coordinator_lane);
            let turns =
                (0..=lanes).map(|turn| some((turn * 7 + coordinator_lane) % lanes)).collect();
            let free = begins.1.iter().all(|slot| !self.locks[coordinator_lane].holds(*slot));
            if free && self.permit.try_take() {
                let number = self.commands.len();
                for slot in &begins.1 {
                    self.locks[coordinator_lane].take(*slot);
                    assert_eq!(self.holders.insert(*slot, number), None);
                }
                self.locks[coordinator_lane].keep(&begins.1);
                self.resume_slot_waiters(coordinator_lane);
                let slot_acquire = SlotAcquire::all_taken(1);
                self.add(Command {
                    turns,
                    ..Command::new(coordinator_lane, vec![begins], slot_acquire)
                });
            } else {
                let slot_acquire = SlotAcquire::with_permit(1);
                self.add(Command {
                    turns,
                    ..Command::new(coordinator_lane, vec![begins], slot_acquire)
                });
            }
        }

        fn advance_coordinator(&mut self, number: usize) {
            let command = &mut self.commands[number];
            let coordinator_lane = command.coordinator_lane;
            match command.slot_acquire.next() {
                Next::Permit => {
                    let holding =
                        (LaneId(coordinator_lane as u16), Holder::Coordinator(number as u32));
                    if self.permit.take_or_wait(holding) {
                        command.slot_acquire.permit();
                        self.advance_coordinator(number);
                    }
                }
                Next::Ask(group, ask) => {
                    let (lane, slots) = command.groups[group].clone();
                    self.ask(number, lane, ask, slots);
                }
                Next::Taken => command.runs = true,
            }
        }

        fn ask(&mut self, number: usize, lane: usize, ask: Ask, slots: Vec<Slot>) {
            let command = &self.commands[number];
            let has_permit = command.slot_acquire.has_permit();
            let holder = Holder::Coordinator(number as u32);
            let request = LockRequest::of_entries(holder, KeyList::default());
            let request = Box::new(LockRequest { ask, slots, has_permit, ..request });
            self.message[command.coordinator_lane][lane].push_back(Envelope::Lock(request));
        }

        /// Ends a command that runs, or lets a script turn to other slots.
        fn run(&mut self, number: usize) {
            let Some((lane, mut slots)) = self.commands[number].turns.pop() else {
                return self.end(number);
            };
            slots.retain(|slot| self.holders.get(slot) != Some(&number));
            if !slots.is_empty() {
                let command = &mut self.commands[number];
                (command.runs, command.turning) = (false, true);
                command.groups.push((lane, slots.clone()));
                self.ask(number, lane, Ask::Wait, slots);
            }
        }

        fn release(&mut self, number: usize, groups: std::ops::Range<usize>) {
            let command = &self.commands[number];
            for (lane, slots) in command.groups[groups].iter().cloned() {
                self.message[command.coordinator_lane][lane].push_back(Envelope::Release(slots));
            }
        }

        /// A lane answers a request, at once or when another command has made way.
        fn grant(&mut self, lane: usize, request: &LockRequest, answer: Answer) {
            let Holder::Coordinator(number) = request.holder else {
                unreachable!("no other is made")
            };
            let number = number as usize;
            if answer == Answer::Taken {
                for slot in &request.slots {
                    assert_eq!(self.holders.insert(*slot, number), None, "two hold {slot:?}");
                }
            }
            let coordinator_lane = self.commands[number].coordinator_lane;
            self.message[lane][coordinator_lane].push_back(Envelope::Answer(number, answer));
        }

        fn acquire(&mut self, lane: usize, request: Box<LockRequest>, next: usize) {
            match request.ask {
                Ask::Try if self.locks[lane].try_acquire(&request.slots) => {
                    self.grant(lane, &request, Answer::Taken);
                }
                Ask::Try => self.grant(lane, &request, Answer::NotFree),
                Ask::Wait | Ask::Look => {
                    let acquired = self.locks[lane].acquire(LaneId(0), request, next);
                    self.tell(lane, acquired);
                    self.resume_slot_waiters(lane); // Some slots may have been given up.
                }
            }
        }

        fn tell(&mut self, lane: usize, acquired: Acquired) {
            match acquired {
                Acquired::Taken(request) if request.ask == Ask::Look => {
                    self.grant(lane, &request, Answer::Free);
                }
                Acquired::Taken(request) => self.grant(lane, &request, Answer::Taken),
                Acquired::GivesWay(request) => {
                    self.gave_way += 1;
                    self.grant(lane, &request, Answer::NotFree);
                }
                Acquired::Waits => {}
            }
        }

        fn read(&mut self, from: usize, to: usize) {
            match self.message[from][to].pop_front().expect("looked by the caller") {
                Envelope::Lock(request) => self.acquire(to, request, 0),
                Envelope::Answer(number, answer) if self.commands[number].turning => {
                    assert_eq!(answer, Answer::Taken, "a script that has written gives way");
                    let command = &mut self.commands[number];
                    (command.runs, command.turning) = (true, false);
                }
                Envelope::Permit(number) => {
                    self.waited += 1;
                    self.commands[number].slot_acquire.permit();
                    self.advance_coordinator(number);
                }
                Envelope::Answer(number, answer) => {
                    let back = self.commands[number].slot_acquire.answered(answer);
                    self.release(number, back);
                    let slot_acquire = self.commands[number].slot_acquire;
                    if let Next::Ask(_, Ask::Look) = slot_acquire.next() {
                        assert!(slot_acquire.taken().is_empty(), "it holds slots while it waits");
                    }
                    self.advance_coordinator(number);
                }
                Envelope::Release(slots) => {
                    for slot in slots {
                        self.holders.remove(&slot).expect("it was taken");
                        self.locks[to].release(slot);
                    }
                    self.locks[to].note_given_back();
                    self.resume_slot_waiters(to);
                }
            }
        }

        fn resume_slot_waiters(&mut self, lane: usize) {
            loop {
                if let Some((_, waiter)) = self.locks[lane].next_freed() {
                    let Waiter::Lock { request, next, .. } = waiter else {
                        unreachable!("only commands wait")
                    };
                    self.acquire(lane, request, next + 1);
                } else if let Some((_, request)) = self.locks[lane].next_that_gave_way() {
                    self.grant(lane, &request, Answer::NotFree);
                } else if let Some((_, acquired)) = self.locks[lane].next_wide() {
                    self.tell(lane, acquired);
                } else {
                    return;
                }
            }
        }

        /// Takes one of the steps that are possible now. False: none is.
        fn step(&mut self) -> bool {
            let lanes = self.locks.len();
            let mut all: Vec<(usize, usize)> =
                (0..lanes).flat_map(|from| (0..lanes).map(move |to| (from, to))).collect();
            all.retain(|(from, to)| !self.message[*from][*to].is_empty());
            let runs = |(number, it): (usize, &Command)| it.runs.then_some(number);
            let running: Vec<usize> = self.commands.iter().enumerate().filter_map(runs).collect();
            if all.is_empty() && running.is_empty() {
                return false;
            }
            let choice = self.random.usize(..all.len() + running.len());
            match all.get(choice) {
                Some(&(from, to)) => self.read(from, to),
                None => self.run(running[choice - all.len()]),
            }
            true
        }

        fn end(&mut self, number: usize) {
            let command = &mut self.commands[number];
            (command.runs, command.ended) = (false, true);
            let groups = 0..command.groups.len();
            let permitted = command.slot_acquire.end_permit();
            self.release(number, groups);
            if permitted && let Some((lane, Holder::Coordinator(next))) = self.permit.give_back() {
                let to = &mut self.message[self.commands[number].coordinator_lane][lane.index()];
                to.push_back(Envelope::Permit(next as usize));
            }
        }

        /// Delivers all messages, but ends no command.
        fn deliver_all(&mut self) {
            let lanes = self.locks.len();
            while let Some((from, to)) = (0..lanes * lanes)
                .map(|pair| (pair / lanes, pair % lanes))
                .find(|(from, to)| !self.message[*from][*to].is_empty())
            {
                self.read(from, to);
            }
        }

        fn assert_all_ended(&self, seed: u64) {
            assert!(self.commands.iter().all(|command| command.ended), "seed {seed}");
            assert!(self.permit.try_take(), "seed {seed}: the permit is lost");
            for locks in &self.locks {
                assert!(!locks.any() && locks.waiting() == 0, "seed {seed}");
            }
        }
    }

    #[test]
    fn every_command_gets_its_slots_and_all_are_free_in_the_end() {
        let (mut rounds, mut waited, mut gave_way) = (0, 0, 0);
        for seed in 0..SEEDS {
            let lanes = 1 + (seed % 4) as usize;
            let assignment = if seed % 8 < 4 { Assignment::Runs } else { Assignment::Stripes };
            let mut world = World::new(lanes, assignment, seed);
            for _ in 0..30 {
                let coordinator_lane = world.random.usize(..lanes);
                let first = world.random.usize(..lanes);
                let last = world.random.usize(first..lanes);
                let of: Vec<usize> = (first..=last).collect();
                if seed % 3 > 0 && world.random.u8(..) < 100 {
                    world.begin_script(coordinator_lane);
                    continue;
                }
                match world.random.u8(..) {
                    0..80 => world.begin(coordinator_lane, &of, 0..SLOTS),
                    80..170 => {
                        let slot = world.random.usize(..SLOTS - 2);
                        let slots = slot..slot + world.random.usize(1..3);
                        world.begin(coordinator_lane, &of, slots);
                    }
                    170.. => {
                        let slots = world.some_slots();
                        world.begin_in_order(coordinator_lane, slots);
                    }
                }
                for _ in 0..world.random.usize(..20) {
                    world.step();
                }
            }
            while world.step() {}
            world.assert_all_ended(seed);
            (waited, gave_way) = (waited + world.waited, gave_way + world.gave_way);
            rounds +=
                world.commands.iter().map(|command| command.slot_acquire.rounds).sum::<usize>();
        }
        assert!(rounds > 0, "no command ever released its slots");
        assert!(waited > 0 && gave_way > 0, "no command ever waited for the permit");
    }

    /// Where each lane owns one run of slots, the order of their numbers is that of lanes.
    /// Elsewhere, a command that keeps to the one order and a command that keeps to the other come
    /// to wait for each other.
    #[test]
    fn slots_in_the_order_of_their_numbers_are_no_order_once_they_are_in_stripes() {
        let stuck = |assignment: Assignment, by_number: bool| {
            let ends_not = |seed: &u64| {
                let lanes = 2 + (seed % 3) as usize;
                let mut world = World::new(lanes, assignment, *seed);
                for command in 0..60 {
                    let (coordinator_lane, slots) =
                        (world.random.usize(..lanes), world.some_slots());
                    if by_number && command % 2 == 0 {
                        world.begin_by_number(coordinator_lane, &slots);
                    } else {
                        world.begin_in_order(coordinator_lane, slots);
                    }
                    for _ in 0..world.random.usize(..20) {
                        world.step();
                    }
                }
                while world.step() {}
                world.commands.iter().any(|command| !command.ended)
            };
            (0..SEEDS).filter(ends_not).count()
        };
        for (assignment, by_number) in
            [(Assignment::Runs, true), (Assignment::Runs, false), (Assignment::Stripes, false)]
        {
            assert_eq!(stuck(assignment, by_number), 0, "{assignment:?}, {by_number}");
        }
        assert!(stuck(Assignment::Stripes, true) > 0, "the simulation would not find it");
    }

    #[test]
    fn lanes_are_free_while_a_command_of_very_many_slots_waits_for_another() {
        let mut world = World::new(3, Assignment::Runs, 0);
        world.begin(1, &[2], 7..8);
        world.deliver_all();
        world.begin(0, &[0, 1, 2], 0..SLOTS);
        world.deliver_all();
        assert!(!world.locks[0].any() && !world.locks[1].any());
        assert_eq!(world.locks[2].waiting(), 1);
        // Other commands go on there, and here too but for the held slot.
        for lane in 0..3 {
            world.begin(0, &[lane], 3..5);
            world.deliver_all();
            assert!(world.commands.last().expect("just begun").runs, "lane {lane}");
            world.end(world.commands.len() - 1);
        }
        world.deliver_all();
        assert!(!world.commands[1].runs);
        world.end(0);
        world.deliver_all();
        assert!(world.commands[1].runs, "all is free");
        world.end(1);
        world.deliver_all();
        world.assert_all_ended(0);
    }

    #[test]
    fn patience_comes_to_an_end() {
        let mut slot_acquire = SlotAcquire::new(2, true);
        for round in 0..ROUNDS_MAX.get() {
            assert_eq!(slot_acquire.next(), Next::Ask(0, Ask::Try), "{round}");
            assert_eq!(slot_acquire.answered(Answer::Taken), 0..0);
            assert_eq!(slot_acquire.next(), Next::Ask(1, Ask::Try));
            assert_eq!(slot_acquire.answered(Answer::NotFree), 0..1, "the first is given back");
            assert_eq!(slot_acquire.next(), Next::Ask(1, Ask::Look));
            assert_eq!(slot_acquire.taken(), 0..0);
            assert_eq!(slot_acquire.answered(Answer::Free), 0..0);
        }
        assert_eq!(slot_acquire.next(), Next::Permit);
        slot_acquire.permit();
        for lane in 0..2 {
            assert_eq!(slot_acquire.next(), Next::Ask(lane, Ask::Wait));
            assert_eq!(slot_acquire.answered(Answer::Taken), 0..0);
        }
        assert_eq!((slot_acquire.next(), slot_acquire.taken()), (Next::Taken, 0..2));
    }

    #[test]
    fn a_command_that_asks_at_once_waits_at_the_first_lane_that_refuses() {
        let mut acquire = SlotAcquire::at_once(5);
        assert_eq!((acquire.next(), acquire.begin_round()), (Next::Ask(0, Ask::Try), 0..5));
        for (lane, answer) in
            [(3, Answer::NotFree), (0, Answer::Taken), (1, Answer::NotFree), (4, Answer::Taken)]
        {
            assert!(!acquire.answered_by(lane, answer));
        }
        assert!(acquire.answered_by(2, Answer::Taken));
        assert_eq!(acquire.taken(), 0..1);
        assert_eq!((acquire.next(), acquire.begin_round()), (Next::Ask(1, Ask::Wait), 1..2));
        assert!(acquire.answered_by(1, Answer::Taken));
        assert_eq!((acquire.next(), acquire.begin_round()), (Next::Ask(2, Ask::Try), 2..5));
        assert_eq!((2..5).filter(|lane| acquire.answered_by(*lane, Answer::Taken)).count(), 1);
        assert_eq!((acquire.next(), acquire.taken()), (Next::Taken, 0..5));
    }

    #[test]
    fn few_slots_and_one_lane_are_taken_in_order() {
        for slot_acquire in [SlotAcquire::new(3, false), SlotAcquire::new(1, true)] {
            assert_eq!(slot_acquire.next(), Next::Ask(0, Ask::Wait));
        }
        assert_eq!(SlotAcquire::new(0, true).next(), Next::Taken);
    }

    #[test]
    fn a_command_waits_for_the_permit_holder_without_holding_slots() {
        let mut slot_acquire = SlotAcquire::new(3, false);
        assert_eq!(slot_acquire.answered(Answer::Taken), 0..0);
        assert_eq!(slot_acquire.next(), Next::Ask(1, Ask::Wait));
        assert_eq!(slot_acquire.answered(Answer::NotFree), 0..1);
        assert_eq!((slot_acquire.next(), slot_acquire.taken()), (Next::Ask(1, Ask::Look), 0..0));
        assert_eq!(slot_acquire.answered(Answer::Free), 0..0);
        assert_eq!(slot_acquire.next(), Next::Ask(0, Ask::Wait));
    }
}
