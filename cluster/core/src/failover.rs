//! Plans failovers on the Raft leader. A dead primary is first fenced, which leaves its shard without one. Each in-sync
//! replica then reports its last group, and the most complete replica is promoted. No data is moved.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::ids::{Epoch, Member, NodeId, Shard};
use crate::lease::Grants;
use crate::replication::GroupId;
use crate::row::{Row, Step};
use crate::rules::{Rule, holds};
use crate::topology::{RowChange, Topology};

/// The last groups that members have reported for shards without a primary.
#[derive(Clone, Debug, Default)]
pub struct Reports(BTreeMap<Shard, (Epoch, BTreeMap<Member, GroupId>)>);

impl Reports {
    /// Records the last group of a member that has seen the fence of this epoch.
    pub fn told(&mut self, shard: Shard, member: Member, epoch: Epoch, last: GroupId) {
        let (of, places) = self.0.entry(shard).or_default();
        if epoch > *of {
            (*of, *places) = (epoch, BTreeMap::new());
        }
        if epoch == *of {
            places.insert(member, last);
        }
    }

    /// The changes that give each shard a live primary.
    pub fn plan(&mut self, table: &Topology, grants: &Grants) -> Vec<RowChange> {
        self.0.retain(|shard, (epoch, _)| {
            table.row(*shard).is_some_and(|row| row.epoch < *epoch || row.primary.is_none())
        });
        let mut loads = Loads::default();
        table.rows().filter_map(|(_, row)| row.primary).for_each(|primary| loads.add(primary));
        let change = |(shard, row): (Shard, &Row)| {
            let step = self.step(shard, row, table, grants, &loads)?;
            if let Step::Promote(member) = step {
                loads.add(member);
            }
            Some(RowChange { shard, version: row.version, step })
        };
        table.rows().filter_map(change).collect()
    }

    fn step(
        &self,
        shard: Shard,
        row: &Row,
        table: &Topology,
        grants: &Grants,
        loads: &Loads,
    ) -> Option<Step> {
        let lives = |member: &Member| !table.is_gone(*member) && grants.has_lease(member.node);
        if let Some(primary) = row.primary {
            let dead = table.is_gone(primary) || grants.dead_ms(primary.node).is_some();
            let others = row.in_sync().any(|member| member != primary && lives(&member));
            return (dead && others).then_some(Step::Fence);
        }
        let (epoch, places) = self.0.get(&shard)?;
        if *epoch != row.epoch {
            return None;
        }
        let has = |member: Member| Some((*places.get(&member)?, member));
        if !holds(Rule::PromoteMostComplete) {
            return row
                .in_sync()
                .filter(lives)
                .find_map(has)
                .map(|(_, member)| Step::Promote(member));
        }
        // Any live replica may be the most complete one. A node with a lease from an earlier Raft leader may not have
        // contacted this one yet, so wait for all that are not certainly dead.
        let may_live =
            |member: &Member| !table.is_gone(*member) && grants.dead_ms(member.node).is_none();
        let all: Option<Vec<(GroupId, Member)>> = row.in_sync().filter(may_live).map(has).collect();
        let rank = |(last, member): &(GroupId, Member)| (*last, Reverse(loads.of(*member, table)));
        all?.into_iter().max_by_key(rank).map(|(_, member)| Step::Promote(member))
    }
}

/// How many primaries each node and each lane has. Of replicas that are equally complete, the least busy takes over.
#[derive(Default)]
struct Loads {
    nodes: BTreeMap<NodeId, u64>,
    lanes: BTreeMap<Member, u64>,
}

impl Loads {
    fn add(&mut self, primary: Member) {
        *self.nodes.entry(primary.node).or_default() += 1;
        *self.lanes.entry(primary).or_default() += 1;
    }

    /// The primaries of a member's lane and those of its node, each for a unit of its part of the node's weight. The lane comes
    /// first, because the shards of a failed lane have only its few partners to go to.
    fn of(&self, member: Member, table: &Topology) -> [u128; 2] {
        let (weight, lanes) =
            table.node(member.node).map_or((1, 1), |it| (it.weight.max(1), it.lanes));
        let of_lane = self.lanes.get(&member).copied().unwrap_or(0) * u64::from(lanes);
        let of_node = self.nodes.get(&member.node).copied().unwrap_or(0);
        [of_lane, of_node].map(|it| (u128::from(it) << u64::BITS) / u128::from(weight))
    }
}

#[cfg(test)]
mod tests {
    use ringlane_base::{LaneId, Millis};

