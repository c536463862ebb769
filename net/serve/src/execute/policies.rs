//! This module decides the consistency level of a command from its connection, its spec and the classes of its keys. It
//! also makes the checks that must precede queuing or splitting a command, so that a refusal changes nothing.
//!
//! A command with several keys is admitted before its first write, for all lanes that it may reach. Its parts then run
//! under `WriteContext::is_admitted`, and are not refused.

use bytes::Bytes;
use ringlane_base::Database;
use ringlane_cluster_copies::Level;
use ringlane_command::caching::{Job, check_key_count, check_write_across_lanes};
use ringlane_command::{Access, CommandError, Flags, Keys};
use ringlane_hooks::rule::{Rule, holds};
use ringlane_memory::LaneMemory;
use ringlane_message::exec_options::ExecOptions;
use ringlane_settings::LiveSettings;
use ringlane_store::Store;

use crate::caching::policy::{class_level, writes_through};
use crate::execute::call::{Call, Target};
use crate::lane::state::LaneState;
use crate::nodes::required_acks::{NO_REPLICAS, OUTDATED_REPLICAS, SILENT_REPLICAS};
use crate::shared::cluster_state::SharedClusterState;
use crate::shared::lag::SharedLag;
use crate::shared::state::{LaneLine, Shared, full_classes};

#[inline]
pub(super) fn apply_policies(
    state: &mut LaneState,
    call: &Call<'_>,
    in_transaction: bool,
    options: &mut ExecOptions,
) -> Result<(), CommandError> {
    let Call { connection: id, spec, args, .. } = *call;
    if in_transaction {
        let transaction = state.clients.connections.get(id).and_then(|it| it.transaction.as_ref());
        let database = transaction.map_or(options.database, |it| it.database);
        admit(
            &mut state.store,
            reach(&state.shared, &state.config.live, state.cluster.is_spread, call),
            call,
            database,
        )?;
    } else if spec.flags.contains(Flags::JOB) && !spec.flags.contains(Flags::REPORTS_LINKS) {
        Job::check_from_client(args, state.store.classes())?;
    } else if spec.flags.contains(Flags::INVALIDATES) {
        check_key_count(args)?;
    } else if spec.keys != Keys::First && spec.access == Access::Write {
        let reach = reach(&state.shared, &state.config.live, state.cluster.is_spread, call);
        admit(&mut state.store, reach, call, options.database)?;
    }
    let Some(nodes) = &state.cluster.nodes else { return Ok(()) };
    let connection = state.clients.connections.running(id);
    let mut least = class_level(state.store.classes(), spec, args);
    if let Some(transaction) = &mut connection.transaction {
        least = least.max(transaction.level);
        transaction.level = least;
    } else if spec.flags.contains(Flags::QUORUM)
        && (holds(Rule::LocksNeedMajority) || spec.flags.contains(Flags::INVALIDATES))
    {
        least = least.max(Level::Quorum);
    }
    options.level = options.level.max(least);
    if options.level == Level::Async {
        return Ok(());
    }
    if state.cluster.is_spread {
        if !spec.may_replicate() && !in_transaction {
            connection.late_reads.note_unconfirmed(spec, args);
        }
    } else {
        // In the layout `single`, the command runs as `async`, and the connection's output is held until the replicas
        // acknowledge it.
        let lag = state.shared.cluster_state.as_ref().map(SharedClusterState::lag);
        match connection.required_acks(spec, std::mem::take(&mut options.level)) {
            // Even an invalidation is refused, because promoting an outdated replica would undo it.
            Some(_) if lag.is_some_and(SharedLag::has_only_outdated_replicas) => {
                return Err(OUTDATED_REPLICAS);
            }
            Some(_) if lag.is_some_and(SharedLag::has_only_silent_replicas) => {
                return Err(SILENT_REPLICAS);
            }
            Some(by_majority) if nodes.has_enough_in_sync() => {
                connection.replies.require_acks(by_majority);
            }
            Some(_) if !spec.flags.contains(Flags::INVALIDATES) => return Err(NO_REPLICAS),
            Some(_) | None => {}
        }
    }
    Ok(())
}

/// The memory state of the lanes that a command with several keys may write to, apart from this lane's store.
#[derive(Default)]
struct Reach<'a> {
    lanes: &'a [LaneLine],
    memory: &'a [LaneMemory],
    maxmemory: Option<u64>,
}

/// Returns the memory state of the lanes that a command may reach. It is empty in the layout `spread`, where the owner
/// of the keys decides.
fn reach<'a>(
    shared: &'a Shared,
    live: &LiveSettings,
    is_spread: bool,
    call: &Call<'_>,
) -> Reach<'a> {
    if is_spread || call.spec.keys == Keys::First {
        return Reach::default();
    }
    let reached = match call.target {
        Target::Here => 0..0,
        Target::Lane(lane) => lane.index()..lane.index() + 1,
        Target::Several | Target::Slices => 0..shared.lanes(),
    };
    // The index of a lane on another node is out of range, which leaves both slices empty.
    Reach {
        lanes: shared.lines.get(reached.clone()).unwrap_or_default(),
        memory: shared.memory.lanes().get(reached).unwrap_or_default(),
        maxmemory: live.maxmemory,
    }
}

/// Checks a command against the class and memory limits of all lanes that it may reach. If it then runs in parts, these
/// are not checked again (`Store::set_admitted`).
fn admit(
    store: &mut Store,
    Reach { lanes, memory, maxmemory }: Reach<'_>,
    call: &Call<'_>,
    database: Database,
) -> Result<(), CommandError> {
    let Call { spec, args, .. } = *call;
    check_write_across_lanes(store, full_classes(lanes, store), spec, args, database)?;
    if !spec.flags.contains(Flags::SETS_NEXT) {
        return Ok(());
    }
    let long_bytes: usize = args.blobs().iter().map(Bytes::len).sum();
    // Another lane checks an unsplit command itself, but a write-through command arrives there in parts.
    if maxmemory.is_some_and(|limit| long_bytes as u64 > limit)
        || (writes_through(store.classes(), spec, args, database)
            && memory.iter().any(LaneMemory::is_full))
    {
        store.note_refused();
        return Err(CommandError::OutOfMemory);
    }
    Ok(())
}
