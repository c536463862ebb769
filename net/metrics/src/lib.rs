//! This crate holds the instruments with which a lane measures itself, and the report in which it sends the results. The
//! table of metrics is in `net/serve`, because its rows read a lane.
//!
//! | module | contents |
//! |---|---|
//! | `report`, `value`, `consumers` | the report of a lane, and the sums of several; start here |
//! | `slowlog`, `latency_events`, `hotkeys`, `sampling` | the data of SLOWLOG, LATENCY, HOTKEYS and MRC |
//! | `slot_costs`, `rates` | the requests and CPU time of each slot, and rates per second |
//! | `names` | the names of commands as clients have spelled them |
//! | `process` | what the system knows about the process |
//!
//! A lane writes only its own instruments, and readers merge copies of them. Only `slot_costs` has one table for all lanes.

pub mod consumers;
pub mod hotkeys;
pub mod latency_events;
pub mod names;
pub mod process;
pub mod rates;
pub mod report;
pub mod sampling;
pub mod slot_costs;
pub mod slowlog;
pub mod value;
