//! This module manages the files of the journal. `docs/disk-formats.md` has the rules.
//!
//! | module | contents |
//! |---|---|
//! | `disk` | the file system, as a trait that tests simulate |
//! | `directory` | the names of the files, and which of them count |
//! | `writer` | beginning, abandoning and removing files |
//! | `active` | appending to a file, and syncing it |
//! | `chain` | verifying and reading the files at a start |
//! | `repair` | setting a journal aside, and truncating it |

mod active;
mod chain;
mod directory;
mod disk;
mod repair;
#[cfg(test)]
mod tests;
mod writer;

pub use active::SyncJob;
pub use chain::{Chain, Damage, Frame};
pub use directory::exists;
pub use disk::{free_bytes, lacks_space};
pub use repair::{keep_copy, keep_files, set_aside, truncate};
pub use writer::{Journal, RewriteEnd, Target};

/// The file beside those of the journal that names its lineage, among other things.
pub const PROPERTIES_FILE: &str = "properties";
