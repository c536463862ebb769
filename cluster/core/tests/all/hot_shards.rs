//! Tests the balancer together with the planner, on clusters whose replicas follow every plan at once.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use ringlane_base::Millis;
use ringlane_cluster_core::balance::{Obstacles, Planner};
use ringlane_cluster_core::control::{Control, ControlInput, ControlMessage};
use ringlane_cluster_core::hot_shards::{
    Balancer, Cost, HOLD_MS, LASTING_WINDOWS, Meter, Shift, Traffic, WINDOW_MS,
};
use ringlane_cluster_core::lease::{Grants, LogIndex, Question};
use ringlane_cluster_core::settings::{Setting, SettingsChange};
use ringlane_cluster_core::topology::Address;
use ringlane_cluster_core::usage::Usage;
use ringlane_cluster_core::wire::{bytes_of, read_whole};
use ringlane_cluster_core::zones::Zone;
use ringlane_cluster_core::{
    Entry, NodeFacts, NodeId, Refusal, RowChange, Shard, Standing, Start, Step, Topology,
};

const SHARDS: usize = 120;
const MINUTE_MS: u64 = 60_000;

/// The requests for each shard in a second.
type Load = Vec<u64>;

struct Cluster {
    table: Topology,
    grants: Grants,
    planner: Planner,
    meter: Meter,
    balancer: Balancer,
    now_ms: u64,
    /// How often each shard was handed over, and how many replicas were added, since the cluster settled.
    handovers: Vec<u32>,
    replicas_added: usize,
    random: fastrand::Rng,
}

fn facts(lanes: u16, weight: u64, zone: &str) -> NodeFacts {
    let address = Address { zone: Zone::new(zone), ..Address::default() };
    NodeFacts { start: Start(1), lanes, weight, standing: Standing::Serves, address }
}

fn upgrade(protocol: u16) -> Entry {
    Entry::Settings(SettingsChange::Upgrade { protocol, hash_seed: 0 })
}

fn switch(is_on: bool) -> Entry {
    Entry::Settings(SettingsChange::Set(Setting::BalanceLoad(is_on)))
}

impl Cluster {
    /// Three to six nodes with equally many lanes, with random weights, and perhaps in three zones.
    fn random(seed: u64) -> Self {
        let mut random = fastrand::Rng::with_seed(seed);
        let (lanes, has_zones) = (random.u16(1..=3), random.bool());
        let nodes = (0..random.usize(3..=6)).map(|node| {
            facts(lanes, random.u64(3..=4), if has_zones { ["a", "b", "c"][node % 3] } else { "" })
        });
        Self::of(nodes.collect(), seed)
    }

    fn of(nodes: Vec<NodeFacts>, seed: u64) -> Self {
        let mut cluster = Self {
            table: Topology::with_shards(SHARDS),
            grants: Grants::default(),
            planner: Planner::default(),
            meter: Meter::default(),
            balancer: Balancer::default(),
            now_ms: 0,
            handovers: vec![0; SHARDS],
            replicas_added: 0,
            random: fastrand::Rng::with_seed(seed),
        };
        cluster.table.apply(&upgrade(4));
        (0..).zip(nodes).for_each(|(node, facts)| cluster.announce(NodeId(node), facts));
        cluster.apply(&switch(true));
        (cluster.handovers, cluster.replicas_added) = (vec![0; SHARDS], 0);
        cluster
    }

    fn announce(&mut self, node: NodeId, facts: NodeFacts) {
        let question =
            Question { start: facts.start, asked_at: Millis(0), read: LogIndex(0), resigns: false };
        let round = self.grants.asked(node, question).expect("none is open");
        self.grants.confirmed(round, Some(LogIndex(0)));
        self.table.apply(&Entry::Node { node, facts });
    }

    fn apply(&mut self, entry: &Entry) {
        assert_eq!(Entry::from_bytes(&entry.to_bytes()).as_ref(), Ok(entry));
        assert_eq!(self.table.apply(entry), [], "{entry:?}");
        self.settle();
    }

    fn settle(&mut self) {
        for _ in 0..100 {
            let changes = self.planner.plan(&self.table, &self.grants, &Obstacles::default());
            if changes.is_empty() {
                return;
            }
            for RowChange { shard, step, .. } in changes {
                let then = match step {
                    Step::Add(member) => Some(Step::InSync(member)),
                    Step::Prefer(member) => Some(Step::Promote(member)),
                    Step::Leave(member) => Some(Step::Drop(member)),
                    _ => None,
                };
                self.replicas_added += usize::from(matches!(step, Step::Add(_)));
                self.handovers[shard.index()] += u32::from(matches!(step, Step::Prefer(_)));
                for step in [step].into_iter().chain(then) {
                    let version = self.table.row(shard).expect("it was planned").version;
                    self.table.apply(&Entry::Rows(vec![RowChange { shard, version, step }]));
                }
            }
        }
        panic!("the plan does not come to an end");
    }

