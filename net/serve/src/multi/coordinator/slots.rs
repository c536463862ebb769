//! This module handles both sides of slot locking. It answers other lanes' requests for this lane's slots, takes their
//! answers, and resumes waiting commands when slots become free. `locks` records which slots are held, and
//! `slot_acquire` decides the order of the requests.

use std::ops::Range;

use ringlane_base::{LaneId, Slot};
use ringlane_command::FormedKeys;
use ringlane_store::Exported;

use crate::cold::fetches::Fetcher;
use crate::cold::loans::{Loan, Loans, lend};
use crate::execute::cold::run_queue;
use crate::io::clock;
use crate::lane::state::LaneState;
use crate::message::exec_options::Slices;
use crate::message::lane_message::LaneMessage;
use crate::message::parcel::{Named, Parcel};
use crate::message::permit::Holding;
use crate::message::slots::{Answer, Ask, Grant, Holder, LockRequest, Release, Wanted};
use crate::multi::locks::{Acquired, Ticket, Waiter};
use crate::multi::slot_acquire::{Next, SlotAcquire};
use crate::regions::adapter as regions;

impl LaneState {
    /// Another lane, or this one, asks for slots of this lane, from `next` on.
    pub fn on_lock_request(&mut self, from: LaneId, request: Box<LockRequest>, next: usize) {
        match request.ask {
            Ask::Try if self.locks.try_acquire(&request.slots) => self.grant(from, *request),
            Ask::Try => {
                self.post_grant(from, Grant::of_nothing(request.holder, Answer::NotFree));
            }
            Ask::Wait | Ask::Look => {
                let acquired = self.locks.acquire(from, request, next);
                self.on_acquired(from, acquired);
            }
        }
    }

    fn on_acquired(&mut self, from: LaneId, acquired: Acquired) {
        match acquired {
            Acquired::Taken(request) => self.grant(from, *request),
            Acquired::Waits => {}
            Acquired::GivesWay(request) => {
                self.post_grant(from, Grant::of_nothing(request.holder, Answer::NotFree));
                self.let_go_on(); // Commands that have waited for its slots here.
            }
        }
    }

    /// Grants slots to a command, or tells it that they are all free.
    fn grant(&mut self, from: LaneId, mut request: LockRequest) {
        let LockRequest { holder, ask, ref slots, .. } = request;
        if ask == Ask::Look {
            return self.post_grant(from, Grant::of_nothing(holder, Answer::Free));
        }
        self.stream.hold(slots, false, &mut self.store);
        for slot in slots {
            self.store.revoke_copies_in(*slot);
        }
        if let Holder::Coordinator(_) = holder {
            for slot in slots {
                self.store.pin(*slot);
            }
        }
        if Loan::is_needed(&mut self.store, &request.keys) {
            let loan = Loan::begin(&mut self.store, &mut request.keys, self.handler_limits);
            return self.fetches.wait(
                loan.hold.awaited(&self.store),
                Fetcher::Grant(from, Box::new((request, loan))),
            );
        }
        send_grant(self, from, request, Loan::default());
    }

    fn post_grant(&mut self, to: LaneId, grant: Grant) {
        if to == self.lane {
            self.on_grant(grant);
        } else {
            self.outbox.post(to, LaneMessage::Grant(Box::new(grant)));
        }
    }

    /// The entries of those keys that exist.
    pub(super) fn export(&mut self, keys: Vec<Wanted>) -> Vec<(Named, Exported)> {
        let entries = keys.into_iter().filter_map(|Wanted { named, check_out, need }| {
            let key = self.store.key(named.0, &named.1);
            let entry = lend(&mut self.store, &key, check_out, need);
            Some((named, entry?))
        });
        let entries = entries.collect();
        self.hand_out_changes(); // Of keys that were found to have expired.
        entries
    }

