//! Connects `Trackings` to the lane. It feeds in reads and key changes, and writes invalidations to connections.

use bytes::Bytes;
use ringlane_base::{Database, LaneId, Slot};
use ringlane_command::{Args, CommandSpec};
use ringlane_io::listeners::PortKind;
use ringlane_io::ring::ConnectionId;
use ringlane_message::exec_options::Mark;
use ringlane_message::notes::{Note, Reader, Sweep, Writer};
use ringlane_resp::Version;
use ringlane_script::READS_MAX;
use ringlane_store::{Key, Store};
use ringlane_tracking::{
    INVALIDATIONS_PER_SLICE, Invalidation, KeyWatch, Options, Output, Push, Redirect, Tracker,
    encode_invalidation,
};

use crate::clients::connection::Phase;
use crate::lane::state::{LaneClients, LaneState, LaneWatchers};
use crate::wait::key_watchers::{KeyChanged, KeyWatchers, Watcher};

/// An invalidation that causes a further send counts as so many more against its slice.
const INVALIDATIONS_PER_SEND: usize = 3;

/// Registers tracked keys with the lane's key watchers.
struct Watch<'a>(&'a mut KeyWatchers, &'a mut Store);

impl KeyWatch for Watch<'_> {
    fn watch(&mut self, key: &Key<'_>) {
        self.0.want(self.1, Watcher::Tracked, key);
    }

    fn unwatch(&mut self, key: &Key<'_>) {
        self.0.forget(self.1, Watcher::Tracked, key);
    }

    fn watch_all(&mut self, is_wanted: bool) {
        self.0.want_all(self.1, Watcher::Tracked, is_wanted);
    }
}

/// Input.
impl LaneState {
    pub(super) fn start_tracking(
        &mut self,
        id: ConnectionId,
        options: Options,
        redirect: Option<Redirect>,
    ) {
        let Some(connection) = self.clients.connections.get(id) else { return };
        if redirect.is_none() && !self.cluster.is_spread {
            connection.replies.order_invalidations();
            if connection.replies.is_in_group() {
                connection.replies.end_command(None);
            }
        }
        let added = self.watchers.tracking.start(
            id,
            &mut connection.tracking,
            options,
            redirect,
            &self.shared.tracking,
        );
        if self.cluster.is_spread && connection.session.port_kind == PortKind::Main {
            self.watchers.tracking.share(
                id,
                &added,
                &self.cluster.owners,
                &mut self.exchange.mailer,
            );
        }
        self.announce_prefixes(&added, true);
    }

    /// Ends tracking for a connection that has asked for it, or is being reset or closed.
    pub fn stop_tracking(&mut self, id: ConnectionId) {
        let Some(connection) = self.clients.connections.get(id) else { return };
        let Some(mut client) = connection.tracking.take() else { return };
        self.watchers.tracking.defer_prefixes(id, &mut client);
        let is_shared = self.watchers.tracking.unshare(id, &client, &mut self.exchange.mailer);
        if connection.phase == Phase::Closing {
            for peer in self
                .cluster
                .nodes
                .iter()
                .filter(|_| is_shared)
                .flat_map(|nodes| nodes.linked_peers())
            {
                self.exchange.mailer.post_note(peer, Note::TrackerGone(id));
            }
            self.watchers.tracking.disconnect(id, &mut self.exchange.mailer);
        }
        self.watchers.tracking.stop(id, &client, &self.shared.tracking);
        self.announce_prefixes(client.prefixes(), false);
    }

