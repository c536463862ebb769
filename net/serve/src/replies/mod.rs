//! This module is the flow control for long replies (`docs/decisions/client-budget.md`). Only the lane that owns a key
//! knows the length of a reply, and only the client's lane knows whether there is room for it.
//!
//! ```text
//! client's lane                          owner
//!   request, with its allowance ───────▶ answers it, unless the reply is longer
//!                               ◀─────── offer, with the reply's length
//!   fetch, when the client has room ───▶ runs the deferred request, or sends the kept reply
//!                               ◀─────── reply
//! ```
//!
//! | file | contents |
//! |---|---|
//! | `allowance.rs` | how long a reply may be without a fetch |
//! | `deferred.rs`, `owner.rs` | the requests that wait at their owner, and how the lane runs them |
//! | `forced.rs` | the memory of the reads that cannot wait there any longer |
//! | `offers.rs`, `fetch.rs` | the offers for a lane's clients, and when the lane fetches them |
//! | `returned.rs` | the transactions that wait at their client's lane instead |
//! | `wide_reads.rs` | the MGETs of many keys that wait before they begin |
//!
//! `nodes/kept_replies.rs` keeps the long replies for other nodes whose requests have already run.

pub mod allowance;
pub mod deferred;
pub mod fetch;
pub mod forced;
pub mod offers;
pub mod owner;
pub mod returned;
pub mod wide_reads;
