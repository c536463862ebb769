//! This module counts, for a channel or a tracked prefix, the clients on each lane that want its pushes.

use ringlane_base::LaneId;
use smallvec::SmallVec;

/// The number of subscribers on each lane. Lanes without any are left out.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LaneCounts(SmallVec<(LaneId, u32), 2>);

impl LaneCounts {
    pub fn change(&mut self, lane: LaneId, is_added: bool) {
        let at = self.0.iter().position(|(other, _)| *other == lane);
        match (at, is_added) {
            (Some(at), true) => self.0[at].1 += 1,
            (None, true) => self.0.push((lane, 1)),
            (Some(at), false) => {
                self.0[at].1 -= 1;
                if self.0[at].1 == 0 {
                    self.0.swap_remove(at);
                }
            }
            (None, false) => unreachable!("a subscriber that was never added is removed"),
        }
    }

    /// Whether no lane has a subscriber.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the lanes that have a subscriber.
    pub fn lanes(&self) -> impl Iterator<Item = LaneId> {
        self.0.iter().map(|(lane, _)| *lane)
    }

    pub fn on(&self, lane: LaneId) -> u32 {
        self.0.iter().find(|(other, _)| *other == lane).map_or(0, |(_, count)| *count)
    }

    /// Returns the number of subscribers on all lanes.
    pub fn count(&self) -> u32 {
        self.0.iter().map(|(_, count)| count).sum()
    }
}
