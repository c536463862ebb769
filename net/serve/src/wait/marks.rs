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

/// What a load means for the clients that watch a missing key.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Load {
    /// It would only bring the value that the key has had all along.
    Harmless,
    /// The next change is such a load.
    Pending,
    /// They may have been told that the origin has no value.
    Change,
}

/// All marks of a lane. Clients bound their number: each has `session::WATCHED_KEYS_MAX` at most.
#[derive(Default)]
pub struct Watches {
    pub(super) by_client: HashMap<WatchId, Marks>,
    pub(super) by_key: HashTable<Marked>,
    /// Connections of this lane that watch keys of any lane.
    connections: u64,
}

impl Watches {
    /// Connections of this lane that watch keys.
    pub fn connections(&self) -> u64 {
        self.connections
    }

    /// A connection has begun to watch keys.
    pub fn note_begun(&mut self) {
        self.connections += 1;
    }

    /// A connection has ceased to watch keys.
    pub fn note_ended(&mut self) {
        self.connections -= 1;
    }

    /// All clients that watch keys of this lane.
    pub fn ids(&self) -> impl Iterator<Item = WatchId> + use<> {
        self.ids_with(|_| true).into_iter()
    }

    /// The clients that watch a key for which `is_such` holds.
    pub fn ids_with(&self, is_such: impl Fn(&OwnedKey) -> bool) -> Vec<WatchId> {
        let such = self.by_client.iter().filter(|(_, marks)| marks.keys.iter().any(&is_such));
        such.map(|(id, _)| *id).collect()
    }

    /// The keys of this lane that the client watches.
    pub fn keys_of(&self, id: WatchId) -> &[OwnedKey] {
        self.by_client.get(&id).map_or(&[], |marks| &marks.keys)
    }

    /// How many keys are watched.
    pub fn keys(&self) -> usize {
        self.by_key.len()
    }

    /// Marks the key for this client. False if it was marked already.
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

    /// Notes that a missing key has just been loaded, before that change is handed out.
    pub fn note_loaded(&mut self, key: &Key<'_>) {
        if let Some(watchers) = self.watchers_of(key).filter(|it| it.load == Load::Harmless) {
            watchers.load = Load::Pending;
        }
    }

    fn watchers_of(&mut self, key: &Key<'_>) -> Option<&mut Marked> {
        self.by_key.find_mut(key.hash.0, |watchers| watchers.key.as_key() == *key)
    }

    /// A key has changed. Returns the clients whose marks had not been touched before.
    pub(super) fn change(&mut self, key: &Key<'_>) -> Vec<(WatchId, (LaneId, ConnectionId))> {
        let is_it = |watchers: &Marked| watchers.key.as_key() == *key;
        let Some(watchers) = self.by_key.find_mut(key.hash.0, is_it) else { return Vec::new() };
        if std::mem::replace(&mut watchers.load, Load::Harmless) == Load::Pending {
            return Vec::new();
        }
        let touched = watchers.ids.iter().filter_map(|id| {
            let marks = self.by_client.get_mut(id).expect("marks stand in both tables");
            let again = std::mem::replace(&mut marks.touched, true);
            Some((*id, marks.client.filter(|_| !again)?))
        });
        touched.collect()
    }
}
