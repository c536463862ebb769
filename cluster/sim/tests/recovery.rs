//! Checks that shards are recovered from journals as promised, and that each rule is needed for that.

use ringlane_cluster_sim::Rule;
use ringlane_cluster_sim::recovery::{Scenario, run};

const SEEDS: u64 = 100;

/// Both layouts with both durabilities, and every size of a cluster.
const SCRIPTED_SEEDS: u64 = 6;

fn revived_rows(scenario: Scenario, seeds: u64) -> usize {
    let run = |seed| {
        run(scenario, seed, None)
            .unwrap_or_else(|fault| panic!("{scenario:?}, seed {seed}: {fault}"))
    };
    (0..seeds).map(run).sum()
}

#[test]
fn recoveries_keep_their_promises_under_random_faults() {
    let seeds = std::env::var("RINGLANE_SEEDS").map_or(SEEDS, |it| it.parse().unwrap());
    let revived = revived_rows(Scenario::RandomFaults, seeds);
    assert!(revived as u64 > seeds, "only {revived} rows were revived");
}

#[test]
fn zones_and_copies_change_under_random_faults() {
    let seeds = std::env::var("RINGLANE_SEEDS").map_or(SEEDS, |it| it.parse().unwrap()).div_ceil(4);
    assert!(revived_rows(Scenario::Reconfiguration, seeds) > 0);
}

#[test]
fn a_former_primary_promises_nothing_for_a_shard_that_has_begun_empty() {
    run(Scenario::Reconfiguration, 700, None).unwrap();
}

#[test]
fn restarts_and_shutdowns_end_as_documented() {
    for scenario in Scenario::SCRIPTED {
        revived_rows(scenario, SCRIPTED_SEEDS);
    }
}

#[test]
fn each_rule_of_recovery_that_is_left_out_is_missed() {
    let is_missed = |rule| {
        let scenario = if rule == Rule::ContainBaseline {
            Scenario::AbandonedEpoch
        } else if rule == Rule::SyncBeforeTelling {
            Scenario::UnsyncedSurvivor
        } else if matches!(rule, Rule::AwaitUnloadable | Rule::KeepUnloadable) {
            Scenario::UnreadableJournals
        } else {
            Scenario::RandomFaults
        };
        let harms_data = |fault: String| {
            ["stale", "older", "fork", "cold"].iter().any(|it| fault.starts_with(it))
        };
        (0..10 * SEEDS).any(|seed| run(scenario, seed, Some(rule)).is_err_and(harms_data))
    };
    // A found replica is compared with the primary's history like any other.
    let rules = Rule::OF_RECOVERY.into_iter().chain([Rule::CompareEpochs]);
    assert_eq!(rules.filter(|rule| !is_missed(*rule)).collect::<Vec<_>>(), []);
}
