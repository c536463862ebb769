//! Holds the state and makes the decisions of the Raft leader: leases, failovers, moves, shifts of load, voters, and the
//! removal of nodes that stay down. It sends nothing itself.

use std::collections::{BTreeMap, BTreeSet};

use ringlane_base::Millis;

use crate::balance::{self, Obstacles, Planner};
use crate::census::Census;
use crate::documents::DocumentChange;
use crate::durable::{Inventory, Recovery};
use crate::failover::Reports;
use crate::hot_shards::{Balancer, Meter, Traffic};
use crate::ids::{NodeId, Shard, Start};
use crate::layout::{Layout, STREAM_ROW};
use crate::layout_driver::LayoutDriver;
use crate::lease::{Answer, Grants, LogIndex, Question, Round};
use crate::rules::{Rule, holds};
use crate::settings::SettingsChange;
use crate::slow_nodes::{Findings, SlowNodes};
use crate::succession::{LeaderId, Succession, Term};
use crate::throttle::Throttle;
use crate::topology::{Entry, NodeFacts, RowChange, Standing, Topology};
use crate::usage::{Usage, Usages};
use crate::voters::{self, VOTERS_KEPT};

/// How often the leader looks for something to change.
const PLAN_MS: u64 = 100;

/// A change that has not taken effect after this time is proposed again.
pub const AGAIN_MS: u64 = 500;

/// How long the leader waits for a proposed entry before it takes it for lost.
const AWAITED_MS_MAX: u64 = 2000;

/// How long the other nodes may take to reach a node that is back, and to report that.
const STALE_REPORT_MS: u64 = 2000;

/// The settings of a node that count while it is the Raft leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaderOptions {
    pub evicts_on_shutdown: bool,
    pub relieves_slow_nodes: bool,
    /// The setting `abandon-shards-after`. 0 means never.
    pub abandon_after_seconds: u32,
}

impl Default for LeaderOptions {
    fn default() -> Self {
        Self { evicts_on_shutdown: true, relieves_slow_nodes: true, abandon_after_seconds: 0 }
    }
}

#[allow(clippy::struct_excessive_bools, reason = "the flags are independent")]
#[derive(Clone, Debug, Default)]
pub struct Leader {
    grants: Grants,
    succession: Succession,
    slow_nodes: SlowNodes,
    /// The end of the log when a majority first confirmed this leader.
    inherited: Option<LogIndex>,
    reports: Reports,
    planner: Planner,
    layout: LayoutDriver,
    /// No shard may begin yet, because a new cluster does not have its layout.
    awaits_first_layout: bool,
    /// No shard may begin yet, because a new cluster does not have its classes, its users or the TLS ports of its
    /// nodes.
    awaits_configuration: bool,
    /// The node on which the shards of a new cluster begin, because it has their keys.
    donor: Option<NodeId>,
    proposed_documents: Throttle,
    usages: Usages,
    meter: Meter,
    balancer: Balancer,
    has_own_journal: bool,
    options: LeaderOptions,
    /// The replicas that each node had in sync at the last plan.
    replicas: BTreeMap<NodeId, usize>,
    asked: BTreeMap<Shard, RowChange>,
    /// What was proposed a moment ago.
    proposed: BTreeMap<Shard, Vec<(RowChange, Millis)>>,
    /// When changes of rows were proposed, if no entry has been committed since. Only one such entry is in flight at a
    /// time, and further changes gather for the next, because Raft confirms no lease before it has written its queue.
    awaited_since: Option<Millis>,
    planned_at: Option<Millis>,
    /// The inputs of the last plan, if it found nothing to change and no entry has been committed since.
    idle_with: Option<Circumstances>,
    /// At the last check every voter had a lease, and the voters were the wanted ones.
    has_all_voters: bool,
    /// Since when each node has been dead, in `Grants::ran_ms`.
    away: BTreeMap<(NodeId, Start), u64>,
    /// A version of the settings, and when this leader first saw it, in `Grants::ran_ms`.
    settings_seen: Option<(u64, u64)>,
    /// When it last proposed an entry that is not about rows.
    tidied_at: Option<Millis>,
}

