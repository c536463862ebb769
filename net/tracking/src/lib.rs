//! This crate implements client-side caching: clients that cache what they read get an invalidation when it changes.
//! The protocol is that of Redis: <https://redis.io/docs/latest/develop/reference/client-side-caching/>.
//!
//! The lane that owns a key remembers which connections have read it, and which lanes have clients that track a prefix
//! of it (BCAST). When one of those keys changes, the lane sends invalidations to the lanes of those clients. It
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
//! | `unsent.rs` | the place of those pushes among the connection's unsent replies |
//! | `counts.rs` | the number of tracking clients on all lanes |
//! | `options.rs` | the parser for `CLIENT TRACKING` |
//!
//! The command handlers, and the code that writes to connections, are in `net/serve/src/tracking`.

mod client;
mod counts;
mod options;
mod outgoing;
mod peers;
mod prefixes;
mod queue;
mod state;
mod table;
mod unsent;

pub use client::{Push, Redirect, Tracking, encode_invalidation};
pub use counts::TrackingCounts;
pub use options::Options;
pub use queue::{INVALIDATIONS_PER_SLICE, Invalidation, Output};
pub use state::{KeyWatch, Trackings};
pub use table::{KEYS_PER_SLICE, Tracker};
pub use unsent::Unsent;
