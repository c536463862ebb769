//! This file lists the checks that a command passes before it runs, in their order:
//!
//! 1. `route_to_replica` decides whether a replica answers it.
//! 2. `check_waits` may park its connection, for one of the reasons in `clients/parked.rs`.
//! 3. `check_refusals` may answer it with an error.
//!
//! The fast path (`plain`) skips these tables. It must hand over every command that a row could stop, so a new condition on
//! the client or the lane also needs a field in `checks`. One that parks plain commands also belongs in
//! `blocks_later_commands`.

use std::sync::atomic::Ordering;

use ringlane_base::LaneId;
use ringlane_command::{CommandError, Flags, Merge, Run};
use ringlane_io::listeners::PortKind;
use ringlane_message::exec_options::{ExecOptions, user_for};

use crate::access::check;
use crate::clients::parked::Wait;
use crate::clients::{departure, role_port};
use crate::execute::call::{Admission, Call, Stop, Target};
use crate::execute::checks::{ClientChecks, LaneChecks};
use crate::execute::lag_check::park_for_lag;
use crate::execute::overtaking::keep_order;
use crate::execute::pause::check_pause;
use crate::execute::policies::apply_policies;
use crate::execute::refusals::forbidden;
use crate::execute::replica_reads::{self, Placement};
use crate::execute::role_check::check_role;
use crate::execute::{cold, disk_checks, oversized, stale_reads};
use crate::lane::state::LaneState;
use crate::nodes::role::Role;
use crate::replies::wide_reads;

/// Runs a table of checks. Each row is `condition => check;`, and the first check that fails decides. The rows expand
/// to straight-line code, so a row that does not apply costs only its condition.
macro_rules! checks {
    ($($applies:expr => $check:expr;)*) => {{
        $(if $applies { $check?; })*
        Ok(())
    }};
}

/// Returns the target if a replica answers this read, or None if the command keeps its planned target. After
/// dispatching such a read, the caller must call `replica_reads::finish`.
#[inline]
pub(super) fn route_to_replica(
    state: &mut LaneState,
    call: &Call<'_>,
) -> Admission<Option<Target>> {
    let target = stale_reads::judge(state, call)?;
    let session = &state.clients.connections.running(call.connection).session;
    if target.is_some()
        || !replica_reads::concerns(
            session,
            &state.cluster.role_check,
            state.cluster.nodes.is_some(),
        )
    {
        return Ok(target);
    }
    match replica_reads::place(state, call) {
        Placement::Usual => Ok(None),
        Placement::Replica(target, _) => Ok(Some(target)),
        Placement::Waits => Err(Stop::Parked),
    }
}

/// Decides whether a command is taken from its connection's input now, or has to wait there.
#[inline]
pub(super) fn check_waits(state: &mut LaneState, call: &Call<'_>) -> Admission {
    let (connection, parked) =
        (state.clients.connections.running(call.connection), &mut state.clients.parked);
    let is_queued = connection.queues(call.spec);
    checks! {
        // `Reason::Journal`
        state.storage.disk.is_congested() => disk_checks::park_write(parked, connection, call.spec, Wait::Journal);
        // `Reason::Loading`
        state.storage.disk.answers_loading() && connection.session.translator.is_some()
            => disk_checks::park_write(parked, connection, call.spec, Wait::Loading);
        // `Reason::Lag`
        state.cluster.lag.do_writes_wait() => park_for_lag(parked, connection, call, state.cluster.lag.shards());
        // `Reason::ColdFile`
        state.store.encodes_values()
            => cold::park_write(parked, connection, &mut state.storage.cold_writers, &state.store, call);
        // `Reason::Primary`, or else MOVED or CLUSTERDOWN
        state.cluster.role_check.role() != Role::Unrestricted && !state.storage.disk.answers_loading()
            => check_role(state, call);
        // `Reason::Pause`
        LaneChecks::of(state).has_pause => check_pause(state, call);
        // `Reason::Replies`
        state.storage.disk.is_ending_snapshot() && !is_queued
            => disk_checks::write_in_turn(state.clients.connections.running(call.connection), call.spec);
        // `Reason::Replies`
        state.budget.is_node_full && call.spec.flags.contains(Flags::DENYOOM) => await_freed_memory(state, call);
        // `Reason::Replies`
        !is_queued => keep_order(state, call);
        // `Reason::Messages`
        state.watchers.backpressure.is_on() => state.park_for_messages(call);
        // `Reason::WideReads`
        call.target == Target::Several && call.spec.merge == Merge::Ordered && !is_queued
            => wide_reads::check(&mut state.clients, call);
        // Waits until the connection has moved to another lane.
        matches!(call.spec.run, Run::Serve(_)) && state.light_load.consolidates() => disperse(state, call);
    }
}

/// Keeps a write from being refused before its connection's earlier commands have run, because they may make room.
#[cold]
fn await_freed_memory(state: &mut LaneState, call: &Call<'_>) -> Admission {
    let connection = state.clients.connections.running(call.connection);
    if connection.replies.places_in_transit() > 0 && connection.await_replies() {
        Err(Stop::Parked)
    } else {
        Ok(())
    }
}

