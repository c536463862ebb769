//! This crate moves the bytes of a lane and tells it the time. It knows nothing about commands, keys or sessions.
//!
//! | module | contents |
//! |---|---|
//! | `ring` | requests to the kernel and their completions, over `io_uring` or epoll; start here |
//! | `listeners`, `socket`, `address` | listening sockets, connected ones with their TLS state, and their ends |
//! | `reply_buffer`, `short_copy` | encoded replies on their way to a socket, and cheap copies of a few bytes |
//! | `shortcut` | short requests and replies of other threads, which bypass their sockets |
//! | `clock` | the tick counter, the wall clock and the steady clock |
//!
//! Only the thread that has created a ring uses it. Bytes that were given to the kernel stay in place until their
//! completion. TLS lies above the ring, so it is the same for all backends.

pub mod address;
pub mod clock;
pub mod listeners;
pub mod reply_buffer;
pub mod ring;
pub mod short_copy;
pub mod shortcut;
pub mod socket;
