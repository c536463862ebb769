//! This module holds the marks of WATCH, which record the watched keys of this lane and their clients.

use std::collections::HashMap;

use hashbrown::HashTable;
use ringlane_base::LaneId;
use ringlane_io::ring::ConnectionId;
use ringlane_message::waits::WatchId;
use ringlane_store::{Key, OwnedKey};
use smallvec::SmallVec;

/// Keys of this lane that one client watches.
#[derive(Default)]
pub(super) struct Marks {
    pub(super) keys: Vec<OwnedKey>,
    pub(super) touched: bool,
    /// The client's lane and connection, to be told of the first change.
    pub(super) client: Option<(LaneId, ConnectionId)>,
}

/// The clients that watch one key.
pub(super) struct Marked {
    pub(super) key: OwnedKey,
    pub(super) ids: SmallVec<[WatchId; 1]>,
    load: Load,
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
    pub(super) by_client: HashMap<WatchId, Marks>,
    pub(super) by_key: HashTable<Marked>,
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

    /// Returns all clients that watch keys of this lane.
    pub fn ids(&self) -> impl Iterator<Item = WatchId> + use<> {
        self.ids_with(|_| true).into_iter()
    }

    /// Returns the clients that watch a key that matches the predicate.
    pub fn ids_with(&self, is_match: impl Fn(&OwnedKey) -> bool) -> Vec<WatchId> {
        let such = self.by_client.iter().filter(|(_, marks)| marks.keys.iter().any(&is_match));
        such.map(|(id, _)| *id).collect()
    }

    /// Returns the keys of this lane that the client watches.
    pub fn keys_of(&self, id: WatchId) -> &[OwnedKey] {
        self.by_client.get(&id).map_or(&[], |marks| &marks.keys)
    }

    /// Returns the number of watched keys.
    pub fn keys(&self) -> usize {
        self.by_key.len()
    }

    /// Marks the key for this client. Returns false if it was marked already.
    pub(super) fn mark(&mut self, id: WatchId, key: &Key<'_>) -> bool {
        let is_it = |watchers: &Marked| watchers.key.as_key() == *key;
        let entry = self.by_key.entry(key.hash.0, is_it, |watchers| watchers.key.hash.0);
        let watchers = entry.or_insert_with(|| Marked {
            key: (*key).into(),
            ids: SmallVec::new(),
            load: Load::Harmless,
        });
        let watchers = watchers.into_mut();
        if watchers.ids.contains(&id) {
            return false;
        }
        watchers.ids.push(id);
        self.by_client.entry(id).or_default().keys.push((*key).into());
        true
    }

    /// Notes that the key's origin is known to have no value.
    pub fn note_absent(&mut self, key: &Key<'_>) {
        if let Some(watchers) = self.watchers_of(key) {
            watchers.load = Load::Change;
        }
    }

    /// Records that a missing key has just been loaded, before watchers are notified of that change.
    pub fn note_loaded(&mut self, key: &Key<'_>) {
        if let Some(watchers) = self.watchers_of(key).filter(|it| it.load == Load::Harmless) {
            watchers.load = Load::Pending;
        }
    }

    fn watchers_of(&mut self, key: &Key<'_>) -> Option<&mut Marked> {
        self.by_key.find_mut(key.hash.0, |watchers| watchers.key.as_key() == *key)
    }

    /// Records a change of a key. Returns the clients for which this is the first change of a watched key.
    pub(super) fn change(&mut self, key: &Key<'_>) -> Vec<(WatchId, (LaneId, ConnectionId))> {
        let is_it = |watchers: &Marked| watchers.key.as_key() == *key;
        let Some(watchers) = self.by_key.find_mut(key.hash.0, is_it) else { return Vec::new() };
        if std::mem::replace(&mut watchers.load, Load::Harmless) == Load::Pending {
            return Vec::new();
        }
        let touched = watchers.ids.iter().filter_map(|id| {
            let marks = self.by_client.get_mut(id).expect("marks are in both tables");
            let again = std::mem::replace(&mut marks.touched, true);
            Some((*id, marks.client.filter(|_| !again)?))
        });
        touched.collect()
    }
}
