//! Bootstraps a cluster with the keys of a standalone server. The *donor* has loaded them, founds the cluster, and is
//! the first primary of all shards. Ordinary replication does the rest. `docs/decisions/cluster-recovery.md` has the
//! reasons.
//!
//! ```text
//! Waiting ── all have promised ─▶ Founding ── its journal has the keys ─▶ Copying ── all in sync ─▶ files set aside
//!    └────── a cluster exists ──▶ keys discarded
//! ```

use std::sync::Arc;

use ringlane_cluster_core::durable::Loading;
use ringlane_cluster_core::interface::StandaloneKeys;
use ringlane_cluster_core::{Row, Standing, Topology};

use super::Node;
use crate::clock;
use crate::disk::{DiskError, Mark, Marks};

pub struct Adoption {
    keys: Arc<dyn StandaloneKeys>,
    stage: Stage,
}

#[derive(Debug, PartialEq, Eq)]
enum Stage {
    /// The node loads the keys, and then waits for the bootstrap.
    Waiting,
    /// The cluster is hidden from clients and other nodes, so that a restart can begin again.
    Founding,
    /// The cluster serves, and the other nodes copy the shards.
    Copying,
    /// The files stay where they are, for this reason.
    Failed(String),
}

/// Why this node must not bootstrap a cluster now.
#[derive(Debug, thiserror::Error)]
pub enum Obstacle {
    #[error(
        "this node is loading the keys that the cluster will adopt: INFO persistence shows the progress"
    )]
    Loading,
    /// The donor has this node port.
    #[error("{0} has the keys that the cluster will adopt, so only that node can bootstrap it")]
    OtherDonor(String),
    /// The node ports of the donors.
    #[error("no cluster is bootstrapped, because several nodes have adopt-keys yes and the files of a standalone \
         server ({}): restart all but one of them without adopt-keys", .0.join(", "))]
    SeveralSuppliers(Vec<String>),
}

impl Adoption {
    /// Begins an adoption, or continues one that a restart has interrupted.
    pub fn at_start(keys: Option<Arc<dyn StandaloneKeys>>, marks: &Marks) -> Option<Self> {
        let keys = keys.filter(|it| it.is_donor() || marks.has(Mark::Adopting))?;
        let stage = if keys.is_donor() { Stage::Waiting } else { Stage::Copying };
        Some(Self { keys, stage })
    }

    pub fn is_waiting(&self) -> bool {
        self.stage == Stage::Waiting
    }
}

impl Node {
    fn keys_in(&self, stage: &Stage) -> Option<&dyn StandaloneKeys> {
        self.adoption.as_ref().filter(|it| it.stage == *stage).map(|it| &*it.keys)
    }

    /// Whether this node has a cluster that neither clients nor other nodes may use yet.
    pub fn is_founding(&self) -> bool {
        self.record.cluster.is_some() && self.keys_in(&Stage::Founding).is_some()
    }

    /// Whether a node that has promised to join, and would then copy the adopted keys, has yet to do so.
    pub fn awaits_founders(&self) -> bool {
        self.keys_in(&Stage::Copying).is_some()
            && self.control.table().nodes().count() < self.joining.founders()
    }

    pub fn adopted_classes(&self) -> Option<Arc<[u8]>> {
        self.keys_in(&Stage::Founding)?.classes()
    }

    pub fn bootstrap_obstacle(&self) -> Option<Obstacle> {
        let (me, mut suppliers) = (self.me(), self.joining.suppliers());
        if me.is_donor() {
            suppliers.entry(me).or_insert("this node");
        }
        let mut addresses: Vec<String> = suppliers.into_values().map(str::to_owned).collect();
        if addresses.len() > 1 {
            addresses.sort();
            Some(Obstacle::SeveralSuppliers(addresses))
        } else if me.is_donor() {
            (self.lanes.loading() != Loading::Done).then_some(Obstacle::Loading)
        } else {
            addresses.pop().map(Obstacle::OtherDonor)
        }
    }

    /// Notes that a donor is about to create its cluster.
    pub fn mark_founding(&mut self) -> Result<(), DiskError> {
        if let Some(adoption) = self.adoption.as_mut().filter(|it| it.is_waiting()) {
            self.marks.set(&self.directory, Mark::Founding, true)?;
            adoption.stage = Stage::Founding;
        }
        Ok(())
    }

    /// Discards a donor's keys, because a cluster exists. Returns whether the node can join that now.
    pub fn give_up_adoption(&mut self) -> bool {
        let Some(adoption) = &self.adoption else { return true };
        if self.lanes.loading() != Loading::Done {
            return false;
        }
        // The mark is left if the disk was too full to create the cluster.
        if let Err(error) = self.marks.set(&self.directory, Mark::Founding, false) {
            self.shared.warnings.raise(&error.to_string());
            return false;
        }
        adoption.keys.discard();
        self.adoption = None;
        true
    }

    /// What the status says while an adoption is under way.
    pub fn adoption_progress(&self) -> Option<String> {
        if self.record.cluster.is_none() {
            let obstacle = self.bootstrap_obstacle()?;
            // That one is among the warnings.
            return (!matches!(obstacle, Obstacle::SeveralSuppliers(_)))
                .then(|| obstacle.to_string());
        }
        self.is_founding().then(|| {
            "the cluster serves once this node has the adopted keys in its journal: if this lasts, check its log and \
             its disk"
                .to_owned()
        })
    }

