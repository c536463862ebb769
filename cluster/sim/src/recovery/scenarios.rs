//! Decides what happens to a cluster with journals.

use std::collections::BTreeSet;

use ringlane_cluster_core::durable::{Durability, LOADING_MS_MAX, UNASSIGNED_MS_MAX};
use ringlane_cluster_core::settings::Copies;
use ringlane_cluster_core::zones::Zone;
use ringlane_cluster_core::{NodeId, Shard};

use super::journal::{Journal, SHARDS};
use super::world::World;

const FAULTS: usize = 30;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scenario {
    RandomFaults,
    /// Like `RandomFaults`, while `copies` and the zones of the nodes change.
    Reconfiguration,
    /// With one copy, shards wait for a node that is down for a long time, because it has a journal.
    OneCopy,
    /// One node restarts, and catches up without a full sync.
    Restart,
    /// All nodes shut down, together or one after another, and no write is lost.
    Shutdown,
    /// After a power failure, shards wait for a node until it is removed.
    MissingNode,
    /// A node loads for so long that it is replaced, and then gives up what it has found.
    SlowLoad,
    /// The replica with the latest epoch is that of a deposed primary, and lacks a durable write.
    AbandonedEpoch,
    /// The newest replica is in the memory of a node that is not in sync, and whose disk is behind.
    UnsyncedSurvivor,
    /// Some nodes restart with less memory, so that their loads leave keys out.
    PartialLoad,
    /// One node cannot read its journal. Later none can, then one loses it, and at last some are repaired.
    UnreadableJournals,
}

impl Scenario {
    pub const SCRIPTED: [Self; 9] = [
        Self::OneCopy,
        Self::Restart,
        Self::Shutdown,
        Self::MissingNode,
        Self::SlowLoad,
        Self::AbandonedEpoch,
        Self::UnsyncedSurvivor,
        Self::PartialLoad,
        Self::UnreadableJournals,
    ];

    pub(super) fn run(self, seed: u64) -> Result<usize, String> {
        let durability = if seed % 3 == 2 { Durability::Always } else { Durability::Eventual };
        let nodes = match self {
            Self::RandomFaults | Self::Shutdown => [3, 4, 2, 3, 5][(seed % 5) as usize],
            Self::Reconfiguration => 6,
            Self::Restart | Self::SlowLoad | Self::OneCopy => 4,
            Self::MissingNode
            | Self::AbandonedEpoch
            | Self::UnsyncedSurvivor
            | Self::PartialLoad
            | Self::UnreadableJournals => 3,
        };
        let mut world = World::new(seed, nodes, durability)?;
        match self {
            Self::RandomFaults => world.inject_faults(durability, FAULTS),
            Self::Reconfiguration => world.reconfigure(durability),
            Self::OneCopy => world.miss_only_replica(),
            Self::Restart => world.restart_one(),
            Self::Shutdown => world.shut_down(),
            Self::MissingNode => world.miss_node(),
            Self::SlowLoad => world.load_slowly(),
            Self::AbandonedEpoch => world.abandon_epoch(),
            Self::UnsyncedSurvivor => world.leave_unsynced_survivor(),
            Self::PartialLoad => world.load_partly(),
            Self::UnreadableJournals => world.fail_to_read_journals(),
        }?;
        world.loss = 0;
        world.start_all();
        world.settle()?;
        Ok(world.promises.revived())
    }
}

fn expect(is_true: bool, what: &str) -> Result<(), String> {
    if is_true { Ok(()) } else { Err(format!("expected that {what}")) }
}