    /// Reports to all lanes that a client of this lane has added or removed these prefixes.
    pub(super) fn announce_prefixes<'a>(
        &mut self,
        prefixes: impl IntoIterator<Item = &'a Bytes>,
        is_added: bool,
    ) {
        let changes: Vec<_> = prefixes.into_iter().map(|it| (it.clone(), is_added)).collect();
        let watch = &mut Watch(&mut self.watchers.key_watchers, &mut self.store);
        self.watchers.tracking.announce_prefixes(&changes, watch, &mut self.exchange.mailer);
    }

    /// Remembers the keys of this lane that a command of a tracking client has read.
    #[cold]
    pub fn remember_reads(
        &mut self,
        from: LaneId,
        mark: Mark,
        database: Database,
        spec: &CommandSpec,
        args: Args<'_>,
    ) {
        if !mark.remember {
            return;
        }
        if spec.runs_script() {
            let reads = self.tasks.scripts.take_reads();
            if reads.len() >= READS_MAX {
                return self.watchers.tracking.flush_lane(from);
            }
            for (database, key) in reads {
                self.remember_read(from, mark, database, &key);
            }
            return;
        }
        for index in spec.keys_of(args) {
            if let Some(bytes) = args.get(index) {
                self.remember_read(from, mark, database, bytes);
            }
        }
    }

    /// Remembers one key that a tracking client has read, if this lane owns it.
    pub fn remember_read(&mut self, from: LaneId, mark: Mark, database: Database, bytes: &[u8]) {
        let key = self.store.key(database, bytes);
        if self.owns(key.slot) {
            self.store.note_tracked(&key);
            let reader = Tracker {
                lane: from,
                connection: mark.connection,
                noloop: mark.noloop,
                last_read: mark.number,
            };
            let watch = &mut Watch(&mut self.watchers.key_watchers, &mut self.store);
            self.metrics.stats.tracking_evicted +=
                self.watchers.tracking.remember(&key, reader, &mut self.tasks.random, watch);
        }
    }

    /// Does one slice of cleaning the table of tracked keys.
    pub fn tend_tracking(&mut self) {
        let watch = &mut Watch(&mut self.watchers.key_watchers, &mut self.store);
        self.watchers.tracking.remove_ended_prefixes(watch, &mut self.exchange.mailer);
        self.metrics.stats.tracking_evicted +=
            self.watchers.tracking.upkeep(&self.shared.tracking, &mut self.tasks.random, watch);
    }
}

/// Output.
impl LaneState {
    /// Sends the invalidations that are due, and writes one slice of the queue. The replies to the commands that have
    /// run must be posted first.
    #[inline]
    pub fn send_invalidations(&mut self) {
        if self.watchers.tracking.has_work() {
            self.send_due_invalidations();
        }
    }

    #[cold]
    fn send_due_invalidations(&mut self) {
        self.watchers.tracking.send(
            self.watchers.pubsub.flow(),
            &mut self.exchange.mailer,
            &self.shared.tracking,
            &self.shared.relays,
        );
        let mut budget = INVALIDATIONS_PER_SLICE;
        while let Some(output) = self.watchers.tracking.queue().pop(&mut budget) {
            match output {
                Output::Invalidate(reader, invalidation) => {
                    let before = self.clients.dirty.len();
                    self.invalidate_client(reader, &invalidation);
                    let sends = self.clients.dirty.len() - before;
                    budget = budget.saturating_sub(sends * INVALIDATIONS_PER_SEND);
                }
                Output::Written(from, cost) => self.watchers.pubsub.flow().written(from, cost),
                Output::Relayed(relay) => {
                    self.exchange.relayed.add(relay);
                    self.exchange.mailer.note_relayed();
                }
            }
        }
    }

    fn invalidate_client(&mut self, reader: Reader, invalidation: &Invalidation) {
        let id = reader.connection;
        let Some(connection) = self.clients.connections.get(id) else { return };
        let Some(client) = connection.tracking.as_deref_mut() else { return };
        let user =
            match connection.session.user.as_ref().map(|it| self.config.live.users.successor(it)) {
                Some(None) => return, // The user has been deleted, and the connection is about to close.
                user => user.flatten().map(|user| &**user),
            };
        let Some(Push { mut keys }) = client.accept((self.lane, id), invalidation, user) else {
            return;
        };
        if client.is_broadcast()
            && connection.session.port_kind == PortKind::Lane
            && let Some(keys) = &mut keys
        {
            // A cluster client listens at every lane port. If a key has just left this lane, a flush follows.
            keys.retain(|key| self.cluster.owners.lane_of(Slot::of(key)) == self.lane);
            if keys.is_empty() {
                return;
            }
        }
        match client.redirect() {
            None if connection.session.version == Version::Resp3 => {
                let is_own = match invalidation {
                    Invalidation::Read(changed) | Invalidation::Prefixed(changed) => {
                        changed.iter().all(|it| it.writer == Some((self.lane, id)))
                    }
                    Invalidation::All(_) => false,
                };
                self.write_invalidation(reader, keys.as_deref(), is_own);
            }
            None => {} // RESP2 has no pushes, so its clients need a redirect.
            Some(redirect) if redirect.lane != self.lane => {
                redirect.forward(id, keys, self.watchers.pubsub.flow(), &mut self.exchange.mailer);
            }
            Some(redirect) => {
                let is_written = self.write_redirected(redirect.connection, keys.as_deref());
                if !is_written {
                    self.clients.break_redirect(id);
                }
            }
        }
    }

