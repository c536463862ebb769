//! This file connects `Table`, `Router` and `HeldWork` to the lane.

use std::sync::Arc;

use ringlane_base::{LaneId, Shard, ShardSet, Slot};
use ringlane_cluster_copies::fresh::FloorAge;
use ringlane_cluster_core::interface::Published;
use ringlane_cluster_core::{Epoch, Topology};
use ringlane_command::{Args, CommandError, Flags};
use ringlane_io::clock;
use ringlane_io::ring::ConnectionId;
use ringlane_message::exec_options::Slices;
use ringlane_message::gather::{Broadcast, Kind, Recipient};
use ringlane_message::lane_message::{Abandoned, LaneMessage, RemoteTransaction, Returned, Settle};
use ringlane_message::parcel::{Parcel, Request, ReturnTo};
use ringlane_message::waits::Unblock;
use ringlane_settings::{Catalog, Settings};
use ringlane_store::Store;

use crate::access::check;
use crate::clients::connection::Phase;
use crate::clients::departure::{expects_no_reply, has_given_up};
use crate::documents::barrier;
use crate::lane::state::{LaneBudget, LaneCluster, LaneConfig, LaneState};
use crate::nodes::adapter::fallback;
use crate::nodes::adapter::lag::exchange_lag;
use crate::nodes::adapter::messages::with_publisher;
use crate::nodes::everywhere::{self, Withdrawn};
use crate::nodes::outputs::Output;
use crate::nodes::publisher::Publisher;
use crate::nodes::replication::Parts;
use crate::nodes::routing::Router;
use crate::nodes::state::args_max;
use crate::nodes::table::Table;
use crate::nodes::work::{self, Work};
use crate::nodes::{held, replication};
use crate::replies::owner;
use crate::shared::directory;
use crate::shared::state::Shared;
use crate::wait::queues::Departed;

const REPLICA_LOST: CommandError =
    CommandError::Fixed("TRYAGAIN This node's replica has just begun a full sync");

/// The table and the owners.
impl LaneState {
    /// Runs first in each turn, so that the owners stay the same while commands run.
    #[inline]
    pub fn look_at_table(&mut self) {
        if self.cluster.nodes.is_some() {
            self.follow_cluster_state();
            exchange_lag(self);
        }
    }

    fn follow_cluster_state(&mut self) {
        let (Some(nodes), Some(cluster_state)) =
            (&mut self.cluster.nodes, &self.shared.cluster_state)
        else {
            return;
        };
        let now = clock::since_boot();
        self.cluster.replica_reads.begin_turn(now);
        nodes.table.set_lease(now < cluster_state.writes_until());
        self.cluster.is_in_doubt = nodes.advance_to(now);
        if let Some(replicas) = nodes.replication.replicas_mut() {
            replicas.set_lease(nodes.table.has_lease());
        }
        let resigns = cluster_state.resigns() && !nodes.replication.has_resigned();
        let (has_started, is_loading) =
            (nodes.replicas().is_some(), self.storage.disk.is_loading());
        // A lane that has loaded its keys starts replication with the table that it may have already.
        let known = if has_started || is_loading { nodes.table.version() } else { 0 };
        if let Some(table) = cluster_state.newer_than(known) {
            let found = self.shared.disk.found.get();
            let replicates =
                has_started || (!is_loading && found.is_none_or(|it| it.can_begin(&table)));
            let is_new = table.version != nodes.table.version();
            // Until then it only routes, and only once it has caught up with the Raft log.
            let routes = nodes.table.version() > 0 || directory::is_current(&table);
            if replicates || (is_new && routes) {
                self.adopt_table(table, replicates);
            } else if is_new {
                // A lane without a table serves nothing, so the node may have its lease.
                return cluster_state.adopt(self.lane, table.version);
            }
        }
        if let Some(nodes) = self.cluster.nodes.as_mut().filter(|it| !it.newer_users.is_empty()) {
            for peer in nodes.newer_users.release(self.config.live.users.version(), nodes.now) {
                nodes.set_paused(peer, false);
            }
        }
        if resigns
            && let Some(nodes) = self.cluster.nodes.as_mut().filter(|it| it.replicas().is_some())
        {
            nodes.replication.resign(&mut self.store, nodes.now);
            self.apply_replication();
        }
        if self.cluster.nodes.as_ref().is_some_and(|nodes| nodes.table.is_stale()) {
            self.update_owners();
        }
        if self.cluster.nodes.as_ref().is_some_and(|nodes| nodes.silent_peers.is_due()) {
            fallback::leave_silent_peers(self);
        }
        self.route_held();
    }

