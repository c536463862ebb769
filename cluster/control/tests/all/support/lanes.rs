//! Provides mock lanes for a node. They have no keys, and sync a shard instantly to any node that they can reach.

use std::collections::BTreeMap;
use std::os::fd::OwnedFd;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use ringlane_base::Millis;
use ringlane_cluster_core::durable::Inventory;
use ringlane_cluster_core::identity::Identity;
use ringlane_cluster_core::interface::{Cipher, Lanes, Link, Published, Report};
use ringlane_cluster_core::replication::GroupId;
use ringlane_cluster_core::{Member, NodeId, Row, RowChange, Shard, Start, Step};

use super::switchboard::Cuts;

/// How often the lanes repeat a request that has not taken effect.
const AGAIN: Duration = Duration::from_millis(100);

/// Which nodes run and can reach each other. It stands in for the lanes' connections.
#[derive(Clone, Default)]
pub struct Net {
    runs: Arc<Mutex<BTreeMap<(NodeId, Start), usize>>>,
    cuts: Cuts,
}

impl Net {
    pub fn new(cuts: Cuts) -> Self {
        Self { runs: Arc::default(), cuts }
    }

    pub fn stops(&self, at: usize) {
        self.runs.lock().unwrap().retain(|_, runs_at| *runs_at != at);
    }

    fn reaches(&self, from: usize, to: Member) -> bool {
        let cuts = self.cuts.lock().unwrap();
        let to = self.runs.lock().unwrap().get(&(to.node, to.start)).copied();
        to.is_some_and(|to| !cuts.contains(&(from, to)) && !cuts.contains(&(to, from)))
    }
}

#[derive(Default)]
pub struct Double {
    at: usize,
    net: Net,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    bell: Option<Arc<dyn Fn() + Send + Sync>>,
    table: Option<Arc<Published>>,
    writes_until: Millis,
    reported: Option<(u64, Instant)>,
    /// What a test wants besides.
    wants: Vec<Report>,
    links: Vec<Link>,
    resigns: bool,
}

/// The clock by which leases go.
pub fn now() -> Millis {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
    Millis(time.tv_sec as u64 * 1000 + time.tv_nsec as u64 / 1_000_000)
}

