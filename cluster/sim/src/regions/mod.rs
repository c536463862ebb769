//! Simulates linked regions. It runs the server's own protocol (`cluster/regions`) on real stores.
//!
//! | file | owns |
//! |---|---|
//! | `region.rs` | the lanes of a region, and its failovers and handovers |
//! | `world.rs` | the connections and the time |
//! | `trace.rs`, `judge.rs` | random commands and faults, and what must hold after them |
//! | `scenarios.rs` | tests of delays, traffic, forgetting and resets |
//! | `outages.rs` | tests of what long outages cost |
//! | `invalidations.rs` | random traces with invalidated tags, classes and patterns |

#[cfg(test)]
mod invalidations;
mod judge;
#[cfg(test)]
mod outages;
mod region;
#[cfg(test)]
mod scenarios;
mod trace;
mod world;

pub use ringlane_store::regions::Rule;
pub use trace::Report;

use ringlane_store::regions::leave_out;
use trace::Trace;

/// Runs a seed, without one of the rules if one is named. The error says what went wrong.
pub fn run(seed: u64, without: Option<Rule>, trace: bool) -> Result<Report, String> {
    leave_out(without);
    let result = Trace::new(seed, trace).run();
    leave_out(None);
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    const SEEDS: u64 = 200;
    const SEARCHED_SEEDS: u64 = 3000;

    /// A seed that fails without the rule. If a change makes it pass, the test searches for another and prints it.
    const REVEALING_SEEDS: [(Rule, u64); Rule::ALL.len()] = [
        (Rule::DeleteLeavesTombstone, 1),
        (Rule::AbsentDeleteLeavesTombstone, 6),
        (Rule::EvictionLeavesTombstone, 5),
        (Rule::EvictionKeepsDot, 21),
        (Rule::NewIncarnation, 5),
        (Rule::CellForEachIncarnation, 28),
        (Rule::HybridClock, 0),
        (Rule::ScanRelays, 0),
        (Rule::SeenAfterData, 1),
        (Rule::VectorsWithShard, 20),
        (Rule::Reset, 18),
        (Rule::InheritForgotten, 25),
        (Rule::RefuseOldValues, 25),
        (Rule::RestartScan, 59),
        (Rule::InvalidateWithoutClocks, 66),
        (Rule::CompareBeforeSeen, 9),
        (Rule::KeepSummaries, 16),
        (Rule::RefuseSummarizedValues, 9),
        (Rule::SendFoldedWrites, 3),
        (Rule::SummariesWithShard, 16),
        (Rule::SummariesCountAsForgotten, 40),
        (Rule::FlushBeforeWrites, 11),
        (Rule::SummaryHasScope, 9),
        (Rule::KeepCommon, 2),
        (Rule::ProtectedRoom, 121),
    ];

    #[test]
    fn regions_converge_under_random_faults() {
        let seeds = std::env::var("RINGLANE_SEEDS").map_or(SEEDS, |it| it.parse().unwrap());
        let (mut resets, mut conflicts, mut late) = (0, 0, 0);
        for seed in 0..seeds {
            let report = run(seed, None, false).unwrap_or_else(|fault| {
                panic!("{fault}\nringlane-cluster-sim --regions --from {seed} --seeds 1 --trace")
            });
            resets += report.status.counts.resets;
            conflicts += report.status.counts.conflicts;
            late += u64::from(report.needed_routine_scan);
        }
        assert!(
            resets > seeds / 2 && conflicts > seeds / 2,
            "{resets} resets, {conflicts} conflicts"
        );
        assert!(late <= seeds / 100, "{late} runs converged only by the routine scan");
    }

    #[test]
    fn each_rule_that_is_left_out_is_missed() {
        let is_unnoticed = |&rule: &Rule| {
            let reveals = |seed: &u64| {
                run(*seed, Some(rule), false).is_err() && run(*seed, None, false).is_ok()
            };
            let stored = REVEALING_SEEDS.iter().filter(|it| it.0 == rule).map(|it| it.1);
            let seed = stored.chain(0..SEARCHED_SEEDS).find(reveals);
            println!("{rule:?} is revealed by {seed:?}");
            seed.is_none()
        };
        assert_eq!(Rule::ALL.into_iter().filter(is_unnoticed).collect::<Vec<_>>(), []);
    }
}
