//! This file opens and closes a lane's channels, and moves their bytes to and from the carriers. The smaller member of
//! two opens their channel, and the greater one invites it to.
//!
//! A channel is not probed, because a probe would wait in the same queues as the requests of busy lanes. It ends with its
//! shared link, or when a node sees that one of its own lanes on the channel's way has stalled.
//!
//! When the cluster reaches protocol 4, a channel takes over from a direct link. It is opened first, and is not used yet.
//! The two lanes then close the direct link by agreement, and each goes on with the channel once it has read the other's
//! last frame. What they owe each other stays. If either link fails in between, both are lost.

use ringlane_base::{LaneId, Millis};
use ringlane_cluster_core::interface::Carries;
use ringlane_cluster_core::settings::FailureTimeout;
use ringlane_cluster_core::wire::Malformed;
use ringlane_io::ring::ConnectionId;
use ringlane_message::carried::{Address, Carried, Content, weight_of};
use ringlane_message::mailer::Mailer;

use super::Transport;
use crate::nodes::carrier::Event;
use crate::nodes::channel::Channel;
use crate::nodes::link::{Link, Links, silent_ms_max};
use crate::nodes::outputs::{ChannelEvent, ChannelLoss, Output};
use crate::nodes::peers::{Path, PeerChannel};

/// Bytes.
impl Transport {
    /// Takes a message of a channel of this node to its shared link.
    pub fn carry(&mut self, carried: Carried, mailer: &mut Mailer) {
        self.carrier.send(carried, &mut self.links, mailer);
    }

    /// Passes a turn's output of the channels to their carriers. `may_cork` lets output wait for that of later turns.
    pub fn drive_channels(&mut self, may_cork: bool, mailer: &mut Mailer) {
        for at in 0.. {
            let Some(link) = self.links.busy_link(at) else { break };
            if link.carries() == Carries::Channels {
                if let Some(peer) = self.peers.get(link.peer()) {
                    self.carrier.note_progress(peer.member, link, mailer);
                }
            } else if link.is_channel()
                && !(may_cork && link.cork())
                && let Some(carried) = link.next_for_carrier()
            {
                self.carry(carried, mailer);
            }
        }
    }

    /// See `Carrier::read`.
    pub fn read_shared_link(
        &mut self,
        id: ConnectionId,
        mailer: &mut Mailer,
    ) -> Result<(), Malformed> {
        let Some(link) = self.links.get(id) else { return Ok(()) };
        let peer = self.peers.get(link.peer()).ok_or(Malformed::Meaningless)?;
        self.carrier.read(peer.member, link, mailer)
    }

    #[inline]
    pub fn has_carrier_events(&self) -> bool {
        self.carrier.has_events()
    }

    #[inline]
    pub fn next_carrier_event(&mut self) -> Option<Event> {
        self.carrier.next_event()
    }

    /// Takes a carrier's message for a channel of this lane. The links that `displaced_by` names must have been closed.
    pub fn on_carried(
        &mut self,
        Carried { address, content, flow }: Carried,
        mailer: &mut Mailer,
        now: Millis,
    ) -> Option<ChannelEvent> {
        let number = self.peers.number(address.peer());
        let known = number.and_then(|it| self.peers.get(it)?.channel);
        let known = known.filter(|it| it.address == address);
        let link = known.and_then(|it| self.links.get(it.link?));
        let event = link.as_ref().map(|link| ChannelEvent::Input(link.id()));
        match content {
            Content::Bytes(bytes) => {
                let ends_congestion = flow?.note_processed(weight_of(&bytes));
                if let Some(link) = link {
                    link.take_carried(bytes, now);
                }
                if ends_congestion {
                    self.signal(address, Content::Resume, mailer);
                }
                event
            }
            Content::Reset => {
                match link.and_then(Link::channel) {
                    Some(channel) => channel.end(),
                    // It was refused, and is asked for again with a later tick.
                    None => known.and(self.peers.get_mut(number?))?.channel = None,
                }
                event
            }
            Content::Room => {
                link?.channel()?.grant_room();
                None
            }
            Content::Invite => Some(ChannelEvent::Invited(address.peer())),
            Content::Open { takes_over } => {
                let peer = self.peers.add(address.peer(), now);
                mailer.make_room(self.peers.end());
                // The direct link may have been lost, or may still be on its way from the control plane.
                let peer = peer.filter(|it| takes_over == self.request_link(*it).is_some());
                let answer = if peer.is_some() { Content::Accept } else { Content::Reset };
                self.signal(address, answer, mailer);
                self.add_channel(peer?, Channel::new(address, flow?), address, now)
            }
            Content::Accept if known.is_some_and(|it| it.link.is_none()) => {
                let event = self.add_channel(number?, Channel::new(address, flow?), address, now);
                if event.is_none() {
                    self.offer_to_close(number?, false, now);
                }
                event
            }
            // The peer has been forgotten meanwhile.
            Content::Accept if known.is_none() => {
                self.signal(address, Content::Reset, mailer);
                None
            }
            Content::Accept | Content::Wait | Content::Resume => None,
        }
    }

    fn signal(&mut self, address: Address, content: Content, mailer: &mut Mailer) {
        self.carry(Carried { address, content, flow: None }, mailer);
    }
}

