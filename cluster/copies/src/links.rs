//! Batches the messages to remote lanes and applies flow control, so that the backlog of a slow link stays short. Long
//! groups are sent in parts, between which other messages can travel.

use std::collections::{BTreeMap, VecDeque};

use ringlane_base::{Millis, Shard};
use ringlane_cluster_core::Member;
use ringlane_cluster_core::batch::{self, MemoryNote, PART_BYTES_MAX, Part, ReplicationMessage};
use ringlane_cluster_core::lane::Ping;
use ringlane_cluster_core::replication::{FRAME_BYTES, Message};
use ringlane_cluster_core::wire::{Malformed, Wire};

use crate::Outputs;
use crate::group::{GROUP_BYTES_MAX, Group, LONG_BYTES, groups_of};

/// The maximum number of bytes in flight to one lane.
pub const LINK_BYTES_MAX: usize = 1 << 20;

/// After this many bytes, a lane is asked how much it has received.
const ASK_BYTES: u64 = LINK_BYTES_MAX as u64 / 4;

/// A batch of this size takes no more messages.
const BATCH_BYTES: usize = 64 << 10;

/// The maximum size of an encoded batch.
pub const MESSAGE_BYTES_MAX: usize = 512 << 10;
const _: () = assert!(BATCH_BYTES + FRAME_BYTES + LONG_BYTES + (64 << 10) < MESSAGE_BYTES_MAX);

#[derive(Default)]
pub struct Links(BTreeMap<Member, Link>);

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

    fn ask(&mut self, to: Member, steady: Millis, outputs: &mut Outputs) {
        self.asked = self.sent;
        self.append(to, &ReplicationMessage::Ask(self.sent), steady, outputs);
    }
}

impl Links {
    pub fn ping(&mut self, to: Member, ping: Ping, steady: Millis, outputs: &mut Outputs) {
        let link = self.0.entry(to).or_default();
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
        (shard, message): (Shard, Message<Group>),
        steady: Millis,
        outputs: &mut Outputs,
    ) {
        let link = self.0.entry(to).or_default();
        if message.long().is_some() {
            link.long.push_back((shard, message));
        } else {
            link.append(to, &ReplicationMessage::Shard { shard, message }, steady, outputs);
        }
    }

    pub fn note(&mut self, to: Member, note: MemoryNote, steady: Millis, outputs: &mut Outputs) {
        self.0.entry(to).or_default().append(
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
        self.0.entry(to).or_default().append(to, message, steady, outputs);
    }

    /// The connection has closed, and everything in flight is lost.
    pub fn broke(&mut self, to: Member) {
        self.0.remove(&to);
    }

    /// Sends the next parts of long messages. Returns those whose last part was sent.
    pub fn go_on(&mut self, steady: Millis, outputs: &mut Outputs) -> Vec<(Member, Shard)> {
        let mut gone = Vec::new();
        for (to, link) in self.0.iter_mut().filter(|(_, link)| !link.long.is_empty()) {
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
        self.0.entry(from).or_default().heard = sent;
    }

    /// Notes how many bytes the peer has received. Returns how many more may be sent.
    pub fn answered(&mut self, from: Member, taken: u64) -> usize {
        let link = self.0.entry(from).or_default();
        link.taken = link.taken.max(taken);
        link.room()
    }

    /// Stores a part of a long message. If an earlier part was lost, the rest is dropped too.
    pub fn take_part(&mut self, from: Member, part: &Part) -> Result<(), Malformed> {
        let link = self.0.entry(from).or_default();
        if part.offset == 0 {
            link.parts = (part.number, Vec::new());
        }
        let (number, bytes) = &mut link.parts;
        if part.number == *number && part.offset as usize == bytes.len() {
            bytes.extend_from_slice(&part.bytes);
        }
        if bytes.len() > GROUP_BYTES_MAX { Err(Malformed::TooLong) } else { Ok(()) }
    }

    /// Fills a message with the parts that were sent ahead. Returns false if some are missing.
    pub fn complete(&mut self, from: Member, number: u32, message: &mut Message<Group>) -> bool {
        let (of, bytes) = std::mem::take(&mut self.0.entry(from).or_default().parts);
        let group = groups_of(message).find(|group| group.went_ahead() > 0);
        let group = group.filter(|group| (of, bytes.len()) == (number, group.went_ahead()));
        group.map(|group| group.complete(bytes)).is_some()
    }
}
