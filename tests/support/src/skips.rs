//! Records tests that could not run. Rust's test harness has no way to skip a test once it has started, so such a test
//! passes, and `scripts/test` moves it to the skipped ones by this record.

use std::fs::File;
use std::io::Write;
use std::{env, process, thread};

/// Names the file that gets one line for each skip: the test, a tab, and the reason.
const FILE_VARIABLE: &str = "TEST_SKIPS_FILE";

/// Marks the running test as skipped, in whole or in part.
pub fn skip(reason: &str) {
    println!("skipped: {reason}");
    let Some(path) = env::var_os(FILE_VARIABLE) else { return };
    // nextest gives each test a process, and `cargo test` gives each a thread that is named after it.
    let test = format!("{} {}", process::id(), thread::current().name().unwrap_or_default());
    let mut file = File::options().create(true).append(true).open(path).expect("it is writable");
    // One write, so that the lines of tests that run at the same time do not mix.
    file.write_all(format!("{test}\t{reason}\n").as_bytes()).expect("there is room");
}
