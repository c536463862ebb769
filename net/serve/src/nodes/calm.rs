//! This file tells a lane at rest when its part in the cluster next needs a tick.

use ringlane_base::Millis;
use ringlane_cluster_copies::Replicas;
use ringlane_cluster_core::interface::Carries;

use crate::held_output::HeldOutput;
use crate::nodes::link::Link;
use crate::nodes::peers::Peer;
use crate::nodes::state::{Counts, Nodes};

impl Nodes {
    /// A number that changes with requests, replicated changes and links, but not with probes.
    pub fn activity(&self) -> u64 {
        let Counts { sent, received, links_lost, links_made, .. } = self.counts();
        sent + received + links_lost + links_made + self.replicas().map_or(0, Replicas::activity)
    }

    /// When the next tick is needed, on the clock that starts when the machine boots. It may be in the past.
    pub fn calm_until(&self) -> Millis {
        let is_calm = self.held.count() == 0
            && self.pending_replies.count() == 0
            && self.unconfirmed.iter().all(HeldOutput::is_empty)
            && self.replica_waits.is_empty()
            && self.client_waits.is_empty()
            && self.newer_users.is_empty()
            && self.watchdog.is_calm()
            && self.has_flushed_messages()
            && self.table.handovers() == 0
            && self.replicas().is_some_and(Replicas::is_calm)
            && !self.transport.lacks_shared_link()
            && self.transport.peers().attended().all(|(_, peer)| self.is_calm_with(peer));
        if !is_calm {
            return Millis(0);
        }
        let links = self.all_links().iter().filter(|link| link.carries() != Carries::Shards);
        links.map(Link::silence_due_at).min().unwrap_or(Millis(u64::MAX))
    }

    /// Whether a peer owes nothing, and no link to it is missing.
    fn is_calm_with(&self, peer: &Peer) -> bool {
        let connectivity = &peer.connectivity;
        !peer.is_owed()
            && !connectivity.is_closing()
            && !connectivity.is_missing_for(0, self.now)
            && (connectivity.link(Carries::Shards).is_some()
                || !self.replication.shares_shard_with(peer.member))
    }
}