    /// A new Raft leader knows only the table.
    fn elect(&mut self) {
        self.table = Topology::from_bytes(&self.table.to_bytes()).expect("it was just written");
        (self.planner, self.meter, self.balancer) = Default::default();
        self.settle();
    }

    /// Whether a new leader keeps the placement. If the lanes cannot have equal numbers of primaries, it may move a few
    /// of them even without any load.
    fn has_final_homes(&mut self) -> bool {
        let before = self.all_handovers();
        self.elect();
        self.all_handovers() == before
    }

    fn primaries(&self) -> Vec<NodeId> {
        self.table.rows().map(|(_, row)| row.primary.expect("it has settled").node).collect()
    }

    /// Lets time pass under a load that varies by a fifth.
    fn run(&mut self, load: &Load, ms: u64) {
        for _ in 0..ms / WINDOW_MS {
            let primaries = self.primaries();
            for (node, _) in self.table.nodes() {
                let own = Shard::all().take(SHARDS).filter(|it| primaries[it.index()] == node);
                let shards = own.map(|shard| {
                    let requests = load[shard.index()] * self.random.u64(45..=55) / 10;
                    (shard, Cost { requests, cpu_ns: requests * 300 })
                });
                self.meter.note(node, Traffic { ms: WINDOW_MS as u32, shards: shards.collect() });
            }
            self.now_ms += WINDOW_MS;
            let window = self.meter.turn(self.now_ms).expect("its time is over");
            let placement = self.planner.placement(&self.table, &self.grants);
            let placement = placement.filter(|_| self.table.balances_load());
            let shifts = self.balancer.step(window, &self.table, placement.as_ref(), self.now_ms);
            let lapsed = self.planner.lapsed_shifts(&self.table).into_iter().map(|it| (it, None));
            let changes: Vec<_> =
                lapsed.chain(shifts.into_iter().map(|(shard, it)| (shard, Some(it)))).collect();
            if !changes.is_empty() {
                self.apply(&Entry::Shifts(changes));
            }
        }
    }

    /// A load on the present primaries of one node.
    fn load_on(&self, node: u64) -> Load {
        self.primaries().iter().map(|it| if it.0 == node { 1000 } else { 0 }).collect()
    }

    fn load_of(&self, node: NodeId, load: &Load) -> u64 {
        self.primaries().iter().zip(load).filter(|(it, _)| **it == node).map(|(_, it)| it).sum()
    }

    /// The load of the busiest node, as a multiple of the mean.
    fn peak(&self, load: &Load) -> f64 {
        let serving = self.table.nodes().filter(|(_, it)| it.standing == Standing::Serves);
        let loads: Vec<u64> = serving.map(|(node, _)| self.load_of(node, load)).collect();
        let most = *loads.iter().max().expect("there are nodes");
        (most * loads.len() as u64) as f64 / load.iter().sum::<u64>() as f64
    }

    fn all_handovers(&self) -> u32 {
        self.handovers.iter().sum()
    }

    /// Checks that nothing moves any more, for longer than shards are held, and under a new leader.
    fn assert_still(&mut self, load: &Load) {
        let before = self.all_handovers();
        self.elect();
        assert_eq!(self.all_handovers(), before, "a new leader has moved primaries");
        self.run(load, HOLD_MS + 2 * MINUTE_MS);
        assert_eq!(self.all_handovers(), before, "the same load has moved primaries again");
    }
}

fn three_nodes() -> Cluster {
    Cluster::of(vec![facts(1, 1, ""); 3], 0)
}

