//! This file refuses a value that is too large to store, before any keys are evicted for it.

use std::sync::Once;

use ringlane_memory::controller;
use ringlane_resp::Parser;
use ringlane_store::Policy;

use crate::lane::state::LaneState;

/// The maximum number of copies of a value that a cluster node holds while it forwards, stores and replicates it.
const VALUE_COPIES_MAX: u64 = 5;

/// Skips the rest of an unfinished command that announces too long an argument. It is answered with OOM.
#[inline(never)]
pub fn discard_if_oversized(state: &LaneState, parser: &mut Parser) {
    if let Some(bytes) = parser.arriving_blob_bytes()
        && let Some(limit) = exceeded_limit(state, bytes as u64, parser)
    {
        parser.discard();
        warn_once(bytes, limit);
    }
}

/// Returns the limit in bytes if an argument of this length would only evict other keys, and then be refused or evicted
/// itself.
fn exceeded_limit(state: &LaneState, bytes: u64, parser: &Parser) -> Option<u64> {
    let (live, memory) = (&state.config.live, &state.shared.memory);
    let maxmemory = live.maxmemory?;
    let always_allowed = maxmemory / VALUE_COPIES_MAX;
    if bytes <= always_allowed
        || live.policy == Policy::NoEviction
        || state.store.import_mode()
        || controller::counts_keys_alone(memory, usize::try_from(maxmemory).unwrap_or(usize::MAX))
    {
        return None;
    }
    // RESTORE is exempt, because a collection may have grown to that size in this cluster or another.
    if state.cluster.nodes.is_some() && !parser.is_arriving(b"restore") {
        return Some(always_allowed);
    }
    let limit = always_allowed.max(controller::room_for_argument(memory) as u64);
    (bytes > limit).then_some(limit)
}

/// The log names the limit, because programs expect the reply to have the text of Redis's OOM error.
#[cold]
fn warn_once(bytes: usize, limit: u64) {
    static WARNING: Once = Once::new();
    WARNING.call_once(|| {
        tracing::warn!(
            "A value of {bytes} bytes was refused with OOM, because maxmemory now leaves room for about {limit} \
             bytes in one value, and possibly less over HTTP. Raise maxmemory or split the value. Further such \
             refusals are not logged."
        );
    });
}
