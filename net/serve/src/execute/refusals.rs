//! This module refuses commands before a handler runs: unknown commands, commands on the wrong port, commands that the
//! client may not run, and writes without memory. Handlers produce their own errors.

use ringlane_base::{LaneId, Shard, Slot};
use ringlane_cluster_copies::fresh::FloorAge;
use ringlane_command::caching::NOT_UPGRADED;
use ringlane_command::{
    Access, Args, CommandError, CommandSpec, Flags, FormedKeys, Keys, Merge, parse, table,
};
use ringlane_io::listeners::PortKind;
use ringlane_io::ring::ConnectionId;
use ringlane_memory::LaneMemory;
use ringlane_resp::Version;

use crate::access::{check, misspelt};
use crate::clients::connection::Connection;
use crate::execute::call::{Call, Target};
use crate::execute::web_guard::is_web_request;
use crate::lane::state::LaneState;
use crate::nodes::reads::outage::Stage;
use crate::nodes::state::Nodes;
use crate::shared::redirect;

const FORMED_KEYS: &str = "CROSSSLOT The BY and GET patterns may name keys in other slots: use \
    the sorted key's hash tag in each pattern. Or lift this limit with \
    `ringlane cluster layout single`";
const WHOLE_IN_TRANSACTION: &str = "ERR Commands on whole databases run on all nodes and cannot be \
    part of a transaction: send them before MULTI or after EXEC. Or lift this limit with \
    `ringlane cluster layout single`";
/// The error on a lane port for keys in several slots.
pub const CROSS_SLOT: &str = "CROSSSLOT Keys in request don't hash to the same slot";
/// The variant of `CROSS_SLOT` for the main port of a cluster, whose clients may not know about slots.
pub const CROSS_SLOT_ON_MAIN_PORT: &str = "CROSSSLOT Keys in request don't hash to the same slot: in a cluster the keys need a common \
     hash tag, as in {user:1}:cart {user:1}:name. Or lift this limit with `ringlane cluster layout single`";

/// The variant for a transaction that `split-transactions` would allow.
pub const CROSS_SLOT_IN_BATCH: &str = "CROSSSLOT Keys in request don't hash to the same slot: in a cluster the keys need a common \
     hash tag, as in {user:1}:cart {user:1}:name. Set `split-transactions yes` if the transaction need only be atomic within \
     each slot. Or lift this limit with `ringlane cluster layout single`";

/// Answers a command whose arguments were discarded as they arrived, because there was no memory for them.
#[cold]
pub(super) fn refuse_discarded(state: &mut LaneState, id: ConnectionId) {
    state.store.note_refused();
    reject(state, id, None, CommandError::OutOfMemory);
}

/// Refuses a request that could not be resolved to a command. If the client is in a transaction, the transaction is
/// aborted too.
pub(super) fn reject(
    state: &mut LaneState,
    id: ConnectionId,
    named: Option<&CommandSpec>,
    error: CommandError,
) {
    let error = state.spoil_transaction(id, named, error);
    state.metrics.stats.rejected_commands += 1;
    if let CommandError::WrongArity(name) = error
        && let Some(spec) = table::find(name.as_bytes())
    {
        state.metrics.stats.rejected(spec.id);
    }
    state.clients.mute(id);
    state.refuse(id, &error);
    state.clients.unmute(id);
}

impl LaneState {
    /// Refuses an unknown command, or one with the wrong number of arguments. An HTTP request closes the connection
    /// instead.
    #[cold]
    pub fn refuse_unresolved(&mut self, id: ConnectionId, args: Args<'_>) {
        let connection = self.clients.connections.running(id);
        let unsupported_error =
            self.shared.cluster_state.as_ref().and_then(|_| unsupported_error(args));
        let named = args.get(0).and_then(table::lookup);
        let may_ask = connection.session.authenticated
            || named.is_some_and(|spec| spec.flags.contains(Flags::NO_AUTH));
        let error = match unsupported_error.or_else(|| misspelt::resolve(args.from(0)).err()) {
            Some(error) if may_ask => error,
            Some(_) | None => check::not_logged_in(&connection.session),
        };
        let peer = connection.session.peer;
        // Browsers cannot connect to a Unix socket, so it needs no protection from web pages.
        if is_web_request(&args[0]) && !peer.is_unix() {
            self.metrics.warn_of_web_request(&self.store, peer);
            return self.close(id);
        }
        reject(self, id, named, error);
    }

