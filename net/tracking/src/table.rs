//! Records which connections have read which keys of this lane. A connection that turns tracking off stays in the table
//! until the key changes, and its invalidation is then dropped. Closed connections are removed in slices, once they
//! may have a good part of the entries. Growing moves at most one segment, and cleared keys are freed in slices, so no
//! number of keys can stall the lane.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use ringlane_base::LaneId;
use ringlane_io::ring::ConnectionId;
use ringlane_message::exec_options::CommandNumber;
use ringlane_store::types::Segmented;
use ringlane_store::{Key, OwnedKey};
use smallvec::SmallVec;

/// A key keeps up to this many readers in a list, and more in a set.
const FEW_MAX: usize = 16;
/// How many keys one slice searches for closed connections, or frees after `clear`. Each takes about 400 ns.
pub const KEYS_PER_SLICE: u32 = 256;

/// The memory of a key's entries, here and among the lane's watched keys, with the spare room of their tables.
const ENTRY_BYTES: usize = 240;

/// A search begins once closed connections may have this part of all entries, so it costs no more than their reads did.
const CLOSED_PART: usize = 8;
/// The number of counters in `Table::reads`. Connections that share one only cause earlier searches.
const COUNTERS: usize = 4096;

/// A connection that has read a key.
#[derive(Clone, Copy, Debug, Eq)]
pub struct Tracker {
    pub lane: LaneId,
    pub connection: ConnectionId,
    /// The connection does not want invalidations for its own changes.
    pub noloop: bool,
    /// Comparisons ignore this, so that a later read replaces an earlier one.
    pub last_read: CommandNumber,
}

impl PartialEq for Tracker {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl PartialOrd for Tracker {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Tracker {
    fn cmp(&self, other: &Self) -> Ordering {
        (self.lane, self.connection, self.noloop).cmp(&(other.lane, other.connection, other.noloop))
    }
}

#[derive(Debug)]
enum Trackers {
    Few(SmallVec<Tracker, 1>),
    Many(BTreeSet<Tracker>),
}

impl Trackers {
    fn add(&mut self, tracker: Tracker) -> bool {
        if let Self::Few(few) = self
            && let Some(known) = few.iter_mut().find(|it| **it == tracker)
        {
            *known = tracker;
            return false;
        }
        match self {
            Self::Few(few) if few.len() < FEW_MAX => {
                few.push(tracker);
                true
            }
            Self::Few(few) => {
                *self = Self::Many(few.drain(..).chain([tracker]).collect());
                true
            }
            Self::Many(many) => many.replace(tracker).is_none(),
        }
    }

    fn has_any(&self, gone: &BTreeSet<(LaneId, ConnectionId)>) -> bool {
        let is_gone = |tracker: &Tracker| gone.contains(&(tracker.lane, tracker.connection));
        match self {
            Self::Few(few) => few.iter().any(is_gone),
            Self::Many(many) => many.iter().any(is_gone),
        }
    }

    /// Removes closed connections, and returns how many readers are left.
    fn remove_closed(&mut self, gone: &BTreeSet<(LaneId, ConnectionId)>) -> usize {
        let stays = |tracker: &Tracker| !gone.contains(&(tracker.lane, tracker.connection));
        match self {
            Self::Few(few) => few.retain(|tracker| stays(tracker)),
            Self::Many(many) => many.retain(stays),
        }
        self.len()
    }

    fn len(&self) -> usize {
        match self {
            Self::Few(few) => few.len(),
            Self::Many(many) => many.len(),
        }
    }

    fn into_vec(self) -> Vec<Tracker> {
        match self {
            Self::Few(few) => few.into_vec(),
            Self::Many(many) => many.into_iter().collect(),
        }
    }
}

/// A key and the connections that have read it.
struct Entry {
    key: OwnedKey,
    trackers: Trackers,
}

impl Entry {
    fn hash(&self) -> u64 {
        self.key.hash.0
    }

    fn is_of(&self, key: &Key<'_>) -> bool {
        self.key.as_key() == *key
    }
}

/// Keys with their readers.
#[derive(Default)]
pub struct Table {
    keys: Segmented<Entry>,
    key_bytes: usize,
    readers: usize,
    /// Tables that were cleared but have not been freed yet.
    deferred_free: Vec<Segmented<Entry>>,
    /// The closed connections that the current search removes. It has finished the keys before the cursor `searched`.
    gone: BTreeSet<(LaneId, ConnectionId)>,
    searched: u64,
    /// The closed connections that the next search removes.
    leaving: BTreeSet<(LaneId, ConnectionId)>,
    /// How many entries were added for open connections, by `reads_of`, and for those that are `leaving`.
    reads: Vec<u32>,
    reads_of_leaving: usize,
}

impl Table {
    /// Returns about the memory of the keys and their readers. The lane keeps a second copy of each key to watch it.
    #[inline]
    pub(crate) fn memory_bytes(&self) -> usize {
        2 * self.key_bytes + self.keys.len() * ENTRY_BYTES + self.readers * size_of::<Tracker>()
    }

