//! This module defines the faults, their order within a round, and the record of an injected fault.

use std::ops::Range;

use ringlane_perf::zipf::Random;

/// A failure may lose the `async` writes that were acknowledged within this time before it. This is ten times the
/// promised window, because replicas may be starved of CPU time in a test.
const AT_RISK_NS: u64 = 1_000_000_000;

/// Something that is done to a cluster, planned work included.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum Fault {
    /// The time before the first fault of a round.
    #[value(skip)]
    Idle,
    /// Write more than fits; the nodes stay full for the rest of the round
    Fill,
    /// Stop the node that has run longest with SIGTERM, and start it again
    Restart,
    /// Add a node
    Join,
    /// Drain, stop and remove a node that has primaries
    Drain,
    /// Add three nodes, and send them SIGTERM together
    ScaleDown,
    /// Kill the Raft leader with kill -9, and start it again
    KillLeader,
    /// Kill a node other than the Raft leader with kill -9, and start it again
    KillFollower,
    /// Kill a node that has primaries with kill -9, and start it again
    KillPrimary,
    /// Kill a replica in the layout single with kill -9, and start it again
    KillReplica,
    /// Kill a node other than the Raft leader, and start it with an empty directory
    Wipe,
    /// Kill all nodes at once, and start them from their journals
    KillAll,
    /// Freeze all nodes but a primary while it takes writes, then kill it while the others catch up
    StallAndKill,
    /// Freeze any node with SIGSTOP, and let it continue
    Pause,
    /// Freeze the Raft leader with SIGSTOP, and let it continue
    PauseLeader,
    /// Freeze a node other than the Raft leader with SIGSTOP, and let it continue
    PauseFollower,
    /// Freeze a node that has primaries with SIGSTOP, and let it continue
    PausePrimary,
    /// Freeze a replica in the layout single with SIGSTOP, and let it continue
    PauseReplica,
    /// Let all nodes run only a quarter of the time
    Throttle,
    /// Drop the packets between two nodes
    CutLink,
    /// Drop the packets between two nodes in one direction only
    CutLinkOneWay,
    /// Drop the packets between one node and all others
    CutNode,
    /// Drop the packets between one node and all others in one direction only
    CutNodeOneWay,
}

impl Fault {
    /// Returns the faults of a round in a random order. The planned work directly follows the fill, and restarts
    /// `nodes` nodes.
    pub fn round(
        nodes: usize,
        has_network: bool,
        has_journal: bool,
        random: &mut Random,
    ) -> Vec<Self> {
        let mut faults = vec![
            Self::KillLeader,
            Self::Wipe,
            Self::StallAndKill,
            Self::Pause,
            Self::Throttle,
            Self::ScaleDown,
        ];
        faults.extend(has_journal.then_some(Self::KillAll));
        if has_network {
            let cuts = [[Self::CutLink, Self::CutNodeOneWay], [Self::CutLinkOneWay, Self::CutNode]];
            faults.extend(cuts[random.below(2) as usize]);
        }
        for last in (1..faults.len()).rev() {
            faults.swap(last, random.below(last as u64 + 1) as usize);
        }
        let (before, after) = faults.split_at(random.below(faults.len() as u64 + 1) as usize);
        [before, &[Self::Fill], &Self::planned_work(nodes), after].concat()
    }

    /// A rolling restart of this many nodes, a join and a drain.
    pub fn planned_work(nodes: usize) -> Vec<Self> {
        [vec![Self::Restart; nodes], vec![Self::Join, Self::Drain]].concat()
    }

    /// Whether this is planned work rather than a failure, so that clients must see no error.
    pub fn is_planned(self) -> bool {
        use Fault::{Drain, Fill, Idle, Join, Restart, ScaleDown};
        matches!(self, Idle | Fill | Restart | Join | Drain | ScaleDown)
    }

