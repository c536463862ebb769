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
pub mod shared;
pub mod starting;
pub mod stream_queues;

// These aliases keep the former paths of modules that are now in other crates.
#[allow(unused_imports)] // Alias.
pub use ringlane_message::ask;
#[allow(unused_imports)] // Alias.
pub use ringlane_session::client_filter;

#[allow(unused_imports)] // Alias.
pub use ringlane_message::backlog;

#[allow(unused_imports)] // Alias.
pub use ringlane_message::block;

#[allow(unused_imports)] // Alias.
pub use ringlane_message::carried;

#[allow(unused_imports)] // Alias.
pub use ringlane_message::exec_options;

#[allow(unused_imports)] // Alias.
pub use ringlane_message::gather;

#[allow(unused_imports)] // Alias.
pub use ringlane_message::lane_message;

#[allow(unused_imports)] // Alias.
pub use ringlane_message::mailbox;

#[allow(unused_imports)] // Alias.
pub use ringlane_message::merge;

#[allow(unused_imports)] // Alias.
pub use ringlane_message::notes;

#[allow(unused_imports)] // Alias.
pub mod outbox {
    pub use ringlane_message::mailer::Mailer as Outbox;
    pub use ringlane_message::mailer::*;
}

#[allow(unused_imports)] // Alias.
pub use ringlane_message::parcel;

#[allow(unused_imports)] // Alias.
pub use ringlane_message::pool;

#[allow(unused_imports)] // Alias.
pub use ringlane_message::relays;

#[allow(unused_imports)] // Alias.
pub use ringlane_message::returns;

#[allow(unused_imports)] // Alias.
pub use ringlane_message::scan;

#[allow(unused_imports)] // Alias.
pub use ringlane_message::slots;

#[allow(unused_imports)] // Alias.
pub use ringlane_message::under_way;

#[allow(unused_imports)] // Alias.
pub use ringlane_locks as permit;
#[allow(unused_imports)] // Alias.
pub use ringlane_memory as account;
#[allow(unused_imports)] // Alias.
pub use ringlane_message::waits;
#[allow(unused_imports)] // Alias.
pub use ringlane_persistence as disk;
