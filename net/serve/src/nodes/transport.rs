//! This file moves messages between the mailer and the links to peers. It combines each peer's `Connectivity`, which says
//! whether a link is usable, with its `InFlight`, which translates the messages. It makes no system calls.

mod channels;

use std::collections::VecDeque;

use ringlane_base::{HashSeed, LaneId, Millis};
use ringlane_cluster_copies::Level;
use ringlane_cluster_core::Member;
use ringlane_cluster_core::interface::{self, Carries, Report};
use ringlane_cluster_core::wire::Malformed;
use ringlane_io::ring::ConnectionId;
use ringlane_io::socket::Socket;
use ringlane_message::lane_message::{LaneMessage, RemoteTransaction};
use ringlane_message::mailer::Mailer;

use crate::nodes::carrier::{self, Carrier};
use crate::nodes::compression::{LinkCompression, is_compressed_between};
use crate::nodes::connectivity::{Need, Pair};
use crate::nodes::in_flight::{self, InFlight, Received};
use crate::nodes::link::{Due, Link, Links};
use crate::nodes::notes::shorten;
use crate::nodes::outputs::Output;
use crate::nodes::peers::{Peer, Peers};
use crate::nodes::table::Table;
use crate::nodes::wire::{self, Frame, PeerMessage};
use crate::nodes::work::{self, Work};

/// One lane's peers and its links to them.
pub struct Transport {
    lane: LaneId,
    peers: Peers,
    links: Links,
    carrier: Carrier,
    /// That of the last channel that this lane has opened.
    generation: u32,
    stalls_checked_at: Millis,
    compression: LinkCompression,
    traffic: Traffic,
    /// Replies wait for the journal.
    holds_replies: bool,
}

/// Counters since the start.
#[derive(Clone, Copy, Debug, Default)]
pub struct Traffic {
    /// Requests and transactions that were sent to peers.
    pub sent: u64,
    /// Requests and transactions that were received from peers.
    pub received: u64,
    pub links_made: u64,
    pub links_lost: u64,
}

/// What a tick asks of the lane, in this order.
#[derive(Default)]
pub struct Tick {
    /// Requests for links, for the control plane.
    pub reports: Vec<Report>,
    /// Peers whose request links have not opened in time.
    pub unreachable: Vec<LaneId>,
    /// Peers whose request links are idle.
    pub idle: Vec<LaneId>,
}

/// Sending and receiving.
impl Transport {
    /// `lanes` is the number of lanes of this node.
    pub fn new(lane: LaneId, lanes: usize) -> Self {
        Self {
            lane,
            peers: Peers::new(lanes),
            links: Links::default(),
            carrier: Carrier::new(lane, lanes),
            generation: 0,
            stalls_checked_at: Millis(0),
            compression: LinkCompression::default(),
            traffic: Traffic::default(),
            holds_replies: false,
        }
    }

    pub fn set_holds_replies(&mut self, holds_replies: bool) {
        self.holds_replies = holds_replies;
    }

    /// Takes a peer's messages from the mailer. They are written to its link, wait for the link to open, or come back
    /// as outputs if the peer is unreachable.
    pub fn flush(&mut self, to: LaneId, mailer: &mut Mailer, now: Millis) -> Vec<Output> {
        match self.peers.attend(to).map(|peer| &mut peer.connectivity) {
            Some(connectivity) if connectivity.must_wait() => {
                connectivity.defer(mailer.take_messages(to), now);
                self.open_link(to, mailer, now).into_iter().collect()
            }
            Some(connectivity) if connectivity.link(Carries::Requests).is_some() => {
                let messages = mailer.take_messages(to);
                self.write(to, messages, mailer, now)
            }
            // Work for a peer can finish after the peer has gone.
            Some(_) | None => self.take_back_unsent(to, mailer),
        }
    }

    /// Writes the messages that have waited for a peer's request link.
    pub fn write_unsent(&mut self, to: LaneId, mailer: &mut Mailer, now: Millis) -> Vec<Output> {
        let unsent = self.take_unsent(to);
        self.write(to, unsent, mailer, now)
    }

