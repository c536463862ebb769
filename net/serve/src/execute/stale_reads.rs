//! This module applies `cluster-allow-reads-when-down` to the commands of a node without a lease, before the role check sees
//! them. A *stale read* passes the role check and runs on the node's own replicas. Other commands on data are refused.
//!
//! A replica that has only part of its shard never answers. A read begins only if its replicas are complete, and each
//! request checks that again at its lane. A read that takes several steps is *guarded*: its connection is closed if any
//! replica loses its data meanwhile.

use ringlane_base::{SHARD_COUNT, Slot};
use ringlane_cluster_copies::Level;
use ringlane_cluster_copies::fresh::FloorAge;
use ringlane_command::{
    Access, Args, CommandError, CommandSpec, Flags, Keys, Merge, Run, ServeCommand, Waiting, parse,
    table,
};
use ringlane_io::listeners::PortKind;
use ringlane_io::ring::ConnectionId;
use ringlane_message::exec_options::{ExecOptions, Slices};
use ringlane_message::scan::Scan;

use crate::access::check;
use crate::caching::policy::class_level;
use crate::clients::role_check::closes_when_down;
use crate::execute::call::{Admission, Call, Stop, Target};
use crate::execute::scope::Scope;
use crate::lane::state::{LaneClients, LaneCluster, LaneState};
use crate::nodes::reads::diversion;
use crate::nodes::reads::outage::{Stage, may_be_stale};

/// The maximum number of keys whose replicas are checked before a command begins.
const KEYS_CHECKED_MAX: usize = 256;

/// Why a command cannot run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Refusal {
    Writes,
    NeedsPrimary,
    NeedsReplicas,
    LacksShard,
}

/// Starts or stops stale reads according to the node lease. It is called in each turn after the lane has checked that
/// lease, and before any command.
#[inline]
pub fn begin_turn(state: &mut LaneState) {
    let Some(nodes) = &state.cluster.nodes else { return };
    let is_idle = nodes.may_write() && state.cluster.replica_reads.outage().is_idle();
    if !is_idle || state.config.live.allows_reads_when_down {
        diversion::follow_lease(state);
    }
}

/// Closes the connections whose multi-step stale reads were in progress when a replica lost its data. It is called in
/// each turn after replication, and before any reply leaves.
#[inline]
pub fn end_turn(state: &mut LaneState) {
    if state.cluster.replica_reads.outage().is_guarding() {
        close_spoiled(state);
    }
}

/// Returns the target of a stale read, or None if `cluster-allow-reads-when-down` does not affect the command. After
/// dispatching a stale read, the caller must call `replica_reads::finish`.
#[inline]
pub(super) fn judge(state: &mut LaneState, call: &Call<'_>) -> Admission<Option<Target>> {
    match state.cluster.replica_reads.outage().stage() {
        Stage::Normal => Ok(None),
        Stage::Lapsed if !state.cluster.role_check.is_overdue(call.connection) => Ok(None),
        Stage::Lapsed | Stage::Down => judge_without_lease(state, call),
    }
}

/// Keeps a stale read from changing the store: it extends no sliding expiry, takes no lease and loads nothing.
#[inline]
pub(super) fn restrict(options: &mut ExecOptions, in_transaction: bool) {
    if options.at_replica == Some(FloorAge::STALE) {
        (options.access_options.marks_used, options.waiting) = (false, Waiting::Down);
        // EXEC decides where the command runs, and may come when the node has a lease again.
        options.at_replica.take_if(|_| in_transaction);
    }
}

/// Returns `Waiting::Down` for a stale read outside a transaction, so that it waits for no lease or origin. Otherwise
/// returns `usual`.
#[inline]
pub(super) fn waiting(options: &ExecOptions, usual: Waiting) -> Waiting {
    let is_stale = options.at_replica == Some(FloorAge::STALE);
    if is_stale && usual == Waiting::Later { Waiting::Down } else { usual }
}

/// Begins SCAN, KEYS or DBSIZE over this node's replicas. Returns false for any other command.
#[inline]
pub(super) fn walk(state: &mut LaneState, call: &Call<'_>, options: ExecOptions) -> bool {
    let Call { connection: id, spec, args, .. } = *call;
    if options.at_replica != Some(FloorAge::STALE) {
        return false;
    }
    let scan = match spec.merge {
        Merge::Cursor => Scan::new(spec, options, args, state.lane),
        Merge::BroadcastJoin => Scan::listing(&args[1], options, state.lane),
        // DBSIZE counts by scanning, because a replica's key count includes expired keys.
        Merge::BroadcastSum => Scan::counting(options, state.lane),
        Merge::Single
        | Merge::Ordered
        | Merge::Sum
        | Merge::Together
        | Merge::BroadcastOk
        | Merge::Pick => return false,
    };
    let to = state.clients.reserve(id, true);
    diversion::begin_scan(&mut state.exchange, &state.cluster.replica_reads, to, scan);
    true
}

