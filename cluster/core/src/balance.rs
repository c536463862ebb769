//! Plans the placement of replicas on the Raft leader. New replicas are added first, and old ones are dropped only once
//! the new ones are in sync. `ring.rs` computes the target placement of the layout `spread`.

mod restart;
mod shifted;
mod stand_ins;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use ringlane_base::owners::lane_in_runs;

use crate::durable::{Recovery, Verdict};
use crate::ids::{Member, NodeId, SHARD_COUNT, Shard, Version};
use crate::lane_assignment::{self, Place};
use crate::layout::{STREAM_LANE, STREAM_ROW};
use crate::lease::Grants;
use crate::ring::{self, Host};
use crate::row::{Assignment, Row, Step};
use crate::rules::{Rule, holds};
use crate::settings::Copies;
use crate::topology::{RowChange, Standing, Topology};
use crate::zone_limits::ZoneLimits;
use crate::zones;
pub use restart::RETURN_MS_MAX;
use restart::Restart;
pub(crate) use restart::may_return;

/// After a node has been without a lease for this long, its replicas are rebuilt on other nodes.
pub const REPLACE_MS: u64 = 10_000;

/// The maximum number of replicas that sync to one node at a time. The primaries' lanes decide how many of them they
/// actually send at once.
pub const TAKES_MAX: usize = 128;

/// The constraints on a placement that follow from the nodes' reports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Obstacles {
    /// How many replicas fit on each node that cannot evict.
    pub replicas_max: BTreeMap<NodeId, usize>,
    /// Set under `evict-on-shutdown no`. While a node shuts down or `may_return`, it says how many more replicas fit on each.
    pub room_at_shutdown: Option<BTreeMap<NodeId, usize>>,
    /// The slow nodes that should have no primaries.
    pub relieved: BTreeSet<NodeId>,
    /// The dead nodes for which no shard waits any longer.
    pub abandoned: BTreeSet<NodeId>,
    pub broken_links: BTreeSet<(NodeId, NodeId)>,
    /// A node that is down may return with its shards, so they are not abandoned.
    pub has_journals: bool,
}

impl Obstacles {
    fn broken_links_of(&self, node: NodeId) -> usize {
        self.broken_links.iter().filter(|(one, other)| *one == node || *other == node).count()
    }
}

/// Works towards one placement of the replicas for as long as the hosts stay the same. A placement that is computed
/// from a half-finished move differs from the one that started the move, so computing it again would undo work.
#[derive(Clone, Debug)]
pub struct Planner {
    /// Each with its number of lanes.
    hosts: Vec<(Host, u16)>,
    /// For each shard, the lanes that should hold it, the primary first.
    wanted: Vec<Vec<Place>>,
    /// For each shard of the layout `spread`, the node that should be its primary unless it is shifted.
    homes: Vec<Option<NodeId>>,
    /// The `LayoutState::since` of the rows that `wanted` was computed for.
    since: Version,
    copies: Copies,
    takes_max: usize,
    recovery: Recovery,
    /// The `Recovery::arrivals` that `wanted` was computed for.
    arrivals: u64,
    restart: Option<Restart>,
}

impl Default for Planner {
    fn default() -> Self {
        Self::for_shards(SHARD_COUNT)
    }
}

/// How many replicas a node has.
#[derive(Clone, Copy, Default)]
struct Count {
    all: usize,
    syncing: usize,
}

impl Planner {
    /// A planner whose limits are in proportion to a table of so many shards. Simulations have few.
    pub fn for_shards(shards: usize) -> Self {
        let takes_max = (TAKES_MAX * shards / SHARD_COUNT).max(Copies::DEFAULT.count());
        let (hosts, wanted, homes, since, recovery, arrivals, restart) = Default::default();
        Self {
            hosts,
            wanted,
            homes,
            since,
            copies: Copies::DEFAULT,
            takes_max,
            recovery,
            arrivals,
            restart,
        }
    }

    pub(crate) fn recovery(&self) -> &Recovery {
        &self.recovery
    }

    pub(crate) fn recovery_mut(&mut self) -> &mut Recovery {
        &mut self.recovery
    }

    /// What should change next; at most one step a shard.
    pub fn plan(
        &mut self,
        table: &Topology,
        grants: &Grants,
        obstacles: &Obstacles,
    ) -> Vec<RowChange> {
        self.recovery.follow(table, grants);
        let recovery = &self.recovery;
        let mut hosts = hosts(table, grants, obstacles, self.uncopied_node());
        self.restart = Restart::follow(self.restart, &hosts, table, recovery, grants, obstacles);
        hosts.retain(|it| !is_replaced(it.node, grants) || self.uncopied_node() == Some(it.node));
        if self.uncopied_node().is_none() {
            hosts = without_scaled_down(hosts, table, grants);
        }
        hosts.retain(|host| !recovery.is_overdue(host.node));
        let lanes = |host: &Host| (*host, table.node(host.node).map_or(1, |facts| facts.lanes));
        let is_current = self.since == table.layout().since()
            && self.copies == table.copies()
            && self.arrivals == recovery.arrivals()
            && hosts.iter().map(lanes).eq(self.hosts.iter().copied());
        if table.is_single() {
            let place = |(_, row)| place_single(row, table, &hosts, grants, obstacles, recovery);
            self.wanted = table.rows().map(place).collect();
            self.homes.clear();
        } else if !is_current || !holds(Rule::KeepPlacement) {
            let mut now: Vec<Vec<NodeId>> =
                table.rows().map(|(shard, row)| holders(shard, row, table, recovery)).collect();
            restart::keep_places(&mut now, table, obstacles);
            let nodes = ring::place(&now, &hosts, table.copies().count());
            self.wanted = lane_assignment::assignment(table, &nodes, recovery);
            self.homes = self.wanted.iter().map(|it| Some(it.first()?.0)).collect();
        }
        (self.hosts, self.since) = (hosts.iter().map(lanes).collect(), table.layout().since());
        (self.arrivals, self.copies) = (recovery.arrivals(), table.copies());
        self.apply_shifts(table);
        self.steps(table, grants, obstacles)
    }

