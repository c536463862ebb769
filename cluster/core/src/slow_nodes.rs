//! Finds the nodes that run but keep others waiting. Each node judges the others by its own waits for them, and reports
//! its findings with every request for a lease. The Raft leader therefore needs no history, and a new one knows at once
//! which nodes are relieved of their primaries. `docs/decisions/slow-nodes.md` has the reasons.

use std::collections::{BTreeMap, BTreeSet};

use ringlane_base::Millis;

use crate::ids::{NodeId, Start};
use crate::topology::{NODES_MAX, Standing, Topology};
use crate::wire::{Malformed, Reader, Wire, fields, write_list};

/// A wait is long from this length on, if it is also this many times the median of the waits for the other nodes.
pub const LONG_WAIT_MS: u64 = 100;
const FACTOR_MIN: u64 = 4;

/// Long waits that are further apart than this are separate incidents.
const GAP_MS_MAX: u64 = 1500;

/// A node is named after long waits over the first time, and relieved after the second.
pub const NAMED_AFTER_MS: u64 = 10_000;
pub const RELIEVED_AFTER_MS: u64 = 30_000;

/// It stays relieved until it has not been named for this long.
pub const WELL_MS_MIN: u64 = 300_000;

/// How long the Raft leader keeps a report that is not repeated.
const REPORT_LASTS_MS: u64 = 3000;

/// What one node has found out about another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Finding {
    /// A recent long wait, or 0 if the node is not slow at present.
    pub wait_ms: u64,
    pub needs_relief: bool,
}

fields! { Finding { wait_ms, needs_relief } }

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Findings(Vec<(NodeId, Finding)>);

impl Findings {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Wire<'_> for Findings {
    fn write(&self, out: &mut Vec<u8>) {
        write_list(&self.0, out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(Self(from.list(NODES_MAX)?))
    }
}

#[derive(Clone, Copy, Debug)]
struct Record {
    /// The first and the last of its latest series of long waits.
    first_at: Millis,
    last_at: Millis,
    wait_ms: u64,
    relieved_until: Millis,
}

impl Record {
    fn is_going_on(&self, now: Millis) -> bool {
        now.since(self.last_at) <= GAP_MS_MAX
    }

    fn has_lasted(&self, ms: u64) -> bool {
        self.last_at.since(self.first_at) >= ms
    }
}

/// One node's view of the others. A node that restarts begins with a clean record.
#[derive(Clone, Debug, Default)]
pub(crate) struct Observer(BTreeMap<(NodeId, Start), Record>);

impl Observer {
    /// Takes the longest recent wait for each node. A node that is missing has kept nobody waiting.
    pub fn note(
        &mut self,
        waits: &BTreeMap<NodeId, u64>,
        me: NodeId,
        table: &Topology,
        now: Millis,
    ) {
        self.0.retain(|(node, start), it| {
            table.node(*node).is_some_and(|facts| facts.start == *start)
                && (it.is_going_on(now) || now < it.relieved_until)
        });
        let others = || members(table).filter(|node| *node != me);
        let mut all: Vec<u64> = others().map(|it| waits.get(&it).copied().unwrap_or(0)).collect();
        all.sort_unstable();
        // For a wait in the upper half, this is the lower median of the rest.
        let usual_ms = all.len().checked_sub(2).map_or(0, |rest| all[rest / 2]);
        for (node, &wait_ms) in waits {
            let is_long = wait_ms >= LONG_WAIT_MS.max(usual_ms.saturating_mul(FACTOR_MIN));
            let Some(facts) = table.node(*node).filter(|_| is_long) else { continue };
            let first = Record { first_at: now, last_at: now, wait_ms, relieved_until: Millis(0) };
            let record = self.0.entry((*node, facts.start)).or_insert(first);
            if !record.is_going_on(now) {
                record.first_at = now;
            }
            (record.last_at, record.wait_ms) = (now, wait_ms);
            let is_relieved = now < record.relieved_until;
            if record.has_lasted(if is_relieved { NAMED_AFTER_MS } else { RELIEVED_AFTER_MS }) {
                record.relieved_until = now.plus(WELL_MS_MIN);
            }
        }
    }

    pub fn findings(&self, now: Millis) -> Findings {
        let all = self.0.iter().map(|((node, _), it)| {
            let is_named = it.is_going_on(now) && it.has_lasted(NAMED_AFTER_MS);
            let wait_ms = if is_named { it.wait_ms } else { 0 };
            (*node, Finding { wait_ms, needs_relief: now < it.relieved_until })
        });
        Findings(all.filter(|(_, it)| *it != Finding::default()).collect())
    }
}

/// The findings of all nodes, on the Raft leader. Times are in `Grants::ran_ms`.
#[derive(Clone, Debug, Default)]
pub struct SlowNodes(BTreeMap<NodeId, (u64, Findings)>);

impl SlowNodes {
    pub(crate) fn note(&mut self, observer: NodeId, findings: Findings, now_ms: u64) {
        self.0.insert(observer, (now_ms, findings));
    }

