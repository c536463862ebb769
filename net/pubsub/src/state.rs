//! This module holds the pub/sub state of one lane. It posts notes for other lanes to an `Mailer`, writes messages to a
//! `Sink`, and returns the replies that are due. It never touches a connection.

use std::cell::Ref;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use ringlane_base::LaneId;
use ringlane_command::CommandError;
use ringlane_io::ring::ConnectionId;
use ringlane_message::backlog::End;
use ringlane_message::flow::{Flow, Publication};
use ringlane_message::mailer::Mailer;
use ringlane_message::notes::{Change, Kind, Message, Note};
use ringlane_resp::Version;
use ringlane_script::Listeners;

use crate::confirmations::{Confirmation, Confirmations, Deferred};
use crate::deliver::{Completed, Delivery, Sink};
use crate::placement::Placement;
use crate::registry::{Registry, SharedRegistry};
use crate::subscribers::Subscribers;
use crate::subscriptions::{Subscriptions, Update};

/// The most subscriptions of all kinds that one connection may have.
const SUBSCRIPTIONS_MAX: usize = 100_000;

/// The pub/sub state of one lane.
pub struct PubSub {
    lane: LaneId,
    placement: Placement,
    /// Scripts share the registry, because they count subscribers while they run.
    registry: Rc<SharedRegistry>,
    subscribers: Subscribers,
    /// The number of connections with at least one subscription.
    connections: usize,
    confirmations: Confirmations,
    flow: Flow,
    delivery: Delivery,
}

impl PubSub {
    /// Sets whether the client of the next command uses client-side caching, so that a script records its reads.
    #[inline]
    pub fn set_tracked(&self, is_tracked: bool) {
        self.registry.set_tracked(is_tracked);
    }

    /// `trackings` counts the clients of all lanes that use client-side caching.
    pub fn new(lane: LaneId, lanes: usize, trackings: Arc<AtomicUsize>) -> Self {
        Self {
            lane,
            placement: Placement::new(lanes),
            registry: Rc::new(SharedRegistry::new(trackings)),
            subscribers: Subscribers::default(),
            connections: 0,
            confirmations: Confirmations::default(),
            flow: Flow::new(lane, lanes),
            delivery: Delivery::default(),
        }
    }

    /// Returns the subscriber counts for scripts.
    pub fn listeners(&self) -> Rc<dyn Listeners> {
        self.registry.clone()
    }

    pub fn registry(&self) -> Ref<'_, Registry> {
        self.registry.borrow()
    }

    pub fn subscribers(&self) -> &Subscribers {
        &self.subscribers
    }

    /// Returns the flow control, which MONITOR lines and invalidations share with messages.
    #[inline]
    pub fn flow(&mut self) -> &mut Flow {
        &mut self.flow
    }

    /// Returns the number of subscribed connections on this lane.
    #[inline]
    pub fn connections(&self) -> usize {
        self.connections
    }

    /// Returns the number of channels whose home is this lane.
    pub fn channels(&self) -> usize {
        self.registry().channels()
    }

    /// Returns the number of patterns on all lanes.
    pub fn patterns(&self) -> usize {
        self.registry().patterns()
    }

    /// Returns the number of sharded channels whose home is this lane.
    pub fn shard_channels(&self) -> usize {
        self.registry().shard_channels()
    }

    /// Returns the length of the delivery queue.
    pub fn deliveries_waiting(&self) -> usize {
        self.delivery.queued()
    }

    /// Returns the bytes of pushes in transit from this lane.
    pub fn bytes_under_way(&self) -> usize {
        self.flow.in_transit()
    }

    /// Returns the number of messages whose publishers wait because a lane has fallen behind.
    pub fn publishers_waiting(&self) -> usize {
        self.flow.waiting()
    }

    /// Whether a run of messages to one channel is open. Any other output must end it first.
    #[inline]
    pub fn has_run(&self) -> bool {
        self.delivery.has_run()
    }

    /// Whether `deliver_next` has work.
    #[inline]
    pub fn has_work(&self) -> bool {
        self.delivery.has_queue()
    }

    /// Returns the current end of the delivery queue, for the push barrier.
    #[inline]
    pub fn end(&self) -> End {
        self.delivery.end()
    }

    #[inline]
    pub fn has_passed(&self, end: End) -> bool {
        self.delivery.has_passed(end)
    }
}

