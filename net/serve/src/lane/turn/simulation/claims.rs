//! These tests run the seeds of `contention`, and leave out each rule of claims in turn.

use ringlane_hooks::rule::Rule;
use ringlane_hooks::threshold;

use super::contention::Scenario;
use super::history::NO_ORDER;
use super::workload::FIRST_READING_SEED;
use super::world::{COLD_SEED, PASSED, World};
use super::{SEARCHED_SEEDS, Seeded, run_server, seeds_of};

const REPLICA_DIFFERS: &str = "the replica differs";
/// With fewer seeds, the share of histories that are too hard to check depends on chance.
const SEEDS_MIN: usize = 84;

/// These seeds are slow, so all scenarios together run only a third as many as one of the `PARTS`, but at least
/// `SEEDS_MIN`. Some have a replica, cold values, or GETs that share one request.
#[test]
fn contending_commands_match_the_model() {
    let (mut rounds, mut undecided) = (0, 0);
    let count = match seeds_of(0).count() {
        1 => 1,
        part => part.div_ceil(3).max(SEEDS_MIN),
    };
    for number in (seeds_of(0).start..).take(count) {
        let scenario = Scenario::ALL[number as usize % Scenario::ALL.len()];
        let is_disturbed = matches!(scenario, Scenario::Eviction | Scenario::Full);
        let cold = if number % 5 == 0 && !is_disturbed { COLD_SEED } else { 0 };
        let reading = if number % 5 == 1 { FIRST_READING_SEED } else { 0 };
        let is_replicated = number % 11 < 4 && !is_disturbed;
        let summary = run_server(scenario.seed(number) | cold | reading, None, is_replicated)
            .unwrap_or_else(|fault| panic!("RINGLANE_SEED={number} ({scenario:?}): {fault}"));
        (rounds, undecided) = (rounds + summary.rounds, undecided + summary.undecided);
    }
    assert!(undecided <= 1 + rounds / 25, "{undecided} of {rounds} were too hard to check");
}

/// Fails unless a seed of the scenario shows a fault with this text once the rule is left out.
fn assert_found(rule: Rule, scenario: Scenario, is_replicated: bool, text: &str) {
    let run = |number, rule| run_server(scenario.seed(number), rule, is_replicated);
    let shows = |number: &u64| run(*number, Some(rule)).is_err_and(|fault| fault.contains(text));
    let number =
        (0..SEARCHED_SEEDS).find(shows).unwrap_or_else(|| panic!("no seed misses {rule:?}"));
    println!("seed {number} of {scenario:?} misses {rule:?}");
    run(number, None)
        .unwrap_or_else(|fault| panic!("seed {number} also fails with the rule: {fault}"));
}

macro_rules! rules {
    ($($test:ident: $rule:ident in $scenario:ident $(with $replica:ident)? => $text:expr;)*) => {$(
        #[test]
        fn $test() {
            let is_replicated = !stringify!($($replica)?).is_empty();
            assert_found(Rule::$rule, Scenario::$scenario, is_replicated, $text);
        }
    )*};
}

rules! {
    it_finds_two_claims_on_one_key: ClaimsExcludeEachOther in Plain => NO_ORDER;
    it_finds_a_request_that_passes_a_claim: RequestsWaitForClaims in Plain => NO_ORDER;
    it_finds_a_whole_slot_that_passes_a_claim: WholeSlotWaitsForClaims in WholeSlots => NO_ORDER;
    it_finds_claims_that_keep_passing_a_request: FewCommandsJoin in Plain => PASSED;
    it_finds_a_claim_that_passes_a_waiter: PassNoWaiter in Plain => "waits for ever";
    it_finds_an_entry_that_is_not_read_again: ReadAgain in WholeSlots => NO_ORDER;
    it_finds_a_deadlock_with_the_permit: GiveWayToPermit in WholeSlots => "waits for ever";
    it_finds_pairs_that_are_written_early: WriteAtRelease in WholeSlots => NO_ORDER;
    it_finds_a_release_that_is_refused: ReleaseIsNeverRefused in Full => NO_ORDER;
    it_finds_half_a_command_in_the_stream: OneTicket in Plain with replica => NO_ORDER;
    it_finds_pairs_that_leave_a_cache_stale: PushesFromPairs in Tracking => NO_ORDER;
}

/// Fails unless a race passes with the rule, and shows a fault with this text without it.
pub(super) fn assert_race_needs(rule: Rule, race: fn(World) -> Result<(), String>, text: &str) {
    let run = |left_out| {
        let _seeded = Seeded::new(0, left_out);
        threshold::drawn::from_seed(None);
        race(World::new(Scenario::Plain.seed(0), text == REPLICA_DIFFERS))
    };
    run(None).unwrap_or_else(|fault| panic!("{fault}"));
    let fault = run(Some(rule)).expect_err("the race does not need the rule");
    assert!(fault.contains(text), "{fault}");
}

#[test]
fn it_finds_a_watched_key_that_is_not_claimed() {
    assert_race_needs(Rule::ClaimWatchedKeys, World::watch_each_other, NO_ORDER);
}

#[test]
fn it_finds_the_eviction_of_a_claimed_key() {
    assert_race_needs(Rule::PinUntilLastRelease, World::evict_between_releases, NO_ORDER);
}

#[test]
fn it_finds_an_early_invalidation() {
    assert_race_needs(Rule::InvalidateAtLastRelease, World::invalidate_before_releases, NO_ORDER);
}

#[test]
fn it_finds_a_grant_ahead_of_its_lanes_changes() {
    assert_race_needs(Rule::NumberBeforeGrant, World::write_before_grant, REPLICA_DIFFERS);
}

#[test]
fn it_finds_a_full_sync_of_a_claimed_slot() {
    assert_race_needs(Rule::CopyAtLastRelease, World::copy_between_releases, REPLICA_DIFFERS);
}

#[test]
fn it_finds_an_expiry_between_a_ticket_and_its_release() {
    assert_race_needs(Rule::ExpiryWaitsForRelease, World::unwatch_before_release, REPLICA_DIFFERS);
}