    /// Takes a lane's answer to a request for slots or entries.
    pub fn on_grant(&mut self, mut grant: Grant) {
        self.store.raise_clock(grant.clock);
        let index = match grant.holder {
            Holder::Coordinator(index) => index,
            Holder::BulkCommand(index) => return self.on_bulk_grant(index, grant.answer),
        };
        self.coordinators.under_way.get(index).cold_values += grant.cold_values;
        if self.on_turn_grant(index, &mut grant) {
            return self.go_on(index);
        }
        let coordinator = self.coordinators.under_way.get(index);
        coordinator.entries.extend(grant.entries);
        coordinator.behind |= grant.behind;
        coordinator.listens |= grant.listens;
        coordinator.touched |= grant.touched;
        coordinator.is_refused |= grant.is_refused;
        // The first segment may be lent several times, before its slots are all locked.
        if grant.cold_bytes > 0 && coordinator.next > 0 {
            coordinator.cold_bytes += grant.cold_bytes;
            coordinator.is_refused |=
                coordinator.cold_bytes / self.shared.lanes() > self.handler_limits.cold_bytes_max;
        }
        if let Next::Ask(..) = coordinator.slot_acquire.next() {
            let back = coordinator.slot_acquire.answered(grant.answer);
            if grant.answer == Answer::NotFree {
                self.give_way(index, back);
            }
        }
        self.go_on(index);
    }

    /// Frees the slots of these groups, and returns entries that came from there.
    fn give_way(&mut self, index: u32, back: Range<usize>) {
        let mut coordinator = self.coordinators.under_way.take(index);
        self.stats.slots_given_back += u64::from(!back.is_empty());
        coordinator.behind = false;
        coordinator.cold_values = 0;
        self.put_back(&mut coordinator);
        let changes = self.by_group(&mut coordinator);
        for (group, (values, effects)) in coordinator.groups[back].iter().zip(changes) {
            let release =
                Release { slots: group.slots.clone(), values, effects, ..Release::default() };
            self.post_release(group.lane, release);
        }
        coordinator.fetch_later();
        self.coordinators.under_way.put(index, coordinator);
    }

    /// Passes the permit on, if the command that has just ended had it.
    pub fn end_permit(&mut self, slot_acquire: &mut SlotAcquire) {
        if slot_acquire.end_permit()
            && let Some(next) = self.shared.permit.give_back()
        {
            self.tell_permitted(next);
        }
    }

    /// Tells a command of any lane that it has the permit.
    pub fn tell_permitted(&mut self, (lane, holder): Holding) {
        if lane == self.lane {
            // Its turn comes after the present command's, not within it: many may wait for each
            // other.
            self.coordinators.permitted = Some(holder);
        } else {
            self.outbox.post(lane, LaneMessage::Permit(holder));
        }
    }

    /// A command of this lane has the permit, and asks for its slots.
    pub fn take_permit(&mut self, holder: Holder) {
        match holder {
            Holder::Coordinator(index) => {
                self.coordinators.under_way.get(index).slot_acquire.permit();
                self.go_on(index);
            }
            Holder::BulkCommand(index) => self.permit_bulk(index),
        }
    }

    /// Frees slots that a command has taken and not used.
    pub fn give_back(&mut self, groups: Vec<(LaneId, Vec<Slot>)>) {
        self.stats.slots_given_back += u64::from(!groups.is_empty());
        for (lane, slots) in groups {
            self.post_release(lane, Release { slots, ..Release::default() });
        }
    }

    /// Takes the changes that commands have made to this lane. After the last command its slots are
    /// free.
    pub fn on_release(&mut self, release: Release) {
        let is_told = !release.effects.is_empty();
        let holds = self.fetches.loans().take_ended(&release);
        self.take_values(release.values, &release.effects);
        for slot in &release.slots {
            self.store.unpin(*slot);
            self.locks.release(*slot);
        }
        self.stream.release(&release.slots, release.ticket, &mut self.store);
        if self.caching.jobs().on_release(&release.slots, &mut self.store)
            && let Some(nodes) = &mut self.nodes
        {
            nodes.log_changes(&mut self.store);
        }
        for mut hold in holds {
            hold.release(&mut self.store);
        }
        let wake_orders = release.attempted.map(|attempted| self.end_attempt(&attempted));
        self.tracking.set_prefixes_notified(is_told);
        self.hand_out_changes_of(release.writer);
        self.tracking.set_prefixes_notified(false);
        regions::on_release(self, &release.slots);
        // Before requests that were parked: blocked commands came earlier.
        self.wake_on(wake_orders.unwrap_or_default());
        if !release.slots.is_empty() {
            self.locks.note_given_back();
            self.let_go_on();
        }
    }

