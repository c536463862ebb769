//! This module holds the state of one KEYS command between its slices.

use std::sync::Arc;

use ringlane_access::User;
use ringlane_base::{Database, LaneId};
use ringlane_command::CommandError;
use ringlane_io::reply_buffer::ReplyBuffer;
use ringlane_message::parcel::ReturnTo;
use ringlane_resp::Version;

/// A KEYS command that is scanning this lane's store.
pub struct Job {
    pub(super) from: LaneId,
    pub(super) return_to: ReturnTo,
    pub(super) database: Database,
    pub(super) version: Version,
    pub(super) pattern: Vec<u8>,
    /// The user, if it is restricted. An error is reported in the first slice, because `start_job` never replies.
    pub(super) user: Result<Option<Arc<User>>, CommandError>,
    pub(super) cursor: u64,
    pub(super) found: usize,
    pub(super) keys: ReplyBuffer,
}
