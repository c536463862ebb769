//! This file refuses a value that is too large to store, before any keys are evicted for it.

use ringlane_memory::controller;
use ringlane_resp::Parser;
use ringlane_store::Policy;

use crate::lane::state::LaneState;

/// The maximum number of copies of a value that a cluster node holds while it forwards, stores and replicates it.
const VALUE_COPIES_MAX: u64 = 5;

/// Skips the rest of an unfinished command that announces too long an argument. It is answered with OOM.
#[inline(never)]
pub fn discard_if_oversized(state: &LaneState, parser: &mut Parser) {
    if parser.arriving_blob_bytes().is_some_and(|bytes| is_oversized(state, bytes, parser)) {
        parser.discard();
    }
}

/// Whether an argument of this length would only evict other keys, and then be refused or evicted itself.
fn is_oversized(state: &LaneState, bytes: usize, parser: &Parser) -> bool {
    // RESTORE is exempt, because a collection may have grown to that size in this cluster or another.
    let needs_many_copies = || state.cluster.nodes.is_some() && !parser.is_arriving(b"restore");
    let (live, memory) = (&state.config.live, &state.shared.memory);
    live.maxmemory.is_some_and(|limit| {
        bytes as u64 > limit / VALUE_COPIES_MAX
            && live.policy != Policy::NoEviction
            && !state.store.import_mode()
            && !controller::counts_keys_alone(memory, usize::try_from(limit).unwrap_or(usize::MAX))
            && (needs_many_copies() || bytes > controller::room_for_argument(memory))
    })
}
