//! This is a deterministic simulation of tags, classes, locks and an origin on three nodes. A seed decides the
//! commands, the turns of the lanes, when each node learns of a new table, and the failovers, moves and broken links.
//!
//! `RINGLANE_SEED=7` replays one seed and prints its history, and `RINGLANE_SEEDS=1000` runs more of them.

mod cluster;
mod limits;
mod origin;
mod promises;
mod world;
mod writes;

use ringlane_hooks::rule::Rule;

use self::promises::{LOST_WRITE, OLDER_THAN_ORIGIN, STALE_READ, TWO_HOLDERS};
use self::world::World;
use crate::lane::turn::simulation::Seeded;

const SEEDS: u64 = 8;
/// The number of seeds within which an omitted rule must be detected.
const SEARCHED_SEEDS: u64 = 100;

/// Runs one seed. Returns the fault that it has found, if any, and its history.
fn run(seed: u64, left_out: Option<Rule>) -> (Result<(), String>, String) {
    let _seeded = Seeded::new(seed, left_out);
    let mut world = World::new(seed);
    (world.run(), world.history())
}

#[test]
fn no_seed_finds_a_fault() {
    let number = |name: &str| std::env::var(name).ok()?.parse::<u64>().ok();
    let (only, count) = (number("RINGLANE_SEED"), number("RINGLANE_SEEDS").unwrap_or(SEEDS));
    let mut faults = 0;
    for seed in only.map_or(0..count, |seed| seed..seed + 1) {
        print!("RINGLANE_SEED={seed}: ");
        let (result, history) = run(seed, None);
        println!("{result:?}");
        if only.is_some() {
            println!("{history}");
        }
        faults += usize::from(result.is_err());
    }
    assert_eq!(faults, 0);
}

#[test]
fn a_seed_gives_the_same_run_each_time() {
    assert_eq!(run(1, None), run(1, None));
}

fn assert_found(rule: Rule, fault: &str) {
    let shows = |seed: &u64| run(*seed, Some(rule)).0.is_err_and(|it| it.starts_with(fault));
    let seed = (0..SEARCHED_SEEDS).find(shows).unwrap_or_else(|| panic!("no seed misses {rule:?}"));
    println!("seed {seed} misses {rule:?}");
    assert!(seed < SEEDS || run(seed, None).0.is_ok(), "seed {seed} also fails with the rule");
}

#[test]
fn it_finds_an_invalidation_that_does_not_start_again() {
    assert_found(Rule::RestartInvalidation, STALE_READ);
}

#[test]
fn it_finds_an_invalidation_that_does_not_wait_for_replicas() {
    assert_found(Rule::InvalidationAwaitsReplicas, STALE_READ);
}

#[test]
fn it_finds_an_invalidation_that_waits_only_where_it_has_found_keys() {
    assert_found(Rule::AwaitEveryShard, STALE_READ);
}

#[test]
fn it_finds_a_lock_without_a_majority() {
    assert_found(Rule::LocksNeedMajority, TWO_HOLDERS);
}

#[test]
fn it_finds_a_write_that_leaves_the_cache_before_its_delivery() {
    assert_found(Rule::ValueInOutbox, LOST_WRITE);
}

#[test]
fn it_finds_a_delivery_that_does_not_wait_for_replicas() {
    assert_found(Rule::DeliveryAwaitsReplicas, OLDER_THAN_ORIGIN);
}

#[test]
fn it_finds_an_origin_that_ignores_versions() {
    assert_found(Rule::OriginComparesVersions, LOST_WRITE);
}