    fn write(
        &mut self,
        to: LaneId,
        messages: VecDeque<LaneMessage>,
        mailer: &mut Mailer,
        now: Millis,
    ) -> Vec<Output> {
        let mut outputs = Vec::new();
        let Some(peer) = self.peers.attend(to) else { return outputs };
        for mut message in messages {
            let index = peer.connectivity.link(Carries::Requests);
            let Some(link) = index.and_then(|index| self.links.at(index)) else { break };
            peer.connectivity.on_used(now);
            if let LaneMessage::Notes(notes) = &mut message
                && link.is_full()
            {
                shorten(notes);
            }
            if let LaneMessage::Slow { commands, .. } = message {
                outputs.push(Output::LogSlow(commands));
            } else {
                self.traffic.sent += forwarded(&message);
                link.allow_corking(is_bulk(&message));
                let is_held = self.holds_replies
                    && matches!(
                        message,
                        LaneMessage::Answers(_) | LaneMessage::RemoteTransactionDone(_)
                    );
                let out = if is_held { link.held_output() } else { link.output() };
                peer.in_flight.send(message, now, out, mailer);
            }
        }
        outputs
    }

    /// Takes back the messages that have not left for an unreachable peer. Requests are held for the next owner.
    pub fn take_back_unsent(&mut self, to: LaneId, mailer: &mut Mailer) -> Vec<Output> {
        let mut outputs = Vec::new();
        for message in self.take_unsent(to).into_iter().chain(mailer.take_messages(to)) {
            match message {
                LaneMessage::Requests(parcel) => {
                    let each = parcel.requests.iter().map(|it| work::copy_alone(&parcel, *it));
                    outputs.extend(each.map(|alone| Output::Hold(Work::Request(alone))));
                }
                LaneMessage::RemoteTransaction(transaction) => {
                    outputs.push(Output::Hold(Work::RemoteTransaction(transaction)));
                }
                LaneMessage::Watch(it) => outputs.push(Output::Watched { gather: it.gather }),
                LaneMessage::Await(it) => {
                    outputs.push(Output::Awaited { gather: it.gather, replicas: 0 });
                }
                LaneMessage::AwaitDocument { gather, .. } => {
                    outputs.push(Output::Awaited { gather, replicas: 0 });
                }
                LaneMessage::Answers(parcel) => mailer.recycle(parcel),
                // The others concern the peer's own work, or its links.
                _ => {}
            }
        }
        outputs
    }

    fn take_unsent(&mut self, to: LaneId) -> VecDeque<LaneMessage> {
        self.peers.get_mut(to).map_or_default(|peer| peer.connectivity.take_unsent())
    }

    /// Writes a message to a peer's request link, ahead of what waits in the mailer.
    pub fn send_now(&mut self, to: LaneId, message: &PeerMessage) {
        if let Some(link) = self.link_to(to, Carries::Requests) {
            let is_probe = matches!(message, PeerMessage::Ping | PeerMessage::Pong);
            in_flight::frame_message(
                message,
                if is_probe { link.urgent_output() } else { link.output() },
            );
        }
    }

    /// Writes a replication message. If the link is missing or full, the message is dropped, and replication sends it
    /// again.
    pub fn send_replication(&mut self, to: Member, message: Vec<u8>, table: &Table) {
        let link = self.peers.link_to(to, Carries::Shards).and_then(|index| self.links.at(index));
        if let Some(link) = link.filter(|link| !link.is_full()) {
            self.compression.send(link, message, || {
                let known = table.topology().zip(table.me());
                known.is_some_and(|(it, me)| is_compressed_between(it, [me.node, to.node]))
            });
        }
    }

    /// Compresses a turn's share of the replication messages that wait for that.
    #[inline]
    pub fn compress_batches(&mut self) {
        if self.compression.is_due() {
            self.compression.work(&mut self.links);
        }
    }

    /// See `LinkCompression::receive`.
    pub fn decompress(&mut self, from: LaneId, part: &[u8]) -> Result<Option<Vec<u8>>, Malformed> {
        let index = self.peers.get(from).and_then(|peer| peer.connectivity.link(Carries::Shards));
        let link = index.and_then(|index| self.links.at(index));
        link.map_or(Ok(None), |link| self.compression.receive(link, part))
    }

