//! This file does the I/O of the links to lanes of other nodes. It passes received frames to the lane, and the links'
//! output to the kernel. `nodes/link.rs` decides what each completion means.

use std::os::fd::AsRawFd;
use std::time::Duration;

use ringlane_base::LaneId;
use ringlane_cluster_copies::Replicas;
use ringlane_cluster_core::Topology;
use ringlane_cluster_core::interface::{self, Carries};
use ringlane_cluster_core::settings::FailureTimeout;
use ringlane_cluster_core::wire::Malformed;
use ringlane_io::clock;
use ringlane_io::ring::{Brings, Completion, ConnectionId};
use ringlane_message::lane_message::Envelope;

use super::Lane;
use super::catch_up::BEHIND_BYTES_MIN;
use crate::nodes::link::{Due, Frames, Link, Links, Next, silent_ms_max};
use crate::pubsub::backpressure;

/// How many frames are read from one link before the others have their turn.
const FRAMES_MAX: usize = 64;

/// The number of bytes read from a replication link even if the turn's time is up. A peer sends a small frame in each
/// of its turns, and a lane with slower turns would otherwise fall further and further behind.
const REPLICATION_BYTES_MIN: usize = 2 << 10;

/// The state of the sends and the alarm that the links have in the ring.
#[derive(Default)]
pub(super) struct LinkSends {
    /// The links with a non-blocking send in progress, for which the kernel reports no completion if it succeeds.
    pub tried: Vec<ConnectionId>,
    /// The alarm for delayed messages to replicas and regions is set.
    pub has_alarm: bool,
    /// The lane's count of client reads at the last call of `drive_links`.
    client_reads: u64,
}

/// Has the kernel end a link whose other side has vanished, as after a change of its address. Replication notices that too,
/// but keeps its link, because the peer may only be frozen. A socket that refuses the options still works.
fn end_when_unacknowledged(link: &interface::Link, timeout: FailureTimeout) {
    let (socket, silent) =
        (socket2::SockRef::from(&link.socket), Duration::from_millis(silent_ms_max(timeout)));
    let _ = socket
        .set_tcp_keepalive(&socket2::TcpKeepalive::new().with_time(silent).with_interval(silent));
    let _ = socket.set_tcp_user_timeout(Some(2 * silent));
}

impl Lane {
    /// Takes a new connection to a lane of another node.
    pub(super) fn linked(&mut self, link: interface::Link) {
        if link.cipher.is_none() && self.requires_tls() {
            return;
        }
        // Without this option each small frame waits for the previous one's ACK. A socket that refuses it still works.
        let _ = socket2::SockRef::from(&link.socket).set_tcp_nodelay(true);
        if link.carries == Carries::Shards {
            let topology = self.state.cluster.nodes.as_ref().and_then(|nodes| nodes.topology());
            end_when_unacknowledged(&link, topology.map_or_default(Topology::failure_timeout));
        }
        let descriptor = link.socket.as_raw_fd();
        let Some((id, replaced)) = self.state.add_link(link) else { return };
        if let Some(replaced) = replaced {
            self.lose_link(replaced);
        }
        self.state.begin_link(id);
        self.ring.register_socket(id, descriptor);
        self.ring.receive(id, descriptor, Brings::Usual);
    }

    /// Whether the shard table forbids plain connections between nodes.
    pub(super) fn requires_tls(&self) -> bool {
        self.state
            .cluster
            .nodes
            .as_ref()
            .and_then(|nodes| nodes.topology())
            .is_some_and(Topology::requires_tls)
    }

    /// Handles the completion of a receive on a link.
    pub(super) fn link_received(&mut self, id: ConnectionId, completion: Completion) {
        let length = usize::try_from(completion.result).unwrap_or(0);
        let mut link = self.state.cluster.nodes.as_mut().and_then(|nodes| {
            nodes.all_links_mut().note_received(length);
            nodes.all_links_mut().get(id)
        });
        if let Some(buffer) = completion.buffer {
            if let Some(link) = &mut link {
                link.take_in(self.ring.received(buffer, length), clock::since_boot());
            }
            self.ring.recycle(buffer);
        }
        let next = link.and_then(|link| link.on_received(completion.result, completion.more));
        self.advance_link(id, next);
    }

    /// Handles the completion of a send on a link.
    pub(super) fn link_sent(&mut self, id: ConnectionId, result: i32) {
        let next = self.link(id).and_then(|link| link.on_sent(result));
        self.advance_link(id, next);
    }

    /// Completes the non-blocking sends for which the kernel has reported nothing, which means that they succeeded.
    /// `Ring::is_settled` must be true.
    pub(super) fn complete_tried_links(&mut self) {
        while let Some(id) = self.link_sends.tried.pop() {
            let next = self.link(id).and_then(Link::on_settled);
            self.advance_link(id, next);
        }
    }

