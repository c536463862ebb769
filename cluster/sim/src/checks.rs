//! Checks the invariants that must hold after every step, whatever fails. The committed shard table says which replicas
//! are in sync, and their actual data is read from the nodes' memory.

use std::collections::BTreeMap;

use ringlane_cluster_copies::Group;
use ringlane_cluster_copies::Level;
use ringlane_cluster_core::replication::{GroupId, Replica};
use ringlane_cluster_core::rules::{leave_out, left_out};
use ringlane_cluster_core::{Entry, Epoch, Member, Row, Shard, Step, Topology};

use crate::node::{AckedWrite, Node};

#[derive(Default)]
pub struct Checks {
    /// The primary of each shard in each epoch.
    primaries: BTreeMap<(Shard, Epoch), Member>,
    /// When each shard's newest epoch began, or its primary took over.
    primary_since: BTreeMap<Shard, u64>,
    /// The groups that were acknowledged to clients, and the newest that was acknowledged as `strong`.
    acknowledged: BTreeMap<Shard, Vec<GroupId>>,
    strong: BTreeMap<Shard, GroupId>,
    /// The committed table at the last check.
    before: Topology,
    replicas_added: usize,
}

/// A member's replica, if its process is alive and has seen its assignment.
fn replica_of<'a>(
    nodes: &'a [Node],
    shard: Shard,
    row: &Row,
    member: Member,
) -> Option<&'a Replica<Group>> {
    let node = nodes.iter().find(|node| node.up && node.me == member)?;
    let replica = node.replicas.replica(shard)?;
    let assignment = replica.row().assignment(member)?;
    row.assignment(member).is_some_and(|now| now.since == assignment.since).then_some(replica)
}

/// Whether a replica has a group, judged with all rules enabled.
fn has(replica: &Replica<Group>, place: GroupId) -> bool {
    let planted = left_out();
    leave_out(None);
    let has = replica.history().is_some_and(|history| history.has(place));
    leave_out(planted);
    has
}

impl Checks {
    /// How often a replica became a primary.
    pub fn primaries(&self) -> usize {
        self.primaries.len()
    }

    /// How many writes were acknowledged above the level `async`.
    pub fn acknowledged_writes(&self) -> usize {
        self.acknowledged.values().map(Vec::len).sum()
    }

    /// How often a node was told to copy a shard.
    pub fn replicas_added(&self) -> usize {
        self.replicas_added
    }

    pub fn entry(&mut self, entry: &Entry) {
        if let Entry::Rows(changes) = entry {
            self.replicas_added +=
                changes.iter().filter(|it| matches!(it.step, Step::Add(_))).count();
        }
    }

    /// Since when the shard has had its newest primary.
    pub fn primary_since(&self, shard: Shard) -> u64 {
        self.primary_since.get(&shard).copied().unwrap_or(0)
    }

    /// Records a write that was acknowledged to a client.
    pub fn acknowledged(
        &mut self,
        acked_write: &AckedWrite,
        table: &Topology,
        nodes: &[Node],
    ) -> Result<(), String> {
        let AckedWrite { shard, place, level } = *acked_write;
        self.acknowledged.entry(shard).or_default().push(place);
        let Some(row) = table.row(shard).filter(|_| level == Level::Strong) else { return Ok(()) };
        let newest = self.strong.entry(shard).or_default();
        *newest = (*newest).max(place);
        all_have(nodes, shard, row, place)
    }

