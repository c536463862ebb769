//! This file passes the bytes of channels, unread, between a lane's shared links and the lanes of its node. It opens a
//! shared link when a channel needs it, and resets the channels of a link that is lost. It makes no system calls.
//!
//! ```text
//! lane ── mailbox ──▶ carrier ── shared link ──▶ carrier ── mailbox ──▶ lane      (one of the carriers is its own lane)
//! frame: | length 4 | kind 1 | sending lane 2 | receiving lane 2 | generation 4 | bytes |      a probe ends with its kind
//! ```

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use ringlane_base::{LaneId, Millis};
use ringlane_cluster_core::Member;
use ringlane_cluster_core::capacity::LANES_MAX;
use ringlane_cluster_core::wire::{Malformed, Reader, Wire};
use ringlane_io::ring::ConnectionId;
use ringlane_message::carried::{Address, Carried, Content, Flow, UNSENT_BYTES_MAX, weight_of};
use ringlane_message::lane_message::LaneMessage;
use ringlane_message::mailer::Mailer;

use crate::nodes::connectivity::RETRY_MS;
use crate::nodes::link::{Frames, Link, Links, write_frame};

/// A turn passes on no further frame of a link after this many bytes.
const TURN_BYTES_MAX: usize = 128 << 10;

/// A shared link without channels is closed after this time. Its channels have been idle for a minute before that.
pub const UNUSED_MS_MAX: u64 = 5000;

/// A carrier cannot see whether responses are owed, so it assumes that for this long after it has sent a channel's bytes.
const BUSY_MS: u64 = 10_000;

/// The first byte of a frame.
const BYTES: u8 = 0;
const INVITE: u8 = 1;
const OPEN: u8 = 2;
const TAKE_OVER: u8 = 3;
const ACCEPT: u8 = 4;
const RESET: u8 = 5;
const PING: u8 = 6;
const PONG: u8 = 7;

/// What the carrier has for its own lane.
pub enum Event {
    /// A message for one of the lane's channels.
    Arrived(Carried),
    /// The control plane is to be asked for a shared link.
    Connect(Member),
}

/// The near and the far lane of a channel.
type Ends = (LaneId, LaneId);

/// A shared link that is open or wanted.
#[derive(Default)]
struct SharedLink {
    id: Option<ConnectionId>,
    flow: Arc<Flow>,
    /// The part of the flow's unsent bytes that has been written to the link.
    written_bytes: usize,
    /// The channels that are open or opening.
    channels: BTreeMap<Ends, Address>,
    /// Those of them that have not been accepted yet.
    opening: BTreeSet<Ends>,
    /// Invitations and openings that wait for the link, at most one for each pair of lanes.
    unsent: BTreeMap<Ends, (Address, Content)>,
    /// The channels that wait for room.
    waiting: Vec<Address>,
    /// When it was last asked for or, once it is open, last had a channel. Ticks set it.
    since: Option<Millis>,
    /// It has sent a channel's bytes since the last tick.
    has_sent: bool,
    busy_until: Millis,
}

/// Takes messages to the lanes of this node.
struct Delivery {
    lane: LaneId,
    lanes: usize,
    /// The lane empties it in the next turn at the latest.
    events: VecDeque<Event>,
}

/// The shared links of one lane, by the member at their other end.
pub struct Carrier {
    links: BTreeMap<Member, SharedLink>,
    delivery: Delivery,
}

/// Sending and receiving.
impl Carrier {
    /// `lanes` is the number of lanes of this node.
    pub fn new(lane: LaneId, lanes: usize) -> Self {
        let delivery = Delivery { lane, lanes, events: VecDeque::new() };
        Self { links: BTreeMap::new(), delivery }
    }

    /// Takes a message of a channel of this node. It is posted to its carrier, unless that is this one.
    pub fn send(&mut self, carried: Carried, links: &mut Links, mailer: &mut Mailer) {
        let Address { carrier, far_carrier, .. } = carried.address;
        if carrier != self.delivery.lane {
            return mailer.post(carrier, LaneMessage::Carried(Box::new(carried)));
        }
        if matches!(carried.content, Content::Invite | Content::Open { .. })
            && !self.links.contains_key(&far_carrier)
        {
            self.links.insert(far_carrier, SharedLink::default());
            self.delivery.events.push_back(Event::Connect(far_carrier));
        }
        if let Some(shared) = self.links.get_mut(&far_carrier) {
            shared.send(carried, shared.id.and_then(|id| links.get(id)));
        }
    }