impl World {
    fn inject_faults(&mut self, durability: Durability, count: usize) -> Result<(), String> {
        (self.loss, self.write_rate) = (self.rng.u8(..10), [3, 20, 50][self.rng.usize(..3)]);
        for _ in 0..count {
            let (at, lasts) = (self.rng.usize(..self.machines.len()), self.rng.u64(..4000));
            match self.rng.u8(..20) {
                0..2 => self.cut_all_power(),
                2..5 => self.cut_power(at),
                5..7 => self.machines[at].isolated_until = self.now + lasts,
                7..9 => self.machines[at].cut_until = self.now + lasts,
                9..12 => self.machines[at].disk_stalls_until = self.now + lasts,
                12 => self.machines[at].log_lags_until = self.now + lasts,
                13..15 => self.set_durability(at, Durability::Memory),
                15..17 => self.set_durability(at, durability),
                17.. => self.change_layout(),
            }
            for at in 0..self.machines.len() {
                match self.rng.u8(..20) {
                    0 => self.remove(at)?,
                    1..12 => self.start(at, lasts / 8),
                    12.. => {}
                }
            }
            let pause = self.rng.u64(..1500);
            self.run(pause)?;
        }
        Ok(())
    }

    fn reconfigure(&mut self, durability: Durability) -> Result<(), String> {
        for round in 0..FAULTS / 3 {
            for machine in &mut self.machines {
                if round == 0 || self.rng.u8(..6) == 0 {
                    machine.zone = Zone::new(&self.rng.char('a'..='c').to_string());
                }
            }
            let copies = Copies::ALL[self.rng.usize(..Copies::ALL.len())];
            self.set_copies(copies)?;
            self.inject_faults(durability, 3)?;
        }
        self.loss = 0;
        self.start_all();
        self.settle()?;
        self.run(20_000)?;
        let (table, copies) = (&self.table, self.table.copies().count());
        table.rows().try_for_each(|(_, row)| {
            let zones: BTreeSet<_> = row.in_sync().map(|it| table.zone_of(it.node)).collect();
            let is_placed =
                row.assignments.len() == copies && zones.len() == copies.min(table.zones().len());
            expect(is_placed, &format!("{row:?} has {copies} copies in as many zones as possible"))
        })
    }

    fn miss_only_replica(&mut self) -> Result<(), String> {
        self.set_copies(Copies::ONE)?;
        self.quiesce()?;
        let holders = self.holders();
        expect(holders.len() == 1, "one copy is left")?;
        self.cut_power(holders[0]);
        self.run(30_000)?;
        self.start_all();
        self.settle()?;
        expect(self.promises.has_all() && self.promises.revived() > 0, "no write is lost")
    }

    /// The in-sync nodes of the first row, with its primary first.
    fn holders(&self) -> Vec<usize> {
        let row = self.table.row(Shard::FIRST).expect("every layout has it");
        let others = row.in_sync().filter(|it| row.primary != Some(*it));
        row.primary.into_iter().chain(others).map(|it| it.node.0 as usize).collect()
    }

    /// Stops the writes, and lets all of them become durable.
    fn quiesce(&mut self) -> Result<(), String> {
        self.write_rate = 0;
        self.run(6000)?;
        expect(self.promises.has_all(), "all writes are durable")
    }

    fn restart_one(&mut self) -> Result<(), String> {
        self.quiesce()?;
        let at = self.holders()[1];
        self.cut_power(at);
        let full_syncs = |world: &Self| world.processes().map(|it| it.full_syncs).sum::<usize>();
        let before = full_syncs(self);
        self.write_rate = 20;
        self.start(at, 15_000);
        self.settle()?;
        expect(self.holders().contains(&at), "the node has its shard again")?;
        expect(full_syncs(self) == before, "no full sync is needed")
    }

    fn shut_down(&mut self) -> Result<(), String> {
        self.change_layout();
        self.quiesce()?;
        let pause = [0, 2000, 15_000][self.rng.usize(..3)];
        for at in 0..self.machines.len() {
            let resigning = if pause == 0 { 0..self.machines.len() } else { at..at + 1 };
            for node in resigning {
                self.resign(node)?;
            }
            self.run(500)?;
            self.machines[at].journal.sync();
            self.cut_power(at);
            self.run(pause)?;
        }
        for at in 0..self.machines.len() {
            self.start(at, 0);
            self.run(pause)?;
        }
        self.settle()?;
        self.quiesce()
    }

