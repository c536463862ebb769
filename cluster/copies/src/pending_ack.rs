//! Implements the consistency levels: how many replicas must have what a command wrote or read before the client gets
//! its reply.

use ringlane_base::Millis;
use ringlane_cluster_core::replication::{GroupId, ReadMark, Replica};
use ringlane_cluster_core::{Epoch, Shard};
use ringlane_store::Store;

use crate::Replicas;

/// How long a reply waits for replicas. A silent replica leaves the in-sync set much earlier, unless this node is the
/// one that is cut off.
pub const ACK_MS_MAX: u64 = 4500;

/// A consistency level.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Level {
    /// The primary has the write.
    #[default]
    Async,
    /// A majority of the in-sync replicas has the write, and at least two unless `copies` is 1.
    Quorum,
    /// All in-sync replicas have the write, and a read returns the newest value.
    Strong,
}

impl Level {
    pub const ALL: [Self; 3] = [Self::Async, Self::Quorum, Self::Strong];

    pub fn name(self) -> &'static str {
        match self {
            Self::Async => "async",
            Self::Quorum => "quorum",
            Self::Strong => "strong",
        }
    }
}

/// A command that has run, and whose reply waits for the replicas.
#[derive(Clone, Copy, Debug)]
pub struct PendingAck {
    shard: Shard,
    epoch: Epoch,
    /// The shard's last group when the command ran.
    place: GroupId,
    /// `None` if a majority is enough.
    mark: Option<ReadMark>,
}

/// Whether the replicas have acknowledged a `PendingAck`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kept {
    Yes,
    NotYet,
    /// This lane has been replaced as the shard's primary, so the outcome is unknown.
    Lost,
}

impl Replicas {
    /// Whether the shard has as many in-sync replicas as `quorum` and `strong` require.
    pub fn has_enough_in_sync(&self, shard: Shard) -> bool {
        self.replica(shard).is_some_and(Replica::has_enough_in_sync)
    }

    /// Whether the shard's replicas have all been silent for as long as a reply would wait for them.
    pub fn has_only_silent_replicas(&self, shard: Shard, now: Millis) -> bool {
        self.lane.has_only_silent_replicas(shard, ACK_MS_MAX, now)
    }

    /// Whether a majority of the shard's replicas has all its changes.
    pub fn is_on_majority(&self, shard: Shard) -> bool {
        self.replica(shard)
            .is_some_and(|it| it.last().is_some_and(|last| it.quorum() >= last.number))
    }

    /// Starts waiting for what a command has just written or read. Returns `None` if this lane is not the primary.
    pub fn pending_ack(
        &mut self,
        shard: Shard,
        by_majority: bool,
        store: &mut Store,
    ) -> Option<PendingAck> {
        self.note(store);
        self.hurry(shard);
        let replica = self.replica_mut(shard)?;
        let (epoch, place) = (replica.primary_epoch()?, replica.last()?);
        let mark = if by_majority { None } else { Some(replica.mark_read()?) };
        Some(PendingAck { shard, epoch, place, mark })
    }

    pub fn is_kept(&self, pending_ack: &PendingAck) -> Kept {
        let PendingAck { shard, epoch, place, mark } = *pending_ack;
        let Some(replica) = self.replica(shard) else { return Kept::Lost };
        if replica.primary_epoch() != Some(epoch) {
            return if replica.epoch_given_up() == Some(epoch) { Kept::Yes } else { Kept::Lost };
        }
        let is_kept = match mark {
            Some(mark) => replica.is_confirmed(mark) && replica.strong() >= place.number,
            None => replica.quorum() >= place.number,
        };
        if is_kept { Kept::Yes } else { Kept::NotYet }
    }

    /// Whether this node's journal has synced every group up to this pending acknowledgement, and how many others have.
    pub fn journals_caught_up(
        &self,
        PendingAck { shard, place, .. }: &PendingAck,
    ) -> (bool, usize) {
        self.replica(*shard).map_or((false, 0), |it| {
            (it.has_synced(place.number), it.others_synced_with(place.number))
        })
    }

    /// How many other replicas have every group up to this pending acknowledgement.
    pub fn replicas_caught_up(&self, pending_ack: &PendingAck) -> usize {
        self.replica(pending_ack.shard)
            .map_or(0, |replica| replica.others_with(pending_ack.place.number))
    }
}
