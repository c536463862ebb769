//! This module holds the client-side caching state of one lane. It takes reads and key changes as input and produces
//! invalidations. It never touches a connection or the store.

use std::collections::{BTreeSet, btree_set};
use std::sync::atomic::Ordering;

use bytes::Bytes;
use ringlane_base::{Database, LaneId, Owners, Shard};
use ringlane_io::ring::ConnectionId;
use ringlane_message::backlog::End;
use ringlane_message::flow::Flow;
use ringlane_message::mailer::Mailer;
use ringlane_message::notes::{Invalid, Note, Reader, Sweep, Writer};
use ringlane_message::relays::Relays;
use ringlane_store::Key;

use crate::client::{Redirect, Tracking};
use crate::counts::TrackingCounts;
use crate::options::Options;
use crate::outgoing::{Outgoing, Readers};
use crate::peers::{OwnClients, PeerClients};
use crate::prefixes::{PREFIXES_PER_SLICE, Prefixes};
use crate::queue::Queue;
use crate::table::{KEYS_PER_SLICE, Table, Tracker};

/// Selects the keys whose changes the lane reports to `Trackings::key_changed`.
pub trait KeyWatch {
    fn watch(&mut self, key: &Key<'_>);
    fn unwatch(&mut self, key: &Key<'_>);
    fn watch_all(&mut self, is_wanted: bool);
}

/// The client-side caching state of one lane.
pub struct Trackings {
    lane: LaneId,
    lanes: usize,
    table: Table,
    /// This lane's share of the limit on tracked keys.
    keys_max: usize,
    /// This lane's share of the memory for tracked keys.
    bytes_max: usize,
    prefixes: Prefixes,
    ended_prefixes: Vec<EndedPrefixes>,
    outgoing: Outgoing,
    queue: Queue,
    own_clients: OwnClients,
    peer_clients: PeerClients,
    /// The last prefixes were those of a lost peer, so upkeep has to stop watching all keys.
    has_lost_prefixes: bool,
    origin: Origin,
    /// The number of sweeps so far, which is the same on every lane.
    sweeps: u64,
}

/// The prefixes that are yet to be removed, of a client that has stopped tracking.
struct EndedPrefixes {
    id: ConnectionId,
    /// Other nodes know them too.
    is_shared: bool,
    prefixes: btree_set::IntoIter<Bytes>,
}

/// What has caused the changes that are being reported.
#[derive(Default)]
struct Origin {
    /// The connection whose command is running, if it uses tracking.
    writer: Writer,
    /// The changes are those of several commands, whose reads are already in the table.
    in_group: bool,
    /// The coordinating lane has already notified the BCAST clients.
    prefixes_notified: bool,
    /// Set during a change to whole databases that every lane makes.
    sweep: Option<Sweep>,
}

impl Trackings {
    pub fn new(lane: LaneId, lanes: usize) -> Self {
        Self {
            lane,
            lanes,
            table: Table::default(),
            keys_max: 0,
            bytes_max: usize::MAX,
            prefixes: Prefixes::default(),
            ended_prefixes: Vec::new(),
            outgoing: Outgoing::new(lane, lanes),
            queue: Queue::default(),
            own_clients: OwnClients::default(),
            peer_clients: PeerClients::default(),
            has_lost_prefixes: false,
            origin: Origin::default(),
            sweeps: 0,
        }
    }

    /// Sets the node's limit on tracked keys. The shares of the lanes add up to exactly that limit.
    pub fn set_limit(&mut self, keys_max: Option<usize>) {
        let share =
            |max: usize| max / self.lanes + usize::from(self.lane.index() < max % self.lanes);
        self.keys_max = keys_max.map_or(usize::MAX, share);
    }

    /// Sets the node's limit on the memory of tracked keys.
    pub fn set_bytes_max(&mut self, bytes: usize) {
        self.bytes_max = bytes / self.lanes;
    }

    /// Returns the queue of invalidations for this lane's clients.
    pub fn queue(&mut self) -> &mut Queue {
        &mut self.queue
    }

    /// Returns the number of tracking clients on this lane.
    #[inline]
    pub fn clients(&self) -> usize {
        self.queue.clients()
    }

    /// Returns the number of this lane's keys that tracking clients have read.
    pub fn keys(&self) -> usize {
        self.table.keys()
    }

    /// Returns the number of pairs of a client and a key that it has read.
    pub fn readers(&self) -> usize {
        self.table.readers()
    }

    /// Returns the number of distinct prefixes on all lanes.
    pub fn prefixes(&self) -> usize {
        self.prefixes.len()
    }

    /// Returns the length of the queue.
    pub fn waiting(&self) -> usize {
        self.queue.len()
    }

    /// Returns the current end of the queue, for the push barrier.
    #[inline]
    pub fn end(&self) -> End {
        self.queue.end()
    }

    #[inline]
    pub fn has_passed(&self, end: End) -> bool {
        self.queue.has_passed(end)
    }

    /// Whether invalidations wait to be sent or written.
    #[inline]
    pub fn has_work(&self) -> bool {
        !self.queue.is_empty() || !self.outgoing.is_empty()
    }
}

/// Clients and their prefixes.
impl Trackings {
    /// Turns tracking on for a connection, or changes its options. Returns the prefixes that it has added.
    pub fn start(
        &mut self,
        id: ConnectionId,
        client: &mut Option<Box<Tracking>>,
        options: Options,
        redirect: Option<Redirect>,
        counts: &TrackingCounts,
    ) -> Vec<Bytes> {
        let is_new = client.is_none();
        let client = client.get_or_insert_default();
        if self.is_remote(redirect) {
            counts.redirects.fetch_add(1, Ordering::AcqRel);
        }
        if self.is_remote(client.redirect()) {
            counts.redirects.fetch_sub(1, Ordering::AcqRel);
        }
        let added = client.configure(options, redirect);
        self.queue.add_client(id, &added);
        if is_new {
            counts.clients.fetch_add(1, Ordering::Release);
        }
        added
    }

    /// Leaves a client that is about to stop with one slice of its prefixes. `remove_ended_prefixes` removes the others.
    pub fn defer_prefixes(&mut self, id: ConnectionId, client: &mut Tracking) {
        if client.prefixes().len() > PREFIXES_PER_SLICE {
            let prefixes = client.take_prefixes_beyond(PREFIXES_PER_SLICE).into_iter();
            self.ended_prefixes.push(EndedPrefixes {
                id,
                is_shared: self.own_clients.has(id),
                prefixes,
            });
        }
    }

    /// Removes one slice of the deferred prefixes from all lanes.
    pub fn remove_ended_prefixes(&mut self, watch: &mut impl KeyWatch, mailer: &mut Mailer) {
        let Some(mut ended) = self.ended_prefixes.pop() else { return };
        let some: BTreeSet<Bytes> = ended.prefixes.by_ref().take(PREFIXES_PER_SLICE).collect();
        self.queue.remove_prefixes(ended.id, &some);
        if ended.is_shared {
            self.own_clients.count(&some, false, mailer);
        }
        let changes: Vec<_> = some.into_iter().map(|prefix| (prefix, false)).collect();
        self.announce_prefixes(&changes, watch, mailer);
        self.ended_prefixes.extend((ended.prefixes.len() > 0).then_some(ended));
    }

    /// Turns tracking off for a connection. The keys that it has read stay in the tables until they change.
    pub fn stop(&mut self, id: ConnectionId, client: &Tracking, counts: &TrackingCounts) {
        self.queue.remove_client(id, client.prefixes());
        counts.clients.fetch_sub(1, Ordering::Release);
        if self.is_remote(client.redirect()) {
            counts.redirects.fetch_sub(1, Ordering::AcqRel);
        }
    }

    /// Removes a closed connection of this lane from the tables of all lanes.
    pub fn disconnect(&mut self, id: ConnectionId, mailer: &mut Mailer) {
        self.forget_reader(self.lane, id);
        for lane in self.other_lanes() {
            mailer.post_note(lane, Note::TrackerGone(id));
        }
    }

    /// Removes a closed connection from this lane's table.
    pub fn forget_reader(&mut self, lane: LaneId, id: ConnectionId) {
        self.table.leave(lane, id);
    }

    /// Reports to all lanes, including this one, that a client of this lane has added or removed prefixes.
    pub fn announce_prefixes(
        &mut self,
        changes: &[(Bytes, bool)],
        watch: &mut impl KeyWatch,
        mailer: &mut Mailer,
    ) {
        if changes.is_empty() {
            return;
        }
        self.on_prefixes(self.lane, changes, watch);
        for lane in self.other_lanes() {
            mailer.post_note(lane, Note::Prefixes(changes.to_vec()));
        }
    }

    /// Records changes to a lane's prefixes. All keys are watched while there is any prefix.
    pub fn on_prefixes(
        &mut self,
        from: LaneId,
        changes: &[(Bytes, bool)],
        watch: &mut impl KeyWatch,
    ) {
        let was_empty = self.prefixes.is_empty() && !std::mem::take(&mut self.has_lost_prefixes);
        if self.is_peer(from) {
            self.prefixes.change(from, &self.peer_clients.change_prefixes(from, changes));
        } else {
            self.prefixes.change(from, changes);
        }
        if self.prefixes.is_empty() != was_empty {
            watch.watch_all(was_empty);
        }
    }

    fn is_remote(&self, redirect: Option<Redirect>) -> bool {
        redirect.is_some_and(|redirect| redirect.lane != self.lane)
    }

    fn other_lanes(&self) -> impl Iterator<Item = LaneId> {
        (0..self.lanes as u16).map(LaneId).filter(|lane| *lane != self.lane)
    }
}

/// The lanes of other nodes.
impl Trackings {
    /// Lets a client cache the keys of all nodes. Its prefixes reach each owner before its next command does.
    pub fn share(
        &mut self,
        id: ConnectionId,
        added: &[Bytes],
        owners: &Owners,
        mailer: &mut Mailer,
    ) {
        self.own_clients.add(id, added, mailer);
        self.inform_owners(owners, mailer);
    }

    /// Reverses `share`. Returns false if that was not called for this client.
    pub fn unshare(&mut self, id: ConnectionId, client: &Tracking, mailer: &mut Mailer) -> bool {
        self.own_clients.remove(id, client.prefixes(), mailer)
    }

    /// Flushes the caches of this lane's clients if an owner does not know what they hold.
    pub fn on_new_owners(&mut self, old: &Owners, new: &Owners, mailer: &mut Mailer) {
        let has_moved = |shard| old.lane_of_shard(shard) != new.lane_of_shard(shard);
        if !self.own_clients.is_empty()
            && (self.inform_owners(new, mailer) || Shard::all().any(has_moved))
        {
            self.flush_lane(self.lane);
        }
    }

    /// The request link to a peer was lost, possibly with invalidations.
    pub fn on_peer_lost(&mut self, peer: LaneId) {
        let changes = self.peer_clients.forget(peer);
        self.prefixes.change(peer, &changes);
        self.has_lost_prefixes |= !changes.is_empty() && self.prefixes.is_empty();
        self.own_clients.forget(peer);
        if !self.own_clients.is_empty() {
            self.flush_lane(self.lane);
        }
    }

    /// Whether clients of a peer may rely on this lane's invalidations.
    pub fn needs_link(&self, peer: LaneId) -> bool {
        self.peer_clients.has(peer)
            && !(self.table.is_empty() && self.prefixes.is_empty() && self.outgoing.is_empty())
    }

    /// Queues invalidations from another lane. Those of a peer are not acknowledged, because its link limits them.
    pub fn receive(&mut self, from: LaneId, invalid: Invalid) {
        if self.is_peer(from) {
            self.queue.push(invalid);
        } else {
            self.queue.receive(from, invalid);
        }
    }

    fn inform_owners(&mut self, owners: &Owners, mailer: &mut Mailer) -> bool {
        let mut peers = owners.lanes();
        peers.retain(|lane| self.is_peer(*lane) && *lane != LaneId::NOBODY);
        self.own_clients.inform(peers.into_iter(), mailer)
    }

    fn is_peer(&self, lane: LaneId) -> bool {
        lane.index() >= self.lanes
    }
}

/// The origin of the next changes.
impl Trackings {
    #[inline]
    pub fn writer(&self) -> Writer {
        self.origin.writer
    }

    #[inline]
    pub fn set_writer(&mut self, writer: Writer) {
        self.origin.writer = writer;
    }

    /// Sets whether the changes are those of several commands, whose reads are already in the table.
    pub fn set_in_group(&mut self, in_group: bool) {
        self.origin.in_group = in_group;
    }

    /// Sets whether the coordinating lane has already notified the BCAST clients.
    pub fn set_prefixes_notified(&mut self, is_notified: bool) {
        self.origin.prefixes_notified = is_notified;
    }

    /// Starts this lane's part of a command. A sweep is a change to whole databases that every lane makes.
    #[inline]
    pub fn begin_part(&mut self, is_sweep: bool) {
        self.sweeps += u64::from(is_sweep);
        self.origin.sweep = is_sweep.then_some(Sweep(self.sweeps));
    }

    /// Ends the part, after its changes have been reported.
    #[inline]
    pub fn end_part(&mut self) {
        self.origin.sweep = None;
    }
}

/// Reads, changes and upkeep.
impl Trackings {
    /// Remembers that a client has read a key of this lane. Returns the number of keys evicted from the table.
    pub fn remember(
        &mut self,
        key: &Key<'_>,
        reader: Tracker,
        random: &mut fastrand::Rng,
        watch: &mut impl KeyWatch,
    ) -> u64 {
        if self.is_peer(reader.lane) {
            self.peer_clients.add_reader(reader.lane);
        }
        self.table.add(key, reader);
        watch.watch(key);
        self.evict(u64::MAX, random, watch)
    }

    pub fn key_changed(&mut self, key: &Key<'_>, watch: &mut impl KeyWatch) {
        let writer = self.origin.writer;
        self.notify_readers(key, writer, watch);
        if !self.origin.prefixes_notified {
            self.notify_prefixes(key.database, key.bytes, writer);
        }
    }

    /// Whether a change of this key would invalidate it for any client.
    pub fn is_tracked(&self, key: &Key<'_>) -> bool {
        self.table.contains(key) || self.prefixes.lanes_of(key.bytes).next().is_some()
    }

    pub fn databases_changed(&mut self) {
        self.invalidate_all(self.origin.sweep);
    }

    /// Invalidates a key, which may belong to any lane, for the clients that track a prefix of it.
    pub fn notify_prefixes(&mut self, database: Database, key: &[u8], writer: Writer) {
        if !self.outgoing.add_prefixed(database, key, writer, self.prefixes.lanes_of(key)) {
            self.invalidate_all(None);
        }
    }

    /// Flushes the caches of this lane's clients, and of all other clients if they could hold a key of this lane.
    pub fn invalidate_all(&mut self, sweep: Option<Sweep>) {
        let concerns_others = !self.table.is_empty() || !self.prefixes.is_empty();
        self.outgoing.clear_keys();
        self.table.clear();
        for lane in (0..self.lanes as u16).map(LaneId).chain(self.peer_clients.lanes()) {
            if concerns_others || lane == self.lane {
                self.outgoing.add_flush(lane, sweep);
            }
        }
    }

    /// Flushes the caches of one lane's clients.
    pub fn flush_lane(&mut self, lane: LaneId) {
        self.outgoing.add_flush(lane, None);
    }

    /// Sends this turn's invalidations to other lanes and to this lane's queue.
    pub fn send(
        &mut self,
        flow: &mut Flow,
        mailer: &mut Mailer,
        counts: &TrackingCounts,
        relays: &Relays,
    ) {
        self.outgoing.send(&mut self.queue, flow, mailer, counts, relays);
    }

    /// Whether `upkeep` has work.
    #[inline]
    pub fn needs_upkeep(&self, counts: &TrackingCounts) -> bool {
        self.has_lost_prefixes
            || !self.ended_prefixes.is_empty()
            || self.table.has_slices()
            || self.table.keys() > self.keys_max
            || self.table.memory_bytes() > self.bytes_max
            || self.is_unused(counts)
    }

    /// Does one slice of cleaning the table: it evicts keys above the limit, removes closed connections, and frees
    /// cleared keys. The table is cleared if no client uses tracking. Returns the number of evicted keys.
    pub fn upkeep(
        &mut self,
        counts: &TrackingCounts,
        random: &mut fastrand::Rng,
        watch: &mut impl KeyWatch,
    ) -> u64 {
        if std::mem::take(&mut self.has_lost_prefixes) {
            watch.watch_all(false);
        }
        let evicted = self.evict(KEYS_PER_SLICE.into(), random, watch);
        if self.is_unused(counts) {
            self.table.clear();
        }
        for key in self.table.search_slice() {
            watch.unwatch(&key.as_key());
        }
        self.table.drain_slice(|key| watch.unwatch(&key.as_key()));
        evicted
    }

    #[inline]
    fn is_unused(&self, counts: &TrackingCounts) -> bool {
        !self.table.is_empty() && self.peer_clients.is_empty() && !counts.any()
    }

    /// Evicts at most `max` random keys while the table is above its limit, invalidating them as if they had changed.
    fn evict(&mut self, max: u64, random: &mut fastrand::Rng, watch: &mut impl KeyWatch) -> u64 {
        let mut evicted = 0;
        while evicted < max
            && (self.table.keys() > self.keys_max
                || (evicted < KEYS_PER_SLICE.into() && self.table.memory_bytes() > self.bytes_max))
            && let Some(key) = self.table.any_key(random)
        {
            self.notify_readers(&key.as_key(), None, watch);
            evicted += 1;
        }
        evicted
    }

    /// Invalidates a key for the clients that have read it, and removes it from the table.
    fn notify_readers(&mut self, key: &Key<'_>, writer: Writer, watch: &mut impl KeyWatch) {
        let Some(trackers) = self.table.remove(key) else { return };
        watch.unwatch(key);
        let mut readers = Readers::new();
        for tracker in trackers {
            if tracker.noloop && writer == Some((tracker.lane, tracker.connection)) {
                if self.origin.in_group {
                    // The client may have read the key again after its own change, in the same transaction.
                    self.table.add(key, tracker);
                    watch.watch(key);
                }
                continue;
            }
            let reader = Reader { connection: tracker.connection, last_read: tracker.last_read };
            match readers.iter_mut().find(|(lane, _)| *lane == tracker.lane) {
                Some((_, ids)) => ids.push(reader),
                None => readers.push((tracker.lane, vec![reader])),
            }
        }
        if !readers.is_empty() && !self.outgoing.add_read(key.bytes, readers, writer) {
            self.invalidate_all(None);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use ringlane_message::notes::Invalid;
    use ringlane_message::testing::{bytes, id, key, notes};

    use super::*;

    const READER: Tracker = Tracker {
        last_read: None,
        lane: LaneId(1),
        connection: ConnectionId { index: 1, generation: 1 },
        noloop: true,
    };

    #[derive(Default)]
    struct Watched {
        keys: BTreeSet<Vec<u8>>,
        all: bool,
    }

    impl KeyWatch for Watched {
        fn watch(&mut self, key: &Key<'_>) {
            self.keys.insert(key.bytes.to_vec());
        }

        fn unwatch(&mut self, key: &Key<'_>) {
            self.keys.remove(key.bytes);
        }

        fn watch_all(&mut self, is_wanted: bool) {
            self.all = is_wanted;
        }
    }

    /// Returns lane 0 of two, after a client of lane 1 has read these keys.
    fn having_read(keys: &[&str]) -> (Trackings, Watched) {
        let (mut trackings, mut watched) = (Trackings::new(LaneId(0), 2), Watched::default());
        trackings.set_limit(None);
        for name in keys {
            trackings.remember(&key(name.as_bytes()), READER, &mut random(), &mut watched);
        }
        (trackings, watched)
    }

    fn random() -> fastrand::Rng {
        fastrand::Rng::with_seed(1)
    }

    fn sent(trackings: &mut Trackings) -> Vec<Note> {
        let mut mailer = Mailer::new(LaneId(0), 2);
        trackings.send(
            &mut Flow::new(LaneId(0), 2),
            &mut mailer,
            &TrackingCounts::default(),
            &Relays::default(),
        );
        notes(&mut mailer, 1)
    }

    #[test]
    fn a_read_key_is_invalidated_once() {
        let (mut trackings, mut watched) = having_read(&["a"]);
        trackings.key_changed(&key(b"a"), &mut watched);
        trackings.key_changed(&key(b"a"), &mut watched);
        let sent = sent(&mut trackings);
        assert!(
            matches!(&sent[..], [Note::Invalidate(Invalid::Read { by, .. })] if *by == [id(1).into()])
        );
        assert!(watched.keys.is_empty());
    }

    #[test]
    fn noloop_skips_the_writer_which_stays_a_reader_only_in_a_transaction() {
        for in_group in [false, true] {
            let (mut trackings, mut watched) = having_read(&["a"]);
            trackings.set_writer(Some((READER.lane, READER.connection)));
            trackings.set_in_group(in_group);
            trackings.key_changed(&key(b"a"), &mut watched);
            assert!(!trackings.has_work());
            assert_eq!([trackings.keys(), watched.keys.len()], [usize::from(in_group); 2]);
        }
    }

    #[test]
    fn keys_are_invalidated_when_they_take_too_much_memory() {
        let (mut trackings, mut watched) = having_read(&[]);
        trackings.set_bytes_max(25_000 * trackings.lanes);
        for name in ["a", "b", "c"].map(|it| it.repeat(5000)) {
            trackings.remember(&key(name.as_bytes()), READER, &mut random(), &mut watched);
        }
        assert_eq!((trackings.keys(), watched.keys.len()), (2, 2));
    }

    #[test]
    fn upkeep_evicts_to_the_lanes_share_and_clears_an_unused_table() {
        let ((mut trackings, mut watched), counts) =
            (having_read(&["a", "b", "c"]), TrackingCounts::default());
        counts.clients.store(1, Ordering::Release);
        trackings.set_limit(Some(3));
        assert_eq!(trackings.upkeep(&counts, &mut random(), &mut watched), 1);
        assert_eq!((sent(&mut trackings).len(), watched.keys.len()), (1, 2));
        assert!(!trackings.needs_upkeep(&counts));

        counts.clients.store(0, Ordering::Release);
        while trackings.needs_upkeep(&counts) {
            trackings.upkeep(&counts, &mut random(), &mut watched);
        }
        assert!(watched.keys.is_empty() && !trackings.has_work());
    }

    #[test]
    fn a_sweep_reaches_other_lanes_only_if_they_could_cache_a_key() {
        let (mut trackings, mut watched) = having_read(&[]);
        trackings.begin_part(true);
        trackings.databases_changed();
        assert!(sent(&mut trackings).is_empty());

        trackings.on_prefixes(LaneId(1), &[(bytes("a"), true)], &mut watched);
        assert!(watched.all);
        trackings.begin_part(true);
        trackings.databases_changed();
        assert!(matches!(sent(&mut trackings)[..], [Note::InvalidateAll(Some(Sweep(2)))]));
    }
}
