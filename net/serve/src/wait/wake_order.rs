//! This module decides which blocked command runs next when a key has changed. They are retried one after another, the
//! oldest first, and this pass is the key's *wake order*. It pauses at a command that another lane runs, until that
//! command has been retried. The key's slot is reserved meanwhile, so that no later request takes the element, unless
//! that would break the order of commands (`docs/decisions/order.md`). The commands themselves are in `blocked`.

use ringlane_base::Slot;
use ringlane_hooks::threshold::Threshold;
use ringlane_locks::Locks;
use ringlane_message::waits::{Attempted, Number};
use ringlane_store::OwnedKey;

use crate::lane::state::{LaneState, LaneWatchers};
use crate::wait::key_watchers::KeyChanged;
use crate::wait::queues::WakeOrder;

/// The maximum number of times that a wake order restarts because its key has changed again. After that it first runs
/// to the end of the queue, so that a constantly changing key cannot keep it at the oldest command, which may be
/// waiting for something else.
const RESTARTS_MAX: Threshold = Threshold::new(8, 2);

impl LaneState {
    /// Wakes the commands that are blocked on a changed key.
    pub fn notify_blocked(&mut self, change: &KeyChanged) {
        match change {
            KeyChanged::Key { key, .. } => self.serve_blocked(key),
            // The affected keys have already been reported individually.
            KeyChanged::Sweep | KeyChanged::Many => {}
        }
    }

    /// Starts or restarts retrying the commands that are blocked on a changed key, oldest first.
    pub fn serve_blocked(&mut self, key: &OwnedKey) {
        let Some(walk) = self.watchers.blocked.wake_orders.get_mut(key) else {
            return self.walk(key, WakeOrder::default());
        };
        let oldest = self.watchers.blocked.queues.get(key).and_then(|queue| queue.all.first());
        if oldest.is_none_or(|oldest| *oldest >= walk.current) {
            return; // The oldest command has yet to be retried, so it will see this change too.
        }
        if walk.restarts == RESTARTS_MAX.get() {
            walk.changed = true;
            return;
        }
        let restarts = walk.restarts + 1;
        self.watchers.blocked.wake_orders.remove(key);
        self.resume_wake_order(key, WakeOrder { restarts, ..WakeOrder::default() });
        self.resume_lock_waiters();
    }

    /// Resumes a paused wake order that the caller has removed from `wake_orders`.
    fn resume_wake_order(&mut self, key: &OwnedKey, walk: WakeOrder) {
        self.walk(key, walk);
        self.tasks.locks.unreserve(key.slot);
    }

    /// Retries the key's remaining commands in order until no data is left. If the key does not exist, only the
    /// commands that require it are run, so that they fail.
    fn walk(&mut self, key: &OwnedKey, mut walk: WakeOrder) {
        loop {
            let is_there = if self.tasks.locks.lets_expire(key.slot) {
                self.store.peek_shape(&key.as_key()).is_some()
            } else {
                self.store.exists(&key.as_key())
            };
            let Some(queue) = self.watchers.blocked.queues.get(key) else { return };
            let waiting = if is_there { &queue.all } else { &queue.needing };
            let Some(number) = waiting.range(walk.current + 1..).next().copied() else {
                if walk.changed {
                    walk = WakeOrder::default();
                    continue;
                }
                return;
            };
            walk.current = number;
            if self.is_held(number) || would_pass_others(self, number, key.slot) {
                // The command is retried when its slots are free, and no other command may overtake it.
                pause_wake_order(&mut self.tasks.locks, &mut self.watchers, key, walk);
                return self.watchers.blocked.deferred.push(key.clone());
            }
            if let Some(lane) = self.watchers.blocked.waiters[&number].coordinator_lane() {
                pause_wake_order(&mut self.tasks.locks, &mut self.watchers, key, walk);
                return self.notify_coordinator(lane, number);
            }
            self.try_again(number);
        }
    }

    /// Continues waking the commands blocked on these keys, after a command over several lanes has been retried. Keys
    /// for which waking has restarted meanwhile are skipped.
    pub fn resume_wake_orders(&mut self, wake_orders: Vec<(OwnedKey, WakeOrder)>) {
        for (key, walk) in wake_orders {
            if self.watchers.blocked.wake_orders.contains_key(&key) {
                self.tasks.locks.unreserve(key.slot);
            } else {
                self.resume_wake_order(&key, walk);
            }
        }
    }

    /// Ends an attempt of a blocking command over several lanes, which is releasing its slots. If the command is still
    /// blocked, it is queued again. Returns the keys for which waking was paused at it.
    pub fn end_attempt(&mut self, attempted: &Attempted) -> Vec<(OwnedKey, WakeOrder)> {
        let (number, looked) = match attempted {
            Attempted::Ended(number) => {
                self.dequeue(*number);
                (*number, true)
            }
            Attempted::FoundNothing(waits) => (self.watch_for(waits), true),
            Attempted::SteppedBack(waits) => (self.watch_for(waits), false),
        };
        let mut wake_orders = self.watchers.blocked.take_wake_orders(number);
        if !looked {
            // The command has not read its keys, so it must be woken again.
            for (_, walk) in &mut wake_orders {
                walk.current = number - 1;
            }
        }
        wake_orders
    }

    /// Continues waking blocked commands wherever that was paused for this lane's locked slots. It is called after
    /// slots have been released.
    pub fn serve_deferred(&mut self) {
        for key in std::mem::take(&mut self.watchers.blocked.deferred) {
            let Some(walk) = self.watchers.blocked.wake_orders.get(&key).copied() else { continue };
            let waiter = self.watchers.blocked.waiters.get(&walk.current);
            if waiter.is_none_or(|waiter| waiter.coordinator_lane().is_none()) {
                self.watchers.blocked.wake_orders.remove(&key);
                self.resume_wake_order(&key, WakeOrder { current: walk.current - 1, ..walk });
            }
        }
    }
}

/// Pauses a wake order. The key's slot is reserved if the current command may overtake other requests.
fn pause_wake_order(
    locks: &mut Locks,
    watchers: &mut LaneWatchers,
    key: &OwnedKey,
    walk: WakeOrder,
) {
    if watchers.blocked.wake_orders.insert(key.clone(), walk).is_none() {
        locks.reserve(key.slot);
    }
    if !watchers.blocked.waiters[&walk.current].may_pass_requests() {
        locks.end_reservation(key.slot);
    }
}

/// Whether retrying a blocked command with keys in several slots of this lane now would overtake earlier commands, or
/// run between the parts of one.
fn would_pass_others(state: &LaneState, number: Number, changed: Slot) -> bool {
    let (waiter, locks) = (&state.watchers.blocked.waiters[&number], &state.tasks.locks);
    let mut slots = waiter.keys.iter().map(|key| key.slot);
    if waiter.coordinator_lane().is_some() {
        false
    } else if waiter.may_pass_requests() {
        slots.any(|slot| slot != changed && locks.is_awaited(slot) && !locks.is_reserved(slot))
    } else {
        state.exchange.is_half_run || slots.any(|slot| locks.is_awaited(slot))
    }
}
