//! Tests the layouts: the steps between them, the Raft leader's part in a change, and the placement in `single`.

use std::collections::{BTreeMap, BTreeSet};

use ringlane_base::{LaneId, Millis};
use ringlane_cluster_core::balance::{Obstacles, Planner, REPLACE_MS};
use ringlane_cluster_core::census::Census;
use ringlane_cluster_core::control::{Control, ControlInput, ControlOutput};
use ringlane_cluster_core::layout::LayoutStep::{Abort, Announce, Commit, Park};
use ringlane_cluster_core::layout::{LayoutChange, LayoutStep, STREAM_LANE, STREAM_ROW};
use ringlane_cluster_core::layout_driver::{ANNOUNCE_MS, CHANGE_MS_MAX, LayoutDriver};
use ringlane_cluster_core::lease::{Grants, LogIndex, Question};
use ringlane_cluster_core::settings::SettingsChange;
use ringlane_cluster_core::topology::Address;
use ringlane_cluster_core::{
    Entry, Layout, Member, NodeFacts, NodeId, Refusal, Row, RowChange, Seal, Shard, Standing,
    Start, Step, Topology,
};

const SHARDS: usize = 12;
const UPGRADE: Entry = Entry::Settings(SettingsChange::Upgrade { protocol: 3, hash_seed: 7 });

/// Node N has N lanes.
fn facts(node: u64) -> NodeFacts {
    let (start, standing, address) = (Start(1), Standing::Serves, Address::default());
    NodeFacts { start, lanes: node as u16, weight: 1, standing, address }
}

fn member(node: u64) -> Member {
    Member { node: NodeId(node), start: Start(1), lane: STREAM_LANE }
}

#[derive(Default)]
struct Cluster {
    table: Topology,
    grants: Grants,
    planner: Planner,
    obstacles: Obstacles,
    driver: LayoutDriver,
}

impl Cluster {
    fn new(layout: Layout, nodes: u64) -> Self {
        let mut cluster = Self { table: Topology::with_shards(SHARDS), ..Self::default() };
        cluster.table.apply(&UPGRADE);
        assert_eq!(cluster.step(Announce(layout)).is_none(), layout == Layout::Single);
        (1..=nodes).for_each(|node| cluster.set(node, facts(node)));
        cluster.settle();
        cluster
    }

    fn set(&mut self, node: u64, facts: NodeFacts) {
        self.table.apply(&Entry::Node { node: NodeId(node), facts });
        self.lease(node, false);
    }

    fn lease(&mut self, node: u64, resigns: bool) {
        let question =
            Question { start: Start(1), asked_at: Millis(0), read: LogIndex(0), resigns };
        let round = self.grants.asked(NodeId(node), question).expect("none is open");
        self.grants.confirmed(round, Some(LogIndex(0)));
    }

    /// Applies a step, and checks the encodings of the entry and the table.
    fn step(&mut self, step: LayoutStep) -> Option<Refusal> {
        let entry = Entry::Layout(LayoutChange { version: self.table.layout().version(), step });
        let before = self.table.clone();
        let refusal = self.table.apply(&entry).first().map(|it| it.1);
        assert!(refusal.is_none() || self.table == before);
        assert_eq!(Entry::from_bytes(&entry.to_bytes()), Ok(entry));
        assert_eq!(Topology::from_bytes(&self.table.to_bytes()).as_ref(), Ok(&self.table));
        refusal
    }

    fn ask(&mut self, step: impl Fn(&Row) -> Option<Step>) {
        let change = |(shard, row): (Shard, &Row)| {
            Some(RowChange { shard, version: row.version, step: step(row)? })
        };
        self.table.apply(&Entry::Rows(self.table.rows().filter_map(change).collect()));
    }

    fn seal(&mut self, layout: Layout) {
        assert_eq!((self.step(Announce(layout)), self.step(Park)), (None, None));
        self.ask(|_| Some(Step::Seal));
    }

