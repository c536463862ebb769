//! Tests that any two tables show which writes may have been lost between them.

use proptest::prelude::*;
use ringlane_base::LaneId;
use ringlane_cluster_core::layout::{LayoutChange, LayoutStep};
use ringlane_cluster_core::losses::Loss;
use ringlane_cluster_core::settings::SettingsChange;
use ringlane_cluster_core::topology::Address;
use ringlane_cluster_core::{
    Entry, Layout, Member, NodeFacts, NodeId, Row, RowChange, Shard, Standing, Start, Step,
    Topology,
};

const SHARDS: usize = 2;

#[derive(Clone, Copy, Debug)]
enum Event {
    Handover(Shard),
    Failover(Shard),
    OtherLayout,
    /// All nodes restart, and the shards begin empty.
    Restart,
}

struct Cluster {
    table: Topology,
    start: Start,
}

impl Cluster {
    fn new(protocol: u16) -> Self {
        let mut cluster = Self { table: Topology::with_shards(SHARDS), start: Start(0) };
        cluster.apply(&Entry::Settings(SettingsChange::Upgrade { protocol, hash_seed: 7 }));
        cluster.undergo(Event::Restart);
        cluster
    }

    fn apply(&mut self, entry: &Entry) {
        assert_eq!(self.table.apply(entry), [], "{entry:?}");
        assert_eq!(Topology::from_bytes(&self.table.to_bytes()).as_ref(), Ok(&self.table));
    }

    fn row(&self, shard: Shard) -> &Row {
        self.table.row_of(shard).expect("it has a row")
    }

    fn rows(&self) -> Vec<Shard> {
        self.table.rows().map(|(shard, _)| shard).collect()
    }

    fn step(&mut self, shard: Shard, step: Step) {
        let version = self.row(shard).version;
        let shard = if self.table.is_single() { Shard::FIRST } else { shard };
        self.apply(&Entry::Rows(vec![RowChange { shard, version, step }]));
    }

    fn step_layout(&mut self, step: LayoutStep) {
        self.apply(&Entry::Layout(LayoutChange { version: self.table.layout().version(), step }));
    }

    fn primary_and_replica(&self, shard: Shard) -> (Member, Member) {
        let primary = self.row(shard).primary.expect("it has a primary");
        (primary, self.row(shard).in_sync().find(|it| *it != primary).expect("it has a replica"))
    }

    fn undergo(&mut self, event: Event) {
        match event {
            Event::Handover(shard) => {
                self.step(shard, Step::Promote(self.primary_and_replica(shard).1));
            }
            Event::Failover(shard) => {
                let (primary, replica) = self.primary_and_replica(shard);
                for step in [Step::Fence, Step::Promote(replica), Step::InSync(primary)] {
                    self.step(shard, step);
                }
            }
            Event::OtherLayout => {
                let other = if self.table.is_single() { Layout::Spread } else { Layout::Single };
                self.step_layout(LayoutStep::Announce(other));
                self.step_layout(LayoutStep::Park);
                for shard in self.rows() {
                    self.step(shard, Step::Seal);
                }
                self.step_layout(LayoutStep::Commit);
            }
            Event::Restart => self.restart(),
        }
    }

    fn restart(&mut self) {
        self.start.0 += 1;
        let start = self.start;
        let members = [1, 2, 3].map(|node| Member { node: NodeId(node), start, lane: LaneId(0) });
        for Member { node, .. } in members {
            let (standing, address) = (Standing::Serves, Address::default());
            let facts = NodeFacts { start, lanes: 1, weight: 1, standing, address };
            self.apply(&Entry::Node { node, facts });
        }
        for shard in self.rows() {
            self.step(shard, Step::Begin(members[0]));
            for member in &members[1..] {
                self.step(shard, Step::Add(*member));
                self.step(shard, Step::InSync(*member));
            }
        }
    }
}

fn event() -> impl Strategy<Value = Event> {
    let shard = || (0..SHARDS as u16).prop_map(|number| Shard::new(number).expect("a shard"));
    prop_oneof![
        6 => shard().prop_map(Event::Handover),
        2 => shard().prop_map(Event::Failover),
        3 => Just(Event::OtherLayout),
        1 => Just(Event::Restart),
    ]
}

proptest! {
    #[test]
    fn two_tables_show_the_worst_loss_between_them(events in prop::collection::vec(event(), 1..10)) {
        let mut cluster = Cluster::new(4);
        // Each earlier table, with what has been lost since.
        let mut earlier = Vec::new();
        for event in events {
            earlier.push((cluster.table.clone(), [None; SHARDS]));
            cluster.undergo(event);
            for (table, losses) in &mut earlier {
                for (shard, loss) in Shard::all().zip(losses) {
                    match event {
                        Event::Restart => *loss = Some(Loss::Any),
                        Event::Failover(of) if of == shard || cluster.table.is_single() => {
                            loss.get_or_insert(Loss::Unreplicated);
                        }
                        Event::Failover(_) | Event::Handover(_) | Event::OtherLayout => {}
                    }
                    prop_assert_eq!(cluster.table.losses().since(table.losses(), shard), *loss);
                }
            }
        }
    }
}

#[test]
fn a_table_of_protocol_3_counts_nothing() {
    let mut cluster = Cluster::new(3);
    cluster.undergo(Event::Failover(Shard::FIRST));
    assert_eq!(cluster.table.losses(), Topology::default().losses());
}

#[test]
fn lost_shards_are_listed_from_protocol_5_on_until_they_are_cleared() {
    let mut cluster = Cluster::new(4);
    cluster.undergo(Event::Restart);
    assert_eq!((cluster.table.to_bytes()[0], cluster.table.lost_shards().len()), (7, 0));
    cluster.apply(&Entry::Settings(SettingsChange::Upgrade { protocol: 5, hash_seed: 7 }));
    for event in [Event::Failover(Shard::FIRST), Event::OtherLayout] {
        cluster.undergo(event);
        assert!(cluster.table.lost_shards().is_empty(), "{event:?}");
        cluster.undergo(Event::Restart);
        assert_eq!((cluster.table.to_bytes()[0], cluster.table.lost_shards().len()), (8, SHARDS));
        cluster.apply(&Entry::from_bytes(&[8, 8]).unwrap());
    }
    assert!(Cluster::new(5).table.lost_shards().is_empty());
}