/// All that a plan depends on besides the table.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Circumstances {
    /// For each node: whether it has a lease, is dead, is being replaced, and may have primaries.
    nodes: Vec<(bool, bool, bool, Option<bool>)>,
    obstacles: Obstacles,
    trusts_deaths: bool,
}

impl Leader {
    pub fn new(table: &Topology) -> Self {
        let mut leader =
            Self { planner: Planner::for_shards(table.layout().shards()), ..Self::default() };
        leader.follow(table, LogIndex::default());
        leader
    }

    pub fn grants(&self) -> &Grants {
        &self.grants
    }

    pub fn usages(&self) -> &Usages {
        &self.usages
    }

    pub fn meter(&self) -> &Meter {
        &self.meter
    }

    pub fn reports(&mut self) -> &mut Reports {
        &mut self.reports
    }

    pub fn recovery(&self) -> &Recovery {
        self.planner.recovery()
    }

    pub fn note_inventory(&mut self, node: NodeId, start: Start, inventory: Option<Inventory>) {
        if self.planner.recovery_mut().note(node, start, inventory) {
            self.idle_with = None;
        }
    }

    pub fn note_unloadable(&mut self, node: NodeId, start: Start) {
        self.planner.recovery_mut().note_unloadable(node, start);
    }

    pub fn set_options(&mut self, options: LeaderOptions) {
        self.options = options;
    }

    pub fn slow_nodes(&self) -> &SlowNodes {
        &self.slow_nodes
    }

    pub fn note_findings(&mut self, observer: NodeId, findings: Findings) {
        self.slow_nodes.note(observer, findings, self.grants.ran_ms());
    }

    /// See `Succession::begin`.
    pub fn begin_succession(&mut self, term: Term, voters: &BTreeSet<NodeId>) {
        self.succession.begin(term, voters);
    }

    /// Takes a node's report that it has answered no leader before this one for so long.
    pub fn note_quiet(&mut self, node: NodeId, leader: LeaderId, quiet_ms: u64, now: Millis) {
        self.grants.tick(now);
        let before_ms = quiet_ms.saturating_sub(self.grants.ran_ms());
        if let Some(ms) = self.succession.note(node, leader, before_ms) {
            self.grants.set_head_start(ms);
        }
    }

    pub fn note_own_journal(&mut self, has_journal: bool) {
        self.has_own_journal = has_journal;
    }

    /// Whether the last plan found nothing to change.
    pub fn is_idle(&self) -> bool {
        self.idle_with.is_some()
    }

    pub fn has_all_voters(&self) -> bool {
        self.has_all_voters || !holds(Rule::SettleWithAllVoters)
    }

    /// `restarted` is the node whose new start the entry records.
    pub fn note_entry(&mut self, restarted: Option<NodeId>) {
        (self.idle_with, self.awaited_since) = (None, None);
        // A new Raft leader has not seen it down, but may still get reports about its previous start.
        self.usages.excuse(restarted.into_iter(), self.grants.ran_ms());
    }

    pub fn note_request(&mut self, change: RowChange) {
        self.asked.insert(change.shard, change);
    }

    pub fn note_usage(&mut self, node: NodeId, usage: Usage) {
        self.usages.note(node, usage, self.replicas.get(&node).copied().unwrap_or(0));
    }

    pub fn note_traffic(&mut self, node: NodeId, traffic: Traffic) {
        self.meter.note(node, traffic);
    }

    /// See `Grants::asked`.
    pub fn asked(&mut self, node: NodeId, question: Question) -> Option<Round> {
        self.grants.asked(node, question)
    }

    /// See `Grants::confirmed`. `read` is the index of the last entry that was applied to `table`.
    pub fn confirmed(
        &mut self,
        round: Round,
        last: Option<LogIndex>,
        table: &Topology,
        read: LogIndex,
    ) -> (Vec<(NodeId, Answer)>, Option<Round>) {
        self.inherited = self.inherited.or(last);
        self.follow(table, read);
        // Only a node that was removed has its primaries replaced while it has a lease.
        for (node, _) in table.nodes().filter(|(_, it)| it.standing == Standing::Removed) {
            self.grants.require(node, read);
        }
        let before = self.grants.leases();
        let confirmed = self.grants.confirmed(round, last);
        if self.grants.leases() != before {
            self.idle_with = None;
        }
        confirmed
    }

