//! This target fuzzes the requests and answers between regions. `tests/fuzz/src/region.rs` has the checks.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| ringlane_fuzz_checks::region::check(data));
