//! This module decides which blocked command runs next (`docs/decisions/blocking.md`). A changed key is *awake* until it
//! satisfies none of its commands. Whenever its slot is free, it picks the oldest that it does satisfy. That command runs
//! at once if it can. Otherwise it is *called*: it queues for its slots like any other command (`retry`), and the key
//! looks again after its attempt.

use ringlane_command::blocking::Met;
use ringlane_hooks::threshold::Threshold;
use ringlane_message::moment::Moment;
use ringlane_message::waits::Number;
use ringlane_store::OwnedKey;

use crate::lane::state::LaneState;
use crate::wait::key_queues::Position;
use crate::wait::wakes::Wake;

/// A key serves this many commands at a time. Its slot is then set aside until it continues in another turn.
pub const WOKEN_PER_SLICE: Threshold = Threshold::new(64, 3);
/// This many checks of conditions count as much as serving one command.
const CHECKS_PER_COMMAND: usize = 8;

/// Why a key has stopped serving commands.
enum Stop {
    Asleep,
    SlotIsBusy,
    Awaits(Number),
}

impl LaneState {
    /// Wakes a key that may satisfy its commands although it has not been written.
    pub fn serve_blocked(&mut self, key: &OwnedKey) {
        let moment = self.tasks.locks.moments.issue(None);
        self.notify_after(|state| on_change(state, key, moment));
    }

    /// Lets the awake keys look again whose slots have become free, or whose commands have tried.
    #[inline]
    pub fn review_wakes(&mut self) {
        while !self.watchers.blocked.wakes.due.is_empty() || self.tasks.locks.has_reopened() {
            review_next(self);
        }
    }

    /// Like `review_wakes`, for a caller that resumes the waiters of slots next.
    #[inline]
    pub fn settle_wakes(&mut self) {
        self.review_wakes();
        while let Some(slot) = self.watchers.blocked.wakes.unreserved.pop() {
            self.tasks.locks.unreserve(slot);
        }
    }

    /// Retries some called commands, and continues with one paused key.
    #[cold]
    pub fn work_on_wakes(&mut self) {
        self.resume_lock_waiters();
        for _ in 0..self.watchers.blocked.wakes.calls.len().min(WOKEN_PER_SLICE.get()) {
            if let Some(number) = self.watchers.blocked.wakes.calls.pop_front() {
                self.on_call(number);
            }
        }
        if let Some(slot) = self.watchers.blocked.wakes.paused.pop_front() {
            self.tasks.locks.set_occupied(slot, false);
            self.resume_lock_waiters();
        }
    }
}

/// Wakes a key that has changed at this moment. The watchers of keys must be being notified.
pub(super) fn on_change(state: &mut LaneState, key: &OwnedKey, moment: Moment) {
    let blocked = &mut state.watchers.blocked;
    let wake = if let Some(wake) = blocked.wakes.keys.remove(key) {
        Wake { rewritten: Some(moment), ..wake }
    } else {
        let written = (!state.tasks.locks.holds_whole(key.slot)).then_some(moment);
        Wake { newest: blocked.newest(), written, ..Wake::default() }
    };
    advance(state, key, wake);
}

#[cold]
fn review_next(state: &mut LaneState) {
    let wakes = &mut state.watchers.blocked.wakes;
    while let Some(slot) = state.tasks.locks.next_reopened() {
        for key in wakes.deferred.remove(&slot).unwrap_or_default() {
            if let Some(wake) = wakes.keys.get_mut(&key) {
                wake.is_deferred = false;
                wakes.due.push_back(key);
            }
        }
    }
    if let Some(key) = wakes.due.pop_front()
        && let Some(wake) = wakes.keys.remove(&key)
    {
        state.notify_after(|state| advance(state, &key, wake));
    }
}

/// Serves the commands of a key that has been taken out of `Wakes::keys`, and puts it back if it stays awake.
fn advance(state: &mut LaneState, key: &OwnedKey, mut wake: Wake) {
    let stop = serve(state, key, &mut wake);
    let (blocked, locks) = (&mut state.watchers.blocked, &mut state.tasks.locks);
    match stop {
        Stop::Asleep => {
            return blocked.wakes.unreserved.extend(wake.has_reservation.then_some(key.slot));
        }
        Stop::SlotIsBusy => {
            if !std::mem::replace(&mut wake.is_deferred, true) {
                blocked.wakes.deferred.entry(key.slot).or_default().push(key.clone());
                locks.report_when_free(key.slot);
            }
        }
        Stop::Awaits(number) => {
            // The reservation is renewed, because another command may have ended it.
            blocked.wakes.unreserved.extend(wake.has_reservation.then_some(key.slot));
            wake.has_reservation = blocked.waiters[&number].may_pass_requests();
            if wake.has_reservation {
                locks.reserve(key.slot);
            }
        }
    }
    *blocked.wakes.keys.get_or_default(key) = wake;
    if let Stop::Awaits(number) = stop {
        state.call_blocked(number);
    }
}

fn serve(state: &mut LaneState, key: &OwnedKey, wake: &mut Wake) -> Stop {
    let mut checks = 0;
    while state.tasks.locks.is_free(key.slot) {
        wake.written.get_or_insert_with(|| state.tasks.locks.moments.issue(None));
        let blocked = &mut state.watchers.blocked;
        let Some(first) = blocked.queues.first_from(key, &wake.next).cloned() else {
            let Some(written) = wake.rewritten.take() else { return Stop::Asleep };
            (wake.next, wake.newest) = (Position::default(), blocked.newest());
            wake.written = Some(written);
            continue;
        };
        if checks >= WOKEN_PER_SLICE.get() * CHECKS_PER_COMMAND {
            state.tasks.locks.set_occupied(key.slot, true);
            blocked.wakes.paused.push_back(key.slot);
            break;
        }
        checks += 1;
        match first.condition.check(&mut state.store, &key.as_key()) {
            Met::Never => wake.next = Position::behind_unmet(first.condition),
            Met::At(time) => {
                blocked.queues.set_alarm(key, time);
                wake.next = Position::behind(first.condition);
            }
            Met::Now if first.number > wake.newest => wake.next = Position::behind(first.condition),
            Met::Now => {
                let taker = blocked.queues.oldest_taker(&mut state.store, key, &first.condition);
                let number = taker.unwrap_or(first.number);
                wake.next = first;
                if !state.may_retry_at_once(number, Some(key.slot)) {
                    return Stop::Awaits(number);
                }
                checks += CHECKS_PER_COMMAND - 1;
                if !state.try_again(number, None) {
                    wake.next.number += 1;
                }
            }
        }
    }
    Stop::SlotIsBusy
}