    fn follow(&mut self, table: &Topology, read: LogIndex) {
        let is_behind = self.inherited.is_none_or(|inherited| read < inherited);
        self.grants.follow(table.failure_timeout(), table.longest_lease(), is_behind);
    }

    /// Lets time pass, and tells whether it is time to plan.
    pub fn is_due(&mut self, table: &Topology, read: LogIndex, now: Millis) -> bool {
        self.follow(table, read);
        self.grants.tick(now);
        let is_due = has_passed(self.planned_at, PLAN_MS, now);
        if is_due {
            self.planned_at = Some(now);
        }
        is_due
    }

    /// See `Grants::begin`.
    pub fn begin_round(&mut self) -> Option<Round> {
        self.grants.begin()
    }

    /// Gives a cluster in which no shard has begun its layout.
    pub fn bootstrap_as(&mut self, layout: Layout, table: &Topology, read: LogIndex, now: Millis) {
        let state = table.layout();
        self.awaits_first_layout =
            state.version() == 0 && state.current() != layout && !table.has_begun();
        // The table of an old cluster also looks new while its log is being replayed.
        let is_current = self.inherited.is_some_and(|inherited| read >= inherited);
        if self.awaits_first_layout && is_current && table.speaks(3) {
            self.change_layout(layout, table, now);
        }
    }

    /// Keeps the shards of a new cluster from beginning while the table lacks a part of the configuration.
    pub fn await_configuration(&mut self, is_incomplete: bool, table: &Topology) {
        self.awaits_configuration = is_incomplete && !table.has_begun();
    }

    pub fn set_donor(&mut self, donor: Option<NodeId>) {
        self.donor = donor;
    }

    /// An entry with this change, unless it cannot apply or another one has just been proposed.
    pub fn change_document(
        &mut self,
        change: DocumentChange,
        table: &Topology,
        now: Millis,
    ) -> Option<Entry> {
        let again_ms = table.failure_timeout().stretch(AGAIN_MS);
        let is_due =
            change.fits(table) && self.proposed_documents.admits(&change, table, again_ms, now);
        is_due.then(|| change.into_entry())
    }

    pub fn change_layout(&mut self, layout: Layout, table: &Topology, now: Millis) {
        self.layout.request(layout, table, now);
        self.idle_with = None;
    }

    pub fn changes_layout(&self, table: &Topology) -> bool {
        self.awaits_first_layout || self.layout.is_busy(table)
    }

    /// An entry with the next step of a change of the layout.
    pub fn layout_step(&mut self, table: &Topology, now: Millis) -> Option<Entry> {
        self.layout.step(table, now).map(Entry::Layout)
    }

    /// An entry with the pending requests of primaries.
    pub fn asked_for(&mut self, now: Millis) -> Option<Entry> {
        if self.awaited_since.is_some() || self.asked.is_empty() {
            return None;
        }
        let asked = std::mem::take(&mut self.asked).into_values();
        self.propose(asked.collect(), now)
    }

    /// An entry with the first change of each shard that was not proposed just before, since that one may keep failing.
    fn propose(&mut self, changes: Vec<RowChange>, now: Millis) -> Option<Entry> {
        let mut chosen = BTreeMap::new();
        for change in changes {
            let before = self.proposed.entry(change.shard).or_default();
            if before.iter().all(|(it, _)| *it != change) && !chosen.contains_key(&change.shard) {
                before.push((change, now));
                chosen.insert(change.shard, change);
            }
        }
        self.awaited_since = (!chosen.is_empty()).then_some(now);
        (!chosen.is_empty()).then(|| Entry::Rows(chosen.into_values().collect()))
    }

