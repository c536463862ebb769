//! This file applies an origin's answer to a write, and answers the clients that wait for it.

use ringlane_base::LaneId;
use ringlane_command::CommandError;
use ringlane_command::caching::origin_error;
use ringlane_message::parcel::Parcel;
use ringlane_resp::Version;
use ringlane_store::{Stamp, Store};

use crate::caching::adapter::origins::due_time;
use crate::caching::adapter::{refused, repeat, serves};
use crate::caching::deliveries::Then;
use crate::caching::history::History;
use crate::caching::state::Caching;
use crate::lane::state::LaneState;
use crate::shared::origins::{OriginAnswer, OriginJob};

const NOT_DELIVERED: CommandError = CommandError::Fixed(
    "UNKNOWN The origin has not confirmed the write in time. It may still take it.",
);

pub fn finish_write(state: &mut LaneState, job: &OriginJob, answer: &OriginAnswer) {
    let pause = Then::PauseFrom(state.store.now().steady);
    let then = match answer {
        OriginAnswer::Failed(_) => pause,
        // The next primary tries again, and may succeed.
        OriginAnswer::RefusedForNow(_) if !serves(state, job.key.slot) => pause,
        OriginAnswer::RefusedForNow(reason) => on_refusal(state, job, reason, true),
        OriginAnswer::Refused(reason) => on_refusal(state, job, reason, false),
        OriginAnswer::Delivered | OriginAnswer::Absent | OriginAnswer::Loaded { .. } => {
            on_delivery(state, job)
        }
    };
    state.storage.caching.deliveries.end_call(&job.key.bytes, then);
}

fn on_delivery(state: &mut LaneState, job: &OriginJob) -> Then {
    let key = job.key.as_key();
    state
        .storage
        .caching
        .deliveries
        .edit_history(key.bytes, |it| it.forget(|stamp| stamp <= job.stamp));
    let is_latest = serves(state, key.slot) && state.store.clear_undelivered(&key, job.stamp);
    answer_clients(state, job, Stamp(0), None);
    let (due, now) = (due_time(&state.store, key.bytes), state.store.now().steady);
    if is_latest { Then::Forget } else { Then::SendNewerAt { due, now } }
}

fn on_refusal(state: &mut LaneState, job: &OriginJob, reason: &str, may_pass: bool) -> Then {
    let (key, now) = (job.key.as_key(), state.store.now().steady);
    let is_awaited = state.storage.caching.write_waits.has(key.bytes, job.stamp);
    let is_latest = serves(state, key.slot)
        && state.store.undelivered(&key).is_some_and(|it| it.stamp == job.stamp);
    let deliveries = &mut state.storage.caching.deliveries;
    // The clients of the earlier writes in the history get answers of their own.
    let earlier = deliveries
        .history(key.bytes)
        .and_then(|it| it.writes().map(|(stamp, _)| *stamp).rfind(|it| *it < job.stamp));
    if may_pass
        && is_latest
        && !is_awaited
        && deliveries.edit_history(key.bytes, |it| it.may_retry(now)) == Some(true)
    {
        return Then::PauseFrom(now);
    }
    if is_awaited && !is_latest {
        deliveries.edit_history(key.bytes, |it| it.forget(|stamp| stamp == job.stamp));
    }
    let then = if is_latest {
        if !is_awaited {
            refused::add(state, &key, reason);
        }
        withdraw(&mut state.storage.caching, &mut state.store, job)
    } else {
        Then::SendAt(due_time(&state.store, key.bytes))
    };
    answer_clients(state, job, earlier.unwrap_or_default(), Some(&origin_error(reason)));
    then
}

/// Takes a key's latest write out of the cache and the outbox. The write that it has replaced is sent instead.
fn withdraw(caching: &mut Caching, store: &mut Store, job: &OriginJob) -> Then {
    let key = job.key.as_key();
    store.invalidate_key(&key);
    let earlier = caching.deliveries.edit_history(key.bytes, |it| it.fall_back(job.stamp));
    if caching.deliveries.edit_history(key.bytes, History::take_loss) == Some(true) {
        caching.refused_writes.note_dropped(1);
    }
    if let Some(write) = earlier.flatten() {
        store.restore_undelivered(&key, &write);
        Then::SendAt(store.now().steady)
    } else {
        store.clear_undelivered(&key, job.stamp);
        Then::Forget
    }
}

/// Answers the clients of a job's write, and those of the writes above the stamp `after` that it has replaced.
fn answer_clients(
    state: &mut LaneState,
    job: &OriginJob,
    after: Stamp,
    error: Option<&CommandError>,
) {
    while let Some(mut reply) =
        state.storage.caching.write_waits.take(&job.key.bytes, after, job.stamp)
    {
        if !serves(state, job.key.slot) {
            // The replicas have confirmed the write before the call, and a former primary cannot ask them again.
            reply.1.required_acks = None;
        }
        release(state, reply, error);
    }
}

pub fn give_up_overdue(state: &mut LaneState) {
    repeat(state, |state| {
        let overdue = state.storage.caching.write_waits.take_overdue(state.store.now().steady);
        overdue.map(|reply| release(state, reply, Some(&NOT_DELIVERED))).is_some()
    });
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
        state.metrics.stats.note_error(&error.text());
        parcel.refuse(return_to, Version::Resp2, error);
    }
    state.deliver(to, parcel);
}
