//! This module connects the parts of `caching` to the lane.

mod answers;
mod broadcast;
mod calls;
mod classes;
mod jobs;
mod loads;
mod origins;
mod refused;

use std::sync::atomic::Ordering;

use ringlane_base::{LaneId, Shard, Slot};
use ringlane_io::clock;
use ringlane_message::notes::Note;
use ringlane_store::OwnedKey;

use crate::lane::state::LaneState;

/// The time of each of the three kinds of work in a turn.
pub const CACHING_SLICE_US: u64 = 75;

#[inline]
pub fn is_due(state: &LaneState) -> bool {
    state.storage.caching.is_due() || state.store.caching().has_events() || is_round_due(state)
}

#[inline]
fn is_round_due(state: &LaneState) -> bool {
    state.store.is_round_due() && Slot::new(0).is_some_and(|slot| serves(state, slot))
}

#[inline]
pub fn turn(state: &mut LaneState) {
    if !state.storage.caching.is_idle() || state.store.caching().has_events() || is_round_due(state)
    {
        work(state);
    }
}

#[inline(never)]
fn work(state: &mut LaneState) {
    state.storage.caching.is_due = false;
    if is_round_due(state) {
        broadcast::send_round(state);
    }
    // The jobs must know of all refused writes.
    while origins::take_event(state) {}
    let mut left = state.storage.caching.jobs.begin_round();
    repeat(state, |state| {
        left.checked_sub(1).is_some_and(|rest| {
            left = rest + usize::from(jobs::step(state));
            true
        })
    });
    // Events come from the commands of this turn, or from a bounded slice of upkeep.
    while origins::take_event(state) {}
    let mut left = state.storage.caching.tasks.len();
    repeat(state, |state| {
        left.checked_sub(1).is_some_and(|rest| {
            left = rest;
            origins::run_task(state);
            true
        })
    });
    repeat(state, |state| {
        let has_freed = state.storage.caching.deliveries.free_one();
        let has_tidied = refused::tidy(state);
        calls::begin(state) || has_freed || has_tidied
    });
    calls::release(state);
    state.shared.lines[state.lane.index()]
        .undelivered
        .store(state.storage.caching.deliveries.count(), Ordering::Relaxed);
    classes::apply_limits(state);
}

/// Calls `step` until it returns false. If the time is up first, the next turn goes on.
fn repeat(state: &mut LaneState, mut step: impl FnMut(&mut LaneState) -> bool) {
    let begun = clock::ticks();
    while step(state) {
        if clock::ticks().wrapping_sub(begun) > CACHING_SLICE_US * state.config.ticks_per_us {
            state.storage.caching.is_due = true;
            return;
        }
    }
}

pub fn tick(state: &mut LaneState) {
    if state.storage.caching.hot_copies.tick(state.store.now().steady) {
        state.store.forget_ended_hot_copies();
    }
    let leads = Slot::new(0).is_some_and(|slot| is_primary(state, slot));
    state.shared.lines[state.lane.index()].leads_first_shard.store(leads, Ordering::Relaxed);
    state.store.sweep_if_urgent();
    state.store.review_broadcast();
    if let Some(nodes) = &state.cluster.nodes
        && std::mem::replace(&mut state.storage.caching.table_version, nodes.version())
            != nodes.version()
    {
        // A lane may have got its first shard.
        state.store.hurry_broadcast();
    }
    classes::compare_shares(state);
    classes::record_region(state);
    origins::tick(&mut state.storage.caching, &state.shared);
    answers::give_up_overdue(state);
}

/// Whether the lane is the primary of a slot, even if it is handing it over or has no lease.
fn is_primary(state: &LaneState, slot: Slot) -> bool {
    state.store.is_primary_of(Shard::of(slot)) && (state.cluster.is_spread || state.owns(slot))
}

/// Whether the lane may read and write the keys of a slot as their primary.
fn serves(state: &LaneState, slot: Slot) -> bool {
    state.owns(slot) && state.cluster.role_check.admits_all()
}

/// Answers another lane that asks for a copy of a hot key.
pub fn lend(state: &mut LaneState, to: LaneId, key: &OwnedKey) {
    if serves(state, key.slot) && !state.tasks.locks.is_closed(key.slot) {
        if let Some(copy) = state.store.lend(&key.as_key()) {
            state.exchange.mailer.post_note(to, Note::Lent(copy));
        }
        state.notify_key_changes(); // The key may have been found to have expired.
    }
}
