//! This module handles both sides of slot locking. It answers other lanes' requests for this lane's slots, takes their
//! answers, and resumes waiting commands when slots become free. `locks` records which slots are held, and
//! `slot_acquire` decides what a command asks for.

use ringlane_base::{LaneId, Shard, Slot};
use ringlane_command::FormedKeys;
use ringlane_hooks::rule::{self, Rule};
use ringlane_io::clock;
use ringlane_locks::{Holding, Locks, Next, Resumed, SlotAcquire, Slots, Waiter};
use ringlane_message::lane_message::LaneMessage;
use ringlane_message::parcel::{Parcel, ReturnTo};
use ringlane_message::slots::{Answer, Ask, Grant, Holder, LockRequest, Release};
use ringlane_store::{ClassUses, Store};
use smallvec::SmallVec;

use crate::execute::cold::run_queue;
use crate::execute::repeated_reads;
use crate::lane::state::LaneState;
use crate::multi::coordinator::{grants, pairs};
use crate::regions::adapter as regions;
use crate::replies::owner;

/// The slots of the keys that one command has claimed.
type ClaimedSlots = SmallVec<Slot, 16>;

/// Sends a lock request. One for this lane also waits for its sequence number, unless commands are not ordered across
/// lanes. In that case they lock only slots of their own lane.
pub fn ask(state: &mut LaneState, lane: LaneId, request: Box<LockRequest>) {
    if lane == state.lane && !state.exchange.mailer.is_ordered() {
        state.on_lock_request(lane, request);
    } else {
        state.exchange.mailer.post(lane, LaneMessage::Lock(request));
    }
}

/// Makes the commands that wait here for slots of the script with the permit give up their other slots. The script may
/// need those, which would be a deadlock.
pub fn make_way(state: &mut LaneState) {
    for (from, request) in state.tasks.locks.make_way() {
        state.post_grant(from, Grant::to(*request, Answer::GaveWay));
    }
    state.resume_lock_waiters();
}

impl LaneState {
    /// Handles a request from any lane, including this one, for slots of this lane.
    pub fn on_lock_request(&mut self, from: LaneId, request: Box<LockRequest>) {
        // With writes to an origin, commands cannot share a slot even for different keys, because they all change the
        // slot's outbox.
        let may_share = !self.store.classes().uses(ClassUses::ORIGIN_WRITES);
        let (is_late, waiter) = (request.ask == Ask::TakeLate, request.waiter);
        let woken = waiter.map_or_default(|it| self.watchers.blocked.woken_slots(it));
        let is_woken_at = |slot| woken.binary_search(&slot).is_ok();
        if let Some(request) = self.tasks.locks.acquire(from, request, may_share, is_woken_at) {
            self.grant(from, request);
        } else if is_late && rule::holds(Rule::GiveWayToPermit) {
            // The script with the permit has to wait, so all lanes must clear its way. Every command that is ahead of
            // it reaches its lanes before these messages do, so none is missed.
            for lane in self.shared.lanes_except(self.lane) {
                self.exchange.mailer.post(lane, LaneMessage::MakeWay);
            }
            make_way(self);
        } else if self.tasks.locks.has_freed() {
            self.resume_lock_waiters();
        }
    }

    /// Grants a command its slots or keys. For `Ask::Look` it locks nothing, and only reports that the slots are free.
    fn grant(&mut self, from: LaneId, request: Box<LockRequest>) {
        if request.claims {
            // Unlike locked slots below, claims need only a pin. Pinning revokes the hot copies, and the replication
            // stream learns of the slots only when the changes arrive (`on_release`).
            request.keys.slots().for_each(|slot| self.store.pin(slot));
            return grants::answer(self, from, request);
        }
        let LockRequest { holder, ask, ref slots, .. } = *request;
        if ask == Ask::Look {
            return self.post_grant(from, Grant::to(*request, Answer::Free));
        }
        self.cluster.stream.hold(slots, false, &mut self.store);
        for slot in slots {
            self.store.revoke_hot_copies_in(*slot);
        }
        if let Holder::Coordinator(_) = holder {
            for slot in slots {
                self.store.pin(*slot);
            }
        }
        grants::answer(self, from, request);
    }