    /// Takes a frame from a peer's request link. Returns None if the lane has nothing to do.
    ///
    /// # Errors
    /// The frame is malformed, and the link is to be closed.
    pub fn receive(
        &mut self,
        from: LaneId,
        frame: &[u8],
        seed: HashSeed,
        mailer: &mut Mailer,
        now: Millis,
    ) -> Result<Option<Received>, Malformed> {
        let frame = wire::read_with(frame, seed, || mailer.fresh())?;
        let is_probe = matches!(frame, Frame::Message(PeerMessage::Ping | PeerMessage::Pong));
        let in_flight = self.peers.get_mut(from).map(|peer| {
            if !is_probe {
                peer.connectivity.on_used(now);
            }
            &mut peer.in_flight
        });
        Ok(match frame {
            Frame::Requests(parcel) => {
                self.traffic.received += parcel.requests.len() as u64;
                Some(Received::Message(LaneMessage::Requests(parcel)))
            }
            Frame::RemoteTransaction { number, watch, commands } => {
                self.traffic.received += 1;
                let watch = watch.map(|watch| in_flight::with_peer(from, watch));
                let transaction = Box::new(RemoteTransaction::new(number, watch, commands));
                Some(Received::Message(LaneMessage::RemoteTransaction(transaction)))
            }
            Frame::Answers(parcel) => in_flight.map(|it| it.receive_answers(parcel, mailer)),
            Frame::RemoteTransactionDone { number, ended, replies, answers } => in_flight
                .and_then(|it| it.receive_transaction_done(number, ended, replies, answers)),
            Frame::Message(PeerMessage::ScriptUpdate(update)) => {
                Some(Received::ScriptUpdate(update.0))
            }
            Frame::Message(PeerMessage::Ping) => {
                self.send_now(from, &PeerMessage::Pong);
                None
            }
            Frame::Message(PeerMessage::Pong) => Some(Received::Pong),
            Frame::Message(PeerMessage::Leaving) => {
                in_flight.into_iter().for_each(InFlight::note_leaving);
                self.send_now(from, &PeerMessage::LeavingSeen);
                None
            }
            Frame::Message(message) => in_flight.and_then(|it| it.receive(from, message)),
        })
    }

    pub fn peers(&self) -> &Peers {
        &self.peers
    }

    pub fn peers_mut(&mut self) -> &mut Peers {
        &mut self.peers
    }

    pub fn links(&self) -> &Links {
        &self.links
    }

    pub fn links_mut(&mut self) -> &mut Links {
        &mut self.links
    }

    pub fn compression(&self) -> &LinkCompression {
        &self.compression
    }

    pub fn compression_mut(&mut self) -> &mut LinkCompression {
        &mut self.compression
    }

    pub fn traffic(&self) -> Traffic {
        self.traffic
    }

    /// Returns the bytes that wait in a peer's request link, if that is open.
    pub fn waiting_bytes(&mut self, to: LaneId) -> Option<usize> {
        self.link_to(to, Carries::Requests).map(|link| link.waiting())
    }

    pub fn link_to(&mut self, to: LaneId, carries: Carries) -> Option<&mut Link> {
        self.links.at(self.peers.get(to)?.connectivity.link(carries)?)
    }

    fn request_link(&mut self, to: LaneId) -> Option<ConnectionId> {
        self.link_to(to, Carries::Requests).map(|link| link.id())
    }
}

/// Opening, closing and losing links. `is_needed` always means that the lane depends on the request link for a reason
/// that is not known here: a handover, a watched key, or a message in the mailer.
impl Transport {
    /// Takes a new connection. Returns its id, and that of the link that it replaces, which has to be closed before
    /// `begin_link`.
    pub fn add_link(
        &mut self,
        link: interface::Link,
        mailer: &mut Mailer,
        now: Millis,
    ) -> Option<(ConnectionId, Option<ConnectionId>)> {
        let peer = self.peers.add(link.peer, now)?;
        mailer.make_room(self.peers.end());
        let replaced = self.link_to(peer, link.carries).map(|link| link.id());
        if link.carries == Carries::Requests && replaced.is_none() {
            self.close_channel(peer, mailer);
        }
        let socket = Socket::of_node(link.socket, link.cipher);
        Some((self.links.insert(peer, link.carries, socket, now), replaced))
    }