#[cold]
fn close_spoiled(state: &mut LaneState) {
    let LaneState {
        clients: LaneClients { connections, .. },
        cluster: LaneCluster { replica_reads, .. },
        ..
    } = state;
    let losses = replica_reads.freshness().losses();
    let is_owed =
        |id: &ConnectionId| connections.get(*id).is_some_and(|it| it.replies.places_waiting() > 0);
    for id in replica_reads.outage_mut().take_spoiled(losses, is_owed) {
        state.close(id);
    }
}

#[inline(never)]
fn judge_without_lease(state: &mut LaneState, call: &Call<'_>) -> Admission<Option<Target>> {
    let Call { connection: id, spec, .. } = *call;
    let Some(connection) = state.clients.connections.get(id) else { return Ok(None) };
    let closes = closes_when_down(connection, &state.config.live, state.cluster.nodes.as_deref());
    let (session, is_owed) = (&mut connection.session, connection.replies.places_waiting() > 0);
    // A relayed client gets no stale reads, because the relay does not pass on its read guarantees. A node without any
    // complete shard closes its connections as it would without the setting.
    if Scope::of(spec) != Scope::Primary
        || !session.is_logged_in()
        || session.is_relayed
        || (closes && state.cluster.replica_reads.complete_shards() == 0)
    {
        return Ok(None);
    }
    session.reader.note_owed(is_owed);
    let accepts_stale = session.reader.accepts_stale();
    match check_command(state, call) {
        Ok(Use::Primary) if state.cluster.role_check.admits_all() => Ok(None),
        Ok(Use::Primary) => refuse(state, call, Refusal::NeedsPrimary, closes),
        // The client accepts no stale reads, so the command is routed as usual. It succeeds if its replica is still
        // fresh enough, and otherwise fails for lack of a primary.
        Ok(Use::Replicas) if !accepts_stale => Ok(None),
        Ok(used @ (Use::Node | Use::Replicas)) => {
            let session = &mut state.clients.connections.get(id).expect("looked up above").session;
            session.at_replica = Some(FloorAge::STALE);
            // After a CLIENT command, the connection is closed rather than relayed if another node becomes the primary,
            // because a relay would change its ID.
            session.uses_primary |=
                !state.cluster.is_spread && matches!(spec.run, Run::Serve(ServeCommand::Client));
            Ok(Some(if used == Use::Node { call.target } else { begin_read(state, call) }))
        }
        Err(refusal) => refuse(state, call, refusal, closes),
    }
}

/// What a permitted command needs in order to run while the node has no lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Use {
    /// Only its connection, or the scripts of this node.
    Node,
    Replicas,
    /// The node's role must admit every command, as that of a serving primary does.
    Primary,
}

fn check_command(state: &mut LaneState, call: &Call<'_>) -> Result<Use, Refusal> {
    use ServeCommand as On;
    let Call { connection: id, spec, args, .. } = *call;
    let connection = state.clients.connections.running(id);
    let level = connection.session.level;
    let may_walk =
        connection.transaction.is_none() && connection.session.port_kind == PortKind::Main;
    match spec.run {
        Run::Store(_) if spec.access == Access::Neither && spec.keys == Keys::None => {
            let changes_cluster = spec.flags.contains(Flags::JOB) || spec.name == "script|flush";
            if changes_cluster { Err(Refusal::NeedsPrimary) } else { Ok(Use::Node) }
        }
        Run::Store(_) => check_read(state, spec, args, level, may_walk).map(|()| Use::Replicas),
        Run::Serve(On::Exec) => check_transaction(state, id).map(|()| Use::Replicas),
        Run::Serve(On::With) => {
            let words = args.from(2);
            // WITH itself reports what is wrong with its arguments.
            let Ok(inner) = table::resolve(words) else { return Ok(Use::Node) };
            let is_async = parse::is(&args[1], Level::Async.name());
            let level = if is_async { Level::Async } else { Level::Strong };
            check_read(state, inner, Args::new(words, &[]), level, false).map(|()| Use::Replicas)
        }
        Run::Serve(On::Watch) => Err(Refusal::NeedsPrimary),
        Run::Serve(On::Client | On::Multi | On::Time | On::Unwatch) => Ok(Use::Node),
        Run::Serve(_) => Ok(Use::Primary),
    }
}