    /// The node that is away, and whose replicas are not being copied to others.
    pub(crate) fn uncopied_node(&self) -> Option<NodeId> {
        self.restart?.uncopied_node()
    }

    /// The primary that each shard should have while some hosts are shutting down, down, loading or slow.
    fn stand_ins(
        &self,
        table: &Topology,
        grants: &Grants,
        obstacles: &Obstacles,
    ) -> BTreeMap<Shard, Member> {
        let is_present = |it: &Host| {
            stays_up(it.node, grants)
                && !self.recovery.is_loading(it.node)
                && !obstacles.relieved.contains(&it.node)
        };
        let present: Vec<Host> = self.hosts.iter().map(|it| it.0).filter(is_present).collect();
        if table.is_single() || present.len() == self.hosts.len() {
            return BTreeMap::new();
        }
        stand_ins::choose(table, &self.wanted, &present)
    }

    fn steps(&self, table: &Topology, grants: &Grants, obstacles: &Obstacles) -> Vec<RowChange> {
        // A node that is shutting down may have told only the previous Raft leader.
        let all_known =
            self.hosts.iter().all(|(host, _)| grants.may_be_primary(host.node).is_some());
        // A replica that has no primary to sync from does not sync, so it is neither added nor counted.
        let has_source = |row: &Row| {
            row.primary.is_some_and(|it| !table.is_gone(it) && grants.dead_ms(it.node).is_none())
                || !holds(Rule::SyncNeedsPrimary)
        };
        let mut counts: BTreeMap<NodeId, Count> = BTreeMap::new();
        for (_, row) in table.rows() {
            for assignment in
                row.assignments.iter().filter(|assignment| !table.is_gone(assignment.member))
            {
                let count = counts.entry(assignment.member.node).or_default();
                count.all += 1;
                count.syncing += usize::from(!assignment.in_sync && has_source(row));
            }
        }
        let (lost_zone, stand_ins) =
            (lost_one_of_two_zones(table, grants), self.stand_ins(table, grants, obstacles));
        let mut changes = Vec::new();
        // Only so many replicas sync at a time, so the shards that are closest to being lost come first.
        let mut rows: Vec<_> = table.rows().zip(&self.wanted).collect();
        rows.sort_by_cached_key(|((_, row), _)| {
            row.in_sync().filter(|it| !table.is_gone(*it) && stays_up(it.node, grants)).count()
        });
        for ((shard, row), wanted) in rows {
            let count = |node: NodeId| counts.get(&node).copied().unwrap_or_default();
            let is_ready = |node| grants.has_lease(node) && !self.recovery.is_pending(node);
            let is_free = |node| is_ready(node) && count(node).syncing < self.takes_max;
            let stays = |node| self.uncopied_node() != Some(node);
            let may = May {
                begin: &|node| is_free(node) || (is_ready(node) && holds(Rule::SyncNeedsPrimary)),
                take: &|node| has_source(row) && is_free(node) && stays(node),
                stay: &|node| grants.has_lease(node) && stays(node),
                fit: &|node| {
                    obstacles.replicas_max.get(&node).is_none_or(|it| count(node).all < *it)
                        || self.recovery.lane_with(node, shard).is_some()
                },
                be_primary: &|node| {
                    grants.may_be_primary(node) == Some(true) && !obstacles.relieved.contains(&node)
                },
            };
            let stand_in = stand_ins.get(&shard).copied().filter(|_| has_source(row));
            let recovery = &self.recovery;
            let shard = Placing { shard, row, wanted, table, may, recovery, lost_zone, stand_in };
            let released = self.restart.and_then(|it| it.release(row, table, grants));
            let step = released.or_else(|| shard.step(&self.hosts, grants, obstacles));
            let Some(step) = step.filter(|step| all_known || !matches!(step, Step::Prefer(_)))
            else {
                continue;
            };
            changes.push(RowChange { shard: shard.shard, version: row.version, step });
            if let Step::Add(member) = step {
                let count = counts.entry(member.node).or_default();
                (count.all, count.syncing) = (count.all + 1, count.syncing + 1);
            }
        }
        changes
    }
}

/// Begins all shards of a new cluster on the node that supplies its keys, each on the lane into which it was loaded. The
/// lanes keep their keys only under protocol 3.
pub(crate) fn begin_on_donor(node: NodeId, table: &Topology) -> Vec<RowChange> {
    let Some(facts) = table.node(node).filter(|_| table.speaks(3)) else { return Vec::new() };
    let begin = |(shard, row): (Shard, &Row)| {
        let member = Member { node, start: facts.start, lane: lane_in_runs(shard, facts.lanes) };
        RowChange { shard, version: row.version, step: Step::Begin(member) }
    };
    table.rows().map(begin).collect()
}

/// Whether a node has been without a lease for so long that others take its place.
pub(crate) fn is_replaced(node: NodeId, grants: &Grants) -> bool {
    grants.dead_ms(node).is_some_and(|dead_ms| dead_ms >= REPLACE_MS)
}

/// Whether the silence of a node is its own fault. Just after a time without a majority, all nodes look long dead.
pub(crate) fn trusts_deaths(grants: &Grants) -> bool {
    grants.granting_ms() >= REPLACE_MS || !holds(Rule::AbandonWithMajority)
}

