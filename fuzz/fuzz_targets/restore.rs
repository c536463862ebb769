//! The payload of RESTORE. `tests/fuzz/src/restore.rs` says what is checked.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| ringlane_fuzz_checks::restore::check(data));
