//! This file takes the store's events and the answers of origins, and passes each on once the slot of its key is free.

use std::time::Instant;

use bytes::Bytes;
use ringlane_base::wire::{bytes_of, read_whole};
use ringlane_base::{Database, Millis};
use ringlane_store::{Event, OwnedKey, Stamp, Undelivered, WriteMode};

use crate::caching::adapter::{answers, classes, loads, refused};
use crate::caching::deliveries::{DELAY_MS, Write};
use crate::caching::state::Task;
use crate::lane::state::LaneState;
use crate::message::origins::{OriginAction, OriginJob};
use crate::message::shared::Running;

/// Histories grow only while the writes to their origin take less than this part of their limit.
const HISTORY_PART: usize = 4;

/// Handles the store's next event. Returns false if there is none.
pub fn take_event(state: &mut LaneState) -> bool {
    let Some(event) = state.store.take_event() else { return false };
    match event {
        Event::Load { key, token } => loads::begin(state, key, token),
        Event::LeaseEnded(key) => {
            state.serve_blocked(&key);
            state.hand_out_changes();
        }
        Event::Queued(key) => note_write(state, &key),
        Event::Written { key, stamp, replaced } => {
            note_write(state, &key);
            extend_history(state, &key, stamp, replaced.map(Bytes::from));
        }
        Event::Refused(key) => refused::look_up(state, &key.bytes),
        Event::Demoted => state.caching.refused_writes.begin_review(),
        Event::Flushed => {
            let count = state.caching.deliveries.count() + state.caching.refused_writes.count();
            if count > 0 {
                tracing::warn!(
                    "A flush has dropped {count} writes that had not reached their origins."
                );
            }
            state.caching.deliveries.clear();
            state.caching.refused_writes.note_dropped(count);
            state.caching.refused_writes.begin_review();
        }
    }
    true
}

pub(super) fn job(
    state: &LaneState,
    (origin, prefix_bytes): (usize, usize),
    key: OwnedKey,
    stamp: Stamp,
    action: OriginAction,
) -> OriginJob {
    OriginJob {
        action,
        stamp,
        queued_at: Instant::now(),
        lane: state.lane,
        origin,
        key,
        prefix_bytes,
        charge: None,
    }
}

/// When a new write of this key is sent. A write-through comes before all others.
pub(super) fn due_time(state: &LaneState, key: &[u8]) -> Millis {
    let is_through = state.store.classes().write_mode(Database(0), key) == WriteMode::Through;
    if is_through { Millis(0) } else { state.store.now().steady.plus(DELAY_MS) }
}

fn note_write(state: &mut LaneState, key: &OwnedKey) {
    match state.store.undelivered(&key.as_key()) {
        Some(found) => {
            let write = Write {
                origin: state.shared.origin_position(found.origin),
                prefix_bytes: found.prefix_bytes.into(),
                value_bytes: found.value.map_or(0, <[u8]>::len),
            };
            let due = due_time(state, &key.bytes);
            state.caching.deliveries.add(&key.bytes, write, due, state.store.now().steady);
        }
        // The outbox may be checked out.
        None if state.locks.holds(key.slot) => {
            state.caching.tasks.push_back(Task::Queued(key.clone()));
        }
        None => {}
    }
}

/// Keeps the write that a new one has replaced. It keeps the new one too if a client waits for it, because the outbox may
/// pass to another primary first.
fn extend_history(state: &mut LaneState, key: &OwnedKey, stamp: Stamp, replaced: Option<Bytes>) {
    let stamp_of = |write: &Bytes| read_whole(write).ok().map(|it: Undelivered<'_>| it.stamp);
    let replaced = replaced.and_then(|write| Some((stamp_of(&write)?, write)));
    let is_awaited = state.caching.write_waits.has(&key.bytes, stamp);
    let bytes_max = classes::outbox_bytes_max(state) / state.shared.origins.len().max(1);
    let deliveries = &mut state.caching.deliveries;
    deliveries
        .edit_history(&key.bytes, |it| it.note_write(stamp, replaced.as_ref().map(|it| it.0)));
    if replaced.is_none() && !is_awaited {
        return;
    }
    let Some(latest) = state.store.undelivered(&key.as_key()) else { return };
    let awaited = (is_awaited && latest.stamp == stamp).then(|| (stamp, bytes_of(&latest).into()));
    let origin = state.shared.origin_position(latest.origin);
    for (stamp, write) in replaced.into_iter().chain(awaited) {
        if deliveries.bytes_for(origin) + write.len() <= bytes_max / HISTORY_PART {
            deliveries.edit_history(&key.bytes, |it| it.keep(stamp, write));
        }
    }
}

/// Runs the next task, or puts it back if its slot is locked.
pub fn run_task(state: &mut LaneState) {
    match state.caching.tasks.pop_front() {
        None => {}
        Some(Task::Queued(key)) => note_write(state, &key),
        Some(Task::Refused(key)) => refused::look_up(state, &key.bytes),
        Some(Task::Answered(answered)) if state.locks.holds(answered.0.key.slot) => {
            state.caching.on_origin_answer(answered);
        }
        Some(Task::Answered(answered)) => {
            let (job, answer) = *answered;
            state.store.begin_command();
            if job.action == OriginAction::Load {
                loads::finish(state, &job, answer);
            } else {
                answers::finish_write(state, &job, &answer);
            }
            state.hand_out_changes();
            while take_event(state) {}
        }
    }
}

pub fn tick(state: &mut LaneState) {
    if state.shared.running() == Running::Draining {
        state.caching.deliveries.hurry();
    }
}
