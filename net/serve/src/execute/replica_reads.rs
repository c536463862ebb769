//! This module routes the commands of a connection that reads from replicas, before `dispatch` or the fast path runs
//! them. A command that has to wait is returned to its connection's input, and is routed again later.

use ringlane_base::{Database, LaneId, Slot};
use ringlane_cluster_copies::fresh::{FloorAge, Reads, Route};
use ringlane_command::{Access, CommandSpec, Group, Run, ServeCommand};
use ringlane_io::listeners::PortKind;
use ringlane_io::ring::ConnectionId;
use ringlane_session::Session;
use ringlane_store::{Classes, KEY_BYTES_MAX};

use crate::access::check;
use crate::caching::policy::needs_primary;
use crate::clients::connection::{Connection, Connections};
use crate::clients::parked::{Reason, Wait};
use crate::clients::role_check::RoleCheck;
use crate::execute::call::{Call, Target};
use crate::execute::checks::ClientChecks;
use crate::execute::overtaking::has_several_slots;
use crate::lane::state::LaneState;
use crate::nodes::reads::{FreshnessWait, ReplicaReads, runs_at_replicas};
use crate::nodes::role::Role;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Placement {
    /// The command runs as it would for any other connection.
    Usual,
    Replica(Target, FloorAge),
    Waits,
}

/// Whether this module has to route a connection's commands. Causal reads need it even on a node without replicas,
/// because a pipeline's reads would otherwise run on several lanes in any order.
#[inline]
pub(super) fn concerns(session: &Session, role_check: &RoleCheck, is_in_cluster: bool) -> bool {
    session.reader.is_active()
        && session.port_kind == PortKind::Main
        && ((is_in_cluster && role_check.role() != Role::Primary)
            || session.reader.reads() == Reads::Causal)
}

/// Decides whether a command runs at a replica, and parks its connection if it has to wait first. After dispatching a
/// read at a replica, the caller must call `finish`.
pub(super) fn place(state: &mut LaneState, call: &Call<'_>) -> Placement {
    let Call { connection: id, spec, target, routed, args } = *call;
    let Some(connection) = state.clients.connections.get(id) else {
        return Placement::Usual;
    };
    let checks = ClientChecks::of(connection);
    let uses_data = spec.access != Access::Neither || may_write(spec);
    if !uses_data
        || (checks.in_transaction && spec.is_queued())
        || !check::permits(&connection.session, spec, args.from(0), state.store.classes())
    {
        return Placement::Usual;
    }
    let needs_no_locks = match target {
        Target::Here | Target::Lane(_) => routed.is_some(),
        Target::Several => spec.merge.is_by_key(),
        Target::Slices => false,
    };
    let is_possible = needs_no_locks
        && !checks.is_tracking
        && !checks.needs_acks
        && state.clients.pause.is_none()
        && !spec.keys_of(args).any(|at| needs_primary(state.store.classes(), &args[at]))
        && !matches!(state.cluster.role_check.role(), Role::Changing { .. });
    let keys =
        || is_possible.then(|| spec.keys_of(args)).into_iter().flatten().map(|at| args.from(at)[0]);
    let mut router =
        Router::new(&mut state.cluster.replica_reads, state.lane, &state.cluster.role_check);
    let (route, age) = router.route(connection, spec, keys().map(Slot::of));
    let session = &connection.session;
    let is_bridged = route == Route::Primary
        && session.is_of_replica()
        && is_possible
        && runs_at_replicas(spec)
        && !may_write(spec)
        && session.watched.is_empty()
        && router.reads.bridges_failover(&session.reader);
    let (route, age) = if is_bridged {
        router.reads.note_stale_read();
        (Route::Replica, FloorAge::STALE)
    } else {
        (route, age)
    };
    match route {
        Route::Primary => return Placement::Usual,
        Route::Replica => {
            for key in keys() {
                if router.reads.nearest(Slot::of(key), age).is_some() {
                    router.note_read(&connection.session, spec, key);
                }
            }
            connection.session.at_replica = Some(age);
            // The keys of one slot are read in one step, so that no write falls between them.
            return match routed
                .filter(|_| !spec.merge.is_by_key() || !has_several_slots(spec, args))
            {
                Some(key) => router.at_holder(key.slot, age),
                None => Placement::Replica(Target::Several, age),
            };
        }
        Route::AwaitReplies => connection.parked.add(Reason::Replies),
        Route::AwaitFresh { source, floor, deadline } => {
            let wait = FreshnessWait { source, floor, deadline };
            state.clients.parked.park(connection, Wait::FreshReplica(wait));
            router.reads.begin_wait(wait, &mut state.exchange.mailer);
        }
    }
    Placement::Waits
}

