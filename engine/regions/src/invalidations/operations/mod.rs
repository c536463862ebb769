//! This module connects the parts of `invalidations` to the store.

pub mod announcement;
pub mod first_shard;
pub mod lane;

pub use announcement::Announcement;
pub use lane::RoundJob;