    pub fn obstacles(&self, table: &Topology) -> Obstacles {
        let fitting = table.nodes().filter_map(|(node, _)| {
            if table.is_single() {
                let is_in_sync = table
                    .row(STREAM_ROW)?
                    .in_sync()
                    .any(|it| it.node == node && !table.is_gone(it));
                let is_too_small = self.usages.is_too_small(node, table.primary(STREAM_ROW)?.node);
                return (is_too_small && !is_in_sync).then_some((node, 0));
            }
            // Any number above that of the shards means the same.
            Some((node, self.usages.replicas_max(node).filter(|it| *it < table.rows().count())?))
        });
        let runs = |node| self.grants.has_lease(node) && !self.grants.is_late(node);
        // The room changes with every report, and would otherwise keep the planner from being idle.
        let is_stopping = |node| self.grants.resigns(node) && self.grants.has_lease(node);
        let avoids_eviction = !self.options.evicts_on_shutdown;
        let needs_room = avoids_eviction
            && table.nodes().any(|(node, _)| {
                is_stopping(node)
                    || balance::may_return(node, self.planner.uncopied_node(), table, &self.grants)
            });
        let room = table.nodes().filter(|_| needs_room);
        let room =
            room.filter_map(|(node, _)| Some((node, self.usages.replicas_without_eviction(node)?)));
        Obstacles {
            replicas_max: fitting.collect(),
            room_at_shutdown: avoids_eviction.then(|| room.collect()),
            relieved: self.relieved(table),
            abandoned: self.abandoned(table),
            broken_links: self.usages.broken_links(runs),
            has_journals: self.has_own_journal || self.recovery().knows_of_journal(),
        }
    }

    pub fn relieved(&self, table: &Topology) -> BTreeSet<NodeId> {
        if !self.options.relieves_slow_nodes {
            return BTreeSet::new();
        }
        self.slow_nodes.relieved(table, |node| self.grants.has_lease(node))
    }

    /// The nodes that have been dead for `abandon-shards-after`, in which time they could have had a lease.
    fn abandoned(&self, table: &Topology) -> BTreeSet<NodeId> {
        let after_ms = u64::from(self.options.abandon_after_seconds) * 1000;
        let applies = after_ms > 0 && table.speaks(6) && self.grants.granting_ms() >= after_ms;
        let is_overdue =
            |node: &NodeId| self.grants.dead_ms(*node).is_some_and(|ms| ms >= after_ms);
        table.nodes().filter(|_| applies).map(|(node, _)| node).filter(is_overdue).collect()
    }

    /// All that should change now.
    pub fn plan(&mut self, table: &Topology, now: Millis) -> Vec<Entry> {
        self.slow_nodes.expire(table, self.grants.ran_ms());
        let stale_ms = table.failure_timeout().stretch(STALE_REPORT_MS);
        self.usages.retain(|node| self.grants.has_lease(node), self.grants.ran_ms(), stale_ms);
        self.usages.excuse(self.planner.recovery().loading(), self.grants.ran_ms());
        let again_ms = table.failure_timeout().stretch(AGAIN_MS);
        self.proposed.retain(|_, changes| {
            changes.retain(|(_, at)| !has_passed(Some(*at), again_ms, now));
            !changes.is_empty()
        });
        let mut entries = Vec::from_iter(self.plan_rows(table, now));
        entries.extend(self.plan_shifts(table));
        let tidying = self.long_leases_ended(table).or(self.forget(table));
        let tidying = tidying.or(table.next_tls_requirement().map(Entry::RequireTls));
        if tidying.is_some() && has_passed(self.tidied_at, again_ms, now) {
            self.tidied_at = Some(now);
            entries.extend(tidying);
        }
        entries
    }

