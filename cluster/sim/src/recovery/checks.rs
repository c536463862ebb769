//! Checks the promises of a recovery against the actual contents of memories and disks. Each fault starts with its kind:
//!
//! | kind | meaning |
//! |---|---|
//! | stale | a replica that counts lacks a durable write, or has one from before its shard began empty |
//! | older | a shard was revived with a prefix of another available replica |
//! | fork | replicas count as equal and differ, or an epoch has two primaries |
//! | cold | a shard began empty although a node that was in sync had it |

use std::collections::BTreeMap;

use ringlane_cluster_core::durable::Durability;
use ringlane_cluster_core::identity::Identity;
use ringlane_cluster_core::replication::GroupId;
use ringlane_cluster_core::{
    Epoch, Member, NodeId, RowChange, Shard, Standing, Step, Topology, Version,
};

use super::journal::{Data, SHARDS, Write, shards_of};
use super::process::Process;
use super::world::{Machine, World};

#[derive(Default)]
pub struct Promises {
    /// The durability of all nodes that have a journal.
    durability: Durability,
    /// For each write, the `LayoutState::since` under which it was made, and its number.
    places: Vec<(Version, u64)>,
    durable: [Vec<Write>; SHARDS],
    /// The first id since each shard began empty.
    first_ids: [u64; SHARDS],
    primaries: BTreeMap<(Shard, Epoch), Identity>,
    revived: usize,
}

impl Promises {
    pub fn new(durability: Durability) -> Self {
        Self { durability, ..Self::default() }
    }

    pub fn next_id(&self) -> u64 {
        self.places.len() as u64
    }

    pub fn note_write(&mut self, table: &Topology, place: GroupId) {
        self.places.push((table.layout().since(), place.number));
    }

    pub fn revived(&self) -> usize {
        self.revived
    }

    /// Whether every write of the run is durable.
    pub fn has_all(&self) -> bool {
        self.durable.iter().map(Vec::len).sum::<usize>() == self.places.len()
    }

    fn note_durable(&mut self, shard: usize, writes: &[Write], until: (Version, u64)) {
        // A former primary that is cut off may not know yet that the shard has begun empty.
        if writes.first().is_some_and(|write| write.id < self.first_ids[shard]) {
            return;
        }
        let count = writes.partition_point(|write| self.places[write.id as usize] <= until);
        let durable = &mut self.durable[shard];
        durable.extend(writes[..count].iter().skip(durable.len()));
    }

    fn are_kept_by(&self, data: &Data, shard: usize) -> bool {
        data[shard].starts_with(&self.durable[shard])
            && data[shard].first().is_none_or(|write| write.id >= self.first_ids[shard])
    }
}

fn process_of(machines: &[Machine], member: Member) -> Option<&Process> {
    machines[member.node.0 as usize].process.as_ref().filter(|it| it.identity == member.identity())
}

impl World {
    /// Learns which writes the primaries take for durable, and compares them with their replicas.
    pub fn check_primaries(&mut self) -> Result<(), String> {
        let Self { machines, promises, now, .. } = self;
        for process in machines.iter().flat_map(|it| &it.process) {
            let (table, data) = (process.control.table(), process.data());
            for (row, replica) in
                table.rows().filter_map(|(row, _)| Some((row, process.replica(row)?)))
            {
                let Some(epoch) = replica.primary_epoch() else { continue };
                if *promises.primaries.entry((row, epoch)).or_insert(process.identity)
                    != process.identity
                {
                    return Err(format!("fork at {now}: {row:?} has two primaries in {epoch:?}"));
                }
                let is_answered = |number: &u64| {
                    promises.durability == Durability::Always
                        && *number > 0
                        && replica.has_synced(*number)
                };
                if let Some(number) =
                    replica.durable().max(Some(replica.strong()).filter(is_answered))
                {
                    for shard in shards_of(row, table) {
                        promises.note_durable(
                            shard,
                            &data[shard],
                            (table.layout().since(), number),
                        );
                    }
                }
                let differs = |other: &Process| {
                    other
                        .replica(row)
                        .is_some_and(|it| it.epoch_seen() == epoch && it.last() == replica.last())
                        && shards_of(row, table).any(|shard| other.data()[shard] != data[shard])
                };
                if replica.equals().filter_map(|it| process_of(machines, it)).any(differs) {
                    return Err(format!("fork at {now}: replicas of {row:?} differ in {epoch:?}"));
                }
            }
        }
        Ok(())
    }

