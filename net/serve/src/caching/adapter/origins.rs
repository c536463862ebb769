//! This file sends loads and writes to origins, and applies their answers to the store.

use std::time::Instant;

use bytes::Bytes;
use ringlane_base::{Database, Due, LaneId, Millis, Shard};
use ringlane_command::caching::{check_tags, origin_error};
use ringlane_command::{CommandError, parse};
use ringlane_resp::Version;
use ringlane_store::{
    Annotations, BLOB_BYTES_MIN, Event, Expiry, Key, LeaseEnd, NewValue, NoticeClasses, OwnedKey,
    Stamp, WriteMode,
};

use crate::caching::adapter::{repeat, serves};
use crate::caching::deliveries::{DELAY_MS, Then, Write};
use crate::caching::state::Task;
use crate::lane::state::LaneState;
use crate::message::origins::{OriginAction, OriginAnswer, OriginJob};
use crate::message::parcel::Parcel;
use crate::message::shared::Running;
use crate::rule::{Rule, holds};

/// A write whose slot is locked or paused is looked at again after this time.
const POSTPONED_MS: u64 = 20;

/// A lane logs at most one refused write in this time.
const LOG_INTERVAL_MS: u64 = 1000;

/// The longest TTL that an origin can give a value, which is ten years.
const TTL_MS_MAX: u64 = 3650 * 86_400_000;

const NOT_DELIVERED: CommandError = CommandError::Fixed(
    "UNKNOWN The origin has not confirmed the write in time. It may still take it.",
);

/// Handles the store's next event. Returns false if there is none.
pub fn take_event(state: &mut LaneState) -> bool {
    let Some(event) = state.store.take_event() else { return false };
    match event {
        Event::Load { key, token } => {
            if let Err(reason) = begin_load(state, &key, token) {
                let job = job(state, (0, 0), key, token, OriginAction::Load);
                state.caching.on_origin_answer(Box::new((job, OriginAnswer::Failed(reason))));
            }
        }
        Event::LeaseEnded(key) => {
            state.serve_blocked(&key);
            state.hand_out_changes();
        }
        Event::Queued(key) => note_write(state, key),
        Event::Flushed => {
            let count = state.caching.deliveries.count();
            if count > 0 {
                tracing::warn!(
                    "A flush has dropped {count} writes that had not reached their origins."
                );
            }
            state.caching.deliveries.clear();
        }
    }
    true
}

fn job(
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
    }
}

fn begin_load(state: &LaneState, key: &OwnedKey, token: Stamp) -> Result<(), String> {
    let found = state
        .store
        .classes()
        .find(&key.bytes)
        .and_then(|(_, class)| Some((class.origin.as_ref()?, class.prefix().len())));
    let (name, prefix_bytes) = found.ok_or("the class of the key has changed")?;
    let origin = state.shared.origin_position(name);
    let queue = state.shared.origins.get(origin).ok_or_else(|| {
        format!("the origin {name} is missing from the settings file of the key's primary")
    })?;
    let is_queued =
        queue.push(job(state, (origin, prefix_bytes), key.clone(), token, OriginAction::Load));
    is_queued
        .then_some(())
        .ok_or_else(|| format!("too many calls are waiting for the origin {name}"))
}

/// When a new write of this key is sent. A write-through comes before all others.
fn due_time(state: &LaneState, key: &[u8]) -> Millis {
    let is_through = state.store.classes().write_mode(Database(0), key) == WriteMode::Through;
    if is_through { Millis(0) } else { state.store.now().steady.plus(DELAY_MS) }
}

fn note_write(state: &mut LaneState, key: OwnedKey) {
    match state.store.undelivered(&key.as_key()) {
        Some(found) => {
            let write = Write {
                origin: state.shared.origin_position(found.origin),
                prefix_bytes: found.prefix_bytes.into(),
                value_bytes: found.value.map_or(0, <[u8]>::len),
            };
            let due = due_time(state, &key.bytes);
            state.caching.deliveries.add(&key.bytes, write, due);
        }
        // The outbox may be checked out.
        None if state.locks.holds(key.slot) => state.caching.tasks.push_back(Task::Queued(key)),
        None => {}
    }
}

/// Sends each origin one write that is due. Returns whether there was any.
pub fn send_writes(state: &mut LaneState) -> bool {
    let mut has_sent = false;
    for origin in 0..=state.shared.origins.len() {
        let calls_max = state.shared.origins.get(origin).map_or(1, |it| it.connections);
        let Some(bytes) =
            state.caching.deliveries.begin_call(origin, calls_max, state.store.now().steady)
        else {
            continue;
        };
        let key = state.store.key(Database(0), &bytes);
        let has_value = holds(Rule::ValueInOutbox) || state.store.exists(&key);
        if let Err(then) = if has_value { send_write(state, &key) } else { Err(Then::Forget) } {
            state.caching.deliveries.end_call(&bytes, then);
        }
        has_sent = true;
    }
    has_sent
}

