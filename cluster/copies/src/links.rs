//! Batches the messages to remote lanes and applies flow control, so that the backlog of a slow link stays short. Long
//! groups are sent in parts, between which other messages can travel. Appends and their acknowledgements are
//! delayed, but no other message overtakes an append.

use std::collections::{BTreeMap, VecDeque};

use ringlane_base::{Millis, Shard, ShardSet};
use ringlane_cluster_core::Member;
use ringlane_cluster_core::batch::{
    self, MemoryNote, PART_BYTES_MAX, Part, ReplicationMessage, SteadyMessage,
};
use ringlane_cluster_core::lane::{Ping, TURN_MS_MAX};
use ringlane_cluster_core::replication::{Ack, Append, FRAME_BYTES, Message, RESEND_MS};
use ringlane_cluster_core::wire::{Malformed, Wire};

use crate::group::{GROUP_BYTES_MAX, Group, LONG_BYTES, groups_of};
use crate::{Outputs, SPREAD_DELAY_MS};

/// The maximum number of bytes in flight to one lane.
pub const LINK_BYTES_MAX: usize = 1 << 20;

/// After this many bytes, a lane is asked how much it has received.
const ASK_BYTES: u64 = LINK_BYTES_MAX as u64 / 4;

/// Acknowledgements that nobody waits for leave at most once in this time, so that each covers many appends of its shard.
/// They set no alarm, because the lane's next turn comes before the primary retransmits.
const ACK_DELAY_MS: u64 = 20;
const _: () = assert!(ACK_DELAY_MS + TURN_MS_MAX < RESEND_MS);

/// A request for a sync holds for the turn in which it is made and for the next, which passes on the changes before it.
const SYNC_TURNS: u8 = 2;

/// A batch of this size takes no more messages.
const BATCH_BYTES: usize = 64 << 10;

/// The maximum size of an encoded batch.
pub const MESSAGE_BYTES_MAX: usize = 512 << 10;
const _: () = assert!(BATCH_BYTES + FRAME_BYTES + LONG_BYTES + (64 << 10) < MESSAGE_BYTES_MAX);

#[derive(Default)]
pub struct Links {
    peers: BTreeMap<Member, Link>,
    delay_ms: u64,
    is_single: bool,
    /// When all delayed messages were last sent.
    flushed_at: Millis,
    /// Some link may have delayed messages.
    has_delayed: bool,
    /// When the acknowledgements that nobody waits for were last sent, and whether some link may owe more.
    acknowledged_at: Millis,
    owes_acks: bool,
    /// The links whose delayed messages leave with this turn.
    urgent: Vec<Member>,
    /// For how many more turns a sync of this node's journal is awaited.
    sync_turns: u8,
}

#[allow(clippy::struct_excessive_bools, reason = "independent parts of the next flush")]
#[derive(Default)]
struct Link {
    /// The bytes sent on this link.
    sent: u64,
    /// The value of `sent` in the last ping, and in the last reply.
    asked: u64,
    taken: u64,
    /// The number in the peer's last ping.
    heard: u64,
    /// The messages that are sent in parts, how much of the first has been sent, and its number.
    long: VecDeque<(Shard, Message<Group>)>,
    gone: usize,
    number: u32,
    /// The parts received for the next long message, with its number.
    parts: (u32, Vec<u8>),
    /// The batches that have not left yet, and the size of the last one that has.
    delayed: Vec<Vec<u8>>,
    usual_bytes: usize,
    /// The shards whose appends have not been acknowledged to the peer.
    unacknowledged: ShardSet,
    /// Appends were written since the last `SteadyMessage::Hurry`.
    has_unhurried: bool,
    must_hurry: bool,
    /// The next flush includes the acknowledgements.
    must_acknowledge: bool,
    /// The next flush asks the peer to sync its journal.
    must_request_sync: bool,
}

impl Link {
    /// How many more bytes may be sent.
    fn room(&self) -> usize {
        LINK_BYTES_MAX.saturating_sub(self.sent.saturating_sub(self.taken) as usize)
    }

    /// Appends a message to the last batch for this member, or starts a new batch.
    fn append(
        &mut self,
        to: Member,
        replication_message: &ReplicationMessage<Group>,
        steady: Millis,
        outputs: &mut Outputs,
    ) {
        self.release(to, steady, outputs);
        let sends = &mut outputs.sends;
        let last = sends.iter().rposition(|send| send.0 == to);
        let last = last.filter(|at| sends[*at].1.len() < BATCH_BYTES).unwrap_or_else(|| {
            sends.push((to, batch::begin(steady)));
            sends.len() - 1
        });
        let batch = &mut sends[last].1;
        let before = batch.len();
        replication_message.write(batch);
        self.sent += (batch.len() - before) as u64;
        if self.sent - self.asked > ASK_BYTES {
            self.ask(to, steady, outputs);
        }
    }

