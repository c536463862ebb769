//! A test that finds no peer passes and records that it was skipped, also when nextest does not run it.

use std::process::{self, Command};
use std::{env, fs};

use ringlane_testing::Peer;

/// The test runs itself again in an empty environment, with this variable set.
const INNER_VARIABLE: &str = "TEST_SKIPS_INNER";

#[test]
fn missing_peers_are_recorded_as_skips() {
    if env::var_os(INNER_VARIABLE).is_some() {
        return assert_eq!(Peer::all().count(), 0);
    }
    let file = format!("{}/skips-{}", env!("CARGO_TARGET_TMPDIR"), process::id());
    let output = Command::new(env::current_exe().unwrap())
        .env_clear()
        .envs([(INNER_VARIABLE, "1"), ("PATH", "/nonexistent"), ("TEST_SKIPS_FILE", &file)])
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    let text = fs::read_to_string(&file).unwrap();
    fs::remove_file(&file).unwrap();
    let (tests, reasons): (Vec<_>, Vec<_>) =
        text.lines().filter_map(|line| line.split_once('\t')).unzip();
    let expected =
        ["Valkey 9.1", "Redis 8.8"].map(|peer| format!("{peer} or newer is not installed"));
    assert_eq!(reasons, expected);
    assert_eq!(tests[0], tests[1], "one test counts once");
}
