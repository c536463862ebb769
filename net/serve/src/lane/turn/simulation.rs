//! This is a deterministic simulation of one server. It runs real lanes, sockets and offloaded commands on one thread,
//! with clients that contend for a few slots. A seed decides the commands, their fragmentation, the schedule, the
//! disconnections, the clocks, and a tiny value for each `Threshold`.
//!
//! A run has several rounds. In each, all clients send a pipeline, and the replies must be those
//! of a single-threaded `model` in some order that `history` allows.
//!
//! `RINGLANE_SEED=7` replays one seed, and `RINGLANE_SEEDS=100000` runs more of them.

mod budget;
mod claims;
mod client;
mod contention;
mod history;
mod jobs;
mod model;
mod order;
mod progress;
mod replica;
mod workload;
mod world;

use std::ops::Range;
use std::panic::catch_unwind;

use ringlane_hooks::rule::{self, Rule};
use ringlane_hooks::threshold;
use ringlane_io::clock;

use self::contention::Scenario;
use self::world::{COLD_SEED, GUEST_SEED, Summary, World};

const SEEDS: u64 = 280;
/// One of this many seeds must fail when a rule is left out.
const SEARCHED_SEEDS: u64 = 1000;
/// The number of parallel tests among which the seeds are divided.
const PARTS: u64 = 4;

/// A guard that derives this thread's clocks, thresholds and random numbers from a seed until it is dropped.
pub(super) struct Seeded;

impl Seeded {
    pub(super) fn new(seed: u64, left_out: Option<Rule>) -> Self {
        let mut random = fastrand::Rng::with_seed(!seed);
        fastrand::seed(random.u64(..));
        clock::simulated::from_seed(Some(random.u64(..)));
        threshold::drawn::from_seed(Some(random.u64(..)));
        rule::leave_out(left_out);
        Self
    }
}

impl Drop for Seeded {
    fn drop(&mut self) {
        clock::simulated::from_seed(None);
        threshold::drawn::from_seed(None);
        rule::leave_out(None);
    }
}

/// Runs one seed. The error describes the fault that it has found.
fn run(seed: u64, left_out: Option<Rule>) -> Result<Summary, String> {
    run_server(seed, left_out, false)
}

fn run_server(seed: u64, left_out: Option<Rule>, is_replicated: bool) -> Result<Summary, String> {
    let _seeded = Seeded::new(seed, left_out);
    let is_usual = seed & workload::ORDER_SEED != 0 && seed.is_multiple_of(2);
    if is_usual || Scenario::of(seed).is_some_and(|scenario| !scenario.has_tiny_thresholds(seed)) {
        threshold::drawn::from_seed(None);
    }
    catch_unwind(|| World::new(seed, is_replicated).run()).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
        Err(format!("a panic: {}", text.unwrap_or_default()))
    })
}

fn seeds_of(part: u64) -> Range<u64> {
    let number = |name: &str| std::env::var(name).ok()?.parse::<u64>().ok();
    if let Some(seed) = number("RINGLANE_SEED") {
        return seed..seed + u64::from(part == 0);
    }
    let each = number("RINGLANE_SEEDS").unwrap_or(SEEDS).div_ceil(PARTS);
    part * each..(part + 1) * each
}

fn check_part(part: u64, is_replicated: bool) {
    let (mut rounds, mut undecided, mut faults) = (0, 0, Vec::new());
    for seed in seeds_of(part) {
        match run_server(seed, None, is_replicated) {
            Ok(summary) => {
                (rounds, undecided) = (rounds + summary.rounds, undecided + summary.undecided);
            }
            Err(fault) => faults.push(format!("RINGLANE_SEED={seed}: {fault}")),
        }
    }
    let headlines: Vec<&str> = faults.iter().filter_map(|fault| fault.lines().next()).collect();
    assert!(faults.is_empty(), "{}\n\n{}", headlines.join("\n"), faults[0]);
    println!("{rounds} rounds, of which {undecided} were too hard to check");
    assert!(
        undecided <= 1 + rounds / 25,
        "{undecided} of {rounds} histories were too hard to check"
    );
}

#[test]
fn guest_turns_and_direct_calls_match_the_model() {
    let mut guest_turns = 0;
    for number in seeds_of(0) {
        let seed = number | GUEST_SEED | if number % 3 == 0 { 0 } else { workload::ORDER_SEED };
        let summary = run_server(seed, None, number % 7 == 0);
        guest_turns +=
            summary.unwrap_or_else(|fault| panic!("RINGLANE_SEED={number}: {fault}")).guest_turns;
    }
    assert!(guest_turns > 0);
}

#[test]
fn the_first_quarter_of_the_seeds_matches_the_model() {
    check_part(0, false);
}

#[test]
fn the_second_quarter_of_the_seeds_matches_the_model() {
    check_part(1, false);
}

