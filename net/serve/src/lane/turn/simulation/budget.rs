//! These tests run the simulation with a client budget of one byte, so that nearly every command waits for the overdraft,
//! and nearly every read is deferred.

use ringlane_hooks::rule::Rule;

use super::contention::Scenario;
use super::workload::{FIRST_READING_SEED, ORDER_SEED, RANGES_SEED};
use super::world::{BUDGET_SEED, COLD_SEED, GUEST_SEED};
use super::{SEARCHED_SEEDS, assert_order_breaks, run, run_server, seeds_of};

fn budget_seed(number: u64) -> u64 {
    let variants = [
        0,
        ORDER_SEED,
        FIRST_READING_SEED,
        GUEST_SEED | ORDER_SEED,
        COLD_SEED,
        Scenario::Plain.seed(0),
    ];

    number | BUDGET_SEED | variants[number as usize % variants.len()]
}

fn ranges_seed(number: u64) -> u64 {
    number | BUDGET_SEED | RANGES_SEED | [0, ORDER_SEED, GUEST_SEED][number as usize % 3]
}

fn assert_matches_the_model(variant: fn(u64) -> u64) {
    let faults: Vec<String> = seeds_of(0)
        .filter_map(|number| {
            let fault = run_server(variant(number), None, number % 7 == 0).err()?;
            Some(format!("RINGLANE_SEED={number}: {fault}"))
        })
        .collect();
    let headlines: Vec<&str> = faults.iter().filter_map(|fault| fault.lines().next()).collect();
    assert!(faults.is_empty(), "{}\n\n{}", headlines.join("\n"), faults[0]);
}

#[test]
fn a_budget_of_one_byte_matches_the_model() {
    assert_matches_the_model(budget_seed);
}

#[test]
fn reads_of_old_values_match_the_model() {
    assert_matches_the_model(ranges_seed);
}

#[test]
fn it_finds_an_old_value_that_is_read_behind_a_write() {
    assert_order_breaks(Rule::OldValueEndsAtWrite, ranges_seed);
}

#[test]
fn seeds_that_once_hung_finish() {
    for number in [20, 67, 400] {
        assert_eq!(run(budget_seed(number), None).err(), None, "RINGLANE_SEED={number}");
    }
}

#[test]
fn it_finds_a_deadlock_if_nobody_may_exceed_the_budget() {
    let hangs = |seed: &u64| {
        run(*seed, Some(Rule::OldestMayExceedBudget)).is_err_and(|it| it.contains("waits for ever"))
    };
    let seed = (0..SEARCHED_SEEDS).map(budget_seed).find(hangs).expect("no seed hangs");
    assert_eq!(run(seed, None).err(), None);
}

#[test]
fn it_finds_a_write_that_passes_a_deferred_read() {
    assert_order_breaks(Rule::DeferredKeepsOrder, |number| number | BUDGET_SEED | ORDER_SEED);
}