    fn miss_node(&mut self) -> Result<(), String> {
        self.quiesce()?;
        self.cut_all_power();
        (0..2).for_each(|at| self.start(at, 0));
        self.run(UNASSIGNED_MS_MAX + 5000)?;
        let awaited =
            self.leader().and_then(|it| Some(it.control.recovery()?.awaited(&self.table)));
        expect(
            awaited.is_some_and(|it| it.into_keys().eq([NodeId(2)])),
            "the missing node is awaited",
        )?;
        self.remove(2)?;
        self.settle()?;
        self.quiesce()
    }

    fn load_slowly(&mut self) -> Result<(), String> {
        self.quiesce()?;
        let at = self.holders()[1];
        self.cut_power(at);
        self.start(at, LOADING_MS_MAX + 10_000);
        self.run(LOADING_MS_MAX - 5000)?;
        expect(self.holders().len() == 2, "the node keeps its place")?;
        self.run(10_000)?;
        expect(self.holders().len() == 3, "another node has taken its place")?;
        self.run(UNASSIGNED_MS_MAX + 10_000)?;
        expect(self.processes().all(|it| !it.has_found(Shard::FIRST)), "no found replica is left")
    }

    fn abandon_epoch(&mut self) -> Result<(), String> {
        self.quiesce()?;
        let [first, second, third] = self.holders()[..] else {
            return expect(false, "three are in sync");
        };
        self.machines[third].cut_until = u64::MAX;
        self.run(3000)?;
        self.machines[first].isolated_until = self.now + 3000;
        self.write(0);
        self.run(2900)?;
        self.machines[second].isolated_until = u64::MAX;
        self.write(0);
        self.machines[third].cut_until = 0;
        self.run(6000)?;
        self.cut_all_power();
        self.machines[second].isolated_until = 0;
        Ok(())
    }

    fn load_partly(&mut self) -> Result<(), String> {
        for (restarting, partial) in [(3, 3), (1, 1), (3, 1), (3, 2)] {
            self.write_rate = 20;
            self.run(500)?;
            self.quiesce()?;
            let first = self.rng.usize(..3);
            let nodes = (first..first + restarting).map(|it| it % 3);
            nodes.clone().for_each(|at| self.cut_power(at));
            self.start_all();
            for at in nodes.take(partial) {
                self.machines[at].process.as_mut().expect("it has started").loads_partly = true;
            }
            self.settle()?;
            self.quiesce()?;
            for shard in 0..SHARDS {
                let kept: Vec<_> =
                    self.processes().filter(|it| it.has_loaded_data[shard]).collect();
                let is_alone = kept.len() == 1 || kept.iter().all(|it| !it.loads_partly);
                expect(is_alone, "a partial replica is replaced, or replaces all others")?;
            }
            // A later round must not take the data of this one for partial.
            for process in self.machines.iter_mut().flat_map(|it| &mut it.process) {
                (process.loads_partly, process.has_loaded_data) = (false, [true; SHARDS]);
            }
        }
        Ok(())
    }

    fn fail_to_read_journals(&mut self) -> Result<(), String> {
        for unreadable in [1, 3, 2, self.rng.usize(..2)] {
            self.write_rate = 0;
            self.run(6000)?;
            self.cut_all_power();
            for (at, machine) in self.machines.iter_mut().enumerate() {
                machine.journal.is_unreadable = at < unreadable;
            }
            if unreadable == 2 {
                self.machines[2].journal = Journal::default();
            }
            self.start_all();
            if unreadable < 2 { self.settle() } else { self.run(LOADING_MS_MAX + 5000) }?;
            if !self.promises.has_all() {
                return Err(format!("cold with {unreadable} unreadable journals"));
            }
        }
        Ok(())
    }

    fn leave_unsynced_survivor(&mut self) -> Result<(), String> {
        let [first, second, third] = self.holders()[..] else {
            return expect(false, "three are in sync");
        };
        self.machines[third].disk_stalls_until = self.now + 9000;
        self.machines[third].cut_until = self.now + 2000;
        self.run(4000)?;
        for at in [first, second] {
            self.machines[at].disk_stalls_until = self.now + 2000;
        }
        self.run(2000)?;
        self.cut_power(first);
        self.cut_power(second);
        Ok(())
    }
}
