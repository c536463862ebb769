//! This file passes the messages of lane channels between a lane and the carrier of its shared link. `nodes/carrier.rs`
//! and `nodes/transport/channels.rs` decide what each message means.

use ringlane_cluster_core::interface::{Carries, Report};
use ringlane_cluster_core::wire::Malformed;
use ringlane_io::clock;
use ringlane_io::ring::ConnectionId;
use ringlane_message::carried::Carried;

use super::Lane;
use crate::nodes::carrier::Event;
use crate::nodes::link::Link;
use crate::nodes::outputs::{ChannelEvent, ChannelLoss};

impl Lane {
    /// Handles a message from a lane whose carrier is this lane, or from the carrier of one of this lane's channels.
    pub(super) fn on_carried(&mut self, carried: Carried) {
        if carried.address.near != self.state.lane {
            if let Some(nodes) = &mut self.state.cluster.nodes {
                nodes.transport_mut().carry(carried, &mut self.state.exchange.mailer);
            }
        } else if let Some(id) = self.on_channel_message(carried)
            && !self.state.storage.disk.is_overfull()
        {
            // `read_links` has already run in this turn, so the channel is read here.
            self.read_link(id, self.do_requests_of_peers_wait());
        }
    }

    /// Reads the frames of a shared link, and forwards each to the lane of its channel.
    pub(super) fn read_shared_link(&mut self, id: ConnectionId) -> Result<(), Malformed> {
        let Some(nodes) = &mut self.state.cluster.nodes else { return Ok(()) };
        let result = nodes.transport_mut().read_shared_link(id, &mut self.state.exchange.mailer);
        let next = self.link(id).and_then(Link::resume_receiving);
        self.advance_link(id, next);
        self.take_carrier_events();
        result
    }

    #[inline]
    pub(super) fn take_carrier_events(&mut self) {
        while let Some(nodes) = &mut self.state.cluster.nodes
            && let Some(event) = nodes.transport_mut().next_carrier_event()
        {
            match event {
                // `read_links` will read the channel, so the result is not needed.
                Event::Arrived(carried) => _ = self.on_channel_message(carried),
                Event::Connect(to) => {
                    let (lane, carries) = (self.state.lane, Carries::Channels);
                    if let Some(cluster_state) = &self.state.shared.cluster_state {
                        cluster_state.report([Report::Connect { lane, to, carries }]);
                    }
                }
            }
        }
    }

    /// Handles a message for one of this lane's channels. Returns the channel if it now has input to read.
    fn on_channel_message(&mut self, carried: Carried) -> Option<ConnectionId> {
        let displaced = self.state.cluster.nodes.as_mut()?.transport_mut().displaced_by(&carried);
        displaced.into_iter().flatten().for_each(|id| self.lose_link(id));
        let transport = self.state.cluster.nodes.as_mut()?.transport_mut();
        match transport.on_carried(carried, &mut self.state.exchange.mailer, clock::since_boot())? {
            ChannelEvent::Input(id) => return Some(id),
            ChannelEvent::Opened(id) => self.state.begin_link(id),
            ChannelEvent::Invited(by) => self.state.on_invited(by),
        }
        None
    }

    /// Closes a channel. Everything that was in flight on it is answered or sent again.
    pub(super) fn lose_channel(&mut self, id: ConnectionId) {
        let Some(nodes) = &mut self.state.cluster.nodes else { return };
        match nodes.transport_mut().lose_channel(id, &mut self.state.exchange.mailer) {
            Some(ChannelLoss::Peer(peer)) => self.state.lose_peer(peer),
            Some(ChannelLoss::DirectLink(id)) => self.lose_link(id),
            None => {}
        }
    }
}