/// In a cluster of two zones, the one whose nodes are all dead while the other runs.
fn lost_one_of_two_zones<'a>(table: &'a Topology, grants: &Grants) -> Option<&'a str> {
    let zones = table.zones();
    let is_dead = |zone: &&str| {
        let serving = table.nodes().filter(|(_, facts)| facts.standing == Standing::Serves);
        let mut its = serving.filter(|(_, facts)| facts.address.zone.name() == Some(zone));
        its.all(|(node, _)| grants.dead_ms(node).is_some())
    };
    let could_renew = grants.granting_ms() >= table.failure_timeout().lease_ms();
    (zones.len() == 2 && could_renew).then(|| zones.into_iter().find(is_dead)).flatten()
}

/// Whether a node is neither shutting down nor known to be dead.
fn stays_up(node: NodeId, grants: &Grants) -> bool {
    !grants.resigns(node) && grants.dead_ms(node).is_none()
}

/// The nodes that may hold replicas.
fn hosts(
    table: &Topology,
    grants: &Grants,
    obstacles: &Obstacles,
    awaited: Option<NodeId>,
) -> Vec<Host> {
    let is_expected = |node| {
        !is_replaced(node, grants)
            || (obstacles.room_at_shutdown.is_some() && may_return(node, awaited, table, grants))
    };
    let zones = Vec::from_iter(table.zones());
    let zone_of = |node| {
        zones.binary_search(&table.zone_of(node)?).ok().filter(|_| holds(Rule::ReplicasAcrossZones))
    };
    table
        .nodes()
        .filter(|(node, facts)| facts.standing == Standing::Serves && is_expected(*node))
        .map(|(node, facts)| Host { node, weight: facts.weight, zone: zone_of(node) })
        .collect()
}

/// A node that shuts down is probably restarting, and keeps its place while every shard has enough replicas elsewhere,
/// in number and in zones. Otherwise the replicas of all nodes that are down or shutting down move to the nodes that
/// stay. A node waits for that before it exits (`Topology::can_spare`).
fn without_scaled_down(all: Vec<Host>, table: &Topology, grants: &Grants) -> Vec<Host> {
    let copies = table.copies();
    let staying: Vec<Host> = all.iter().copied().filter(|it| stays_up(it.node, grants)).collect();
    let spare = ZoneLimits::new(&all, copies.count()).spare_replicas();
    let is_scaling_down = all.iter().any(|host| grants.resigns(host.node))
        && all.len() - staying.len() > spare.unwrap_or(copies.count() - copies.in_sync_min())
        && holds(Rule::StoppingNodesHoldNothing);
    if is_scaling_down && !staying.is_empty() { staying } else { all }
}

/// A node's claim to a place in the row of the layout `single`, the strongest first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Claim {
    Primary,
    InSync,
    Syncing,
    /// It has found the data in its journal.
    Found,
    /// It may still find it.
    Loading,
    Spare,
    /// A member that is leaving stays only if no spare can replace it.
    Leaving,
}

/// Chooses the members of the layout `single`, with the primary first. Members keep their roles for as long as they are
/// hosts and the zones allow it, because a new primary closes connections and a new replica copies everything. The
/// largest spare fills a gap.
fn place_single(
    row: &Row,
    table: &Topology,
    hosts: &[Host],
    grants: &Grants,
    obstacles: &Obstacles,
    recovery: &Recovery,
) -> Vec<Place> {
    let rank = |&Host { node, weight, .. }: &Host| {
        let is_its = |it: &&Assignment| it.member.node == node && !table.is_gone(it.member);
        let fits = !obstacles.replicas_max.contains_key(&node);
        let claim = match row.assignments.iter().find(is_its) {
            Some(it) if it.leaves => Claim::Leaving,
            Some(it) if row.primary == Some(it.member) => Claim::Primary,
            Some(it) if it.in_sync => Claim::InSync,
            Some(_) if fits => Claim::Syncing,
            None if fits && stays_up(node, grants) => match recovery.lane_with(node, STREAM_ROW) {
                Some(_) => Claim::Found,
                None if recovery.is_pending(node) => Claim::Loading,
                None => Claim::Spare,
            },
            // A full sync that cannot finish is given up. Its full node would make the primary refuse writes.
            Some(_) | None => return None,
        };
        Some((
            claim,
            !grants.has_lease(node),
            obstacles.broken_links_of(node),
            Reverse(weight),
            node,
        ))
    };
    let ranked: BTreeMap<_, Host> = hosts.iter().filter_map(|it| Some((rank(it)?, *it))).collect();
    let ranked: Vec<Host> = ranked.into_values().collect();
    let chosen = ZoneLimits::new(&ranked, table.copies().count()).choose(0..ranked.len());
    chosen.into_iter().map(|at| (ranked[at].node, STREAM_LANE)).collect()
}

/// The nodes that hold the shard and are not leaving it, with the primary first, and then those that have found it. The
/// home of a shifted shard counts as its primary.
fn holders(shard: Shard, row: &Row, table: &Topology, recovery: &Recovery) -> Vec<NodeId> {
    let stays = row
        .assignments
        .iter()
        .filter(|assignment| !assignment.leaves && !table.is_gone(assignment.member));
    let mut members: Vec<Member> = stays.map(|assignment| assignment.member).collect();
    let home =
        table.shifts().of(shard).map(|it| it.home).filter(|_| holds(Rule::CountShiftsAtHome));
    members.sort_by_key(|member| {
        let in_sync = row.assignment(*member).is_some_and(|assignment| assignment.in_sync);
        (home != Some(member.node), row.primary != Some(*member), !in_sync)
    });
    let mut finders: Vec<NodeId> =
        recovery.finders(shard).filter(|node| members.iter().all(|it| it.node != *node)).collect();
    finders.sort_by_key(|node| {
        (row.primary.is_none_or(|it| it.node != *node), row.in_sync().all(|it| it.node != *node))
    });
    members.into_iter().map(|member| member.node).chain(finders).collect()
}