    pub fn contains(&self, key: &Key<'_>) -> bool {
        !self.keys.is_empty() && self.keys.find(key.hash.0, |entry| entry.is_of(key)).is_some()
    }

    pub fn add(&mut self, key: &Key<'_>, tracker: Tracker) {
        let make = || Entry { key: (*key).into(), trackers: Trackers::Few(SmallVec::new()) };
        let (entry, _) =
            self.keys.find_or_insert(key.hash.0, |entry| entry.is_of(key), make, Entry::hash);
        if entry.trackers.len() == 0 {
            self.key_bytes += key.bytes.len();
        }
        if entry.trackers.add(tracker) {
            self.readers += 1;
            let reads = self.reads_of(tracker.lane, tracker.connection);
            *reads = reads.saturating_add(1);
        }
        if !self.leaving.is_empty() {
            // The search may be so far off that the ID is used again, for example by a node that has restarted.
            self.leaving.remove(&(tracker.lane, tracker.connection));
        }
    }

    fn reads_of(&mut self, lane: LaneId, connection: ConnectionId) -> &mut u32 {
        /// This keeps apart the first connections of the lanes.
        const STRIDE: usize = 1021;
        self.reads.resize(COUNTERS, 0);
        &mut self.reads[(lane.index() * STRIDE + connection.index as usize) % COUNTERS]
    }

    #[inline]
    fn is_search_due(&self) -> bool {
        !self.leaving.is_empty()
            && self.readers <= self.reads_of_leaving * CLOSED_PART + KEYS_PER_SLICE as usize
    }

    pub fn remove(&mut self, key: &Key<'_>) -> Option<Vec<Tracker>> {
        if self.keys.is_empty() {
            return None;
        }
        let entry = self.keys.remove(key.hash.0, |entry| entry.is_of(key), Entry::hash)?;
        let trackers = entry.trackers.into_vec();
        self.readers -= trackers.len();
        self.key_bytes -= key.bytes.len();
        Some(trackers)
    }

    /// Returns a uniformly random key.
    pub(crate) fn any_key(&self, rng: &mut fastrand::Rng) -> Option<OwnedKey> {
        self.keys.random(rng).map(|entry| entry.key.clone())
    }

    /// Removes all keys at once. `drain_slice` frees their memory later.
    pub fn clear(&mut self) {
        if !self.keys.is_empty() {
            self.deferred_free.push(std::mem::take(&mut self.keys));
            (self.readers, self.key_bytes) = (0, 0);
            self.gone = BTreeSet::new();
            self.leaving = BTreeSet::new();
        }
    }

    /// Schedules the removal of a closed connection.
    pub fn leave(&mut self, lane: LaneId, connection: ConnectionId) {
        if !self.keys.is_empty() {
            self.leaving.insert((lane, connection));
            self.reads_of_leaving += 1 + std::mem::take(self.reads_of(lane, connection)) as usize;
        }
    }

    /// Whether `search_slice` or `drain_slice` has work.
    #[inline]
    pub(crate) fn has_slices(&self) -> bool {
        !self.deferred_free.is_empty() || !self.gone.is_empty() || self.is_search_due()
    }

    /// Removes closed connections from one slice of the keys. Keys left without readers are removed and returned.
    pub(crate) fn search_slice(&mut self) -> Vec<OwnedKey> {
        if self.gone.is_empty() {
            if !self.is_search_due() {
                return Vec::new();
            }
            self.gone = std::mem::take(&mut self.leaving);
            (self.searched, self.reads_of_leaving) = (0, 0);
        }
        let (gone, mut found) = (&self.gone, Vec::new());
        // A slice has fewer keys if each has many readers.
        let count = KEYS_PER_SLICE as usize * self.keys.len() / self.readers.max(1);
        self.searched = self.keys.scan(self.searched, count, Entry::hash, |entry| {
            if entry.trackers.has_any(gone) {
                found.push(entry.key.clone());
            }
        });
        found.retain(|key| self.remove_closed(&key.as_key()));
        if self.searched == 0 {
            self.gone = BTreeSet::new();
        }
        found
    }

    /// Removes closed connections from a key's readers. If none are left, removes the key and returns true.
    fn remove_closed(&mut self, key: &Key<'_>) -> bool {
        let entry = self
            .keys
            .find_mut(key.hash.0, |entry| entry.is_of(key))
            .expect("the search has found it");
        let before = entry.trackers.len();
        let left = entry.trackers.remove_closed(&self.gone);
        self.readers -= before - left;
        if left == 0 {
            self.key_bytes -= key.bytes.len();
            self.keys.remove(key.hash.0, |entry| entry.is_of(key), Entry::hash);
        }
        left == 0
    }

