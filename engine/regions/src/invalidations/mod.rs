//! This module carries the invalidations of tags, classes and patterns between regions.
//!
//! Each leaves a tombstone in the first shard, which travels as any other does. The primary of that shard *broadcasts* new
//! tombstones to all lanes of its region in *rounds*, and the shard's `seen` rises only after they have applied them.
//!
//! | `regions` | what an invalidation from another region removes |
//! |---|---|
//! | `local` | nothing |
//! | `invalidate` | all matching keys, whatever the clocks say |
//! | `copy` | the matching values with lower versions, including those that arrive later |
//! | `sum` | nothing, because the region of the command deletes its counters, and those deletions travel |
//!
//! A region that has missed a forgotten invalidation cannot know what it matched, so it treats all keys as matching. Tags
//! that have no room are folded into a summary instead, which matches only the keys that have tags.
//!
//! | file | responsibility |
//! |---|---|
//! | `target.rs` | what is invalidated, and the name of its tombstone |
//! | `round.rs` | the message of a broadcast |
//! | `broadcast.rs` | what the primary of the first shard has yet to send |
//! | `filter.rs` | what each lane remembers in order to drop late values |
//! | `operations/` | connects these to the store |

pub mod broadcast;
pub mod filter;
pub mod operations;
mod round;
pub mod state;
pub mod target;

pub use broadcast::RoundId;
pub use operations::{Announcement, RoundJob};
pub use round::{JobProgress, Round, RoundReply};
pub use target::{PATTERN_BYTES_MAX, Pattern, Target};
