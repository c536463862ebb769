//! This file passes the store's jobs to the I/O threads, takes their completions, and resumes what has waited for them.
//! It runs in every turn of a lane with a cold file or compressed values, also while the server loads or shuts down.

use std::sync::atomic::Ordering;

use ringlane_base::LaneId;
use ringlane_disk::cold::ColdFile;
use ringlane_io::clock;
use ringlane_message::waits::Unblock;
use ringlane_store::Store;

use crate::clients::parked::Reason;
use crate::cold::fetches::Fetcher;
use crate::execute::cold::{lacks_interpreter, run_queue};
use crate::lane::state::{LaneState, LaneStorage, LaneTasks};
use crate::multi::coordinator::grants::send_grant;
use crate::shared::state::Shared;

fn file(shared: &Shared, lane: LaneId) -> Option<&ColdFile> {
    shared.lines[lane.index()].cold_file.get()
}

#[inline]
pub fn has_completions(store: &Store, shared: &Shared, lane: LaneId) -> bool {
    store.cold().is_on() && file(shared, lane).is_some_and(ColdFile::has_completions)
}

/// Returns true if the store has upkeep to do as a result.
#[inline(never)]
pub fn take_completions(store: &mut Store, shared: &Shared, lane: LaneId) -> bool {
    let mut jobs = Vec::new();
    if let Some(file) = file(shared, lane) {
        file.take_completions(&mut jobs);
    }
    for job in jobs {
        store.finish_cold_job(job);
    }
    store.next_due_ms() == Some(0)
}

#[inline]
pub fn has_jobs(store: &Store, shared: &Shared, lane: LaneId) -> bool {
    store.cold().is_on() && store.cold_due_ms() == Some(0) && file(shared, lane).is_some()
}

#[inline(never)]
pub fn submit_jobs(state: &mut LaneState) {
    let LaneState { shared, store, lane, .. } = state;
    store.spill_all();
    if let Some(file) = shared.lines[lane.index()].cold_file.get() {
        if file.has_advanced() {
            store.note_cold_progress();
        }
        file.submit(std::iter::from_fn(|| store.next_cold_job()));
    }
    share_lag(state);
    // A fetch that has failed or timed out has evicted its key.
    state.notify_key_changes();
}

/// Tells the other lanes whether this one's file lags, and learns the same of theirs.
fn share_lag(state: &mut LaneState) {
    let LaneState { storage: LaneStorage { cold_writers, .. }, shared, store, lane, .. } = state;
    let is_lagging = store.cold().is_lagging();
    if std::mem::replace(&mut cold_writers.is_lane_lagging, is_lagging) != is_lagging {
        if is_lagging {
            shared.lagging_cold_files.fetch_add(1, Ordering::Relaxed);
        } else if shared.lagging_cold_files.fetch_sub(1, Ordering::Relaxed) == 1 {
            shared.lanes_except(*lane).for_each(|other| shared.wake(other));
        }
    }
    cold_writers.is_node_lagging = shared.lagging_cold_files.load(Ordering::Relaxed) > 0;
}

#[inline]
pub fn can_resume(tasks: &LaneTasks, storage: &LaneStorage, store: &Store) -> bool {
    store.encodes_values()
        && (store.cold().has_fetched()
            || store.has_decompression_work()
            || store.compression().has_room_for_long_writes()
            || storage.fetches.is_due(|| !lacks_interpreter(tasks))
            || storage.cold_writers.is_due(store))
}

/// Spends up to one slice on decompressing long values, and then up to one slice on the commands whose values are ready.
#[inline(never)]
pub fn resume(state: &mut LaneState) {
    state.notify_key_changes();
    if state.store.has_decompression_work() {
        state.store.decompress_fetched();
    }
    if state.store.take_room_for_long_writes() {
        state.shared.lanes_except(state.lane).for_each(|other| state.shared.wake(other));
    }
    if state.storage.cold_writers.end_delay(&state.store) {
        state.unpark_all(Reason::ColdFile);
    }
    if state.storage.fetches.is_idle() && !can_resume(&state.tasks, &state.storage, &state.store) {
        return;
    }
    let begun = clock::ticks();
    while let has_interpreter = !lacks_interpreter(&state.tasks)
        && let Some(fetcher) = state.storage.fetches.next(&mut state.store, has_interpreter)
    {
        resume_one(state, fetcher, begun);
        if clock::ticks().wrapping_sub(begun) > state.config.slice_ticks() {
            break;
        }
    }
}

fn resume_one(state: &mut LaneState, fetcher: Fetcher, begun: u64) {
    match fetcher {
        Fetcher::Queue(id) => run_queue(state, id, begun),
        Fetcher::Offload(index) => state.tasks.offloads.resume(index),
        Fetcher::Grant(to, grant) => send_grant(state, to, grant.0, grant.1),
        Fetcher::LookUp(from, message, mut hold) => {
            state.on_look_up(from, message);
            hold.release(&mut state.store);
        }
        Fetcher::Blocked(number, Some(mut hold)) => {
            state.on_call(number);
            hold.release(&mut state.store);
        }
        Fetcher::Blocked(number, None) => {
            state.unblock(number, Unblock::Error);
            state.resume_lock_waiters();
        }
    }
}