    /// Adds a message to the delayed batches. Returns whether it has filled one.
    #[inline]
    fn delay(&mut self, message: &SteadyMessage<'_>) -> bool {
        if self.delayed.last().is_none_or(|batch| batch.len() >= BATCH_BYTES) {
            let mut batch = batch::begin(Millis(0));
            batch.reserve(self.usual_bytes + self.usual_bytes / 4);
            self.delayed.push(batch);
        }
        let batch = self.delayed.last_mut().expect("there is one now");
        let before = batch.len();
        message.write(batch);
        self.sent += (batch.len() - before) as u64;
        batch.len() >= BATCH_BYTES
    }

    fn release(&mut self, to: Member, steady: Millis, outputs: &mut Outputs) {
        for mut batch in self.delayed.drain(..) {
            batch::set_time(&mut batch, steady);
            self.usual_bytes = batch.len();
            outputs.sends.push((to, batch));
        }
    }

    /// Sends the delayed batches, with the acknowledgements that are due.
    fn flush(
        &mut self,
        to: Member,
        ack_of: impl Fn(Shard) -> Option<Ack>,
        steady: Millis,
        outputs: &mut Outputs,
    ) {
        if std::mem::take(&mut self.must_acknowledge) {
            for ack in std::mem::take(&mut self.unacknowledged).iter().filter_map(ack_of) {
                self.delay(&SteadyMessage::Ack { ack });
            }
        }
        if std::mem::take(&mut self.must_hurry) {
            self.has_unhurried = false;
            self.delay(&SteadyMessage::Hurry {});
        }
        if std::mem::take(&mut self.must_request_sync) {
            self.delay(&SteadyMessage::SyncJournal {});
        }
        self.release(to, steady, outputs);
        if self.sent - self.asked > ASK_BYTES {
            self.ask(to, steady, outputs);
        }
    }

    fn ask(&mut self, to: Member, steady: Millis, outputs: &mut Outputs) {
        self.asked = self.sent;
        self.append(to, &ReplicationMessage::Ask(self.sent), steady, outputs);
    }
}

impl Links {
    pub fn ping(&mut self, to: Member, ping: Ping, steady: Millis, outputs: &mut Outputs) {
        let link = self.peers.entry(to).or_default();
        match ping {
            Ping::Ask => link.ask(to, steady, outputs),
            Ping::Answer => {
                link.append(to, &ReplicationMessage::Answer(link.heard), steady, outputs);
            }
        }
    }

    pub fn send(
        &mut self,
        to: Member,
        shard: Shard,
        message: Message<Group>,
        steady: Millis,
        outputs: &mut Outputs,
    ) {
        let link = self.peers.entry(to).or_default();
        if message.long().is_some() {
            link.long.push_back((shard, message));
        } else {
            link.append(to, &ReplicationMessage::Shard { shard, message }, steady, outputs);
        }
    }

    pub fn note(&mut self, to: Member, note: MemoryNote, steady: Millis, outputs: &mut Outputs) {
        self.peers.entry(to).or_default().append(
            to,
            &ReplicationMessage::Memory(note),
            steady,
            outputs,
        );
    }

    pub fn post(
        &mut self,
        to: Member,
        message: &ReplicationMessage<Group>,
        steady: Millis,
        outputs: &mut Outputs,
    ) {
        self.peers.entry(to).or_default().append(to, message, steady, outputs);
    }

    /// The connection has closed, and everything in flight is lost.
    pub fn broke(&mut self, to: Member) {
        self.peers.remove(&to);
    }

    /// Sends the next parts of long messages. Returns those whose last part was sent.
    pub fn send_next_parts(
        &mut self,
        steady: Millis,
        outputs: &mut Outputs,
    ) -> Vec<(Member, Shard)> {
        let mut gone = Vec::new();
        for (to, link) in self.peers.iter_mut().filter(|(_, link)| !link.long.is_empty()) {
            while link.room() > 0
                && let Some((_, message)) = link.long.front()
            {
                let group = message.long().expect("it is here since it is long");
                let rest = &group.bytes[link.gone..];
                let bytes = rest[..rest.len().min(PART_BYTES_MAX)].to_vec();
                let is_last = bytes.len() == rest.len();
                let (number, offset) = (link.number, link.gone as u32);
                link.gone += bytes.len();
                link.append(
                    *to,
                    &ReplicationMessage::Part(Part { number, offset, bytes }),
                    steady,
                    outputs,
                );
                if is_last && let Some((shard, message)) = link.long.pop_front() {
                    (link.gone, link.number) = (0, number.wrapping_add(1));
                    link.append(
                        *to,
                        &ReplicationMessage::Rest { number, shard, message },
                        steady,
                        outputs,
                    );
                    gone.push((*to, shard));
                }
            }
        }
        gone
    }

    /// Notes the number in a ping, which the reply repeats.
    pub fn asked(&mut self, from: Member, sent: u64) {
        self.peers.entry(from).or_default().heard = sent;
    }

    /// Notes how many bytes the peer has received. Returns how many more may be sent.
    pub fn answered(&mut self, from: Member, taken: u64) -> usize {
        let link = self.peers.entry(from).or_default();
        link.taken = link.taken.max(taken);
        link.room()
    }

