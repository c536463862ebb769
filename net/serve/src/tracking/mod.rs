//! This module connects `net/tracking` to a lane. `commands.rs` has the command handlers, and `adapter.rs` applies the
//! results of that crate to the connections.

mod adapter;
pub mod commands;

// These aliases keep the former paths of modules that are now in other crates.
#[allow(unused_imports)] // Alias.
pub use ringlane_tracking as client;

#[allow(unused_imports)] // Alias.
pub use ringlane_tracking as options;

#[allow(unused_imports)] // Alias.
pub use ringlane_tracking as outgoing;

#[allow(unused_imports)] // Alias.
pub use ringlane_tracking as peers;

#[allow(unused_imports)] // Alias.
pub use ringlane_tracking as prefixes;

#[allow(unused_imports)] // Alias.
pub use ringlane_tracking as queue;

#[allow(unused_imports)] // Alias.
pub use ringlane_tracking as state;

#[allow(unused_imports)] // Alias.
pub use ringlane_tracking as table;
