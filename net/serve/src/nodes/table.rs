//! This file holds one lane's view of the cluster: its table, the node's lease, and the handovers in progress. The
//! owner of each shard follows from these, and changes only between two turns.
//!
//! The commands of one client keep their order. A request names the epoch under which it was sent, and runs under no
//! other. When a shard's epoch ends, new work for it is held until the former primary has returned the requests that it
//! received and did not run, because those come first.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringlane_base::{LaneId, Millis, Owners, SHARD_COUNT, Shard, ShardSet, Slot};
use ringlane_cluster_core::capacity::links::carriers;
use ringlane_cluster_core::interface::Published;
use ringlane_cluster_core::settings::FailureTimeout;
use ringlane_cluster_core::{Epoch, Member, Standing, Topology};
use ringlane_message::lane_message::{Await, LaneMessage, Settle};
use ringlane_message::mailer::Mailer;
use ringlane_session::written::AtRisk;

use crate::nodes::peers::{Path, Peer, Peers};
use crate::nodes::replica_waits::at_risk;

/// The table that one lane has adopted, and what else decides the owners of shards.
pub struct Table {
    lane: LaneId,
    /// None until the node is in a cluster.
    published: Option<Arc<Published>>,
    /// The epoch of each shard in that table.
    epochs: Vec<Epoch>,
    in_sync_replicas_min: u32,
    /// This lane's identity in that table.
    me: Option<Member>,
    has_lease: bool,
    /// The node only answers stale reads, so in `spread` no shard has an owner.
    is_down: bool,
    /// The owners have to be computed again.
    is_stale: bool,
    handovers: Vec<Handover>,
}

/// A shard whose former primary may still return work.
struct Handover {
    shard: Shard,
    former_primary: LaneId,
    /// The version of the table that ended its epoch.
    version: u64,
}

impl Table {
    pub fn new(lane: LaneId) -> Self {
        Self {
            lane,
            published: None,
            epochs: vec![Epoch(0); SHARD_COUNT],
            in_sync_replicas_min: 0,
            me: None,
            has_lease: false,
            is_down: false,
            is_stale: false,
            handovers: Vec::new(),
        }
    }

    /// The writes that may have been lost on the way to this table.
    pub fn writes_at_risk(&self, new: &Published) -> AtRisk {
        self.published.as_ref().map_or_default(|old| at_risk::between(old, new))
    }

    /// Adopts a new table, numbers its lanes, and asks former primaries to return this lane's work. Returns whether
    /// this lane has a new identity, in which case its data is no longer valid.
    pub fn adopt(
        &mut self,
        adopted: Arc<Published>,
        peers: &mut Peers,
        mailer: &mut Mailer,
        now: Millis,
    ) -> bool {
        let version = adopted.version;
        let me = Member { node: adopted.me.node, start: adopted.me.start, lane: self.lane };
        let is_new_identity = self.me.replace(me) != Some(me);
        let handed_over = self.begin_handovers(&adopted, peers, mailer);
        for (shard, row) in adopted.table.rows() {
            self.epochs[shard.index()] = row.epoch;
        }
        if adopted.table.is_single() {
            let epoch = self.epochs[0];
            self.epochs.fill(epoch);
        }
        let in_sync = adopted.table.rows().map(|(_, row)| row.in_sync().count());
        self.in_sync_replicas_min = in_sync.min().unwrap_or(0).saturating_sub(1) as u32;
        let is_alive = |member: Member| {
            let facts = adopted.table.node(member.node);
            facts.is_some_and(|it| it.start == member.start && it.standing != Standing::Removed)
        };
        peers.retain(now, |number, member| is_alive(member) || self.awaits_handover(number));
        for (node, facts) in adopted.table.nodes().filter(|(node, _)| *node != me.node) {
            for lane in (0..facts.lanes).map(LaneId) {
                let member = Member { node, start: facts.start, lane };
                if is_alive(member) {
                    peers.add(member, now);
                }
            }
        }
        let lanes = peers.local_lanes();
        peers.set_paths(|peer| path_between([me, peer], lanes, &adopted.table));
        self.published = Some(adopted);
        self.is_stale = true;
        mailer.make_room(peers.end());
        for (lane, shards) in handed_over {
            mailer.post(lane, LaneMessage::Settle(Box::new(Settle { version, shards })));
        }
        is_new_identity
    }

