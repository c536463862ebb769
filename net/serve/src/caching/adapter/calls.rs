//! This file chooses the writes that are sent to origins, and sends each once no failover or restart can lose it.

use std::time::Instant;

use bytes::Bytes;
use ringlane_base::wire::read_whole;
use ringlane_base::{Database, Shard};
use ringlane_cluster_copies::Kept;
use ringlane_hooks::rule::{Rule, holds};
use ringlane_store::{Key, Store, Undelivered};

use crate::caching::adapter::origins::job;
use crate::caching::adapter::{is_primary, serves};
use crate::caching::deliveries::{DELAY_MS, Then};
use crate::caching::held_calls::Replication;
use crate::caching::state::Caching;
use crate::lane::state::LaneState;
use crate::shared::origins::{OriginAction, OriginJob};
use crate::shared::state::Shared;

/// A write whose slot is locked, or that the replicas have not confirmed, is looked at again after this time.
const POSTPONED_MS: u64 = 20;

/// The values of held calls may take this part of the memory for calls, in addition to it.
const HELD_PART: usize = 4;

/// Begins one call that is due for each origin. Returns whether there was any.
pub fn begin(state: &mut LaneState) -> bool {
    let bytes_max =
        OriginJob::memory_bytes_max(state.config.live.maxmemory, state.shared.origins.len());
    if state.storage.caching.held_calls.bytes() > bytes_max / HELD_PART / state.shared.lanes() {
        return false;
    }
    let (now, mut has_begun) = (state.store.now().steady, false);
    for origin in 0..=state.shared.origins.len() {
        let calls_max = state.shared.origins.get(origin).map_or(1, |it| it.writes_max(bytes_max));
        let Some(bytes) = state.storage.caching.deliveries.begin_call(origin, calls_max, now)
        else {
            continue;
        };
        let key = state.store.key(Database(0), &bytes);
        let has_value = holds(Rule::ValueInOutbox) || state.store.exists(&key);
        match if has_value { choose(state, &key) } else { Err(Then::Forget) } {
            Ok(job) => hold(state, job),
            Err(then) => state.storage.caching.deliveries.end_call(&bytes, then),
        }
        has_begun = true;
    }
    has_begun
}

fn choose(state: &mut LaneState, key: &Key<'_>) -> Result<OriginJob, Then> {
    let now = state.store.now().steady;
    if !is_primary(state, key.slot) {
        return choose_handed_over(state, key);
    }
    if state.tasks.locks.holds(key.slot) {
        return Err(Then::SendAt(now.plus(POSTPONED_MS)));
    }
    let latest = state.store.undelivered(key).ok_or(Then::Forget)?;
    state
        .storage
        .caching
        .deliveries
        .edit_history(key.bytes, |it| it.compare_with_outbox(latest.stamp));
    let waits = &state.storage.caching.write_waits;
    let history = state.storage.caching.deliveries.history(key.bytes);
    let oldest_awaited = (history.filter(|_| waits.can_take_turns(key.bytes, now)))
        .and_then(|history| history.writes().find(|(stamp, _)| waits.has(key.bytes, *stamp)));
    match oldest_awaited {
        Some((_, write)) => job_of_kept(state, key, write),
        None if serves(state, key.slot) || waits.has(key.bytes, latest.stamp) => {
            job_of(state, key, latest, Bytes::copy_from_slice)
        }
        None => Err(Then::SendAt(now.plus(DELAY_MS))),
    }
}

/// The next primary delivers the write too, but only this lane can answer the clients that wait for it.
fn choose_handed_over(state: &mut LaneState, key: &Key<'_>) -> Result<OriginJob, Then> {
    let waits = &state.storage.caching.write_waits;
    let (stamp, write) = (state.storage.caching.deliveries.history(key.bytes))
        .and_then(|history| history.writes().rfind(|(stamp, _)| waits.has(key.bytes, *stamp)))
        .ok_or(Then::Forget)?;
    let latest = state.store.undelivered(key).map(|it| it.stamp);
    if latest.max(state.store.stamp(key).flatten()) > Some(*stamp) {
        return Err(Then::Forget);
    }
    job_of_kept(state, key, write)
}