/// Opening and closing.
impl Transport {
    /// Asks for a peer's request link: its carrier for a channel, or else the control plane through the returned output.
    pub(super) fn connect(&mut self, to: LaneId, mailer: &mut Mailer) -> Option<Output> {
        let peer = self.peers.get_mut(to)?;
        // A direct link that has been asked for may still arrive. A channel then takes over from it.
        let Some(path) = peer.path.filter(|_| !peer.connectivity.is_dialing()) else {
            peer.connectivity.note_dialing();
            return Some(Output::Connect(peer.member));
        };
        let Path { carrier, far_carrier, opens } = path;
        let (near, far) = (self.lane, peer.member.lane);
        let mut address = Address { carrier, far_carrier, near, far, generation: 0 };
        if !opens {
            self.signal(address, Content::Invite, mailer);
        } else if peer.channel.is_none() {
            self.generation = self.generation.wrapping_add(1);
            address.generation = self.generation;
            peer.channel = Some(PeerChannel { address, link: None });
            let takes_over = peer.connectivity.link(Carries::Requests).is_some();
            self.signal(address, Content::Open { takes_over }, mailer);
        }
        None
    }

    /// Ends the channels that depend on a stalled lane of this node. `last_turn` tells when a lane last had a turn.
    pub fn end_stalled_channels(
        &mut self,
        last_turn: impl Fn(LaneId) -> Millis,
        timeout: FailureTimeout,
        mailer: &mut Mailer,
        now: Millis,
    ) {
        // Measured from now, a pause of the whole machine would make all other lanes look stalled.
        let checked_at = std::mem::replace(&mut self.stalls_checked_at, now);
        let is_stalled = |lane| checked_at.since(last_turn(lane)) >= silent_ms_max(timeout);
        self.carrier.reset_stalled(is_stalled, &mut self.links, mailer);
        for channel in self.peers.attended().filter_map(|(_, peer)| peer.channel) {
            if is_stalled(channel.address.carrier)
                && let Some(channel) = channel.link.and_then(|id| self.links.get(id)?.channel())
            {
                channel.end();
            }
        }
    }

    /// Whether a channel of this node waits for a shared link of this lane to open.
    pub fn lacks_shared_link(&self) -> bool {
        self.carrier.lacks_link()
    }

    /// Returns the links that the peer must have lost if it opens this channel.
    pub fn displaced_by(&mut self, carried: &Carried) -> [Option<ConnectionId>; 2] {
        let Content::Open { takes_over } = carried.content else { return [None; 2] };
        let Some(peer) = self.peers.number(carried.address.peer()) else { return [None; 2] };
        [self.channel_link(peer), self.request_link(peer).filter(|_| !takes_over)]
    }

    /// Adds a channel that both sides have agreed on. Returns None if it has to take over from a direct link first.
    fn add_channel(
        &mut self,
        number: LaneId,
        channel: Channel,
        address: Address,
        now: Millis,
    ) -> Option<ChannelEvent> {
        let takes_over = self.request_link(number).is_some();
        let peer = self.peers.get_mut(number)?;
        let id = self.links.insert_channel(number, channel, now);
        peer.channel = Some(PeerChannel { address, link: Some(id) });
        self.links.get(id)?.set_paused(takes_over);
        (!takes_over).then_some(ChannelEvent::Opened(id))
    }

    /// Returns the channel that waits to take over from a peer's direct link.
    pub(super) fn successor(&mut self, peer: LaneId) -> Option<ConnectionId> {
        let direct = self.request_link(peer)?;
        self.channel_link(peer).filter(|it| *it != direct)
    }

    /// Goes on with a channel, after the direct link has been closed by agreement.
    pub(super) fn take_over(&mut self, id: ConnectionId, now: Millis) {
        if let Some(link) = self.links.get(id)
            && let Some(peer) = self.peers.get_mut(link.peer())
        {
            link.set_paused(false);
            peer.connectivity.on_opened(Carries::Requests, Links::index_of(id), now);
        }
    }

    /// Closes a channel that has failed or ended. Returns None if nothing is lost with it.
    pub fn lose_channel(&mut self, id: ConnectionId, mailer: &mut Mailer) -> Option<ChannelLoss> {
        let peer = self.links.get(id)?.peer();
        let in_use = self.request_link(peer);
        self.close_channel(peer, mailer);
        if in_use? != id {
            return in_use.map(ChannelLoss::DirectLink);
        }
        self.peers.get_mut(peer)?.connectivity.on_closed(Carries::Requests);
        Some(ChannelLoss::Peer(peer))
    }

    /// Resets the channel to a peer, if one is open or opening.
    pub(super) fn close_channel(&mut self, peer: LaneId, mailer: &mut Mailer) {
        let Some(channel) = self.peers.get_mut(peer).and_then(|it| it.channel.take()) else {
            return;
        };
        self.signal(channel.address, Content::Reset, mailer);
        if let Some(id) = channel.link {
            self.links.remove(id);
        }
    }

    pub(super) fn channel_link(&self, peer: LaneId) -> Option<ConnectionId> {
        self.peers.get(peer)?.channel?.link
    }
}
