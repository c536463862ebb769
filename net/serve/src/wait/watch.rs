//! This module implements WATCH on the lane that owns the keys. It sets a client's marks and reports whether a marked
//! key has been touched since. The client's session records which lanes have marks, and EXEC acts on the result.

use ringlane_base::{Database, LaneId};
use ringlane_io::ring::ConnectionId;
use ringlane_message::lane_message::LaneMessage;
use ringlane_message::waits::WatchId;

use crate::lane::state::{LaneClients, LaneState};
use crate::wait::key_watchers::{KeyChanged, Watcher};
use crate::wait::marks::Marked;

impl LaneState {
    /// Marks these keys of this lane for a client, whose EXEC will ask whether one was touched.
    pub fn watch<'k>(
        &mut self,
        id: WatchId,
        client: (LaneId, ConnectionId),
        database: Database,
        keys: impl Iterator<Item = &'k [u8]>,
    ) {
        for bytes in keys {
            let key = self.store.key(database, bytes);
            // An expired key is removed now, so that its removal does not count as a change later.
            let _ = self.store.expiry(&key);
            self.notify_key_changes();
            if self.watchers.watches.mark(id, &key) {
                self.watchers.key_watchers.want(&mut self.store, Watcher::Watch, &key);
            }
            if self.store.is_known_absent(&key) {
                self.watchers.watches.note_absent(&key);
            }
        }
        if let Some(marks) = self.watchers.watches.by_client.get_mut(&id) {
            marks.client = Some(client);
        }
    }

    /// Whether a key that the client watches on this lane has changed. Expiry counts as a change, even if the key has
    /// not been removed yet. Keys in locked slots are checked for expiry only with `is_holder`, which means that the
    /// client's own transaction holds the locks.
    pub fn is_watch_touched(&mut self, id: WatchId, is_holder: bool) -> bool {
        let Some(marks) = self.watchers.watches.by_client.get(&id) else { return false };
        if !marks.touched {
            for key in
                marks.keys.iter().filter(|key| is_holder || self.tasks.locks.lets_expire(key.slot))
            {
                let _ = self.store.expiry(&key.as_key());
            }
            self.notify_key_changes();
        }
        self.watchers.watches.by_client.get(&id).is_some_and(|marks| marks.touched)
    }

    /// Removes the client's marks on this lane. Returns true if a watched key has changed.
    pub fn unwatch(&mut self, id: WatchId) -> bool {
        let touched = self.is_watch_touched(id, false);
        let Some(marks) = self.watchers.watches.by_client.remove(&id) else { return false };
        for key in &marks.keys {
            let key = key.as_key();
            let is_it = |watchers: &Marked| watchers.key.as_key() == key;
            let Ok(mut found) = self.watchers.watches.by_key.find_entry(key.hash.0, is_it) else {
                continue;
            };
            found.get_mut().ids.retain(|watcher| *watcher != id);
            if found.get().ids.is_empty() {
                found.remove();
                self.watchers.key_watchers.forget(&mut self.store, Watcher::Watch, &key);
            }
        }
        touched
    }

    /// Notifies the clients that watch a changed key.
    pub fn notify_watchers(&mut self, change: &KeyChanged) {
        match change {
            KeyChanged::Key { key, .. } => {
                for (watch, (lane, connection)) in self.watchers.watches.change(&key.as_key()) {
                    if lane == self.lane {
                        self.clients.watch_touched(connection, watch);
                    } else {
                        self.exchange.mailer.post(lane, LaneMessage::Touched { connection, watch });
                    }
                }
            }
            // The affected keys have already been reported individually.
            KeyChanged::Sweep | KeyChanged::Many => {}
        }
    }
}

impl LaneClients {
    /// Records that a watched key of a local connection has changed, which CLIENT LIST shows.
    pub fn watch_touched(&mut self, id: ConnectionId, watch: WatchId) {
        if let Some(connection) = self.connections.get(id)
            && connection.session.watch_round == watch.round
        {
            connection.session.watch_touched = true;
        }
    }
}
