//! The request parser. `tests/fuzz/src/parser.rs` says what is checked.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| ringlane_fuzz_checks::parser::check(data));
