//! This file holds a lane's waits for room in the queues of messages. `backpressure` begins and ends them.

use ringlane_base::LaneId;
use ringlane_message::notes::{Load, Signal};
use ringlane_pubsub::queues::QueueWait;

use crate::execute::call::Target;

/// What a command waits for.
#[derive(Clone, Copy)]
pub enum RoomWait {
    Queue(QueueWait),
    /// The end of the pause with this number, for which a lane of another node has asked.
    Peer(u64),
}

#[derive(Default)]
pub struct Backpressure {
    /// Something may have to wait in this turn. No wait begins without it.
    pub(super) is_on: bool,
    /// The value of `Queues::openings` at the last review of the waits, or None if a review is due anyway.
    pub(super) reviewed: Option<usize>,
    pub(super) bulk_commands: Vec<(u32, RoomWait)>,
    /// The signals that peers get once there is room, at most one of each kind for a peer.
    pub(super) owed: Vec<(LaneId, Signal, QueueWait)>,
    /// The peers that take no more of a load at present, each with the number of that pause.
    pub(super) pauses: Vec<(LaneId, Load, u64)>,
    pub(super) pauses_begun: u64,
}

impl Backpressure {
    #[inline(always)]
    pub fn is_on(&self) -> bool {
        self.is_on
    }

    pub fn pause(&mut self, peer: LaneId, load: Load) {
        self.resume(peer, load);
        self.pauses_begun += 1;
        self.pauses.push((peer, load, self.pauses_begun));
        self.is_on = true;
    }

    pub fn resume(&mut self, peer: LaneId, load: Load) {
        self.pauses.retain(|it| (it.0, it.1) != (peer, load));
        self.reviewed = None;
    }

    pub fn owes_signal(&self, peer: LaneId) -> bool {
        self.owed.iter().any(|it| it.0 == peer)
    }

    pub fn on_peer_lost(&mut self, peer: LaneId) {
        self.owed.retain(|it| it.0 != peer);
        self.pauses.retain(|it| it.0 != peer);
        self.reviewed = None;
    }

    /// Returns false if the peer is owed that signal already.
    pub(super) fn owe(&mut self, peer: LaneId, signal: Signal, wait: QueueWait) -> bool {
        let is_new = !self.owed.iter().any(|it| (it.0, it.1) == (peer, signal));
        self.owed.extend(is_new.then_some((peer, signal, wait)));
        is_new
    }

    pub(super) fn wait_for_peer(&self, target: Target, load: Load) -> Option<RoomWait> {
        let is_target = |peer| match target {
            Target::Here => false,
            Target::Lane(lane) => lane == peer,
            Target::Several | Target::Slices => true,
        };
        self.pauses.iter().find(|it| it.1 == load && is_target(it.0)).map(|it| RoomWait::Peer(it.2))
    }
}
