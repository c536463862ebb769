//! This module handles bytes and sockets: the lane's ring, its listeners, sessions, reply buffers and clocks. It knows
//! nothing about commands.

pub mod blocked_command;
pub mod proxy;
pub mod relayed_session;
pub mod reply;
pub mod session;
pub mod written;

// These aliases keep the former paths of modules that are now in other crates.
#[allow(unused_imports)] // Alias.
pub mod address {
    pub use crate::io::proxy::{Sender, SpeaksFor};
    pub use ringlane_io::address::*;
}

#[allow(unused_imports)] // Alias.
pub use ringlane_io::clock;

#[allow(unused_imports)] // Alias.
pub use ringlane_io::listeners;

#[allow(unused_imports)] // Alias.
pub use ringlane_io::reply_buffer;

#[allow(unused_imports)] // Alias.
pub use ringlane_io::ring;

#[allow(unused_imports)] // Alias.
pub use ringlane_io::shortcut;

#[allow(unused_imports)] // Alias.
pub use ringlane_io::socket;