#[test]
fn the_third_quarter_of_the_seeds_matches_the_model() {
    check_part(2, false);
}

#[test]
fn the_last_quarter_of_the_seeds_matches_the_model() {
    check_part(3, false);
}

#[test]
fn the_replica_of_a_server_holds_only_states_that_clients_could_have_read() {
    check_part(0, true);
}

/// In these seeds, SORT with a pattern follows a write that waits for a slot which is reserved for a blocked command.
#[test]
fn seeds_that_once_failed_match_the_model() {
    for seed in [4414, 4820] {
        run(seed, None).unwrap_or_else(|fault| panic!("RINGLANE_SEED={seed}: {fault}"));
    }
}

/// In this seed, a key is written while a transaction that has watched it runs on a helper thread.
#[test]
fn a_write_to_a_watched_key_reaches_the_replica_after_the_transaction() {
    run_server(1934, None, true).unwrap_or_else(|fault| panic!("{fault}"));
}

#[test]
fn a_seed_gives_the_same_run_each_time() {
    for seed in 0..30 {
        assert_eq!(run(seed, None), run(seed, None), "seed {seed}");
    }
}

/// Fails unless one of the usual seeds shows a fault with this text once the rule is left out.
fn assert_found(rule: Rule, text: &str) {
    let shows = |seed: &u64| run(*seed, Some(rule)).is_err_and(|fault| fault.contains(text));
    let seed = (0..SEARCHED_SEEDS).find(shows).unwrap_or_else(|| panic!("no seed misses {rule:?}"));
    println!("seed {seed} misses {rule:?}");
    assert!(run(seed, None).is_ok(), "seed {seed} also fails with the rule");
}

/// Leaves out the rule, and fails unless some seed gives replies that no order of the requests explains. `variant` adds
/// the flag bits to each seed.
fn assert_order_breaks(rule: Rule, variant: impl Fn(u64) -> u64) {
    let breaks = |seed| run(seed, Some(rule)).is_err_and(|fault| fault.contains(history::NO_ORDER));
    assert!((0..SEARCHED_SEEDS / PARTS).map(variant).any(breaks), "no seed misses {rule:?}");
}

#[test]
fn it_finds_a_large_argument_that_is_parsed_twice() {
    assert_found(Rule::EncodePostponedCommand, "");
}

#[test]
fn it_finds_messages_that_are_reordered() {
    assert_found(Rule::PublishThroughOneLane, "messages");
}

#[test]
fn shared_reads_match_the_model_unless_they_pass_a_write() {
    let reading = |seed| seed | workload::FIRST_READING_SEED;
    for seed in seeds_of(0).map(reading) {
        run(seed, None).unwrap_or_else(|fault| panic!("RINGLANE_SEED={seed}: {fault}"));
    }
    claims::assert_race_needs(
        Rule::WriteEndsSharing,
        World::write_between_shared_reads,
        history::NO_ORDER,
    );
}

#[test]
fn it_finds_a_pipeline_that_hangs() {
    assert_found(Rule::ReadBesideUnreadReplies, "waits for ever");
}

/// Some of the seeds have a replica, and some cold values.
#[test]
fn long_commands_within_one_slot_are_atomic_only_as_transactions() {
    let one_slot = |seed| seed | workload::ONE_SLOT_SEED;
    for seed in
        seeds_of(0).map(one_slot).map(|seed| if seed % 3 == 0 { seed | COLD_SEED } else { seed })
    {
        run_server(seed, None, seed % 4 == 0)
            .unwrap_or_else(|fault| panic!("RINGLANE_SEED={seed}: {fault}"));
    }
    assert_order_breaks(Rule::OneSlotRunsWhole, one_slot);
}

/// Turns a seed into one with cold values. Every other one also favours reads.
fn cold_seed(seed: u64) -> u64 {
    seed | COLD_SEED | (seed % 2 * workload::FIRST_READING_SEED)
}

#[test]
fn cold_values_match_the_model() {
    let hits = seeds_of(0).map(cold_seed).map(|seed| {
        run_server(seed, None, seed % 8 < 2)
            .unwrap_or_else(|fault| panic!("RINGLANE_SEED={seed}: {fault}"))
            .cold_hits
    });
    let (hits, seeds) = (hits.sum::<u64>(), seeds_of(0).count() as u64);
    assert!(hits > seeds || seeds == 1, "{hits} values were fetched in {seeds} seeds");
}

#[test]
fn it_finds_a_request_that_overtakes_a_fetch() {
    assert_order_breaks(Rule::QueueBehindFetch, cold_seed);
}

/// This needs cold values, because sequence numbers keep a coordinated command in order in all other cases.
#[test]
fn it_finds_a_coordinated_command_that_overtakes_a_fetch() {
    assert_order_breaks(Rule::AwaitEarlierReplies, |seed| Scenario::Plain.seed(seed) | COLD_SEED);
}