    /// Starts to use a link.
    pub fn begin_link(&mut self, id: ConnectionId, now: Millis) {
        let Some(link) = self.links.get(id) else { return };
        if !link.is_channel() {
            link.begin_receiving();
            self.traffic.links_made += 1;
        }
        let Some(peer) = self.peers.attend(link.peer()) else { return };
        peer.connectivity.on_opened(link.carries(), Links::index_of(id), now);
        if link.carries() == Carries::Channels {
            self.carrier.on_opened(peer.member, link);
        }
    }

    /// Records that a link with a socket has failed. Returns the member at its other end.
    pub fn on_link_lost(
        &mut self,
        number: LaneId,
        carries: Carries,
        mailer: &mut Mailer,
    ) -> Option<Member> {
        let peer = self.peers.attend(number)?;
        peer.connectivity.on_closed(carries);
        let member = peer.member;
        if carries == Carries::Requests {
            self.close_channel(number, mailer);
        }
        // A shared link without channels is closed without notice.
        let was_used = carries != Carries::Channels || self.carrier.on_lost(member, mailer);
        self.traffic.links_lost += u64::from(was_used);
        Some(member)
    }

    /// Marks a peer as unreachable, and returns what takes the place of the responses that it owes.
    pub fn lose_peer(&mut self, peer: LaneId, now: Millis) -> Option<Vec<Output>> {
        let peer = self.peers.attend(peer)?;
        peer.connectivity.on_broken(now);
        Some(peer.in_flight.lose(now))
    }

    /// Records that a peer's request link is needed, and asks for it unless that was just done.
    pub fn open_link(&mut self, to: LaneId, mailer: &mut Mailer, now: Millis) -> Option<Output> {
        if self.peers.attend(to)?.connectivity.open(now) { self.connect(to, mailer) } else { None }
    }

    /// Finds the links that are missing, overdue or idle. Returns None before the first table.
    pub fn tick(
        &mut self,
        table: &Table,
        shares_shard: impl Fn(Member) -> bool,
        mailer: &mut Mailer,
        now: Millis,
    ) -> Option<Tick> {
        let (me, topology) = (table.me()?, table.topology()?);
        let (keeps_links_open, failure_timeout) = (!table.speaks(3), table.failure_timeout());
        let (mut tick, mut unlinked) = (Tick::default(), Vec::new());
        self.peers.tick(|number, peer| {
            let to = peer.member;
            let (shares_shard, is_outdated) = (shares_shard(to), peer.has_outdated_link());
            let pair =
                Pair { me, peer: to, shares_shard, keeps_links_open, is_outdated, failure_timeout };
            peer.connectivity.tick(pair, now, |need| match need {
                Need::Connect(Carries::Requests) | Need::TakeOver => unlinked.push(number),
                Need::Connect(carries) => {
                    tick.reports.push(Report::Connect { lane: me.lane, to, carries });
                }
                Need::GiveUp => tick.unreachable.push(number),
                Need::OfferToClose => tick.idle.push(number),
            });
            let has_duties = shares_shard || keeps_links_open || is_outdated;
            has_duties || !peer.connectivity.is_settled() || is_owed(number, peer, table)
        });
        for number in unlinked {
            if let Some(Output::Connect(to)) = self.connect(number, mailer) {
                tick.reports.push(Report::Connect {
                    lane: me.lane,
                    to,
                    carries: Carries::Requests,
                });
            }
        }
        self.carrier.tick(|member| topology.is_gone(member), mailer, now);
        Some(tick)
    }