    /// Passes on a turn's share of the frames that have arrived on a shared link.
    ///
    /// # Errors
    /// A frame is malformed, and the link is to be closed.
    pub fn read(
        &mut self,
        from: Member,
        link: &mut Link,
        mailer: &mut Mailer,
    ) -> Result<(), Malformed> {
        let Some(shared) = self.links.get_mut(&from) else { return Err(Malformed::Meaningless) };
        let mut frames = link.take_input();
        let result = shared.read(from, &mut frames, link, &mut self.delivery, mailer);
        link.put_back(frames);
        link.set_paused(shared.flow.is_congested());
        result
    }

    /// Publishes how much of a link's output the kernel has taken, and lets the waiting channels go on if there is room.
    pub fn note_progress(&mut self, to: Member, link: &Link, mailer: &mut Mailer) {
        let Some(shared) = self.links.get_mut(&to).filter(|it| it.id == Some(link.id())) else {
            return;
        };
        let sent_bytes = shared.written_bytes.saturating_sub(link.waiting());
        if sent_bytes > 0 {
            shared.written_bytes -= sent_bytes;
            shared.flow.note_sent(sent_bytes);
        }
        if link.waiting() < UNSENT_BYTES_MAX.get() {
            for address in shared.waiting.drain(..) {
                self.delivery.pass(Carried { address, content: Content::Room, flow: None }, mailer);
            }
        }
    }

    #[inline]
    pub fn has_events(&self) -> bool {
        !self.delivery.events.is_empty()
    }

    #[inline]
    pub fn next_event(&mut self) -> Option<Event> {
        self.delivery.events.pop_front()
    }
}

/// Links that open, close or fail.
impl Carrier {
    /// Starts to use a shared link, and writes what has waited for it.
    pub fn on_opened(&mut self, to: Member, link: &mut Link) {
        let shared = self.links.entry(to).or_default();
        (shared.id, shared.since) = (Some(link.id()), None);
        for (address, content) in std::mem::take(&mut shared.unsent).into_values() {
            write(address, &content, link.output());
        }
    }

    /// Forgets a shared link, and resets its channels. Returns whether it had any.
    pub fn on_lost(&mut self, to: Member, mailer: &mut Mailer) -> bool {
        let channels = self.links.remove(&to).map_or_default(|it| it.channels);
        for address in channels.values().copied() {
            self.delivery.pass(Carried { address, content: Content::Reset, flow: None }, mailer);
        }
        !channels.is_empty()
    }

    /// Asks again for the links that are missing, unless their nodes have restarted or were removed.
    pub fn tick(&mut self, is_gone: impl Fn(Member) -> bool, mailer: &mut Mailer, now: Millis) {
        let mut gone = Vec::new();
        for (to, shared) in self.links.iter_mut().filter(|(_, it)| it.id.is_none()) {
            if is_gone(*to) || shared.unsent.is_empty() {
                gone.push(*to);
            } else if now.since(*shared.since.get_or_insert(now)) >= RETRY_MS {
                shared.since = Some(now);
                self.delivery.events.push_back(Event::Connect(*to));
            }
        }
        for to in gone {
            self.on_lost(to, mailer);
        }
    }

    /// Resets the open channels of stalled lanes, and all of a link that is congested while a lane is stalled.
    pub fn reset_stalled(
        &mut self,
        is_stalled: impl Fn(LaneId) -> bool,
        links: &mut Links,
        mailer: &mut Mailer,
    ) {
        let mut lanes = (0..self.delivery.lanes as u16).map(LaneId);
        if self.links.is_empty() || !lanes.any(&is_stalled) {
            return;
        }
        for shared in self.links.values_mut() {
            let is_congested = shared.flow.is_congested();
            for (ends, address) in shared.channels.clone() {
                if !shared.opening.contains(&ends) && (is_congested || is_stalled(address.near)) {
                    let reset = || Carried { address, content: Content::Reset, flow: None };
                    shared.send(reset(), shared.id.and_then(|id| links.get(id)));
                    self.delivery.pass(reset(), mailer);
                }
            }
        }
    }