    /// Checks a change of the committed table.
    pub fn table(&mut self, table: &Topology, nodes: &[Node], time: u64) -> Result<(), String> {
        if self.before == *table {
            return Ok(());
        }
        let known = std::mem::replace(&mut self.before, table.clone());
        for (shard, row) in table.rows() {
            let empty = Row::default();
            let before = known.row(shard).unwrap_or(&empty);
            if before.version == row.version {
                continue;
            }
            // Entries that were committed together are seen as one, so a node may have died before or after this
            // change.
            let loses = |table: &Topology| {
                let living =
                    |row: &Row| row.in_sync().filter(|member| !table.is_gone(*member)).count();
                living(before) > 1 && living(row) < table.copies().in_sync_min()
            };
            let is_abandoned = row.born != before.born && table.lost_shards().has(shard);
            if loses(&known) && loses(table) && !is_abandoned {
                return Err(format!(
                    "one more failure would lose {shard:?}: {row:?} after {before:?}"
                ));
            }
            let new_epoch = before.epoch != row.epoch;
            let dropped = before.in_sync().any(|member| row.in_sync().all(|other| other != member));
            if let Some(place) = self.strong.get(&shard) {
                all_have(nodes, shard, row, *place)?;
            }
            if new_epoch {
                self.primary_since.insert(shard, time);
            } else if dropped {
                self.majority_has(table, nodes, shard, row)?;
            }
        }
        Ok(())
    }

    /// A majority of the remaining replicas must have every acknowledged write.
    fn majority_has(
        &self,
        table: &Topology,
        nodes: &[Node],
        shard: Shard,
        row: &Row,
    ) -> Result<(), String> {
        let newest =
            self.acknowledged.get(&shard).and_then(|acknowledged| acknowledged.iter().max());
        let members: Vec<Member> = row.in_sync().filter(|member| !table.is_gone(*member)).collect();
        let replicas = members.iter().map(|member| replica_of(nodes, shard, row, *member));
        let replicas: Option<Vec<_>> = replicas.collect();
        let (Some(place), Some(replicas)) = (newest, replicas) else { return Ok(()) };
        let count = replicas.iter().filter(|replica| has(replica, *place)).count();
        if 2 * count <= replicas.len() {
            return Err(format!("{count} of {members:?} have {place:?} of {shard:?}"));
        }
        Ok(())
    }

    /// Checks a node after one of its steps.
    pub fn node(
        &mut self,
        nodes: &[Node],
        at: usize,
        time: u64,
        clocks_are_good: bool,
    ) -> Result<(), String> {
        let me = nodes[at].me;
        for (shard, replica) in nodes[at].replicas.replicas() {
            let Some(epoch) = replica.primary_epoch() else { continue };
            if replica.epoch_seen() > epoch {
                let seen = replica.epoch_seen();
                return Err(format!("the primary of {shard:?} in {epoch:?} has seen {seen:?}"));
            }
            let known = self.primaries.insert((shard, epoch), me);
            if known.is_some_and(|known| known != me) {
                return Err(format!("{shard:?} has two primaries in {epoch:?}: {known:?}, {me:?}"));
            }
            if known.is_none() {
                self.primary_since.insert(shard, time);
                let mut acknowledged = self.acknowledged.get(&shard).into_iter().flatten();
                // A node may read of its promotion only after its successor has acknowledged writes. It cannot have
                // those, and the checks below show that it does not serve.
                let is_missing = |place: &&GroupId| place.epoch <= epoch && !has(replica, **place);
                if let Some(place) = acknowledged.find(is_missing) {
                    return Err(format!(
                        "{me:?} is the primary of {shard:?} in {epoch:?} but lacks {place:?}"
                    ));
                }
            }
            for member in replica.equals() {
                let other = replica_of(nodes, shard, replica.row(), member);
                let other = other.filter(|other| other.epoch_seen() == epoch);
                if other.is_some_and(|other| other.last() != replica.last()) {
                    return Err(format!(
                        "{member:?} counts as equal to {me:?} and differs: {shard:?}"
                    ));
                }
            }
            let others = nodes.iter().filter(|node| node.up && node.paused_until <= time);
            let writers = others.filter(|node| node.takes_writes(shard, node.clock.now(time)));
            if clocks_are_good && writers.count() > 1 {
                return Err(format!("two nodes take writes of {shard:?}, one in {epoch:?}"));
            }
        }
        Ok(())
    }
}

/// Checks that every live in-sync replica has the group.
fn all_have(nodes: &[Node], shard: Shard, row: &Row, place: GroupId) -> Result<(), String> {
    for member in row.in_sync() {
        if replica_of(nodes, shard, row, member).is_some_and(|replica| !has(replica, place)) {
            return Err(format!("{member:?} is in sync for {shard:?} but lacks {place:?}"));
        }
    }
    Ok(())
}