    /// Returns the links that are to be probed or closed now.
    pub fn due_links(&mut self, table: &Table, now: Millis) -> Vec<(ConnectionId, Due)> {
        let Self { peers, links, carrier, .. } = self;
        let must_encrypt = |peer: Member| {
            table
                .topology()
                .zip(table.me())
                .is_some_and(|(it, me)| it.must_encrypt(me.node, peer.node))
        };
        let mut due_of = |link: &mut Link| {
            let (number, timeout) = (link.peer(), table.failure_timeout());
            let peer = peers.get(number);
            if !link.is_encrypted() && peer.is_some_and(|it| must_encrypt(it.member)) {
                return Some(Due::End);
            }
            match link.carries() {
                Carries::Requests => link.check_silence(
                    peer.is_some_and(|it| is_owed(number, it, table)),
                    timeout,
                    now,
                ),
                // Replication detects a failed link by itself.
                Carries::Shards => peer?.connectivity.is_replication_idle(now).then_some(Due::End),
                // Only the side that opens channels can know that none is about to open.
                Carries::Channels
                    if table.me()? < peer?.member && carrier.is_unused(peer?.member, now) =>
                {
                    Some(Due::End)
                }
                Carries::Channels => link.check_silence(
                    peer.is_some_and(|it| carrier.is_busy(it.member, now)),
                    timeout,
                    now,
                ),
            }
        };
        let mut due = Vec::new();
        links.for_each_socket(|link| {
            if !link.is_closing() {
                due.extend(due_of(link).map(|it| (link.id(), it)));
            }
        });
        due.extend(links.unread_too_long(table.failure_timeout(), now).map(|id| (id, Due::End)));
        due
    }

    /// Writes a probe to a link, ahead of the replies that wait for the journal.
    pub fn probe(&mut self, id: ConnectionId) {
        match self.links.get(id) {
            Some(link) if link.carries() == Carries::Channels => carrier::probe(link),
            Some(link) => in_flight::frame_message(&PeerMessage::Ping, link.urgent_output()),
            None => {}
        }
    }

    /// Tells each peer with a request link that this node is about to stop. Returns whether all have seen that. Every
    /// reply must have been flushed, and the lane must run nothing for them any more.
    pub fn say_leaving(&mut self) -> bool {
        let mut is_seen = true;
        for (_, peer) in self.peers.iter_mut() {
            let index = peer.connectivity.link(Carries::Requests);
            if let Some(link) = index.and_then(|index| self.links.at(index)) {
                is_seen &=
                    !peer.connectivity.has_unsent() && peer.in_flight.say_leaving(link.output());
            }
        }
        is_seen
    }

    /// Offers a peer to close the request link, which is idle or has a successor. Nothing more is sent on it until the peer responds.
    pub fn offer_to_close(&mut self, to: LaneId, is_needed: bool, now: Millis) {
        let can_close = self.can_close(to, is_needed);
        if can_close {
            self.send_now(to, &PeerMessage::Close);
        }
        if let Some(peer) = self.peers.attend(to) {
            peer.connectivity.set_closing(can_close, now);
        }
    }

    pub fn on_close_offer(&mut self, from: LaneId, is_needed: bool, now: Millis) {
        let agrees = self.can_close(from, is_needed);
        self.send_now(from, &PeerMessage::Closed { agrees });
        if agrees {
            self.retire_link(from, now);
        }
    }

    pub fn on_close_response(
        &mut self,
        from: LaneId,
        agrees: bool,
        is_needed: bool,
        mailer: &mut Mailer,
        now: Millis,
    ) -> Vec<Output> {
        if !self.peers.get_mut(from).is_some_and(|peer| peer.connectivity.take_closing()) {
            return Vec::new();
        }
        if !agrees {
            return self.write_unsent(from, mailer, now);
        }
        self.retire_link(from, now);
        if self.request_link(from).is_some() {
            return self.write_unsent(from, mailer, now);
        }
        // The peer has said all, and keeps its end of a channel until it is reset.
        if self.channel_link(from).is_some() {
            self.close_channel(from, mailer);
        }
        if self.can_close(from, is_needed) {
            return Vec::new();
        }
        self.open_link(from, mailer, now).into_iter().collect()
    }

    fn can_close(&mut self, peer: LaneId, is_needed: bool) -> bool {
        self.successor(peer).is_some()
            || (!is_needed && self.peers.get(peer).is_some_and(|peer| !peer.is_owed()))
    }

    /// Stops using a request link by agreement, so that nothing is lost when it ends. A channel may take over from it.
    fn retire_link(&mut self, number: LaneId, now: Millis) {
        let successor = self.successor(number);
        if let Some(link) = self.link_to(number, Carries::Requests) {
            link.retire();
        }
        if let Some(peer) = self.peers.get_mut(number) {
            peer.connectivity.on_closed(Carries::Requests);
            peer.got_scripts = false;
        }
        if let Some(id) = successor {
            self.take_over(id, now);
        }
    }
}