    /// Routes by a table from now on. Unless the lane `replicates`, it leaves the keys of its store alone.
    fn adopt_table(&mut self, new: Arc<Published>, replicates: bool) {
        let has_new_catalog = self.storage.caching.catalog().adopt(new.table.classes());
        if has_new_catalog {
            share_catalog(&self.config.settings, &self.shared);
        }
        // The users of a table reach the settings before it is published.
        self.refresh_settings();
        let Some(nodes) = &mut self.cluster.nodes else { return };
        let at_risk = nodes.table.writes_at_risk(&new);
        if !at_risk.is_empty() {
            for connection in self.clients.connections.iter_mut() {
                connection.session.written.note_new_primaries(&at_risk);
            }
        }
        let layout_of = |table: &Topology| (table.is_single(), table.layout().since());
        let (old_layout, new_layout) =
            (nodes.table.topology().map(layout_of), layout_of(&new.table));
        let has_single = nodes.table.is_single() || new.table.is_single();
        let (version, peers) = (new.version, nodes.transport.peers_mut());
        let is_new_identity =
            nodes.table.adopt(Arc::clone(&new), peers, &mut self.exchange.mailer, nodes.now);
        let has_new_layout = has_single && (is_new_identity || old_layout != Some(new_layout));
        adopt_write_policy(&nodes.table, &mut self.store);
        self.config.limits.args_max = args_max(Some(nodes));
        // They also replace those that a journal has left.
        self.store.set_classes(&self.storage.caching.catalog().decoded().classes);
        if has_new_layout {
            nodes.unconfirmed = Default::default();
        }
        with_publisher(self, Publisher::follow_table);
        if is_new_identity && old_layout.is_some() && !has_single {
            // The other nodes forget what the former identity has missed.
            self.on_messages_lost(None);
        }
        if replicates {
            replicate_by(self, new, is_new_identity, has_new_layout);
        }
        if has_new_layout {
            self.refresh_settings();
            close_for_layout(self);
        }
        self.apply_replication();
        if self.cluster.nodes.as_ref().is_some_and(|nodes| nodes.table.is_stale()) {
            self.update_owners();
        }
        turn_away_fetching(self);
        // Blocked commands and watches leave with their keys.
        let (owners, lane) = (Arc::clone(&self.cluster.owners), self.lane);
        for (from, mut parcel) in
            self.take_waiting(|_, slot| has_new_layout || owners.lane_of(slot) != lane)
        {
            parcel.held_since = None;
            self.turn_away(from, Work::Request(parcel));
        }
        for watch in self.watchers.watches.ids_with(|slot| owners.lane_of(*slot) != lane) {
            self.unwatch(watch);
        }
        if let Some(cluster_state) = &self.shared.cluster_state {
            cluster_state.adopt(lane, version);
        }
        barrier::on_table_adopted(&self.cluster, &self.shared, self.lane);
    }

    pub(super) fn update_owners(&mut self) {
        let Some(nodes) = &mut self.cluster.nodes else { return };
        nodes.held.mark_due();
        let takes_writes = |shard| nodes.replication.takes_writes(shard);
        let Some(new) = nodes.table.compute_owners(nodes.transport.peers(), takes_writes) else {
            return;
        };
        let (table, peers) = (&nodes.table, nodes.transport.peers());
        let has_failed = |shard| {
            let primary = table.topology().and_then(|it| it.primary(shard));
            primary.is_some_and(|it| table.number_of(it, peers) == LaneId::NOBODY)
        };
        nodes.held.patience_mut().follow(&new, table.has_lease(), has_failed, nodes.now);
        self.cluster.replica_reads.choose_peers(&nodes.table, nodes.transport.peers());
        let (old, lane) = (Arc::clone(&self.cluster.owners), self.lane);
        if Shard::all().any(|it| old.lane_of_shard(it) == lane && new.lane_of_shard(it) != lane) {
            // This lane no longer sees the changes of a shard, so tracking clients have to drop their caches.
            self.watchers.invalidate_all(None);
            let sessions = self.clients.connections.iter_mut().map(|it| &mut it.session);
            self.cluster.shard_moves.note_loss(sessions, self.store.now().steady);
        }
        if Shard::all().any(|it| old.lane_of_shard(it) != new.lane_of_shard(it)) {
            self.cluster.shard_moves.note_move();
        }
        self.touch_watches(|slot| old.lane_of(slot) != new.lane_of(slot));
        self.watchers.tracking.on_new_owners(&old, &new, &mut self.exchange.mailer);
        self.set_owners(Arc::new(new));
        turn_away_fetching(self);
    }

