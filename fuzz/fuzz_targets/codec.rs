//! This target fuzzes compressed links. `tests/fuzz/src/codec.rs` has the checks.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| ringlane_fuzz_checks::codec::check(data));
