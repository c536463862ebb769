//! This file takes the store's events and the answers of origins, and passes each on once the slot of its key is free.

use std::time::Instant;

use bytes::Bytes;
use ringlane_base::wire::{bytes_of, read_whole};
use ringlane_base::{Database, Millis};
use ringlane_store::{Event, OwnedKey, Stamp, Store, Undelivered, WriteMode};

use crate::caching::adapter::{answers, classes, loads, refused};
use crate::caching::deliveries::{DELAY_MS, Write};
use crate::caching::state::{Caching, Task};
use crate::lane::state::LaneState;
use crate::shared::origins::{OriginAction, OriginJob};
use crate::shared::state::{Running, Shared};

/// Histories grow only while the writes to their origin take less than this part of their limit.
const HISTORY_PART: usize = 4;

/// Handles the store's next event. Returns false if there is none.
pub fn take_event(state: &mut LaneState) -> bool {
    let Some(event) = state.store.take_event() else { return false };
    match event {
        Event::Load { key, token } => loads::begin(state, key, token),
        Event::LeaseEnded(key) => state.serve_blocked(&key),
        Event::Queued(key) => note_write(state, &key),
        Event::Written { key, stamp, replaced, unlisted } => {
            note_write(state, &key);
            extend_history(state, &key, stamp, [replaced, unlisted]);
        }
        Event::Refused(key) => refused::look_up(state, &key.bytes),
        Event::Demoted => state.storage.caching.refused_writes.begin_review(),
        Event::Flushed => {
            let count = state.storage.caching.deliveries.count()
                + state.storage.caching.refused_writes.count();
            if count > 0 {
                tracing::warn!(
                    "A flush has dropped {count} writes that had not reached their origins."
                );
            }
            state.storage.caching.deliveries.clear();
            state.storage.caching.refused_writes.note_dropped(count);
            state.storage.caching.refused_writes.begin_review();
        }
    }
    true
}

pub(super) fn job(
    state: &LaneState,
    origin: usize,
    prefix_bytes: usize,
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
pub(super) fn due_time(store: &Store, key: &[u8]) -> Millis {
    let is_through = store.classes().write_mode(Database(0), key) == WriteMode::Through;
    if is_through { Millis(0) } else { store.now().steady.plus(DELAY_MS) }
}

fn note_write(state: &mut LaneState, key: &OwnedKey) {
    match state.store.undelivered(&key.as_key()) {
        Some(found) => {
            schedule(
                &mut state.storage.caching,
                &state.store,
                key,
                write_of(&state.shared, &found),
            );
        }
        // The outbox may be checked out.
        None if state.tasks.locks.holds(key.slot) => {
            state.storage.caching.tasks.push_back(Task::Queued(key.clone()));
        }
        None => {}
    }
}

fn write_of(shared: &Shared, write: &Undelivered<'_>) -> Write {
    Write {
        origin: shared.origin_position(write.origin),
        prefix_bytes: write.prefix_bytes.into(),
        value_bytes: write.value.map_or(0, <[u8]>::len),
    }
}

fn schedule(caching: &mut Caching, store: &Store, key: &OwnedKey, write: Write) {
    let due = due_time(store, &key.bytes);
    caching.deliveries.add(&key.bytes, write, due, store.now().steady);
}

/// A write that a history may keep.
struct Candidate {
    stamp: Stamp,
    write: Write,
    encoded: Bytes,
}

impl Candidate {
    fn read(state: &LaneState, encoded: Bytes) -> Option<Self> {
        let found: Undelivered<'_> = read_whole(&encoded).ok()?;
        Some(Self { stamp: found.stamp, write: write_of(&state.shared, &found), encoded })
    }
}

/// Keeps the writes that a new one has taken out of the outbox and off the list of refused writes, in that order. It keeps
/// the new one too if a client waits for it, because the outbox may pass to another primary first.
fn extend_history(
    state: &mut LaneState,
    key: &OwnedKey,
    stamp: Stamp,
    earlier: [Option<Box<[u8]>>; 2],
) {
    let [replaced, unlisted] = earlier.map(|it| Candidate::read(state, it?.into()));
    let first = replaced.as_ref().or(unlisted.as_ref());
    if let Some(first) = first
        && state.tasks.locks.holds(key.slot)
        && state.storage.caching.deliveries.history(&key.bytes).is_none()
    {
        // The outbox is checked out, so the new write has not been scheduled yet.
        schedule(&mut state.storage.caching, &state.store, key, first.write);
    }
    state
        .storage
        .caching
        .deliveries
        .edit_history(&key.bytes, |it| it.note_write(stamp, first.map(|it| it.stamp)));
    let bytes_max = classes::outbox_bytes_max(&state.config.live, &state.shared)
        / state.shared.origins.len().max(1)
        / HISTORY_PART;
    if let Some(replaced) = replaced {
        keep(&mut state.storage.caching, key, replaced, bytes_max);
    }
    if let Some(unlisted) = unlisted {
        // Its memory only moves from the list to the outbox, which refuses writes when it is full.
        keep(&mut state.storage.caching, key, unlisted, usize::MAX);
    }
    if state.storage.caching.write_waits.has(&key.bytes, stamp)
        && let Some(latest) = state.store.undelivered(&key.as_key()).filter(|it| it.stamp == stamp)
        && let Some(awaited) = Candidate::read(state, bytes_of(&latest).into())
    {
        keep(&mut state.storage.caching, key, awaited, bytes_max);
    }
}

/// Keeps a write if those to its origin then take at most `bytes_max`, and notes an acknowledged one that is left out.
fn keep(caching: &mut Caching, key: &OwnedKey, candidate: Candidate, bytes_max: usize) {
    let Candidate { stamp, write, encoded } = candidate;
    let (deliveries, waits) = (&mut caching.deliveries, &caching.write_waits);
    let fits = deliveries.bytes_for(write.origin) + encoded.len() <= bytes_max;
    deliveries.edit_history(&key.bytes, |history| {
        let left_out = if fits { history.keep(stamp, encoded) } else { Some(stamp) };
        if let Some(stamp) = left_out.filter(|it| !waits.has(&key.bytes, *it)) {
            history.note_left_out(stamp);
        }
    });
}

/// Runs the next task, or puts it back if its slot is locked.
pub fn run_task(state: &mut LaneState) {
    match state.storage.caching.tasks.pop_front() {
        None => {}
        Some(Task::Queued(key)) => note_write(state, &key),
        Some(Task::Refused(key)) => refused::look_up(state, &key.bytes),
        Some(Task::Answered(answered)) if state.tasks.locks.holds(answered.0.key.slot) => {
            state.storage.caching.on_origin_answer(answered);
        }
        Some(Task::Answered(answered)) => {
            let (job, answer) = *answered;
            state.store.begin_command();
            if job.action == OriginAction::Load {
                loads::finish(state, &job, answer);
            } else {
                answers::finish_write(state, &job, &answer);
            }
            state.notify_key_changes();
            while take_event(state) {}
        }
    }
}

pub fn tick(caching: &mut Caching, shared: &Shared) {
    if shared.running() == Running::Draining {
        caching.deliveries.hurry();
    }
}