    use super::*;
    use crate::lease::{LogIndex, Question};
    use crate::settings::FailureTimeout;
    use crate::{Entry, NodeFacts, Standing, Start};

    fn member(node: u64) -> Member {
        Member { node: NodeId(node), start: Start(1), lane: LaneId(0) }
    }

    fn apply(table: &mut Topology, step: Step) {
        let change = |(shard, row): (Shard, &Row)| RowChange { shard, version: row.version, step };
        let refused = table.apply(&Entry::Rows(table.rows().map(change).collect()));
        assert_eq!(refused, [], "{step:?}");
    }

    /// Three nodes in sync. The first is the primary and its lease has expired, while the others have fresh leases.
    fn cluster(shards: usize) -> (Topology, Grants) {
        let (mut table, mut grants) = (Topology::with_shards(shards), Grants::default());
        for node in 1..=3 {
            let facts = NodeFacts {
                start: Start(1),
                lanes: 1,
                weight: 1,
                standing: Standing::Serves,
                address: crate::topology::Address::default(),
            };
            table.apply(&Entry::Node { node: NodeId(node), facts });
        }
        apply(&mut table, Step::Begin(member(1)));
        for node in 2..=3 {
            apply(&mut table, Step::Add(member(node)));
            apply(&mut table, Step::InSync(member(node)));
        }
        for at in 0..=FailureTimeout::DEFAULT.over_ms() / 50 {
            grants.tick(Millis(at * 50));
        }
        for node in 2..=3 {
            let question = Question {
                start: Start(1),
                asked_at: Millis(0),
                read: LogIndex(0),
                resigns: false,
            };
            let round = grants.asked(NodeId(node), question).unwrap();
            grants.confirmed(round, Some(LogIndex(0)));
        }
        (table, grants)
    }

    #[test]
    fn the_most_complete_replica_is_promoted_once_all_live_ones_have_reported() {
        let ((mut table, grants), mut reports) = (cluster(1), Reports::default());
        let shard = Shard::new(0).unwrap();
        let plan = |reports: &mut Reports, table: &Topology| -> Vec<Step> {
            reports.plan(table, &grants).iter().map(|change| change.step).collect()
        };
        assert_eq!(plan(&mut reports, &table), [Step::Fence]);
        apply(&mut table, Step::Fence);
        let place = |epoch, number| GroupId { epoch: Epoch(epoch), number };
        reports.told(shard, member(3), Epoch(1), place(1, 90));
        reports.told(shard, member(3), Epoch(2), place(1, 9));
        assert_eq!(plan(&mut reports, &table), [], "the other may have more");
        // Repeat the check under a new Raft leader, from which only this member has requested a lease.
        let mut fresh = Grants::default();
        let question =
            Question { start: Start(1), asked_at: Millis(0), read: LogIndex(0), resigns: false };
        let round = fresh.asked(NodeId(3), question).unwrap();
        fresh.confirmed(round, Some(LogIndex(0)));
        assert_eq!(reports.plan(&table, &fresh), []);
        reports.told(shard, member(2), Epoch(2), place(1, 10));
        assert_eq!(plan(&mut reports, &table), [Step::Promote(member(2))]);
        apply(&mut table, Step::Promote(member(2)));
        assert_eq!(plan(&mut reports, &table), []);
    }

    #[test]
    fn replicas_that_are_equally_complete_take_over_equally_many_shards() {
        let ((mut table, grants), mut reports) = (cluster(100), Reports::default());
        apply(&mut table, Step::Fence);
        for ((shard, _), node) in table.rows().flat_map(|row| [(row, 2), (row, 3)]) {
            reports.told(shard, member(node), Epoch(2), GroupId { epoch: Epoch(1), number: 5 });
        }
        let changes = reports.plan(&table, &grants);
        let primaries_of =
            |node| changes.iter().filter(|it| it.step == Step::Promote(member(node))).count();
        assert_eq!((primaries_of(2), primaries_of(3)), (50, 50));
    }

    #[test]
    fn each_failed_lane_leaves_its_shards_to_all_of_its_partners() {
        let (table, mut loads) = (cluster(1).0, Loads::default());
        // The shards of two lanes alternate, and so would the nodes that take them over.
        for lane in (0..100).map(|shard| LaneId(shard % 2)) {
            let partners = [2, 3].map(|node| Member { lane, ..member(node) });
            loads.add(partners.into_iter().min_by_key(|it| loads.of(*it, &table)).unwrap());
        }
        assert_eq!(loads.lanes.into_values().collect::<Vec<_>>(), [25; 4]);
    }
}