    /// Fails the next EXEC of the clients that watch keys in these slots, because a change may have gone unnoticed.
    pub(super) fn touch_watches(&mut self, is_affected: impl Fn(Slot) -> bool) {
        if self.watchers.watches.connections() == 0 {
            return;
        }
        for connection in self.clients.connections.iter_mut() {
            if connection.session.watched.slots().iter().any(|slot| is_affected(*slot)) {
                connection.session.watch_touched = true;
            }
        }
    }

    /// Returns a lane's waiting work for shards that it no longer routes here, and confirms the handover.
    pub fn on_settle(&mut self, from: LaneId, wanted: &Settle) {
        let mut shards = ShardSet::default();
        shards.extend(wanted.shards.iter().copied());
        owner::run_now(self, |of, slot| {
            of == from && slot.is_some_and(|it| shards.has(Shard::of(it)))
        });
        let blocked = self.take_waiting(|of, slot| of == from && shards.has(Shard::of(slot)));
        let fetching = self.storage.fetches.withdraw(&mut self.store, |of, parcel| {
            of == from
                && parcel.requests[0].at_replica.is_none()
                && work::route_of(parcel).is_some_and(|(slot, _)| shards.has(Shard::of(slot)))
        });
        let Some(nodes) = &mut self.cluster.nodes else { return };
        for (_, parcel) in blocked.into_iter().chain(fetching) {
            self.exchange
                .mailer
                .post(from, held::returning(Work::Request(parcel), &nodes.table, false));
        }
        nodes.held.return_to_sender(from, &shards, &nodes.table, &mut self.exchange.mailer);
        self.exchange.mailer.post(from, LaneMessage::Settled(wanted.version));
    }
}

/// Work that is sent, held or returned.
impl LaneState {
    /// Sends a request to the lane that owns its key, or holds it while no lane does.
    #[inline]
    pub fn request(
        &mut self,
        to: LaneId,
        mut request: Request,
        args: &[&[u8]],
        blobs: &[bytes::Bytes],
    ) {
        if to == LaneId::NOBODY {
            return self.hold_request(request, args, blobs);
        }
        if let Some(nodes) = self.cluster.nodes.as_ref().filter(|_| self.cluster.is_spread) {
            Router::new(&nodes.table, &self.cluster.owners).stamp_request(&mut request, args);
        }
        self.exchange.mailer.request(to, request, args, blobs);
    }

    #[cold]
    fn hold_request(&mut self, request: Request, args: &[&[u8]], blobs: &[bytes::Bytes]) {
        let mut parcel = Box::<Parcel>::default();
        parcel.push(request, args, blobs);
        self.hold(self.lane, Work::Request(parcel));
    }

    /// Sends a transaction to the lane that owns its slot, or holds it while no lane does.
    pub fn send_remote_transaction(&mut self, to: LaneId, mut transaction: Box<RemoteTransaction>) {
        if to == LaneId::NOBODY {
            return self.hold(self.lane, Work::RemoteTransaction(transaction));
        }
        if let Some(nodes) = &self.cluster.nodes {
            Router::new(&nodes.table, &self.cluster.owners).stamp(&mut transaction.commands);
        }
        self.exchange.mailer.post(to, LaneMessage::RemoteTransaction(transaction));
    }

    /// Has each owner run its part of a command on all shards. The command is held while a shard has no owner.
    pub fn run_everywhere(&mut self, mut broadcast: Box<Broadcast>) {
        let Some(nodes) = &mut self.cluster.nodes else { return };
        if broadcast.since.is_some_and(|since| held::is_overdue(since, &nodes.table, nodes.now)) {
            let output = nodes.held.give_up(Work::Broadcast(broadcast));
            return self.apply_output(output);
        }
        let Some(parts) = everywhere::parts(&nodes.table, &self.cluster.owners) else {
            return self.hold(self.lane, Work::Broadcast(broadcast));
        };
        broadcast.since.get_or_insert(nodes.now);
        let Broadcast { to, spec, options, .. } = *broadcast;
        let words = broadcast.args.clone();
        let words: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
        let gather = self.exchange.begin_gather(to, spec, options.version, parts.len());
        if let Kind::Replies { whole, .. } = &mut self.exchange.gathers.get(gather).kind {
            *whole = Some(broadcast);
        }
        for (part, (lane, epochs)) in parts.into_iter().enumerate() {
            let return_to = ReturnTo::Part { gather, part: part as u32 };
            let mut request = Request::new(return_to, spec, None, options);
            request.epoch = epochs;
            let args = Args::new(&words, &[]);
            if lane == self.lane {
                self.run_parcel(lane, Parcel::of_one(request, args));
            } else {
                self.exchange.mailer.request(lane, request, args.from(1), &[]);
            }
        }
    }

