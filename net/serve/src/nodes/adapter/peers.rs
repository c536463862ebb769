//! This file connects `Transport`, `ScriptSync` and `UsageReporter` to the lane.

use std::sync::Arc;

use ringlane_base::LaneId;
use ringlane_cluster_core::Member;
use ringlane_cluster_core::interface::{self, Carries};
use ringlane_cluster_core::wire::Malformed;
use ringlane_io::clock;
use ringlane_io::ring::ConnectionId;
use ringlane_message::lane_message::LaneMessage;
use ringlane_message::waits::WatchId;
use ringlane_store::ClassUses;
use smallvec::SmallVec;

use crate::lane::state::LaneState;
use crate::nodes::adapter::lag;
use crate::nodes::adapter::messages::{self, with_publisher};
use crate::nodes::in_flight::{Received, is_of_peer, with_peer};
use crate::nodes::outputs::Failure;
use crate::nodes::peers::Peer;
use crate::nodes::publisher::Publisher;
use crate::nodes::users;
use crate::nodes::wire::id_of;
use crate::nodes::work::Work;
use crate::replies::fetch;
use crate::shared::cluster_state::LaneUsage;
use crate::wait::lease_tasks::{LeaseTask, clients_of};
use crate::wait::queues::Departed;

/// Messages to and from peers.
impl LaneState {
    /// Passes all messages for peers from the mailer to their links.
    pub fn flush_to_peers(&mut self) {
        self.tell_scripts();

        let Some(nodes) = &mut self.cluster.nodes else { return };
        nodes
            .transport
            .set_holds_replies(self.storage.disk.holds_replies() || self.storage.disk.is_broken());
        let waiting: SmallVec<LaneId, 16> =
            SmallVec::from(self.exchange.mailer.remote_recipients());
        for peer in waiting {
            let Some(nodes) = &mut self.cluster.nodes else { return };
            let version = self.config.live.users.version();
            let names_clients = nodes.speaks(6)
                || (self.store.classes().uses(ClassUses::LEASES) && nodes.speaks(4));
            let takes_offers = nodes.speaks(5);
            if let Some(Peer { in_flight, .. }) = nodes.transport.peers_mut().get_mut(peer) {
                in_flight.set_users_version(version);
                in_flight.set_names_clients(names_clients);
                in_flight.set_takes_offers(takes_offers);
                if let Some(kept) = in_flight.kept_replies().filter(|it| it.has_grown()) {
                    kept.take_unshared(|reply| self.exchange.mailer.post_answers(peer, reply));
                }
            }
            // The users have no version until the Raft log holds them.
            let has_own_users =
                version == 0 && self.config.live.users.iter().any(|user| !user.is_unrestricted());
            let withheld = if has_own_users {
                users::withhold(peer, &mut self.exchange.mailer)
            } else {
                Vec::new()
            };
            nodes.silent_peers.on_sent(peer);
            let outputs = nodes.transport.flush(peer, &mut self.exchange.mailer, nodes.now);
            self.apply_outputs(withheld.into_iter().chain(outputs));
        }
        messages::follow_links(self);
    }

    /// Sends this lane's changes to scripts to the other nodes. Returns the lanes that they were sent to.
    pub fn tell_scripts(&mut self) -> Vec<LaneId> {
        if !self.tasks.scripts.has_updates() {
            return Vec::new();
        }
        let changes = self.tasks.scripts.take_updates();
        let Some(nodes) = &mut self.cluster.nodes else { return Vec::new() };
        let peers = nodes.transport.peers_mut();
        nodes.script_sync.broadcast(
            &changes,
            nodes.table.speaks(3),
            peers,
            &mut self.exchange.mailer,
        )
    }