proptest! {
    // The cases are fixed, because a node that rests exactly at the threshold may rightly shed load much later.
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::with_cases(24) })]

    #[test]
    fn the_load_of_one_node_is_shared_within_two_minutes_and_returns_when_switched_off(seed: u64) {
        let mut cluster = Cluster::random(seed);
        prop_assume!(cluster.has_final_homes());
        let (homes, load) = (cluster.primaries(), cluster.load_on(seed % 3));
        cluster.run(&load, 2 * MINUTE_MS);
        // A node that has no replica of the loaded shards cannot help.
        let holds_some = |node| {
            let loaded = cluster.table.rows().filter(|(shard, _)| load[shard.index()] > 0);
            loaded.filter(|(_, row)| row.in_sync().any(|it| it.node == node)).count() >= 8
        };
        if cluster.table.nodes().all(|(node, _)| holds_some(node)) {
            prop_assert!(cluster.peak(&load) <= 1.3, "{}", cluster.peak(&load));
        }
        prop_assert!(cluster.peak(&load) <= 2.0);
        cluster.assert_still(&load);
        prop_assert!(cluster.handovers.iter().all(|it| *it <= 1));

        cluster.apply(&switch(false));
        prop_assert_eq!(cluster.primaries(), homes);
        cluster.assert_still(&load);
        prop_assert_eq!(cluster.table.shifts().iter().count(), 0);
        prop_assert_eq!((cluster.handovers[0], cluster.replicas_added), (0, 0));
    }

    #[test]
    fn any_steady_load_comes_to_rest_and_never_gets_less_even(seed: u64, giants in 0..4) {
        let mut cluster = Cluster::random(seed);
        let mut load: Load = (0..SHARDS).map(|_| cluster.random.u64(..20).pow(3) / 8).collect();
        for _ in 0..giants {
            load[cluster.random.usize(..SHARDS)] = cluster.random.u64(5000..100_000);
        }
        let mut peak = cluster.peak(&load);
        for _ in 0..30 {
            cluster.run(&load, MINUTE_MS);
            prop_assert!(cluster.peak(&load) <= peak);
            peak = cluster.peak(&load);
        }
        cluster.run(&load, 30 * MINUTE_MS);
        prop_assert!(cluster.handovers.iter().all(|it| *it <= 2), "{:?}", cluster.handovers);
        prop_assert_eq!((cluster.handovers[0], cluster.replicas_added), (0, 0));
    }

    #[test]
    fn bursts_and_a_load_that_wanders_quickly_move_nothing(seed: u64) {
        let mut cluster = Cluster::random(seed);
        let loads = [cluster.load_on(0), cluster.load_on(1), cluster.load_on(2), vec![0; SHARDS]];
        let mut at = 0;
        for _ in 0..40 {
            at = (at + cluster.random.usize(1..4)) % 4;
            let windows = cluster.random.u64(1..LASTING_WINDOWS as u64);
            cluster.run(&loads[at], windows * WINDOW_MS);
        }
        prop_assert_eq!(cluster.all_handovers(), 0);
    }

    #[test]
    fn shifts_give_way_to_joins_drains_and_weights(seed: u64, change in 0..3) {
        let (mut cluster, mut unloaded) = (Cluster::random(seed), Cluster::random(seed));
        let load = cluster.load_on(0);
        cluster.run(&load, MINUTE_MS);
        for cluster in [&mut cluster, &mut unloaded] {
            let known = cluster.table.node(NodeId(1)).expect("it has joined").clone();
            let (node, facts) = match change {
                0 => (9, known),
                1 => (1, NodeFacts { weight: 9, ..known }),
                _ => (1, NodeFacts { standing: Standing::Drains, ..known }),
            };
            cluster.announce(NodeId(node), facts);
            cluster.settle();
        }
        prop_assert_eq!(cluster.replicas_added, unloaded.replicas_added);
        prop_assert_eq!(cluster.handovers[0], unloaded.handovers[0]);
        prop_assume!(unloaded.has_final_homes());
        cluster.run(&load, HOLD_MS + 3 * MINUTE_MS);
        prop_assert!(change != 2 || !cluster.primaries().contains(&NodeId(1)));
        cluster.assert_still(&load);
        cluster.apply(&switch(false));
        prop_assert_eq!(cluster.primaries(), unloaded.primaries());
    }
}

#[test]
fn a_load_that_chases_the_balancer_moves_each_shard_ever_more_rarely() {
    let mut cluster = three_nodes();
    for minute in 1..=320 {
        let load = cluster.load_on(minute % 3);
        cluster.run(&load, MINUTE_MS);
        if minute % 100 == 0 {
            cluster.elect();
        }
        let most = *cluster.handovers.iter().max().expect("there are shards");
        assert!(most > 0 && ((1 << (most - 1)) - 1) * HOLD_MS <= minute * MINUTE_MS, "{most}");
    }
}