    /// Whether the cluster allows this lane to run a request from the lane `from`.
    #[inline]
    pub fn may_run_here(&mut self, from: LaneId, request: &Request, words: &[&[u8]]) -> bool {
        let Some(nodes) = &self.cluster.nodes else { return true };
        if let Some(age) = request.at_replica {
            let slot = || work::slot_of(request, words.len(), |index| words[index]);
            let fallback =
                (age == FloorAge::STALE).then(|| nodes.accepts_fallback(request, slot()));
            return fallback.flatten().unwrap_or_else(|| {
                self.cluster.replica_reads.accepts(request, from.index() >= self.shared.lanes())
            });
        }
        Router::new(&nodes.table, &self.cluster.owners).may_run(from, request, words)
            || self.exchange.scans_alone(self.lane, from, request)
    }

    /// Takes work that this lane may not run. It is held if the lane may own its keys soon, and returned otherwise.
    #[cold]
    pub fn turn_away(&mut self, from: LaneId, mut work: Work) {
        if let Work::Request(parcel) = &mut work
            && parcel.requests[0].redirect_to_primary()
            && !self.cluster.is_spread
        {
            let (Request { return_to, version, .. }, mut refusal) =
                (parcel.requests[0], self.exchange.mailer.fresh());
            refusal.refuse(return_to, version, &REPLICA_LOST);
            return self.apply_output(Output::Deliver { to: from, parcel: refusal });
        }
        let Some(nodes) = &mut self.cluster.nodes else { return };
        let router = Router::new(&nodes.table, &self.cluster.owners);
        if let Some(work) = nodes.held.turn_away(from, work, router, &mut self.exchange.mailer) {
            self.hold(from, work);
        }
    }

    /// Takes work of this lane's clients that another lane has returned.
    pub fn on_not_home(&mut self, work: Work, returned: Returned) {
        let Some(work) = self.withdraw_work(work) else { return };
        let Some(nodes) = &mut self.cluster.nodes else { return };
        let output = nodes.held.on_returned(self.lane, work, returned, nodes.now);
        self.apply_outputs(output);
    }

    /// Holds work until its shard may have an owner.
    pub(super) fn hold(&mut self, from: LaneId, work: Work) {
        let is_own = from == self.lane;
        let Some(work) = (if is_own { self.withdraw_work(work) } else { Some(work) }) else {
            return;
        };
        if is_own && let Some(return_to) = work.return_to() {
            self.clients.note_blocked_at(return_to, LaneId::NOBODY);
        }
        if let Some(nodes) = &mut self.cluster.nodes {
            nodes.held.hold(from, work, nodes.now);
        }
    }

    /// Applies `everywhere::withdraw`, and returns the work to route again.
    fn withdraw_work(&mut self, work: Work) -> Option<Work> {
        let Withdrawn { work, gather } = everywhere::withdraw(work, &mut self.exchange.gathers);
        if let Some(gather) = gather {
            self.finish_gather(gather);
        }
        work
    }

    fn route_held(&mut self) {
        let Some(mut due) = self.cluster.nodes.as_mut().and_then(|nodes| nodes.held.take_due())
        else {
            return;
        };
        fallback::leave_missing_primaries(self, &mut due);
        for mut held in due {
            if let Err(error) = check_again(self, &mut held) {
                super::refuse_work(self, held.into_work(), &error);
                continue;
            }
            let Some(nodes) = &mut self.cluster.nodes else { return };
            let has_client_left = |work: &Work| {
                let client = work
                    .client(&mut self.exchange.gathers, |it| self.tasks.coordinators.client_of(it));
                client.is_some_and(|id| {
                    let connection = self.clients.connections.get(id);
                    connection.is_none_or(|it| {
                        it.phase == Phase::Closing || has_given_up(it, self.cluster.is_in_doubt)
                    })
                })
            };
            let router = Router::new(&nodes.table, &self.cluster.owners);
            let output = nodes.held.route(held, router, nodes.now, has_client_left);
            self.apply_outputs(output);
        }
    }

