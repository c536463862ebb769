//! This module holds the communication between lanes: bounded mailboxes (`mailbox`), the blocks in them
//! (`block`) with their messages (`lane_message`, `parcel`, `notes`), and replies that are merged from several lanes (`gather`, `merge`). It also
//! holds the small amount of state that all lanes share (`shared`).

pub mod account;
pub mod alerts;
pub mod ask;
pub mod backlog;
pub mod block;
pub mod carried;
pub mod cluster_state;
pub mod cluster_users;
pub mod denials;
pub mod directory;
pub mod disk;
pub mod exec_options;
pub mod gather;
pub mod http_numbers;
pub mod inbox;
pub mod lane_message;
pub mod mailbox;
pub mod merge;
pub mod notes;
pub mod origins;
pub mod outbox;
pub mod parcel;
pub mod permit;
pub mod pool;
pub mod redirect;
pub mod refused_reply;
pub mod region_reply;
pub mod region_sessions;
pub mod region_status;
pub mod relays;
pub mod returns;
pub mod scan;
pub mod shared;
pub mod slots;
pub mod starting;
pub mod stream_queues;
pub mod under_way;
pub mod waits;

// These aliases keep the former paths of modules that are now in other crates.
#[allow(unused_imports)] // Alias.
pub use ringlane_session::client_filter;