#[test]
fn a_shard_above_the_fair_share_stays_and_the_others_make_room() {
    let mut cluster = three_nodes();
    let mut load = cluster.load_on(1);
    let hot = load.iter().rposition(|it| *it > 0).expect("the node has primaries");
    load[hot] = 60_000;
    cluster.run(&load, 2 * MINUTE_MS);
    assert_eq!(cluster.handovers[hot], 0);
    assert!(cluster.load_of(NodeId(1), &load) <= 61_000);
    cluster.assert_still(&load);
}

#[test]
fn two_hot_shards_on_one_node_are_parted_once() {
    let mut cluster = three_nodes();
    let mut load = cluster.load_on(1);
    load.iter_mut().rev().filter(|it| **it > 0).skip(2).for_each(|it| *it = 0);
    cluster.run(&load, 2 * MINUTE_MS);
    cluster.assert_still(&load);
    assert_eq!(cluster.all_handovers(), 1);
}

#[test]
fn a_cluster_without_nodes_has_nothing_to_shift() {
    assert_eq!(Cluster::of(Vec::new(), 0).all_handovers(), 0);
}

#[test]
fn a_small_load_moves_nothing() {
    let mut cluster = three_nodes();
    let load = cluster.load_on(1).iter().map(|it| it / 1000).collect();
    cluster.run(&load, 2 * MINUTE_MS);
    assert_eq!(cluster.all_handovers(), 0);
}

#[test]
fn nodes_share_the_load_by_their_lanes() {
    let mut cluster = Cluster::of([1, 1, 2].map(|lanes| facts(lanes, 1, "")).into(), 0);
    let load = cluster.load_on(0);
    cluster.run(&load, 2 * MINUTE_MS);
    assert!((19_000..=21_000).contains(&cluster.load_of(NodeId(2), &load)));
}

#[test]
fn the_table_refuses_shifts_that_are_not_allowed() {
    let shift = |shard| {
        let shift = Shift { home: NodeId(0), primary: NodeId(1), count: 1 };
        Entry::Shifts(vec![(Shard::new(shard).unwrap(), Some(shift))])
    };
    let mut table = Topology::with_shards(2);
    for (entry, refusal) in [
        (upgrade(3), None),
        (switch(true), Some(Refusal::NotThere)),
        (upgrade(4), None),
        (shift(1), Some(Refusal::Stale)),
        (switch(true), None),
        (shift(0), Some(Refusal::NotThere)),
        (shift(2), Some(Refusal::NotThere)),
        (shift(1), None),
    ] {
        assert_eq!(table.apply(&entry).pop().map(|it| it.1), refusal, "{entry:?}");
        assert_eq!(Topology::from_bytes(&table.to_bytes()).as_ref(), Ok(&table));
    }
}

#[test]
fn nothing_about_load_is_sent_before_protocol_4() {
    for protocol in [3, 4] {
        let mut table = Topology::with_shards(1);
        table.apply(&upgrade(protocol));
        let (mut control, mut out) = (Control::new(NodeId(0), facts(1, 1, ""), table), Vec::new());
        control.step(ControlInput::Leader(Some(NodeId(1))), Millis(0), &mut out);
        let set = ControlMessage::Set(Setting::BalanceLoad(true));
        control.step(ControlInput::Lane(set), Millis(0), &mut out);
        let shards = vec![(Shard::FIRST, Cost { requests: 1, cpu_ns: 2 })];
        let report = bytes_of(&control.usage_report(Usage::default(), shards, Millis(0)));
        let is_old = matches!(read_whole(&report), Ok(ControlMessage::Usage(_)));
        assert_eq!((out.is_empty(), is_old), (protocol == 3, protocol == 3));
    }
}

#[test]
fn the_meter_gives_rates_however_many_reports_are_lost() {
    let (mut meter, [first, second]) = (Meter::default(), [0, 1].map(|it| Shard::new(it).unwrap()));
    let cost = |requests| Cost { requests, cpu_ns: 100 * requests };
    meter.note(NodeId(1), Traffic { ms: 250, shards: vec![(first, cost(5)), (second, cost(10))] });
    meter.note(NodeId(2), Traffic { ms: 500, shards: vec![(second, cost(1))] });
    meter.note(NodeId(3), Traffic { ms: 60_000, shards: vec![(first, cost(u64::MAX / 100))] });
    meter.turn(WINDOW_MS);
    assert_eq!(meter.hottest((1..=3).map(NodeId), 1), [(second, cost(42))]);
    assert_eq!([1, 3].map(|node| meter.of_node(NodeId(node))), [Some(cost(60)), None]);
    meter.turn(2 * WINDOW_MS);
    assert_eq!(meter.hottest((1..=3).map(NodeId), 1), []);
}