/// What each node is currently allowed to do.
struct May<'a> {
    /// Start a shard empty. Nothing is copied for that, so `TAKES_MAX` does not apply.
    begin: &'a dyn Fn(NodeId) -> bool,
    take: &'a dyn Fn(NodeId) -> bool,
    /// Keep a replica that was marked as leaving.
    stay: &'a dyn Fn(NodeId) -> bool,
    /// Hold one more replica in its memory.
    fit: &'a dyn Fn(NodeId) -> bool,
    be_primary: &'a dyn Fn(NodeId) -> bool,
}

/// The planning state of one shard.
struct Placing<'a> {
    shard: Shard,
    row: &'a Row,
    wanted: &'a [Place],
    table: &'a Topology,
    may: May<'a>,
    recovery: &'a Recovery,
    /// See `lost_one_of_two_zones`.
    lost_zone: Option<&'a str>,
    /// See `Planner::stand_ins`.
    stand_in: Option<Member>,
}

impl Placing<'_> {
    fn step(&self, hosts: &[(Host, u16)], grants: &Grants, obstacles: &Obstacles) -> Option<Step> {
        let Self { row, wanted, table, may, .. } = self;
        // An unreachable node may still have the data. Only its removal or restart proves that the data is lost.
        let is_lost = row.in_sync().all(|member| {
            table.is_gone(member)
                || !(holds(Rule::EmptyWhenAllGone) || grants.has_lease(member.node))
        });
        let first_ready = || {
            let mut ready = wanted.iter().filter(|(node, _)| (may.begin)(*node));
            ready.find_map(|place| self.member(*place))
        };
        if !obstacles.has_journals && self.is_abandoned(grants, obstacles) {
            return first_ready().map(Step::Abandon);
        }
        if table.is_orphaned(row) {
            match self.recovery.verdict(self.shard, row, wanted) {
                Verdict::WaitFor(_) => return None,
                Verdict::Revive(member) => return Some(Step::Revive(member)),
                Verdict::BeginEmpty => {}
            }
        }
        if is_lost {
            return first_ready().map(Step::Begin);
        }
        if let Some(step) = self.release_from_lost_zone().or_else(|| self.keep_wanted()) {
            return Some(step);
        }
        if let Some(place) = self.new_replica(hosts) {
            return self.member(place).map(Step::Add);
        }
        // Assignments of earlier starts are obsolete. So is a full sync to a node that has been replaced, and it would keep
        // its primary from beginning others.
        let is_obsolete = |member: Member| {
            table.is_gone(member)
                || (is_replaced(member.node, grants)
                    && wanted.iter().all(|place| place.0 != member.node)
                    && holds(Rule::EndSyncsToDeadNodes))
        };
        let gone = |assignment: &&Assignment| !assignment.in_sync && is_obsolete(assignment.member);
        if let Some(assignment) = row.assignments.iter().find(gone) {
            return Some(Step::Leave(assignment.member));
        }
        // A primary that some nodes cannot reach hands over to the replica that the most nodes reach.
        let broken = |member: &Member| obstacles.broken_links_of(member.node);
        let successors = row.assignments.iter().filter(|assignment| {
            let Assignment { member, in_sync, leaves, .. } = **assignment;
            in_sync && !leaves && !table.is_gone(member) && (may.be_primary)(member.node)
        });
        let best = successors.map(|assignment| assignment.member).min_by_key(broken);
        let primary = row.primary?;
        if let Some(best) = best.filter(|best| broken(best) < broken(&primary)) {
            return (row.preferred != Some(best)).then_some(Step::Prefer(best));
        }
        let is_reached = |member: &Member| best.is_none_or(|it| broken(member) <= broken(&it));
        let is_new = |member: &Member| *member != primary && row.preferred != Some(*member);
        if let Some(stand_in) = self.stand_in.filter(is_reached).filter(is_new) {
            return Some(Step::Prefer(stand_in));
        }
        self.finish_move(primary, grants, is_reached)
    }

    /// With `copies 1` or `abandon-shards-after`, a shard does not wait for nodes that stay down.
    fn is_abandoned(&self, grants: &Grants, obstacles: &Obstacles) -> bool {
        let Self { row, table, .. } = self;
        let is_replaced = |Member { node, .. }| {
            is_replaced(node, grants)
                && (table.copies() == Copies::ONE || obstacles.abandoned.contains(&node))
        };
        trusts_deaths(grants)
            && row.in_sync().any(is_replaced)
            && row.in_sync().all(|member| is_replaced(member) || table.is_gone(member))
    }

    /// Writes need not wait for a zone guard if no running node could take its place.
    fn release_from_lost_zone(&self) -> Option<Step> {
        let (Self { row, table, .. }, zone) = (self, self.lost_zone?);
        let mut lost = row.in_sync().filter(|it| table.zone_of(it.node) == Some(zone));
        lost.find(|it| zones::is_zone_guard(table, row, *it)).map(Step::Leave)
    }

    /// A leaving replica that is wanted again could not become the primary, and might never be dropped.
    fn keep_wanted(&self) -> Option<Step> {
        let mut wanted = self.wanted.iter().filter_map(|(node, _)| self.assignment_of(*node));
        let leaving = wanted.find(|it| it.leaves && (self.may.stay)(it.member.node))?;
        Some(Step::Stay(leaving.member))
    }

    fn member(&self, (node, lane): Place) -> Option<Member> {
        let found = self.recovery.lane_with(node, self.shard).filter(|_| !self.table.is_single());
        let lane = found.unwrap_or(lane);
        Some(Member { node, start: self.table.node(node)?.start, lane })
    }

    fn assignment_of(&self, node: NodeId) -> Option<&Assignment> {
        let mut assignments = self.row.assignments.iter();
        assignments.find(|assignment| {
            assignment.member.node == node && !self.table.is_gone(assignment.member)
        })
    }

    /// Where the next replica goes: to a wanted node, or if it does not fit there, to any other in the zone that has
    /// the fewest.
    fn new_replica(&self, hosts: &[(Host, u16)]) -> Option<Place> {
        let Self { may, .. } = self;
        let can_take =
            |node| self.assignment_of(node).is_none() && (may.take)(node) && (may.fit)(node);
        let mut missing =
            self.wanted.iter().filter(|(node, _)| self.assignment_of(*node).is_none());
        if let Some(place) = missing.clone().find(|(node, _)| can_take(*node)) {
            return Some(*place);
        }
        let holding =
            || hosts.iter().filter(|(host, _)| self.assignment_of(host.node).is_some()).count();
        if !missing.any(|(node, _)| !(may.fit)(*node)) || holding() >= self.wanted.len() {
            return None;
        }
        let in_zone_of = |node| {
            let zone = self.table.zone_of(node)?;
            let members = self.row.assignments.iter().map(|it| it.member.node);
            Some(members.filter(|it| self.table.zone_of(*it) == Some(zone)).count())
        };
        let able = hosts.iter().filter(|(host, _)| can_take(host.node));
        let (host, lanes) = able.min_by_key(|(host, _)| in_zone_of(host.node))?;
        Some((host.node, lane_in_runs(self.shard, *lanes)))
    }

    /// Once all wanted replicas are in sync, moves the primary and then drops the replicas that are left over.
    fn finish_move(
        &self,
        primary: Member,
        grants: &Grants,
        is_reached: impl Fn(&Member) -> bool,
    ) -> Option<Step> {
        let Self { row, table, may, .. } = self;
        let in_sync =
            |(node, _): &Place| self.assignment_of(*node).filter(|assignment| assignment.in_sync);
        let wanted =
            self.wanted.iter().map(|place| in_sync(place).map(|assignment| assignment.member));
        let wanted: Vec<Member> = wanted.collect::<Option<_>>()?;
        // If the wanted primary is shutting down, the current one stays. Choosing a new substitute each time would move
        // shards back and forth.
        let present = wanted.iter().filter(|member| **member == primary);
        let mut candidates =
            self.stand_in.iter().chain(wanted.first()).chain(present).chain(&wanted);
        let first = candidates.find(|member| (may.be_primary)(member.node) && is_reached(member));
        let first = *first.or(wanted.first().filter(|member| is_reached(member)))?;
        let is_primary = primary == first && row.preferred.is_none();
        if !is_primary && row.preferred != Some(first) {
            return Some(Step::Prefer(first));
        }
        // A placement in one zone may rest on nodes that only seem dead.
        let is_certain = || {
            trusts_deaths(grants)
                || table.nodes().all(|(node, facts)| {
                    facts.standing != Standing::Serves || grants.has_lease(node)
                })
        };
        let all_stay =
            || row.assignments.iter().all(|it| !it.leaves || !wanted.contains(&it.member));
        let may_leave =
            |member| !zones::is_zone_guard(table, row, member) || (all_stay() && is_certain());
        let surplus = |assignment: &&Assignment| {
            !assignment.leaves
                && !wanted.contains(&assignment.member)
                && !table.is_gone(assignment.member)
                && may_leave(assignment.member)
        };
        row.assignments.iter().find(surplus).map(|assignment| Step::Leave(assignment.member))
    }
}