    pub(crate) fn expire(&mut self, table: &Topology, now_ms: u64) {
        let lasts_ms = table.failure_timeout().stretch(REPORT_LASTS_MS);
        self.0.retain(|_, (at_ms, findings)| now_ms - *at_ms < lasts_ms && !findings.is_empty());
    }

    /// The longest wait for a node that is slow at present.
    pub fn wait_ms(&self, node: NodeId) -> Option<u64> {
        let about_it = self.all().filter(|(other, _)| *other == node);
        about_it.map(|(_, it)| it.wait_ms).max().filter(|ms| *ms > 0)
    }

    /// The nodes that should have no primaries. They are always fewer than half of those that `run`.
    pub(crate) fn relieved(
        &self,
        table: &Topology,
        runs: impl Fn(NodeId) -> bool,
    ) -> BTreeSet<NodeId> {
        let wanted = self.all().filter(|(node, it)| it.needs_relief && runs(*node));
        let wanted: BTreeSet<NodeId> = wanted.map(|(node, _)| *node).collect();
        let running = members(table).filter(|node| runs(*node)).count();
        wanted.into_iter().take(running.saturating_sub(1) / 2).collect()
    }

    fn all(&self) -> impl Iterator<Item = &(NodeId, Finding)> {
        self.0.values().flat_map(|(_, findings)| &findings.0)
    }
}

fn members(table: &Topology) -> impl Iterator<Item = NodeId> {
    table.nodes().filter(|(_, facts)| facts.standing != Standing::Removed).map(|(node, _)| node)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topology::{Address, Entry, NodeFacts};

    fn cluster(nodes: u64) -> Topology {
        let mut table = Topology::with_shards(1);
        for node in (0..nodes).map(NodeId) {
            let (start, standing, address) = (Start(1), Standing::Serves, Address::default());
            let facts = NodeFacts { start, lanes: 1, weight: 1, standing, address };
            table.apply(&Entry::Node { node, facts });
        }
        table
    }

    /// Lets node 0 wait this long for each of the others, four times a second over these times.
    fn observe(observer: &mut Observer, waits: &[u64], times: std::ops::Range<u64>) -> Findings {
        let table = cluster(waits.len() as u64 + 1);
        let waits = (1..).map(NodeId).zip(waits.iter().copied()).collect();
        for now in times.clone().step_by(250) {
            observer.note(&waits, NodeId(0), &table, Millis(now));
        }
        observer.findings(Millis(times.end))
    }

    #[test]
    fn only_a_node_that_is_far_slower_than_the_others_is_named() {
        for (waits, expected) in [
            (&[400, 0][..], &[1][..]),
            (&[99, 0], &[]),
            (&[400, 150], &[]),
            (&[900, 900, 900, 900], &[]),
            (&[30, 400, 30, 400], &[2, 4]),
            (&[400], &[1]),
        ] {
            let Findings(found) = observe(&mut Observer::default(), waits, 0..NAMED_AFTER_MS + 500);
            assert_eq!(found.iter().map(|it| it.0.0).collect::<Vec<_>>(), expected, "{waits:?}");
        }
    }

    #[test]
    fn relief_needs_an_unbroken_series_and_outlasts_it() {
        let (mut observer, mut now) = (Observer::default(), 0);
        for (wait_ms, for_ms, expected) in [
            (400, NAMED_AFTER_MS - 500, None),
            (400, RELIEVED_AFTER_MS - NAMED_AFTER_MS, Some((400, false))),
            (0, 2 * GAP_MS_MAX, None),
            (400, RELIEVED_AFTER_MS + 500, Some((400, true))),
            (0, WELL_MS_MIN - 2000, Some((0, true))),
            (400, 1000, Some((0, true))),
            (0, 2000, None),
        ] {
            let Findings(found) = observe(&mut observer, &[wait_ms, 0], now..now + for_ms);
            now += for_ms;
            assert_eq!(
                found.first().map(|(_, it)| (it.wait_ms, it.needs_relief)),
                expected,
                "{now}"
            );
        }
    }

    #[test]
    fn only_a_minority_is_relieved() {
        for (nodes, expected) in [(2, 0), (3, 1), (4, 1), (5, 2)] {
            let (table, mut slow) = (cluster(nodes), SlowNodes::default());
            let finding = Finding { wait_ms: 400, needs_relief: true };
            slow.note(NodeId(0), Findings((0..nodes).map(|it| (NodeId(it), finding)).collect()), 0);
            assert_eq!(slow.relieved(&table, |_| true).len(), expected);
            slow.expire(&table, REPORT_LASTS_MS);
            assert_eq!(slow.wait_ms(NodeId(1)), None);
        }
    }
}