/// Whether this lane waits for anything from a peer.
fn is_owed(number: LaneId, peer: &Peer, table: &Table) -> bool {
    peer.is_owed() || peer.connectivity.is_closing() || table.awaits_handover(number)
}

/// Whether a message has several requests or replies, of which none waits for replicas. A reply that does travels alone.
fn is_bulk(message: &LaneMessage) -> bool {
    if let LaneMessage::Requests(parcel) = message {
        return parcel.requests.len() > 1
            && parcel.requests.iter().all(|it| it.level == Level::Async);
    }
    matches!(message, LaneMessage::Answers(parcel) if parcel.answers.len() > 1)
}

/// Counts the requests and transactions in a message.
fn forwarded(message: &LaneMessage) -> u64 {
    if let LaneMessage::Requests(parcel) = message {
        return parcel.requests.len() as u64;
    }
    u64::from(matches!(message, LaneMessage::RemoteTransaction(_)))
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixStream;

    use super::*;
    use crate::nodes::fixtures::{HERE, PEER, describe, member, parcel};

    const NOW: Millis = Millis(0);

    /// Returns a transport whose one peer has no link yet.
    fn dormant() -> (Transport, Mailer) {
        let mut transport = Transport::new(HERE, 1);
        assert_eq!(transport.peers.add(member(1), NOW), Some(PEER));
        (transport, Mailer::new(HERE, 2))
    }

    fn open(transport: &mut Transport, mailer: &mut Mailer) {
        let socket = UnixStream::pair().expect("two sockets").0.into();
        let link = interface::Link {
            lane: HERE,
            peer: member(1),
            carries: Carries::Requests,
            socket,
            cipher: None,
        };
        let (id, _) = transport.add_link(link, mailer, NOW).expect("the peer has a number");
        transport.begin_link(id, NOW);
        transport.write_unsent(PEER, mailer, NOW);
    }

    fn send(transport: &mut Transport, mailer: &mut Mailer, line: &str) -> Vec<String> {
        mailer.post(PEER, LaneMessage::Requests(parcel(&[(1, line)])));
        describe(transport.flush(PEER, mailer, NOW))
    }

    #[test]
    fn a_request_waits_for_its_link_to_open() {
        let (mut transport, mut mailer) = dormant();
        assert_eq!(send(&mut transport, &mut mailer, "INCR k"), ["connect to node 1"]);
        assert_eq!(transport.traffic.sent, 0);
        open(&mut transport, &mut mailer);
        assert!(transport.traffic.sent == 1 && transport.links.has_output());
    }

    #[test]
    fn a_write_that_never_left_is_held_when_its_peer_is_lost() {
        let (mut transport, mut mailer) = dormant();
        send(&mut transport, &mut mailer, "INCR k");
        assert!(transport.lose_peer(PEER, NOW).is_some_and(|outputs| outputs.is_empty()));
        assert_eq!(describe(transport.take_back_unsent(PEER, &mut mailer)), ["hold incr"]);
        assert_eq!(send(&mut transport, &mut mailer, "DECR k"), ["hold decr"]);
    }

    #[test]
    fn a_request_that_meets_the_closing_of_its_link_is_sent_after_the_response() {
        for (agrees, expected, sent) in [(true, &["connect to node 1"][..], 0), (false, &[], 1)] {
            let (mut transport, mut mailer) = dormant();
            open(&mut transport, &mut mailer);
            transport.offer_to_close(PEER, false, NOW);
            assert_eq!(send(&mut transport, &mut mailer, "INCR k").len(), 0);
            let outputs = transport.on_close_response(PEER, agrees, false, &mut mailer, NOW);
            assert_eq!(describe(outputs), expected);
            assert_eq!(transport.traffic.sent, sent);
        }
    }

    #[test]
    fn a_link_on_which_a_reply_is_owed_stays_open() {
        let (mut transport, mut mailer) = dormant();
        open(&mut transport, &mut mailer);
        send(&mut transport, &mut mailer, "BLPOP k 0");
        transport.on_close_offer(PEER, false, NOW);
        assert!(transport.link_to(PEER, Carries::Requests).is_some());
    }
}