#[cfg(test)]
mod tests {
    use ringlane_base::{LaneId, Millis};

    use super::*;
    use crate::lease::{LogIndex, Question};
    use crate::settings::FailureTimeout;
    use crate::topology::Address;
    use crate::{Entry, NodeFacts, Start};

    const OVER_MS: u64 = FailureTimeout::DEFAULT.over_ms();

    fn member(node: u64, start: u32) -> Member {
        Member { node: NodeId(node), start: Start(start), lane: LaneId(0) }
    }

    /// Adds a node with this start number and a lease.
    fn start(table: &mut Topology, grants: &mut Grants, node: u64, start: u32, resigns: bool) {
        let (start, standing, address) = (Start(start), Standing::Serves, Address::default());
        let facts = NodeFacts { start, lanes: 1, weight: 1, standing, address };
        table.apply(&Entry::Node { node: NodeId(node), facts });
        let question = Question { start, asked_at: Millis(0), read: LogIndex(0), resigns };
        let round = grants.asked(NodeId(node), question).expect("none is open");
        grants.confirmed(round, Some(LogIndex(0)));
    }

    /// Applies a step to every shard.
    fn apply(table: &mut Topology, step: Step) {
        let change = |(shard, row): (Shard, &Row)| RowChange { shard, version: row.version, step };
        let changes = table.rows().map(change).collect();
        assert_eq!(table.apply(&Entry::Rows(changes)), [], "{step:?}");
    }

    fn plan(table: &Topology, grants: &Grants) -> Vec<RowChange> {
        Planner::default().plan(table, grants, &Obstacles::default())
    }

    /// Applies the plan until it is empty, and lets every new replica catch up at once.
    fn settle(table: &mut Topology, grants: &Grants) {
        settle_despite(table, grants, &Obstacles::default());
    }

    fn settle_despite(table: &mut Topology, grants: &Grants, obstacles: &Obstacles) {
        settle_with(&mut Planner::default(), table, grants, obstacles);
    }

    fn settle_with(
        planner: &mut Planner,
        table: &mut Topology,
        grants: &Grants,
        obstacles: &Obstacles,
    ) {
        for _ in 0..100 {
            let changes = planner.plan(table, grants, obstacles);
            if changes.is_empty() {
                return;
            }
            for RowChange { shard, step, .. } in changes {
                let then = match step {
                    Step::Add(member) => Some(Step::InSync(member)),
                    Step::Prefer(member) => Some(Step::Promote(member)),
                    _ => None,
                };
                for step in [step].into_iter().chain(then) {
                    let version = table.row(shard).unwrap().version;
                    table.apply(&Entry::Rows(vec![RowChange { shard, version, step }]));
                }
            }
        }
        panic!("the plan does not come to an end");
    }

