//! This crate holds what the server knows about one client, apart from its socket and its pending work.
//!
//! | module | contents |
//! |---|---|
//! | `session` | `Session`: the client's user, database, protocol and options; start here |
//! | `blocked_command`, `written`, `proxy` | its blocking command, the shards that it wrote to, and whom it speaks for |
//! | `relayed_session` | the format in which a session travels to the primary |
//! | `client_filter` | the selection of sessions by CLIENT LIST and CLIENT KILL |
//! | `reply` | the encoding of a handler's reply in the client's protocol |
//!
//! A session refers to no lane, so it can move to another one with its connection.

pub mod blocked_command;
pub mod client_filter;
pub mod proxy;
pub mod relayed_session;
pub mod reply;
mod session;
mod watched;
pub mod written;

pub use session::{Claim, DataUse, PortRole, RelayingReplica, ReplyMode, Session};
pub use watched::{WATCHED_KEYS_MAX, Watched};