/// Subscribing. A command produces an `Update`, `register` turns that into a `Confirmation` now or later, and
/// `finish` is called when the confirmation is sent.
impl PubSub {
    /// Subscribes a connection to all names, or to none if that would exceed its limit.
    pub fn subscribe(
        &mut self,
        id: ConnectionId,
        version: Version,
        subscriptions: &mut Option<Box<Subscriptions>>,
        kind: Kind,
        names: &[&[u8]],
    ) -> Result<Update, CommandError> {
        if subscriptions.as_ref().map_or(0, |it| it.total()) + names.len() > SUBSCRIPTIONS_MAX {
            return Err(CommandError::Text(format!(
                "ERR too many subscriptions on one connection (limit {SUBSCRIPTIONS_MAX})"
            )));
        }
        self.connections += usize::from(subscriptions.is_none());
        let update = subscriptions.get_or_insert_default().subscribe(kind, names, version);
        for change in &update.changes {
            self.subscribers.add(kind, &change.name, id);
        }
        Ok(update)
    }

    /// Ends subscriptions. The connection keeps receiving their messages until `finish`.
    pub fn unsubscribe(
        &mut self,
        version: Version,
        subscriptions: &mut Option<Box<Subscriptions>>,
        kind: Kind,
        names: &[&[u8]],
    ) -> Update {
        let Some(current) = subscriptions else {
            return Subscriptions::default().unsubscribe(kind, names, version);
        };
        let update = current.unsubscribe(kind, names, version);
        if current.total() == 0 {
            *subscriptions = None;
            self.connections -= 1;
        }
        update
    }

    /// Ends all subscriptions of a connection at once, without a confirmation.
    pub fn disconnect(&mut self, id: ConnectionId, all: Subscriptions, mailer: &mut Mailer) {
        self.connections -= 1;
        let changes = all.end_all();
        for change in &changes {
            self.subscribers.remove(change.kind, &change.name, id);
        }
        for (lane, changes) in self.register_locally(changes, mailer) {
            mailer.post_note(lane, Note::Register { changes, ticket: None });
        }
    }

    /// Registers an update on the responsible lanes, and returns its confirmation if that can be sent at once.
    /// Otherwise `reserve` must reserve a place for the reply, and `on_registered` or `deliver_next` returns it later.
    pub fn register(
        &mut self,
        connection: ConnectionId,
        Update { changes, reply }: Update,
        mailer: &mut Mailer,
        reserve: impl FnOnce(&Confirmation) -> u32,
    ) -> Option<Confirmation> {
        let ended = changes.iter().filter(|change| !change.is_added).cloned().collect();
        let confirmation = Confirmation { connection, reply, ended };
        let remote = self.register_locally(changes, mailer);
        if remote.is_empty() && !must_follow_queue(&confirmation, &self.delivery) {
            return Some(confirmation);
        }
        let sequence = reserve(&confirmation);
        let ticket = self.confirmations.insert(Deferred { confirmation, sequence }, remote.len());
        if remote.is_empty() {
            self.delivery.enqueue_mark(ticket);
        }
        for (lane, changes) in remote {
            mailer.post_note(lane, Note::Register { changes, ticket: Some(ticket) });
        }
        None
    }

    /// Registers changes to the subscriptions of a lane, and acknowledges them if they have a ticket.
    pub fn on_register(
        &mut self,
        from: LaneId,
        changes: &[Change],
        ticket: Option<u32>,
        mailer: &mut Mailer,
    ) {
        self.record(from, changes);
        if let Some(ticket) = ticket {
            mailer.post_note(from, Note::Registered { ticket });
        }
    }

    /// Handles a lane's acknowledgement, and returns the confirmation if it is now due.
    pub fn on_registered(&mut self, ticket: u32) -> Option<Deferred> {
        if must_follow_queue(self.confirmations.acknowledge(ticket)?, &self.delivery) {
            self.delivery.enqueue_mark(ticket);
            return None;
        }
        Some(self.confirmations.remove(ticket))
    }

    /// Stops delivery for the subscriptions that a confirmation ends, unless they are among the `current` ones again.
    pub fn finish(&mut self, confirmation: &Confirmation, current: Option<&Subscriptions>) {
        for Change { kind, name, .. } in &confirmation.ended {
            if !current.is_some_and(|current| current.of(*kind).contains(name)) {
                self.subscribers.remove(*kind, name, confirmation.connection);
            }
        }
    }

