//! Checks that clusters keep their guarantees under all kinds of faults, and that each rule is needed for that.

use std::panic::catch_unwind;

use ringlane_cluster_sim::zones::{self, Scenario};
use ringlane_cluster_sim::{
    Rule, access, healing, hot_shards, large, operate, reads, restarts, run, stalls, stream,
};

const SEEDS: u64 = 250;
/// One of this many seeds must fail when a rule is left out.
const SEARCHED_SEEDS: u64 = 3000;
/// Each operation eleven times, and so each eviction policy once.
const OPERATIONS: u64 = 66;

#[test]
fn no_guarantee_is_broken() {
    let (mut answered, mut failovers) = (0, 0);
    for seed in 0..SEEDS {
        match run(seed, None, false) {
            Ok(report) => {
                answered += report.answered;
                failovers += report.failovers;
            }
            Err(fault) => {
                panic!("seed {seed}: {fault}\nringlane-cluster-sim --from {seed} --seeds 1 --trace")
            }
        }
    }
    // A cluster that does nothing breaks nothing.
    assert!(answered as u64 > 100 * SEEDS && failovers as u64 > SEEDS, "{answered}, {failovers}");
}

#[test]
fn operations_lose_nothing_and_end_fully_replicated() {
    for seed in 0..OPERATIONS {
        if let Err(fault) = operate(seed, None, false) {
            panic!("{fault}\nringlane-cluster-sim --operations --from {seed} --seeds 1 --trace");
        }
    }
}

#[test]
fn steady_reads_do_not_hide_that_a_replica_has_lost_groups() {
    assert_eq!(run(1_798_000_000_515, None, false).err(), None);
}

#[test]
fn random_eviction_does_not_prefer_new_keys() {
    for seed in [154, 1_798_347_647_074] {
        assert_eq!(operate(seed, None, false).err(), None, "seed {seed}");
    }
}

/// The rules that only operations on a large cluster need.
const OF_OPERATIONS: [Rule; 9] = [
    Rule::PromiseKnownFounder,
    Rule::StoppingNodesHoldNothing,
    Rule::StoppingNodesLoseVotes,
    Rule::SyncNeedsPrimary,
    Rule::SettleWithAllVoters,
    Rule::SettleWithAllFounders,
    Rule::KeepPlacement,
    Rule::EvictForReplicas,
    Rule::PlaceWhereItFits,
];

/// Where the search for a failure begins. Few seeds need these rules, and finding one takes minutes. If a change to the
/// simulator outdates a number, `ringlane-cluster-sim --without RULE --seeds 3000` finds the new one.
fn first_seed(without: Rule) -> u64 {
    match without {
        Rule::PrimaryOfNewestEpoch => 2874,
        Rule::WaitForLongestLease => 272,
        Rule::DropAfterMajority => 147,
        _ => 0,
    }
}

#[test]
fn each_rule_that_is_left_out_is_missed() {
    let caught = |rule| {
        let (run, seeds): (fn(_, _, _) -> _, _) = if OF_OPERATIONS.contains(&rule) {
            (operate, OPERATIONS)
        } else {
            (run, SEARCHED_SEEDS)
        };
        // A failed assertion also counts as detecting it.
        let keeps = |seed| catch_unwind(|| run(seed, Some(rule), false)).is_ok_and(|it| it.is_ok());
        let first = first_seed(rule);
        !(first..seeds).chain(0..first).all(keeps)
    };
    let unnoticed: Vec<Rule> = Rule::ALL.into_iter().filter(|rule| !caught(*rule)).collect();
    assert_eq!(unnoticed, []);
}

const ZONE_SEEDS: u64 = 12;

#[test]
fn zones_fail_and_copies_change_without_a_lost_write() {
    let seeds = std::env::var("RINGLANE_SEEDS").map_or(ZONE_SEEDS, |it| it.parse().unwrap());
    let runs = (0..seeds).flat_map(|seed| Scenario::ALL.map(|it| zones::run(it, seed, None)));
    let failed: Vec<_> = runs.filter(|it| !matches!(it, Ok(50..))).take(5).collect();
    assert_eq!(failed, []);
}