    pub(super) fn post_grant(&mut self, to: LaneId, grant: Grant) {
        if to == self.lane {
            self.on_grant(grant);
        } else {
            self.exchange.mailer.post(to, LaneMessage::Grant(Box::new(grant)));
        }
    }

    /// Handles a lane's response to a request for slots or entries.
    pub fn on_grant(&mut self, mut grant: Grant) {
        self.store.raise_clock(grant.clock);
        let index = match grant.holder {
            Holder::Coordinator(index) => index,
            Holder::BulkCommand(index) => {
                return self.on_bulk_grant(index, grant.group, grant.answer);
            }
        };
        if self.tasks.on_key_fetch_grant(index, &mut grant) {
            return self.advance_coordinator(index);
        }
        let coordinator = self.tasks.coordinators.under_way.get(index);
        let group = &mut coordinator.groups[grant.group];
        (group.keys, group.is_granted) = (grant.keys, grant.answer == Answer::Taken);
        group.cold_values += grant.cold_values;
        coordinator.ready.append(&mut grant.ready);
        coordinator.note_time(grant.now);
        coordinator.listens |= grant.listens;
        coordinator.touched |= grant.touched;
        coordinator.is_refused |= grant.is_refused;
        // The cold values of the first commands do not count towards the limit, because they may be sent several times
        // before all slots are locked.
        if grant.cold_bytes > 0 && coordinator.next > 0 {
            coordinator.cold_bytes += grant.cold_bytes;
            coordinator.is_refused |= coordinator.cold_bytes / self.shared.lanes()
                > self.config.handler_limits.cold_bytes_max;
        }
        let acquire = &mut coordinator.slot_acquire;
        if let Next::Ask(..) = acquire.next() {
            coordinator.moment = Some(grant.moment);
            let (gives_way, awaits_answers) =
                (acquire.answered(grant.answer), acquire.awaits_answers());
            if gives_way {
                self.give_way(index);
            }
            if awaits_answers {
                return;
            }
        }
        self.advance_coordinator(index);
    }

    /// Releases the locks that a command has got so far, so that the script with the permit can proceed. The entries go
    /// back unchanged.
    fn give_way(&mut self, index: u32) {
        let coordinator = self.tasks.coordinators.under_way.get(index);
        let ends_claims = coordinator.claims;
        coordinator.ready.clear();
        let granted = coordinator.groups.iter_mut().filter(|group| group.is_granted);
        let releases = granted.map(|group| {
            (group.is_granted, group.cold_values) = (false, 0);
            let (slots, keys) = (group.slots.clone(), group.keys.split_off_entries());
            (group.lane, Release { slots, keys, ends_claims, ..Release::default() })
        });
        let releases: Vec<_> = releases.collect();
        self.metrics.stats.slots_given_back += u64::from(!releases.is_empty());
        for (lane, release) in releases {
            self.post_release(lane, release);
        }
    }

    /// Passes the permit on, if the command that has just ended had it.
    pub fn end_permit(&mut self, slot_acquire: &mut SlotAcquire) {
        if slot_acquire.end_permit()
            && let Some(next) = self.shared.permit.give_back()
        {
            self.grant_permit(next);
        }
    }

    /// Tells a command of any lane that it has the permit.
    pub fn grant_permit(&mut self, (lane, holder): Holding) {
        if lane == self.lane {
            // It is resumed after the current command rather than recursively, because the chain of waiting commands
            // may be long.
            self.tasks.coordinators.permitted = Some(holder);
        } else {
            self.exchange.mailer.post(lane, LaneMessage::Permit(holder));
        }
    }

    /// Resumes a command of this lane that has received the permit, so that it requests its slots.
    pub fn take_permit(&mut self, holder: Holder) {
        match holder {
            Holder::Coordinator(index) => {
                self.tasks.coordinators.under_way.get(index).slot_acquire.permit();
                self.advance_coordinator(index);
            }
            Holder::BulkCommand(index) => self.permit_bulk(index),
        }
    }

    /// Frees slots that a command has taken and not used.
    pub fn give_back(&mut self, groups: Vec<(LaneId, Vec<Slot>)>) {
        self.metrics.stats.slots_given_back += u64::from(!groups.is_empty());
        for (lane, slots) in groups {
            self.post_release(lane, Release { slots, ..Release::default() });
        }
    }

