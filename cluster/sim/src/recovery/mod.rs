//! Simulates clusters whose nodes have journals, through power failures, failing disks and changes of the layout. It
//! runs the lanes and the control logic of `cluster/core`. A shard's data is the list of its writes, so that any two
//! replicas can be compared, and the Raft log never fails.
//!
//! | file | owns |
//! |---|---|
//! | `world.rs` | time, the network and the Raft log |
//! | `process.rs`, `journal.rs` | one start of a node, and its disk |
//! | `scenarios.rs` | random faults, and sequences that chance would rarely produce |
//! | `checks.rs` | what a recovery promises |

mod checks;
mod journal;
mod process;
mod scenarios;
mod world;

pub use scenarios::Scenario;

use crate::{Rule, run_without};

/// Runs a seed, without one of the rules if one is named. Returns how many rows were revived.
pub fn run(scenario: Scenario, seed: u64, without: Option<Rule>) -> Result<usize, String> {
    run_without(without, || scenario.run(seed))
}
