//! This module verifies an RDB file or a journal without loading it, for `ringlane check`.

mod journal;
mod rdb;
mod report;

use std::fs::File;
use std::io::Read;
use std::path::Path;

use ringlane_base::Now;

pub use rdb::{Verified, verify_preamble, verify_rdb};
pub use report::Report;

/// Examines an RDB file, a journal file or a journal directory. With `truncates`, a damaged journal is cut off at its damage.
///
/// # Errors
/// The path cannot be read, is too new or holds no journal, or truncating is impossible.
pub fn check(path: &Path, truncates: bool, now: Now) -> Result<Report, String> {
    if path.is_dir()
        || is_journal_file(path).map_err(|it| format!("cannot read {}: {it}", path.display()))?
    {
        journal::check(path, truncates, now)
    } else if truncates {
        Err(format!("{} is not a journal, and only a journal can be truncated", path.display()))
    } else {
        rdb::check(path, now)
    }
}

fn is_journal_file(path: &Path) -> std::io::Result<bool> {
    let mut head = Vec::new();
    File::open(path)?.take(ringlane_journal::SIGNATURE.len() as u64).read_to_end(&mut head)?;
    Ok(head == ringlane_journal::SIGNATURE
        || path.extension().is_some_and(|it| it == "journal" || it == "partial"))
}
