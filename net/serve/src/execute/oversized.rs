//! This file refuses a value that could not be kept, before keys are evicted for it.

use ringlane_memory::controller;
use ringlane_resp::Parser;
use ringlane_store::Policy;

use crate::lane::state::LaneState;

/// A cluster node holds a value up to this many times while it forwards, stores and replicates it.
const HELD_TIMES: u64 = 5;

/// Skips the rest of an unfinished command that announces too long an argument. It is answered with OOM.
#[inline(never)]
pub fn discard_if_oversized(state: &LaneState, parser: &mut Parser) {
    if parser.arriving_blob_bytes().is_some_and(|bytes| is_oversized(state, bytes, parser)) {
        parser.discard();
    }
}

/// Whether an argument of this length would only evict other keys, and then be refused or evicted itself.
fn is_oversized(state: &LaneState, bytes: usize, parser: &Parser) -> bool {
    // A collection may have grown to that size in another cluster, or in this one.
    let is_held_often = || state.cluster.nodes.is_some() && !parser.is_arriving(b"restore");
    let (live, memory) = (&state.config.live, &state.shared.memory);
    live.maxmemory.is_some_and(|limit| {
        bytes as u64 > limit / HELD_TIMES
            && live.policy != Policy::NoEviction
            && !state.store.import_mode()
            && !controller::counts_keys_alone(memory, usize::try_from(limit).unwrap_or(usize::MAX))
            && (is_held_often() || bytes > controller::room_for_argument(memory))
    })
}