#[test]
fn each_rule_of_zones_that_is_left_out_is_missed() {
    let symptoms = [
        (Scenario::LossDuringMoves, "lacks"),
        (Scenario::Loss, "does not serve"),
        (Scenario::LossDuringMoves, "lacks"),
        (Scenario::OneCopy, "one of several copies"),
        (Scenario::OneCopy, "lacks"),
    ];
    assert_eq!(symptoms.len(), Rule::OF_ZONES.len());
    for (rule, (scenario, symptom)) in Rule::OF_ZONES.into_iter().zip(symptoms) {
        let shows =
            |seed| zones::run(scenario, seed, Some(rule)).is_err_and(|it| it.contains(symptom));
        assert!((0..100).any(shows), "{rule:?}");
    }
}

#[test]
fn many_nodes_survive_the_loss_of_a_zone() {
    let nodes = std::env::var("TEST_NODES").map_or(12, |it| it.parse().unwrap());
    let phases = large::run(nodes, 0).unwrap();
    println!("{phases:#?}");
    let [_, join, idle, node, zone, _] = phases;
    assert_eq!(
        (join.replicas_synced, join.served_ms, idle.log_entries),
        (1024 / nodes.div_ceil(3), 0, 0)
    );
    assert!(node.served_ms < 8000 && zone.served_ms < 8000);
}

const LOAD_SEEDS: u64 = 6;

#[test]
fn the_load_is_evened_out_despite_faults_and_then_stays() {
    let seeds = std::env::var("RINGLANE_SEEDS").map_or(LOAD_SEEDS, |it| it.parse().unwrap());
    let failed: Vec<_> = (0..seeds).filter_map(|it| hot_shards::run(it, None).err()).collect();
    assert!(failed.is_empty(), "{failed:#?}");
}

#[test]
fn the_load_moves_primaries_back_and_forth_unless_they_count_at_home() {
    let fault = hot_shards::run(0, Some(Rule::CountShiftsAtHome)).unwrap_err();
    assert!(fault.starts_with("a new Raft leader"), "{fault}");
}

const STREAM_SEEDS: u64 = 300;

#[test]
fn a_successor_has_a_consistent_prefix_of_the_stream() {
    for seed in 0..STREAM_SEEDS {
        let writes = stream::run(seed, None).unwrap_or_else(|fault| panic!("seed {seed}: {fault}"));
        assert!(writes > 80, "seed {seed} made only {writes} writes");
    }
}

#[test]
fn each_rule_of_the_stream_that_is_left_out_is_missed() {
    for rule in Rule::OF_STREAM {
        let damages_data =
            |seed| stream::run(seed, Some(rule)).is_err_and(|fault| fault.starts_with("write "));
        assert!((0..STREAM_SEEDS).any(damages_data), "{rule:?}");
    }
}

const STALL_SEEDS: u64 = 8;

#[test]
fn slow_and_frozen_replicas_cost_no_more_than_promised() {
    let seeds = std::env::var("RINGLANE_SEEDS").map_or(STALL_SEEDS, |it| it.parse().unwrap());
    let runs = (0..seeds).flat_map(|seed| stalls::Scenario::ALL.map(|it| (it, seed)));
    let failed: Vec<_> = runs
        .filter_map(|(it, seed)| {
            Some(format!("{it:?} {seed}: {}", stalls::run(it, seed, None).err()?))
        })
        .collect();
    assert!(failed.is_empty(), "{failed:#?}");
}

#[test]
fn each_rule_for_slow_replicas_that_is_left_out_is_missed() {
    for (rule, scenario, symptom) in [
        (Rule::KeepLastReplica, stalls::Scenario::StallAndLoss, "lost"),
        (Rule::BoundLag, stalls::Scenario::Overload, "lost"),
        (Rule::WaitOnlyForProgress, stalls::Scenario::Freeze, "stalled"),
        (Rule::IgnoreOutdatedDemand, stalls::Scenario::StallWhenFull, "evicted"),
    ] {
        let shows =
            |seed| stalls::run(scenario, seed, Some(rule)).is_err_and(|it| it.starts_with(symptom));
        assert!((0..STALL_SEEDS).any(shows), "{rule:?}");
    }
}