    /// Every in-sync member has the durable writes in memory, and in any replica that its next start would find.
    pub fn check_members(&self) -> Result<(), String> {
        for (row, member) in
            self.table.rows().flat_map(|(row, it)| it.in_sync().map(move |it| (row, it)))
        {
            let born = self.table.row(row).map(|it| it.born);
            let is_informed = |it: &&Process| it.replica(row).map(|it| it.row().born) == born;
            let memory = process_of(&self.machines, member).filter(is_informed).map(Process::data);
            let disk = self.machines[member.node.0 as usize].journal.replica(row, &self.table);
            for (place, data) in [("memory", memory), ("disk", disk)] {
                if data.is_some_and(|data| {
                    !shards_of(row, &self.table).all(|it| self.promises.are_kept_by(data, it))
                }) {
                    return Err(format!(
                        "stale at {}: {row:?} in the {place} of {member:?}",
                        self.now
                    ));
                }
            }
        }
        Ok(())
    }

    /// Checks a change that was applied to the table `before`.
    pub fn check_change(&mut self, change: &RowChange, before: &Topology) -> Result<(), String> {
        let (row, now) = (change.shard, self.now);
        let shards = shards_of(row, before);
        if let Step::Begin(_) | Step::Abandon(_) = change.step {
            // A Raft leader without a journal takes the cluster for one that has none.
            let is_unaware = matches!(change.step, Step::Abandon(_))
                && self.machines.iter().any(|it| it.durability == Durability::Memory);
            if !is_unaware && self.in_sync_data(row, before).next().is_some() {
                return Err(format!("cold at {now}: {row:?} begins empty"));
            }
            for shard in shards {
                self.promises.durable[shard].clear();
                self.promises.first_ids[shard] = self.promises.next_id();
            }
        } else if let Step::Revive(member) = change.step {
            self.promises.revived += 1;
            let Some(data) = process_of(&self.machines, member).map(Process::data) else {
                return Ok(());
            };
            let grants = self.leader().and_then(|it| it.control.grants());
            let runs = |node: NodeId| grants.is_some_and(|it| it.has_lease(node));
            let others = self.processes().filter(|it| {
                let is_known = before
                    .node(it.identity.node)
                    .is_some_and(|facts| facts.start == it.identity.start);
                is_known && it.has_found(row) && runs(it.identity.node)
            });
            let is_longer = |other: &Data| {
                shards.clone().all(|it| other[it].starts_with(&data[it]))
                    && other[shards.clone()] != data[shards.clone()]
            };
            if self.in_sync_data(row, before).chain(others.map(Process::data)).any(is_longer) {
                return Err(format!(
                    "older at {now}: another node has more of {row:?} than {member:?}"
                ));
            }
        }
        Ok(())
    }

    /// The replicas that the nodes which were in sync have found, or will find.
    fn in_sync_data<'a>(
        &'a self,
        row: Shard,
        table: &'a Topology,
    ) -> impl Iterator<Item = &'a Data> {
        let members = table.row(row).into_iter().flat_map(ringlane_cluster_core::Row::in_sync);
        members.filter_map(move |member| {
            table.node(member.node).filter(|it| it.standing != Standing::Removed)?;
            let machine = &self.machines[member.node.0 as usize];
            if machine.loaded == member.start.0 {
                return machine.journal.replica(row, table);
            }
            let is_informed = |it: &&Process| it.control.table().row(row) == table.row(row);
            machine
                .process
                .as_ref()
                .filter(|it| it.has_found(row))
                .filter(is_informed)
                .map(Process::data)
        })
    }
}
