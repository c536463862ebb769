//! This module defines what the protocol asks its lane to do.

use std::collections::VecDeque;

use ringlane_base::Shard;

/// A session and its connection. The receiver draws the number at random.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionId(pub u64);

/// `T` identifies a `REGION PULL` that waits for its reply.
#[derive(Debug, PartialEq, Eq)]
pub enum Output<T> {
    /// Opens a connection to the region. Requests follow without waiting for it.
    Connect {
        session: SessionId,
        region: String,
    },
    /// Sends `REGION PULL` to the primary of the shard, without waiting for earlier replies.
    Pull {
        session: SessionId,
        shard: Shard,
        payload: Vec<u8>,
    },
    Close {
        session: SessionId,
    },
    /// Replies to a `REGION PULL`. Each ticket comes back exactly once.
    Answer {
        ticket: T,
        payload: Vec<u8>,
    },
}

/// The lane empties this queue after every call.
pub type Outputs<T> = VecDeque<Output<T>>;