    /// Whether all replicas must be in sync before this fault. A process loses its data when it exits, and only a fully
    /// replicated cluster reliably reports which node has which role.
    pub fn needs_whole_cluster(self) -> bool {
        use Fault::{CutLink, CutLinkOneWay, CutNode, CutNodeOneWay, Pause, Throttle};
        !matches!(self, Pause | Throttle | CutLink | CutLinkOneWay | CutNode | CutNodeOneWay)
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Idle => "no fault",
            Self::Fill => "filled",
            Self::Restart => "SIGTERM and start",
            Self::Join => "joins",
            Self::Drain => "drained",
            Self::ScaleDown => "three leave at once",
            Self::KillLeader => "kill -9 of the Raft leader",
            Self::KillFollower => "kill -9",
            Self::KillPrimary => "kill -9 of the primary",
            Self::KillReplica => "kill -9 of a replica",
            Self::Wipe => "kill -9, directory lost",
            Self::KillAll => "kill -9 of all nodes",
            Self::StallAndKill => "kill -9 after a stall",
            Self::Pause | Self::PauseFollower => "paused",
            Self::PauseLeader => "Raft leader paused",
            Self::PausePrimary => "primary paused",
            Self::PauseReplica => "replica paused",
            Self::Throttle => "throttled",
            Self::CutLink => "link cut",
            Self::CutLinkOneWay => "link cut one way",
            Self::CutNode => "node cut off",
            Self::CutNodeOneWay => "node cut off one way",
        }
    }
}

/// A fault that was injected. Times are nanoseconds since the run began.
#[derive(Clone, Debug)]
pub struct Event {
    pub fault: Fault,
    /// The event lasts until the next one begins, so it includes the recovery.
    pub during: Range<u64>,
    /// The nodes that it was aimed at. Their own main ports are not expected to serve.
    pub victims: Vec<usize>,
    /// The nodes that were not running when it began.
    pub absent: Vec<usize>,
    /// The Raft leader when it began.
    pub leader: Option<usize>,
    /// The primary of the layout `single` when it began.
    pub primary: Option<usize>,
    /// From the victims' SIGTERM to their exit.
    pub stopping: Option<Range<u64>>,
}

impl Event {
    /// An event that has no victims and no end yet.
    pub fn new(fault: Fault, began_at: u64) -> Self {
        let (victims, absent, leader, primary, stopping) = Default::default();
        Self { fault, during: began_at..u64::MAX, victims, absent, leader, primary, stopping }
    }

    /// Whether this node was running when the event began and is not one of its victims.
    pub fn spares(&self, node: usize) -> bool {
        !self.victims.contains(&node) && !self.absent.contains(&node)
    }

    /// The fault, with its victims and their roles.
    pub fn describe(&self) -> String {
        let victim = |&node: &usize| {
            let leader = if self.leader == Some(node) { ", Raft leader" } else { "" };
            let primary = if self.primary == Some(node) { ", primary" } else { "" };
            format!(" (node {node}{leader}{primary})")
        };
        self.fault.name().to_owned() + &self.victims.iter().map(victim).collect::<String>()
    }
}

/// Returns the periods in which no `async` write may be lost: those of planned work, except just before a failure.
pub fn calm_times(events: &[Event]) -> Vec<Range<u64>> {
    let runs = events.chunk_by(|one, next| one.fault.is_planned() == next.fault.is_planned());
    let calm = |run: &[Event]| {
        run[0].during.start..run[run.len() - 1].during.end.saturating_sub(AT_RISK_NS)
    };
    runs.filter(|run| run[0].fault.is_planned()).map(calm).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn rounds_reach_every_cut_and_each_does_the_planned_work_on_a_full_cache() {
        use Fault::{Drain, Fill, Join, Restart};
        let mut seen = BTreeSet::new();
        for seed in 0..20 {
            let faults = Fault::round(3, true, seed % 2 == 0, &mut Random::new(seed));
            assert!(
                faults.windows(6).any(|it| it == [Fill, Restart, Restart, Restart, Join, Drain])
            );
            assert_eq!(faults.contains(&Fault::KillAll), seed % 2 == 0);
            seen.extend(faults);
        }
        for cut in [Fault::CutLink, Fault::CutLinkOneWay, Fault::CutNode, Fault::CutNodeOneWay] {
            assert!(seen.contains(&cut), "{cut:?}");
        }
    }
}