    /// Whether a lane that owns the command's keys refuses writes for lack of memory. Another lane checks this itself
    /// when the command arrives, unless the command is queued until EXEC.
    pub fn lacks_memory(&mut self, target: Target, in_transaction: bool) -> bool {
        match target {
            Target::Here => self.store.refuses_writes(),
            // A lane of another node checks its memory itself, when the transaction runs there.
            Target::Lane(lane) => {
                let neighbour = self.shared.memory.lanes().get(lane.index());
                in_transaction && neighbour.is_some_and(LaneMemory::is_full)
            }
            Target::Several | Target::Slices => self.is_full() || self.shared.memory.is_full(),
        }
    }

    /// Whether the node should refuse writes on account of this lane. In the layout `spread`, a lane without a primary
    /// shard does not count: it runs no write, and after a restart it has no way to evict until its primaries do.
    #[inline]
    pub fn is_full(&mut self) -> bool {
        self.store.refuses_writes()
            && (!self.cluster.is_spread
                || !self.store.is_passive() && self.store.own_shards().next().is_some())
    }

    /// Whether a command has exactly one key and this lane owns it, so that it is valid on any port.
    #[inline]
    pub fn is_at_right_port(&mut self, call: &Call<'_>) -> bool {
        let Call { connection: id, spec, target, routed, .. } = *call;
        let Some(routed) = routed else { return false };
        if target != Target::Here
            || spec.keys != Keys::First
            || spec.formed_keys.is_some()
            || awaits_upgrade(self.cluster.nodes.as_deref(), spec)
        {
            return false;
        }
        self.note_written(id, spec, std::iter::once(routed.slot));
        true
    }

    /// Returns the error for keys that this port does not accept: keys of several slots or, on a lane port, of another
    /// lane. It also refuses commands that some nodes do not know.
    #[cold]
    pub fn wrong_port(
        &mut self,
        id: ConnectionId,
        spec: &'static CommandSpec,
        args: Args<'_>,
    ) -> Option<CommandError> {
        let mut slots =
            spec.keys_of(args).map(|index| Slot::of(args.get(index).unwrap_or_default()));
        let connection = self.clients.connections.running(id);
        let at_lane_port = connection.session.port_kind == PortKind::Lane;
        let in_transaction = connection.transaction.is_some();
        let is_batch =
            in_transaction && connection.session.watched.is_empty() && spec.is_divisible();
        if self.cluster.is_spread {
            if awaits_upgrade(self.cluster.nodes.as_deref(), spec) {
                return Some(NOT_UPGRADED);
            }
            let words = args.from(0);
            if spec.formed_keys(words.len(), |index| words[index]) == FormedKeys::Any {
                self.metrics.stats.cross_slots += 1;
                return Some(CommandError::Fixed(FORMED_KEYS));
            }
            if in_transaction
                && !at_lane_port
                && spec.is_on_databases()
                && !spec.flags.contains(Flags::NO_MULTI)
            {
                return Some(CommandError::Fixed(WHOLE_IN_TRANSACTION));
            }
            if at_lane_port && spec.is_on_databases() && connection.caller.is_none() {
                let now = self.store.now().steady;
                return self
                    .cluster
                    .shard_moves
                    .admit(&mut connection.session, spec, args, &self.cluster.owners, now)
                    .err();
            }
        }
        self.note_written(id, spec, spec.keys_of(args).map(|index| Slot::of(&args[index])));
        let first = slots.next()?;
        if !slots.all(|slot| slot == first) {
            let in_parts = matches!(spec.merge, Merge::Ordered | Merge::Sum)
                || spec.overwrites_pairs()
                || spec.flags.contains(Flags::INVALIDATES);
            let is_split = is_batch && self.config.live.splits_transactions;
            if in_parts && !at_lane_port && (!in_transaction || is_split) {
                return None;
            }
            self.metrics.stats.cross_slots += 1;
            return Some(CommandError::Fixed(if at_lane_port {
                CROSS_SLOT
            } else if is_batch {
                CROSS_SLOT_IN_BATCH
            } else {
                CROSS_SLOT_ON_MAIN_PORT
            }));
        }
        // If the slot has no owner, the command waits for one, on any port.
        if !at_lane_port || self.owns(first) { None } else { self.moved(id, first) }
    }

    /// Records the shards that a connection writes to, for WAIT.
    #[inline]
    pub fn note_written(
        &mut self,
        id: ConnectionId,
        spec: &CommandSpec,
        slots: impl Iterator<Item = Slot>,
    ) {
        if self.cluster.is_spread
            && spec.may_replicate()
            && let Some(connection) = self.clients.connections.get(id)
        {
            let written = &mut connection.session.written;
            slots.for_each(|slot| written.insert(Shard::of(slot)));
        }
    }

