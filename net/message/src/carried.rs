//! This file defines what passes between a lane and its carrier, which is the lane of the same node that has the shared
//! link to a peer's node. The link carries a channel for each pair of lanes (`docs/decisions/shared-links.md`).

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use ringlane_base::LaneId;
use ringlane_cluster_core::Member;
use ringlane_hooks::threshold::Threshold;

/// A carrier stops reading a link while this many received bytes wait to be processed by other lanes.
pub const UNPROCESSED_BYTES_MAX: Threshold = Threshold::new(1 << 20, 2000).with_salt(32);

/// While this many bytes wait to be sent on a shared link, the lanes keep further bytes in their channels.
pub const UNSENT_BYTES_MAX: Threshold = Threshold::new(1 << 20, 1500).with_salt(32);

/// The fixed overhead that each message adds to the byte counts, so that the limits also bound the number of messages.
const MESSAGE_BYTES: usize = 128;

/// Identifies a lane channel and the shared link that carries it.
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
    /// Asks the peer to open a channel. Only the end with the smaller `Member` may open one.
    Invite,
    /// Opens a channel, which may be meant to take over from a direct link. `Accept` or `Reset` answers it.
    Open {
        takes_over: bool,
    },
    Accept,
    /// Closes or refuses a channel. A carrier also sends this after the last bytes of a lost link.
    Reset,
    /// The channel holds its bytes back until the carrier answers with `Room`. `Wait`, `Room` and `Resume` never leave
    /// their node.
    Wait,
    Room,
    /// The lanes have caught up with the received bytes, so the carrier may read its link again.
    Resume,
}

/// A message about a channel. The lane `address.near` handles it as the channel's end, and any other lane as its
/// carrier.
pub struct Carried {
    pub address: Address,
    pub content: Content,
    /// The flow counters of the shared link. A lane does not have them until its channel is open.
    pub flow: Option<Arc<Flow>>,
}

/// The bytes that are on their way between a shared link and the lanes of this node. The counters serve only for flow
/// control and wake no lane. A lane that waits for one to fall gets a message (`Room` or `Resume`).
#[derive(Default)]
pub struct Flow {
    unprocessed_bytes: AtomicUsize,
    unsent_bytes: AtomicUsize,
}

/// Returns the size of a message for flow control, including its fixed overhead.
pub fn weight_of(bytes: &[u8]) -> usize {
    bytes.len() + MESSAGE_BYTES
}

impl Flow {
    pub fn note_received(&self, weight: usize) {
        self.unprocessed_bytes.fetch_add(weight, Ordering::Relaxed);
    }

    /// Records that received bytes were processed. Returns true if this ends a congestion, so the carrier must be
    /// notified.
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
