//! This file adds writes to the list of refused writes, and keeps the lane's index of that list in step with the store.

use ringlane_base::Database;
use ringlane_command::parse;
use ringlane_store::Key;

use crate::caching::adapter::{classes, is_primary, serves};
use crate::caching::refused_writes::bytes_of;
use crate::caching::state::Task;
use crate::lane::state::LaneState;

/// The list may take this part of `outbox-max`, in addition to it.
const LIST_PART: usize = 2;

/// The characters of a reason that are stored.
const REASON_CHARS_MAX: usize = 512;

/// A lane logs at most one refused write in this time.
const LOG_INTERVAL_MS: u64 = 1000;

/// Copies the key's undelivered write to the list, unless that has a newer one.
pub fn add(state: &mut LaneState, key: &Key<'_>, reason: &str) {
    let Some(write) = state.store.undelivered(key) else { return };
    if state.store.refused(key).is_some_and(|it| it.write.stamp > write.stamp) {
        return;
    }
    let reason =
        reason.char_indices().nth(REASON_CHARS_MAX).map_or(reason, |(at, _)| &reason[..at]);
    let bytes = bytes_of(key.bytes, write.value, reason);
    let bytes_max = classes::outbox_bytes_max(&state.config.live, &state.shared) / LIST_PART;
    // A primary of an older version would leave the entry in place when the key is written again.
    let fate = if state.cluster.nodes.as_ref().is_some_and(|nodes| !nodes.speaks(4)) {
        state.storage.caching.refused_writes.note_dropped(1);
        "is dropped, because the cluster has not been upgraded yet"
    } else if state.storage.caching.refused_writes.make_room(bytes, bytes_max) {
        state.store.add_refused(key, reason);
        "is kept (see CLASS REFUSED)"
    } else {
        state.storage.caching.refused_writes.note_dropped(1);
        "is dropped, because it is too large for the list of refused writes (see outbox-max)"
    };
    let now = state.store.now().steady;
    if state.storage.caching.refusal_logged_at.is_none_or(|at| now.since(at) >= LOG_INTERVAL_MS) {
        state.storage.caching.refusal_logged_at = Some(now);
        let key = parse::printable(key.bytes, 128);
        tracing::warn!(?key, "An origin has refused a write, which {fate}: {reason}");
    }
}

/// Copies the state of a key from the store to the index.
pub fn look_up(state: &mut LaneState, key: &[u8]) {
    let key = state.store.key(Database(0), key);
    if !is_primary(state, key.slot) {
        return state.storage.caching.refused_writes.remove(key.bytes);
    }
    match state.store.refused(&key) {
        Some(it) => {
            let bytes = bytes_of(key.bytes, it.write.value, it.reason);
            state.storage.caching.refused_writes.insert(key.bytes, it.at, bytes);
        }
        // The hash may be checked out.
        None if state.tasks.locks.holds(key.slot) => {
            state.storage.caching.tasks.push_back(Task::Refused(key.into()));
        }
        None => state.storage.caching.refused_writes.remove(key.bytes),
    }
}

/// Compares one entry with the store, or drops the oldest from a full list. Returns false if there is nothing to do now.
pub fn tidy(state: &mut LaneState) -> bool {
    if let Some(key) = state.storage.caching.refused_writes.next_to_review() {
        look_up(state, &key);
        return true;
    }
    let Some(oldest) = state.storage.caching.refused_writes.displaced() else { return false };
    let key = state.store.key(Database(0), &oldest);
    if !serves(state, key.slot) || state.tasks.locks.holds(key.slot) {
        return false;
    }
    state.store.begin_command();
    let is_dropped = state.store.discard_refused(&key);
    state.storage.caching.refused_writes.note_dropped(is_dropped.into());
    state.storage.caching.refused_writes.remove(&oldest);
    state.notify_key_changes();
    true
}
