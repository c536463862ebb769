//! This module connects the parts of `invalidations` to the store.

mod announcement;
mod first_shard;
mod lane;

pub use announcement::Announcement;
pub use lane::RoundJob;