const RESTART_SEEDS: u64 = 2;

#[test]
fn a_full_cache_with_two_copies_keeps_its_keys_through_a_restart() {
    let seeds = std::env::var("RINGLANE_SEEDS").map_or(RESTART_SEEDS, |it| it.parse().unwrap());
    let failed: Vec<_> =
        (0..seeds).filter_map(|it| Some((it, restarts::run(it, None).err()?))).collect();
    assert_eq!(failed, []);
    let fault = restarts::run(0, Some(Rule::RestartWithoutEviction)).unwrap_err();
    assert!(fault.starts_with("a restart has kept"), "{fault}");
}

const HEALING_SEEDS: u64 = 4;

#[test]
fn the_cluster_heals_itself_after_pairs_of_failures_and_relieves_a_slow_node() {
    let seeds = std::env::var("RINGLANE_SEEDS").map_or(HEALING_SEEDS, |it| it.parse().unwrap());
    let runs = (0..seeds).flat_map(|seed| healing::Scenario::ALL.map(|it| (it, seed)));
    let failed: Vec<_> = runs
        .filter_map(|(it, seed)| {
            Some(format!("{it:?} {seed}: {}", healing::run(it, seed, None).err()?))
        })
        .collect();
    assert!(failed.is_empty(), "{failed:#?}");
}

#[test]
fn a_repair_stalls_unless_the_syncs_to_a_dead_node_end() {
    let stalls =
        |seed| healing::run(healing::Scenario::SecondDeath, seed, Some(Rule::EndSyncsToDeadNodes));
    assert!(
        (0..HEALING_SEEDS).any(|seed| stalls(seed).is_err_and(|it| it.starts_with("not settled")))
    );
}

#[test]
fn no_guarantee_is_broken_when_leases_count_from_the_last_contact_with_the_old_leader() {
    let seeds = std::env::var("RINGLANE_SEEDS").map_or(SEEDS / 2, |it| it.parse().unwrap());
    for seed in 0..seeds {
        assert_eq!(healing::run_with_contacts(seed), Ok(()), "seed {seed}");
    }
}

const READ_SEEDS: u64 = 100;

#[test]
fn reads_from_replicas_keep_their_promises() {
    let run = |seed| reads::run(seed, None).unwrap_or_else(|fault| panic!("seed {seed}: {fault}"));
    let least = (0..READ_SEEDS).map(run).min();
    assert!(least > Some(10), "replicas answered only {least:?} reads");
}

#[test]
fn a_partial_replica_never_counts_as_complete() {
    let run =
        |seed| reads::partial::run(seed).unwrap_or_else(|fault| panic!("seed {seed}: {fault}"));
    let least = (0..READ_SEEDS).map(run).min();
    assert!(least > Some(10), "keys were missing only {least:?} times");
}

#[test]
fn each_rule_of_reads_that_is_left_out_is_missed() {
    let is_missed = |rule| {
        (0..READ_SEEDS)
            .any(|seed| reads::run(seed, Some(rule)).is_err_and(|it| it.starts_with("a read ")))
    };
    let unnoticed: Vec<Rule> =
        Rule::OF_READS.into_iter().filter(|rule| !is_missed(*rule)).collect();
    assert_eq!(unnoticed, []);
}

const ACCESS_SEEDS: u64 = 50;

#[test]
fn changes_of_users_and_of_tls_survive_faults() {
    let run = |seed| access::run(seed).unwrap_or_else(|fault| panic!("seed {seed}: {fault}"));
    let changes: u64 = (0..ACCESS_SEEDS).map(run).sum();
    assert!(changes > 20 * ACCESS_SEEDS, "the users changed only {changes} times");
}