    /// Records the shards whose epochs end with the new table, if their former primaries may have work of this lane.
    /// Returns them by former primary.
    fn begin_handovers(
        &mut self,
        adopted: &Published,
        peers: &Peers,
        mailer: &Mailer,
    ) -> BTreeMap<LaneId, Vec<Shard>> {
        let mut handed_over: BTreeMap<LaneId, Vec<Shard>> = BTreeMap::new();
        let Some(old) = &self.published else { return handed_over };
        if old.table.is_single() || adopted.table.is_single() {
            return handed_over;
        }
        for ((shard, old), (_, row)) in old.table.rows().zip(adopted.table.rows()) {
            let Some(member) = old.primary.filter(|_| old.epoch != row.epoch) else { continue };
            let former_primary = self.number_of(member, peers);
            let has_nothing = peers.get(former_primary).is_some_and(Peer::has_nothing)
                && !mailer.has_messages(former_primary);
            if former_primary != self.lane && former_primary != LaneId::NOBODY && !has_nothing {
                self.handovers.push(Handover { shard, former_primary, version: adopted.version });
                handed_over.entry(former_primary).or_default().push(shard);
            }
        }
        handed_over
    }

    /// Ends the handovers that a former primary has confirmed: it has returned all work for the shards that it lost up
    /// to the table of this version.
    pub fn end_handovers(&mut self, from: LaneId, version: u64) {
        self.handovers.retain(|it| it.former_primary != from || it.version > version);
        self.is_stale = true;
    }

    /// Ends all handovers from a peer that is unreachable.
    pub fn on_peer_lost(&mut self, peer: LaneId) {
        self.end_handovers(peer, u64::MAX);
    }

    /// Records that a peer, which may be a primary, has become reachable.
    pub fn on_peer_reached(&mut self) {
        self.is_stale = true;
    }

    pub fn set_lease(&mut self, has_lease: bool) {
        self.is_stale |= self.has_lease != has_lease;
        self.has_lease = has_lease;
    }

    pub fn set_down(&mut self, is_down: bool) {
        self.is_stale |= self.is_down != is_down;
        self.is_down = is_down;
    }

    /// Computes the owner of each shard, or None before the first table. A shard has no owner during a handover, while
    /// its primary is unreachable, or while this lane is its primary and cannot take writes. In the layout `single`
    /// the owners are always the lanes of this node that hold the shards.
    pub fn compute_owners(
        &mut self,
        peers: &Peers,
        takes_writes: impl Fn(Shard) -> bool,
    ) -> Option<Owners> {
        self.is_stale = false;
        let topology = self.topology()?;
        if topology.is_single() {
            let (me, lanes) = (self.me?, peers.local_lanes());
            return Some(Owners::from_fn(|shard| topology.layout().lane_of(me, lanes, shard)));
        }
        if self.is_down {
            return Some(Owners::from_fn(|_| LaneId::NOBODY));
        }
        let mut in_handover = ShardSet::default();
        in_handover.extend(self.handovers.iter().map(|it| it.shard));
        let owners = topology.rows().map(|(shard, row)| {
            let Some(primary) = row.primary else { return LaneId::NOBODY };
            let number = self.number_of(primary, peers);
            let is_held = in_handover.has(shard)
                || (number == self.lane && !(self.has_lease && takes_writes(shard)));
            if is_held { LaneId::NOBODY } else { number }
        });
        let owners: Vec<LaneId> = owners.collect();
        Some(Owners::from_fn(|shard| owners.get(shard.index()).copied().unwrap_or(LaneId::NOBODY)))
    }

    /// Returns this lane's number for a member, or `LaneId::NOBODY` if the member is unreachable.
    pub fn number_of(&self, member: Member, peers: &Peers) -> LaneId {
        let is_here = self.me.is_some_and(|me| (me.node, me.start) == (member.node, member.start));
        if is_here {
            return member.lane;
        }
        let is_reachable = |number: &LaneId| {
            peers.get(*number).is_none_or(|peer| peer.connectivity.is_reachable(self.speaks(3)))
        };
        peers.number(member).filter(is_reachable).unwrap_or(LaneId::NOBODY)
    }

    #[inline]
    pub fn lane(&self) -> LaneId {
        self.lane
    }

    pub fn me(&self) -> Option<Member> {
        self.me
    }

    /// Returns the version of the table, or 0 before the first.
    pub fn version(&self) -> u64 {
        self.published.as_ref().map_or(0, |published| published.version)
    }

    #[inline]
    pub fn topology(&self) -> Option<&Topology> {
        self.published.as_ref().map(|published| &published.table)
    }

    /// Whether the cluster has reached this protocol.
    #[inline]
    pub fn speaks(&self, protocol: u16) -> bool {
        self.topology().is_some_and(|it| it.speaks(protocol))
    }

    #[inline]
    pub fn is_single(&self) -> bool {
        self.topology().is_some_and(Topology::is_single)
    }

