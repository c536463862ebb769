//! Runs a lane with every string compressed or cold, as `RINGLANE_TEST_VALUES` does for a server.

use ringlane_command::cold::Reading;
use ringlane_command::{Args, table};
use ringlane_store::{ColdOptions, FetchFor, TestDisk};
use ringlane_testing::answer::Value;

use super::Lane;
use super::peer::seeds;

const VARIABLE: &str = "RINGLANE_TEST_VALUES";
const FILE_BYTES: u64 = 16 << 20;

/// The state of a lane whose strings are all compressed or cold.
pub struct Switch {
    disk: TestDisk,
    /// The number of commands that began while some value was compressed.
    commands_on_compressed: usize,
}

/// Returns a lane that is configured by `RINGLANE_TEST_VALUES`.
pub fn switched_lane() -> Lane {
    lane_with(&std::env::var(VARIABLE).unwrap_or_default())
}

/// Runs a test on a new lane for each seed, and checks that strings were compressed or cold as configured. Without
/// `RINGLANE_TEST_VALUES`, the first seed also runs in both of those modes.
pub fn each_seed(mut test: impl FnMut(u64, &mut Lane)) {
    let values = std::env::var(VARIABLE).unwrap_or_default();
    let mut runs: Vec<_> = seeds().map(|seed| (seed, values.as_str())).collect();
    if values.is_empty() {
        runs.extend(["compressed", "cold"].map(|values| (*seeds().start(), values)));
    }
    for (seed, values) in runs {
        println!("RINGLANE_SEED={seed} {VARIABLE}={values}");
        let mut lane = lane_with(values);
        test(seed, &mut lane);
        let cold = lane.store.stats().cold;
        assert_eq!(cold.reads > cold.compactions, values.contains("cold"), "{cold:?}");
        assert_eq!(
            lane.switch.is_some_and(|it| it.commands_on_compressed > 0),
            values.contains("compressed")
        );
    }
}

fn lane_with(values: &str) -> Lane {
    let mut lane = Lane::default();
    for word in values.split_terminator(',') {
        match word {
            "compressed" => lane.store.compress_everything(),
            "cold" => lane
                .store
                .enable_cold(ColdOptions { spills_all: true, ..ColdOptions::new(FILE_BYTES) }),
            _ => panic!("{VARIABLE} has the unknown word {word}"),
        }
        lane.switch = Some(Switch { disk: TestDisk::new(1), commands_on_compressed: 0 });
    }
    lane
}

impl Switch {
    /// Fetches only the cold values that the command's row says it reads, runs the command, and spills all strings
    /// again.
    pub fn run(&mut self, lane: &mut Lane, args: &[&[u8]]) -> Vec<u8> {
        self.commands_on_compressed += usize::from(lane.store.compression().stats().keys > 0);
        let Some(spec) = table::resolve(args).ok().filter(|_| lane.store.cold().is_on()) else {
            return lane.run(args);
        };
        // A server fetches the keys of SORT's BY and GET patterns on demand. This lane cannot, so it promotes all keys.
        let names = if spec.name.starts_with("sort") {
            Value::parse(&lane.run(&[b"KEYS", b"*"])).strings()
        } else {
            Vec::new()
        };
        let (store, database, limits) = (&mut lane.store, lane.database, lane.limits);
        let ticket = store.open_ticket(FetchFor::Client);
        for name in &names {
            let key = store.key(database, name);
            store.fetch(&ticket, &key);
            self.disk.settle(store);
            assert!(store.promote(&key));
        }
        let reading = Reading { spec, args: Args::new(args, &[]), routed: None, database, limits };
        reading.visit(store, |store, key| _ = store.fetch(&ticket, key));
        self.disk.settle(store);
        let reply = lane.run(args);
        lane.store.release_ticket(ticket);
        lane.store.spill_all();
        self.disk.settle(&mut lane.store);
        reply
    }
}