fn job_of_kept(state: &LaneState, key: &Key<'_>, kept: &Bytes) -> Result<OriginJob, Then> {
    let write = read_whole(kept).expect("it was read before it was kept");
    job_of(state, key, write, |value| kept.slice_ref(value))
}

fn job_of(
    state: &LaneState,
    key: &Key<'_>,
    write: Undelivered<'_>,
    own: impl FnOnce(&[u8]) -> Bytes,
) -> Result<OriginJob, Then> {
    let origin = state.shared.origin_position(write.origin);
    if origin == state.shared.origins.len() {
        return Err(Then::PauseFrom(state.store.now().steady));
    }
    let action = write.value.map_or(OriginAction::Delete, |value| OriginAction::Store(own(value)));
    Ok(job(state, origin, write.prefix_bytes.into(), (*key).into(), write.stamp, action))
}

fn hold(state: &mut LaneState, job: OriginJob) {
    let replicas = state.cluster.nodes.as_mut().and_then(|nodes| nodes.replicas_mut());
    let has_journal = state.storage.disk.holds_replies();
    let replication = match replicas.filter(|_| holds(Rule::DeliveryAwaitsReplicas)) {
        None if !has_journal => {
            return send(&mut state.storage.caching, &state.store, &state.shared, job);
        }
        None => Replication::Known(Kept::Yes),
        Some(_) if state.cluster.stream.is_on() => Replication::Stream(None),
        // Any in-sync replica may be promoted, so a majority is not enough.
        Some(replicas) => (replicas.pending_ack(Shard::of(job.key.slot), false, &mut state.store))
            .or_else(|| state.storage.caching.write_waits.ack(&job.key.bytes, job.stamp))
            .map_or(Replication::Known(Kept::Lost), Replication::Shard),
    };
    if has_journal {
        state.storage.disk.waits().has_held_calls = true;
    }
    state.storage.caching.held_calls.add(job, replication, has_journal, state.store.now().steady);
}

/// Sends the held calls that have become safe, and asks for the confirmation of new ones.
pub fn release(state: &mut LaneState) {
    let (mut held, now) =
        (std::mem::take(&mut state.storage.caching.held_calls), state.store.now().steady);
    for (job, may_send) in held.release(|job, replication| status(state, job, replication), now) {
        if may_send {
            send(&mut state.storage.caching, &state.store, &state.shared, job);
        } else {
            state
                .storage
                .caching
                .deliveries
                .end_call(&job.key.bytes, Then::SendAt(now.plus(POSTPONED_MS)));
        }
        // The limits may allow another call now.
        state.storage.caching.is_due = true;
    }
    if let Some(id) = held.next_request() {
        state.cluster.stream.confirm(id, false, &mut state.store);
    }
    state.storage.caching.held_calls = held;
}

/// A shard without another in-sync replica cannot fail over, so its writes do not wait.
fn status(state: &LaneState, job: &OriginJob, replication: Replication) -> Kept {
    let (nodes, slot) = (state.cluster.nodes.as_deref(), job.key.slot);
    let (kept, has_replica) = match (replication, nodes.zip(nodes.and_then(|it| it.replicas()))) {
        (Replication::Known(kept), _) => return kept,
        (_, None) => return Kept::Lost,
        (Replication::Shard(ack), Some((_, replicas))) => {
            (replicas.is_kept(&ack), replicas.has_enough_in_sync(Shard::of(slot)))
        }
        (Replication::Stream(_), Some((nodes, _))) => (Kept::NotYet, nodes.has_enough_in_sync()),
    };
    if kept == Kept::NotYet && !has_replica && serves(state, slot) { Kept::Yes } else { kept }
}

fn send(caching: &mut Caching, store: &Store, shared: &Shared, mut job: OriginJob) {
    let key = job.key.bytes.clone();
    job.queued_at = Instant::now();
    if !shared.origins[job.origin].push(job) {
        caching.deliveries.end_call(&key, Then::PauseFrom(store.now().steady));
    }
}