    /// One step a shard: failovers first, then what primaries ask for, then moves.
    fn plan_rows(&mut self, table: &Topology, now: Millis) -> Option<Entry> {
        if !has_passed(self.awaited_since, table.failure_timeout().stretch(AWAITED_MS_MAX), now) {
            return None;
        }
        self.awaited_since = None;
        let grants = &self.grants;
        let nodes = table.nodes().map(|(node, _)| {
            let (is_dead, is_replaced) = (grants.dead_ms(node), balance::is_replaced(node, grants));
            (grants.has_lease(node), is_dead.is_some(), is_replaced, grants.may_be_primary(node))
        });
        let circumstances = Circumstances {
            nodes: nodes.collect(),
            obstacles: self.obstacles(table),
            trusts_deaths: balance::trusts_deaths(grants),
        };
        if self.asked.is_empty() && self.idle_with.as_ref() == Some(&circumstances) {
            return None;
        }
        let census = Census::of(table, |_| true);
        self.replicas = census.nodes.iter().map(|(node, it)| (*node, it.replicas)).collect();
        let mut changes = self.reports.plan(table, grants);
        changes.extend(std::mem::take(&mut self.asked).into_values());
        let may_move = !self.changes_layout(table) && !self.awaits_configuration;
        let moves = match self.donor.filter(|_| !table.has_begun()) {
            _ if !may_move => Vec::new(),
            Some(donor) => balance::begin_on_donor(donor, table),
            None => self.planner.plan(table, grants, &circumstances.obstacles),
        };
        let all_known = table.nodes().all(|(node, facts)| {
            facts.standing == Standing::Removed || grants.may_be_primary(node).is_some()
        });
        // A failover waits for the replicas' reports, which are not among the circumstances.
        let fails_over =
            table.rows().any(|(_, it)| it.primary.is_none() && !it.assignments.is_empty());
        let is_pending = |node| grants.has_lease(node) && self.planner.recovery().is_pending(node);
        let recovers = table.nodes().any(|(node, _)| is_pending(node))
            || table.rows().any(|(_, row)| table.is_orphaned(row));
        let is_idle = may_move
            && !recovers
            && all_known
            && !fails_over
            && changes.is_empty()
            && moves.is_empty();
        // Moves wait for nodes that cannot keep up with the log, unless these are to lose their primaries.
        let is_giving =
            |node| grants.resigns(node) || circumstances.obstacles.relieved.contains(&node);
        if !table.nodes().any(|(node, _)| grants.lags(node) && !is_giving(node)) {
            changes.extend(moves);
        }
        self.idle_with = is_idle.then_some(circumstances);
        self.propose(changes, now)
    }

    /// At the end of each window, forgets the shifts that have lapsed, and makes new ones if the load is uneven.
    fn plan_shifts(&mut self, table: &Topology) -> Option<Entry> {
        let now_ms = self.grants.ran_ms();
        let window = self.meter.turn(now_ms)?;
        // Only the plan of an idle leader is known to be for this table.
        let idle = self.idle_with.as_ref();
        let lapsed = idle.iter().flat_map(|_| self.planner.lapsed_shifts(table));
        let mut changes: Vec<_> = lapsed.map(|shard| (shard, None)).collect();
        if table.balances_load() {
            let calm = idle.filter(|it| {
                it.obstacles.broken_links.is_empty() && it.obstacles.relieved.is_empty()
            });
            let placement = calm.and_then(|_| self.planner.placement(table, &self.grants));
            let shifts = self.balancer.step(window, table, placement.as_ref(), now_ms);
            changes.extend(shifts.into_iter().map(|(shard, shift)| (shard, Some(shift))));
        } else {
            self.balancer = Balancer::default();
        }
        (!changes.is_empty()).then_some(Entry::Shifts(changes))
    }

    /// Ends the wait for the leases that were granted before the failure timeout was lowered.
    fn long_leases_ended(&mut self, table: &Topology) -> Option<Entry> {
        let settings = table.settings()?;
        let (version, now_ms) = (settings.version(), self.grants.ran_ms());
        let seen = self.settings_seen.filter(|(seen, _)| *seen == version);
        let (_, since_ms) = *self.settings_seen.insert(seen.unwrap_or((version, now_ms)));
        let longest = settings.longest_lease();
        (longest > settings.failure_timeout() && now_ms - since_ms >= longest.over_ms())
            .then_some(Entry::Settings(SettingsChange::LongLeasesEnded { version }))
    }

