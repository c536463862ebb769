//! This file sends loads to origins, and applies their answers to the store.

use bytes::Bytes;
use ringlane_base::Due;
use ringlane_command::caching::{check_tags, origin_error};
use ringlane_store::{
    Annotations, BLOB_BYTES_MIN, Expiry, LeaseEnd, NewValue, NoticeClasses, OwnedKey, Stamp, Store,
};

use crate::caching::adapter::origins::job;
use crate::caching::adapter::serves;
use crate::lane::state::LaneState;
use crate::shared::origins::{OriginAction, OriginAnswer, OriginJob};
use crate::wait::unstored::{Loaded, answer_reads};

/// The longest TTL that an origin can give a value, which is ten years.
const TTL_MS_MAX: u64 = 3650 * 86_400_000;

/// Whether the store has kept the result of a load, so that the waiting reads find it there.
#[derive(Clone, Copy)]
enum Kept {
    Yes,
    NoRoom,
    /// The key has been invalidated or written since the load began.
    Void,
}

impl Kept {
    fn if_valid(is_valid: bool) -> Self {
        if is_valid { Self::Yes } else { Self::Void }
    }
}

pub(super) fn begin(state: &mut LaneState, key: OwnedKey, token: Stamp) {
    if let Err(reason) = queue(state, &key, token) {
        let job = job(state, 0, 0, key, token, OriginAction::Load);
        state.storage.caching.on_origin_answer(Box::new((job, OriginAnswer::Failed(reason))));
    }
}

fn queue(state: &LaneState, key: &OwnedKey, token: Stamp) -> Result<(), String> {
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
        queue.push(job(state, origin, prefix_bytes, key.clone(), token, OriginAction::Load));
    is_queued
        .then_some(())
        .ok_or_else(|| format!("too many calls are waiting for the origin {name}"))
}

pub(super) fn finish(state: &mut LaneState, job: &OriginJob, answer: OriginAnswer) {
    let (key, token) = (job.key.as_key(), job.stamp);
    if !serves(state, key.slot) {
        state.store.end_lease(&key, token, LeaseEnd::GivenUp);
        return;
    }
    let (kept, loaded) = match answer {
        OriginAnswer::Loaded { value, ttl_ms, tags } => {
            let tags: Vec<&[u8]> = tags.iter().map(Vec::as_slice).collect();
            match check_tags(&tags) {
                Ok(()) => (keep_value(state, job, &value, ttl_ms, &tags), Ok(Some(value))),
                Err(error) => keep_failure(
                    &mut state.store,
                    job,
                    &error.to_string().replacen("ERR", "bad Surrogate-Key:", 1),
                ),
            }
        }
        OriginAnswer::Absent | OriginAnswer::Delivered => {
            let ms = state.store.classes().find(key.bytes).map_or(0, |it| it.1.absent_ttl_ms);
            state.watchers.watches.note_absent(&key);
            (Kept::if_valid(state.store.end_lease(&key, token, LeaseEnd::Absent(ms))), Ok(None))
        }
        OriginAnswer::Refused(reason)
        | OriginAnswer::RefusedForNow(reason)
        | OriginAnswer::Failed(reason) => keep_failure(&mut state.store, job, &reason),
    };
    match kept {
        Kept::Yes => {}
        Kept::NoRoom => answer_reads(state, &job.key, Stamp(u64::MAX), &loaded),
        // The load is new enough for the reads that came before it, and is the second that they have waited for.
        Kept::Void => answer_reads(state, &job.key, token, &loaded),
    }
}

fn keep_value(
    state: &mut LaneState,
    job: &OriginJob,
    value: &Bytes,
    ttl_ms: Option<u64>,
    tags: &[&[u8]],
) -> Kept {
    let key = job.key.as_key();
    let was_missing = state.store.peek_shape(&key).is_none();
    state.notify_key_changes(); // A stale value may just have expired.
    // The waiting reads get even a value that may not be cached.
    let expiry = ttl_ms.map_or(Expiry::Never, |ms| {
        Expiry::At(Due::after(ms.clamp(1, TTL_MS_MAX), state.store.now()))
    });
    let value =
        if value.len() >= BLOB_BYTES_MIN { NewValue::Blob(value) } else { NewValue::Text(value) };
    let annotations = Annotations { tags, ..Annotations::default() };
    match state.store.fill(&key, job.stamp, value, expiry, annotations) {
        Ok(false) => Kept::Void,
        Ok(true) if state.store.exists(&key) => {
            state.store.notify(NoticeClasses::STRING, "set", &key);
            if was_missing {
                state.watchers.watches.note_loaded(&key);
            }
            Kept::Yes
        }
        Ok(true) | Err(_) => Kept::NoRoom,
    }
}

fn keep_failure(store: &mut Store, job: &OriginJob, reason: &str) -> (Kept, Loaded) {
    let how = LeaseEnd::Failed(reason.into());
    let is_valid = store.end_lease(&job.key.as_key(), job.stamp, how);
    (Kept::if_valid(is_valid), Err(origin_error(reason)))
}
