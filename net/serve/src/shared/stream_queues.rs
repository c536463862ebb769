//! These queues carry the messages of a node's stream (`cluster/copies`) between its lanes. They are separate from the
//! mailboxes, because a lane that waits for memory reads no requests but must still pass evictions on.
//!
//! A message never waits to be sent. Instead, lanes stop taking on new work while a queue is congested.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use ringlane_base::LaneId;
use ringlane_cluster_copies::stream::{Counter, StreamMessage};
use ringlane_cluster_core::layout::STREAM_LANE;

/// With this many bytes waiting for one lane, no new commands begin and no more of the primary's stream is read.
pub const QUEUED_BYTES_MAX: usize = 1 << 20;

/// A message, with the version of the table that its sender had.
pub type Queued = (u64, StreamMessage);

pub struct StreamQueues {
    counter: Arc<Counter>,
    queues: Vec<Queue>,
    /// Too much waits at the first lane for a piece with an earlier number.
    is_out_of_order: AtomicBool,
    /// The first lane's backlog is full of changes that replicas have yet to acknowledge.
    is_backed_up: AtomicBool,
}

#[repr(align(128))]
struct Queue {
    channel: (flume::Sender<Queued>, flume::Receiver<Queued>),
    bytes: AtomicUsize,
}

impl StreamQueues {
    pub fn new(lanes: usize) -> Self {
        let queue = |_| Queue { channel: flume::unbounded(), bytes: AtomicUsize::new(0) };
        Self {
            counter: Arc::default(),
            queues: (0..lanes).map(queue).collect(),
            is_out_of_order: false.into(),
            is_backed_up: false.into(),
        }
    }

    pub fn counter(&self) -> Arc<Counter> {
        Arc::clone(&self.counter)
    }

    pub fn push(&self, to: LaneId, queued: Queued) {
        let queue = &self.queues[to.index()];
        queue.bytes.fetch_add(queued.1.bytes(), Ordering::AcqRel);
        queue.channel.0.send(queued).expect("the queue owns its receiver");
    }

    pub fn pop(&self, lane: LaneId) -> Option<Queued> {
        let queue = self.has_messages(lane).then_some(&self.queues[lane.index()])?;
        let queued = queue.channel.1.try_recv().ok()?;
        queue.bytes.fetch_sub(queued.1.bytes(), Ordering::AcqRel);
        Some(queued)
    }

    #[inline]
    pub fn has_messages(&self, lane: LaneId) -> bool {
        self.queues[lane.index()].bytes.load(Ordering::Acquire) > 0
    }

    /// Notes how many bytes wait at the first lane for a piece with an earlier number.
    pub fn note_waiting(&self, bytes: usize) {
        if self.is_out_of_order.load(Ordering::Relaxed) != (bytes > QUEUED_BYTES_MAX) {
            self.is_out_of_order.store(bytes > QUEUED_BYTES_MAX, Ordering::Relaxed);
        }
    }

    #[inline]
    pub fn is_backed_up(&self) -> bool {
        self.is_backed_up.load(Ordering::Relaxed)
    }

    /// Returns whether this ends a wait of the other lanes.
    #[inline]
    pub fn set_backed_up(&self, is_backed_up: bool) -> bool {
        self.is_backed_up() != is_backed_up
            && self.is_backed_up.swap(is_backed_up, Ordering::Relaxed)
    }

    pub fn bytes(&self, lane: LaneId) -> usize {
        self.queues[lane.index()].bytes.load(Ordering::Relaxed)
    }

    /// Whether a lane to which this one sends has fallen behind.
    pub fn is_congested(&self, lane: LaneId) -> bool {
        let receivers = if lane == STREAM_LANE { &self.queues[..] } else { &self.queues[..1] };
        receivers.iter().any(|queue| queue.bytes.load(Ordering::Relaxed) > QUEUED_BYTES_MAX)
            || self.is_out_of_order.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use ringlane_base::HashSeed;
    use ringlane_cluster_copies::stream::Stream;
    use ringlane_store::{Options, Store};

    use super::*;

    #[test]
    fn senders_are_congested_until_the_first_lane_catches_up() {
        let (queues, lane) = (StreamQueues::new(2), LaneId(1));
        let mut stream = Stream::new(lane, 2, queues.counter());
        let mut store = Store::new(Options {
            hash_seed: HashSeed(1),
            random_seed: 1,
            databases: 1,
            slots: 0..16,
        });
        let mut bytes = 0;
        while bytes <= QUEUED_BYTES_MAX {
            assert!(!queues.is_congested(lane));
            stream.confirm(0, true, &mut store);
            let (to, message) = stream.take_messages().next().unwrap();
            bytes += message.bytes();
            queues.push(to, (1, message));
        }
        assert!(queues.is_congested(lane));
        queues.pop(STREAM_LANE).unwrap();
        assert!(!queues.is_congested(lane));
        queues.note_waiting(bytes);
        assert!(queues.is_congested(lane));
    }
}