    /// Stores a part of a long message. If an earlier part was lost, the rest is dropped too.
    pub fn take_part(&mut self, from: Member, part: &Part) -> Result<(), Malformed> {
        let link = self.peers.entry(from).or_default();
        if part.offset == 0 {
            link.parts = (part.number, Vec::new());
        }
        let (number, bytes) = &mut link.parts;
        if part.number == *number && part.offset as usize == bytes.len() {
            bytes.extend_from_slice(&part.bytes);
        }
        if bytes.len() > GROUP_BYTES_MAX { Err(Malformed::TooLong) } else { Ok(()) }
    }

    pub fn part_bytes(&self) -> usize {
        self.peers.values().map(|link| link.parts.1.len()).sum()
    }

    /// Fills a message with the parts that were sent ahead. Returns false if some are missing.
    pub fn complete(&mut self, from: Member, number: u32, message: &mut Message<Group>) -> bool {
        let (of, bytes) = std::mem::take(&mut self.peers.entry(from).or_default().parts);
        let group = groups_of(message).find(|group| group.went_ahead() > 0);
        let group = group.filter(|group| (of, bytes.len()) == (number, group.went_ahead()));
        group.map(|group| group.complete(bytes)).is_some()
    }
}

/// Delayed messages.
impl Links {
    pub fn set_delay_ms(&mut self, delay_ms: u64) {
        self.delay_ms = delay_ms;
    }

    pub fn set_single(&mut self, is_single: bool) {
        self.is_single = is_single;
    }

    /// Returns the time until all delayed messages are sent.
    #[inline]
    pub fn due_ms(&self, now: Millis) -> u64 {
        let delay_ms = if self.is_single || self.delay_ms == 0 {
            self.delay_ms
        } else {
            self.delay_ms.max(SPREAD_DELAY_MS)
        };
        delay_ms.saturating_sub(now.0.abs_diff(self.flushed_at.0))
    }

    #[inline]
    pub fn has_delayed(&self) -> bool {
        self.has_delayed || self.has_urgent()
    }

    #[inline]
    pub fn has_urgent(&self) -> bool {
        !self.urgent.is_empty()
    }

    pub fn is_calm(&self) -> bool {
        !self.has_delayed() && !self.owes_acks && !self.is_sync_awaited()
    }

    #[inline]
    pub fn delay_append(&mut self, to: Member, append: &Append<'_>) {
        let link = self.peers.entry(to).or_default();
        (link.has_unhurried, self.has_delayed) = (true, true);
        if link.delay(&SteadyMessage::Append { append: *append }) {
            self.urgent.push(to);
        }
    }

    /// Notes that appends to these shards have been taken. `is_urgent` means that their sender waits.
    pub fn owe_acks(&mut self, to: Member, mut shards: ShardSet, is_urgent: bool) {
        if is_urgent {
            self.urgent.push(to);
        } else {
            self.owes_acks |= !shards.is_empty();
        }
        let link = self.peers.entry(to).or_default();
        link.unacknowledged.append(&mut shards);
        link.must_acknowledge |= is_urgent;
    }

    /// Notes that this lane waits for a peer to acknowledge the appends so far.
    pub fn hurry(&mut self, to: Member) {
        if let Some(link) = self.peers.get_mut(&to).filter(|it| it.has_unhurried && !it.must_hurry)
        {
            link.must_hurry = true;
            self.urgent.push(to);
        }
    }

    /// Notes that this lane waits for a peer to sync the appends so far.
    pub fn request_sync(&mut self, to: Member) {
        if let Some(link) = self.peers.get_mut(&to).filter(|it| !it.must_request_sync) {
            link.must_request_sync = true;
            self.urgent.push(to);
        }
    }

    /// Notes that this lane or a peer waits for a sync of this node's journal.
    pub fn note_sync_awaited(&mut self) {
        self.sync_turns = SYNC_TURNS;
    }

    pub fn is_sync_awaited(&self) -> bool {
        self.sync_turns > 0
    }

    /// Sends what is urgent, and everything if that was last done a delay ago. A lone write therefore leaves at once.
    pub fn send_delayed(
        &mut self,
        ack_of: impl Fn(Shard) -> Option<Ack>,
        steady: Millis,
        now: Millis,
        outputs: &mut Outputs,
    ) {
        self.sync_turns = self.sync_turns.saturating_sub(1);
        let ack_delay_ms = if self.delay_ms == 0 { 0 } else { ACK_DELAY_MS };
        if self.owes_acks && now.0.abs_diff(self.acknowledged_at.0) >= ack_delay_ms {
            (self.owes_acks, self.acknowledged_at, self.has_delayed) = (false, now, true);
            self.peers.values_mut().for_each(|link| link.must_acknowledge = true);
        }
        if self.has_delayed && self.due_ms(now) == 0 {
            (self.has_delayed, self.flushed_at) = (false, now);
            for (to, link) in &mut self.peers {
                link.flush(*to, &ack_of, steady, outputs);
            }
        }
        for to in self.urgent.drain(..) {
            if let Some(link) = self.peers.get_mut(&to) {
                link.flush(to, &ack_of, steady, outputs);
            }
        }
    }
}
