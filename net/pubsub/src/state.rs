//! This module holds the pub/sub state of one lane. It posts notes for other lanes to an `Mailer`, writes messages to a
//! `Sink`, and returns the replies that are due. It never touches a connection.

mod subscribing;

use std::rc::Rc;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, RwLockReadGuard};

use ringlane_base::{Database, LaneId};
use ringlane_message::backlog::End;
use ringlane_message::flow::Flow;
use ringlane_message::mailer::Mailer;
use ringlane_message::notes::{Burst, Kind, Message, Note, Source};
use ringlane_script::Listeners;
use ringlane_store::{Notice, NoticeClasses};

use crate::agenda::Agenda;
use crate::confirmations::{Acknowledgement, Confirmations};
use crate::deliver::{Completed, Delivery, Sink};
use crate::notices::{self, ROUTED_NOTICES_MAX};
use crate::placement::Placement;
use crate::queues::{QueueWait, Queues, SharedQueues};
use crate::registry::{Registries, Registry, SharedRegistry};
use crate::subscribers::Subscribers;

/// The pub/sub state of one lane.
pub struct PubSub {
    lane: LaneId,
    placement: Placement,
    /// Scripts share the registry, because they count subscribers while they run.
    registry: Rc<SharedRegistry>,
    subscribers: Subscribers,
    /// The number of connections with at least one subscription.
    connections: usize,
    agenda: Agenda,
    confirmations: Confirmations,
    flow: Flow,
    queues: Queues,
    delivery: Delivery,
}

impl PubSub {
    /// Sets whether the client of the next command uses client-side caching, so that a script records its reads.
    #[inline]
    pub fn set_tracked(&self, is_tracked: bool) {
        self.registry.set_tracked(is_tracked);
    }

    /// `trackings` counts the clients of all lanes that use client-side caching.
    pub fn new(
        lane: LaneId,
        queues: Arc<SharedQueues>,
        registries: Registries,
        trackings: Arc<AtomicUsize>,
    ) -> Self {
        let queues = Queues::new(lane, queues);
        let lanes = queues.lanes().len();
        Self {
            lane,
            placement: Placement::new(lanes),
            registry: Rc::new(SharedRegistry::new(lane, registries, trackings)),
            subscribers: Subscribers::default(),
            connections: 0,
            agenda: Agenda::default(),
            confirmations: Confirmations::default(),
            flow: Flow::new(lane, lanes),
            queues,
            delivery: Delivery::default(),
        }
    }

    /// Returns the subscriber counts for scripts.
    pub fn listeners(&self) -> Rc<dyn Listeners> {
        self.registry.clone()
    }

    pub fn registry(&self) -> RwLockReadGuard<'_, Registry> {
        self.registry.borrow()
    }

    pub fn subscribers(&self) -> &Subscribers {
        &self.subscribers
    }

    #[inline]
    pub fn queues(&self) -> &Queues {
        &self.queues
    }

    #[inline]
    pub fn queues_mut(&mut self) -> &mut Queues {
        &mut self.queues
    }

    /// Returns the flow control of invalidations.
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

    /// Returns the bytes of messages in transit to this lane, and of invalidations from it.
    pub fn bytes_under_way(&self) -> usize {
        self.queues.bytes() + self.flow.in_transit()
    }

    /// Whether a run of messages to one channel is open. Any other output must end it first.
    #[inline]
    pub fn has_run(&self) -> bool {
        self.delivery.has_run()
    }

    /// Whether `deliver_next` has work.
    #[inline]
    pub fn has_work(&self) -> bool {
        self.delivery.has_queue() && !self.delivery.is_paused
    }

    /// Sets whether messages wait instead of being written. Their publishers wait too once a queue is full.
    pub fn set_paused(&mut self, is_paused: bool) {
        self.delivery.is_paused = is_paused;
    }

    /// Returns the current end of the delivery queue, for the push barrier.
    #[inline]
    pub fn end(&self) -> End {
        self.delivery.end()
    }

    /// Replies do not wait for paused messages, because the push barrier also holds clients that are not subscribed.
    #[inline]
    pub fn has_passed(&self, end: End) -> bool {
        self.delivery.has_passed(end) || self.delivery.is_paused
    }
}

/// Publishing and delivery. This lane must know the subscribers of the channels that it publishes to: it is their
/// sequencer, or the message is a keyspace notification.
impl PubSub {
    #[inline]
    pub fn sequencer_of(&self, message: &Message) -> LaneId {
        self.placement.sequencer_of(message.kind, &message.channel)
    }

