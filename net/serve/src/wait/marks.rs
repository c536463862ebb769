//! This module holds the marks of WATCH, which record the watched keys of this lane and their clients. A key is
//! forgotten at its first change, so further writes cost nothing. Many marks are removed in slices.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ringlane_base::{LaneId, Now, Slot, Soonest};
use ringlane_hooks::threshold::Threshold;
use ringlane_io::ring::ConnectionId;
use ringlane_message::waits::WatchId;
use ringlane_store::types::Segmented;
use ringlane_store::{Key, Lifetime, OwnedKey};
use smallvec::SmallVec;

/// The number of marks that are removed at a time.
pub const MARKS_PER_SLICE: Threshold = Threshold::new(128, 2);

const FIRST_ID: WatchId = WatchId { client: 0, round: 0 };

/// Estimates the memory that watching a key takes in the session, here and in `KeyWatchers`.
pub fn bytes_to_watch(key: &[u8]) -> usize {
    const TABLE_BYTES: usize = 352;
    TABLE_BYTES + 2 * key.len()
}

/// A client's lane and connection.
pub type Client = (LaneId, ConnectionId);

/// Identifies a watched key from its first mark until it changes or loses its last.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct KeyId {
    number: u64,
    hash: u64,
}

/// The keys of this lane that one client watches.
struct Marks {
    client: Client,
    keys: BTreeSet<KeyId>,
    /// The distinct slots of the keys, in ascending order.
    slots: SmallVec<Slot, 8>,
    first_expiry: Soonest,
    /// The keys that an invalidation of tags may end without a write.
    tagged: BTreeSet<KeyId>,
    is_touched: bool,
}

struct Marked {
    key: OwnedKey,
    number: u64,
    load: Load,
}

impl Marked {
    fn hash(&self) -> u64 {
        self.key.hash.0
    }
}

/// Whether a load from the origin counts as a change for the clients that watch a missing key.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Load {
    /// A load is no change, because it only fetches the value that the key has had at the origin all along.
    Harmless,
    /// The key has just been loaded while in the state `Harmless`, so the next reported change is ignored.
    Pending,
    /// A load is a change, because the clients may have been told that the origin has no value.
    Change,
}

/// All WATCH marks of a lane. Each client has at most `session::WATCHED_KEYS_MAX`.
#[derive(Default)]
pub struct Watches {
    by_client: BTreeMap<WatchId, Marks>,
    by_key: Segmented<Marked>,
    /// The number of each key, with each of its clients.
    pairs: BTreeSet<(u64, WatchId)>,
    last_number: u64,
    /// The numbers of the changed keys whose clients have not all been told.
    changed: VecDeque<u64>,
    /// The remaining marks of the clients that have stopped watching, the latest last.
    ended: Vec<(WatchId, Marks)>,
    /// The number of this lane's connections that watch keys of any lane.
    connections: u64,
}

impl Watches {
    /// Returns the number of this lane's connections that watch keys.
    pub fn connections(&self) -> u64 {
        self.connections
    }

    /// Records that a connection has started watching keys.
    pub fn note_begun(&mut self) {
        self.connections += 1;
    }

    /// Records that a connection has stopped watching keys.
    pub fn note_ended(&mut self) {
        self.connections -= 1;
    }

    /// Returns the first client from this one on that watches keys of this lane.
    pub fn next_id(&self, from: WatchId) -> Option<WatchId> {
        self.by_client.range(from..).next().map(|(id, _)| *id)
    }

    /// Returns the clients that watch a key in a slot that matches the predicate.
    pub fn ids_with(&self, is_match: impl Fn(&Slot) -> bool) -> Vec<WatchId> {
        let such = self.by_client.iter().filter(|(_, marks)| marks.slots.iter().any(&is_match));
        such.map(|(id, _)| *id).collect()
    }

    /// Returns the slots of this lane in which the client watches keys.
    pub fn slots_of(&self, id: Option<WatchId>) -> &[Slot] {
        id.and_then(|id| self.by_client.get(&id)).map_or(&[], |marks| &marks.slots)
    }

    /// Returns the number of watched keys.
    pub fn keys(&self) -> usize {
        self.by_key.len()
    }

    /// Whether `tell_changed` or `remove_ended` has more to do.
    #[inline]
    pub fn has_work(&self) -> bool {
        !self.changed.is_empty() || !self.ended.is_empty()
    }

