//! These tests demand that every request is answered while other clients keep the lanes busy.

use ringlane_hooks::rule::Rule;
use ringlane_hooks::threshold;

use super::world::{COLD_SEED, GUEST_SEED, World};
use super::{SEARCHED_SEEDS, Seeded, seeds_of};

fn run(number: u64, left_out: Option<Rule>) -> Result<usize, String> {
    let seed = number | [0, 0, 0, GUEST_SEED, COLD_SEED][(number % 5) as usize];
    let _seeded = Seeded::new(seed, left_out);
    if !number.is_multiple_of(3) {
        threshold::drawn::from_seed(None);
    }
    World::new(seed, false).work_on_jobs()
}

#[test]
fn no_request_starves_and_each_job_is_delivered_once() {
    let (mut delivered, mut faults) = (0, Vec::new());
    for seed in seeds_of(0).step_by(2) {
        match run(seed, None) {
            Ok(jobs) => delivered += jobs,
            Err(fault) => faults.push(format!("RINGLANE_SEED={seed}: {fault}")),
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
    assert!(delivered > 10 * seeds_of(0).count(), "only {delivered} jobs were delivered");
}

#[test]
fn it_finds_a_move_that_waits_until_nobody_wants_its_slots() {
    let starves =
        |seed| run(seed, Some(Rule::WokenCommandQueues)).is_err_and(|it| it.contains("starves"));
    assert!((0..SEARCHED_SEEDS).any(starves));
}