    fn drive(&mut self, now_ms: u64) -> Option<LayoutStep> {
        let change = self.driver.step(&self.table, Millis(now_ms))?;
        assert_eq!(self.driver.step(&self.table, Millis(now_ms)), None, "it was just proposed");
        assert_eq!(self.step(change.step), None);
        Some(change.step)
    }

    /// Follows the plan to its end as the primaries would. Returns the primary and the members of the first row.
    fn settle(&mut self) -> (u64, Vec<u64>) {
        for _ in 0..20 {
            let changes = self.planner.plan(&self.table, &self.grants, &self.obstacles);
            self.table.apply(&Entry::Rows(changes));
            self.ask(|row| {
                row.assignments.iter().find(|it| !it.in_sync).map(|it| Step::InSync(it.member))
            });
            self.ask(|row| row.preferred.map(Step::Promote));
            self.ask(|row| {
                row.assignments.iter().find(|it| it.leaves).map(|it| Step::Drop(it.member))
            });
        }
        assert_eq!(self.planner.plan(&self.table, &self.grants, &self.obstacles), []);
        let row = self.table.row(STREAM_ROW).expect("a row");
        (row.primary.expect("a primary").node.0, row.in_sync().map(|it| it.node.0).collect())
    }

    fn lanes(&self) -> Vec<BTreeMap<NodeId, LaneId>> {
        self.table
            .rows()
            .map(|(_, row)| row.in_sync().map(|it| (it.node, it.lane)).collect())
            .collect()
    }
}

#[test]
fn shards_stay_on_their_lanes_through_both_changes() {
    let mut cluster = Cluster::new(Layout::Spread, 3);
    let lanes = cluster.lanes();
    assert_eq!(cluster.table.to_bytes()[0], 2, "a table keeps its format until the layout changes");
    for layout in [Layout::Single, Layout::Spread] {
        let epoch = cluster.table.rows().map(|(_, row)| row.epoch).max();
        cluster.seal(layout);
        assert_eq!(cluster.step(Commit), None);
        cluster.settle();
        for (shard, row) in cluster.table.shards() {
            let primary = cluster.table.primary(shard).unwrap();
            assert!(Some(row.epoch) > epoch && primary.lane == lanes[shard.index()][&primary.node]);
        }
        let census = Census::of(&cluster.table, |_| true);
        let most = census.nodes.values().map(|it| it.primaries).max();
        assert_eq!(most, Some(if layout == Layout::Single { SHARDS } else { SHARDS / 3 }));
        assert_eq!((census.shards.total, census.shards.whole), (SHARDS, SHARDS));
        let bytes = cluster.table.to_bytes();
        assert!((0..bytes.len()).all(|end| Topology::from_bytes(&bytes[..end]).is_err()));
    }
    assert_eq!(cluster.lanes(), lanes);
}

#[test]
fn steps_are_refused_unless_the_table_is_ready_for_them() {
    assert_eq!(
        Cluster::default().step(Announce(Layout::Single)),
        Some(Refusal::NotThere),
        "protocol 2"
    );
    let mut cluster = Cluster::new(Layout::Spread, 3);
    for (step, refusal) in [
        (Park, Some(Refusal::NotThere)),
        (Abort, Some(Refusal::NotThere)),
        (Announce(Layout::Single), None),
        (Announce(Layout::Single), Some(Refusal::Already)),
        (Park, None),
        (Commit, Some(Refusal::NotThere)),
    ] {
        assert_eq!(cluster.step(step), refusal, "{step:?}");
    }
    let stale = Entry::Layout(LayoutChange { version: 1, step: Abort });
    assert_eq!(cluster.table.apply(&stale), [(None, Refusal::Stale)]);

    let mut cluster = Cluster::new(Layout::Spread, 4);
    cluster.seal(Layout::Single);
    assert_eq!(cluster.step(Commit), Some(Refusal::NotThere), "the shards are on different nodes");
}