    /// Runs commands and requests whose slots are free now. Those that become free through one of
    /// them have their turn after it, not within it: thousands may wait for each other.
    pub fn let_go_on(&mut self) {
        if std::mem::replace(&mut self.locks.letting_go_on, true) {
            return;
        }
        loop {
            if let Some((ticket, waiter)) = self.locks.next_freed() {
                self.park_or_run(waiter, Some(ticket));
            } else if let Some((from, request)) = self.locks.next_that_gave_way() {
                self.post_grant(from, Grant::of_nothing(request.holder, Answer::NotFree));
            } else if let Some((from, acquired)) = self.locks.next_wide() {
                self.on_acquired(from, acquired);
            } else {
                self.serve_deferred();
                if !self.locks.has_freed() {
                    break;
                }
            }
        }
        self.locks.letting_go_on = false;
    }

    /// Runs a request, or queues it if one of its slots is closed. `ticket` is set if it has waited.
    pub fn park_or_run(&mut self, mut waiter: Waiter, ticket: Option<Ticket>) {
        if let Some(slot) = self.closed_slot_of(&waiter) {
            match &mut waiter {
                Waiter::Request(_, parcel) => parcel.has_waited = true,
                Waiter::RemoteTransaction(_, it) => it.commands.has_waited = true,
                Waiter::Watch(..) | Waiter::Queue(_) | Waiter::Lock { .. } => {}
            }
            return self.locks.park(slot, waiter, ticket);
        }
        match waiter {
            Waiter::Request(from, parcel) => self.run_parcel(from, parcel),
            Waiter::RemoteTransaction(from, remote_transaction) => {
                self.on_free_remote_transaction(from, remote_transaction);
            }
            Waiter::Watch(from, request) => self.watch_free_keys(from, &request),
            Waiter::Queue(id) => run_queue(self, id, clock::ticks()),
            Waiter::Lock { from, request, next } => self.on_lock_request(from, request, next + 1),
        }
    }

    /// The first slot that a request has to wait for.
    fn closed_slot_of(&self, waiter: &Waiter) -> Option<Slot> {
        if !self.locks.any() {
            return None;
        }
        let is_closed = |slot: &Slot| self.locks.is_closed(*slot);
        match waiter {
            Waiter::Request(_, parcel) => {
                let request = &parcel.requests[0];
                let mut slices = Slices::new();
                parcel.slices(request, &mut slices);
                self.held_slot_of(request.spec, &slices)
            }
            Waiter::RemoteTransaction(_, remote_transaction) => {
                let watched =
                    remote_transaction.watch.map_or(&[][..], |watch| self.watches.keys_of(watch));
                let closed = watched.iter().map(|key| key.slot).find(is_closed);
                closed.or_else(|| self.held_slot(&remote_transaction.commands))
            }
            Waiter::Watch(_, request) => {
                request.keys.iter().map(|key| Slot::of(key)).find(is_closed)
            }
            // The one holds the slot that it has waited for, and the other checks its slots itself.
            Waiter::Lock { .. } | Waiter::Queue(_) => None,
        }
    }

    /// The first slot that is closed to requests, among those of these commands.
    pub fn held_slot(&self, commands: &Parcel) -> Option<Slot> {
        for request in &commands.requests {
            if request.only_slot().is_some_and(|slot| !self.locks.is_closed(slot)) {
                continue;
            }
            if commands.formed_keys(request) == FormedKeys::Any {
                return self.locks.first_closed();
            }
            let mut held = None;
            commands.visit_keys(request, self.live.databases, &mut |_, key| {
                held = held.or(Some(Slot::of(key)).filter(|slot| self.locks.is_closed(*slot)));
            });
            if held.is_some() {
                return held;
            }
        }
        None
    }
}

/// Answers a request whose slots are held, and whose values are readable.
pub fn send_grant(state: &mut LaneState, to: LaneId, request: LockRequest, loan: Loan) {
    let Loan { mut hold, is_refused } = loan;
    let (cold_values, cold_bytes) = (hold.values(), hold.bytes());
    let kept_for = hold.ticket().and_then(|_| Loans::slot_of(&request));
    let LockRequest { holder, keys, watch, waiter, .. } = request;
    let touched = watch.is_some_and(|watch| state.is_watch_touched(watch));
    let entries = if touched { Vec::new() } else { state.export(keys) };
    match kept_for {
        Some(slot) => state.fetches.loans().add(slot, hold),
        None => hold.release(&mut state.store),
    }
    let behind = waiter.is_some_and(|waiter| state.blocked.is_behind(waiter));
    let listens = state.store.listening();
    let (answer, clock) = (Answer::Taken, state.store.clock());
    state.post_grant(
        to,
        Grant {
            holder,
            answer,
            entries,
            touched,
            behind,
            listens,
            clock,
            cold_values,
            cold_bytes,
            is_refused,
        },
    );
}
