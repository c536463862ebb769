//! Derives the parameters of a run from its seed: its size and the faults that may occur.

use ringlane_cluster_core::control::LeaderOptions;
use ringlane_cluster_core::zones::Zone;
use ringlane_store::Policy;

use crate::clock::{MS, SECOND};

/// What happens in a run with many shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    Join,
    ScaleDown,
    PowerLoss,
    LoseVoters,
    Fill(Policy),
}

#[derive(Clone, Debug)]
#[allow(clippy::struct_excessive_bools, reason = "they are independent parameters")]
pub struct Plan {
    pub nodes: usize,
    /// How many of them `--join` names, and how many more are started later.
    pub listed: usize,
    pub spare: usize,
    /// The weight of each node. Where stores are limited, it is in megabytes of memory.
    pub weights: Vec<u64>,
    /// The zones of the first nodes.
    pub zones: Vec<Zone>,
    /// The eviction policy, where stores are limited.
    pub policy: Option<Policy>,
    pub options: LeaderOptions,
    /// Whether voters tell a new Raft leader of their last contact with the old one.
    pub reports_contacts: bool,
    /// Whether the cluster is raised to protocol 3.
    pub upgrades: bool,
    /// The bytes of a slice of a replica that is being copied.
    pub slice_bytes: usize,
    /// How long an operator takes to act.
    pub pause: u64,
    pub shards: u16,
    /// The number of registers whose history is checked. As many more are used at the level `async`.
    pub registers: u16,
    pub clients: usize,
    pub client_pause: u64,
    /// What each lane keeps for members that are behind.
    pub log_bytes_max: usize,
    /// The percentages of messages that are lost, duplicated and reordered.
    pub loss: u8,
    pub doubled: u8,
    pub overtaken: u8,
    /// Nodes die one at a time and nothing else fails, so `quorum` writes must survive.
    pub quorum: bool,
    pub clocks_are_good: bool,
}

impl Plan {
    pub fn draw(rng: &mut fastrand::Rng) -> Self {
        let quorum = rng.u8(..3) == 0;
        let few = if quorum { 5 } else { 31 };
        // Prefer three nodes, because each node matters most in such a cluster.
        let nodes = if rng.bool() { 3 } else { rng.usize(2..=9) };
        Self {
            nodes,
            listed: nodes,
            spare: 0,
            weights: vec![1; nodes],
            zones: Vec::new(),
            policy: None,
            options: LeaderOptions::default(),
            reports_contacts: false,
            upgrades: rng.u8(..4) > 0,
            // A slice holds one register, so that a full sync takes many slices.
            slice_bytes: 1,
            pause: 0,
            shards: rng.u16(1..=3),
            registers: rng.u16(2..=6),
            clients: rng.usize(2..=5),
            client_pause: rng.u64(10..200) * MS,
            log_bytes_max: [1000, 10_000, 1 << 20][rng.usize(..3)],
            loss: rng.u8(..few),
            doubled: rng.u8(..10),
            overtaken: rng.u8(..10),
            quorum,
            clocks_are_good: quorum || rng.u8(..3) > 0,
        }
    }

    /// A run with enough shards to reach the planner's limits, in which only the operation goes wrong.
    pub fn for_operation(operation: Operation, rng: &mut fastrand::Rng) -> Self {
        let (nodes, spare, clients) = match operation {
            Operation::Join => (rng.usize(3..=6), 1, 2),
            Operation::ScaleDown => (rng.usize(5..=7), 0, 2),
            Operation::PowerLoss => (rng.usize(3..=4), 0, 0),
            Operation::LoseVoters => (5, 0, 0),
            Operation::Fill(_) => (rng.usize(3..=5), 1, 0),
        };
        let policy = if let Operation::Fill(policy) = operation { Some(policy) } else { None };
        Self {
            nodes: nodes + spare,
            listed: 3,
            spare,
            weights: (0..nodes + spare).map(|_| rng.u64(3..=5)).collect(),
            zones: Vec::new(),
            policy,
            options: LeaderOptions::default(),
            reports_contacts: true,
            upgrades: true,
            slice_bytes: 8 << 10,
            pause: rng.u64(5 * SECOND..15 * SECOND),
            shards: 64,
            registers: 6,
            clients,
            client_pause: 200 * MS,
            log_bytes_max: 1 << 20,
            loss: 0,
            doubled: 0,
            overtaken: 0,
            quorum: false,
            clocks_are_good: true,
        }
    }

    /// A run without faults of its own, with a node for each of these zones. The last one starts later.
    pub fn in_zones(zones: Vec<Zone>, shards: u16, rng: &mut fastrand::Rng) -> Self {
        let nodes = zones.len();
        Self {
            nodes,
            weights: vec![1; nodes],
            zones,
            shards,
            ..Self::for_operation(Operation::Join, rng)
        }
    }
}

impl Operation {
    /// Seeds go through all operations in turn.
    pub fn of(seed: u64) -> Self {
        let policy = Policy::ALL[(seed / 6) as usize % Policy::ALL.len()];
        let all = [
            Self::Join,
            Self::ScaleDown,
            Self::PowerLoss,
            Self::LoseVoters,
            Self::Fill(policy),
            Self::Fill(Policy::NoEviction),
        ];
        all[(seed % 6) as usize]
    }
}