    /// So many nodes, with all replicas in sync.
    fn settled(nodes: u64) -> (Topology, Grants) {
        let (mut table, mut grants) = (Topology::with_shards(2 * TAKES_MAX), Grants::default());
        (1..=nodes).for_each(|node| start(&mut table, &mut grants, node, 1, false));
        settle(&mut table, &grants);
        (table, grants)
    }

    fn steps(table: &Topology, grants: &Grants) -> Vec<Step> {
        plan(table, grants).iter().map(|change| change.step).collect()
    }

    #[test]
    fn all_shards_start_empty_if_all_nodes_restart_during_a_sync() {
        let (mut table, mut grants) = (Topology::with_shards(TAKES_MAX + 1), Grants::default());
        for node in 1..=2 {
            start(&mut table, &mut grants, node, 1, false);
        }
        apply(&mut table, Step::Begin(member(1, 1)));
        apply(&mut table, Step::Add(member(2, 1)));
        for node in 1..=2 {
            start(&mut table, &mut grants, node, 2, false);
        }
        let steps = steps(&table, &grants);
        assert_eq!(steps.len(), TAKES_MAX + 1);
        assert!(steps.iter().all(|step| matches!(step, Step::Begin(_))), "{steps:?}");
    }

    #[test]
    fn a_new_leader_returns_no_primary_to_a_node_that_shuts_down() {
        let (mut table, mut grants) = (Topology::with_shards(1), Grants::default());
        for node in 1..=2 {
            start(&mut table, &mut grants, node, 1, node == 1);
        }
        apply(&mut table, Step::Begin(member(1, 1)));
        apply(&mut table, Step::Add(member(2, 1)));
        apply(&mut table, Step::InSync(member(2, 1)));
        assert_eq!(steps(&table, &grants), [Step::Prefer(member(2, 1))]);
        let mut fresh = Grants::default();
        start(&mut table, &mut fresh, 2, 1, false);
        assert_eq!(steps(&table, &fresh), [], "it has not heard of the other yet");
        start(&mut table, &mut fresh, 1, 1, true);
        assert_eq!(steps(&table, &fresh), [Step::Prefer(member(2, 1))]);
    }

    #[test]
    fn shards_begin_empty_once_a_node_that_is_missing_after_a_power_loss_is_removed() {
        let (mut table, mut grants) = settled(3);
        (0..=OVER_MS / 50).for_each(|at| grants.tick(Millis(at * 50)));
        (1..=2).for_each(|node| start(&mut table, &mut grants, node, 2, false));
        assert_eq!(steps(&table, &grants), [], "only the missing node could give a copy");

        // Earlier versions have added such replicas to the table.
        for node in 1..=2 {
            apply(&mut table, Step::Add(member(node, 2)));
        }
        let facts = table.node(NodeId(3)).unwrap().clone();
        let facts = NodeFacts { standing: Standing::Removed, ..facts };
        table.apply(&Entry::Node { node: NodeId(3), facts });
        let steps = steps(&table, &grants);
        assert_eq!(steps.len(), 2 * TAKES_MAX);
        assert!(steps.iter().all(|step| matches!(step, Step::Begin(_))), "{steps:?}");
    }

    #[test]
    fn one_node_that_shuts_down_moves_no_replica() {
        let (mut table, mut grants) = settled(6);
        start(&mut table, &mut grants, 6, 1, true);
        let steps = steps(&table, &grants);
        assert!(!steps.is_empty(), "it hands over its primaries");
        assert!(steps.iter().all(|step| matches!(step, Step::Prefer(_))), "{steps:?}");
    }

    /// The numbers of primaries of the nodes that have any, in ascending order.
    fn primary_counts(table: &Topology) -> Vec<usize> {
        let census = crate::census::Census::of(table, |_| true);
        let mut counts: Vec<usize> = census.nodes.values().map(|it| it.primaries).collect();
        counts.retain(|count| *count > 0);
        counts.sort_unstable();
        counts
    }

    fn assert_shared_evenly(table: &Topology, nodes: u64, case: &str) {
        let counts = primary_counts(table);
        let is_even = counts.len() as u64 == nodes && counts[counts.len() - 1] - counts[0] <= 1;
        assert!(is_even, "{case}: {counts:?}");
    }

    /// Gives each primary of this node to its first replica, and drops the node's replicas.
    fn leave_unevenly(table: &mut Topology, node: u64) {
        let gone = member(node, 1);
        let change =
            |(shard, row): (Shard, &Row), step| RowChange { shard, version: row.version, step };
        let led = table.rows().filter(|(_, row)| row.primary == Some(gone));
        let successor = |row: &Row| row.in_sync().filter(|it| *it != gone).min().unwrap();
        let promotions = led.map(|it| change(it, Step::Promote(successor(it.1)))).collect();
        assert_eq!(table.apply(&Entry::Rows(promotions)), []);
        let held = table.rows().filter(|(_, row)| row.assignment(gone).is_some());
        let drops = held.map(|it| change(it, Step::Drop(gone))).collect();
        assert_eq!(table.apply(&Entry::Rows(drops)), []);
    }

    #[test]
    fn the_other_nodes_share_the_primaries_of_a_node_that_shuts_down() {
        for (nodes, away) in [(3, 1), (3, 2), (3, 3), (5, 1), (5, 4)] {
            let (mut table, mut grants) = settled(nodes);
            start(&mut table, &mut grants, away, 1, true);
            let moves = steps(&table, &grants).len();
            assert!(moves <= (2 * TAKES_MAX).div_ceil(nodes as usize), "only its primaries move");
            settle(&mut table, &grants);
            assert_shared_evenly(&table, nodes - 1, &format!("node {away} of {nodes}"));
        }
    }

