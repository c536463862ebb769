//! Tests the gauge `cluster_nodes_wanted` in a model of a cluster whose size follows it.

use ringlane_cluster_core::capacity::gauge::{Gauge, Goal, Situation};
use ringlane_cluster_core::capacity::load::{Load, LoadReport, Work};
use ringlane_cluster_core::wire::{Reader, Wire, bytes_of};
use ringlane_cluster_core::{Layout, NodeId};

const GOAL: Goal = Goal { hit_ratio: 0.95, window_seconds: 2.0 };
const NODE_BYTES: f64 = 1e9;
const READS: f64 = 1e6;

/// Sizes of data are those of one copy, in multiples of a node's memory.
#[derive(Clone)]
struct Model {
    gauge: Gauge,
    layout: Layout,
    nodes: u16,
    zones: usize,
    is_still: bool,
    cores_per_node: f64,
    cores_needed: f64,
    data: f64,
    evicts: bool,
    /// The miss ratio of a cache of a given size. None means that nothing is read.
    curve: Option<fn(f64) -> f64>,
}

impl Model {
    fn idle(nodes: u16) -> Self {
        Self {
            gauge: Gauge::default(),
            layout: Layout::Spread,
            nodes,
            zones: 1,
            is_still: true,
            cores_per_node: 1.0,
            cores_needed: 0.0,
            data: 0.0,
            evicts: true,
            curve: None,
        }
    }

    fn full(nodes: u16, curve: Option<fn(f64) -> f64>) -> Self {
        Self { data: f64::INFINITY, curve, ..Self::idle(nodes) }
    }

    fn report(&self) -> LoadReport {
        let size = f64::from(self.nodes) / 3.0;
        let reads = if self.curve.is_some() { READS } else { 0.0 };
        let misses = |factor: f64| self.curve.map_or(0.0, |curve| READS * curve(factor * size));
        let work = Work {
            seconds: 1.0,
            cpu_seconds: self.cores_needed / f64::from(self.nodes),
            reads,
            misses: misses(1.0),
            samples: reads,
            represented_reads: reads,
            misses_at_quarter: misses(0.25),
            misses_at_half: misses(0.5),
            misses_at_present: misses(1.0),
            misses_at_fourfold: misses(4.0),
        };
        let (data, data_max) =
            (((self.data / size).min(1.0) * NODE_BYTES) as u64, NODE_BYTES as u64);
        let unevictable_bytes = if self.evicts { 0 } else { data / 3 };
        let load = Load { work, data, data_max, primary_bytes: data / 3, unevictable_bytes };
        LoadReport { load, lanes: 1, cores: self.cores_per_node, nodes_wanted: self.gauge.wanted() }
    }

    /// Lets every node send this report for a window, and returns the gauge.
    fn window_of(&mut self, report: LoadReport) -> u16 {
        let Self { layout, zones, is_still, .. } = *self;
        let running = (0..self.nodes).map(|node| NodeId(node.into())).collect();
        let situation = Situation { layout, copies: 3, zones, running, copies_held: 3.0, is_still };
        for _ in 0..2 {
            self.gauge.tick(&situation, GOAL);
            situation.running.iter().for_each(|node| self.gauge.note(*node, report));
        }
        self.gauge.tick(&situation, GOAL);
        self.gauge.wanted()
    }

    fn window(&mut self) -> u16 {
        self.window_of(self.report())
    }

    /// Follows the gauge, checks that it moves in one direction and comes to rest, and returns the final size.
    fn follow(&mut self) -> u16 {
        let mut sizes = vec![self.nodes];
        for _ in 0..30 {
            self.nodes = self.window();
            sizes.push(self.nodes);
        }
        assert!(sizes.is_sorted() || sizes.iter().rev().is_sorted(), "{sizes:?}");
        assert_eq!(sizes[20], self.nodes, "{sizes:?}");
        self.nodes
    }
}

