//! This module handles bytes and sockets: the lane's ring, its listeners, sessions, reply buffers and clocks. It knows
//! nothing about commands.

pub mod address;
pub mod blocked_command;
pub mod clock;
pub mod listeners;
pub mod relayed_session;
pub mod reply;
pub mod reply_buffer;
pub mod ring;
pub mod session;
pub mod shortcut;
pub mod socket;
pub mod written;