    /// Begins a wait if a client's message would join a full queue.
    pub fn wait_of_message(&self, kind: Kind, channel: &[u8]) -> Option<QueueWait> {
        let at_links = self.queues.wait_at([self.lane], Source::Links);
        at_links.or_else(|| {
            self.queues.wait_at(self.registry.route_at_home(kind, channel).lanes, Source::Clients)
        })
    }

    /// Begins a wait if a notification about this key could join a full queue.
    pub fn wait_of_change(&self, database: Database, key: &[u8]) -> Option<QueueWait> {
        self.queues.wait_for(&[Source::Keyevent]).or_else(|| {
            self.queues.wait_for(&[Source::Keyspace])?;
            let channel = notices::channel(Source::Keyspace, database, key);
            self.queues
                .wait_at(self.registry().route(Kind::Channel, &channel).lanes, Source::Keyspace)
        })
    }

    /// Publishes a message, and returns the number of receivers.
    pub fn publish(&mut self, message: &Message, mailer: &mut Mailer, sink: &mut impl Sink) -> u32 {
        self.fan_out(message, Delivery::write_now, mailer, sink)
    }

    /// Like `publish`, possibly as part of a run.
    pub fn publish_in_run(
        &mut self,
        message: &Message,
        mailer: &mut Mailer,
        sink: &mut impl Sink,
    ) -> u32 {
        self.fan_out(message, Delivery::write_soon, mailer, sink)
    }

    /// Sends its sequencer a message for whose number of receivers nobody waits. Returns false if it is dropped.
    pub fn announce(
        &mut self,
        message: Message,
        mailer: &mut Mailer,
        sink: &mut impl Sink,
    ) -> bool {
        let sequencer = self.sequencer_of(&message);
        if self.queues.overflows(sequencer, message.source) {
            self.queues.lose_everywhere(&message.channels());
            sink.count_dropped(1);
            return false;
        }
        self.queues.add(sequencer, message.source, message.cost());
        mailer.post_note(sequencer, Note::Announce(message));
        true
    }

    pub fn on_announce(&mut self, message: &Message, mailer: &mut Mailer, sink: &mut impl Sink) {
        self.publish(message, mailer, sink);
        self.queues.remove(message.source, message.cost());
    }

    /// Publishes keyspace notifications. `owner_of` returns the lane that owns a key.
    pub fn notify(
        &mut self,
        mut notices: Vec<Notice>,
        classes: NoticeClasses,
        owner_of: impl Fn(&[u8]) -> LaneId,
        mailer: &mut Mailer,
        sink: &mut impl Sink,
    ) {
        if !self.registry().has_channels() {
            return;
        }
        for lost in notices.extract_if(.., |it| it.dropped > 0) {
            notices::lost_channels(&lost, classes).for_each(|it| self.queues.lose_everywhere(&it));
            sink.count_dropped(lost.dropped.into());
        }
        if notices.len() <= ROUTED_NOTICES_MAX.get()
            || self.queues.lanes().any(|lane| self.queues.overflows(lane, Source::Bursts))
        {
            for message in notices
                .iter()
                .flat_map(|it| notices::messages(it, Some(owner_of(&it.key)), classes))
            {
                self.publish(&message, mailer, sink);
            }
            return;
        }
        self.end_run(sink);
        let with_owner = |notice: Notice| {
            let owner = owner_of(&notice.key);
            (notice, owner)
        };
        for burst in notices::bursts(notices.into_iter().map(with_owner), classes).map(Arc::new) {
            for lane in self.queues.lanes() {
                self.queues.add(lane, Source::Bursts, burst.cost);
                if lane != self.lane {
                    mailer.post_note(lane, Note::Burst(Arc::clone(&burst)));
                }
            }
            self.on_burst(burst);
        }
    }

    pub fn on_burst(&mut self, burst: Arc<Burst>) {
        self.delivery.enqueue_burst(burst);
    }

    /// Delivers a message that another lane has published, possibly as part of a run.
    pub fn on_deliver(&mut self, message: Message, sink: &mut impl Sink) {
        if self.delivery.write_soon(&message, &self.subscribers, sink) {
            self.queues.remove(message.source, message.cost());
        } else {
            self.delivery.enqueue(message);
        }
    }

    pub fn end_run(&mut self, sink: &mut impl Sink) {
        self.delivery.end_run(&self.subscribers, sink);
    }

