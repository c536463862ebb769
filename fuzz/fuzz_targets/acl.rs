//! This target fuzzes ACL rules, files and encodings. `tests/fuzz/src/acl.rs` has the checks.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| ringlane_fuzz_checks::acl::check(data));