    /// Frees one slice of the cleared keys, and passes those that have not been read again to `unread`.
    pub(crate) fn drain_slice(&mut self, mut unread: impl FnMut(&OwnedKey)) {
        let Some(deferred) = self.deferred_free.last_mut() else { return };
        let keys = &self.keys;
        let mut units = KEYS_PER_SLICE;
        let is_emptied = deferred.free_some(&mut units, |entry| {
            let key = entry.key.as_key();
            if keys.find(key.hash.0, |entry| entry.is_of(&key)).is_none() {
                unread(&entry.key);
            }
        });
        if is_emptied {
            self.deferred_free.pop();
        }
        if self.deferred_free.is_empty() {
            self.deferred_free = Vec::new();
        }
    }

    /// Returns the bytes of the tables, excluding the keys.
    #[cfg(test)]
    fn bytes(&self) -> usize {
        self.keys.bytes() + self.deferred_free.iter().map(Segmented::bytes).sum::<usize>()
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Returns the number of keys.
    #[inline]
    pub fn keys(&self) -> usize {
        self.keys.len()
    }

    /// Returns the number of readers, summed over all keys.
    pub fn readers(&self) -> usize {
        self.readers
    }
}

#[cfg(test)]
mod tests {
    use ringlane_message::testing::key;

    use super::*;

    fn tracker(index: u32) -> Tracker {
        let connection = ConnectionId { index, generation: 1 };
        Tracker { lane: LaneId(0), connection, noloop: false, last_read: None }
    }

    #[test]
    fn readers_are_kept_once_however_many() {
        let mut table = Table::default();
        for index in 0..100 {
            table.add(&key(b"a"), tracker(index));
            table.add(&key(b"a"), tracker(index));
        }
        table.add(&key(b"b"), tracker(1));
        assert_eq!((table.keys(), table.readers()), (2, 101));
        let mut readers = table.remove(&key(b"a")).unwrap();
        readers.sort_unstable_by_key(|tracker| tracker.connection.index);
        assert_eq!(readers, (0..100).map(tracker).collect::<Vec<_>>());
        assert!(table.remove(&key(b"a")).is_none());
        assert_eq!((table.keys(), table.readers()), (1, 1));
    }

    #[test]
    fn closed_connections_are_removed_in_slices_and_memory_is_released() {
        let mut table = Table::default();
        let count = 30 * KEYS_PER_SLICE as usize;
        for number in 0..count {
            table.add(&key(&number.to_le_bytes()), tracker(1));
            if number % 100 == 0 {
                (2..40).for_each(|other| table.add(&key(&number.to_le_bytes()), tracker(other)));
            }
        }
        let full = table.bytes();
        let shared = count.div_ceil(100);
        assert!(table.search_slice().is_empty() && !table.has_slices());
        table.leave(LaneId(1), tracker(1).connection);
        table.leave(LaneId(0), tracker(1).connection);
        let unread = table.search_slice().len();
        assert!((1..=KEYS_PER_SLICE as usize).contains(&unread), "{unread} keys");
        assert_eq!(table.keys(), count - unread);
        // Keys come and go meanwhile, and other clients leave.
        table.add(&key(b"new"), tracker(7));
        table.remove(&key(&5_usize.to_le_bytes()));
        (2..7).for_each(|other| table.leave(LaneId(0), tracker(other).connection));
        let mut slices = 0;
        while table.has_slices() {
            table.search_slice();
            slices += 1;
        }
        assert!((30..1000).contains(&slices), "{slices} slices");
        assert_eq!((table.keys(), table.readers()), (shared + 1, shared * 33 + 1));
        assert!(table.bytes() < full / 8, "{} of {full} bytes are left", table.bytes());
    }

    #[test]
    fn a_cleared_table_is_freed_in_slices() {
        /// More than one step of growth of any part, less than a table of all keys takes.
        const STEP_BYTES_MAX: usize = 256 << 10;
        let mut table = Table::default();
        let empty = table.bytes();
        let (mut before, mut step) = (empty, 0);
        let count = 100_000_usize;
        for number in 0..count {
            table.add(&key(&number.to_le_bytes()), tracker(1));
            step = step.max(table.bytes().saturating_sub(before));
            before = table.bytes();
        }
        assert!(before > 8 * STEP_BYTES_MAX, "{before} bytes");
        assert!(step < STEP_BYTES_MAX, "{step} bytes more at once");
        table.clear();
        assert!(table.is_empty() && table.has_slices());
        // Read again, before it is freed.
        table.add(&key(&5_usize.to_le_bytes()), tracker(1));
        let mut freed = 0;
        while table.has_slices() {
            let mut slice = 0;
            table.drain_slice(|_| slice += 1);
            assert!(slice <= KEYS_PER_SLICE, "{slice} keys at once");
            freed += slice as usize;
        }
        assert_eq!((freed, table.keys()), (count - 1, 1));
        table.remove(&key(&5_usize.to_le_bytes()));
        assert!(table.bytes() < empty + 4096, "{} bytes are left", table.bytes());
    }
}
