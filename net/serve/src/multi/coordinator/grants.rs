//! This module answers each lock request that has got its slots with a *grant*, which carries the requested entries.
//! Grants to other lanes are built together, so that the cache misses of their keys overlap. Keys that MSET only
//! overwrites are prefetched later (`overwritten`).

use ringlane_base::{KeyHash, LaneId, Now, Slot};
use ringlane_hooks::rule::{self, Rule};
use ringlane_hooks::threshold::Threshold;
use ringlane_message::slots::keys::{KeyList, Need};
use ringlane_message::slots::{Answer, Grant, LockRequest};
use ringlane_store::{AccessOptions, Asked};

use crate::cold::fetches::Fetcher;
use crate::cold::grant_holds::{ColdGrant, GrantHolds, export};
use crate::lane::state::{LaneState, LaneTasks};
use crate::multi::coordinator::pairs;

/// Pending grants are sent immediately once they, or their keys, reach this number.
pub const GRANTED_KEYS_MAX: Threshold = Threshold::new(32, 3);

/// Answers a request whose slots are held, now or with the next `send_grants`.
pub(super) fn answer(state: &mut LaneState, to: LaneId, request: Box<LockRequest>) {
    if to == state.lane || request.keys.is_empty() {
        if request.keys.len() > 1 {
            state
                .store
                .fetch_rest(&mut Asked::default(), request.keys.listed(), |it| (it.slot, it.hash));
        }
        return fetch_values(state, to, *request);
    }
    let coordinators = &mut state.tasks.coordinators;
    coordinators.granted_keys.extend(places(&request.keys, |need| need != Need::Nothing));
    coordinators.granted.push((to, request));
    if coordinators.granted_keys.len().max(coordinators.granted.len()) >= GRANTED_KEYS_MAX.get() {
        send_grants(state);
    }
}

/// Answers the lock requests that have their slots but no answer yet, after prefetching all their keys.
pub fn send_grants(state: &mut LaneState) {
    let LaneState { tasks: LaneTasks { coordinators, .. }, store, .. } = state;
    store.fetch_rest(&mut Asked::default(), &coordinators.granted_keys, |key| *key);
    coordinators.granted_keys.clear();
    let mut granted = std::mem::take(&mut coordinators.granted);
    for (to, request) in granted.drain(..) {
        state
            .tasks
            .coordinators
            .overwritten
            .add(places(&request.keys, |need| need == Need::Nothing));
        fetch_values(state, to, *request);
    }
    // Answering these requests may have queued further grants. Keep them for the next call.
    granted.append(&mut state.tasks.coordinators.granted);
    state.tasks.coordinators.granted = granted;
}

/// Returns the slots and hashes of the keys whose `Need` matches the predicate.
fn places(keys: &KeyList, is_match: fn(Need) -> bool) -> impl Iterator<Item = (Slot, KeyHash)> {
    keys.listed().iter().filter(move |it| is_match(it.need)).map(|it| (it.slot, it.hash))
}

/// Whether some of these values must first be read from disk or decompressed.
pub(super) fn needs_disk(state: &mut LaneState, keys: &KeyList, now: Option<Now>) -> bool {
    state.at_time(now, |state| ColdGrant::is_needed(&mut state.store, keys))
}

/// Answers a lock request as soon as the cold values of its keys are readable.
fn fetch_values(state: &mut LaneState, to: LaneId, mut request: LockRequest) {
    if !needs_disk(state, &request.keys, request.now) {
        return send_grant(state, to, request, ColdGrant::default());
    }
    let cold = state.at_time(request.now, |it| {
        ColdGrant::begin(&mut it.store, &mut request.keys, it.config.handler_limits)
    });
    let ticket = cold.hold.awaited(&state.store);
    state.storage.fetches.wait(ticket, Fetcher::Grant(to, Box::new((request, cold))));
}

/// Answers a request whose slots are held, and whose values are readable.
pub fn send_grant(state: &mut LaneState, to: LaneId, mut request: LockRequest, cold: ColdGrant) {
    let ColdGrant { mut hold, is_refused } = cold;
    let (cold_values, cold_bytes) = (hold.values(), hold.bytes());
    let touched = request.watch.is_some_and(|watch| state.is_watch_touched(watch, true));
    let ready = request.waiter.map_or_default(|number| state.ready_keys(number));
    if !touched {
        export_entries(state, &mut request.keys, request.now);
    }
    if !rule::holds(Rule::WriteAtRelease) {
        pairs::write(&mut state.store, &request.keys, AccessOptions::default());
    }
    match hold.ticket().and_then(|_| GrantHolds::key_of(&request)) {
        Some(key) => state.storage.fetches.grant_holds().add(key, hold),
        None => hold.release(&mut state.store),
    }
    if to != state.lane {
        // The coordinator's lane sends the notifications of its command, which must follow those of earlier ones.
        state.publish_notices();
    }
    let grant = Grant {
        touched,
        ready,
        listens: state.store.listening(),
        clock: state.store.clock(),
        now: state.store.now(),
        cold_values,
        cold_bytes,
        is_refused,
        ..Grant::to(request, Answer::Taken)
    };
    state.post_grant(to, grant);
}

/// Attaches this lane's entries to the listed keys that need them, and checks out those that the command may change.
pub(super) fn export_entries(state: &mut LaneState, keys: &mut KeyList, now: Option<Now>) {
    state.at_time(now, |state| {
        for (key, listed) in keys.iter_mut().filter(|(_, it)| it.need != Need::Nothing) {
            if rule::holds(Rule::ReadAgain) || !listed.has_entry() {
                listed.lend(export(&mut state.store, &key, listed.check_out, listed.need));
            }
        }
    });
    state.notify_key_changes(); // Some keys may have been found to have expired.
}
