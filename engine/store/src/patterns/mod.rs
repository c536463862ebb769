//! This module groups keys into patterns such as `:1:product:*`, and estimates the figures of each
//! (`docs/decisions/patterns.md`).
//!
//! `shape` replaces the identifiers in one key. `table` sums figures by shape, and `fold` keeps it small. `traffic` samples
//! hits, misses and evictions as they happen, and `census` samples the stored keys when a client asks for a `report`.

mod census;
mod fold;
mod report;
mod shape;
mod table;
#[cfg(test)]
mod tests;
mod traffic;

pub use census::PatternCensus;
pub use report::{LargeKey, PatternReport};
pub use table::{Figures, PatternTable};
pub(crate) use traffic::{Occurrence, Traffic};