#[test]
fn the_leader_commits_a_change_unless_it_is_slow_or_a_primary_fails() {
    for (ending, at_ms, last) in [
        (Some(Step::Seal), CHANGE_MS_MAX - 1, Some(Commit)),
        (None, CHANGE_MS_MAX, Some(Abort)),
        (Some(Step::Fence), CHANGE_MS_MAX - 1, None),
    ] {
        let mut cluster = Cluster::new(Layout::Spread, 3);
        cluster.driver.request(Layout::Single, &cluster.table, Millis(0));
        let steps =
            [0, 1, ANNOUNCE_MS, ANNOUNCE_MS + 1, CHANGE_MS_MAX - 1].map(|at| cluster.drive(at));
        assert_eq!(steps, [Some(Announce(Layout::Single)), None, None, Some(Park), None]);
        cluster.ask(|_| ending);
        assert_eq!((cluster.drive(at_ms), cluster.drive(at_ms)), (last, None));
        assert_eq!(cluster.table.is_single(), last == Some(Commit));
        assert!(!cluster.driver.is_busy(&cluster.table));
        assert!(cluster.table.rows().all(|(_, row)| row.seal == Seal::Open));
    }
}

#[test]
fn a_new_leader_aborts_a_change_in_progress() {
    let mut cluster = Cluster::new(Layout::Single, 3);
    cluster.seal(Layout::Spread);
    assert_eq!(cluster.drive(0), Some(Abort));
}

#[test]
fn a_cluster_that_is_bootstrapped_as_single_never_serves_as_spread() {
    let (me, voters) = (NodeId(1), BTreeSet::from([NodeId(1)]));
    let mut control = Control::new(me, facts(1), Topology::with_shards(SHARDS));
    control.bootstrap_as(Layout::Single);
    for tick in 0..100 {
        let (now, mut out) = (
            Millis(50 * tick),
            Vec::from_iter((tick == 50).then_some(ControlOutput::Propose(UPGRADE))),
        );
        control.step(ControlInput::Leader(Some(me)), now, &mut out);
        control.step(ControlInput::Lanes(control.read()), now, &mut out);
        control.step(ControlInput::Tick { voters: &voters }, now, &mut out);
        while let Some(output) = out.pop() {
            let input = match &output {
                ControlOutput::Propose(entry) => {
                    ControlInput::Committed(LogIndex(control.read().0 + 1), entry)
                }
                ControlOutput::Confirm(round) => {
                    ControlInput::Confirmed(*round, Some(control.read()))
                }
                ControlOutput::Send { .. } | ControlOutput::Voters(_) => continue,
            };
            control.step(input, now, &mut out);
            assert!(control.table().is_single() || !control.table().has_begun());
        }
    }
    assert_eq!(control.table().primary(STREAM_ROW), Some(member(1)));
}

#[test]
fn the_primary_of_single_moves_only_when_it_must() {
    let mut cluster = Cluster::new(Layout::Single, 3);
    cluster.set(4, NodeFacts { weight: 100, ..facts(4) });
    assert_eq!(cluster.settle(), (1, vec![1, 2, 3]));
    assert!(cluster.lanes()[0].values().all(|lane| *lane == STREAM_LANE));
    cluster.obstacles.broken_links.insert((NodeId(1), NodeId(2)));
    assert_eq!(cluster.settle(), (3, vec![1, 2, 3]));
    cluster.obstacles.broken_links.clear();
    assert_eq!(cluster.settle(), (3, vec![1, 2, 3]));
    cluster.lease(3, true);
    assert_eq!(cluster.settle(), (1, vec![1, 2, 3]));
}

#[test]
fn spares_with_room_replace_members_that_drain_or_die() {
    let mut cluster = Cluster::new(Layout::Single, 6);
    cluster.obstacles.replicas_max.insert(NodeId(4), 0);
    cluster.set(1, NodeFacts { standing: Standing::Drains, ..facts(1) });
    assert_eq!(cluster.settle(), (2, vec![2, 3, 5]));
    (0..2 * REPLACE_MS).step_by(50).for_each(|at| cluster.grants.tick(Millis(at)));
    for node in [1, 2, 4, 5, 6] {
        cluster.lease(node, false);
    }
    assert_eq!(cluster.settle(), (2, vec![2, 5, 6]));
    cluster.lease(3, false);
    assert_eq!(cluster.settle(), (2, vec![2, 5, 6]));
}