    /// Removes a node that has been dead for `forget-after` and holds no shard's last replica, while more than three
    /// nodes are left.
    fn forget(&mut self, table: &Topology) -> Option<Entry> {
        let (grants, now_ms) = (&self.grants, self.grants.ran_ms());
        let left = || table.nodes().filter(|(_, facts)| facts.standing != Standing::Removed);
        let dead = left().filter(|(node, _)| grants.dead_ms(*node).is_some());
        let since = |key| (key, self.away.get(&key).copied().unwrap_or(now_ms));
        self.away = dead.map(|(node, facts)| since((node, facts.start))).collect();
        let after_ms = u64::from(table.settings()?.forget_after_seconds()) * 1000;
        if after_ms == 0 || left().count() <= VOTERS_KEPT {
            return None;
        }
        let overdue = self.away.iter().filter(|(_, since_ms)| now_ms - **since_ms >= after_ms);
        let mut overdue = overdue.map(|((node, _), _)| *node).peekable();
        overdue.peek()?;
        let census = Census::of(table, |node| grants.has_lease(node));
        let awaited = self.planner.recovery().awaited(table);
        let node =
            overdue.find(|node| census.nodes[node].alone == 0 && !awaited.contains_key(node))?;
        let facts = NodeFacts { standing: Standing::Removed, ..table.node(node)?.clone() };
        Some(Entry::Node { node, facts })
    }

    /// The nodes that should vote, if they are not the present ones.
    pub fn voters(
        &mut self,
        table: &Topology,
        present: &BTreeSet<NodeId>,
        me: NodeId,
    ) -> Option<BTreeSet<NodeId>> {
        // A draining node may be switched off, so it votes only if no other node can.
        let with = |standing| {
            let such = table.nodes().filter(move |(_, facts)| facts.standing == standing);
            such.map(|(node, _)| node).collect::<BTreeSet<NodeId>>()
        };
        let serve = with(Standing::Serves);
        let nodes = if serve.is_empty() { with(Standing::Drains) } else { serve };
        let lives = |node| self.grants.has_lease(node);
        let stays = |node| {
            !(self.grants.resigns(node) || balance::is_replaced(node, &self.grants))
                || !holds(Rule::StoppingNodesLoseVotes)
        };
        let zone_of = |node| table.zone_of(node).filter(|_| holds(Rule::VotersAcrossZones));
        let wanted = voters::wanted(present, &nodes, me, lives, stays, zone_of);
        self.has_all_voters = wanted.is_none() && present.iter().copied().all(lives);
        wanted
    }
}

/// Whether so many milliseconds have passed since a time, or there is none. A clock that went back counts as well.
fn has_passed(at: Option<Millis>, ms: u64, now: Millis) -> bool {
    at.is_none_or(|at| now < at || now.since(at) >= ms)
}

#[cfg(test)]
mod tests {
    use ringlane_base::LaneId;

    use super::*;
    use crate::ids::{Member, Version};
    use crate::row::Step;

    #[test]
    fn changes_gather_while_an_entry_is_on_its_way() {
        let table = Topology::with_shards(4);
        let mut leader = Leader::new(&table);
        let ask = |leader: &mut Leader, shard| {
            let step = Step::InSync(Member { node: NodeId(1), start: Start(1), lane: LaneId(0) });
            let shard = Shard::new(shard).unwrap();
            leader.note_request(RowChange { shard, version: Version(0), step });
        };
        ask(&mut leader, 0);
        assert!(leader.asked_for(Millis(0)).is_some());
        (1..3).for_each(|shard| ask(&mut leader, shard));
        assert_eq!(leader.asked_for(Millis(1)), None);
        assert_eq!(leader.plan(&table, Millis(AWAITED_MS_MAX - 1)), []);
        let entries = leader.plan(&table, Millis(AWAITED_MS_MAX));
        assert!(
            matches!(&entries[..], [Entry::Rows(changes)] if changes.len() == 2),
            "{entries:?}"
        );
        ask(&mut leader, 3);
        leader.note_entry(None);
        assert!(leader.asked_for(Millis(AWAITED_MS_MAX)).is_some());
    }
}