    /// Applies the changes that coordinated commands have made to this lane's keys. The final release also frees the
    /// slots, unless other commands still have claims in them.
    pub fn on_release(&mut self, mut release: Release) {
        self.notify_key_changes();
        let outer = self.tasks.locks.moments.resume(release.moment);
        let holds = self.storage.fetches.grant_holds().take_ended(&release);
        let claimed: ClaimedSlots = release.keys.slots().filter(|_| release.ends_claims).collect();
        if release.ends_claims {
            // Claimed slots are marked as held in the replication stream only now. No other change can occur until they
            // are released below, so the stream groups exactly this command's changes.
            self.cluster.stream.hold(&claimed, false, &mut self.store);
        }
        let are_prefixes_notified = apply_changes(self, &mut release);
        let unclaimed = end_claims(&mut self.tasks.locks, &mut self.store, &release);
        for slot in &release.slots {
            self.store.unpin(*slot);
            self.tasks.locks.release(*slot);
        }
        let (held, freed) = if release.ends_claims {
            (&claimed[..], &unclaimed[..])
        } else {
            (&release.slots[..], &release.slots[..])
        };
        if rule::holds(Rule::CopyAtLastRelease) {
            self.cluster.stream.release_part(held, freed, release.ticket, &mut self.store);
        } else {
            for slot in held {
                self.store.unpin(*slot);
            }
            self.cluster.stream.release(held, release.ticket, &mut self.store);
            held.iter().filter(|slot| !freed.contains(slot)).for_each(|slot| self.store.pin(*slot));
        }
        let invalidated = if rule::holds(Rule::InvalidateAtLastRelease) { freed } else { held };
        if self.storage.caching.jobs().on_release(invalidated, &mut self.store)
            && let Some(nodes) = &mut self.cluster.nodes
        {
            nodes.log_changes(&mut self.store);
        }
        for mut hold in holds {
            hold.release(&mut self.store);
        }
        if let Some(attempted) = release.attempted {
            self.end_attempt(attempted);
        }
        self.watchers.tracking.set_prefixes_notified(are_prefixes_notified);
        self.notify_key_changes_of(release.writer);
        self.watchers.tracking.set_prefixes_notified(false);
        regions::on_release(self, freed);
        // Blocked commands run before parked requests, because they arrived earlier.
        self.review_wakes();
        self.tasks.locks.moments.resume(outer);
        if !freed.is_empty() {
            self.tasks.locks.note_given_back();
            self.resume_lock_waiters();
        }
    }

    /// Runs the commands and requests whose slots are free now. Those that they unblock in turn run afterwards rather
    /// than recursively, because thousands may wait for each other.
    pub fn resume_lock_waiters(&mut self) {
        self.exchange.command_time.advance(self.store.now().steady);
        if !self.tasks.locks.begin_resuming() {
            return;
        }
        loop {
            self.settle_wakes();
            let Some(resumed) = self.tasks.locks.next_freed() else { break };
            self.resume_waiter(resumed);
        }
        self.tasks.locks.end_resuming();
    }

    #[inline]
    pub fn resume_waiter(&mut self, Resumed { waiter, has_met_permit, moment }: Resumed) {
        if has_met_permit
            && let Waiter::Request(from, parcel) = &waiter
            && let ReturnTo::Part { gather, .. } = parcel.requests[0].return_to
        {
            repeated_reads::report(self, *from, Some(gather));
        }
        let outer = self.tasks.locks.moments.resume(Some(moment));
        self.park_or_run(waiter);
        self.tasks.locks.moments.resume(outer);
    }

    /// Notes that the single request of a parcel has to wait.
    pub fn prepare_to_park(&mut self, from: LaneId, parcel: &mut Parcel) {
        self.note_late_writes(from, parcel);
        parcel.has_waited = true;
        if self.exchange.mailer.is_ordered()
            && matches!(parcel.requests[0].return_to, ReturnTo::Part { .. })
        {
            parcel.now.get_or_insert(self.store.now());
        }
    }

