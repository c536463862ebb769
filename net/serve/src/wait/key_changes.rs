//! This module notifies every watcher of the changes to its keys.

use ringlane_base::LaneId;
use ringlane_io::ring::ConnectionId;
use ringlane_message::moment::Moment;
use ringlane_message::parcel::{Request, ReturnTo};

use crate::lane::state::LaneState;
use crate::wait::key_watchers::{KeyChanged, Watcher};
use crate::wait::wake_order;

impl LaneState {
    /// Tells every watcher which keys have changed. Called whenever this lane's store may have
    /// changed: after a handler, after a transaction or a script as a whole, after the effects of a
    /// command over several lanes, after a slice of upkeep.
    #[inline]
    pub fn notify_key_changes(&mut self) {
        self.notify_changes_by(None);
    }

    /// Like `notify_key_changes`, after a request that may have come from another lane.
    #[inline]
    pub fn notify_changes_by(&mut self, request: Option<&Request>) {
        if self.watchers.key_watchers.is_touched(&self.store) {
            self.notify_all(request.map(|it| it.return_to));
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

    /// Runs `serve`, which serves blocked commands, and only then tells the watchers what they have changed.
    pub(super) fn notify_after(&mut self, serve: impl FnOnce(&mut Self)) {
        let was_notifying = std::mem::replace(&mut self.watchers.key_watchers.is_notifying, true);
        serve(self);
        self.watchers.key_watchers.is_notifying = was_notifying;
        self.notify_key_changes();
    }

    #[cold]
    fn notify_all(&mut self, request: Option<ReturnTo>) {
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
            let moment = self.tasks.locks.moments.issue(request);
            for change in self.watchers.key_watchers.take(&mut self.store) {
                for watcher in Watcher::ALL {
                    self.watchers.tracking.set_writer(writer);
                    self.tell(watcher, &change, moment);
                }
            }
            writer = None;
            self.watchers.tracking.set_prefixes_notified(false);
        }
        self.watchers.key_watchers.is_notifying = false;
    }

    /// Passes a change to the handler of one kind of watcher.
    fn tell(&mut self, watcher: Watcher, change: &KeyChanged, moment: Moment) {
        if matches!(change, KeyChanged::Key { watchers, .. } if !watchers.has(watcher)) {
            return;
        }
        match watcher {
            Watcher::Watch => self.notify_watchers(change),
            Watcher::Blocked => {
                // After a flush, the affected keys are reported individually too.
                if let KeyChanged::Key { key, .. } = change {
                    wake_order::on_change(self, key, moment);
                }
            }
            Watcher::Tracked => self.watchers.notify_trackers(&mut self.store, change),
        }
    }
}