fn send_write(state: &LaneState, key: &Key<'_>) -> Result<(), Then> {
    let now = state.store.now().steady;
    if !state.store.is_primary_of(Shard::of(key.slot)) || !(state.is_spread || state.owns(key.slot))
    {
        return Err(Then::Forget);
    }
    if !serves(state, key.slot) {
        return Err(Then::SendAt(now.plus(DELAY_MS)));
    }
    if state.locks.holds(key.slot) {
        return Err(Then::SendAt(now.plus(POSTPONED_MS)));
    }
    let write = state.store.undelivered(key).ok_or(Then::Forget)?;
    let origin = state.shared.origin_position(write.origin);
    let queue = state.shared.origins.get(origin).ok_or(Then::PauseFrom(now))?;
    let action = write
        .value
        .map_or(OriginAction::Delete, |value| OriginAction::Store(Bytes::copy_from_slice(value)));
    let is_queued = queue.push(job(
        state,
        (origin, write.prefix_bytes.into()),
        (*key).into(),
        write.stamp,
        action,
    ));
    is_queued.then_some(()).ok_or(Then::PauseFrom(now))
}

/// Runs the next task, or puts it back if its slot is locked.
pub fn run_task(state: &mut LaneState) {
    match state.caching.tasks.pop_front() {
        None => {}
        Some(Task::Queued(key)) => note_write(state, key),
        Some(Task::Answered(answered)) if state.locks.holds(answered.0.key.slot) => {
            state.caching.on_origin_answer(answered);
        }
        Some(Task::Answered(answered)) => {
            let (job, answer) = *answered;
            state.store.begin_command();
            if job.action == OriginAction::Load {
                finish_load(state, &job, answer);
            } else {
                finish_write(state, &job, &answer);
            }
            state.hand_out_changes();
            while take_event(state) {}
        }
    }
}

fn finish_load(state: &mut LaneState, job: &OriginJob, answer: OriginAnswer) {
    let key = job.key.as_key();
    let how = match answer {
        _ if !serves(state, key.slot) => LeaseEnd::GivenUp,
        OriginAnswer::Loaded { value, ttl_ms, tags } => {
            let tags: Vec<&[u8]> = tags.iter().map(Vec::as_slice).collect();
            let Err(error) = check_tags(&tags) else {
                // The waiting reads get even a value that may not be cached.
                let expiry = ttl_ms.map_or(Expiry::Never, |ms| {
                    Expiry::At(Due::after(ms.clamp(1, TTL_MS_MAX), state.store.now()))
                });
                let value = if value.len() >= BLOB_BYTES_MIN {
                    NewValue::Blob(&value)
                } else {
                    NewValue::Text(&value)
                };
                if let Ok(true) = state.store.fill(
                    &key,
                    job.stamp,
                    (value, expiry),
                    Annotations { tags: &tags, ..Annotations::default() },
                ) {
                    state.store.notify(NoticeClasses::STRING, "set", &key);
                }
                return;
            };
            LeaseEnd::Failed(error.to_string().replacen("ERR", "bad Surrogate-Key:", 1).into())
        }
        OriginAnswer::Absent | OriginAnswer::Delivered => LeaseEnd::Absent(
            state.store.classes().find(key.bytes).map_or(0, |(_, class)| class.absent_ttl_ms),
        ),
        OriginAnswer::Refused(reason) | OriginAnswer::Failed(reason) => {
            LeaseEnd::Failed(reason.into())
        }
    };
    state.store.end_lease(&key, job.stamp, how);
}

fn finish_write(state: &mut LaneState, job: &OriginJob, answer: &OriginAnswer) {
    let (key, now) = (job.key.as_key(), state.store.now().steady);
    if matches!(answer, OriginAnswer::Failed(_)) || !serves(state, key.slot) {
        // The shard may be in a handover. Its next primary delivers the write again, but its client need not wait for that.
        while matches!(answer, OriginAnswer::Delivered)
            && let Some(reply) = state.caching.write_waits.take_up_to(key.bytes, job.stamp)
        {
            release(state, reply, None);
        }
        return state.caching.deliveries.end_call(key.bytes, Then::PauseFrom(now));
    }
    let is_newest = state.store.clear_undelivered(&key, job.stamp);
    let then = if is_newest { Then::Forget } else { Then::SendAt(due_time(state, key.bytes)) };
    state.caching.deliveries.end_call(key.bytes, then);
    let mut error = None;
    if let OriginAnswer::Refused(reason) = answer {
        if is_newest {
            state.store.invalidate_key(&key);
        }
        if state.caching.refusal_logged_at.is_none_or(|at| now.since(at) >= LOG_INTERVAL_MS) {
            state.caching.refusal_logged_at = Some(now);
            tracing::warn!(key = ?parse::printable(key.bytes, 128), "An origin has refused a write, which is dropped: {reason}");
        }
        error = Some(origin_error(reason));
    }
    while let Some(reply) = state.caching.write_waits.take_up_to(key.bytes, job.stamp) {
        release(state, reply, error.as_ref());
    }
}

/// Delivers the reply to a write-through, or an error in its place.
fn release(
    state: &mut LaneState,
    (to, mut parcel): (LaneId, Box<Parcel>),
    error: Option<&CommandError>,
) {
    if let Some(error) = error
        && let Some((return_to, _)) = parcel.answers.pop()
    {
        state.stats.note_error(&error.text());
        parcel.refuse(return_to, Version::Resp2, error);
    }
    state.deliver(to, parcel);
}

pub fn tick(state: &mut LaneState) {
    if state.shared.running() == Running::Draining {
        state.caching.deliveries.hurry();
    }
    repeat(state, |state| {
        let overdue = state.caching.write_waits.take_overdue(state.store.now().steady);
        overdue.map(|reply| release(state, reply, Some(&NOT_DELIVERED))).is_some()
    });
}
