//! Simulates clusters whose zones fail and whose setting `copies` changes, in the layout `spread`. `recovery` covers
//! both layouts with journals.

use std::collections::BTreeSet;

use ringlane_cluster_core::balance::REPLACE_MS;
use ringlane_cluster_core::settings::{Copies, Setting};
use ringlane_cluster_core::zones::{self, Zone};

use crate::checks::Checks;
use crate::clock::{MS, SECOND};
use crate::plan::Plan;
use crate::world::{Event, World};
use crate::{FAULT_TIME, HEALING_MAX, Rule, run_without};

const SHARDS: u16 = 6;

/// The values of `copies` with which a node may fail.
const REDUNDANT: &[Copies] = Copies::ALL.split_at(1).1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scenario {
    /// A settled cluster loses one of three zones, serves on, and gets it back.
    Loss,
    /// One of two or three zones is lost while replicas move and links fail.
    LossDuringMoves,
    /// The smaller of two zones is lost, and `strong` writes resume.
    LossOfSmallerZone,
    /// Zones and `copies` change under all the faults of `faults.rs`.
    RandomFaults,
    /// `copies` goes to 1 and back, and at last a node dies with its shards.
    OneCopy,
}

impl Scenario {
    pub const ALL: [Self; 5] = [
        Self::Loss,
        Self::LossDuringMoves,
        Self::LossOfSmallerZone,
        Self::RandomFaults,
        Self::OneCopy,
    ];

    /// A letter for the zone of each node.
    fn zones(self, rng: &mut fastrand::Rng) -> String {
        let (first, last) = match self {
            Self::LossOfSmallerZone => ("aaaab", 'a'),
            Self::LossDuringMoves if rng.u8(..3) == 0 => ("aab", 'b'),
            Self::Loss | Self::LossDuringMoves | Self::RandomFaults | Self::OneCopy => ("abc", 'c'),
        };
        first.chars().chain((0..rng.u8(1..=5)).map(|_| rng.char('a'..=last))).collect()
    }
}

/// Runs a seed, without one of the rules if one is named. Returns how many requests were answered.
pub fn run(scenario: Scenario, seed: u64, without: Option<Rule>) -> Result<usize, String> {
    let mut rng = fastrand::Rng::with_seed(seed);
    let letters = scenario.zones(&mut rng);
    let plan = Plan::in_zones(letters.chars().map(zone).collect(), SHARDS, &mut rng);
    let result = run_without(without, || {
        let mut world = World::with_plan(plan, rng, false)?;
        world.heals = true;
        world.recover("the start", HEALING_MAX)?;
        world.draw_copies(REDUNDANT);
        world.recover("a change of copies", HEALING_MAX)?;
        match scenario {
            Scenario::Loss => world.lose_one_of_three(),
            Scenario::LossDuringMoves => world.lose_zone_during_moves(),
            Scenario::LossOfSmallerZone => world.lose_zone_and_serve('b'),
            Scenario::RandomFaults => world.reconfigure_under_faults(),
            Scenario::OneCopy => world.go_through_one_copy(),
        }?;
        world.heal();
        // A node that is shutting down has yet to restart.
        world.run_until(world.at + 3 * SECOND)?;
        world.recover("the faults", HEALING_MAX)?;
        let answered = world.finish(0)?.answered;
        world.check_placement()?;
        if scenario == Scenario::OneCopy {
            world.lose_only_replica()?;
        }
        Ok(answered)
    });
    result.map_err(|fault: String| format!("{fault} ({scenario:?}, seed {seed}, zones {letters})"))
}

pub(crate) fn zone(letter: char) -> Zone {
    Zone::new(&letter.to_string())
}

impl World {
    fn draw_copies(&mut self, choices: &[Copies]) {
        let copies = choices[self.rng.usize(..choices.len())];
        self.set(Setting::Copies(copies));
    }

    fn nodes_in(&self, letter: char) -> Vec<usize> {
        (0..self.nodes.len()).filter(|at| self.plan.zones[*at] == zone(letter)).collect()
    }

    pub(crate) fn kill_zone(&mut self, letter: char) {
        for at in self.nodes_in(letter) {
            self.nodes[at].up = false;
        }
    }

    /// Lets time pass, and returns how many `strong` writes were acknowledged in it.
    fn writes_within(&mut self, time: u64) -> Result<usize, String> {
        let before = self.checks.acknowledged_writes();
        self.run_until(self.at + time)?;
        Ok(self.checks.acknowledged_writes() - before)
    }

    /// Whether every shard has a primary, and `strong` waits for no dead replica.
    pub(crate) fn serves_strong_writes(&self) -> bool {
        let table = self.log.table();
        let runs = |node| self.find(node).is_some_and(|at| self.runs(at));
        table.rows().all(|(_, row)| row.primary.is_some() && row.in_sync().all(|it| runs(it.node)))
    }

    /// Checks that a settled cluster has exactly its copies, in as many zones as possible.
    pub(crate) fn check_placement(&self) -> Result<(), String> {
        let table = self.log.table();
        let (copies, zones) =
            (table.copies().count().min(self.running().len()), table.zones().len());
        for (shard, row) in table.rows() {
            let used: BTreeSet<_> = row.in_sync().map(|it| table.zone_of(it.node)).collect();
            if row.assignments.len() != copies || used.len() != copies.min(zones) {
                return Err(format!(
                    "{shard:?} should have {copies} copies over {zones} zones: {row:?}"
                ));
            }
        }
        let exposures = zones::exposures(table, &self.log.voters, |_| true);
        if exposures.values().any(|it| it.decides_majority) != (zones < 3) {
            return Err(format!("the voters are misplaced: {exposures:?}"));
        }
        Ok(())
    }

