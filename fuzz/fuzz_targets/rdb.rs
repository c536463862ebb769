//! This target fuzzes the reader of RDB files. `tests/fuzz/src/rdb.rs` has the checks.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| ringlane_fuzz_checks::rdb::check(data));
