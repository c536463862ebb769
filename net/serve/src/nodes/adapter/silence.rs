//! This file connects `Watchdog` to the lane. It sends the pings, and finds the peers that have fallen silent.

use ringlane_base::LaneId;
use ringlane_cluster_core::interface::Carries;
use ringlane_io::ring::ConnectionId;

use crate::nodes::state::Nodes;
use crate::nodes::watchdog::{FALLBACK_MS, OWED_MS_MIN};
use crate::nodes::wire::PeerMessage;

/// The peers that have outlasted `primary-timeout`.
#[derive(Default)]
pub struct GivenUp {
    pub links: Vec<ConnectionId>,
    /// Those whose request links have not opened.
    pub unreached: Vec<LaneId>,
}

impl Nodes {
    /// Runs with each tick.
    pub fn watch_peers(&mut self) -> GivenUp {
        let (now, peers) = (self.now, self.transport.peers());
        let has_link = |peer| {
            peers.get(peer).is_some_and(|it| it.connectivity.link(Carries::Requests).is_some())
        };
        self.watchdog.tick(has_link, now);
        for (member, ms) in self.replication.replicas().into_iter().flat_map(|it| it.waits(now)) {
            if let Some(peer) = peers.number(member) {
                self.watchdog.note_wait(peer, member.node, ms, now);
            }
        }
        self.send_pings();
        self.find_silent_peers()
    }

    /// Sends a probe on a link. That of a request link is timed like a ping.
    pub fn probe(&mut self, id: ConnectionId) {
        self.transport.probe(id);
        let link =
            self.transport.links_mut().get(id).filter(|it| it.carries() == Carries::Requests);
        if let Some(number) = link.map(|it| it.peer())
            && let Some(peer) = self.transport.peers().get(number)
        {
            self.watchdog.begin_ping(number, peer.member.node, self.now, self.now);
        }
    }

    fn send_pings(&mut self) {
        let now = self.now;
        let owing = self.transport.peers().attended().filter_map(|(number, peer)| {
            let since = peer
                .in_flight
                .owed_since(now)
                .or(self.table.awaits_handover(number).then_some(now))?;
            // Nothing tells how long a transaction has been owed.
            (since == now || now.since(since) >= OWED_MS_MIN).then_some((number, since))
        });
        let mut wanted: Vec<_> = owing.collect();
        if self.watchdog.suspects().next().is_some() {
            // A node is slow only in comparison with the others.
            wanted.extend(
                self.watchdog.suspects().chain(self.one_lane_each()).map(|peer| (peer, now)),
            );
        }
        for (number, owed_since) in wanted {
            let peer = self.transport.peers().get(number).filter(|it| it.connectivity.is_open());
            if peer
                .is_some_and(|it| self.watchdog.begin_ping(number, it.member.node, owed_since, now))
            {
                self.transport.send_now(number, &PeerMessage::Ping);
            }
        }
    }

    fn find_silent_peers(&mut self) -> GivenUp {
        let (now, silent_ms_max) =
            (self.now, self.held.patience().silent_ms_max().unwrap_or(u64::MAX));
        let mut given_up = GivenUp::default();
        self.silent_peers.clear();
        for (peer, since) in self.watchdog.overdue(now) {
            let Some(link) = self.transport.link_to(peer, Carries::Requests) else { continue };
            let silent_ms = now.since(since).min(link.silent_ms(now));
            if silent_ms >= silent_ms_max {
                given_up.links.push(link.id());
            } else if silent_ms >= FALLBACK_MS {
                self.silent_peers.note(peer);
            }
        }
        let opening =
            self.transport.peers().attended().filter(|(_, it)| it.connectivity.has_unsent());
        for (number, peer) in opening {
            if peer.connectivity.is_missing_for(silent_ms_max, now) {
                given_up.unreached.push(number);
            } else if peer.connectivity.is_missing_for(FALLBACK_MS, now) {
                self.silent_peers.note(number);
            }
        }
        given_up
    }
}
