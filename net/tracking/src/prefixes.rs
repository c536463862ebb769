//! This module holds the key prefixes that BCAST clients track. Every lane knows those of all lanes.

use std::collections::BTreeMap;

use bytes::Bytes;
use ringlane_base::LaneId;
use ringlane_message::by_prefix::prefixes_of;
use ringlane_message::lane_counts::LaneCounts;

/// How many prefixes of a client one turn removes. Each takes about a microsecond.
pub const PREFIXES_PER_SLICE: usize = 128;

/// For each tracked prefix, the number of clients on each lane.
#[derive(Default)]
pub struct Prefixes(BTreeMap<Bytes, LaneCounts>);

impl Prefixes {
    /// Records that clients of a lane have started (true) or stopped (false) tracking prefixes.
    pub fn change(&mut self, lane: LaneId, changes: &[(Bytes, bool)]) {
        for (prefix, is_added) in changes {
            let counts = self.0.entry(prefix.clone()).or_default();
            counts.change(lane, *is_added);
            if counts.is_empty() {
                self.0.remove(prefix);
            }
        }
    }

    /// Returns the lanes whose clients track a prefix of the key. A lane appears once for each matching prefix.
    pub fn lanes_of(&self, key: &[u8]) -> impl Iterator<Item = LaneId> {
        prefixes_of(&self.0, key).flat_map(|(_, counts)| counts.lanes())
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use ringlane_message::testing::bytes;

    use super::*;

    #[test]
    fn a_lane_matches_until_its_last_client_stops() {
        let mut prefixes = Prefixes::default();
        prefixes.change(LaneId(1), &[(bytes("user:"), true), (bytes("user:"), true)]);
        prefixes.change(LaneId(2), &[(bytes(""), true)]);
        assert!(prefixes.lanes_of(b"cart:1").eq([LaneId(2)]));
        for expected in [&[LaneId(1), LaneId(2)][..], &[LaneId(2)]] {
            prefixes.change(LaneId(1), &[(bytes("user:"), false)]);
            assert_eq!(prefixes.lanes_of(b"user:1").collect::<Vec<_>>(), expected);
        }
        assert_eq!(prefixes.len(), 1);
    }
}
