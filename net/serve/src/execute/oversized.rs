//! This file refuses a value that is too large to store, or a command with too many arguments, before any keys are evicted for it.

use std::sync::Once;

use ringlane_command::{CommandError, Run};
use ringlane_memory::controller;
use ringlane_resp::Parser;
use ringlane_resp::limits::LEGACY_ARGS_MAX;
use ringlane_store::Policy;

use crate::execute::call::{Call, Target};
use crate::lane::state::LaneState;

/// The maximum number of copies of a value that a cluster node holds while it forwards, stores and replicates it.
const VALUE_COPIES_MAX: u64 = 5;

/// The memory that an argument takes besides its bytes while its command runs: in the lists of the parser, the lanes and a
/// helper thread, and as a stored element.
const ARGUMENT_OVERHEAD_BYTES: usize = 64;
/// The copies of its bytes: in the input, in a parcel, and in the store.
const ARGUMENT_COPIES: usize = 3;

/// The memory that a key takes while a command has it checked out.
const KEY_OVERHEAD_BYTES: usize = 256;
/// The most keys that a command on a cluster node may need at once. A lane moves them in one turn, and with more the node
/// could lose its lease.
pub const CLUSTER_KEYS_MAX: usize = LEGACY_ARGS_MAX;

/// Refuses a command that does not run in slices and has too many keys, such as SUNION or MSETNX.
#[cold]
pub fn check_keys(state: &LaneState, call: &Call<'_>) -> Result<(), CommandError> {
    let Call { spec, target, args, .. } = *call;
    let keys = spec.keys_of(args).len();
    if keys <= CLUSTER_KEYS_MAX || target == Target::Slices || !matches!(spec.run, Run::Store(_)) {
        Ok(())
    } else if state.cluster.nodes.is_some() {
        Err(CommandError::Text(format!(
            "ERR too many keys: in a cluster, '{}' takes {CLUSTER_KEYS_MAX}",
            spec.name
        )))
    } else if lacks_room(state, args.len(), keys * KEY_OVERHEAD_BYTES) {
        Err(CommandError::OutOfMemory)
    } else {
        Ok(())
    }
}

/// Skips the rest of an unfinished command that announces too long an argument, or more arguments than the memory has
/// room for. It is answered with OOM. `input_bytes` is its part that is still in the input.
#[inline(never)]
pub fn discard_if_oversized(state: &LaneState, parser: &mut Parser, input_bytes: usize) {
    if let Some(bytes) = parser.arriving_blob_bytes()
        && let Some(limit) = exceeded_limit(state, bytes as u64, parser)
    {
        parser.discard();
        warn_once(bytes, limit);
    } else if let args = parser.arriving_args()
        && args > LEGACY_ARGS_MAX
        && lacks_room(state, args, args * ARGUMENT_OVERHEAD_BYTES + input_bytes * ARGUMENT_COPIES)
    {
        parser.discard();
    }
}

/// Whether a command of very many arguments would exceed `maxmemory`. It takes most of its memory at once, when it begins
/// to run, so eviction cannot make room for it.
#[cold]
fn lacks_room(state: &LaneState, args: usize, needed: usize) -> bool {
    static WARNING: Once = Once::new();
    let Some(maxmemory) = state.config.live.maxmemory else { return false };
    let room =
        controller::unused_bytes(&state.shared.memory).max((maxmemory / VALUE_COPIES_MAX) as usize);
    if needed <= room || state.store.import_mode() {
        return false;
    }
    WARNING.call_once(|| {
        tracing::warn!(
            "A command of {args} arguments was refused with OOM, because it needs more than the {room} bytes that \
             maxmemory now leaves for it. Raise maxmemory or split the command. Further such refusals are not logged."
        );
    });
    true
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
             bytes in one value, and about a third of that over HTTP. Raise maxmemory or split the value. Further such \
             refusals are not logged."
        );
    });
}
