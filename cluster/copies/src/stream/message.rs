//! Defines the messages between the lane with the stream and the lanes of its node, itself included. The messages from
//! one lane to another must keep their order.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use ringlane_base::LaneId;
use ringlane_cluster_core::layout::STREAM_LANE;
use ringlane_cluster_core::{Member, Version};
use ringlane_store::{Demand, HolderId, Lag, Supply, SyncProgress};

use super::changes::Changes;
use super::order::StreamTicket;
use crate::disk::{self, DiskQueue};
use crate::fresh::{Moment, Question};
use crate::group::Group;
use crate::outgoing::SyncJob;

/// Identifies a period in which a node has one identity and its cluster one layout.
pub(super) type Term = Option<(Member, Version)>;

#[derive(Debug)]
pub struct StreamMessage {
    pub(super) term: Term,
    pub(super) body: Body,
}

#[derive(Debug)]
pub(super) enum Body {
    Item(StreamTicket, Item),
    ToHub(ToHub),
    ToLane(ToLane),
    /// A request for the next slice of a copy for the disk, with its number in the disk queue.
    DiskSlice(StreamTicket),
}

/// Something that needs a place in the order of the stream.
#[derive(Debug)]
pub(super) enum Item {
    Changes(Changes),
    /// The next part of a full sync. `SyncProgress::All` refers to the shards of one lane.
    Slice {
        job: SyncJob,
        lane: LaneId,
        changes: Changes,
        copied: SyncProgress,
    },
    /// What a lane can evict for a replica. It must not overtake the evictions that it reports as done.
    Supply {
        holder: HolderId,
        lane: LaneId,
        supply: Supply,
    },
    /// A request to confirm that the replicas have everything before it.
    Confirm(Confirmation),
    /// A replica's question for the last group, whose answer has to cover everything before it.
    Question(Question),
    /// The next part of a copy for the disk.
    ForDisk(Box<disk::Slice>),
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Confirmation {
    pub lane: LaneId,
    pub id: u64,
    pub by_majority: bool,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum ToHub {
    /// The answer to `ToLane::Role`. See `RoleStep` for the meaning of `count`.
    RoleDone { round: u64, count: u64 },
    /// A group did not fit the lane's data.
    Misfit,
}

#[derive(Clone, Debug)]
pub(super) enum ToLane {
    Apply {
        group: Group,
        positions: Vec<Range<usize>>,
        may_lack: bool,
    },
    Empty,
    Role {
        round: u64,
        step: RoleStep,
    },
    /// What was distributed before this message makes the lane fresh as of this moment.
    Fresh(Moment),
    ReadSlice(SyncJob),
    EndSync(SyncJob),
    /// This lane's share of a replica's demand, or `None` if the demand has ended.
    Demand {
        holder: HolderId,
        demand: Option<Demand>,
        lag: Lag,
    },
    Confirmed {
        id: u64,
        is_kept: bool,
    },
}

/// The steps by which the lanes of a node become the primary together, or cease to be it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RoleStep {
    /// Expire and evict keys again. See `Output::Serve` for the field.
    Promote { has_every_write: bool },
    /// Run the commands of clients. This needs no answer.
    Open,
    /// Begin no more commands, and answer when idle with the count of messages received from other lanes.
    Drain,
    /// Change nothing more, and answer with the count of keys outside database 0.
    Demote,
}

impl StreamMessage {
    /// The approximate memory that the message keeps in use.
    pub fn bytes(&self) -> usize {
        match &self.body {
            Body::Item(_, item) => item.bytes(),
            Body::ToLane(message) => size_of::<Self>() + message.effect_bytes(),
            Body::ToHub(_) | Body::DiskSlice(_) => size_of::<Self>(),
        }
    }
}

impl ToLane {
    /// The length of the effects that the lane has to apply.
    pub fn effect_bytes(&self) -> usize {
        if let Self::Apply { positions, .. } = self {
            positions.iter().map(Range::len).sum()
        } else {
            0
        }
    }
}

impl Item {
    pub fn bytes(&self) -> usize {
        size_of::<Self>()
            + match self {
                Self::Changes(changes) | Self::Slice { changes, .. } => changes.len(),
                Self::ForDisk(slice) => slice.changes.len(),
                Self::Supply { .. } | Self::Confirm(_) | Self::Question(_) => 0,
            }
    }
}

/// The messages that a lane has yet to send or, if they are for itself, to handle.
pub(super) struct Outgoing {
    pub lane: LaneId,
    pub lanes: u16,
    pub term: Term,
    pub local: VecDeque<StreamMessage>,
    pub remote: Vec<(LaneId, StreamMessage)>,
    /// On a standalone server, items go here instead of to the first lane.
    pub disk_queue: Option<Arc<DiskQueue>>,
}

impl Outgoing {
    pub fn send_item(&mut self, ticket: StreamTicket, item: Item) {
        match (&self.disk_queue, item) {
            (Some(disk_queue), Item::Changes(changes)) => {
                disk_queue.push(ticket, disk::Item::Changes { lane: self.lane, changes });
            }
            (Some(disk_queue), Item::ForDisk(slice)) => {
                disk_queue.push(ticket, disk::Item::Slice(slice));
            }
            (_, item) => self.send(STREAM_LANE, Body::Item(ticket, item)),
        }
    }

    pub fn ask_for_slice(&mut self, lane: LaneId, ticket: StreamTicket) {
        self.send(lane, Body::DiskSlice(ticket));
    }

    pub fn send_to_hub(&mut self, message: ToHub) {
        self.send(STREAM_LANE, Body::ToHub(message));
    }

    pub fn send_to_lane(&mut self, to: LaneId, message: ToLane) {
        self.send(to, Body::ToLane(message));
    }

    pub fn send_to_all(&mut self, message: &ToLane) {
        (0..self.lanes).for_each(|lane| self.send_to_lane(LaneId(lane), message.clone()));
    }

    fn send(&mut self, to: LaneId, body: Body) {
        let message = StreamMessage { term: self.term, body };
        if to == self.lane {
            self.local.push_back(message);
        } else {
            self.remote.push((to, message));
        }
    }
}