    /// Writes an invalidation to the target of a redirect. Returns false if that connection is gone.
    pub fn write_redirected(&mut self, to: ConnectionId, keys: Option<&[Bytes]>) -> bool {
        let Some(target) = self.clients.connections.get(to).filter(|it| it.phase == Phase::Open)
        else {
            return false;
        };
        if target.session.version == Version::Resp3 || target.is_subscribed() {
            // A target that may not learn one of the names has to drop its whole cache instead.
            let user =
                target.session.user.as_ref().and_then(|it| self.config.live.users.successor(it));
            let may_see = |key: &Bytes| {
                user.map_or(target.session.is_unrestricted, |user| user.may_see_anywhere(key))
            };
            let keys = keys.filter(|keys| keys.iter().all(may_see));
            self.write_invalidation(to.into(), keys, false);
        }
        true
    }

    /// `is_own` says that a command of this connection has changed the keys.
    fn write_invalidation(&mut self, reader: Reader, keys: Option<&[Bytes]>, is_own: bool) {
        let id = reader.connection;
        let Some(connection) =
            self.clients.connections.get(id).filter(|it| it.phase == Phase::Open)
        else {
            return;
        };
        let (version, is_blocked) = (connection.session.version, connection.blocked.is_some());
        // In RESP2, a push must not follow the confirmation that ends the last subscription.
        let is_leaving = version == Version::Resp2
            && connection.listening.as_ref().is_some_and(|it| it.may_end());
        if connection.replies.orders_invalidations() && !is_leaving {
            let before = connection.replies.len();
            connection.replies.with_unsent(|unsent| {
                // Nothing may wait behind a blocked command alone.
                if !is_blocked && (is_own || (keys.is_none() && unsent.has_flush())) {
                    unsent.add_own(version, keys);
                } else if let (Some(number), Some([key])) = (reader.last_read, keys) {
                    unsent.add_after(number, version, key);
                } else {
                    unsent.add(version, keys);
                }
            });
            connection.pushed_bytes += connection.replies.len().saturating_sub(before);
        } else {
            connection.push(&encode_invalidation(version, keys));
        }
        connection.mark_dirty(&mut self.clients.dirty);
        let limits = &self.config.live.output_limits;
        let class = if connection.listening.is_some() { limits.pubsub } else { limits.normal };
        let exceeds = class.hard_bytes > 0 && connection.output_len() as u64 > class.hard_bytes;
        if exceeds && self.output_limit_reached(id) {
            self.close(id);
        }
    }
}

impl LaneWatchers {
    pub fn on_prefixes(&mut self, store: &mut Store, from: LaneId, changes: &[(Bytes, bool)]) {
        let watch = &mut Watch(&mut self.key_watchers, store);
        self.tracking.on_prefixes(from, changes, watch);
    }

    pub fn notify_trackers(&mut self, store: &mut Store, change: &KeyChanged) {
        let watch = &mut Watch(&mut self.key_watchers, store);
        match change {
            KeyChanged::Key { key, .. } => self.tracking.key_changed(&key.as_key(), watch),
            KeyChanged::Sweep => self.tracking.databases_changed(),
            KeyChanged::Many => self.tracking.invalidate_all(None),
        }
    }

    /// Invalidates a key that `writer` is about to change.
    pub(super) fn invalidate_early(&mut self, store: &mut Store, key: &Key<'_>, writer: Writer) {
        self.tracking.set_writer(writer);
        // A writer with NOLOOP stays in the table, because its write may yet fail.
        self.tracking.set_in_group(true);
        self.tracking.key_changed(key, &mut Watch(&mut self.key_watchers, store));
        self.tracking.set_in_group(false);
        self.tracking.set_writer(None);
    }

    pub fn invalidate_all(&mut self, sweep: Option<Sweep>) {
        self.tracking.invalidate_all(sweep);
    }
}

impl LaneClients {
    /// Records that the target of a client's redirect is gone, and notifies the client.
    pub fn break_redirect(&mut self, id: ConnectionId) {
        let Some(connection) = self.connections.get(id) else { return };
        let Some(client) = connection.tracking.as_deref_mut() else { return };
        if let Some(push) = client.break_redirect(connection.session.version) {
            connection.push(&push);
            connection.mark_dirty(&mut self.dirty);
        }
    }
}
