//! This crate decides which command may use a slot, and in which order the others follow (`docs/decisions/locks.md`). It
//! touches no store and sends no message: it returns the next step, and the lane takes it.
//!
//! | file | contents |
//! |---|---|
//! | `locks.rs`, `claims.rs` | the held slots and claimed keys of one lane, and what waits for them; start here |
//! | `slot_acquire.rs`, `contention.rs` | how one command asks several lanes |
//! | `order.rs`, `permit.rs` | the lock order, and the one exception to it |
//!
//! A command that waits while it holds slots takes them lane by lane, and on each lane in ascending order, so there is no
//! deadlock. One command at a time has the permit and may lock in any order; a command that meets one of its slots
//! releases all of its own. Requests resume in the order of their arrival, and one that has to wait again keeps its place.

mod claims;
mod contention;
mod locks;
mod order;
mod permit;
mod slot_acquire;

pub use claims::CLAIMANTS_MAX;
pub use contention::Contention;
pub use locks::{Acquired, Arrival, Held, Locks, WIDE_SLOTS_MIN, Waiter};
pub use order::{by_lane, slots_by_lane};
pub use permit::{Holding, Permit};
pub use slot_acquire::{Next, SlotAcquire};
