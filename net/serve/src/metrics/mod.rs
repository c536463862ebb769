//! This module holds the numbers behind INFO, `/metrics`, SLOWLOG, LATENCY, HOTKEYS and MRC. Each lane counts for
//! itself (`stats`, `observe`, `slowlog`, `latency_events`) and reports on request (`collect`, `report`). The table of
//! metrics (`table`, `rows`) defines each metric's name and how the lanes' values are combined. `slot_costs` counts by
//! slot, in one table for all lanes.

pub(crate) mod collect;
pub mod consumers;
pub(crate) mod hotkeys;
pub(crate) mod latency_events;
pub(crate) mod names;
pub(crate) mod observe;
pub(crate) mod process;
pub mod prometheus;
pub(crate) mod rates;
pub mod readiness;
pub mod reference;
pub mod report;
pub mod rows;
pub(crate) mod sampling;
pub(crate) mod slot_costs;
pub(crate) mod slowlog;
pub(crate) mod stats;
pub mod table;
pub mod value;
