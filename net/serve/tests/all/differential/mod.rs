//! These tests compare Ringlane with real Valkey and Redis servers, where those are installed. Both get the same random
//! commands of every type, and must give the same replies and end with the same data. The tests run with 1, 2 and 4
//! lanes, in RESP2 and RESP3, with commands on their own, in transactions and in scripts.
//!
//! A failure prints the seed and the preceding commands. `RINGLANE_SEED=…` replays one seed, `RINGLANE_SEEDS=…` sets
//! the number of seeds, and `RINGLANE_STEPS=…` the commands per seed. `RINGLANE_DIFFERENCES=…` continues until a seed
//! has found that many differences. `RINGLANE_TEST_VALUES=…` keeps every string compressed or cold in all of them.

mod listener;
mod run;
mod scenery;
mod scenes;

use ringlane_settings::TestValues;
use ringlane_testing::Peer;
use run::Pair;

use crate::support::Running;

const LANES: [usize; 3] = [1, 2, 4];
/// `aside-elements`: the default, and so few that nearly every command which goes through a
/// collection is offloaded.
const OFFLOAD_ELEMENTS: [&str; 2] = ["1024", "2"];
/// The lanes and `aside-elements` of the shorter runs with compressed and cold strings.
const SHORT_RUNS: [(usize, &str); 2] = [(1, "2"), (4, "1024")];
/// How many seeds are run where no variable says so: about 20 seconds of them for each server.
const SEEDS: u64 = 2;
/// How many commands a seed is.
const STEPS: usize = 2_000;

fn variable(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().expect("the variable is a number"))
}

#[test]
fn every_answer_is_that_of_its_origin() {
    let runs = LANES.map(|lanes| OFFLOAD_ELEMENTS.map(|it| (lanes, it)));
    compare(
        Peer::all(),
        runs.as_flattened(),
        &std::env::var(TestValues::VARIABLE).unwrap_or_default(),
    );
}

#[test]
fn compressed_strings_change_no_answer() {
    compare(Peer::all().take(1), &SHORT_RUNS, "compressed");
}

#[test]
fn cold_strings_change_no_answer() {
    compare(Peer::all().take(1), &SHORT_RUNS, "cold");
}

fn metric(server: &Running, name: &str) -> u64 {
    let info = server.client().say("INFO everything");
    let value = info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    value.expect("INFO has the field").parse().expect("the field is a number")
}

/// Runs the seeds with this value of the test switch, and checks that it took effect.
fn compare(peers: impl Iterator<Item = Peer>, runs: &[(usize, &str)], values: &str) {
    let seeds = match variable("RINGLANE_SEED") {
        Some(seed) => seed..=seed,
        None => 1..=variable("RINGLANE_SEEDS").unwrap_or(SEEDS),
    };
    let steps = variable("RINGLANE_STEPS").map_or(STEPS, |steps| steps as usize);
    let most = variable("RINGLANE_DIFFERENCES").map_or(1, |most| most as usize);
    for peer in peers {
        let (mut compressed, mut fetched) = (0, 0);
        let mut differences = Vec::new();
        let mut counts = run::Counts::default();
        for &(lanes, elements_max) in runs {
            let server = Running::with(
                lanes,
                &[
                    ("aside-elements", elements_max),
                    ("cold-read-timeout", "60000"),
                    (TestValues::VARIABLE, values),
                ],
            );
            for seed in seeds.clone() {
                let mut pair = Pair::new(server.address, lanes, &peer, seed);
                let found = pair.run(steps, most).into_iter();
                let told =
                    |it| format!("{lanes} lanes, aside-elements {elements_max}, seed {seed}, {it}");
                differences.extend(found.map(told));
                counts.add(&pair.counts);
                compressed += metric(&server, "compressed_keys");
            }
            fetched += metric(&server, "cold_fetches");
        }
        println!(
            "{:?}: {counts:?}, {compressed} keys ended compressed, {fetched} fetches",
            peer.origin
        );
        let (found, told) = (differences.len(), differences.join("\n"));
        assert!(found == 0, "{found} runs differ from {:?}:\n{told}", peer.origin);
        assert!(counts.refused * 2 < counts.answers, "most commands do something: {counts:?}");
        assert_eq!(
            [compressed > 0, fetched > 0],
            ["compressed", "cold"].map(|it| values.contains(it))
        );
    }
}

#[test]
fn scenes_of_several_clients_go_as_at_their_origin() {
    for peer in Peer::all() {
        let mut differences = Vec::new();
        for lanes in LANES {
            let server = Running::with(lanes, &[]);
            for scene in scenery::SCENES {
                for &version in scene.versions {
                    let found = scenes::play(scene, version, server.address, &peer).into_iter();
                    let told = |it| format!("{lanes} lanes, {}, RESP{version}: {it}", scene.name);
                    differences.extend(found.map(told));
                }
            }
            let found = scenes::exchange_functions(server.address, peer.address);
            differences.extend(found.map(|it| format!("{lanes} lanes, {it}")));
        }
        let (found, told) = (differences.len(), differences.join("\n"));
        assert!(found == 0, "{found} differ from {:?}:\n{told}", peer.origin);
    }
}
