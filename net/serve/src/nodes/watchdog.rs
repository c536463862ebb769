//! This file finds the peers that are silent or slow. A request may wait for good reasons, such as a lock, so it is not
//! timed itself. Instead its peer is sent a ping, which travels behind it and is answered at once.

use std::collections::BTreeMap;

use ringlane_base::{LaneId, Millis};
use ringlane_cluster_core::NodeId;
use ringlane_cluster_core::slow_nodes::LONG_WAIT_MS;
use ringlane_io::ring::TICK_MS;

/// A peer is pinged once it has owed a reply for this long.
pub const OWED_MS_MIN: u64 = 10;

/// After this much silence of their primary, the reads `fallback` go to a replica.
pub const FALLBACK_MS: u64 = 100;

/// A peer counts as silent only if it has had this long to answer a ping.
const PING_MS_MIN: u64 = TICK_MS - 10;

/// After a longer time without a tick, the lane has been stalled or at rest, and does not blame its peers for that time.
const GAP_MS_MAX: u64 = 2 * TICK_MS;

/// A longer wait is for a node that is down.
const WAIT_MS_MAX: u64 = 3000;

/// For this long after a long wait, a peer is pinged even if it owes nothing.
const SUSPECTED_MS: u64 = 5000;

#[derive(Clone, Copy)]
struct Ping {
    node: NodeId,
    sent_at: Millis,
    /// Since when the peer has owed something.
    owed_since: Millis,
}

#[derive(Default)]
pub struct Watchdog {
    unanswered: BTreeMap<LaneId, Ping>,
    /// The peers that have kept this lane waiting, and until when they are suspected.
    suspects: BTreeMap<LaneId, Millis>,
    ticked_at: Millis,
    awake_since: Millis,
    /// The longest wait for each node since the last report, and in the period before that.
    waits: [BTreeMap<NodeId, u64>; 2],
}

impl Watchdog {
    /// Begins a tick. `can_answer` says whether a peer's request link is still open.
    pub fn tick(&mut self, can_answer: impl Fn(LaneId) -> bool, now: Millis) {
        if now.since(std::mem::replace(&mut self.ticked_at, now)) > GAP_MS_MAX {
            self.awake_since = now;
        }
        self.suspects.retain(|_, until| now < *until);
        self.unanswered.retain(|peer, _| can_answer(*peer));
        for (peer, ping) in self.unanswered.clone() {
            self.note_wait(peer, ping.node, now.since(ping.sent_at), now);
        }
    }

    /// Notes a ping that is about to be sent. Returns false if an earlier one is unanswered.
    pub fn begin_ping(
        &mut self,
        peer: LaneId,
        node: NodeId,
        owed_since: Millis,
        now: Millis,
    ) -> bool {
        let is_new = !self.unanswered.contains_key(&peer);
        self.unanswered.entry(peer).or_insert(Ping { node, sent_at: now, owed_since });
        is_new
    }

    pub fn on_pong(&mut self, peer: LaneId, now: Millis) {
        if let Some(ping) =
            self.unanswered.remove(&peer).filter(|_| now.since(self.ticked_at) <= GAP_MS_MAX)
        {
            self.note_wait(peer, ping.node, now.since(ping.sent_at), now);
        }
    }

    /// Notes a wait that has lasted until now.
    pub fn note_wait(&mut self, peer: LaneId, node: NodeId, ms: u64, now: Millis) {
        if ms >= WAIT_MS_MAX {
            return;
        }
        let (ms, longest) =
            (ms.min(now.since(self.awake_since)), self.waits[0].entry(node).or_default());
        *longest = ms.max(*longest);
        if ms >= LONG_WAIT_MS {
            self.suspects.insert(peer, now.plus(SUSPECTED_MS));
        }
    }

    /// Returns each peer that has failed to answer a ping, and since when it may have been silent.
    pub fn overdue(&self, now: Millis) -> impl Iterator<Item = (LaneId, Millis)> {
        let is_overdue =
            move |ping: &Ping| now.since(ping.sent_at.max(self.awake_since)) >= PING_MS_MIN;
        let overdue = self.unanswered.iter().filter(move |(_, ping)| is_overdue(ping));
        overdue.map(|(peer, ping)| (*peer, ping.owed_since.max(self.awake_since)))
    }

    pub fn suspects(&self) -> impl Iterator<Item = LaneId> {
        self.suspects.keys().copied()
    }

    pub fn is_calm(&self) -> bool {
        self.unanswered.is_empty() && self.suspects.is_empty()
    }

    /// Returns the longest wait for each node in the last two periods, and begins a new one.
    pub fn take_waits(&mut self) -> BTreeMap<NodeId, u64> {
        self.waits.swap(0, 1);
        let mut waits = std::mem::take(&mut self.waits[0]);
        for (node, ms) in &self.waits[1] {
            waits.entry(*node).and_modify(|it| *it = (*it).max(*ms)).or_insert(*ms);
        }
        waits
    }
}

/// The peers that have been silent for `FALLBACK_MS`, as of the last tick.
#[derive(Default)]
pub struct SilentPeers {
    peers: Vec<LaneId>,
    /// They may have reads that have not been looked at.
    is_due: bool,
}

impl SilentPeers {
    pub fn clear(&mut self) {
        self.peers.clear();
    }

    pub fn note(&mut self, peer: LaneId) {
        self.peers.push(peer);
        self.is_due = true;
    }

    pub fn on_pong(&mut self, peer: LaneId) {
        self.peers.retain(|it| *it != peer);
    }

    #[inline]
    pub fn on_sent(&mut self, peer: LaneId) {
        self.is_due |= self.has(peer);
    }

    #[inline]
    pub fn has(&self, peer: LaneId) -> bool {
        self.peers.contains(&peer)
    }

    pub fn take_due(&mut self) -> Vec<LaneId> {
        self.is_due = false;
        self.peers.clone()
    }

    #[inline]
    pub fn is_due(&self) -> bool {
        self.is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::nodes::fixtures::PEER;

    #[test]
    fn a_peer_is_blamed_only_for_the_time_in_which_this_lane_has_run() {
        for (ticks, expected_ms) in [(&[1050, 1100, 1150, 1200][..], 210), (&[1200], 10), (&[], 0)]
        {
            let mut watchdog = Watchdog::default();
            watchdog.tick(|_| true, Millis(1000));
            assert!(watchdog.begin_ping(PEER, NodeId(1), Millis(990), Millis(1000)));
            assert!(!watchdog.begin_ping(PEER, NodeId(1), Millis(990), Millis(1000)));
            for ms in ticks {
                watchdog.tick(|_| true, Millis(*ms));
            }
            let is_blamed = expected_ms >= LONG_WAIT_MS;
            assert_eq!(watchdog.overdue(watchdog.ticked_at).count(), usize::from(is_blamed));
            watchdog.on_pong(PEER, Millis(1210));
            let reports =
                [(); 3].map(|()| watchdog.take_waits().get(&NodeId(1)).copied().unwrap_or(0));
            assert_eq!((reports, watchdog.is_calm()), ([expected_ms, expected_ms, 0], !is_blamed));
        }
    }
}
