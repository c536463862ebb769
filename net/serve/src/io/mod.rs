//! This module handles bytes and sockets: the lane's ring, its listeners, sessions, reply buffers and clocks. It knows
//! nothing about commands.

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
#[allow(unused_imports)] // Alias.
pub use ringlane_session::blocked_command;

#[allow(unused_imports)] // Alias.
pub use ringlane_session::proxy;

#[allow(unused_imports)] // Alias.
pub use ringlane_session::relayed_session;

#[allow(unused_imports)] // Alias.
pub use ringlane_session::reply;

#[allow(unused_imports)] // Alias.
pub use ringlane_session::written;

#[allow(unused_imports)] // Alias.
pub mod session {
    pub use ringlane_io::listeners::PortKind;
    pub use ringlane_session::*;
}