/// Checks whether a command may run as a stale read. `may_walk` allows commands on the whole database.
fn check_read(
    state: &LaneState,
    spec: &CommandSpec,
    args: Args<'_>,
    level: Level,
    may_walk: bool,
) -> Result<(), Refusal> {
    if spec.access == Access::Write {
        return Err(Refusal::Writes);
    }
    let is_open_ended = spec.runs_script() && may_reach_any_key(state, &args[1]);
    if !may_be_stale(spec, args) || is_open_ended || (spec.is_on_databases() && !may_walk) {
        return Err(Refusal::NeedsPrimary);
    }
    if level.max(class_level(state.store.classes(), spec, args)) != Level::Async {
        return Err(Refusal::NeedsReplicas);
    }
    let reads = &state.cluster.replica_reads;
    let is_complete = if spec.is_on_databases() || !state.cluster.is_spread {
        reads.complete_shards() == SHARD_COUNT
    } else {
        // The keys of a bulk command are too many for one turn. Their requests are checked one by one.
        let mut keys = spec.keys_of(args).take(KEYS_CHECKED_MAX);
        keys.all(|at| reads.complete_holder(Slot::of(&args[at])).is_some())
    };
    if is_complete { Ok(()) } else { Err(Refusal::LacksShard) }
}

/// Whether a script may access undeclared keys. Such a script would check out values and put them back over replicated
/// changes, or find a replica's database empty.
fn may_reach_any_key(state: &LaneState, script: &[u8]) -> bool {
    // On a node with one lane, a script may walk over a database even if it may use no undeclared key.
    state.tasks.scripts.allows_undeclared_keys(script)
        || (state.is_alone() && !state.config.live.script_allow_undeclared_keys)
}

fn check_transaction(state: &mut LaneState, id: ConnectionId) -> Result<(), Refusal> {
    let connection = state.clients.connections.running(id);
    if !connection.session.watched.is_empty() {
        return Err(Refusal::NeedsPrimary);
    }
    let level = connection.session.level;
    let Some(mut transaction) = connection.transaction.take() else { return Ok(()) };
    let commands = transaction.commands_mut();
    let checked = commands.requests.iter().try_for_each(|request| match request.spec.run {
        Run::Serve(_) if request.spec.may_replicate() => Err(Refusal::NeedsPrimary),
        Run::Serve(_) => Ok(()),
        Run::Store(_) => {
            let mut words = Slices::new();
            commands.slices(request, &mut words);
            check_read(state, request.spec, Args::new(&words, &[]), level, false)
        }
    });
    // The commands may have been queued while the node had its lease.
    commands.requests.iter_mut().for_each(|request| request.access_options.marks_used = false);
    state.clients.connections.get(id).expect("looked up above").transaction = Some(transaction);
    checked
}

/// Counts a stale read and returns its target. If the read takes several steps, its connection is registered to be
/// closed should a replica lose its data. In `spread`, the parts of a read without a single target find no owner, and
/// are later diverted to local replicas.
fn begin_read(state: &mut LaneState, call: &Call<'_>) -> Target {
    let Call { connection: id, spec, target, routed, .. } = *call;
    let (reads, is_by_key) = (&mut state.cluster.replica_reads, spec.merge.is_by_key());
    reads.note_stale_read();
    if spec.runs_script() || !(is_by_key || routed.is_some()) {
        reads.outage_mut().guard(id);
    }
    match routed.and_then(|key| reads.nearest(key.slot, FloorAge::STALE)) {
        _ if target == Target::Slices => target,
        _ if is_by_key && state.cluster.is_spread => Target::Several,
        Some(lane) if lane == state.lane => Target::Here,
        Some(lane) => Target::Lane(lane),
        None => target,
    }
}

/// Refuses a command. A connection that normally `closes` when the node is down stays open, because a client that
/// multiplexes it would resend the command and never get to its reads. Such a connection gets the errors of a Redis
/// replica, since its client knows no others.
fn refuse(
    state: &mut LaneState,
    call: &Call<'_>,
    refusal: Refusal,
    closes: bool,
) -> Admission<Option<Target>> {
    let Call { connection: id, spec, args, .. } = *call;
    let code = match refusal {
        _ if !closes => "CLUSTERDOWN",
        Refusal::Writes => "READONLY",
        Refusal::NeedsPrimary | Refusal::NeedsReplicas | Refusal::LacksShard => "MASTERDOWN",
    };
    let consequence = match refusal {
        Refusal::Writes => "it only answers reads",
        Refusal::NeedsPrimary => "this command needs a primary",
        Refusal::NeedsReplicas => "only async reads are answered",
        Refusal::LacksShard => "it has no complete replica of a shard that the command reads",
    };
    let error = check::command(state, id, spec, args.from(0)).err().unwrap_or_else(|| {
        state.cluster.role_check.note_refusal();
        CommandError::Text(format!(
            "{code} This node cannot reach a majority of the Raft voters, and {consequence}. The command has not run."
        ))
    });
    state.clients.mute(id);
    state.reject_command(id, spec, error);
    state.clients.unmute(id);
    Err(Stop::Refused)
}