#[test]
fn a_full_cache_settles_where_it_reaches_the_hit_ratio() {
    // Each reaches 95% at a size of 5, which is 15 nodes.
    let curves: [fn(f64) -> f64; 3] = [
        |size| (0.25 / size).min(1.0),
        |size| (1.0 - 0.19 * size).max(0.0),
        |size| if size < 5.0 { 0.9 } else { 0.0 },
    ];
    for curve in curves {
        for (zones, most) in [(1, 36), (2, 72), (3, 72)] {
            for nodes in [6, 18, 300] {
                let settled = Model { zones, ..Model::full(nodes, Some(curve)) }.follow();
                assert!(
                    (15..=most).contains(&settled),
                    "from {nodes} to {settled} in {zones} zones"
                );
            }
        }
    }
}

#[test]
fn a_cache_does_not_grow_unless_more_memory_would_help() {
    assert_eq!(Model::full(7, None).follow(), 7);
    assert_eq!(Model::full(7, Some(|_| 0.5)).follow(), 7);
    let filling = Model { data: 1.7, ..Model::full(7, Some(|size| 0.5 / size)) };
    assert_eq!({ filling }.follow(), 7);
}

#[test]
fn few_samples_add_up_over_windows_of_the_same_nodes() {
    let mut model = Model::full(3, Some(|size| 0.2 / size));
    let mut report = model.report();
    report.load.work.samples = 60.0;
    assert_eq!([(); 4].map(|()| model.window_of(report)), [3, 3, 5, 5]);
    model.nodes = 5;
    assert_eq!(model.window_of(report), 5, "the curve of three nodes no longer counts");
}

#[test]
fn keys_that_cannot_be_evicted_always_get_room() {
    let mut model = Model { evicts: false, curve: Some(|_| 0.0), ..Model::idle(3) };
    for (data, nodes) in [(0.7, 3), (0.9, 5), (1.2, 6), (1.0, 6), (0.75, 5), (0.5, 3)] {
        model.data = data;
        assert_eq!(model.follow(), nodes, "{data}");
    }
}

#[test]
fn cpu_counts_against_the_quota() {
    assert_eq!(Model { cores_needed: 1.0, ..Model::idle(3) }.follow(), 3);
    assert_eq!(Model { cores_needed: 1.0, cores_per_node: 0.25, ..Model::idle(3) }.follow(), 8);
}

#[test]
fn a_gauge_that_nobody_follows_neither_flaps_nor_sticks() {
    let mut model = Model::full(3, None);
    for (cores, nodes) in [(1.15, 3), (1.25, 4), (1.15, 4), (50.0, 7), (50.0, 7), (0.5, 3)] {
        model.cores_needed = cores;
        assert_eq!(model.window(), nodes, "{cores}");
    }
}

#[test]
fn the_gauge_stands_still_while_shards_move() {
    let mut model = Model::idle(3);
    assert_eq!(model.window(), 3);
    (model.is_still, model.cores_needed) = (false, 3.0);
    assert_eq!(model.window(), 3);
    (model.is_still, model.cores_needed) = (true, 0.0);
    assert_eq!(model.window(), 3, "the work of the move does not count afterwards");
}

#[test]
fn the_gauge_outlasts_failed_nodes_and_the_leader() {
    let mut model = Model::full(9, None);
    assert_eq!(model.window(), 9);
    model.nodes = 8;
    assert_eq!(model.window(), 9);
    let report = model.report();
    (model.gauge, model.nodes) = (Gauge::default(), 7);
    assert_eq!(model.window_of(report), 9);
}

#[test]
fn the_layout_single_wants_its_copies() {
    assert_eq!(Model { layout: Layout::Single, cores_needed: 9.0, ..Model::idle(5) }.window(), 3);
}

#[test]
fn a_counter_that_was_reset_gives_no_work() {
    let work = Model::full(3, Some(|_| 0.5)).report().load.work;
    assert_eq!((work + work).since(work), Some(work));
    assert_eq!(Work { reads: 0.0, ..work + work }.since(work), None);
}

#[test]
fn reports_of_random_bytes_give_a_size_within_the_limits() {
    let (mut rng, mut bytes) = (fastrand::Rng::with_seed(1), bytes_of(&LoadReport::default()));
    for _ in 0..200 {
        bytes.fill_with(|| [0, 0xff, rng.u8(..)][rng.usize(..3)]);
        let mut report = LoadReport::read(&mut Reader::new(&bytes)).unwrap();
        (report.load.work.seconds, report.nodes_wanted) = (1.0, 0);
        assert!((3..=1000).contains(&Model::idle(3).window_of(report)), "{report:?}");
    }
}