    /// Takes a frame from a peer's request link. The caller handles a returned message as if a lane of this node had
    /// sent it.
    ///
    /// # Errors
    /// The frame is malformed, and the link is to be closed.
    #[allow(clippy::too_many_lines, reason = "it has one arm for each kind of frame")]
    pub fn on_frame(
        &mut self,
        from: LaneId,
        frame: &[u8],
    ) -> Result<Option<LaneMessage>, Malformed> {
        let Some(nodes) = &mut self.cluster.nodes else { return Ok(None) };
        let (seed, now) = (self.shared.hash_seed, nodes.now);
        let Some(received) =
            nodes.transport.receive(from, frame, seed, &mut self.exchange.mailer, now)?
        else {
            return Ok(None);
        };
        match received {
            Received::Message(message) => {
                let message = if nodes.held.delays().is_on() {
                    lag::delay(nodes, from, message)
                } else {
                    Some(message)
                };
                if self.watchers.backpressure.is_on() {
                    self.pause_peer(from);
                }
                return Ok(message);
            }
            Received::Pong => {
                nodes.watchdog.on_pong(from, now);
                nodes.silent_peers.on_pong(from);
            }
            Received::Note(note) => {
                return Ok(Some(LaneMessage::Notes(vec![note.into_note(self.lane)])));
            }
            Received::UsersVersion(version) => {
                if nodes.newer_users.on_version(
                    from,
                    version,
                    self.config.live.users.version(),
                    now,
                ) {
                    nodes.set_paused(from, true);
                }
            }
            Received::UnwantedOffer(offer) => fetch::respond(self, offer, false),
            Received::Fetched(reply) => self.exchange.mailer.post_answers(from, reply),
            Received::Publish(message) => {
                if nodes.speaks(6) {
                    nodes.publisher.on_message(from, &message);
                }
                self.publish_of_other_node(message);
            }
            Received::ScriptUpdate(update) => {
                if !self.tasks.scripts.apply_update(&update) {
                    return Err(Malformed::Meaningless);
                }
            }
            Received::RequestAbandoned(id) => {
                self.watchers.blocked.note_departed(from, Departed::Request(id));
                self.cluster.on_abandoned(from, |work| work.return_to().map(id_of) == Some(id));
            }
            Received::TransactionAbandoned(number) => self.cluster.on_abandoned(
                from,
                |work| matches!(work, Work::RemoteTransaction(it) if it.coordinator == number),
            ),
            Received::CloseOffer => {
                let is_needed = self.needs_link(from);
                let Some(nodes) = &mut self.cluster.nodes else { return Ok(None) };
                nodes.transport.on_close_offer(from, is_needed, now);
            }
            Received::CloseResponse { agrees } => {
                let (is_needed, mailer) = (self.needs_link(from), &mut self.exchange.mailer);
                let Some(nodes) = &mut self.cluster.nodes else { return Ok(None) };
                let outputs =
                    nodes.transport.on_close_response(from, agrees, is_needed, mailer, now);
                self.apply_outputs(outputs);
            }
            Received::MalformedTransaction(transaction) => {
                self.fail_work(Work::RemoteTransaction(transaction), Failure::Unknown);
                return Err(Malformed::Meaningless);
            }
        }
        Ok(None)
    }
}

/// Links that open, close or fail.
impl LaneState {
    /// Takes a new connection. Returns its id, and that of the link that it replaces.
    pub fn add_link(
        &mut self,
        link: interface::Link,
    ) -> Option<(ConnectionId, Option<ConnectionId>)> {
        self.cluster.nodes.as_mut()?.transport.add_link(
            link,
            &mut self.exchange.mailer,
            clock::since_boot(),
        )
    }

    /// Starts to use a link, and sends what has waited for it.
    pub fn begin_link(&mut self, id: ConnectionId) {
        let Some(nodes) = &mut self.cluster.nodes else { return };
        let Some(link) = nodes.transport.links_mut().get(id) else { return };
        let (peer, carries) = (link.peer(), link.carries());
        if nodes
            .transport
            .peers()
            .get(peer)
            .is_some_and(|it| !it.connectivity.is_reachable(nodes.table.speaks(3)))
        {
            nodes.table.on_peer_reached();
        }
        nodes.transport.begin_link(id, clock::since_boot());
        if carries != Carries::Requests {
            // A replica that was away has missed the setting.
            if carries == Carries::Shards
                && self.cluster.stream.is_open()
                && let Some(cluster_state) = &self.shared.cluster_state
                && let Some(value) = cluster_state.keyspace_events()
            {
                self.exchange.mailer.post(peer, LaneMessage::KeyspaceEvents(value));
            }
            return;
        }
        let outputs = nodes.transport.write_unsent(peer, &mut self.exchange.mailer, nodes.now);
        if nodes.script_sync.on_link_opened(self.lane, peer, nodes.transport.peers_mut()) {
            for update in self.shared.scripts.all_updates() {
                self.exchange.mailer.post(peer, LaneMessage::ScriptUpdate(update));
            }
        }
        with_publisher(self, |publisher, parts| publisher.on_link_opened(peer, parts));
        self.apply_outputs(outputs);
    }

    /// Opens a request link that a lane of another node has asked for.
    pub fn on_invited(&mut self, by: Member) {
        let Some(nodes) = &mut self.cluster.nodes else { return };
        let Some(peer) = nodes.transport.peers().number(by) else { return };
        let output = nodes.transport.open_link(peer, &mut self.exchange.mailer, nodes.now);
        self.apply_outputs(output);
    }

    /// Runs with each tick. It asks for missing links, closes idle ones, and reports to the control plane.
    pub fn tend_nodes(&mut self) {
        free_kept_replies(self);
        let shared = Arc::clone(&self.shared);
        let (Some(nodes), Some(cluster_state)) = (&mut self.cluster.nodes, &shared.cluster_state)
        else {
            return;
        };
        let now = clock::since_boot();
        self.cluster.is_in_doubt = nodes.advance_to(now);
        cluster_state.note_turn(self.lane, now);
        nodes.held.mark_due();
        let (last_turn, timeout) =
            (|lane| cluster_state.last_turn(lane), nodes.table.failure_timeout());
        nodes.transport.end_stalled_channels(last_turn, timeout, &mut self.exchange.mailer, now);
        let shares_shard = |member| nodes.replication.shares_shard_with(member);
        let Some(tick) =
            nodes.transport.tick(&nodes.table, shares_shard, &mut self.exchange.mailer, now)
        else {
            return;
        };
        cluster_state.report(tick.reports);
        tick.unreachable.into_iter().for_each(|peer| self.lose_peer(peer));
        tick.idle.into_iter().for_each(|peer| self.offer_to_close(peer));
        with_publisher(self, Publisher::tick);
        let Some(nodes) = &mut self.cluster.nodes else { return };
        let Some(topology) = nodes.table.topology() else { return };
        let (peers, maxmemory) = (nodes.transport.peers(), self.config.live.maxmemory);
        let (store, replicas) = (&self.store, nodes.replication.replicas());
        if let Some(usage) = nodes.usage.report(topology, peers, store, replicas, maxmemory, now) {
            cluster_state
                .note_usage(self.lane, LaneUsage { waits: nodes.watchdog.take_waits(), ..usage });
        }
    }

