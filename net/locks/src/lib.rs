//! This crate decides which command may use a slot, and in which order the others follow (`docs/decisions/locks.md`). It
//! touches no store and sends no message: it returns the next step, and the lane takes it.
//!
//! | file | contents |
//! |---|---|
//! | `locks.rs`, `held.rs`, `claims.rs` | the held slots and claimed keys of one lane, and what waits for them; start here |
//! | `slot_acquire.rs`, `groups.rs` | how one command requests its locks from several lanes |
//! | `permit.rs` | the permit, whose holder may request more slots while it holds some |
//!
//! A command sends its lock requests to all its lanes under one sequence number, and joins the queues of all its slots
//! at once. Any two commands are therefore in the same order in every queue, and there is no deadlock. Only the script
//! with the permit may request more slots while it holds some.

mod claims;
mod groups;
mod held;
mod locks;
mod permit;
mod slot_acquire;

pub use claims::CLAIMANTS_MAX;
pub use groups::{by_lane, slots_by_lane};
pub use held::HeldSlots;
pub use locks::{Locks, Resumed, Slots, Stamp, Waiter};
pub use permit::{Holding, Permit};
pub use slot_acquire::{Next, SlotAcquire};
