//! This file tracks the review of the requests that peers owe when the users change. A peer does not know who has sent
//! them, so their sender has to check them again.

use ringlane_base::LaneId;

use crate::nodes::peers::Peers;
use crate::nodes::sent::RequestId;

/// A request, and the peer that owes its reply.
type Owed = (LaneId, RequestId);

/// The lists are bounded by the requests that are in flight, and by the peers.
#[derive(Default)]
pub struct SentReview {
    /// The `Logins::epoch` of the latest pass.
    epoch: u64,
    unreviewed: Vec<Owed>,
    /// Forbidden requests that cannot be withdrawn, because they may have changed something.
    awaited: Vec<Owed>,
    /// The peers whose messages have waited for a link since the users changed. A pass sees those once they are sent.
    unlinked: Vec<LaneId>,
}

impl SentReview {
    /// Whether the last pass has ended, and was for other users or could not see requests that have been sent since.
    pub fn needs_pass(&self, epoch: u64, peers: &Peers) -> bool {
        let has_sent =
            |number: &LaneId| peers.get(*number).is_none_or(|peer| !peer.connectivity.has_unsent());
        self.unreviewed.is_empty() && (self.epoch != epoch || self.unlinked.iter().any(has_sent))
    }

    pub fn begin_pass(&mut self, epoch: u64, peers: &Peers) {
        let owed = peers.iter().flat_map(|(number, peer)| {
            peer.in_flight.requests().owed().into_iter().map(move |id| (number, id))
        });
        let unlinked = peers
            .iter()
            .filter_map(|(number, peer)| peer.connectivity.has_unsent().then_some(number))
            .filter(|number| self.epoch != epoch || self.unlinked.contains(number))
            .collect();
        *self = Self { epoch, unreviewed: owed.collect(), awaited: Vec::new(), unlinked };
    }

    pub fn take_next(&mut self) -> Option<Owed> {
        self.unreviewed.pop()
    }

    pub fn await_reply(&mut self, owed: Owed) {
        self.awaited.push(owed);
    }

    /// Whether all requests that the users of this epoch forbid have ended.
    pub fn is_complete(&self, epoch: u64, peers: &Peers) -> bool {
        let is_owed = |(number, id): &Owed| {
            peers.get(*number).is_some_and(|peer| peer.in_flight.requests().get(*id).is_some())
        };
        self.epoch == epoch
            && self.unreviewed.is_empty()
            && self.unlinked.is_empty()
            && !self.awaited.iter().any(is_owed)
    }
}