    /// Whether a link has sent a channel's bytes within `BUSY_MS`. It is asked with each tick.
    pub fn is_busy(&mut self, to: Member, now: Millis) -> bool {
        self.links.get_mut(&to).is_some_and(|shared| {
            if std::mem::take(&mut shared.has_sent) {
                shared.busy_until = now.plus(BUSY_MS);
            }
            now < shared.busy_until
        })
    }

    pub fn lacks_link(&self) -> bool {
        self.links.values().any(|it| it.id.is_none())
    }

    /// Whether an open link has had no channel for long. It is asked with each tick.
    pub fn is_unused(&mut self, to: Member, now: Millis) -> bool {
        self.links.get_mut(&to).is_some_and(|shared| {
            shared.since = shared.since.filter(|_| shared.channels.is_empty());
            now.since(*shared.since.get_or_insert(now)) >= UNUSED_MS_MAX
        })
    }
}

/// Writes a probe to a shared link. The carrier at the other end answers it.
pub fn probe(link: &mut Link) {
    write_frame(link.output(), |out| out.push(PING));
}

impl SharedLink {
    /// `link` is None while it is opening.
    fn send(&mut self, Carried { address, content, flow }: Carried, link: Option<&mut Link>) {
        let ends = (address.near, address.far);
        let is_current = self.follow(address, &content);
        let Some(link) = link else {
            if matches!(content, Content::Invite | Content::Open { .. }) {
                self.unsent.insert(ends, (address, content));
            } else if is_current {
                self.unsent.remove(&ends);
            }
            return;
        };
        match (&content, flow) {
            (Content::Resume, _) => link.set_paused(self.flow.is_congested()),
            (Content::Wait, _) if is_current => self.waiting.push(address),
            (Content::Bytes(bytes), _) if is_current => {
                self.written_bytes += weight_of(bytes);
                self.has_sent = true;
            }
            (Content::Bytes(bytes), Some(flow)) => flow.note_sent(weight_of(bytes)),
            _ => {}
        }
        if is_current {
            write(address, &content, link.output());
        }
    }

    /// Keeps track of the channels as their messages pass in either direction. Returns false for a message of a channel
    /// that has ended.
    fn follow(&mut self, address: Address, content: &Content) -> bool {
        let ends = (address.near, address.far);
        let is_current = self.channels.get(&ends) == Some(&address);
        match content {
            Content::Invite => return true,
            Content::Open { .. } => {
                self.channels.insert(ends, address);
                self.opening.insert(ends);
                return true;
            }
            Content::Accept if is_current => _ = self.opening.remove(&ends),
            Content::Reset if is_current => {
                self.opening.remove(&ends);
                self.channels.remove(&ends);
                self.waiting.retain(|it| *it != address);
            }
            Content::Reset
            | Content::Bytes(_)
            | Content::Accept
            | Content::Wait
            | Content::Room
            | Content::Resume => {}
        }
        is_current
    }

    fn read(
        &mut self,
        from: Member,
        frames: &mut Frames,
        link: &mut Link,
        delivery: &mut Delivery,
        mailer: &mut Mailer,
    ) -> Result<(), Malformed> {
        let mut turn_bytes = 0;
        while turn_bytes < TURN_BYTES_MAX
            && !self.flow.is_congested()
            && let Some(frame) = frames.next()?
        {
            turn_bytes += weight_of(frame);
            match frame {
                [PING] => write_frame(link.output(), |out| out.push(PONG)),
                [PONG] => {}
                _ => {
                    let (address, content) = delivery.decode(from, frame)?;
                    if !self.follow(address, &content) {
                        continue;
                    }
                    if let Content::Bytes(bytes) = &content {
                        self.flow.note_received(weight_of(bytes));
                    }
                    let flow = Some(Arc::clone(&self.flow));
                    delivery.pass(Carried { address, content, flow }, mailer);
                }
            }
        }
        Ok(())
    }
}

impl Delivery {
    fn pass(&mut self, carried: Carried, mailer: &mut Mailer) {
        if carried.address.near == self.lane {
            self.events.push_back(Event::Arrived(carried));
        } else {
            mailer.post(carried.address.near, LaneMessage::Carried(Box::new(carried)));
        }
    }