    pub(super) fn advance_link(&mut self, id: ConnectionId, next: Option<Next>) {
        match next {
            Some(Next::Receive(descriptor))
                if self.links().is_some_and(|it| it.must_receive_little(id)) =>
            {
                self.ring.receive_one(id, descriptor, Brings::Usual);
            }
            Some(Next::Receive(descriptor)) => self.ring.receive(id, descriptor, Brings::Usual),
            Some(Next::StopReceiving) => self.ring.cancel_receive(id),
            Some(Next::Lose) => self.lose_link(id),
            Some(Next::Remove) => self.remove_link(id),
            None => {}
        }
    }

    #[inline]
    pub(super) fn do_requests_of_peers_wait(&self) -> bool {
        self.state.budget.pacer.must_wait()
            || self.state.store.compression().is_swamped()
            || self.state.cluster.nodes.as_ref().is_some_and(|it| it.has_too_many_delayed())
            || backpressure::do_links_wait(&self.state)
    }

    /// Whether a link has frames that can be read now.
    pub(super) fn has_frames(&self) -> bool {
        let Some(nodes) = &self.state.cluster.nodes else { return false };
        let has_frames = || nodes.all_links().has_frames(self.do_requests_of_peers_wait());
        !self.state.storage.disk.is_overfull()
            && (has_frames() || nodes.transport().has_carrier_events())
    }

    /// Reads the frames that have arrived completely. Without `takes_requests`, it reads only those for replicas
    /// and for other lanes.
    pub(super) fn read_links(&mut self, takes_requests: bool) {
        self.catch_up.set_behind(false);
        if self.state.storage.disk.is_overfull() {
            return;
        }
        // An interrupted parcel is finished now, because the peer's next frame may not arrive for a long time.
        let cut = self.state.exchange.cut_parcels.iter().map(|(from, ..)| *from);
        let cut: Vec<LaneId> = cut.filter(|from| from.index() >= self.peers.len()).collect();
        if takes_requests && !self.state.budget.pacer.must_wait() {
            for from in cut {
                self.state.finish_cut_parcel(from);
            }
        }
        self.take_carrier_events();
        for at in 0.. {
            let do_requests_wait = !takes_requests || self.do_requests_of_peers_wait();
            let Some(link) = self.links().and_then(|links| links.busy_link(at)) else { break };
            let id = link.id();
            self.read_link(id, do_requests_wait);
        }
        // With compression, even one frame may take a turn. Without it, only `spread` has much else to do at a replica.
        let is_slow = self.state.store.compression().has_had_dictionaries();
        if let Some(nodes) =
            self.state.cluster.nodes.as_ref().filter(|_| is_slow || self.state.cluster.is_spread)
        {
            let bytes_min = if is_slow { 0 } else { BEHIND_BYTES_MIN };
            self.catch_up.set_behind(nodes.all_links().has_frames_for_replicas(bytes_min));
        }
    }

    /// Reads a turn's share of the frames of one link. A channel that has ended is closed after its last frame.
    #[inline]
    pub(super) fn read_link(&mut self, id: ConnectionId, do_requests_wait: bool) {
        let Some(link) = self.link(id) else { return };
        if !link.is_readable(do_requests_wait) {
            let next = if link.has_ended() { Some(Next::Lose) } else { link.resume_receiving() };
            return self.advance_link(id, next);
        }
        let (peer, carries) = (link.peer(), link.carries());
        if let Err(error) = link.decrypt() {
            tracing::warn!("Could not decrypt data from a peer node ({error}); reconnecting.");
            return self.lose_link(id);
        }
        let result = if carries == Carries::Channels {
            self.read_shared_link(id)
        } else {
            let mut frames = link.take_input();
            let result = self.read_frames(peer, carries, &mut frames);
            let next = self.link(id).and_then(|link| {
                link.put_back(frames);
                link.resume_receiving()
            });
            self.advance_link(id, next);
            result
        };
        if let Err(error) = result {
            tracing::warn!("Received a malformed frame from a peer node ({error}); reconnecting.");
            self.lose_link(id);
        }
    }

    fn read_frames(
        &mut self,
        peer: LaneId,
        carries: Carries,
        frames: &mut Frames,
    ) -> Result<(), Malformed> {
        let has_requests = carries == Carries::Requests;
        let mut owed_bytes = if has_requests { 0 } else { REPLICATION_BYTES_MIN };
        for _ in 0..FRAMES_MAX {
            let must_wait = if has_requests {
                self.state.exchange.has_cut_parcel(peer)
                    || self
                        .state
                        .cluster
                        .nodes
                        .as_ref()
                        .is_some_and(|it| it.newer_users().waits_for(peer))
            } else {
                self.is_stream_congested() && self.state.store.is_passive()
            };
            if must_wait {
                break;
            }
            let Some(frame) = frames.next()? else { break };
            owed_bytes = owed_bytes.saturating_sub(frame.len());
            if !has_requests {
                self.state.on_shard_frame(peer, frame)?;
            } else if let Some(message) = self.state.on_frame(peer, frame)? {
                self.handle_message(Envelope { from: peer, message });
            }
            if owed_bytes == 0
                && (self.state.exchange.has_cut_parcel(peer)
                    || self.clock.wall_us() > self.budget_us)
            {
                break;
            }
        }
        Ok(())
    }

