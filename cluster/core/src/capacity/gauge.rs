//! Computes the gauge `cluster_nodes_wanted` on the Raft leader, once for each window of the nodes' reports.
//!
//! A cache fills any memory, so its size does not show what it needs. The miss-ratio curve gives two bounds instead:
//! memory that is certainly needed, and memory that is certainly enough. The gauge rises to the first and falls to the
//! second. In between it stays, so following it never reverses its advice.

use std::collections::{BTreeMap, BTreeSet};

use super::load::{LoadReport, Work};
use super::{Resources, Shape};
use crate::ids::NodeId;
use crate::layout::Layout;

/// The gauge falls only to a size that could carry this multiple of the load.
const MARGIN: f64 = 1.15;

/// A curve needs this many sampled reads, which may take several windows.
const SAMPLES_MIN: f64 = 1000.0;

/// If the wanted hit ratio is out of reach, four times the memory must gain this much to justify growth. The error of
/// the curve is smaller.
const HIT_RATIO_GAIN_MIN: f64 = 0.02;

/// A node counts as full once its keys take this share of their memory.
const FULL_SHARE: f64 = 0.9;

/// The operator's settings.
#[derive(Clone, Copy, Debug)]
pub struct Goal {
    pub hit_ratio: f64,
    pub window_seconds: f64,
}

/// The cluster as its Raft leader sees it.
#[derive(Clone, Debug)]
pub struct Situation {
    pub layout: Layout,
    pub copies: usize,
    pub zones: usize,
    /// The nodes that serve and have a lease.
    pub running: BTreeSet<NodeId>,
    /// The mean number of a shard's replicas on running nodes.
    pub copies_held: f64,
    /// Whether all shards are served and none is moving.
    pub is_still: bool,
}

#[derive(Clone, Debug, Default)]
pub struct Gauge {
    /// 0 until it is known.
    wanted: usize,
    /// The size that the cluster has reached. It does not fall when a node fails.
    reached: usize,
    /// The last report of each running node, with its work in this window.
    window: BTreeMap<NodeId, LoadReport>,
    /// The last curve of these nodes, and their work since then.
    curve: Option<MissRatios>,
    since_curve: Work,
    is_still: bool,
}

impl Gauge {
    /// The number of nodes that the cluster should have, or 0 before the first window has ended.
    pub fn wanted(&self) -> u16 {
        self.wanted as u16
    }

    pub fn note(&mut self, node: NodeId, mut report: LoadReport) {
        if self.wanted == 0 {
            self.wanted = report.nodes_wanted.into();
            self.reached = self.wanted;
        }
        // Moving shards takes CPU time and memory that the load does not need.
        if let Some(known) = self.window.get_mut(&node).filter(|_| self.is_still) {
            report.load.work = report.load.work + known.load.work;
            *known = report;
        }
    }

    /// Updates the gauge if every running node has reported a whole window.
    pub fn tick(&mut self, situation: &Situation, goal: Goal) {
        self.is_still = situation.is_still;
        if situation.layout == Layout::Single {
            self.wanted = situation.copies;
        } else if self.window.keys().eq(&situation.running) {
            let is_whole = |report: &LoadReport| report.load.work.seconds >= goal.window_seconds;
            if !self.is_still || self.window.is_empty() || !self.window.values().all(is_whole) {
                return;
            }
            self.update_curve();
            self.reached = self.reached.min(self.wanted).max(self.window.len());
            self.wanted = self.decide(situation, 1.0 - goal.hit_ratio);
        } else {
            (self.curve, self.since_curve) = Default::default();
        }
        self.window = situation.running.iter().map(|node| (*node, LoadReport::default())).collect();
    }

    fn decide(&self, situation: &Situation, miss_ratio_max: f64) -> usize {
        let shape = self.shape(situation);
        // Other threads may use further cores, but the lanes cannot.
        let cpu = self.sum(|it| (it.load.work.cpu_seconds / it.load.work.seconds).min(it.cores));
        let nodes = |bytes: f64, margin: f64| {
            let memory = margin * bytes / situation.copies_held;
            let need = Resources { memory, cpu: margin * cpu, network: 0.0 };
            shape.fewest_nodes(|_| need).map_or(shape.nodes_max().max(self.reached), |it| it.nodes)
        };
        let needed = |margin| nodes(self.needed_bytes(miss_ratio_max, margin), margin);
        let enough = nodes(self.sufficient_bytes(miss_ratio_max / MARGIN), MARGIN);
        self.wanted.min(needed(MARGIN)).max(needed(1.0)).max(enough.min(self.reached))
    }