    pub fn failure_timeout(&self) -> FailureTimeout {
        self.topology().map_or_default(Topology::failure_timeout)
    }

    /// Returns the epoch of a slot's shard.
    #[inline]
    pub fn epoch(&self, slot: Slot) -> Epoch {
        self.shard_epoch(Shard::of(slot))
    }

    #[inline]
    pub fn shard_epoch(&self, shard: Shard) -> Epoch {
        self.epochs[shard.index()]
    }

    /// No epoch ever falls, so two tables with the same sum agree on the epoch of each of these shards.
    pub fn sum_of_epochs(&self, shards: &[Shard]) -> Epoch {
        Epoch(shards.iter().fold(0, |sum, shard| sum.wrapping_add(self.shard_epoch(*shard).0)))
    }

    /// Whether the sender's table had the same epochs for the shards, as far as is known.
    pub fn has_epochs_of(&self, wanted: &Await) -> bool {
        wanted.epochs.is_none_or(|epochs| epochs == self.sum_of_epochs(&wanted.shards))
    }

    /// Whether the table names this lane as the shard's primary. The lane may not be ready to take writes yet.
    pub fn names_me_primary(&self, shard: Shard) -> bool {
        self.topology().and_then(|it| it.row(shard)).is_some_and(|row| row.primary == self.me)
    }

    /// Whether the table names no other lane as the shard's primary.
    pub fn may_become_primary(&self, shard: Shard) -> bool {
        let row = self.topology().and_then(|topology| topology.row(shard));
        row.is_some_and(|row| row.primary.is_none() || row.primary == self.me)
    }

    /// Returns the smallest number of in-sync replicas that any shard has besides its primary.
    pub fn in_sync_replicas_min(&self) -> u32 {
        self.in_sync_replicas_min
    }

    pub fn has_lease(&self) -> bool {
        self.has_lease
    }

    /// Whether the owners have to be computed again.
    #[inline]
    pub fn is_stale(&self) -> bool {
        self.is_stale
    }

    /// Whether this lane waits for a former primary to return its work.
    pub fn awaits_handover(&self, from: LaneId) -> bool {
        self.handovers.iter().any(|it| it.former_primary == from)
    }

    pub fn handovers(&self) -> usize {
        self.handovers.len()
    }
}

/// Returns the shared link between this lane and a peer, or None if their requests go directly. This node has `lanes` lanes.
fn path_between([me, peer]: [Member; 2], lanes: u16, table: &Topology) -> Option<Path> {
    let facts = table.node(peer.node).filter(|_| table.speaks(4) && !table.is_gone(peer))?;
    let [carrier, lane] = carriers([me, peer], [lanes, facts.lanes])?;
    Some(Path { carrier, far_carrier: Member { lane, ..peer }, opens: me < peer })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::nodes::fixtures::{Cluster, HERE, PEER, member, shard_of};

    #[test]
    fn a_primary_owns_its_shard_only_with_a_lease() {
        let mut cluster = Cluster::new();
        let (near, far) = (shard_of(&cluster.key_at(HERE)), shard_of(&cluster.key_at(PEER)));
        cluster.table.set_lease(true);
        assert!(!cluster.table.is_stale());
        cluster.table.set_lease(false);
        assert!(cluster.table.is_stale());
        let owners = cluster.owners();
        assert_eq!((owners.lane_of_shard(near), owners.lane_of_shard(far)), (LaneId::NOBODY, PEER));
    }

    #[test]
    fn a_shard_has_no_owner_until_its_former_primary_has_returned_its_work() {
        let mut cluster = Cluster::new();
        let shard = shard_of(&cluster.key_at(PEER));
        cluster.move_shard(shard, member(0));
        let version = cluster.table.version();
        let sent = cluster.mailer.take_messages(PEER).pop_front();
        let expected = Settle { version, shards: vec![shard] };
        assert!(matches!(sent, Some(LaneMessage::Settle(it)) if *it == expected));
        cluster.table.end_handovers(PEER, version - 1);
        assert_eq!(cluster.owners().lane_of_shard(shard), LaneId::NOBODY, "an older response");
        cluster.table.end_handovers(PEER, version);
        assert_eq!(cluster.owners().lane_of_shard(shard), HERE);
    }

    #[test]
    fn losing_the_former_primary_ends_the_handover() {
        let mut cluster = Cluster::new();
        let shard = shard_of(&cluster.key_at(PEER));
        cluster.move_shard(shard, member(0));
        assert!(cluster.table.awaits_handover(PEER));
        cluster.table.on_peer_lost(PEER);
        assert_eq!(cluster.owners().lane_of_shard(shard), HERE);
    }
}