    /// Offers a peer to close the idle request link.
    pub fn offer_to_close(&mut self, peer: LaneId) {
        let is_needed = self.needs_link(peer);
        if let Some(nodes) = &mut self.cluster.nodes {
            nodes.transport.offer_to_close(peer, is_needed, nodes.now);
        }
    }

    /// Whether a message in the mailer, a handover, a watch, a lease or a cached key depends on the request link to a peer.
    fn needs_link(&self, peer: LaneId) -> bool {
        self.exchange.mailer.has_messages(peer)
            || self.cluster.nodes.as_ref().is_some_and(|nodes| nodes.table.awaits_handover(peer))
            || self.watchers.tracking.needs_link(peer)
            || self.watchers.backpressure.owes_signal(peer)
            || self.store.caching().has_lease_of(&clients_of(peer))
            || self.first_watch_of(peer).is_some()
    }

    fn first_watch_of(&self, peer: LaneId) -> Option<WatchId> {
        let first = with_peer(peer, WatchId { client: 0, round: 0 });
        self.watchers.watches.next_id(first).filter(|id| is_of_peer(*id, peer))
    }

    pub fn link_lost(&mut self, peer: LaneId, carries: Carries) {
        let Some(nodes) = &mut self.cluster.nodes else { return };
        let Some(member) = nodes.transport.on_link_lost(peer, carries, &mut self.exchange.mailer)
        else {
            return;
        };
        match carries {
            Carries::Requests => self.lose_peer(peer),
            Carries::Shards => {
                nodes.replication.on_link_lost(member, &mut self.store, nodes.now);
                self.apply_replication();
            }
            // Each lane learns of it when its channel is reset.
            Carries::Channels => {}
        }
    }

    /// Ends everything between this lane and a peer whose request link was lost or did not open in time.
    pub fn lose_peer(&mut self, peer: LaneId) {
        let Some(nodes) = &mut self.cluster.nodes else { return };
        let Some(owed) = nodes.transport.lose_peer(peer, nodes.now) else { return };
        nodes.script_sync.on_peer_lost(peer, nodes.transport.peers_mut());
        nodes.newer_users.on_peer_lost(peer);
        nodes.table.on_peer_lost(peer);
        self.tasks.deferred.forget(peer);
        self.tasks.returned_transactions.on_peer_lost(peer);
        self.clients.offers.forget(peer);
        with_publisher(self, |publisher, parts| publisher.on_peer_lost(peer, parts));
        self.watchers.backpressure.on_peer_lost(peer);
        self.watchers.tracking.on_peer_lost(peer);
        self.cluster.regions.on_peer_lost(peer);
        let owners = Arc::clone(&self.cluster.owners);
        self.touch_watches(|slot| owners.lane_of(slot) == peer);
        self.apply_outputs(owed);
        // Applying those outputs may have posted more messages for the peer.
        let Some(nodes) = &mut self.cluster.nodes else { return };
        let unsent = nodes.transport.take_back_unsent(peer, &mut self.exchange.mailer);
        self.apply_outputs(unsent);
        // The peer's own commands, leases and watches end too.
        self.watchers
            .blocked
            .lease_tasks()
            .push(LeaseTask::Release(clients_of(peer), self.store.clock()));
        self.end_waiting_of(peer);
        self.storage.fetches.withdraw(&mut self.store, |from, _| from == peer);
        self.exchange.cut_parcels.retain(|(from, ..)| *from != peer);
        if let Some(nodes) = &mut self.cluster.nodes {
            nodes.replica_waits.forget(peer);
            nodes.held.forget(peer);
        }
        while let Some(id) = self.first_watch_of(peer) {
            self.unwatch(id);
        }
    }
}

/// While memory is short, sends the kept replies whose values have been evicted or changed.
fn free_kept_replies(state: &mut LaneState) {
    let is_short = state.budget.credit.is_closed() || state.budget.pacer.must_wait();
    let Some(nodes) = state.cluster.nodes.as_mut().filter(|_| is_short) else { return };
    for (number, peer) in nodes.transport.peers_mut().iter_mut() {
        if let Some(kept) = peer.in_flight.kept_replies() {
            kept.take_unshared(|reply| state.exchange.mailer.post_answers(number, reply));
        }
    }
}
