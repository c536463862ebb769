//! Injects faults and heals them. Faults stay within what the cluster guarantees to survive, so at least one in-sync
//! replica of each shard stays alive.

use ringlane_cluster_core::settings::{FailureTimeout, Setting, SettingsChange};
use ringlane_cluster_core::{Entry, Member, NodeFacts, Shard, Standing, Step};

use crate::clock::{MS, SECOND};
use crate::world::{Event, World};

/// How long a shard must have had its primary before that may die, in runs with `quorum` writes.
const SETTLED: u64 = 3 * SECOND;

impl World {
    pub(crate) fn fault(&mut self) {
        self.remove_lost();
        if self.heals {
            return;
        }
        let next = self.rng.u64(200 * MS..3 * SECOND);
        self.schedule(next, Event::Fault);
        let node = self.rng.usize(..self.nodes.len());
        let lasts = self.rng.u64(100 * MS..5 * SECOND);
        let until = self.at + lasts;
        let fault = if self.plan.quorum { self.rng.u8(..7) } else { self.rng.u8(..16) };
        match fault {
            0..4 => self.crash(node, lasts),
            4 => self.nodes[node].lags_until = until + lasts,
            5 => self.nodes[node].slow_until = until,
            6 => self.log.unseat(),
            7 => self.nodes[node].paused_until = self.nodes[node].paused_until.max(until),
            8..12 => self.cut(node, lasts),
            12 => self.resign(node, lasts),
            14.. => {
                let ms = [1000, 2500, 7000][self.rng.usize(..3)];
                let timeout = FailureTimeout::from_ms(ms).expect("it is within the range");
                self.set(Setting::FailureTimeout(timeout));
            }
            _ if self.plan.clocks_are_good => {}
            _ if self.rng.bool() => self.nodes[node].clock.jump(lasts),
            _ => self.nodes[node].clock.stand_still(self.at),
        }
        self.trace_event(|| format!("fault {fault} of node {node} for {} ms", lasts / MS));
    }

    pub(crate) fn set(&mut self, setting: Setting) {
        if let Some(leader) = self.log.leader() {
            self.log.propose(leader, Entry::Settings(SettingsChange::Set(setting)));
        }
    }

    /// A new primary may learn of its promotion so late that it has already been replaced.
    pub(crate) fn delay_entry(&mut self, entry: &Entry) {
        let Entry::Rows(changes) = entry else { return };
        for change in changes {
            let Step::Promote(member) = change.step else { continue };
            if let Some(node) = self.find(member.node).filter(|_| !self.heals)
                && self.rng.u8(..8) == 0
            {
                self.nodes[node].lags_until = self.at + self.rng.u64(SECOND..8 * SECOND);
            }
        }
    }

    pub(crate) fn cut(&mut self, node: usize, lasts: u64) {
        let all = 0..self.nodes.len();
        let there: Vec<bool> = all.clone().map(|_| self.rng.bool()).collect();
        let (kind, other) = (self.rng.u8(..4), self.rng.usize(all.clone()));
        for (a, b) in all.clone().flat_map(|a| all.clone().map(move |b| (a, b))) {
            let apart = match kind {
                0 => there[a] != there[b],
                1 => a == node || b == node,
                // One-way cuts: a node can send but not receive, or a single direction between two nodes fails.
                2 => b == node,
                _ => a == node && b == other,
            };
            if apart && a != b {
                self.cuts.insert((a, b));
            }
        }
        self.schedule(lasts, Event::Heals);
    }

    pub(crate) fn heal_some(&mut self) {
        self.cuts.clear();
    }

    fn crash(&mut self, node: usize, lasts: u64) {
        if !self.nodes[node].up || !self.may_die(node) {
            return;
        }
        self.nodes[node].up = false;
        let id = self.nodes[node].identity.node;
        // A minority of voters may lose their disks, one after the other.
        let voters = &self.log.voters;
        let spare = !voters.contains(&id)
            || (voters.len() > 2 && voters.iter().all(|voter| !self.lost.contains(voter)));
        if spare && self.rng.u8(..4) == 0 {
            self.lost.push(id);
            self.log.lose_disk(id);
            self.trace_event(|| format!("node {node} loses its disk"));
        }
        self.schedule(lasts, Event::Starts(node));
    }

    fn resign(&mut self, node: usize, lasts: u64) {
        if self.runs(node) && !self.nodes[node].resigns {
            self.begin_shutdown(node);
            self.schedule(lasts, Event::Ends(node));
        }
    }

    pub(crate) fn begin_shutdown(&mut self, node: usize) {
        let (mut outputs, now) = (Vec::new(), self.nodes[node].clock.now(self.at));
        self.nodes[node].resign(now, &mut outputs);
        self.grant(node, outputs);
    }

    pub(crate) fn end(&mut self, node: usize) {
        if !self.nodes[node].up || !self.nodes[node].resigns {
            return;
        }
        if self.may_die(node) {
            self.nodes[node].up = false;
            self.schedule(SECOND, Event::Starts(node));
        } else {
            self.schedule(100 * MS, Event::Ends(node));
        }
    }

    /// Whether each shard keeps an in-sync replica without this node, whatever the Raft log commits next.
    fn may_die(&self, node: usize) -> bool {
        let table = self.log.table();
        let lives = |member: &Member| {
            let node = self.find(member.node).map(|at| &self.nodes[at]);
            node.is_some_and(|node| node.up && node.identity.start == member.start)
        };
        let id = self.nodes[node].identity.node;
        let keeps = |shard: Shard| {
            let Some(row) = table.row(shard) else { return true };
            if row.in_sync().all(|member| member.node != id) {
                return !row.assignments.is_empty();
            }
            let others = row.in_sync().filter(|member| member.node != id && lives(member)).count();
            let settled = self.at >= self.checks.primary_since(shard) + SETTLED;
            (others > 1 || (others == 1 && row.in_sync().all(|member| lives(&member))))
                && (settled || !self.plan.quorum)
        };
        table.rows().all(|(shard, _)| keeps(shard))
    }

    /// Removes the nodes that have lost their disk, as an operator would.
    pub(crate) fn remove_lost(&mut self) {
        let Some(leader) = self.log.leader() else { return };
        for id in self.lost.clone() {
            let known =
                self.log.table().node(id).filter(|facts| facts.standing != Standing::Removed);
            if let (Some(facts), None) = (known, self.find(id)) {
                let facts = NodeFacts { standing: Standing::Removed, ..facts.clone() };
                self.log.propose(leader, Entry::Node { node: id, facts });
            }
        }
    }

    /// Ends all faults.
    pub(crate) fn heal(&mut self) {
        self.trace_event(|| "all heals".to_owned());
        self.heals = true;
        self.cuts.clear();
        for node in 0..self.nodes.len() {
            self.start(node);
            let (at, rate) = (self.at, self.rng.u64(955..=1045));
            let node = &mut self.nodes[node];
            (node.paused_until, node.lags_until, node.slow_until) = (at, at, at);
            node.clock.run(at, rate);
        }
    }
}
