//! This crate is the protocol between regions. It uses no socket, thread or clock.
//!
//! Each lane has one [`Regions`], which is a receiver for the links of its region and a sender for every region that
//! pulls from it. A *session* connects one receiving lane with one sending lane, for the shards that both are primary
//! of. The sender passes on its own recent writes and the changes of its version vectors. From those vectors the
//! receiver decides when a shard needs a scan or a reset. `docs/region-formats.md` describes the exchange.
//!
//! | Module | Contents |
//! |---|---|
//! | `lane`, `turn` | the inputs of a lane, and the division of a slice of work |
//! | `format` | requests and answers |
//! | `compression` | compressed answers |
//! | `description`, `failure` | what two regions must agree on, and why a session ends |
//! | `sender` | answering requests |
//! | `receiver` | links, their sessions, and what is done with answers |
//! | `forgetting` | dropping the tombstones that all regions have |
//! | `output`, `status` | what a lane is to do, and what it reports |

mod compression;
mod description;
mod failure;
mod forgetting;
mod format;
mod lane;
mod output;
mod receiver;
mod sender;
mod status;
#[cfg(test)]
mod tests;
mod turn;

pub use description::Identity;
pub use format::{ANSWER_BYTES_MAX, PULLS_MAX, REQUEST_BYTES_MAX};
pub use lane::{Regions, SLICE_UNITS};
pub use output::{Output, SessionId};
pub use status::{LinkCounts, LinkState, LinkStatus};