    /// Ends a client's blocking command that is held.
    pub fn on_unblock_held(&mut self, place: ReturnTo, how: Unblock) {
        let output = self.cluster.nodes.as_mut().and_then(|nodes| nodes.held.unblock(place, how));
        self.apply_outputs(output);
    }

    /// Tells the lanes that may hold a client's commands that it has closed its side of the connection.
    pub fn note_client_left(&mut self, id: ConnectionId) {
        let is_owed = self.clients.connections.get(id).is_some_and(|it| {
            it.replies.places_waiting() > 0
                && (it.replies.late || self.cluster.nodes.is_some())
                && !(self.cluster.nodes.is_some() && expects_no_reply(it, self.cluster.is_in_doubt))
        });
        if !is_owed {
            return;
        }
        self.watchers.blocked.note_departed(self.lane, Departed::Connection(id));
        // No transaction runs beside a blocked command, so a crowd of blocked clients leaves without a search.
        let is_blocked = self.clients.connections.get(id).is_some_and(|it| it.blocked.is_some());
        let abandoned = Abandoned {
            connection: id,
            gathers: self
                .exchange
                .gathers
                .numbers_of(|it| work::client_of(it.to) == Some(id))
                .collect(),
            remote_transaction: if is_blocked {
                None
            } else {
                self.tasks.coordinators.number_of_client(id)
            },
        };
        let peers = self.cluster.nodes.iter().flat_map(|it| it.transport.peers().attended());
        let owing = peers.filter(|(_, peer)| peer.is_owed());
        let here = self.shared.lanes_except(self.lane);
        for lane in here.chain(owing.map(|(number, _)| number)) {
            self.exchange.mailer.post(lane, LaneMessage::Abandoned(Box::new(abandoned.clone())));
        }
    }
}

impl LaneCluster {
    /// Like `LaneState::may_run_here`, for a simple request, which has one key and is not meant for a replica.
    #[inline(always)]
    pub fn may_run_in(&self, from: LaneId, slot: Slot, epoch: Epoch) -> bool {
        let nodes = self.nodes.as_ref();
        nodes.is_none_or(|it| Router::new(&it.table, &self.owners).may_run_in(from, slot, epoch))
    }

    pub fn on_settled(&mut self, from: LaneId, version: u64) {
        if let Some(nodes) = &mut self.nodes {
            nodes.table.end_handovers(from, version);
        }
    }

    /// Whether the cluster allows this lane to run a transaction from the lane `from`.
    pub fn is_remote_transaction_at_home(
        &self,
        from: LaneId,
        transaction: &RemoteTransaction,
    ) -> bool {
        let Some(nodes) = &self.nodes else { return true };
        let commands = &transaction.commands;
        let fallback =
            commands.requests.first().filter(|it| it.at_replica.is_some()).and_then(|first| {
                nodes.accepts_fallback(first, work::route_of(commands).map(|(slot, _)| slot))
            });
        fallback.map_or_else(
            || Router::new(&nodes.table, &self.owners).may_run_transaction(from, transaction),
            |is_accepted| is_accepted && !commands.may_write(),
        )
    }

    /// Records that the client of some work from another lane has left.
    pub fn on_abandoned(&mut self, from: LaneId, is_its: impl Fn(&Work) -> bool) {
        if let Some(nodes) = &mut self.nodes {
            nodes.held.mark_abandoned(from, is_its);
        }
    }
}

/// Passes the table that the lane has just adopted to replication, and starts that if it is the first of its identity.
fn replicate_by(
    state: &mut LaneState,
    new: Arc<Published>,
    is_new_identity: bool,
    has_new_layout: bool,
) {
    let LaneState {
        config: LaneConfig { live, .. },
        cluster: LaneCluster { nodes: Some(nodes), stream, replica_reads, .. },
        budget: LaneBudget { pacer, .. },
        store,
        shared,
        lane,
        ..
    } = state
    else {
        return;
    };
    let (Some(me), Some(topology)) = (nodes.table.me(), nodes.table.topology()) else { return };
    // This node has acknowledged what was distributed to the lane under the previous layout.
    while has_new_layout
        && nodes.replication.receive_local(
            shared,
            *lane,
            |queued, stream| stream.is_current(&queued.1),
            Parts { stream, store, pacer },
            nodes.now,
        )
    {}
    if is_new_identity || nodes.replication.replicas().is_none() {
        let log_bytes = replication::log_bytes_max(live.maxmemory, shared.lanes());
        let found = shared.disk.found.get().map(|found| (found, &*new));
        nodes.replication.start(me, log_bytes, found, Parts { stream, store, pacer });
        if let Some(replicas) = nodes.replication.replicas_mut() {
            replicas.use_freshness_table(Arc::clone(replica_reads.freshness()));
        }
    }
    if let Some(replicas) = nodes.replication.replicas_mut() {
        stream.note_table(new, replicas, store);
    }
    replica_reads.read_table(topology, me, shared.lanes() as u16);
    nodes.replication.read_table(topology, Parts { stream, store, pacer }, nodes.now);
}