    pub fn advance_adoption(&mut self) {
        self.control.set_donor(self.is_founding());
        let warning = match self.adoption.as_ref().map(|it| &it.stage) {
            _ if self.record.cluster.is_none() => self
                .bootstrap_obstacle()
                .filter(|it| matches!(it, Obstacle::SeveralSuppliers(_)))
                .map(|it| it.to_string()),
            Some(Stage::Founding) => self.open_cluster().err(),
            Some(Stage::Copying) => {
                if let (Err(reason), Some(adoption)) = (self.finish_adoption(), &mut self.adoption)
                {
                    adoption.stage = Stage::Failed(reason);
                }
                None
            }
            Some(Stage::Failed(reason)) => Some(reason.clone()),
            Some(Stage::Waiting) | None => None,
        };
        if let Some(warning) = warning {
            self.shared.warnings.raise(&warning);
        }
    }

    /// Lets clients and other nodes in, once a restart would no longer need the standalone server's files.
    fn open_cluster(&mut self) -> Result<(), String> {
        let are_primaries =
            self.control.table().has_begun() && self.lanes.adopted() >= Some(self.version);
        let Some(adoption) = self.adoption.as_mut().filter(|_| are_primaries) else {
            return Ok(());
        };
        if self.lanes.resigns() || !adoption.keys.write_journal() {
            return Ok(());
        }
        for (mark, is_set) in [(Mark::Adopting, true), (Mark::Founding, false)] {
            self.marks.set(&self.directory, mark, is_set).map_err(|error| error.to_string())?;
        }
        adoption.stage = Stage::Copying;
        tracing::info!(
            "the cluster serves the adopted keys, and the other nodes can now join it and copy them"
        );
        Ok(())
    }

    /// Sets the files aside once every shard has all its replicas.
    fn finish_adoption(&mut self) -> Result<(), String> {
        // Without a lease, the table may be outdated.
        let is_current = self.control.may_write(clock::now());
        let Some(keys) = self.keys_in(&Stage::Copying).filter(|_| is_current) else {
            return Ok(());
        };
        let table = self.control.table();
        if has_begun_again(table) {
            return Err(format!(
                "the adoption was interrupted before other nodes had the keys, so the cluster has lost some or all of \
                 them. The standalone server's files are unchanged. To adopt them again, stop all nodes, delete the \
                 directory cluster-PORT of each (here {}), and start them. To continue without those keys, restart \
                 this node without adopt-keys",
                self.directory.path().display()
            ));
        }
        // Only the start that has bootstrapped the cluster knows how many nodes have promised to join.
        let nodes =
            if keys.is_donor() { self.joining.founders() } else { self.joining.address_count() };
        if !is_replicated(table, nodes) || self.joining.address_count() == 0 {
            return Ok(());
        }
        keys.set_files_aside()?;
        self.marks
            .set(&self.directory, Mark::Adopting, false)
            .map_err(|error| error.to_string())?;
        self.adoption = None;
        Ok(())
    }
}

/// Whether a shard has begun empty since the cluster or its layout began.
fn has_begun_again(table: &Topology) -> bool {
    table.rows().any(|(_, row)| row.born > table.layout().since().next())
}

/// Whether every shard has as many in-sync replicas as the nodes allow, counting the `expected` ones that may not have
/// joined yet. A replica with a journal is in sync only once that has the shard.
fn is_replicated(table: &Topology, expected: usize) -> bool {
    let nodes = table.nodes().filter(|(_, facts)| facts.standing == Standing::Serves).count();
    let wanted = table.copies().count().min(nodes.max(expected)).max(1);
    let in_sync = |row: &Row| row.in_sync().filter(|it| !table.is_gone(*it)).count();
    table.rows().all(|(_, row)| in_sync(row) >= wanted)
}

#[cfg(test)]
mod tests {
    use ringlane_base::LaneId;
    use ringlane_cluster_core::row::Step;
    use ringlane_cluster_core::topology::{Address, RowChange};
    use ringlane_cluster_core::{Entry, Member, NodeFacts, NodeId, Start};

    use super::*;

    fn start(table: &mut Topology, node: u64, start: u32) -> Member {
        let (node, start, address) = (NodeId(node), Start(start), Address::default());
        let facts = NodeFacts { start, lanes: 1, weight: 1, standing: Standing::Serves, address };
        table.apply(&Entry::Node { node, facts });
        Member { node, start, lane: LaneId(0) }
    }

    fn apply(table: &mut Topology, step: Step) {
        let changes =
            table.rows().map(|(shard, row)| RowChange { shard, version: row.version, step });
        assert_eq!(table.apply(&Entry::Rows(changes.collect())), [], "{step:?}");
    }

    #[test]
    fn the_files_are_needed_until_the_expected_nodes_are_in_sync() {
        let mut table = Topology::with_shards(2);
        let donor = start(&mut table, 1, 1);
        apply(&mut table, Step::Begin(donor));
        assert!(is_replicated(&table, 0), "`cluster found` expects no other node");
        for node in 2..=3 {
            let member = start(&mut table, node, 1);
            apply(&mut table, Step::Add(member));
            assert!(!is_replicated(&table, 0));
            apply(&mut table, Step::InSync(member));
            assert_eq!(is_replicated(&table, 5), node == 3);
        }
        start(&mut table, 1, 2);
        assert!(!is_replicated(&table, 3) && !has_begun_again(&table));
    }

    #[test]
    fn a_shard_that_begins_again_has_lost_the_adopted_keys() {
        let mut table = Topology::with_shards(2);
        for number in 1..=2 {
            let donor = start(&mut table, 1, number);
            apply(&mut table, Step::Begin(donor));
            assert_eq!(has_begun_again(&table), number == 2);
        }
    }
}
