//! This file defines what passes between a lane and its carrier, which is the lane of the same node that has the shared
//! link to a peer's node. The link carries a channel for each pair of lanes (`docs/decisions/shared-links.md`).

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use ringlane_base::LaneId;
use ringlane_cluster_core::Member;
use ringlane_hooks::threshold::Threshold;

/// A carrier stops reading a link while lanes have not taken this many of the bytes that it has passed to them.
pub const UNPROCESSED_BYTES_MAX: Threshold = Threshold::new(1 << 20, 2000).with_salt(32);

/// While this many bytes wait for a shared link, further ones stay in their channels.
pub const UNSENT_BYTES_MAX: Threshold = Threshold::new(1 << 20, 1500).with_salt(32);

/// What a message counts against these limits besides its bytes, so that they also bound the number of messages.
const MESSAGE_BYTES: usize = 128;

/// Names a channel and its way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Address {
    /// The lanes at the ends of the shared link.
    pub carrier: LaneId,
    pub far_carrier: Member,
    /// The lanes at the ends of the channel, on this node and on the other.
    pub near: LaneId,
    pub far: LaneId,
    /// Distinguishes the channel from earlier ones between the same lanes, whose messages are dropped.
    pub generation: u32,
}

impl Address {
    pub fn peer(self) -> Member {
        Member { lane: self.far, ..self.far_carrier }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Content {
    /// The next bytes of the channel. A frame may begin and end anywhere in them.
    Bytes(Vec<u8>),
    /// The greater member of the two needs a channel, which only the smaller may open.
    Invite,
    /// Opens a channel, which may be meant to take over from a direct link. `Accept` or `Reset` answers it.
    Open {
        takes_over: bool,
    },
    Accept,
    /// Ends or refuses a channel. A carrier also reports a lost link in this way, behind its last bytes.
    Reset,
    /// The channel's bytes wait until the carrier answers with `Room`. This and the following stay within their node.
    Wait,
    Room,
    /// The carrier may read its link again.
    Resume,
}

/// A message for a lane if that is `address.near`, and otherwise for its carrier.
pub struct Carried {
    pub address: Address,
    pub content: Content,
    /// That of the shared link. A lane has none before its channel is open.
    pub flow: Option<Arc<Flow>>,
}

/// The bytes that are on their way between a shared link and the lanes of this node. The counters only pace the lanes, and
/// a message follows each change that a sleeping lane waits for.
#[derive(Default)]
pub struct Flow {
    unprocessed_bytes: AtomicUsize,
    unsent_bytes: AtomicUsize,
}

/// What a message with these bytes counts.
pub fn weight_of(bytes: &[u8]) -> usize {
    bytes.len() + MESSAGE_BYTES
}

impl Flow {
    pub fn note_received(&self, weight: usize) {
        self.unprocessed_bytes.fetch_add(weight, Ordering::Relaxed);
    }

    /// Returns whether this ends a congestion, of which the carrier has to be told.
    pub fn note_processed(&self, weight: usize) -> bool {
        let before = self.unprocessed_bytes.fetch_sub(weight, Ordering::Relaxed);
        (before - weight + 1..=before).contains(&UNPROCESSED_BYTES_MAX.get())
    }

    #[inline]
    pub fn is_congested(&self) -> bool {
        self.unprocessed_bytes.load(Ordering::Relaxed) >= UNPROCESSED_BYTES_MAX.get()
    }

    pub fn note_written(&self, weight: usize) {
        self.unsent_bytes.fetch_add(weight, Ordering::Relaxed);
    }

    pub fn note_sent(&self, weight: usize) {
        self.unsent_bytes.fetch_sub(weight, Ordering::Relaxed);
    }

    /// The bytes that have left their channels, and that the kernel has not taken yet.
    pub fn unsent_bytes(&self) -> usize {
        self.unsent_bytes.load(Ordering::Relaxed)
    }
}
