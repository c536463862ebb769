//! This crate defines what lanes send to each other, and carries it. It runs no command and wakes no thread.
//!
//! ```text
//! request or message ─▶ `mailer` ─▶ `block` ─▶ `mailbox` ─▶ the other lane
//! ```
//!
//! | module | contents |
//! |---|---|
//! | `mailer`, `block`, `mailbox`, `sequence`, `pool` | the transport, its order and its buffers; start here |
//! | `lane_message`, `wire` | the list of all messages, and the encoding of the parts that other nodes get |
//! | `parcel`, `exec_options` | commands that travel or wait, and their replies |
//! | `slots`, `waits`, `ask`, `carried` | messages about locks, waiting clients, the whole server and shared links |
//! | `notes`, `flow`, `relays`, `backlog`, `lane_counts`, `by_prefix` | pushes, with their flow control, order and recipients |
//! | `gather`, `merge`, `scan`, `under_way` | replies that are assembled from the answers of several lanes |
//! | `returns` | the results that other threads send back to a lane |
//!
//! A message owns its contents and never refers to another lane's memory. Messages from one lane to another arrive in
//! the order in which they were posted. No wake-up is lost: a lane sets its `SleepFlag` before its last check of its
//! mailboxes, and a sender reads that flag after it has pushed. `net/message/loom` explores every interleaving of the
//! two.

pub mod ask;
pub mod backlog;
pub mod block;
pub mod by_prefix;
pub mod carried;
pub mod exec_options;
pub mod flow;
pub mod gather;
pub mod lane_counts;
pub mod lane_message;
pub mod loan;
pub mod mailbox;
pub mod mailer;
pub mod merge;
pub mod moment;
pub mod notes;
pub mod parcel;
pub mod pool;
pub mod relays;
pub mod returns;
pub mod scan;
pub mod sequence;
pub mod slots;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod under_way;
pub mod waits;
mod wire;