    fn lose_one_of_three(&mut self) -> Result<(), String> {
        let letter = self.rng.char('a'..='c');
        self.lose_zone_and_serve(letter)
    }

    fn lose_zone_and_serve(&mut self, letter: char) -> Result<(), String> {
        self.kill_zone(letter);
        // With two copies, `strong` waits until the lost one is replaced.
        let stall = if self.log.table().copies().count() == 2 { 25 } else { 10 };
        self.run_until(self.at + stall * SECOND)?;
        if !self.serves_strong_writes() || self.writes_within(10 * SECOND)? == 0 {
            return Err(format!("the cluster does not serve without zone {letter}"));
        }
        Ok(())
    }

    fn lose_zone_during_moves(&mut self) -> Result<(), String> {
        let has_three = self.log.table().zones().len() == 3;
        let letter = self.rng.char('a'..=if has_three { 'c' } else { 'b' });
        for _ in 0..self.rng.u8(1..10) {
            match self.rng.u8(..6) {
                0 => self.start(self.nodes.len() - 1),
                // Of two zones, one that seems to be down is given up.
                1 | 2 if has_three => self.disturb(),
                _ => self.draw_copies(REDUNDANT),
            }
            let pause = self.rng.u64(..SECOND);
            self.run_until(self.at + pause)?;
        }
        self.replication_cut = self.nodes_in(letter);
        let pause = self.rng.u64(..5 * SECOND);
        self.run_until(self.at + pause)?;
        self.kill_zone(letter);
        self.replication_cut.clear();
        self.run_until(self.at + self.plan.pause)
    }

    /// Injects a short fault that ends no process.
    fn disturb(&mut self) {
        let (node, lasts) = (self.rng.usize(..self.nodes.len()), self.rng.u64(..4 * SECOND));
        match self.rng.u8(..4) {
            0 => self.cut(node, lasts),
            1 => self.nodes[node].paused_until = self.nodes[node].paused_until.max(self.at + lasts),
            2 => self.nodes[node].lags_until = self.at + lasts,
            _ => self.log.unseat(),
        }
    }

    fn reconfigure_under_faults(&mut self) -> Result<(), String> {
        (self.heals, self.plan.loss, self.plan.doubled) =
            (false, self.rng.u8(..20), self.rng.u8(..10));
        self.schedule(0, Event::Fault);
        let end = self.at + FAULT_TIME;
        while self.at < end {
            if self.rng.bool() {
                self.draw_copies(REDUNDANT);
            } else {
                let node = self.rng.usize(..self.nodes.len());
                self.plan.zones[node] = zone(self.rng.char('a'..='d'));
                self.nodes[node].control.set_zone(self.plan.zones[node].clone());
            }
            let pause = self.rng.u64(..4 * SECOND);
            self.run_until(self.at + pause)?;
        }
        self.heal();
        for _ in 0..20 {
            self.remove_lost();
            self.run_until(self.at + SECOND)?;
        }
        Ok(())
    }

    fn settle_with_one_copy(&mut self) -> Result<(), String> {
        self.recover("the faults", HEALING_MAX)?;
        self.set(Setting::Copies(Copies::ONE));
        self.recover("a change to one copy", HEALING_MAX)
    }

    fn go_through_one_copy(&mut self) -> Result<(), String> {
        for _ in 0..8 {
            self.draw_copies(&Copies::ALL);
            self.disturb();
            let pause = self.rng.u64(..SECOND);
            self.run_until(self.at + pause)?;
        }
        self.settle_with_one_copy()?;
        if self.writes_within(8 * SECOND)? == 0 {
            return Err("one copy does not meet the level strong".to_owned());
        }
        self.check_second_replica_is_awaited()?;
        self.settle_with_one_copy()?;
        // No node reaches another for a long time, and one is late to come back.
        let all = 0..self.nodes.len();
        self.cuts = all.clone().flat_map(|a| all.clone().map(move |b| (a, b))).collect();
        self.cuts.retain(|(a, b)| a != b);
        self.run_until(self.at + 2 * REPLACE_MS * MS)?;
        let late = self.rng.usize(all);
        self.cuts.retain(|(a, b)| *a == late || *b == late);
        self.run_until(self.at + 5 * SECOND)
    }

    /// Raises `copies` from 1 while a primary cannot replicate, which must then refuse `strong`.
    fn check_second_replica_is_awaited(&mut self) -> Result<(), String> {
        let at = self.first_primary()?;
        self.replication_cut = vec![at];
        self.draw_copies(REDUNDANT);
        self.run_until(self.at + SECOND)?;
        let acknowledged = |world: &Self| -> u64 {
            world.nodes[at].replicas.replicas().map(|(_, it)| it.strong()).sum()
        };
        let before = acknowledged(self);
        self.run_until(self.at + 4 * SECOND)?;
        self.replication_cut.clear();
        if acknowledged(self) > before {
            return Err("one of several copies has met the level strong".to_owned());
        }
        Ok(())
    }

    fn first_primary(&self) -> Result<usize, String> {
        let primary = self.log.table().rows().find_map(|(_, row)| self.find(row.primary?.node));
        primary.ok_or("no shard has a primary".to_owned())
    }

    fn lose_only_replica(&mut self) -> Result<(), String> {
        let at = self.first_primary()?;
        (self.nodes[at].up, self.checks) = (false, Checks::default());
        for should_serve in [false, true] {
            self.run_until(self.at + REPLACE_MS * MS)?;
            if self.serves_strong_writes() != should_serve {
                return Err("a dead node's shards begin empty too early or too late".to_owned());
            }
        }
        Ok(())
    }
}