    pub(super) fn mark(&mut self, id: WatchId, client: Client, key: &Key<'_>, lifetime: Lifetime) {
        self.last_number += 1;
        let make = || Marked { key: (*key).into(), number: self.last_number, load: Load::Harmless };
        let is_it = |marked: &Marked| marked.key.as_key() == *key;
        let number = self.by_key.find_or_insert(key.hash.0, is_it, make, Marked::hash).0.number;
        self.pairs.insert((number, id));
        let marks = self.by_client.entry(id).or_insert_with(|| {
            let (keys, slots, first_expiry, tagged) = Default::default();
            Marks { client, keys, slots, first_expiry, tagged, is_touched: false }
        });
        marks.client = client;
        marks.add(KeyId { number, hash: key.hash.0 }, lifetime);
        if let Err(at) = marks.slots.binary_search(&key.slot) {
            marks.slots.insert(at, key.slot);
        }
    }

    /// Notes that the key's origin is known to have no value.
    pub fn note_absent(&mut self, key: &Key<'_>) {
        if let Some(marked) = self.find(key) {
            marked.load = Load::Change;
        }
    }

    /// Records that a missing key has just been loaded, before watchers are notified of that change.
    pub fn note_loaded(&mut self, key: &Key<'_>) {
        if let Some(marked) = self.find(key).filter(|it| it.load == Load::Harmless) {
            marked.load = Load::Pending;
        }
    }

    fn find(&mut self, key: &Key<'_>) -> Option<&mut Marked> {
        self.by_key.find_mut(key.hash.0, |marked| marked.key.as_key() == *key)
    }

    /// Records a change of a key, which now has this lifetime. Returns whether the key is no longer watched.
    pub(super) fn change(&mut self, key: &Key<'_>, lifetime: Lifetime) -> bool {
        let Some(marked) = self.find(key) else { return true };
        let (number, hash) = (marked.number, key.hash.0);
        if std::mem::replace(&mut marked.load, Load::Harmless) == Load::Pending {
            for id in clients_of(&self.pairs, number) {
                self.by_client.entry(id).and_modify(|it| it.add(KeyId { number, hash }, lifetime));
            }
            return false;
        }
        self.by_key.remove(hash, |marked| marked.number == number, Marked::hash);
        self.changed.push_front(number);
        true
    }

    /// Handles a slice of the clients of the key that changed last. `tell` gets those for which it is the first change.
    pub(super) fn tell_changed(&mut self, mut tell: impl FnMut(WatchId, Client)) {
        let Some(&number) = self.changed.front() else { return };
        for _ in 0..MARKS_PER_SLICE.get() {
            let Some(id) = clients_of(&self.pairs, number).next() else {
                self.changed.pop_front();
                return;
            };
            self.pairs.remove(&(number, id));
            if let Some(marks) = self.by_client.get_mut(&id)
                && !std::mem::replace(&mut marks.is_touched, true)
            {
                tell(id, marks.client);
            }
        }
    }

    pub(super) fn is_touched(&self, id: WatchId) -> bool {
        self.by_client.get(&id).is_some_and(|marks| {
            marks.is_touched || self.changed.iter().any(|it| self.pairs.contains(&(*it, id)))
        })
    }

    /// Returns the client's keys that may have expired or been invalidated, although they are still in the store.
    pub(super) fn doubtful_keys(&self, id: WatchId, now: Now) -> impl Iterator<Item = &OwnedKey> {
        let marks = self.by_client.get(&id).into_iter();
        marks
            .flat_map(move |it| if it.first_expiry.is_due(now) { &it.keys } else { &it.tagged })
            .filter_map(|key| self.by_key.find(key.hash, |marked| marked.number == key.number))
            .map(|marked| &marked.key)
    }

    /// Ends a client's watch. `remove_ended` removes its marks.
    pub(super) fn end(&mut self, id: WatchId) {
        self.ended.extend(self.by_client.remove_entry(&id));
    }

    /// Removes up to `count` marks of ended watches. `forget` gets the keys that are no longer watched.
    pub(super) fn remove_ended(&mut self, count: usize, mut forget: impl FnMut(&OwnedKey)) {
        for _ in 0..count {
            let Some((id, marks)) = self.ended.last_mut() else { return };
            marks.tagged.pop_first();
            if let Some(KeyId { number, hash }) = marks.keys.pop_first()
                && self.pairs.remove(&(number, *id))
                && clients_of(&self.pairs, number).next().is_none()
                && let Some(marked) =
                    self.by_key.remove(hash, |it| it.number == number, Marked::hash)
            {
                forget(&marked.key);
            }
            self.ended.pop_if(|(_, marks)| marks.keys.is_empty());
        }
    }
}

impl Marks {
    fn add(&mut self, key: KeyId, lifetime: Lifetime) {
        self.keys.insert(key);
        self.first_expiry = Soonest::of(self.first_expiry.each().chain(lifetime.expiry));
        self.tagged.extend(lifetime.may_be_invalidated.then_some(key));
    }
}

fn clients_of(pairs: &BTreeSet<(u64, WatchId)>, number: u64) -> impl Iterator<Item = WatchId> {
    pairs.range((number, FIRST_ID)..(number + 1, FIRST_ID)).map(|(_, id)| *id)
}