/// Turns away the requests that wait for cold values or are deferred, and may no longer run here, before later ones can overtake them.
fn turn_away_fetching(state: &mut LaneState) {
    let Some(nodes) = &state.cluster.nodes else { return };
    let router = Router::new(&nodes.table, &state.cluster.owners);
    let left = state.storage.fetches.withdraw(&mut state.store, |from, parcel| {
        let (request, mut words) = (&parcel.requests[0], Slices::new());
        parcel.slices(request, &mut words);
        request.at_replica.is_none() && !router.may_run(from, request, &words)
    });
    for (from, parcel) in left {
        state.turn_away(from, Work::Request(parcel));
    }
    let (owners, lane) = (Arc::clone(&state.cluster.owners), state.lane);
    owner::run_now(state, |_, slot| slot.is_some_and(|it| owners.lane_of(it) != lane));
}

/// Checks held work of this lane's clients against their users, who may have changed meanwhile.
fn check_again(state: &mut LaneState, held: &mut held::UnroutedWork) -> Result<(), CommandError> {
    match held.work_of(state.lane) {
        Some(Work::Request(parcel)) => check::held(state, parcel),
        Some(Work::RemoteTransaction(transaction)) => check::held(state, &mut transaction.commands),
        Some(Work::Broadcast(broadcast)) => {
            let Recipient::Place { connection, sequence, .. } = broadcast.to else { return Ok(()) };
            // CLASS WAIT is the server's own, and follows a change that has been made.
            if broadcast.spec.flags.contains(Flags::ADMIN) {
                return Ok(());
            }
            let request = Request::new(
                ReturnTo::Place { connection, sequence },
                broadcast.spec,
                None,
                broadcast.options,
            );
            let words: Vec<&[u8]> = broadcast.args.iter().map(Vec::as_slice).collect();
            let mut parcel = Parcel::of_one(request, Args::new(&words, &[]));
            check::held(state, &mut parcel)?;
            broadcast.options.user = parcel.requests[0].user();
            Ok(())
        }
        None => Ok(()),
    }
}

/// Tells the store what it needs of a table for the metadata of keys.
fn adopt_write_policy(table: &Table, store: &mut Store) {
    store.set_summarizes(table.speaks(4));
    store.set_accepts_flags(table.speaks(5));
    store.set_epochs(|shard| table.shard_epoch(shard).0);
    if let Some(node) = table.me().and_then(|me| table.topology()?.node(me.node)) {
        store.set_node_name(&format!("{}:{}", node.address.host, node.address.main_port()));
    }
}

/// Copies the cluster's catalog to the settings. Every lane does so, because it needs the region's name before it takes a
/// write. It copies the newest one, so that a slow lane undoes nothing.
fn share_catalog(settings: &Settings, shared: &Shared) {
    let _ = settings.update_catalog(|current| {
        let newest = shared.cluster_state.as_ref().and_then(|it| it.newer_than(0));
        let catalog = newest.and_then(|it| Catalog::decode(it.table.classes().1).ok());
        Ok(catalog.unwrap_or_else(|| current.clone()))
    });
}

/// Closes the connections whose state does not fit a new layout.
fn close_for_layout(state: &mut LaneState) {
    let ending = state.clients.connections.iter().filter(|it| {
        it.depends_on_layout()
            || it.session.database.0 >= state.config.handler_limits.databases
            // A relay would not tell the primary of it.
            || (!state.cluster.is_spread && it.session.written.has_unreported_loss())
    });
    let ending: Vec<ConnectionId> = ending.map(|connection| connection.id).collect();
    for id in ending {
        state.close(id);
    }
}
