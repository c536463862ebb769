//! This module notifies every watcher of the changes to its keys.

use ringlane_base::LaneId;
use ringlane_io::ring::ConnectionId;

use crate::lane::state::LaneState;
use crate::wait::key_watchers::{KeyChanged, Watcher};

impl LaneState {
    /// Tells every watcher which keys have changed. Called whenever this lane's store may have
    /// changed: after a handler, after a transaction or a script as a whole, after the effects of a
    /// command over several lanes, after a slice of upkeep.
    #[inline]
    pub fn notify_key_changes(&mut self) {
        if self.watchers.key_watchers.is_touched(&self.store) {
            self.notify_all();
        }
    }

    /// Calls `notify_key_changes` after a group of commands. `writer` is their client, if it uses tracking.
    pub fn notify_key_changes_of(&mut self, writer: Option<(LaneId, ConnectionId)>) {
        self.watchers.tracking.set_writer(writer);
        self.watchers.tracking.set_in_group(true);
        self.notify_key_changes();
        self.watchers.tracking.set_in_group(false);
        self.watchers.tracking.set_writer(None);
    }

    #[cold]
    fn notify_all(&mut self) {
        // A watcher may run commands that change keys. The next round of the loop below handles those changes.
        if std::mem::replace(&mut self.watchers.key_watchers.is_notifying, true) {
            return;
        }
        // The tracking client that made the changes. It applies only to the first round, because later changes come
        // from the blocked commands that were served.
        let mut writer = self.watchers.tracking.writer();
        // The loop ends: a round changes keys only by serving blocked commands, each of which is
        // served once.
        while self.watchers.key_watchers.is_touched(&self.store) {
            for change in self.watchers.key_watchers.take(&mut self.store) {
                for watcher in Watcher::ALL {
                    self.watchers.tracking.set_writer(writer);
                    self.tell(watcher, &change);
                }
            }
            writer = None;
            self.watchers.tracking.set_prefixes_notified(false);
        }
        self.watchers.key_watchers.is_notifying = false;
    }

    /// Passes a change to the handler of one kind of watcher.
    fn tell(&mut self, watcher: Watcher, change: &KeyChanged) {
        if matches!(change, KeyChanged::Key { watchers, .. } if !watchers.has(watcher)) {
            return;
        }
        match watcher {
            Watcher::Watch => self.notify_watchers(change),
            Watcher::Blocked => self.notify_blocked(change),
            Watcher::Tracked => self.watchers.notify_trackers(&mut self.store, change),
        }
    }
}