    /// Records the changes that this lane is responsible for, and returns those that have to be posted. Its own are
    /// among those if they could pass a message that waits in its own block.
    fn register_locally(
        &mut self,
        changes: Vec<Change>,
        mailer: &Mailer,
    ) -> Vec<(LaneId, Vec<Change>)> {
        let mut by_lane = self.placement.by_lane(changes);
        if !mailer.is_behind() {
            self.record(self.lane, &std::mem::take(&mut by_lane[self.lane.index()]));
        }
        let remote = by_lane.into_iter().enumerate().filter(|(_, changes)| !changes.is_empty());
        remote.map(|(lane, changes)| (LaneId(lane as u16), changes)).collect()
    }

    fn record(&mut self, from: LaneId, changes: &[Change]) {
        for change in changes {
            let is_home =
                change.kind != Kind::Pattern && self.placement.home_of(&change.name) == self.lane;
            self.registry.borrow_mut().change(from, change, is_home);
        }
    }
}

/// UNSUBSCRIBE is confirmed only after the queued messages, because PUBLISH may have counted the connection for them.
fn must_follow_queue(confirmation: &Confirmation, delivery: &Delivery) -> bool {
    !confirmation.ended.is_empty() && delivery.has_queue()
}

/// Publishing and delivery. This lane must know the subscribers of the channels that it publishes to: it is their
/// sequencer, or the message is a keyspace notification.
impl PubSub {
    #[inline]
    pub fn sequencer_of(&self, message: &Message) -> LaneId {
        self.placement.sequencer_of(message.kind, &message.channel)
    }

    /// Publishes a message that flow control has admitted. Returns the number of receivers if the publisher is on this
    /// lane, and sends that number to the publisher's lane otherwise.
    pub fn publish(
        &mut self,
        Publication { from, message, return_to }: &Publication,
        mailer: &mut Mailer,
        sink: &mut impl Sink,
    ) -> Option<u32> {
        let receivers = self.fan_out(message, Delivery::write_now, mailer, sink);
        if *from == self.lane {
            return Some(receivers);
        }
        mailer.post_note(*from, Note::Published { return_to: *return_to, receivers });
        None
    }

    /// Publishes a message from a connection of this lane, possibly as part of a run. Returns the number of receivers,
    /// or None if the publisher must wait.
    pub fn try_publish(
        &mut self,
        message: &Message,
        mailer: &mut Mailer,
        sink: &mut impl Sink,
    ) -> Option<u32> {
        (!self.flow.is_full()).then(|| self.fan_out(message, Delivery::write_soon, mailer, sink))
    }

    /// Publishes a message that has no publisher to slow down. Returns false, and drops the message, if a lane has
    /// fallen behind.
    pub fn announce(
        &mut self,
        message: &Message,
        mailer: &mut Mailer,
        sink: &mut impl Sink,
    ) -> bool {
        if self.flow.is_full() {
            return false;
        }
        self.fan_out(message, Delivery::write_now, mailer, sink);
        true
    }

    /// Delivers a message that another lane has published, possibly as part of a run.
    pub fn on_deliver(&mut self, from: LaneId, message: Message, sink: &mut impl Sink) {
        if self.delivery.write_soon(&message, &self.subscribers, sink) {
            self.flow.written(from, message.cost());
        } else {
            self.delivery.enqueue(from, message);
        }
    }

    pub fn end_run(&mut self, sink: &mut impl Sink) {
        self.delivery.end_run(&self.subscribers, sink);
    }

    /// Works on the first entry of the delivery queue, within a budget of connections. Returns a confirmation if one
    /// is now due.
    pub fn deliver_next(&mut self, budget: &mut usize, sink: &mut impl Sink) -> Option<Deferred> {
        match self.delivery.write_next(budget, &self.subscribers, sink)? {
            Completed::Message { from, cost } => {
                self.flow.written(from, cost);
                None
            }
            Completed::Mark(ticket) => Some(self.confirmations.remove(ticket)),
        }
    }

    /// Sends a message to each lane with subscribers, using `write` for this lane. Returns the number of receivers.
    fn fan_out<S: Sink>(
        &mut self,
        message: &Message,
        write: impl Fn(&mut Delivery, &Message, &Subscribers, &mut S) -> bool,
        mailer: &mut Mailer,
        sink: &mut S,
    ) -> u32 {
        let route = self.registry().route(message.kind, &message.channel);
        let cost = message.cost();
        for lane in route.lanes {
            if lane != self.lane {
                self.flow.sent(lane, cost);
                mailer.post_note(lane, Note::Deliver(message.clone()));
            } else if !write(&mut self.delivery, message, &self.subscribers, sink) {
                self.flow.sent(lane, cost);
                self.delivery.enqueue(lane, message.clone());
            }
        }
        route.receivers
    }
}