    /// Whether a link has bytes that the kernel could take.
    pub(super) fn has_link_output(&self) -> bool {
        self.state.cluster.nodes.as_ref().is_some_and(|nodes| nodes.all_links().has_output())
    }

    /// Sends this turn's messages for peers.
    pub(super) fn drive_links(&mut self) {
        if self.state.cluster.nodes.is_none() {
            return;
        }
        self.state.flush_to_peers();
        if self.state.storage.disk.is_active() {
            self.hold_link_output();
        }
        // While clients keep sending, a link may delay its send, because the next turn is likely to add to it. The lane
        // does not sleep meanwhile.
        let reads = self.state.metrics.stats.reads;
        let has_read = std::mem::replace(&mut self.link_sends.client_reads, reads) != reads;
        let has_requests = has_read || self.has_requests();
        if let Some(nodes) =
            self.state.cluster.nodes.as_mut().filter(|it| it.all_links().has_channels())
        {
            nodes.transport_mut().drive_channels(has_requests, &mut self.state.exchange.mailer);
            // This turn's blocks have already left. Send again, so that the carriers get the channels' output without
            // waiting a turn.
            self.send_blocks();
        }
        let Some(nodes) = &mut self.state.cluster.nodes else { return };
        if !self.link_sends.has_alarm
            && let Some(due_ms) = nodes.replicas().and_then(Replicas::delayed_due_ms)
        {
            self.link_sends.has_alarm = true;
            // Work for other regions shares the alarm, and cannot wait as long.
            self.ring.set_alarm(if self.state.cluster.regions.is_active() { 1 } else { due_ms });
        }
        nodes.compress_batches();
        let links = nodes.all_links_mut();
        for at in 0.. {
            let Some(link) = links.busy_link(at) else { break };
            if link.is_channel() || (has_requests && link.cork()) {
                continue;
            }
            let Some((bytes, length)) = link.begin_send() else { continue };
            if link.is_trying() {
                self.link_sends.tried.push(link.id());
                // SAFETY: the link keeps these bytes, and is not removed, until a completion or `on_settled`.
                unsafe { self.ring.try_send(link.id(), link.socket(), bytes, length) };
            } else {
                // SAFETY: the link does not touch these bytes, and is not removed, until the completion.
                unsafe { self.ring.send(link.id(), link.socket(), bytes, length) };
            }
        }
        links.forget_idle();
    }

    /// Runs with each tick. It probes quiet links, and closes those that stay silent or unread.
    pub(super) fn tick_links(&mut self) -> bool {
        if let Some(nodes) = &mut self.state.cluster.nodes {
            let now = clock::since_boot();
            self.state.cluster.is_in_doubt = nodes.advance_to(now);
            let mut given_up = nodes.watch_peers();
            for (id, due) in nodes.due_links(now) {
                match due {
                    Due::Probe => nodes.probe(id),
                    Due::End => given_up.links.push(id),
                }
            }
            given_up.links.into_iter().for_each(|id| self.lose_link(id));
            given_up.unreached.into_iter().for_each(|peer| self.state.lose_peer(peer));
        }
        self.apply_role_deadlines();
        self.state.tend_nodes();
        false
    }

    /// Closes a link. Everything that was in flight on it is answered or sent again.
    pub(super) fn lose_link(&mut self, id: ConnectionId) {
        if self.link(id).is_some_and(|link| link.is_channel()) {
            return self.lose_channel(id);
        }
        let Some(closing) = self.link(id).and_then(Link::close) else { return };
        if closing.cancels_receive {
            self.ring.cancel_receive(id);
        }
        if closing.cancels_send {
            self.ring.cancel_send(id);
        }
        if let Some((peer, carries)) = closing.lost {
            self.state.link_lost(peer, carries);
        }
        self.remove_link(id);
    }

    /// Closes a link's socket, unless the kernel still uses it.
    fn remove_link(&mut self, id: ConnectionId) {
        let Some(links) = self.state.cluster.nodes.as_mut().map(|it| it.all_links_mut()) else {
            return;
        };
        if links.get(id).is_some_and(|link| link.is_released()) {
            self.ring.forget_socket(id);
            links.remove(id);
        }
    }

    fn links(&mut self) -> Option<&mut Links> {
        self.state.cluster.nodes.as_mut().map(|nodes| nodes.all_links_mut())
    }

    pub(super) fn link(&mut self, id: ConnectionId) -> Option<&mut Link> {
        self.links()?.get(id)
    }
}
