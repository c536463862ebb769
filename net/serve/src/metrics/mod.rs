//! This module holds the numbers behind INFO and `/metrics`. Each lane counts for itself (`stats`, `observe`) with the
//! instruments of `net/metrics`, and reports on request (`collect`). The table of metrics (`table`, `rows`) defines each
//! metric's name and how the lanes' values are combined.

pub(crate) mod collect;
pub(crate) mod observe;
pub mod prometheus;
pub mod readiness;
pub mod reference;
pub mod rows;
pub(crate) mod stats;
pub mod table;

pub use ringlane_metrics::{report, value};