#[cfg(test)]
mod tests {
    use ringlane_message::flow::IN_TRANSIT_BYTES_MAX;
    use ringlane_message::testing::{bytes, id, message, notes};

    use super::*;
    use crate::deliver::DELIVERIES_PER_SLICE;

    const PLACE: u32 = 9;

    fn pubsub(lane: u16) -> (PubSub, Mailer) {
        (PubSub::new(LaneId(lane), 2, Arc::default()), Mailer::new(LaneId(lane), 2))
    }

    /// Subscribes to the channel `b`, whose home and sequencer are both lane 0.
    fn subscribe(
        pubsub: &mut PubSub,
        index: u32,
        mailer: &mut Mailer,
    ) -> (Option<Box<Subscriptions>>, Option<Confirmation>) {
        let mut subscriptions = None;
        let update = pubsub
            .subscribe(id(index), Version::Resp3, &mut subscriptions, Kind::Channel, &[b"b"])
            .unwrap();
        (subscriptions, pubsub.register(id(index), update, mailer, |_| PLACE))
    }

    #[test]
    fn a_subscription_is_confirmed_once_the_sequencer_routes_messages_to_it() {
        let ((mut sequencer, mut from_sequencer), (mut other, mut from_other)) =
            (pubsub(0), pubsub(1));
        let mut sink = Vec::new();
        assert!(subscribe(&mut other, 5, &mut from_other).1.is_none());
        let [Note::Register { changes, ticket }] = &notes(&mut from_other, 0)[..] else { panic!() };
        sequencer.on_register(LaneId(1), changes, *ticket, &mut from_sequencer);
        let receivers = sequencer.try_publish(&message("b", "hi"), &mut from_sequencer, &mut sink);
        assert_eq!(receivers, Some(1));

        let sent = notes(&mut from_sequencer, 1);
        let [Note::Registered { ticket }, Note::Deliver(message)] = &sent[..] else { panic!() };
        assert_eq!(other.on_registered(*ticket).unwrap().sequence, PLACE);
        other.on_deliver(LaneId(0), message.clone(), &mut sink);
        other.end_run(&mut sink);
        assert_eq!(sink, ["5: message b hi"]);
    }

    #[test]
    fn unsubscribe_is_confirmed_after_the_messages_that_counted_the_subscriber() {
        let ((mut pubsub, mut mailer), mut sink) = (pubsub(0), Vec::new());
        let (mut first, confirmation) = subscribe(&mut pubsub, 0, &mut mailer);
        assert!(confirmation.is_some());
        for index in 1..=DELIVERIES_PER_SLICE.get() as u32 {
            subscribe(&mut pubsub, index, &mut mailer);
        }
        assert!(pubsub.announce(&message("b", "hi"), &mut mailer, &mut sink));
        let update = pubsub.unsubscribe(Version::Resp3, &mut first, Kind::Channel, &[]);
        assert!(pubsub.register(id(0), update, &mut mailer, |_| PLACE).is_none());

        let mut budget = usize::MAX;
        assert!(pubsub.deliver_next(&mut budget, &mut sink).is_none());
        assert_eq!(sink.last().unwrap(), "0: message b hi");
        let deferred = pubsub.deliver_next(&mut budget, &mut sink).unwrap();
        pubsub.finish(&deferred.confirmation, first.as_deref());
        assert!(!pubsub.subscribers().contains(Kind::Channel, b"b", id(0)));
    }

    #[test]
    fn nothing_is_published_while_a_lane_is_behind() {
        let ((mut pubsub, mut mailer), mut sink) = (pubsub(0), Vec::new());
        let change = Change { kind: Kind::Channel, name: bytes("b"), is_added: true };
        pubsub.on_register(LaneId(1), &[change], None, &mut mailer);
        let large = message("b", &"x".repeat(IN_TRANSIT_BYTES_MAX.get()));
        assert!(pubsub.announce(&large, &mut mailer, &mut sink));
        assert!(!pubsub.announce(&large, &mut mailer, &mut sink));
        assert_eq!(pubsub.try_publish(&large, &mut mailer, &mut sink), None);
        assert_eq!(notes(&mut mailer, 1).len(), 1);
        pubsub.flow().acknowledged(LaneId(1), large.cost());
        assert_eq!(pubsub.try_publish(&large, &mut mailer, &mut sink), Some(1));
    }
}
