//! This module implements client-side caching: clients that cache what they read get an invalidation when it changes.
//! The protocol is that of Redis: <https://redis.io/docs/latest/develop/reference/client-side-caching/>.
//!
//! The lane that owns a key remembers which connections have read it, and which lanes have clients that track a prefix
//! of it (BCAST). When `key_watchers` reports a change, the lane sends invalidations to the lanes of those clients. It
//! does so once a turn, after that turn's replies, so that no client gets an invalidation before the old value. The
//! receiving lanes write the invalidations to the connections.
//!
//! ```text
//! changed key ─▶ `table`, `prefixes` ─▶ `outgoing` ─▶ the client's lane ─▶ `queue` ─▶ `client` ─▶ connection
//! ```
//!
//! For a cross-lane command, the coordinating lane notifies the BCAST clients, so that they get all its changes
//! together. If there are too many keys to name, clients are told to flush their whole cache, which is always safe.
//!
//! | File | Contents |
//! |---|---|
//! | `state.rs` | `Trackings`, which combines the next five parts; start here |
//! | `table.rs` | which connections have read which keys of this lane |
//! | `prefixes.rs` | which lanes track which prefixes |
//! | `outgoing.rs` | the invalidations that this turn has produced |
//! | `queue.rs` | this lane's tracking clients, and the invalidations that wait for them |
//! | `peers.rs` | what is shared with the lanes of other nodes |
//! | `client.rs` | the tracking state of one connection, and the pushes that it gets |
//! | `options.rs` | the parser for `CLIENT TRACKING` |
//! | `commands.rs` | the command handlers |
//! | `adapter.rs` | applies the results of these types to the lane |
//!
//! Only the last two files depend on `LaneState`.

mod adapter;
pub mod client;
pub mod commands;
mod options;
mod outgoing;
mod peers;
mod prefixes;
pub mod queue;
pub mod state;
pub mod table;
