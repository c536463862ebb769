//! This target fuzzes the translator of memcached's protocols. `tests/fuzz/src/memcached.rs` has the checks.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| ringlane_fuzz_checks::memcached::check(data));