    /// Works on the first entry of the delivery queue, within a budget of connections. Returns an acknowledgement if one
    /// is now due.
    pub fn deliver_next(
        &mut self,
        budget: &mut usize,
        sink: &mut impl Sink,
    ) -> Option<Acknowledgement> {
        match self.delivery.write_next(budget, &self.subscribers, sink)? {
            Completed::Message { source, cost } => {
                self.queues.remove(source, cost);
                None
            }
            Completed::Mark(ticket) => Some(self.acknowledge(ticket, budget)),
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
            if lane == self.lane && write(&mut self.delivery, message, &self.subscribers, sink) {
                continue;
            }
            if self.queues.overflows(lane, message.source) {
                self.queues.lose(lane, message.channels());
                sink.count_dropped(1);
                continue;
            }
            self.queues.add(lane, message.source, cost);
            if lane == self.lane {
                self.delivery.enqueue(message.clone());
            } else {
                mailer.post_note(lane, Note::Deliver(message.clone()));
            }
        }
        route.receivers
    }
}

#[cfg(test)]
mod tests {
    use ringlane_message::testing::{id, message, notes};
    use ringlane_resp::Version::Resp3;

    use super::*;
    use crate::deliver::DELIVERIES_PER_SLICE;
    use crate::{Request, Subscriptions};

    const PLACE: u32 = 9;

    fn lanes() -> [(PubSub, Mailer); 2] {
        let (queues, registries) = (SharedQueues::new(2), Registries::new(2));
        [0, 1].map(LaneId).map(|it| {
            (
                PubSub::new(it, queues.clone(), registries.clone(), Arc::default()),
                Mailer::new(it, 2),
            )
        })
    }

    /// Subscribes to the channel `b`, whose home and sequencer are both lane 0.
    fn subscribe(
        pubsub: &mut PubSub,
        index: u32,
        mailer: &mut Mailer,
    ) -> (Subscriptions, Option<Acknowledgement>) {
        let mut subscriptions = Subscriptions::default();
        subscriptions.enqueue(Request::subscribe(Kind::Channel, &[b"b"], Resp3, None), PLACE);
        let own = pubsub.change_slice(id(index), &mut subscriptions, mailer, |_| {});
        (subscriptions, own)
    }

    #[test]
    fn a_subscription_is_confirmed_once_the_sequencer_routes_messages_to_it() {
        let [(mut sequencer, mut from_sequencer), (mut other, mut from_other)] = lanes();
        let mut sink = Vec::new();
        assert!(subscribe(&mut other, 5, &mut from_other).1.is_none());
        let [Note::Register { changes, ticket }] = &notes(&mut from_other, 0)[..] else { panic!() };
        sequencer.on_register(LaneId(1), changes, *ticket, &mut from_sequencer);
        let receivers = sequencer.publish(&message("b", "hi"), &mut from_sequencer, &mut sink);
        assert_eq!(receivers, 1);

        let sent = notes(&mut from_sequencer, 1);
        let [Note::Registered { ticket }, Note::Deliver(message)] = &sent[..] else { panic!() };
        assert!(other.on_registered(*ticket).unwrap().confirmation.is_some());
        other.on_deliver(message.clone(), &mut sink);
        other.end_run(&mut sink);
        assert_eq!(sink, ["5: message b hi"]);
    }

    #[test]
    fn unsubscribe_is_confirmed_after_the_messages_that_counted_the_subscriber() {
        let ([(mut pubsub, mut mailer), _], mut sink) = (lanes(), Vec::new());
        let (mut first, confirmation) = subscribe(&mut pubsub, 0, &mut mailer);
        assert!(confirmation.is_some());
        for index in 1..=DELIVERIES_PER_SLICE.get() as u32 {
            subscribe(&mut pubsub, index, &mut mailer);
        }
        pubsub.publish(&message("b", "hi"), &mut mailer, &mut sink);
        first.end_slice();
        first.enqueue(Request::unsubscribe(Kind::Channel, &[], Resp3), PLACE);
        assert!(pubsub.change_slice(id(0), &mut first, &mut mailer, |_| {}).is_none());

        let mut budget = usize::MAX;
        assert!(pubsub.deliver_next(&mut budget, &mut sink).is_none());
        assert_eq!(sink[0], "0: message b hi");
        assert!(pubsub.deliver_next(&mut budget, &mut sink).unwrap().confirmation.is_some());
        assert_eq!(pubsub.subscribers().after(Kind::Channel, b"b", None).next(), Some(id(1)));
    }
}
