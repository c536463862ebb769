//! Connects `PubSub` and `Monitors` to the lane. It feeds them input from the store, scripts and other lanes, and
//! writes their output to connections.

use std::sync::Arc;

use bytes::Bytes;
use ringlane_base::{LaneId, Slot};
use ringlane_command::{Args, CommandSpec};
use ringlane_hooks::rule::{self, Rule};
use ringlane_io::listeners::PortKind;
use ringlane_io::reply_buffer::ReplyBuffer;
use ringlane_io::ring::ConnectionId;
use ringlane_memory::ClientBudget;
use ringlane_message::mailer::Mailer;
use ringlane_message::notes::{Kind, Message, Note, Source};
use ringlane_message::parcel::ReturnTo;
use ringlane_pubsub::{DELIVERIES_PER_SLICE, Encoded, PubSub, Sink, monitor};
use ringlane_resp::Version;
use ringlane_script::Published;
use ringlane_session::ReplyMode;
use ringlane_session::reply::RespReply;
use ringlane_store::Store;
use smallvec::SmallVec;

use crate::clients::connection::{Connection, Connections, Phase};
use crate::lane::state::{LaneState, LaneTasks};
use crate::nodes::adapter::messages::send_to_other_nodes;
use crate::pubsub::subscribing;

/// Writes pushes to the lane's connections.
pub struct ConnectionSink<'a> {
    lane: LaneId,
    connections: &'a mut Connections,
    dirty: &'a mut Vec<ConnectionId>,
    budget: &'a ClientBudget,
    /// The hard output limit of subscribers, or 0 for none.
    hard_bytes: u64,
    over_limit: SmallVec<ConnectionId, 4>,
    dropped: &'a mut u64,
}

impl Sink for ConnectionSink<'_> {
    #[inline]
    fn write(&mut self, to: ConnectionId, messages: &mut Encoded<'_>) {
        let Some(connection) = self.connections.get(to) else { return };
        if messages
            .first()
            .owner
            .is_some_and(|owner| is_for_other_port(connection, owner, self.lane))
        {
            return;
        }
        // The subscriptions of a connection that was reset may still be registered.
        let Some(subscriptions) = &mut connection.listening else { return };
        if connection.phase == Phase::Open {
            let held = subscriptions.held_output_for(messages.first());
            let encoded = messages.of(connection.session.version);
            match held {
                Some(held) => held.append(encoded, encoded.whole()),
                None => connection.push(encoded),
            }
            if exceeds(connection, self.hard_bytes) {
                self.over_limit.push(to);
            }
        }
        connection.mark_dirty(self.dirty);
    }

    fn count_dropped(&mut self, messages: u64) {
        *self.dropped += messages;
    }

    #[inline]
    fn is_memory_tight(&self) -> bool {
        self.budget.is_tight()
    }
}

/// Whether an event of the lane `owner` is kept from a connection of this lane. A cluster client listens at every lane port,
/// so each reports only its own.
fn is_for_other_port(connection: &Connection, owner: LaneId, here: LaneId) -> bool {
    owner != here && connection.session.port_kind == PortKind::Lane
}

fn exceeds(connection: &Connection, hard_bytes: u64) -> bool {
    hard_bytes > 0 && (connection.output_len() + connection.held_messages_len()) as u64 > hard_bytes
}

/// Returns the owner of a key if it is one of this node's lanes, and otherwise the lane that has seen the event.
fn local_or(owner: LaneId, lanes: usize, here: LaneId) -> LaneId {
    if owner.index() < lanes { owner } else { here }
}

/// Whether this lane orders a message itself, and no earlier message or write can still be on its way. The publisher is
/// `owed` so many replies.
pub(super) fn is_published_at_once(state: &LaneState, sequencer: LaneId, owed: usize) -> bool {
    let mailer = &state.exchange.mailer;
    let could_overtake = mailer.is_behind() || owed >= mailer.owed_limit();
    sequencer == state.lane && !(could_overtake && rule::holds(Rule::PublishInOwnBlock))
}

