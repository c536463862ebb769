//! This module holds the small amount of state that the lanes share with each other and with other threads. `Shared` has
//! all of it. The messages between lanes are in `net/message`.
//!
//! Requests take no lock, except that a lane locks the shortcut of an HTTP connection for each request and reply. A
//! lane locks the node's memory ledger, when its memory has changed by a step or it makes room for a large value, and
//! in the layout `single` the queues of the stream. It also locks the queue and the health of an origin and, in each
//! tick while a class has a share, the sizes of the classes. With a journal or during a save, it locks the queue to the
//! disk thread once a turn. In a region, it locks the queues of its sessions. It locks the queue of the cold files when
//! it has jobs, and the dictionaries when it has samples or one is new. A guest locks the lane that it borrows, and so
//! does that lane when it wakes up. A lane that drops a published message locks the list of its receiver's losses.
//! A message takes a read lock on a lane's registry of subscribers, and a subscription takes the write lock.
//! Each tick locks the state of `CLIENT PAUSE`.

pub mod alerts;
pub mod census;
pub mod cluster_state;
pub mod consolidation;
pub mod delayed_flush;
pub mod denials;
pub mod directory;
pub mod documents;
pub mod free_cores;
pub mod http_numbers;
pub mod inbox;
pub mod lag;
pub mod layout_refusals;
pub mod origins;
pub mod patterns_reply;
pub mod pause;
pub mod redirect;
pub mod refused_reply;
pub mod region_reply;
pub mod region_sessions;
pub mod region_status;
pub mod starting;
pub mod state;
pub mod stream_queues;