pub(super) fn finish(connections: &mut Connections, id: ConnectionId) {
    if let Some(connection) = connections.get(id) {
        connection.session.at_replica = None;
    }
}

/// Marks keys that were read at replicas as recently used on their primary. Those that have expired are removed.
pub fn use_keys(state: &mut LaneState, keys: Vec<(Database, Vec<u8>)>) {
    for (database, key) in keys {
        if database.0 < state.config.handler_limits.databases && key.len() <= KEY_BYTES_MAX {
            let key = state.store.key(database, &key);
            if state.owns(key.slot) && !state.tasks.locks.is_closed(key.slot) {
                // `touch` also extends a sliding expiry, which is a write, so the node must be allowed to write.
                if state.cluster.role_check.admits_all() {
                    state.store.touch(&key);
                }
            }
        }
    }
}

/// The parts of the lane that route a read during one turn.
pub(super) struct Router<'a> {
    reads: &'a mut ReplicaReads,
    lane: LaneId,
    admits_all: bool,
}

impl<'a> Router<'a> {
    pub fn new(reads: &'a mut ReplicaReads, lane: LaneId, role_check: &RoleCheck) -> Self {
        Self { reads, lane, admits_all: role_check.admits_all() }
    }

    /// Routes a command of the fast path. It never parks the connection, so after `Placement::Waits` the caller must
    /// pass the command to `place`.
    #[inline(never)]
    pub fn place_plain(
        &mut self,
        connection: &mut Connection,
        spec: &CommandSpec,
        slot: Slot,
        key: &[u8],
        classes: &Classes,
    ) -> Placement {
        let (route, age) = self.route(
            connection,
            spec,
            std::iter::once(slot).filter(|_| !needs_primary(classes, key)),
        );
        match route {
            Route::Primary if self.admits_all => Placement::Usual,
            Route::Replica => {
                self.note_read(&connection.session, spec, key);
                self.at_holder(slot, age)
            }
            Route::Primary | Route::AwaitReplies | Route::AwaitFresh { .. } => Placement::Waits,
        }
    }

    #[inline]
    fn route(
        &self,
        connection: &mut Connection,
        spec: &CommandSpec,
        slots: impl Iterator<Item = Slot>,
    ) -> (Route, FloorAge) {
        let (is_owed, session) = (connection.replies.places_waiting() > 0, &mut connection.session);
        if may_write(spec) {
            return (session.reader.route_write(is_owed), FloorAge::default());
        }
        // A client that watches keys reads from the primary, because WATCH would not notice that a replica's value was
        // already outdated.
        let is_possible = runs_at_replicas(spec) && session.watched.is_empty();
        self.reads.route(&mut session.reader, slots.filter(|_| is_possible), is_owed)
    }

    #[inline]
    fn note_read(&mut self, session: &Session, spec: &CommandSpec, key: &[u8]) {
        // Commands such as EXISTS and TTL do not mark their key as used.
        let is_use = session.access_options.marks_used
            && !matches!(spec.group, Group::Generic | Group::Server);
        self.reads.note_read(session.database, key, is_use && key.len() <= KEY_BYTES_MAX);
    }

    #[inline]
    fn at_holder(&self, slot: Slot, age: FloorAge) -> Placement {
        let target = |lane| if lane == self.lane { Target::Here } else { Target::Lane(lane) };
        self.reads
            .nearest(slot, age)
            .map_or(Placement::Usual, |lane| Placement::Replica(target(lane), age))
    }
}

/// Whether a command may write. This includes PFCOUNT, which stores its result in the key.
#[inline]
fn may_write(spec: &CommandSpec) -> bool {
    match spec.run {
        Run::Store(_) => spec.may_replicate() || spec.runs_script(),
        Run::Serve(command) => matches!(command, ServeCommand::Exec | ServeCommand::With),
    }
}
