//! This file sends a lane's published messages to the first lane of each other node, and knows which of them may not
//! have arrived. A node is told their channels once it can be reached again, and disconnects their subscribers.
//!
//! ```text
//! messages, Mark ─▶          one mark is under way at a time
//!                ◀─ Passed   once the receiver's queues have room
//! ```
//! Before protocol 6 there are no marks. The link's buffer then measures the backlog, and time confirms the messages.

use std::collections::BTreeMap;

use ringlane_base::{LaneId, Millis};
use ringlane_message::mailer::Mailer;
use ringlane_message::notes::{Message, Note, Signal};
use ringlane_pubsub::ChannelSet;
use ringlane_pubsub::queues::{FULL_BYTES, Queues};

use crate::nodes::peers::Peers;
use crate::nodes::table::Table;

/// A link can have failed this long before that is noticed.
const UNNOTICED_MS_MAX: u64 = 5000;
/// A lane that has published nothing for this long says so with a mark.
const IDLE_MS_MIN: u64 = 50;
/// How long a lost sender has to come back and name what it has lost.
const RETURN_MS_MAX: u64 = 2000;
/// How many marks are sent for the bytes of a full queue, at most.
const MARKS_PER_QUEUE: usize = 16;

/// The parts of the lane that `Publisher` works with.
pub struct Parts<'a> {
    pub table: &'a Table,
    pub peers: &'a Peers,
    pub mailer: &'a mut Mailer,
    pub queues: &'a mut Queues,
    pub now: Millis,
}

#[derive(Default)]
pub struct Publisher {
    recipients: BTreeMap<LaneId, Recipient>,
    /// The peers that have sent messages since they were last idle. More may wait in their buffers.
    senders: BTreeMap<LaneId, Sender>,
    /// The unconfirmed bytes of the slowest recipient.
    backlog_bytes: usize,
}

#[derive(Default)]
struct Recipient {
    /// The messages before the mark that is under way.
    marked: Option<Unconfirmed>,
    unmarked: Unconfirmed,
    /// The time of the last message, until the recipient is told that this lane is idle.
    sent_at: Option<Millis>,
    lost: ChannelSet,
}

#[derive(Default)]
struct Unconfirmed {
    bytes: usize,
    channels: ChannelSet,
}

#[derive(Default)]
struct Sender {
    channels: ChannelSet,
    lost_at: Option<Millis>,
}

impl Publisher {
    /// Takes the nodes of a new table. One that has restarted has lost its subscribers anyway.
    pub fn follow_table(&mut self, parts: &mut Parts<'_>) {
        let is_alive = |member| parts.table.topology().is_some_and(|it| !it.is_gone(member));
        let first_lanes =
            parts.peers.iter().filter(|(_, it)| it.member.lane == LaneId(0) && is_alive(it.member));
        self.recipients = first_lanes
            .map(|(peer, _)| (peer, self.recipients.remove(&peer).unwrap_or_default()))
            .collect();
        self.count_backlog(parts.queues);
    }

    pub fn send(&mut self, message: &Message, parts: &mut Parts<'_>) {
        for (&peer, recipient) in &mut self.recipients {
            let overflows = parts.queues.is_overflow(message.source, recipient.bytes());
            if overflows || !parts.can_reach(peer) {
                recipient.lost.insert(message.channels());
                continue;
            }
            recipient.report_losses(peer, parts);
            parts.mailer.post_note(peer, Note::Announce(message.clone()));
            recipient.unmarked.bytes += message.cost();
            recipient.unmarked.channels.insert(message.channels());
            recipient.sent_at = Some(parts.now);
            recipient.mark_if_due(peer, parts);
        }
        self.count_backlog(parts.queues);
    }

    pub fn on_passed(&mut self, peer: LaneId, parts: &mut Parts<'_>) {
        if let Some(recipient) = self.recipients.get_mut(&peer) {
            recipient.marked = None;
            recipient.report_losses(peer, parts);
            recipient.mark_if_due(peer, parts);
        }
        self.count_backlog(parts.queues);
    }

    #[inline]
    pub fn has_backlog(&self) -> bool {
        self.backlog_bytes > 0
    }

    /// Reduces the backlog to the bytes that still wait in the links. This takes the place of marks before protocol 6.
    pub fn follow_links(
        &mut self,
        mut waiting_bytes: impl FnMut(LaneId) -> Option<usize>,
        queues: &mut Queues,
    ) {
        for (&peer, Recipient { unmarked, .. }) in &mut self.recipients {
            unmarked.bytes = unmarked.bytes.min(waiting_bytes(peer).unwrap_or(usize::MAX));
        }
        self.count_backlog(queues);
    }

