//! This module keeps the cold values of a shard's replicas in step with those of its primary.
//!
//! A replica sees no reads, so its primary chooses what is spilled and sends `Effect::Spill`. Both then *mark* the entry
//! (`Header::is_spilled`). The mark survives a promotion, travels in a full sync, and ends with the next value. A replica
//! spills marked values as soon as its disk allows, and cannot wait for one while it applies a group. Therefore a primary
//! sends the whole result of a patch, rename or copy of a marked value.

mod primary;
mod replica;
#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, VecDeque};

use ringlane_base::{Database, SLOTS_PER_SHARD};
use ringlane_entries::cursor::Cursor;

/// The memory for the names of values that wait for the disk. Further values are found by a scan.
const QUEUE_BYTES_MAX: usize = if cfg!(test) { 4 << 10 } else { 512 << 10 };
/// The overhead of the queue for each name.
const NAME_BYTES: usize = 40;

type OwnedName = (Database, Box<[u8]>);

/// The stored bytes of the marked values of one shard, without those that this store cannot spill.
#[derive(Clone, Copy, Default)]
struct Marked {
    cold: usize,
    in_memory: usize,
}

#[derive(Default)]
pub(crate) struct Spills {
    /// It is empty until the first value is marked.
    shards: Vec<Marked>,
    /// The values of replicas that could not be spilled at once, oldest first.
    queue: VecDeque<OwnedName>,
    queue_bytes: usize,
    /// Where the scan for other such values continues.
    scan: (usize, Cursor),
    /// False if it is known that no value of a replica waits for the disk.
    may_have_backlog: bool,
    /// See `Store::suspend_replica_spills`.
    is_suspended: bool,
    /// The marked keys that have been given back, and whose effects are about to be recorded.
    returned: BTreeSet<OwnedName>,
}

impl Spills {
    #[inline]
    pub fn is_used(&self) -> bool {
        !self.shards.is_empty()
    }

    #[inline]
    pub fn has_returned(&self) -> bool {
        !self.returned.is_empty()
    }

    /// The bytes of the cold values of the shard with this index in the store.
    pub fn cold_bytes(&self, shard: usize) -> usize {
        self.shards.get(shard).map_or(0, |marked| marked.cold)
    }

    /// Notes that all entries of the shard with this index, or of every shard, have been detached.
    pub fn forget(&mut self, shard: Option<usize>) {
        if self.is_used() {
            let shards = shard.map_or(0..self.shards.len(), |it| it..it + 1);
            self.shards[shards].fill(Marked::default());
        }
    }

    /// A demoted primary has to spill the values that it had promoted.
    pub fn note_role_change(&mut self) {
        self.may_have_backlog = self.is_used();
    }

    fn count(&mut self, slot: usize, is_cold: bool, bytes: usize, has_come: bool) {
        let marked = &mut self.shards[slot / SLOTS_PER_SHARD];
        let values = if is_cold { &mut marked.cold } else { &mut marked.in_memory };
        debug_assert!(has_come || *values >= bytes, "a marked value does not change in place");
        *values = if has_come { *values + bytes } else { values.saturating_sub(bytes) };
    }

    fn push(&mut self, database: Database, key: &[u8]) {
        if self.queue_bytes + key.len() + NAME_BYTES <= QUEUE_BYTES_MAX {
            self.queue_bytes += key.len() + NAME_BYTES;
            self.queue.push_back((database, key.into()));
        }
    }

    fn pop(&mut self) -> Option<OwnedName> {
        self.queue.pop_front().inspect(|(_, key)| self.queue_bytes -= key.len() + NAME_BYTES)
    }
}
