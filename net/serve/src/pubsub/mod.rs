//! This module connects `net/pubsub` to a lane. `commands.rs` has the command handlers, and `adapter.rs` applies the
//! results of that crate to the connections.

mod adapter;
pub mod commands;

// These aliases keep the former paths of modules that are now in other crates.
#[allow(unused_imports)] // Alias.
pub use ringlane_message::flow;
#[allow(unused_imports)] // Alias.
pub use ringlane_pubsub as confirmations;

#[allow(unused_imports)] // Alias.
pub use ringlane_pubsub as deliver;

#[allow(unused_imports)] // Alias.
pub use ringlane_pubsub as notices;

#[allow(unused_imports)] // Alias.
pub use ringlane_pubsub as placement;

#[allow(unused_imports)] // Alias.
pub use ringlane_pubsub as registry;

#[allow(unused_imports)] // Alias.
pub use ringlane_pubsub as state;

#[allow(unused_imports)] // Alias.
pub use ringlane_pubsub as subscribers;

#[allow(unused_imports)] // Alias.
pub use ringlane_pubsub as subscriptions;

#[allow(unused_imports)] // Alias.
pub use ringlane_pubsub::monitor;