/// Moves a connection off a crowded lane before SUBSCRIBE or CLIENT TRACKING ties it to that lane and rules out later
/// rebalancing.
fn disperse(state: &mut LaneState, call: &Call<'_>) -> Admission {
    const CROWD: usize = 16;
    if !matches!(call.spec.name, "subscribe" | "psubscribe" | "ssubscribe" | "client|tracking") {
        return Ok(());
    }
    let connection = state.clients.connections.running(call.connection);
    let to = LaneId((connection.session.id % state.shared.lanes() as u64) as u16);
    let count =
        |lane: LaneId| state.shared.lines[lane.index()].main_connections.load(Ordering::Relaxed);
    if count(state.lane) <= count(to) + CROWD
        || !connection.may_move(state.store.now().steady)
        || !connection.may_pause_to_move()
        || std::mem::replace(&mut connection.was_dispersed, true)
    {
        return Ok(());
    }
    connection.leaving_for = Some(to);
    state.clients.leaving.push(call.connection);
    Err(Stop::Parked)
}

/// Decides whether a command may run or be queued, and adds its user and its consistency level to the options.
#[inline]
pub(super) fn check_refusals(
    state: &mut LaneState,
    call: &Call<'_>,
    options: &mut ExecOptions,
) -> Result<(), CommandError> {
    let connection = state.clients.connections.running(call.connection);
    let ClientChecks { in_transaction, is_restricted, .. } = ClientChecks::of(connection);
    let is_lane_port = connection.session.port_kind == PortKind::Lane;
    checks! {
        // NOAUTH, NOPERM, and READONLY at the role port
        is_restricted || options.is_read_only || !connection.session.is_unrestricted
            => authorize(state, call, options);
        // LOADING, MISCONF, READONLY during an import, and OOM for a stalled disk
        state.storage.disk.restricts() || state.storage.disk.holds_replies() => disk_checks::check_disk(state, call);
        // CLUSTERDOWN for a client that has given up
        state.cluster.is_in_doubt => check_departure(state, call);
        // MOVED and CROSSSLOT
        (is_lane_port || state.cluster.is_spread) && (call.target != Target::Slices || in_transaction)
            => check_port(state, call);
        // OOM
        call.spec.flags.contains(Flags::DENYOOM) => check_memory(state, call, in_transaction);
        // Too many keys at once
        call.args.len() > oversized::CLUSTER_KEYS_MAX => oversized::check_keys(state, call);
        // NOREPLICAS, and the limits of classes
        true => apply_policies(state, call, in_transaction, options);
    }
}

/// Checks the command of a client that may not run everything, and adds its user to the options if that is needed.
#[inline(never)]
fn authorize(
    state: &mut LaneState,
    call: &Call<'_>,
    options: &mut ExecOptions,
) -> Result<(), CommandError> {
    check::command(state, call.connection, call.spec, call.args.from(0))?;
    let connection = state.clients.connections.running(call.connection);
    options.user =
        connection.session.restricted_user().and_then(|user| user_for(call.spec, user.id()));
    let refusal = role_port::refusal(&connection.session, call.spec);
    refusal.or_else(|| forbidden(connection, call.spec)).map_or(Ok(()), Err)
}

/// Refuses a write that has waited in the socket of a client that has left. A memcached deletion can do no harm.
#[cold]
fn check_departure(state: &mut LaneState, call: &Call<'_>) -> Result<(), CommandError> {
    let (connection, spec) = (state.clients.connections.running(call.connection), call.spec);
    let is_deletion = spec.name == "del"
        || (spec.name == "mc.store" && call.args.get(3).is_some_and(|it| it.contains(&b'K')));
    let is_harmless = !disk_checks::is_write(connection, spec)
        || (is_deletion && connection.session.translator.is_some());
    if is_harmless || !departure::has_closed_long_ago(connection) {
        Ok(())
    } else {
        Err(departure::OUTDATED)
    }
}

#[inline]
fn check_port(state: &mut LaneState, call: &Call<'_>) -> Result<(), CommandError> {
    if state.is_at_right_port(call) {
        return Ok(());
    }
    state.wrong_port(call.connection, call.spec, call.args).map_or(Ok(()), Err)
}

#[inline]
fn check_memory(
    state: &mut LaneState,
    call: &Call<'_>,
    in_transaction: bool,
) -> Result<(), CommandError> {
    let checks_itself = call.spec.flags.contains(Flags::CHECKS_MEMORY) && !in_transaction;
    if !checks_itself
        && (state.lacks_memory(call.target, in_transaction)
            || LaneChecks::of(state).has_full_replica
                && state.lacks_replica_memory(call.spec, call.args))
    {
        state.store.note_refused();
        return Err(CommandError::OutOfMemory);
    }
    Ok(())
}
