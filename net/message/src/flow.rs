//! This module implements flow control for invalidations between lanes. One counts as in transit until the receiving
//! lane acknowledges that it has written it to all connections that get it. A lane that has fallen behind is sent no
//! more of them, so that no queue between lanes grows.

use ringlane_base::LaneId;
use ringlane_hooks::threshold::Threshold;

use crate::mailer::Mailer;
use crate::notes::Note;

/// A lane has fallen behind when more than this many bytes are in transit to it or queued there.
pub const IN_TRANSIT_BYTES_MAX: Threshold = Threshold::new(4 << 20, 300).with_salt(28);

/// One lane's byte counts of the pushes that it has sent and received.
pub struct Flow {
    lane: LaneId,
    /// The bytes in transit, by receiving lane.
    in_transit: Vec<usize>,
    /// The bytes that have been written here but not acknowledged, by sending lane.
    unacknowledged: Vec<usize>,
    has_unacknowledged: bool,
}

impl Flow {
    pub fn new(lane: LaneId, lanes: usize) -> Self {
        Self {
            lane,
            in_transit: vec![0; lanes],
            unacknowledged: vec![0; lanes],
            has_unacknowledged: false,
        }
    }

    /// Returns the bytes in transit to all lanes.
    pub fn in_transit(&self) -> usize {
        self.in_transit.iter().sum()
    }

    /// Counts bytes as in transit to a lane, which may be this one.
    pub fn sent(&mut self, to: LaneId, cost: usize) {
        self.in_transit[to.index()] += cost;
    }

    /// Posts a note and counts it as in transit. Returns false, and drops the note, if the lane has fallen behind.
    pub fn try_send(&mut self, to: LaneId, note: Note, cost: usize, mailer: &mut Mailer) -> bool {
        if self.is_behind(to) {
            return false;
        }
        self.sent(to, cost);
        mailer.post_note(to, note);
        true
    }

    /// Handles a lane's acknowledgement.
    pub fn acknowledged(&mut self, by: LaneId, cost: usize) {
        self.in_transit[by.index()] -= cost;
    }

    /// Records that pushes from a lane have reached their connections here and can be acknowledged.
    pub fn written(&mut self, from: LaneId, cost: usize) {
        self.unacknowledged[from.index()] += cost;
        self.has_unacknowledged = true;
    }

    #[inline]
    pub fn has_unacknowledged(&self) -> bool {
        self.has_unacknowledged
    }

    /// Posts acknowledgements in the order of the lanes. If this lane owes one to itself, the call stops there and
    /// returns its bytes: the caller handles it like any other acknowledgement, and calls again.
    pub fn acknowledge(&mut self, mailer: &mut Mailer) -> Option<usize> {
        for (lane, cost) in self.unacknowledged.iter_mut().enumerate() {
            match std::mem::take(cost) {
                0 => {}
                cost if lane == self.lane.index() => return Some(cost),
                cost => mailer.post_note(LaneId(lane as u16), Note::Delivered { cost }),
            }
        }
        self.has_unacknowledged = false;
        None
    }

    #[inline]
    fn is_behind(&self, lane: LaneId) -> bool {
        self.in_transit[lane.index()] > IN_TRANSIT_BYTES_MAX.get()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::notes;

    #[test]
    fn a_lane_is_behind_only_above_the_limit() {
        let mut flow = Flow::new(LaneId(0), 2);
        flow.sent(LaneId(1), IN_TRANSIT_BYTES_MAX.get());
        assert!(!flow.is_behind(LaneId(1)));
        flow.sent(LaneId(1), 1);
        flow.sent(LaneId(1), 1);
        assert!(flow.is_behind(LaneId(1)));
        flow.acknowledged(LaneId(1), 1);
        assert!(flow.is_behind(LaneId(1)));
        flow.acknowledged(LaneId(1), 1);
        assert!(!flow.is_behind(LaneId(1)));
        flow.acknowledged(LaneId(1), IN_TRANSIT_BYTES_MAX.get());
        assert_eq!(flow.in_transit(), 0);
    }

    #[test]
    fn each_lane_gets_one_acknowledgement() {
        let (mut flow, mut mailer) = (Flow::new(LaneId(1), 3), Mailer::new(LaneId(1), 3));
        for (lane, cost) in [(2, 5), (1, 7), (2, 6)] {
            flow.written(LaneId(lane), cost);
        }
        assert_eq!(flow.acknowledge(&mut mailer), Some(7));
        assert_eq!(flow.acknowledge(&mut mailer), None);
        assert!(matches!(notes(&mut mailer, 2)[..], [Note::Delivered { cost: 11 }]));
        assert!(mailer.is_empty() && !flow.has_unacknowledged());
    }
}
