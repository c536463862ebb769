//! This target fuzzes the parser of the records of a cold file. `tests/fuzz/src/cold.rs` has the checks.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| ringlane_fuzz_checks::cold::check(data));
