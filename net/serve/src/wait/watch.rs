//! This module implements WATCH on the lane that owns the keys. It sets a client's marks and reports whether a marked
//! key has been touched since. The client's session records which lanes have marks, and EXEC acts on the result.

use ringlane_base::Database;
use ringlane_io::ring::ConnectionId;
use ringlane_message::lane_message::LaneMessage;
use ringlane_message::waits::WatchId;

use crate::lane::state::{LaneClients, LaneState};
use crate::wait::key_watchers::{KeyChanged, Watcher};
use crate::wait::marks::{Client, MARKS_PER_SLICE};

impl LaneState {
    /// Marks these keys of this lane for a client, whose EXEC will ask whether one was touched.
    pub fn watch<'k>(
        &mut self,
        id: WatchId,
        client: Client,
        database: Database,
        keys: impl Iterator<Item = &'k [u8]>,
    ) {
        for bytes in keys {
            let key = self.store.key(database, bytes);
            // An expired key is removed now, so that its removal does not count as a change later.
            let _ = self.store.expiry(&key);
            self.notify_key_changes();
            // Old marks are removed at least as fast as new ones arrive.
            self.remove_ended_marks(1);
            self.watchers.watches.mark(id, client, &key, self.store.lifetime(&key));
            self.watchers.key_watchers.want(&mut self.store, Watcher::Watch, &key);
            if self.store.is_known_absent(&key) {
                self.watchers.watches.note_absent(&key);
            }
        }
    }

    /// Whether a key that the client watches on this lane has changed. Expiry counts as a change, even if the key has
    /// not been removed yet. Keys in locked slots are checked for expiry only with `is_holder`, which means that the
    /// client's own transaction holds the locks.
    pub fn is_watch_touched(&mut self, id: WatchId, is_holder: bool) -> bool {
        if !self.watchers.watches.is_touched(id) {
            let keys = self.watchers.watches.doubtful_keys(id, self.store.now());
            for key in keys.filter(|key| is_holder || self.tasks.locks.lets_expire(key.slot)) {
                let _ = self.store.expiry(&key.as_key());
            }
            self.notify_key_changes();
        }
        self.watchers.watches.is_touched(id)
    }

    /// Removes the client's marks on this lane. Returns true if a watched key has changed.
    pub fn unwatch(&mut self, id: WatchId) -> bool {
        let touched = self.is_watch_touched(id, false);
        self.watchers.watches.end(id);
        self.remove_ended_marks(MARKS_PER_SLICE.get());
        touched
    }

    /// Notifies the clients that watch a changed key. After a flush, the affected keys are reported individually too.
    pub fn notify_watchers(&mut self, change: &KeyChanged) {
        if let KeyChanged::Key { key, .. } = change
            && let key = key.as_key()
            && self.watchers.watches.change(&key, self.store.lifetime(&key))
        {
            self.watchers.key_watchers.forget(&mut self.store, Watcher::Watch, &key);
            self.tell_touched_clients();
        }
    }

    /// Removes a slice of the marks that are left of changed keys and ended watches.
    pub fn tend_watches(&mut self) {
        self.tell_touched_clients();
        self.remove_ended_marks(MARKS_PER_SLICE.get());
    }

    fn tell_touched_clients(&mut self) {
        self.watchers.watches.tell_changed(|watch, (lane, connection)| {
            if lane == self.lane {
                self.clients.watch_touched(connection, watch);
            } else {
                self.exchange.mailer.post(lane, LaneMessage::Touched { connection, watch });
            }
        });
    }

    fn remove_ended_marks(&mut self, count: usize) {
        self.watchers.watches.remove_ended(count, |key| {
            self.watchers.key_watchers.forget(&mut self.store, Watcher::Watch, &key.as_key());
        });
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
