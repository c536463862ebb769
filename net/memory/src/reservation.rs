//! A reservation sets aside room for memory that cannot be evicted, such as that of subscriptions, from when a command is
//! accepted until it has allocated. From then on, the keeper measures that memory as a part of the process.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use ringlane_store::Policy;

use crate::{NodeMemory, controller};

/// Bytes that are about to be allocated. Dropping it releases them.
#[derive(Debug)]
pub struct Reservation {
    of_node: Arc<AtomicUsize>,
    bytes: usize,
}

impl Reservation {
    /// Returns None if the bytes do not fit into `maxmemory` beside the other reservations.
    pub fn new(memory: &NodeMemory, maxmemory: u64, policy: Policy, bytes: usize) -> Option<Self> {
        let reservation = Self { of_node: Arc::clone(&memory.reserved), bytes };
        let all = reservation.of_node.fetch_add(bytes, Ordering::Relaxed) + bytes;
        (all <= controller::room_beside_lanes(memory, maxmemory, policy)).then_some(reservation)
    }

    /// Releases a part, which has been allocated or is not needed.
    pub fn release(&mut self, bytes: usize) {
        self.bytes -= bytes;
        self.of_node.fetch_sub(bytes, Ordering::Relaxed);
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.release(self.bytes);
    }
}
