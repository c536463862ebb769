//! This module holds the small amount of state that the lanes share with each other and with other threads. `Shared` has
//! all of it. The messages between lanes are in `net/message`.

pub mod alerts;
pub mod cluster_state;
pub mod denials;
pub mod directory;
pub mod documents;
pub mod http_numbers;
pub mod inbox;
pub mod origins;
pub mod redirect;
pub mod refused_reply;
pub mod region_reply;
pub mod region_sessions;
pub mod region_status;
pub mod starting;
pub mod state;
pub mod stream_queues;
