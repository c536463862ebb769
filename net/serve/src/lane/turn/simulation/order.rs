//! These tests run the seeds of `Workload::favour_order`. They also leave out, one at a time, each rule that keeps
//! commands in one order across lanes.

use ringlane_hooks::rule::Rule;

use super::claims::assert_race_needs;
use super::history::NO_ORDER;
use super::workload::ORDER_SEED;
use super::world::World;
use super::{SEARCHED_SEEDS, Seeded, run, seeds_of};

/// The values of `seed % 5` that select each workload.
const PLAIN: u64 = 0;
const BLOCKING: u64 = 2;
const MESSAGES: u64 = 3;
const SCRIPTS: u64 = 4;

#[test]
fn many_lanes_behave_as_one_server() {
    let fault = |seed| run(seed, None).err().map(|fault| format!("RINGLANE_SEED={seed}: {fault}"));
    let faults: Vec<String> = seeds_of(0).filter_map(|seed| fault(seed | ORDER_SEED)).collect();
    assert!(faults.is_empty(), "{} seeds have failed\n{}", faults.len(), faults[0]);
}

fn assert_found(rule: Rule, load: u64, text: &str) {
    let mut seeds = (ORDER_SEED..).filter(|seed| seed % 5 == load).take(SEARCHED_SEEDS as usize);
    let seed = seeds
        .find(|seed| run(*seed, Some(rule)).is_err_and(|fault| fault.contains(text)))
        .expect("no seed misses the rule");
    println!("seed {} misses {rule:?}", (seed - ORDER_SEED) / 5);
    run(seed, None).unwrap_or_else(|fault| panic!("seed {seed} also fails with the rule: {fault}"));
}

macro_rules! rules {
    ($($test:ident: $rule:ident in $load:ident => $text:expr;)*) => {$(
        #[test]
        fn $test() {
            assert_found(Rule::$rule, $load, $text);
        }
    )*};
}

rules! {
    it_finds_blocks_that_run_by_sender: LowestNumberFirst in PLAIN => NO_ORDER;
    it_finds_a_missing_block_that_is_passed: AwaitAnnouncedBlocks in PLAIN => NO_ORDER;
    it_finds_own_parts_that_run_early: OwnPartsInOwnBlock in PLAIN => NO_ORDER;
    it_finds_a_local_command_that_passes_its_pipeline: LocalCommandIsOwedNothing in PLAIN => NO_ORDER;
    it_finds_a_deadlock_with_a_reservation: EndReservation in BLOCKING => "waits for ever";
    it_finds_messages_that_leave_after_the_release: PublishWithRelease in MESSAGES => NO_ORDER;
    it_finds_a_read_that_sees_half_a_script: RepeatRead in SCRIPTS => NO_ORDER;
}

#[test]
fn it_finds_a_local_command_that_passes_a_block() {
    assert_race_needs(Rule::LocalCommandAwaitsHorizon, World::read_behind_full_mailbox, NO_ORDER);
}

#[test]
fn it_finds_a_request_that_waits_in_one_queue() {
    assert_race_needs(Rule::JoinAllQueues, World::read_beside_waiting_write, NO_ORDER);
}

#[test]
fn it_finds_a_move_that_passes_requests() {
    assert_race_needs(Rule::MoveKeepsOrder, World::read_around_move, NO_ORDER);
}

#[test]
fn it_finds_messages_that_pass_the_own_block() {
    assert_race_needs(Rule::PublishInOwnBlock, World::publish_behind_release, NO_ORDER);
}

#[test]
fn no_key_expires_within_a_transaction_or_script() {
    let run = |seed, left_out| {
        let _seeded = Seeded::new(seed, left_out);
        World::new(seed, false).count_under_expiry()
    };
    for seed in seeds_of(0) {
        run(seed, None).unwrap_or_else(|fault| panic!("RINGLANE_SEED={seed}: {fault}"));
    }
    assert!((0..10).any(|seed| run(seed, Some(Rule::OneTime)).is_err()));
}

#[test]
fn keys_with_one_deadline_expire_together() {
    let run = |seed, left_out| {
        let _seeded = Seeded::new(seed, left_out);
        // With a tiny threshold, EXISTS would run key by key.
        ringlane_hooks::threshold::drawn::from_seed(None);
        World::new(seed, false).read_around_deadline()
    };
    for seed in seeds_of(0) {
        run(seed, None).unwrap_or_else(|fault| panic!("RINGLANE_SEED={seed}: {fault}"));
    }
    assert!((0..100).any(|seed| run(seed, Some(Rule::TimeOfNumber)).is_err()));
}