/// Pub/sub.
impl LaneState {
    /// Runs one step of `PubSub`, and then closes the subscribers that it has taken past their output limit.
    #[inline]
    pub fn with_pubsub<T>(
        &mut self,
        step: impl FnOnce(&mut PubSub, &mut Mailer, &mut ConnectionSink<'_>) -> T,
    ) -> T {
        let mut sink = ConnectionSink {
            lane: self.lane,
            connections: &mut self.clients.connections,
            dirty: &mut self.clients.dirty,
            budget: self.clients.client_memory.budget(),
            hard_bytes: self.config.live.output_limits.pubsub.hard_bytes,
            over_limit: SmallVec::new(),
            dropped: &mut self.metrics.stats.notices_dropped,
        };
        let result = step(&mut self.watchers.pubsub, &mut self.exchange.mailer, &mut sink);
        for id in sink.over_limit {
            if self.output_limit_reached(id) {
                self.close(id);
            }
        }
        result
    }

    /// Publishes a message whose sequencer is this lane, and answers its publisher on the lane `from`.
    pub fn publish_and_answer(&mut self, from: LaneId, message: &Message, return_to: ReturnTo) {
        let receivers =
            self.with_pubsub(|pubsub, mailer, sink| pubsub.publish(message, mailer, sink));
        if from == self.lane {
            self.answer_publisher(return_to, receivers);
        } else {
            self.exchange.mailer.post_note(from, Note::Published { return_to, receivers });
        }
    }

    pub fn answer_publisher(&mut self, return_to: ReturnTo, receivers: u32) {
        let mut out = ReplyBuffer::default();
        RespReply::new(&mut out, Version::Resp2).integer_line(i64::from(receivers));
        self.on_reply(return_to, &out, out.whole());
    }

    /// Publishes a message from a client of another node.
    pub fn publish_of_other_node(&mut self, message: Message) {
        if self.watchers.pubsub.sequencer_of(&message) == self.lane {
            self.with_pubsub(|pubsub, mailer, sink| pubsub.publish(&message, mailer, sink));
        } else {
            self.with_pubsub(|pubsub, mailer, sink| pubsub.announce(message, mailer, sink));
        }
    }

    /// Publishes the keyspace notifications and the messages from scripts since the last call.
    #[inline]
    pub fn publish_notices(&mut self) {
        if self.tasks.has_notices(&self.store) {
            self.publish_waiting_notices();
        }
    }

    #[cold]
    fn publish_waiting_notices(&mut self) {
        let (notices, classes) =
            (self.store.take_notices(), self.config.live.notify_keyspace_events);
        let (here, lanes, owners) =
            (self.lane, self.shared.lanes(), Arc::clone(&self.cluster.owners));
        let owner_of = |key: &[u8]| local_or(owners.lane_of(Slot::of(key)), lanes, here);
        self.with_pubsub(|pubsub, mailer, sink| {
            pubsub.notify(notices, classes, owner_of, mailer, sink);
        });
        for published in self.tasks.scripts.take_published() {
            self.publish_for_script(published);
        }
    }

    pub fn publish_for_script(&mut self, Published { channel, payload, sharded }: Published) {
        let kind = if sharded { Kind::Shard } else { Kind::Channel };
        self.publish_unanswered(Message {
            kind,
            channel,
            payload,
            source: Source::Scripts,
            owner: None,
        });
    }

    /// Publishes a message for whose number of receivers nobody waits.
    pub fn publish_unanswered(&mut self, message: Message) {
        send_to_other_nodes(self, &message);
        let sequencer = self.watchers.pubsub.sequencer_of(&message);
        if is_published_at_once(self, sequencer, 0) {
            self.with_pubsub(|pubsub, mailer, sink| pubsub.publish(&message, mailer, sink));
        } else if self.with_pubsub(|pubsub, mailer, sink| pubsub.announce(message, mailer, sink)) {
            self.exchange.mailer.post_relay(sequencer, &self.shared.relays);
        }
    }

    /// Writes the open run of messages, if there is one.
    #[inline]
    pub fn end_run(&mut self) {
        if self.watchers.pubsub.has_run() {
            self.write_run();
        }
    }

    /// This is not inlined, because the path of every request calls `end_run`.
    #[inline(never)]
    fn write_run(&mut self) {
        self.with_pubsub(|pubsub, _, sink| pubsub.end_run(sink));
    }

    /// Writes one slice of the delivery queue, and acknowledges all invalidations that have been written.
    pub fn deliver_more(&mut self) {
        let mut budget = DELIVERIES_PER_SLICE.get();
        while budget > 0 && self.watchers.pubsub.has_work() {
            let due = self.with_pubsub(|pubsub, _, sink| pubsub.deliver_next(&mut budget, sink));
            subscribing::on_acknowledged(self, due);
        }
        while self.watchers.pubsub.flow().has_unacknowledged()
            && let Some(cost) = self.watchers.pubsub.flow().acknowledge(&mut self.exchange.mailer)
        {
            self.watchers.pubsub.flow().acknowledged(self.lane, cost);
        }
    }
}

/// MONITOR.
impl LaneState {
    /// Ends MONITOR for a connection that is being reset or closed.
    pub fn stop_monitoring(&mut self, id: ConnectionId) {
        if self.clients.connections.get(id).is_some_and(|it| std::mem::take(&mut it.monitor)) {
            self.watchers.monitors.remove(id, &self.shared.monitors);
            self.refresh_monitors();
        }
    }