    #[test]
    fn the_primaries_of_a_node_that_is_down_or_loading_are_evened_out() {
        for (nodes, is_loading) in [(3, false), (3, true), (5, false), (5, true)] {
            let ((mut table, mut grants), mut planner) = (settled(nodes), Planner::default());
            assert_eq!(planner.plan(&table, &grants, &Obstacles::default()), []);
            leave_unevenly(&mut table, 2);
            (0..=OVER_MS / 50).for_each(|at| grants.tick(Millis(at * 50)));
            for node in (1..=nodes).filter(|node| *node != 2) {
                start(&mut table, &mut grants, node, 1, false);
            }
            if is_loading {
                start(&mut table, &mut grants, 2, 2, false);
                planner.recovery_mut().note(NodeId(2), Start(2), None);
            }
            settle_with(&mut planner, &mut table, &grants, &Obstacles::default());
            assert_shared_evenly(
                &table,
                nodes - 1,
                &format!("{nodes} nodes, loading: {is_loading}"),
            );
        }
    }

    #[test]
    fn a_node_that_has_just_returned_gets_its_share_when_the_next_one_is_gone() {
        let ((mut table, mut grants), mut planner) = (settled(3), Planner::default());
        assert_eq!(planner.plan(&table, &grants, &Obstacles::default()), []);
        leave_unevenly(&mut table, 3);
        apply(&mut table, Step::InSync(member(3, 1)));
        start(&mut table, &mut grants, 2, 1, true);
        leave_unevenly(&mut table, 2);
        settle_with(&mut planner, &mut table, &grants, &Obstacles::default());
        assert_shared_evenly(&table, 2, "the second node is gone");
    }

    #[test]
    fn the_replicas_of_several_nodes_that_shut_down_move_to_those_that_stay() {
        for (nodes, staying) in [(6, 3), (7, 3), (5, 3), (4, 1)] {
            let (mut table, mut grants) = settled(nodes);
            (staying + 1..=nodes).for_each(|node| start(&mut table, &mut grants, node, 1, true));
            let kept = |row: &Row| row.in_sync().filter(|it| it.node.0 <= staying).count();
            let first_steps = plan(&table, &grants);
            for (shard, _) in table.rows().filter(|(_, row)| kept(row) == 0) {
                let adds = |it: &RowChange| it.shard == shard && matches!(it.step, Step::Add(_));
                assert!(first_steps.iter().any(adds), "{shard:?} would be lost, and has to wait");
            }
            settle(&mut table, &grants);
            for (shard, row) in table.rows() {
                assert_eq!(kept(row), staying as usize, "{nodes} nodes, {shard:?}: {row:?}");
                assert!(row.primary.unwrap().node.0 <= staying, "{row:?}");
            }
        }
    }

    /// What the primary of a shard asks for next, as its replicas catch up.
    fn next_request(row: &Row) -> Option<Step> {
        let assignment = |is_it: fn(&&Assignment) -> bool| {
            row.assignments.iter().find(is_it).map(|assignment| assignment.member)
        };
        let syncs = assignment(|assignment| !assignment.in_sync).map(Step::InSync);
        syncs
            .or(row.preferred.map(Step::Promote))
            .or(assignment(|assignment| assignment.leaves).map(Step::Drop))
    }

    #[test]
    fn a_join_copies_nothing_in_vain_however_slowly_the_shards_follow() {
        for seed in 0..10 {
            let ((mut table, mut grants), mut planner) = (settled(3), Planner::default());
            (4..=5).for_each(|node| start(&mut table, &mut grants, node, 1, false));
            let (mut random, mut added) = (fastrand::Rng::with_seed(seed), 0);
            for _ in 0..200 {
                let changes = planner.plan(&table, &grants, &Obstacles::default());
                added += changes.iter().filter(|it| matches!(it.step, Step::Add(_))).count();
                table.apply(&Entry::Rows(changes));
                let ask = |(shard, row): (Shard, &Row)| {
                    Some(RowChange { shard, version: row.version, step: next_request(row)? })
                };
                let asked = table.rows().filter(|_| random.u8(..3) == 0).filter_map(ask).collect();
                table.apply(&Entry::Rows(asked));
            }
            assert_eq!(plan(&table, &grants), [], "seed {seed}");
            let assignments = table.rows().flat_map(|(_, row)| &row.assignments);
            assert_eq!(
                added,
                assignments.filter(|assignment| assignment.member.node.0 > 3).count(),
                "seed {seed}"
            );
        }
    }

    #[test]
    fn no_lane_is_primary_of_more_than_one_shard_above_the_mean() {
        let (mut table, mut grants) = (Topology::default(), Grants::default());
        for node in 1..=10 {
            start(&mut table, &mut grants, node, 1, false);
            let facts = NodeFacts { lanes: 16, ..table.node(NodeId(node)).unwrap().clone() };
            table.apply(&Entry::Node { node: NodeId(node), facts });
            settle(&mut table, &grants);
            let mut primaries: BTreeMap<Member, usize> = BTreeMap::new();
            for (_, row) in table.rows() {
                *primaries.entry(row.primary.unwrap()).or_default() += 1;
            }
            let (most, mean) = (*primaries.values().max().unwrap(), 64.0 / node as f64);
            assert!(most as f64 <= mean + 1.0, "{node} nodes: {most} against {mean}");
        }
    }

    /// Nodes with these numbers of lanes, which have joined in groups of this size.
    fn settled_with_lanes(lanes: &[u16], together: usize) -> (Topology, Grants) {
        let (mut table, mut grants) = (Topology::default(), Grants::default());
        for (node, &count) in (1..).zip(lanes) {
            start(&mut table, &mut grants, node, 1, false);
            let facts = NodeFacts { lanes: count, ..table.node(NodeId(node)).unwrap().clone() };
            table.apply(&Entry::Node { node: NodeId(node), facts });
            if (node as usize).is_multiple_of(together) {
                settle(&mut table, &grants);
            }
        }
        (table, grants)
    }