    fn decode(&self, far_carrier: Member, frame: &[u8]) -> Result<(Address, Content), Malformed> {
        let mut from = Reader::new(frame);
        let kind = u8::read(&mut from)?;
        let (far, near) = (LaneId::read(&mut from)?, LaneId::read(&mut from)?);
        let generation = u32::read(&mut from)?;
        if near.index() >= self.lanes || far.index() >= LANES_MAX {
            return Err(Malformed::Meaningless);
        }
        let content = match kind {
            BYTES => Content::Bytes(from.take(from.left())?.to_vec()),
            INVITE => Content::Invite,
            OPEN | TAKE_OVER => Content::Open { takes_over: kind == TAKE_OVER },
            ACCEPT => Content::Accept,
            RESET => Content::Reset,
            _ => return Err(Malformed::Meaningless),
        };
        from.end()?;
        Ok((Address { carrier: self.lane, far_carrier, near, far, generation }, content))
    }
}

/// Appends the frame of a message, unless it is one that stays within its node.
fn write(address: Address, content: &Content, out: &mut Vec<u8>) {
    let (kind, bytes): (u8, &[u8]) = match content {
        Content::Bytes(bytes) => (BYTES, bytes),
        Content::Invite => (INVITE, &[]),
        Content::Open { takes_over } => (if *takes_over { TAKE_OVER } else { OPEN }, &[]),
        Content::Accept => (ACCEPT, &[]),
        Content::Reset => (RESET, &[]),
        Content::Wait | Content::Room | Content::Resume => return,
    };
    write_frame(out, |out| {
        out.push(kind);
        address.near.write(out);
        address.far.write(out);
        address.generation.write(out);
        out.extend_from_slice(bytes);
    });
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixStream;

    use ringlane_cluster_core::interface::Carries;

    use super::*;
    use crate::nodes::fixtures::member;

    const OPENING: Content = Content::Open { takes_over: false };

    /// The first of two lanes, which carries for the second.
    struct Bench {
        carrier: Carrier,
        links: Links,
        mailer: Mailer,
    }

    fn address(generation: u32) -> Address {
        let (carrier, near, far) = (LaneId(0), LaneId(1), LaneId(2));
        Address { carrier, far_carrier: member(1), near, far, generation }
    }

    impl Bench {
        fn new() -> Self {
            let mailer = Mailer::new(LaneId(0), 2);
            Self { carrier: Carrier::new(LaneId(0), 2), links: Links::default(), mailer }
        }

        fn open(&mut self) -> ConnectionId {
            let socket = UnixStream::pair().expect("two sockets").0.into();
            let id = self.links.insert(LaneId(2), Carries::Channels, socket, Millis(0));
            self.carrier.on_opened(member(1), self.links.get(id).expect("just made"));
            id
        }

        fn send(&mut self, generation: u32, content: Content) {
            let carried = Carried { address: address(generation), content, flow: None };
            self.carrier.send(carried, &mut self.links, &mut self.mailer);
        }

        fn receive(&mut self, id: ConnectionId, frame: &[u8]) -> Result<(), Malformed> {
            let (link, mut bytes) = (self.links.get(id).expect("it is open"), Vec::new());
            write_frame(&mut bytes, |out| out.extend_from_slice(frame));
            link.take_in(&bytes, Millis(0));
            self.carrier.read(member(1), link, &mut self.mailer)
        }

        fn written(&mut self, id: ConnectionId) -> Vec<u8> {
            std::mem::take(self.links.get(id).expect("it is open").output())
        }

        fn delivered(&mut self) -> Vec<Content> {
            let content = |message| match message {
                LaneMessage::Carried(carried) => carried.content,
                _ => panic!("a carrier posts nothing else"),
            };
            self.mailer.take_messages(LaneId(1)).into_iter().map(content).collect()
        }

        fn asks_at(&mut self, now_ms: u64) -> bool {
            self.carrier.tick(|_| false, &mut self.mailer, Millis(now_ms));
            matches!(self.carrier.next_event(), Some(Event::Connect(_)))
        }
    }

    #[test]
    fn a_link_is_busy_for_a_while_after_it_has_sent_bytes() {
        let mut bench = Bench::new();
        bench.open();
        bench.send(1, OPENING);
        assert!(!bench.carrier.is_busy(member(1), Millis(0)));
        bench.send(1, Content::Bytes(vec![1]));
        let is_busy = |now_ms| bench.carrier.is_busy(member(1), Millis(now_ms));
        assert_eq!([0, BUSY_MS - 1, BUSY_MS].map(is_busy), [true, true, false]);
    }

    /// Released versions send these bytes, so later versions have to understand them.
    #[test]
    fn frames_keep_their_bytes() {
        let mut bench = Bench::new();
        let id = bench.open();
        for (content, kind, rest) in [
            (Content::Invite, 1, &b""[..]),
            (OPENING, 2, b""),
            (Content::Open { takes_over: true }, 3, b""),
            (Content::Accept, 4, b""),
            (Content::Bytes(b"abc".to_vec()), 0, b"abc"),
            (Content::Reset, 5, b""),
        ] {
            bench.send(7, content);
            let header = [9 + rest.len() as u8, 0, 0, 0, kind, 1, 0, 2, 0, 7, 0, 0, 0];
            assert_eq!(bench.written(id), [&header, rest].concat());
        }
        assert_eq!(bench.receive(id, &[6]), Ok(()));
        assert_eq!(bench.written(id), [1, 0, 0, 0, 7]);
    }

    #[test]
    fn messages_of_an_ended_channel_are_dropped_and_a_loss_follows_the_last_bytes() {
        let mut bench = Bench::new();
        let id = bench.open();
        bench.send(7, OPENING);
        bench.written(id);
        bench.send(6, Content::Bytes(b"old".to_vec()));
        assert_eq!(bench.written(id), []);
        for generation in [6, 7] {
            assert_eq!(
                bench.receive(id, &[0, 2, 0, 1, 0, generation, 0, 0, 0, generation]),
                Ok(())
            );
        }
        assert!(bench.carrier.on_lost(member(1), &mut bench.mailer));
        assert_eq!(bench.delivered(), [Content::Bytes(vec![7]), Content::Reset]);
    }

    #[test]
    fn malformed_frames_are_refused() {
        let mut bench = Bench::new();
        let id = bench.open();
        for frame in [
            &[][..],
            &[6, 0],
            &[8, 0, 0, 0, 0, 1, 0, 0, 0],
            &[2, 0, 0, 2, 0, 1, 0, 0, 0],
            &[2, 0, 4, 0, 0, 1, 0, 0, 0],
            &[2, 0, 0, 0, 0, 1, 0, 0, 0, 0],
        ] {
            assert!(bench.receive(id, frame).is_err(), "{frame:?}");
        }
        assert!(bench.delivered().is_empty() && !bench.carrier.has_events());
    }

    #[test]
    fn a_link_is_asked_for_until_it_opens_and_closed_when_it_has_no_channels() {
        let mut bench = Bench::new();
        bench.send(1, OPENING);
        bench.send(2, OPENING);
        assert_eq!([0, RETRY_MS - 1, RETRY_MS].map(|ms| bench.asks_at(ms)), [true, false, true]);
        let id = bench.open();
        assert_eq!(bench.written(id).len(), 13, "only the last message of a pair has waited");
        assert!(!bench.asks_at(10 * RETRY_MS));
        let is_unused = |bench: &mut Bench, ms| bench.carrier.is_unused(member(1), Millis(ms));
        assert!(!is_unused(&mut bench, 0) && !is_unused(&mut bench, UNUSED_MS_MAX));
        bench.send(2, Content::Reset);
        assert!(!is_unused(&mut bench, 2 * UNUSED_MS_MAX - 1));
        assert!(is_unused(&mut bench, 2 * UNUSED_MS_MAX));
    }

    #[test]
    fn a_channel_to_a_node_that_is_gone_is_refused() {
        let mut bench = Bench::new();
        bench.send(1, OPENING);
        bench.carrier.tick(|_| true, &mut bench.mailer, Millis(0));
        assert_eq!(bench.delivered(), [Content::Reset]);
        assert!(bench.carrier.links.is_empty());
    }
}
