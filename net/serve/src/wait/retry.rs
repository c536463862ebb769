//! This module gets a blocked command its slots, after a key or a timer has woken it. A command that cannot run at once
//! joins the queues of its slots, so that nothing that arrives later can keep it waiting.

use ringlane_base::Slot;
use ringlane_command::blocking::Met;
use ringlane_hooks::rule::{self, Rule};
use ringlane_locks::Slots;
use ringlane_message::lane_message::LaneMessage;
use ringlane_message::waits::{Number, ReadyKey};

use crate::lane::state::LaneState;
use crate::wait::choice::{Choice, choose};
use crate::wait::queues::Runner;

impl LaneState {
    /// Whether a blocked command can run now without overtaking another command, or running between the parts of one.
    /// `woken` is the slot of the key that is serving it.
    pub(super) fn may_retry_at_once(&mut self, number: Number, woken: Option<Slot>) -> bool {
        let (blocked, locks) = (&self.watchers.blocked, &self.tasks.locks);
        let waiter = &blocked.waiters[&number];
        let may_pass = waiter.may_pass_requests();
        let is_open = |slot| {
            locks.is_free(slot) && (!locks.is_awaited(slot) || (may_pass && woken == Some(slot)))
        };
        matches!(waiter.runner, Runner::Here(..))
            && !waiter.is_called
            && (may_pass || !self.exchange.is_half_run)
            && waiter.keys.iter().all(|key| is_open(key.slot))
            && !waiter.sources().iter().any(|key| blocked.wakes.has(key))
            && !awaits_values(self, number)
    }

    /// Has the lane that runs a blocked command retry it, unless that has been asked already.
    pub(super) fn call_blocked(&mut self, number: Number) {
        let Some(waiter) = self.watchers.blocked.waiters.get_mut(&number) else { return };
        if std::mem::replace(&mut waiter.is_called, true) {
            return;
        }
        let mailer = &mut self.exchange.mailer;
        match waiter.runner {
            Runner::Coordinated { lane, .. } if lane == self.lane => self.retry_coordinated(number),
            Runner::Coordinated { lane, .. } => mailer.post(lane, LaneMessage::Ready(number)),
            // Like a lock request, it joins the queues of several slots under a sequence number.
            Runner::Here(..) if mailer.is_ordered() && !waiter.has_one_slot() => {
                mailer.post(self.lane, LaneMessage::Ready(number));
            }
            Runner::Here(..) => self.watchers.blocked.wakes.calls.push_back(number),
        }
    }

    /// Retries a called command that this lane runs or coordinates.
    pub fn on_call(&mut self, number: Number) {
        self.retry_coordinated(number);
        self.retry_called(number, false);
        self.resume_lock_waiters();
    }

    /// Retries a called command whose keys are all here, or queues it for its slots. With `has_queued`, it has just
    /// left those queues. The caller resumes the waiters of slots afterwards.
    pub fn retry_called(&mut self, number: Number, has_queued: bool) {
        self.notify_key_changes();
        let (blocked, locks) = (&self.watchers.blocked, &mut self.tasks.locks);
        let Some(waiter) = blocked.waiters.get(&number) else { return };
        if !waiter.is_called || !matches!(waiter.runner, Runner::Here(..)) {
            return;
        }
        let mut slots: Slots = waiter.keys.iter().map(|key| key.slot).collect();
        slots.sort_unstable();
        slots.dedup();
        let woken = blocked.woken_slots(number);
        let is_woken_at = |slot| woken.binary_search(&slot).is_ok();
        let is_next = |slot| {
            has_queued || !locks.is_awaited(slot) || (is_woken_at(slot) && locks.is_reserved(slot))
        };
        if slots.iter().all(|slot| locks.is_free(*slot) && is_next(*slot)) {
            run_called(self, number);
        } else if rule::holds(Rule::WokenCommandQueues) {
            locks.park_blocked(slots, number, is_woken_at);
        } else {
            self.watchers.blocked.wakes.calls.push_back(number);
        }
    }

    /// Returns the keys of this lane that satisfy a blocked command. Their slots must be free, or held by that command.
    pub fn ready_keys(&mut self, number: Number) -> Vec<ReadyKey> {
        let (blocked, store) = (&self.watchers.blocked, &mut self.store);
        let Some(waiter) = blocked.waiters.get(&number) else { return Vec::new() };
        let (present, mut ready) = (self.tasks.locks.moments.issue(None), Vec::new());
        for (key, (position, condition)) in waiter.keys.iter().zip(&waiter.conditions) {
            if condition.check(store, &key.as_key()) == Met::Now {
                let taker = blocked.queues.oldest_taker(store, key, condition);
                ready.push(ReadyKey {
                    position: *position,
                    written: blocked.wakes.written(key).unwrap_or(present),
                    has_older_taker: taker.is_some_and(|taker| taker < number),
                });
            }
        }
        ready
    }
}

fn run_called(state: &mut LaneState, number: Number) {
    if awaits_values(state, number) {
        return;
    }
    let ready = state.ready_keys(number);
    let waiter = &state.watchers.blocked.waiters[&number];
    let Runner::Here(_, command) = &waiter.runner else { return };
    match choose(command, ready) {
        Choice::Run(narrowed) => drop(state.try_again(number, narrowed)),
        Choice::Wait if waiter.is_expired => drop(state.try_again(number, None)),
        Choice::Wait => state.watchers.blocked.end_call(number),
    }
    state.notify_key_changes(); // Some keys may have been found to have expired.
}

/// Whether values have to be fetched before a command can try. It is retried when they have arrived.
fn awaits_values(state: &mut LaneState, number: Number) -> bool {
    state.store.has_values_to_fetch() && {
        let keys = &state.watchers.blocked.waiters[&number].keys;
        let limits = state.config.handler_limits;
        state.storage.fetches.delays_blocked(number, keys, &mut state.store, limits)
    }
}
