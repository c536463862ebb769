//! This target fuzzes the reader of journal files. `tests/fuzz/src/journal.rs` has the checks.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| ringlane_fuzz_checks::journal::check(data));
