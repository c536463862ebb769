//! Encodes the replication messages from one lane to another in batches, which keep their order.
//!
//! batch: | format version 1 | steady clock 8 | message | message | ..
//!
//! A long payload is sent ahead in parts, between which other messages can travel. The message that it belongs to comes
//! last.

use ringlane_base::{Millis, SHARD_COUNT};

use crate::ids::{Epoch, Shard};
use crate::replication::{Ack, Append, GroupId, Message};
use crate::wire::{Malformed, Reader, Wire, choices, fields, write_bytes, write_list};

/// The format version that starts a batch. Other versions are refused, so nodes of two releases must use a format that
/// both know.
pub const BATCH_FORMAT_VERSION: u8 = 1;

const NOTE_BYTES_MAX: usize = 256;

/// The maximum size of one part.
pub const PART_BYTES_MAX: usize = 64 << 10;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplicationMessage<P> {
    /// A ping. It carries the number of bytes sent so far, which the reply repeats, so that the sender knows how much
    /// is still in flight.
    Ask(u64),
    Answer(u64),
    /// A message about a shard of which both lanes have a replica.
    Shard {
        shard: Shard,
        message: Message<P>,
    },
    /// A part of a payload that is too long to send at once.
    Part(Part),
    /// Like `Shard`, but its long payload was sent ahead in parts with this number.
    Rest {
        number: u32,
        shard: Shard,
        message: Message<P>,
    },
    Memory(MemoryNote),
    /// A replica asks for the primary's last groups. The answer repeats the number.
    AskLast(u64),
    Last {
        moment: u64,
        groups: LastGroups,
    },
}

/// What a replica asks its primary to evict, or what the primary can evict, in the format of `cluster/copies`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemoryNote(pub Vec<u8>);

impl Wire<'_> for MemoryNote {
    fn write(&self, out: &mut Vec<u8>) {
        write_bytes(&self.0, out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        from.bytes(NOTE_BYTES_MAX).map(|bytes| Self(bytes.to_vec()))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
    /// The sender's number for the payload that this is a part of.
    pub number: u32,
    /// The offset of this part in the payload.
    pub offset: u32,
    pub bytes: Vec<u8>,
}

choices! {
    ReplicationMessage<P> {
        0 Ask(sent)
        1 Answer(sent)
        2 Shard { shard, message }
        3 Part(part)
        4 Rest { number, shard, message }
        5 Memory(note)
        16 AskLast(moment)
        17 Last { moment, groups }
    }
}

choices! {
    /// The messages of the steady state. They share their tags with `ReplicationMessage`.
    SteadyMessage<'a> {
        6 Append { append: Append<'a> }
        7 Ack { ack: Ack }
        /// The sender waits for the acknowledgement of its appends.
        8 Hurry {}
        /// The sender waits until the journal is synced. Only under protocol 4.
        9 SyncJournal {}
    }
}

const STEADY_TAGS: std::ops::RangeInclusive<u8> = 6..=9;

impl Wire<'_> for Part {
    fn write(&self, out: &mut Vec<u8>) {
        self.number.write(out);
        self.offset.write(out);
        write_bytes(&self.bytes, out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let (number, offset) = (Wire::read(from)?, Wire::read(from)?);
        Ok(Self { number, offset, bytes: from.bytes(PART_BYTES_MAX)?.to_vec() })
    }
}

/// Starts an empty batch. `steady` is the time on the sender's steady clock.
pub fn begin(steady: Millis) -> Vec<u8> {
    let mut batch = vec![BATCH_FORMAT_VERSION];
    steady.write(&mut batch);
    batch
}

/// Replaces the time of a batch that has been delayed.
pub fn set_time(batch: &mut [u8], steady: Millis) {
    batch[1..9].copy_from_slice(&steady.0.to_le_bytes());
}

/// A received batch.
pub struct Batch<'a> {
    /// The time on the sender's steady clock.
    pub steady: Millis,
    rest: Reader<'a>,
}

impl<'a> Batch<'a> {
    pub fn open(bytes: &'a [u8]) -> Result<Self, Malformed> {
        let mut rest = Reader::new(bytes);
        match u8::read(&mut rest)? {
            BATCH_FORMAT_VERSION => Ok(Self { steady: Wire::read(&mut rest)?, rest }),
            other => Err(Malformed::OtherFormatVersion(other)),
        }
    }

    /// The next message, if it is one of the steady state.
    #[inline]
    pub fn take_steady(&mut self) -> Option<Result<SteadyMessage<'a>, Malformed>> {
        let mut ahead = self.rest;
        STEADY_TAGS.contains(&u8::read(&mut ahead).ok()?).then(|| Wire::read(&mut self.rest))
    }

    /// The next message, or `None` at the end of the batch. `take_steady` must have returned `None`.
    pub fn take<P: Wire<'a>>(&mut self) -> Option<Result<ReplicationMessage<P>, Malformed>> {
        self.rest.end().is_err().then(|| Wire::read(&mut self.rest))
    }
}

/// The last group of a shard, according to its primary in this epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LastGroup {
    pub shard: Shard,
    pub epoch: Epoch,
    pub last: GroupId,
}

fields! { LastGroup { shard, epoch, last } }

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LastGroups(pub Vec<LastGroup>);

impl Wire<'_> for LastGroups {
    fn write(&self, out: &mut Vec<u8>) {
        write_list(&self.0, out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        from.list(SHARD_COUNT).map(Self)
    }
}
