//! Decides which lanes are responsible for a channel. The result depends only on the channel's name and the number of
//! lanes, so registrations do not move when slots do.

use ringlane_base::{LaneId, SLOT_COUNT, Slot};
use ringlane_hooks::rule::{self, Rule};
use ringlane_message::notes::{Change, Kind};

use crate::notices;

/// The mapping from channels to the lanes of one node.
#[derive(Clone, Copy)]
pub struct Placement {
    lanes: usize,
}

impl Placement {
    pub fn new(lanes: usize) -> Self {
        Self { lanes }
    }

    /// Returns the lane that counts a channel's subscribers for PUBSUB and for scripts.
    #[inline]
    pub fn home_of(self, channel: &[u8]) -> LaneId {
        LaneId((Slot::of(channel).index() * self.lanes / SLOT_COUNT) as u16)
    }

    /// Returns the lane that sends a channel's messages to the subscribers. For PUBLISH it is the same for all
    /// channels, so every subscriber sees one order. Sharded channels give up that order to spread the load.
    #[inline]
    pub fn sequencer_of(self, kind: Kind, channel: &[u8]) -> LaneId {
        if kind == Kind::Shard || !rule::holds(Rule::PublishThroughOneLane) {
            self.home_of(channel)
        } else {
            LaneId(0)
        }
    }

    /// Returns the memory that a new subscription may need, with its command and its confirmation.
    pub fn bytes_to_subscribe(self, kind: Kind, name: &[u8]) -> usize {
        const CHANNEL_BYTES: usize = 512;
        const BYTES_PER_LANE: usize = 256;
        let lanes = if is_registered_everywhere(kind, name) { self.lanes } else { 0 };
        3 * name.len() + CHANNEL_BYTES + lanes * BYTES_PER_LANE
    }

    /// Returns, for each lane, the changes that it must register.
    pub fn by_lane(self, changes: Vec<Change>) -> Vec<Vec<Change>> {
        let mut by_lane: Vec<Vec<Change>> = vec![Vec::new(); self.lanes];
        for change in changes {
            if is_registered_everywhere(change.kind, &change.name) {
                for lane in &mut by_lane {
                    lane.push(change.clone());
                }
            } else {
                let home = self.home_of(&change.name);
                let sequencer = self.sequencer_of(change.kind, &change.name);
                if sequencer != home {
                    by_lane[sequencer.index()].push(change.clone());
                }
                by_lane[home.index()].push(change);
            }
        }
        by_lane
    }
}

/// Any lane can publish a keyspace notification, so every lane must know the subscribers that could receive one.
fn is_registered_everywhere(kind: Kind, name: &[u8]) -> bool {
    match kind {
        Kind::Pattern => true,
        Kind::Channel => name.starts_with(notices::PREFIX),
        Kind::Shard => false,
    }
}

#[cfg(test)]
mod tests {
    use ringlane_message::testing::bytes;

    use super::*;

    #[test]
    fn a_subscription_is_registered_once_on_each_lane_that_needs_it() {
        // The slot of `foo` is 12182, and that of `b` is 3300.
        for (kind, name, expected) in [
            (Kind::Channel, "foo", [1, 0, 1, 0]),
            (Kind::Channel, "b", [1, 0, 0, 0]),
            (Kind::Shard, "foo", [0, 0, 1, 0]),
            (Kind::Pattern, "foo", [1, 1, 1, 1]),
            (Kind::Channel, "__keyevent@0__:set", [1, 1, 1, 1]),
        ] {
            let change = Change { kind, name: bytes(name), is_added: true, is_of_lane_port: false };
            let by_lane = Placement::new(4).by_lane(vec![change]);
            assert!(by_lane.iter().map(Vec::len).eq(expected), "{kind:?} {name}");
        }
    }
}