    /// Runs a request, or queues it if one of its slots is locked or reserved.
    pub fn park_or_run(&mut self, mut waiter: Waiter) {
        if self.tasks.locks.any()
            && !matches!(&waiter, Waiter::Request(_, parcel) if parcel.turn.is_some())
            && let slots = slots_of(self, &waiter)
            && slots.iter().any(|slot| self.tasks.locks.is_closed(*slot))
        {
            match waiter {
                Waiter::Request(from, mut parcel) => {
                    self.prepare_to_park(from, &mut parcel);
                    let Some(parcel) = owner::join(self, from, parcel) else { return };
                    waiter = Waiter::Request(from, parcel);
                }
                Waiter::RemoteTransaction(_, ref mut it) => it.commands.has_waited = true,
                Waiter::Watch(..) | Waiter::Queue(_) | Waiter::Lock(..) | Waiter::Blocked(_) => {}
            }
            self.tasks.locks.park(slots, waiter);
            if self.tasks.locks.has_freed() {
                self.resume_lock_waiters();
            }
            return;
        }
        match waiter {
            Waiter::Request(from, parcel) => self.run_parcel(from, parcel),
            Waiter::RemoteTransaction(from, remote_transaction) => {
                self.on_free_remote_transaction(from, remote_transaction);
            }
            Waiter::Watch(from, request) => self.watch_free_keys(from, &request),
            Waiter::Queue(id) => run_queue(self, id, clock::ticks()),
            Waiter::Blocked(number) => self.retry_called(number, true),
            Waiter::Lock(from, request) => self.grant(from, request),
        }
    }
}

/// Returns the slots that a request needs, in ascending order.
fn slots_of(state: &LaneState, waiter: &Waiter) -> Slots {
    let mut slots = Slots::new();
    match waiter {
        Waiter::Request(_, parcel) => add_slots(state, parcel, &mut slots),
        Waiter::RemoteTransaction(_, transaction) => {
            slots.extend_from_slice_copy(state.watchers.watches.slots_of(transaction.watch));
            add_slots(state, &transaction.commands, &mut slots);
        }
        Waiter::Watch(_, request) => slots.extend(request.keys.iter().map(|key| Slot::of(key))),
        // A lock request already lists its slots. A queue of requests that waited for cold values checks each request's
        // slots before running it, and so does a blocked command.
        Waiter::Lock(..) | Waiter::Queue(_) | Waiter::Blocked(_) => {}
    }
    slots.sort_unstable();
    slots.dedup();
    slots
}

fn add_slots(state: &LaneState, commands: &Parcel, slots: &mut Slots) {
    for request in &commands.requests {
        if commands.formed_keys(request) == FormedKeys::Any {
            *slots = Shard::all().flat_map(Shard::slots).collect();
            return;
        }
        match request.only_slot() {
            Some(slot) => slots.push(slot),
            None => commands.visit_keys(request, state.config.live.databases, &mut |_, key| {
                slots.push(Slot::of(key));
            }),
        }
    }
}

/// Stores the values and pairs of a release, and records its effects. Returns whether the coordinator has already
/// reported all these changes to the clients that track prefixes.
fn apply_changes(state: &mut LaneState, release: &mut Release) -> bool {
    if release.keys.is_empty() && release.effects.is_empty() {
        return false;
    }
    let gone = state.gone();
    for (key, listed) in release.keys.iter_mut().filter(|(_, it)| it.check_out) {
        if let Some(outcome) = listed.take_outcome() {
            state.store.give_back(&key, outcome);
        }
    }
    state.store.record_effects(&release.effects);
    // The pairs are dropped if the node has become a replica meanwhile, because a replica changes only by its primary's
    // effects.
    if let Some(access_options) = release.writes_pairs.filter(|_| !state.store.is_passive()) {
        state.tasks.coordinators.overwritten.prefetch(release.keys.len(), &state.store);
        pairs::write(&mut state.store, &release.keys, access_options);
    }
    // If keys were evicted to make room, the coordinator cannot have reported them.
    (release.writes_pairs.is_some() || !release.effects.is_empty()) && state.gone() == gone
}

/// Ends the claims of a release, if it has any. Returns the slots that have become free.
fn end_claims(locks: &mut Locks, store: &mut Store, release: &Release) -> ClaimedSlots {
    let mut freed = ClaimedSlots::new();
    for (slot, keys) in release.keys.by_slot().filter(|_| release.ends_claims) {
        let is_free = locks.end_claims(slot, keys);
        if is_free {
            freed.push(slot);
        }
        if is_free || !rule::holds(Rule::PinUntilLastRelease) {
            store.unpin(slot);
        }
    }
    freed
}