    /// The cluster as if each of its nodes had the mean size.
    fn shape(&self, &Situation { layout, copies, zones, .. }: &Situation) -> Shape {
        let mean = |of: fn(&LoadReport) -> f64| self.sum(of) / self.window.len() as f64;
        let node = Resources {
            memory: mean(|it| it.load.data_max as f64),
            cpu: mean(|it| it.cores),
            network: f64::INFINITY,
        };
        let lanes = mean(|it| it.lanes.max(1).into()) as usize;
        Shape { layout, copies, zones: zones.max(1), lanes, node }
    }

    /// The memory that all replicas certainly need. That is all they have, if more memory would prevent misses.
    fn needed_bytes(&self, miss_ratio_max: f64, margin: f64) -> f64 {
        let is_full =
            |it: &LoadReport| it.load.data as f64 * margin >= it.load.data_max as f64 * FULL_SHARE;
        let lacks_memory = self.curve.is_some_and(|MissRatios { present, fourfold, .. }| {
            let helps =
                fourfold <= miss_ratio_max || (present - fourfold) * margin >= HIT_RATIO_GAIN_MIN;
            present * margin > miss_ratio_max && helps
        });
        if lacks_memory && self.window.values().any(is_full) {
            self.data_bytes()
        } else {
            self.unevictable_bytes()
        }
    }

    /// The memory that is certainly enough for all replicas.
    fn sufficient_bytes(&self, miss_ratio_max: f64) -> f64 {
        let share = match self.curve {
            Some(curve) if curve.quarter < miss_ratio_max => 0.25,
            Some(curve) if curve.half < miss_ratio_max => 0.5,
            Some(_) | None => return self.data_bytes(),
        };
        // The simulated caches may lack unevictable keys that nobody reads.
        (share * self.sum(|it| it.load.data_max as f64) + self.unevictable_bytes())
            .min(self.data_bytes())
    }

    fn data_bytes(&self) -> f64 {
        self.sum(|it| it.load.data as f64)
    }

    fn unevictable_bytes(&self) -> f64 {
        let all = self.sum(|it| it.load.primary_bytes as f64).max(1.0);
        self.data_bytes() * self.sum(|it| it.load.unevictable_bytes as f64) / all
    }

    fn update_curve(&mut self) {
        self.since_curve =
            self.window.values().fold(self.since_curve, |sum, it| sum + it.load.work);
        if let Some(curve) = MissRatios::of(self.since_curve) {
            (self.curve, self.since_curve) = (Some(curve), Work::default());
        }
    }

    fn sum(&self, of: impl Fn(&LoadReport) -> f64) -> f64 {
        self.window.values().map(of).sum()
    }
}

/// The miss ratios at multiples of the present memory.
#[derive(Clone, Copy, Debug)]
struct MissRatios {
    quarter: f64,
    half: f64,
    present: f64,
    fourfold: f64,
}

impl MissRatios {
    /// As in `MRC`, the present ratio is the real one, and the simulation gives only the differences.
    fn of(work: Work) -> Option<Self> {
        if work.samples < SAMPLES_MIN || work.reads < SAMPLES_MIN {
            return None;
        }
        let present = work.misses / work.reads;
        // Reads at replicas are counted, but not sampled.
        let reads = work.reads.min(work.represented_reads);
        let smaller = |misses: f64| present + (misses - work.misses_at_present).max(0.0) / reads;
        let remaining = (work.misses_at_fourfold + 1.0) / (work.misses_at_present + 1.0);
        Some(Self {
            quarter: smaller(work.misses_at_quarter),
            half: smaller(work.misses_at_half),
            present,
            fourfold: present * remaining,
        })
    }
}
