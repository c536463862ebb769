//! Implements the steady state of replication without `Replica::step`, under protocol 3. An `Append` abbreviates a frame
//! with one group, and an `Ack` abbreviates a progress report. Each means exactly what the longer message means, so a
//! receiver in any other state expands it and takes the general path.

use ringlane_base::Millis;
use ringlane_base::wire::write_length;

use super::backlog::{Backlog, BorrowedGroup};
use super::history::{Group, GroupId, NUMBER_MAX, Payload};
use super::message::{Beat, Body, FRAME_BYTES, Have, Message, Stage, SyncNumber};
use super::{Disk, Replica};
use crate::durable::Durability;
use crate::ids::{Epoch, Member, Shard, Version};
use crate::rules::{Rule, holds};
use crate::wire::{Malformed, Reader, Wire, fields};

/// A longer group is sent in a frame.
pub const APPEND_BYTES_MAX: usize = FRAME_BYTES / 2;

/// Names a group of the primary's epoch, for one assignment of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    pub shard: Shard,
    pub assignment: Version,
    pub place: GroupId,
}

/// From the primary: a group that follows another of the same epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Append<'a> {
    pub position: Position,
    pub group: BorrowedGroup<'a>,
}

/// From a replica: its data is complete, and ends with this group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ack {
    pub position: Position,
    pub sync: SyncNumber,
    pub durability: Durability,
}

/// Which replicas were sent a group as an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reach {
    All,
    /// The others get it in a frame, for which the primary needs a turn.
    NotAll,
}

impl Append<'_> {
    /// The frame that this abbreviates.
    pub fn expand<P: Payload>(&self) -> Message<P> {
        let Position { assignment, place, .. } = self.position;
        let groups = vec![Group { place, payload: P::copy_of(self.group) }];
        let after = GroupId { number: place.number - 1, ..place };
        let body = Body::Frame { beat: Beat::default(), after, groups };
        Message { epoch: place.epoch, assignment, body }
    }
}

impl<P: Payload> Replica<P> {
    /// Records a local change, and offers it to `send` for each in-sync replica that was sent all earlier ones. `send`
    /// returns whether it has sent it. Returns `None` and does nothing if the change has to go through `write`.
    #[inline]
    pub fn append(
        &mut self,
        group: BorrowedGroup<'_>,
        backlog: &mut Backlog,
        now: Millis,
        mut send: impl FnMut(Member, &Append<'_>) -> bool,
    ) -> Option<Reach> {
        let (primary, log) = (self.primary.as_mut()?, self.held.as_mut()?);
        let last = log.last();
        if !self.serves || last.epoch != primary.epoch() || group.bytes.len() > APPEND_BYTES_MAX {
            return None;
        }
        let (shard, place) = (self.shard, GroupId { number: last.number + 1, ..last });
        let reach = primary.offer_next(last.number, now, |to, assignment| {
            !self.context.gone.contains(&to)
                && send(to, &Append { position: Position { shard, assignment, place }, group })
        });
        match reach {
            Reach::All => log.push_to_backlog(place, group, backlog),
            // The writes to other shards must not displace a group that a replica is known to lack.
            Reach::NotAll => log.push(Group { place, payload: P::copy_of(group) }),
        }
        Some(reach)
    }

    /// Logs a group, which the caller then has to apply. Returns false and does nothing if it has to be expanded.
    #[inline]
    pub fn take_append(&mut self, append: &Append<'_>, backlog: &mut Backlog) -> bool {
        let Position { assignment, place, .. } = append.position;
        let is_next = |last: GroupId| {
            let skips = place.number > last.number && !holds(Rule::AppendInOrder);
            last.epoch == place.epoch && (last.number + 1 == place.number || skips)
        };
        let fits = assignment == self.assignment && self.steady_last().is_some_and(is_next);
        if let (true, Some(log)) = (fits, &mut self.held) {
            log.push_to_backlog(place, append.group, backlog);
        }
        fits
    }

    /// The acknowledgement of the appends so far. A replica that has left the steady state has none, and reports its
    /// state when the primary retransmits.
    #[inline]
    pub fn ack(&self) -> Option<Ack> {
        let place = self.steady_last()?;
        let (epoch, sync) = self.held_sync;
        let sync = if epoch == place.epoch { sync } else { SyncNumber::default() };
        Some(Ack {
            position: Position { shard: self.shard, assignment: self.assignment, place },
            sync,
            durability: self.disk.state().durability,
        })
    }

    /// Takes an acknowledgement. Its consequences, such as safe writes, follow in the next turn of this replica.
    #[inline]
    pub fn take_ack(&mut self, from: Member, ack: &Ack, now: Millis) {
        let Position { assignment, place, .. } = ack.position;
        if let (Some(primary), Some(log)) = (&mut self.primary, &self.held)
            && primary.epoch() == place.epoch
        {
            let have =
                Have { beat: Beat::default(), sync: ack.sync, stage: Stage::Whole, last: place };
            let disk = Disk { durability: ack.durability, synced: None };
            primary.have(from, assignment, have, disk, log, now);
        }
    }

    /// Frees what the log holds in vain since the backlog was trimmed.
    pub fn prune(&mut self, backlog: &Backlog) {
        if let Some(log) = &mut self.held {
            log.prune(backlog);
        }
    }

    /// The last group, if it is of the newest epoch and `report_progress` would report `Stage::Whole`.
    #[inline]
    fn steady_last(&self) -> Option<GroupId> {
        let has_failed = self.failed_sync.0 == self.seen && self.failed_sync > self.held_sync;
        let is_steady = self.primary.is_none()
            && self.building.is_none()
            && self.rests
            && !(self.differs() || self.resigns || has_failed);
        self.last().filter(|last| is_steady && last.epoch == self.seen && last.number > 0)
    }
}

/// | shard 2 | assignment | epoch | number |, the last three in the variable encoding of lengths
impl Wire<'_> for Position {
    #[inline]
    fn write(&self, out: &mut Vec<u8>) {
        self.shard.write(out);
        for number in [self.assignment.0, self.place.epoch.0, self.place.number] {
            write_length(number as usize, out);
        }
    }

    #[inline]
    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let (shard, assignment) = (Wire::read(from)?, Version(from.length()? as u64));
        let place = GroupId { epoch: Epoch(from.length()? as u64), number: from.length()? as u64 };
        if !(1..=NUMBER_MAX).contains(&place.number) {
            return Err(Malformed::Meaningless);
        }
        Ok(Self { shard, assignment, place })
    }
}

/// | position | made at 8 | variable length | bytes |
impl<'a> Wire<'a> for Append<'a> {
    #[inline]
    fn write(&self, out: &mut Vec<u8>) {
        self.position.write(out);
        self.group.made_at.write(out);
        self.group.bytes.write(out);
    }

    #[inline]
    fn read(from: &mut Reader<'a>) -> Result<Self, Malformed> {
        let position = Wire::read(from)?;
        let group = BorrowedGroup { made_at: Wire::read(from)?, bytes: Wire::read(from)? };
        if group.bytes.len() > APPEND_BYTES_MAX {
            return Err(Malformed::TooLong);
        }
        Ok(Self { position, group })
    }
}

fields! { Ack { position, sync, durability } }
