//! This module opens the cold file of each lane, and runs the stores' reads and writes on a pool of threads. It knows
//! nothing about the contents of the files, and leaves timeouts to the stores.
//!
//! ```text
//! lane ── ColdFile::submit ──▶ queues ──▶ a thread: pread or pwrite
//!   ▲──── ColdFile::take_completions ◀──── completions, and a wake-up if the lane sleeps
//! ```

mod error;
mod files;
mod pool;
mod queues;

pub use error::OpenError;
pub use files::{Files, Options};
pub use pool::{ColdFile, FetchTimes, start};
