//! Defines the messages between a primary and the other replicas of its shard. Each message names the primary's epoch
//! and the replica's assignment, so that stale or misdirected messages are ignored. Messages may be lost, duplicated
//! and reordered.

use super::disk::Disk;
use super::history::{Group, GroupId, History, Payload};
use crate::ids::{Epoch, Version};
use crate::wire::{Malformed, Reader, Wire, choices, fields, write_list};

/// The maximum number of groups in one frame.
pub const FRAME_GROUPS_MAX: usize = 256;

/// A frame of this size takes no more groups.
pub const FRAME_BYTES: usize = 64 << 10;

/// The number of a full sync within an epoch. 0 stands for the data that the replica had before.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct SyncNumber(pub u32);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message<P> {
    pub epoch: Epoch,
    /// The member's `Assignment::since`.
    pub assignment: Version,
    pub body: Body<P>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Body<P> {
    /// From the primary: groups in order. An empty frame asks for the replica's progress.
    Frame {
        beat: Beat,
        /// The group before the first of these.
        after: GroupId,
        groups: Vec<Group<P>>,
    },
    /// From the primary: a part of a full sync, with the shard's state after a certain group.
    Slice(Box<Slice<P>>),
    /// From a replica: its progress.
    Have(Have),
    /// From a replica with a journal, instead of `Have`.
    HaveOnDisk(Have, Disk),
}

impl<P: Payload> Message<P> {
    /// The size of its payload.
    pub fn bytes(&self) -> usize {
        match &self.body {
            Body::Frame { groups, .. } => groups.iter().map(|group| group.payload.bytes()).sum(),
            Body::Slice(slice) => slice.payload.bytes(),
            Body::Have(_) | Body::HaveOnDisk(..) => 0,
        }
    }

    /// The payload that must be sent ahead in parts. Meanwhile nothing else of this shard is sent to that lane.
    pub fn long(&self) -> Option<&P> {
        let last = match &self.body {
            // A long group is always the last of its frame.
            Body::Frame { groups, .. } => groups.last().map(|group| &group.payload),
            Body::Slice(slice) => Some(&slice.payload),
            Body::Have(_) | Body::HaveOnDisk(..) => None,
        };
        last.filter(|payload| payload.is_long())
    }
}

/// Counts strong reads, so that a replica can confirm them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Beat(pub u64);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Slice<P> {
    pub sync: SyncNumber,
    pub index: u32,
    pub after: GroupId,
    /// The primary's history up to `after`, in the first slice only.
    pub history: Option<History>,
    /// The sync goes into a shadow replica, and the replica stays in sync with its old data until that is complete.
    pub shadow: bool,
    pub is_last: bool,
    pub payload: P,
}

/// A replica's progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Have {
    pub beat: Beat,
    pub sync: SyncNumber,
    pub stage: Stage,
    pub last: GroupId,
}

/// The state of a replica's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// A full sync is in progress, and this many slices have arrived.
    Slices(u32),
    Whole,
    /// The data is unusable, and a new full sync is needed.
    Lost,
    /// The data is complete, but the node is shutting down, so writes should no longer wait for it.
    Ends,
}

fields! {
    SyncNumber { 0 }
    Beat { 0 }
    Message<P> { epoch, assignment, body }
    Group<P> { place, payload }
    Slice<P> { sync, index, after, history, shadow, is_last, payload }
    Have { beat, sync, stage, last }
}
choices! { Stage { 0 Slices(count) 1 Whole 2 Lost 3 Ends } }

impl<'a, P: Wire<'a>> Wire<'a> for Body<P> {
    fn write(&self, out: &mut Vec<u8>) {
        match self {
            Self::Frame { beat, after, groups } => {
                0u8.write(out);
                beat.write(out);
                after.write(out);
                write_list(groups, out);
            }
            Self::Slice(slice) => {
                1u8.write(out);
                slice.write(out);
            }
            Self::Have(have) => {
                2u8.write(out);
                have.write(out);
            }
            Self::HaveOnDisk(have, disk) => {
                3u8.write(out);
                have.write(out);
                disk.write(out);
            }
        }
    }

    fn read(from: &mut Reader<'a>) -> Result<Self, Malformed> {
        Ok(match u8::read(from)? {
            0 => Self::Frame {
                beat: Wire::read(from)?,
                after: Wire::read(from)?,
                groups: from.list(FRAME_GROUPS_MAX)?,
            },
            1 => Self::Slice(Wire::read(from)?),
            2 => Self::Have(Wire::read(from)?),
            3 => Self::HaveOnDisk(Wire::read(from)?, Wire::read(from)?),
            4.. => return Err(Malformed::Meaningless),
        })
    }
}