impl Double {
    pub fn new(at: usize, net: Net) -> Arc<Self> {
        Arc::new(Self { at, net, state: Mutex::default() })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    pub fn table(&self) -> Option<Arc<Published>> {
        self.state().table.clone()
    }

    /// The node's id as operators see it.
    pub fn name(&self) -> Option<String> {
        self.table().map(|table| format!("{:016x}", table.me.node.0))
    }

    pub fn writes_until(&self) -> Millis {
        self.state().writes_until
    }

    /// Shards whose writes this node takes at this moment.
    pub fn takes_writes_of(&self, now: Millis) -> Vec<Shard> {
        let (table, writes_until) = (self.table(), self.writes_until());
        let Some(published) = table.filter(|_| now < writes_until) else { return Vec::new() };
        let takes = |(shard, row): &(Shard, &Row)| {
            let leads = row.primary.is_some_and(|member| is_mine(published.me, member));
            // A primary that has asked for a handover takes no more writes.
            let report = self.report(*shard, row, &published);
            let step = report.and_then(|report| match report {
                Report::Ask(change) => Some(change.step),
                Report::Told { .. }
                | Report::Inventory { .. }
                | Report::Connect { .. }
                | Report::Relay { .. }
                | Report::Propose(_) => None,
            });
            leads && !matches!(step, Some(Step::Promote(_)))
        };
        published.table.rows().filter(takes).map(|(shard, _)| shard).collect()
    }

    pub fn want(&self, report: Report) {
        let mut state = self.state();
        state.wants.push(report);
        let bell = state.bell.clone();
        drop(state);
        bell.unwrap()();
    }

    /// Acts as if the node were shutting down.
    pub fn resign(&self) {
        self.state().resigns = true;
    }

    pub fn take_link(&self) -> Option<Link> {
        self.state().links.pop()
    }

    /// The reports of this node's member of a shard, if it has one.
    fn report(&self, shard: Shard, row: &Row, published: &Published) -> Option<Report> {
        let mine =
            row.assignments.iter().find(|assignment| is_mine(published.me, assignment.member))?;
        let Some(primary) = row.primary else {
            let (member, epoch, last) = (mine.member, row.epoch, GroupId::default());
            return mine.in_sync.then_some(Report::Told { shard, member, epoch, last });
        };
        if primary != mine.member {
            return None;
        }
        let is_gone = |member: Member| published.table.is_gone(member);
        let there = |member: Member| !is_gone(member) && self.net.reaches(self.at, member);
        let others = || row.assignments.iter().filter(|assignment| assignment.member != primary);
        let successors = || {
            others().filter(|assignment| {
                assignment.in_sync && !assignment.leaves && there(assignment.member)
            })
        };
        let joins = others().find(|assignment| {
            !assignment.in_sync && !assignment.leaves && there(assignment.member)
        });
        let preferred =
            row.preferred.filter(|to| successors().any(|assignment| assignment.member == *to));
        let successor = successors().next().filter(|_| mine.leaves);
        // Two stay in sync, unless the other is dead for certain.
        let may_go = |member: Member| {
            is_gone(member) || successors().any(|assignment| assignment.member != member)
        };
        let goes = others().find(|assignment| {
            assignment.in_sync
                && (assignment.leaves || !there(assignment.member))
                && may_go(assignment.member)
        });
        let step = joins
            .map(|assignment| Step::InSync(assignment.member))
            .or(preferred.map(Step::Promote))
            .or(successor.map(|assignment| Step::Promote(assignment.member)))
            .or(goes.map(|assignment| Step::Drop(assignment.member)))?;
        Some(Report::Ask(RowChange { shard, version: row.version, step }))
    }
}

/// The reports of lanes that have found nothing.
fn inventories(Published { table, me, .. }: &Published) -> impl Iterator<Item = Report> {
    let orphaned = table.rows().filter(|(_, row)| table.is_orphaned(row));
    let answered = orphaned.map(|(shard, row)| (shard, row.version)).collect();
    let inventory = Box::new(Inventory { answered, ..Inventory::default() });
    (0..table.node(me.node).map_or(0, |facts| facts.lanes)).map(move |lane| {
        let member = Member { node: me.node, start: me.start, lane: ringlane_base::LaneId(lane) };
        Report::Inventory { member, inventory: inventory.clone() }
    })
}

fn is_mine(me: Identity, member: Member) -> bool {
    (member.node, member.start) == (me.node, me.start)
}

impl Lanes for Double {
    fn resigns(&self) -> bool {
        self.state().resigns
    }

    fn attach(&self, bell: Arc<dyn Fn() + Send + Sync>) {
        self.state().bell = Some(bell);
    }

    fn publish(&self, table: Arc<Published>) {
        let me = (table.me.node, table.me.start);
        self.net.runs.lock().unwrap().insert(me, self.at);
        let mut state = self.state();
        assert!(state.table.as_ref().is_none_or(|old| old.version < table.version));
        state.table = Some(table);
        let bell = state.bell.clone();
        drop(state);
        bell.unwrap()();
    }

    fn allow_writes(&self, until: Millis) {
        self.state().writes_until = until;
    }

    fn adopted(&self) -> Option<u64> {
        self.table().map(|table| table.version)
    }

    fn reports(&self) -> Vec<Report> {
        let mut reports = std::mem::take(&mut self.state().wants);
        let Some(published) = self.table() else { return reports };
        let mut state = self.state();
        let is_new = state
            .reported
            .is_none_or(|(version, at)| version < published.version || at.elapsed() >= AGAIN);
        if is_new {
            state.reported = Some((published.version, Instant::now()));
            drop(state);
            let rows = published.table.rows();
            reports.extend(rows.filter_map(|(shard, row)| self.report(shard, row, &published)));
            reports.extend(inventories(&published));
        }
        reports
    }

    fn invited(&self, _: ringlane_base::LaneId, _: Member) {}

    fn usage(&self) -> ringlane_cluster_core::usage::Usage {
        ringlane_cluster_core::usage::Usage::default()
    }

    fn relay_opened(
        &self,
        _: ringlane_base::LaneId,
        _: Member,
        _: Option<OwnedFd>,
        _: Option<Box<dyn Cipher>>,
    ) {
    }

    fn serve_relayed(&self, _: OwnedFd, _: Option<Box<dyn Cipher>>, _: Vec<u8>) {}

    fn connected(&self, link: Link) {
        self.state().links.push(link);
    }
}
