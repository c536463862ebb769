//! The memory of deleted collections can be used again, although the survivors are spread over all
//! of the allocator's pages.

use ringlane_testing::{Client, encode};

use crate::support::{LANE_COUNTS, LOOKS_MAX, PAUSE, Program};

const LIMIT: usize = 100 << 20;
/// One collection of so many survives.
const SURVIVOR_STEP: usize = 20;
const KEYS_PER_BATCH: usize = 200;
/// The strings that are written afterwards.
const VALUE_BYTES: usize = 1000;
const REWRITTEN_BYTES: usize = LIMIT / 100 * 46;

/// Sends the commands together and returns whether all of them succeeded.
fn all_succeed(client: &mut Client, commands: &[String]) -> bool {
    let encoded = commands.iter().map(|line| encode(&line.split(' ').collect::<Vec<_>>()));
    client.send(&encoded.collect::<Vec<_>>().concat());
    commands.iter().filter(|_| client.reply().starts_with('-')).count() == 0
}

/// Fills the server by these commands, in which KEY and LONG are replaced, deletes most keys, and
/// writes almost half of the limit again. `read` shows the contents of a key.
fn memory_comes_back(lanes: &str, writes: &[&str], read: &str) {
    let limit = LIMIT.to_string();
    let arguments = ["--lanes", lanes, "--maxmemory", &limit, "--maxmemory-policy", "noeviction"];
    // Short lists are unpacked too, so that few elements suffice.
    let program = Program::start(&[&arguments[..], &["--list-max-listpack-size", "1"]].concat());
    let mut client = program.resp_client();
    let mut random = fastrand::Rng::with_seed(1);
    let mut keys = 0;
    loop {
        let mut batch = Vec::new();
        for key in keys..keys + KEYS_PER_BATCH {
            let (key, long) = (format!("job:{key}"), "x".repeat(random.usize(100..600)));
            batch.extend(writes.iter().map(|it| it.replace("KEY", &key).replace("LONG", &long)));
        }
        keys += KEYS_PER_BATCH;
        if !all_succeed(&mut client, &batch) {
            break;
        }
    }
    let survivors = |client: &mut Client| -> Vec<String> {
        let sample = (0..keys).step_by(SURVIVOR_STEP * 50);
        sample.map(|key| client.say(&read.replace("KEY", &format!("job:{key}")))).collect()
    };
    let before = survivors(&mut client);
    assert!(before[0].contains("xxx"), "{}", before[0]);
    let doomed = (0..keys).filter(|key| key % SURVIVOR_STEP != 0);
    let deletions: Vec<String> = doomed.map(|key| format!("DEL job:{key}")).collect();
    assert!(deletions.chunks(KEYS_PER_BATCH).all(|batch| all_succeed(&mut client, batch)));

    let value = "y".repeat(VALUE_BYTES);
    let mut refusals = 0;
    for first in (0..REWRITTEN_BYTES / VALUE_BYTES).step_by(KEYS_PER_BATCH) {
        let batch: Vec<String> =
            (first..first + KEYS_PER_BATCH).map(|key| format!("SET page:{key} {value}")).collect();
        while !all_succeed(&mut client, &batch) {
            refusals += 1;
            assert!(refusals < LOOKS_MAX, "{lanes} lanes: only {first} strings fit");
            std::thread::sleep(PAUSE);
        }
    }
    assert_eq!(survivors(&mut client), before);
}

#[test]
fn the_memory_of_deleted_hashes_comes_back() {
    for lanes in LANE_COUNTS {
        memory_comes_back(lanes, &["HSET KEY data LONG n 1"], "HMGET KEY data n");
    }
}

#[test]
fn the_memory_of_deleted_hashes_with_expiring_fields_comes_back() {
    memory_comes_back("2", &["HSETEX KEY EX 9999 FIELDS 1 data LONG"], "HGETALL KEY");
}

#[test]
fn the_memory_of_deleted_sets_comes_back() {
    memory_comes_back("2", &["SADD KEY LONG"], "SMEMBERS KEY");
}

#[test]
fn the_memory_of_deleted_sorted_sets_comes_back() {
    memory_comes_back("2", &["ZADD KEY 1 LONG 2 short"], "ZRANGE KEY 0 -1 WITHSCORES");
}

#[test]
fn the_memory_of_deleted_lists_comes_back() {
    memory_comes_back("2", &["RPUSH KEY LONG short"], "LRANGE KEY 0 -1");
}

#[test]
fn the_memory_of_deleted_streams_comes_back() {
    let writes =
        ["XADD KEY 1 data LONG", "XGROUP CREATE KEY g 0", "XREADGROUP GROUP g c STREAMS KEY >"];
    memory_comes_back("2", &writes, "XREADGROUP GROUP g c STREAMS KEY 0");
}