    pub fn on_message(&mut self, from: LaneId, message: &Message) {
        self.senders.entry(from).or_default().channels.insert(message.channels());
    }

    pub fn on_sender_idle(&mut self, peer: LaneId) {
        self.senders.remove(&peer);
    }

    pub fn on_peer_lost(&mut self, peer: LaneId, parts: &mut Parts<'_>) {
        if let Some(sender) = self.senders.get_mut(&peer) {
            sender.lost_at.get_or_insert(parts.now);
        }
        if let Some(Recipient { marked, unmarked, sent_at, lost }) = self.recipients.get_mut(&peer)
        {
            let unconfirmed = marked.take().into_iter().chain([std::mem::take(unmarked)]);
            unconfirmed.flat_map(|mut it| it.channels.take()).for_each(|it| lost.insert(it));
            *sent_at = None;
        }
        self.count_backlog(parts.queues);
    }

    pub fn on_link_opened(&mut self, peer: LaneId, parts: &mut Parts<'_>) {
        self.senders.remove(&peer);
        if let Some(recipient) = self.recipients.get_mut(&peer) {
            recipient.report_losses(peer, parts);
        }
    }

    pub fn tick(&mut self, parts: &mut Parts<'_>) {
        let (timeout, now) = (parts.table.failure_timeout(), parts.now);
        let is_older =
            |at: Option<Millis>, ms| at.is_some_and(|it| now.since(it) >= timeout.stretch(ms));
        for (&peer, recipient) in &mut self.recipients {
            if recipient.bytes() == 0 && parts.can_reach(peer) {
                recipient.report_losses(peer, parts);
                if !parts.table.speaks(6) && is_older(recipient.sent_at, UNNOTICED_MS_MAX) {
                    *recipient = Recipient::default();
                }
            }
            recipient.mark_if_due(peer, parts);
        }
        self.senders.retain(|_, sender| {
            let is_gone = is_older(sender.lost_at, RETURN_MS_MAX);
            if is_gone {
                sender.channels.take().for_each(|it| parts.queues.lose_everywhere(&it));
            }
            !is_gone
        });
    }

    /// Whether the other nodes have all messages, and know that no more are under way.
    pub fn is_flushed(&self, table: &Table) -> bool {
        let is_told = |it: &Recipient| it.sent_at.is_none() && it.marked.is_none();
        !self.has_backlog() && (!table.speaks(6) || self.recipients.values().all(is_told))
    }

    fn count_backlog(&mut self, queues: &mut Queues) {
        self.backlog_bytes = self.recipients.values().map(Recipient::bytes).max().unwrap_or(0);
        queues.set_link_bytes(self.backlog_bytes);
    }
}

impl Recipient {
    fn bytes(&self) -> usize {
        self.unmarked.bytes + self.marked.as_ref().map_or(0, |it| it.bytes)
    }

    fn mark_if_due(&mut self, peer: LaneId, parts: &mut Parts<'_>) {
        if self.marked.is_some() || !parts.table.speaks(6) {
            return;
        }
        let is_idle = self.sent_at.take_if(|at| parts.now.since(*at) >= IDLE_MS_MIN).is_some();
        if is_idle || self.unmarked.bytes > FULL_BYTES.get() / MARKS_PER_QUEUE {
            self.marked = Some(std::mem::take(&mut self.unmarked));
            parts.mailer.post_note(peer, Note::Signal(Signal::Mark { is_idle }));
        }
    }

    fn report_losses(&mut self, peer: LaneId, parts: &mut Parts<'_>) {
        if self.lost.is_empty() {
            return;
        }
        if parts.table.speaks(5) && !parts.table.speaks(6) {
            parts.mailer.post_note(peer, Note::MessagesLost(None));
        }
        for channels in self.lost.take() {
            if parts.table.speaks(6) {
                parts.mailer.post_note(peer, Note::MessagesLost(Some(channels.clone())));
            }
            // The report can be lost like a message.
            self.unmarked.channels.insert(channels);
        }
        self.sent_at = Some(parts.now);
    }
}

impl Parts<'_> {
    fn can_reach(&self, peer: LaneId) -> bool {
        self.peers.get(peer).is_some_and(|it| it.connectivity.is_reachable(self.table.speaks(3)))
    }
}