    /// Looks up which lanes have monitors. Scripts record their calls only while some lane has one.
    #[inline]
    pub fn refresh_monitors(&mut self) {
        if self.watchers.monitors.may_be_stale(&self.shared.monitors) {
            self.tasks.scripts.set_watcher(self.watchers.monitors.refresh(&self.shared.monitors));
        }
    }

    /// Sends monitors the commands that scripts have called since the last time.
    #[inline]
    pub fn show_called(&mut self) {
        if self.watchers.monitors.any() {
            let (lines, dropped) =
                self.watchers.monitors.take_called(self.watchers.pubsub.queues_mut());
            self.metrics.stats.monitor_lines_dropped += dropped;
            for line in &lines {
                self.broadcast_monitor_line(line, self.lane);
            }
        }
    }

    /// Sends monitors a command that a connection has just run.
    #[cold]
    pub fn show_command(&mut self, id: ConnectionId, spec: &CommandSpec, args: Args<'_>) {
        let connection = self.clients.connections.get(id);
        if let Some(line) = connection.and_then(|it| monitor::line_of(&it.session, spec, args)) {
            let key = spec.keys_of(args).next().and_then(|index| args.get(index));
            let owner = key.map_or(self.lane, |key| self.cluster.owners.lane_of(Slot::of(key)));
            self.broadcast_monitor_line(&line, local_or(owner, self.shared.lanes(), self.lane));
        }
    }

    #[cold]
    fn broadcast_monitor_line(&mut self, line: &Bytes, owner: LaneId) {
        self.metrics.stats.monitor_lines_dropped += self.watchers.monitors.forward(
            line,
            owner,
            self.watchers.pubsub.queues_mut(),
            &mut self.exchange.mailer,
        );
        if self.watchers.monitors.includes_this_lane() {
            self.write_monitor_line(line, owner);
        }
    }

    /// Writes a line to this lane's monitors. It counts as a reply, so `CLIENT REPLY` suppresses it.
    pub fn write_monitor_line(&mut self, line: &Bytes, owner: LaneId) {
        let mut text = ReplyBuffer::default();
        text.bytes.extend_from_slice(line);
        let hard_bytes = self.config.live.output_limits.pubsub.hard_bytes;
        for id in self.watchers.monitors.local().to_vec() {
            let Some(connection) = self.clients.connections.get(id) else { continue };
            let is_muted =
                connection.replies.muted || connection.session.reply_mode == ReplyMode::Off;
            if connection.phase != Phase::Open
                || is_muted
                || is_for_other_port(connection, owner, self.lane)
            {
                continue;
            }
            connection.push(&text);
            connection.mark_dirty(&mut self.clients.dirty);
            if exceeds(connection, hard_bytes) && self.output_limit_reached(id) {
                self.close(id);
            }
        }
    }
}

impl LaneTasks {
    /// Whether keyspace notifications or messages from scripts are waiting to be published.
    #[inline]
    pub fn has_notices(&self, store: &Store) -> bool {
        store.has_notices() || self.scripts.has_published()
    }
}
