//! Finds the shards that take the most work, and evens out that work by handing over primaries
//! (`docs/decisions/hot-shards.md`).
//!
//! ```text
//! nodes ─▶ Traffic ─▶ Meter ─▶ Window ─▶ Balancer ─▶ Shifts in the table ─▶ Planner ─▶ handovers
//!                       └─▶ the status
//! ```

mod balancer;
mod loads;
mod meter;
mod shifts;

pub use balancer::{Balancer, HOLD_MS};
pub use loads::{LASTING_WINDOWS, Placement};
pub use meter::{Cost, Meter, Traffic, WINDOW_MS, Window};
pub use shifts::{Shift, Shifts};