    fn count_by_lane(members: impl Iterator<Item = Member>) -> BTreeMap<Member, usize> {
        let mut counts = BTreeMap::new();
        members.for_each(|member| *counts.entry(member).or_default() += 1);
        counts
    }

    #[test]
    fn a_lane_replicates_to_its_partners() {
        for (lanes, together, strays_percent_max) in [
            (&[8; 3][..], 1, 0),
            (&[8; 3], 3, 0),
            (&[8; 4], 1, 0),
            (&[2, 4, 8], 1, 0),
            (&[8, 3, 5], 3, 3),
            (&[4; 12], 12, 0),
            (&[8; 12], 1, 8),
        ] {
            let (table, _) = settled_with_lanes(lanes, together);
            let lanes_of = |it: Member| lanes[it.node.0 as usize - 1];
            let ends_before = |one: Member, other: Member| {
                (one.lane.0 + 1) * lanes_of(other) <= other.lane.0 * lanes_of(one)
            };
            let is_stray = |row: &Row, it| {
                ends_before(row.primary.unwrap(), it) || ends_before(it, row.primary.unwrap())
            };
            let strays = table
                .rows()
                .flat_map(|(_, row)| row.in_sync().filter(move |it| is_stray(row, *it)));
            let strays = strays.count();
            assert!(strays * 100 <= strays_percent_max * 2 * SHARD_COUNT, "{lanes:?}: {strays}");
            for (member, count) in count_by_lane(table.rows().filter_map(|(_, row)| row.primary)) {
                let mean = SHARD_COUNT as f64 / lanes.len() as f64 / f64::from(lanes_of(member));
                assert!((count as f64 - mean).abs() < 1.5, "{lanes:?}: {member:?} has {count}");
            }
        }
    }

    #[test]
    fn the_lanes_share_the_primaries_of_a_node_that_is_away() {
        for nodes in [3, 4, 6] {
            let (mut table, mut grants) = settled_with_lanes(&vec![8; nodes], nodes);
            let question =
                Question { start: Start(1), asked_at: Millis(0), read: LogIndex(0), resigns: true };
            let round = grants.asked(NodeId(1), question).expect("none is open");
            grants.confirmed(round, Some(LogIndex(0)));
            settle(&mut table, &grants);
            let counts = count_by_lane(table.rows().filter_map(|(_, row)| row.primary));
            let mean = SHARD_COUNT as f64 / (8 * (nodes - 1)) as f64;
            assert_eq!(counts.len(), 8 * (nodes - 1));
            assert!(counts.values().all(|it| (*it as f64 - mean).abs() < 2.0), "{counts:?}");
        }
    }

    #[test]
    fn cpu_time_of_a_placement() {
        const RUNS: u32 = 10;
        let cpu_time = || {
            let text = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap();
            std::time::Duration::from_nanos(text.split(' ').next().unwrap().parse().unwrap())
        };
        for (nodes, lanes, zones) in [(100, 8, 1), (100, 8, 3), (1000, 1, 1), (1000, 1, 3)] {
            let (mut table, mut grants) = (Topology::default(), Grants::default());
            for (event, joining) in [("start", 1..nodes), ("join", nodes..nodes + 1)] {
                for node in joining {
                    start(&mut table, &mut grants, node, 1, false);
                    let mut facts =
                        NodeFacts { lanes, ..table.node(NodeId(node)).unwrap().clone() };
                    facts.address.zone = zones::Zone::new(&(node % zones).to_string());
                    table.apply(&Entry::Node { node: NodeId(node), facts });
                }
                let began = cpu_time();
                (0..RUNS).for_each(|_| assert_ne!(plan(&table, &grants), []));
                println!(
                    "{nodes} nodes of {lanes} lanes in {zones} zones, {event}: {:?}",
                    cpu_time().saturating_sub(began) / RUNS
                );
                settle(&mut table, &grants);
            }
        }
    }

    #[test]
    fn the_ends_of_a_broken_link_are_primaries_again_only_once_it_works() {
        let (mut table, grants) = settled(3);
        let primaries_of_third = |table: &Topology| {
            table.rows().filter(|(_, row)| row.primary == Some(member(3, 1))).count()
        };
        let broken_links = BTreeSet::from([(NodeId(1), NodeId(2))]);
        settle_despite(&mut table, &grants, &Obstacles { broken_links, ..Obstacles::default() });
        assert_eq!(primaries_of_third(&table), 2 * TAKES_MAX);
        settle(&mut table, &grants);
        assert!(primaries_of_third(&table).abs_diff(2 * TAKES_MAX / 3) <= 1);
    }

    #[test]
    fn a_replica_that_does_not_fit_goes_to_another_node_or_nowhere() {
        for (nodes, replicas) in [(4, 3 * 256), (3, 2 * 256 + 10)] {
            let (mut table, mut grants) = (Topology::with_shards(256), Grants::default());
            (1..=nodes).for_each(|node| start(&mut table, &mut grants, node, 1, false));
            apply(&mut table, Step::Begin(member(1, 1)));
            let replicas_max = BTreeMap::from([(NodeId(2), 10)]);
            settle_despite(
                &mut table,
                &grants,
                &Obstacles { replicas_max, ..Obstacles::default() },
            );
            let assignments =
                || table.rows().flat_map(|(_, row)| &row.assignments).filter(|it| !it.leaves);
            assert_eq!(
                assignments().filter(|assignment| assignment.member.node == NodeId(2)).count(),
                10
            );
            assert_eq!(assignments().count(), replicas, "{nodes} nodes");
        }
    }
}