    /// Returns the MOVED error for a slot of another lane, with the address of that lane's port, or None if the slot
    /// has no owner at the moment. It is also None while the node answers stale reads, which it does at any port.
    pub fn moved(&mut self, id: ConnectionId, slot: Slot) -> Option<CommandError> {
        let owner = self.cluster.owners.lane_of(slot);
        let session = &mut self.clients.connections.get(id)?.session;
        let is_stale = session.at_replica == Some(FloorAge::STALE)
            || self.cluster.replica_reads.outage().stage() == Stage::Down;
        if owner == LaneId::NOBODY || is_stale {
            return None;
        }
        let address = match &self.cluster.nodes {
            Some(nodes) => redirect::in_cluster(nodes.topology()?, slot, session)?,
            None => redirect::standalone(&self.shared, owner, session),
        };
        self.metrics.stats.moved += 1;
        session.knows_map_after = 0;
        Some(CommandError::Text(format!("MOVED {} {address}", slot.number())))
    }
}

/// Whether a command could reach a node of an older protocol that does not know it.
#[inline]
pub fn awaits_upgrade(nodes: Option<&Nodes>, spec: &CommandSpec) -> bool {
    let protocol = || {
        if spec.flags.contains(Flags::PROTOCOL_5) {
            5
        } else if spec.flags.contains(Flags::ON_REFUSED_WRITES) {
            4
        } else {
            3
        }
    };
    nodes.is_some_and(|it| spec.flags.contains(Flags::NEEDS_UPGRADE) && !it.speaks(protocol()))
}

/// Returns the error for a command that a RESP2 subscriber or a monitor may not run.
pub fn forbidden(connection: &Connection, spec: &CommandSpec) -> Option<CommandError> {
    let listens = connection.listening.is_some() && connection.session.version == Version::Resp2;
    if listens && !spec.flags.contains(Flags::WHILE_SUBSCRIBED) {
        let name = spec.name;
        return Some(CommandError::Text(format!(
            "ERR Can't execute '{name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / \
             RESET are allowed in this context"
        )));
    }
    let touches_keys = spec.access != Access::Neither || spec.may_replicate();
    (connection.monitor && touches_keys)
        .then_some(CommandError::Fixed("ERR Replica can't interact with the keyspace"))
}

const SLOTS: &str =
    "slots are assigned automatically by node weight; see `ringlane cluster weights`";
pub const REPLICAS: &str = "replicas are assigned automatically; see `ringlane cluster status`";
const EPOCHS: &str = "the Raft leader chooses the primaries; see `ringlane cluster status`";
const TAKE_OVER: &str =
    "failover is automatic; use `ringlane cluster drain` to move primaries off a node";

/// The commands with which Redis users manage a cluster, each with an explanation of what Ringlane does instead.
const UNSUPPORTED_CLUSTER_COMMANDS: &[(&str, &str)] = &[
    ("cluster|addslots", SLOTS),
    ("cluster|addslotsrange", SLOTS),
    ("cluster|bumpepoch", EPOCHS),
    ("cluster|cancelslotmigrations", SLOTS),
    ("cluster|count-failure-reports", EPOCHS),
    ("cluster|delslots", SLOTS),
    ("cluster|delslotsrange", SLOTS),
    ("cluster|failover", TAKE_OVER),
    ("cluster|flushslots", SLOTS),
    ("cluster|forget", "use `ringlane cluster remove` to remove a node"),
    ("cluster|getslotmigrations", SLOTS),
    (
        "cluster|meet",
        "nodes find each other through the `join` setting; see `ringlane cluster status`",
    ),
    ("cluster|migrateslots", SLOTS),
    ("cluster|migration", SLOTS),
    ("cluster|replicate", REPLICAS),
    ("cluster|reset", "use `ringlane cluster remove` to remove a node"),
    ("cluster|saveconfig", EPOCHS),
    ("cluster|set-config-epoch", EPOCHS),
    ("cluster|setslot", SLOTS),
    ("cluster|syncslots", SLOTS),
    ("failover", TAKE_OVER),
    ("psync", REPLICAS),
];

/// Returns a cluster node's error for a command in `UNSUPPORTED_CLUSTER_COMMANDS`.
fn unsupported_error(args: Args<'_>) -> Option<CommandError> {
    let asks_for = |name: &str| {
        let (command, subcommand) = name.split_once('|').unwrap_or((name, ""));
        let is_subcommand = |word| args.get(1).is_some_and(|argument| parse::is(argument, word));
        parse::is(&args[0], command) && (subcommand.is_empty() || is_subcommand(subcommand))
    };
    let (name, instead) = UNSUPPORTED_CLUSTER_COMMANDS.iter().find(|(name, _)| asks_for(name))?;
    let name = name.to_ascii_uppercase().replace('|', " ");
    Some(CommandError::Text(format!("ERR {name} is not supported: {instead}")))
}
