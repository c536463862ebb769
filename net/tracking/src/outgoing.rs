//! Collects the invalidations of one turn, and sends them to the lanes of the clients after that turn's replies.

use std::collections::BTreeMap;
use std::mem::take;

use bytes::Bytes;
use ringlane_base::{Database, LaneId};
use ringlane_io::ring::ConnectionId;
use ringlane_message::flow::Flow;
use ringlane_message::mailer::Mailer;
use ringlane_message::notes::{Changed, Invalid, Note, Reader, Sweep, Writer};
use ringlane_message::relays::Relays;
use smallvec::SmallVec;

use crate::counts::TrackingCounts;
use crate::queue::{INVALIDATIONS_MAX, Queue};

/// The connections that have read a key, by lane.
pub type Readers = SmallVec<(LaneId, Vec<Reader>), 4>;

/// The invalidations that have not been sent yet, by the lane of their clients.
pub struct Outgoing {
    lane: LaneId,
    /// The number of this node's lanes. Those of other nodes are numbered after them.
    lanes: usize,
    /// Changed keys that clients have read.
    read: Vec<(LaneId, Invalid)>,
    /// Changed keys that match tracked prefixes. They are sent in sorted order.
    prefixed: Vec<(LaneId, BTreeMap<Bytes, Source>)>,
    /// The lanes whose clients must flush their caches.
    flushes: Vec<(LaneId, Option<Sweep>)>,
}

/// The writer and the database of a `Changed`.
type Source = (Writer, Option<Database>);

impl Outgoing {
    pub fn new(lane: LaneId, lanes: usize) -> Self {
        Self { lane, lanes, read: Vec::new(), prefixed: Vec::new(), flushes: Vec::new() }
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.flushes.is_empty() && self.read.is_empty() && self.prefixed.is_empty()
    }

    /// Adds a key for the clients that have read it. Returns false if there are too many keys.
    pub fn add_read(&mut self, key: &[u8], readers: Readers, writer: Writer) -> bool {
        if self.read.len() >= INVALIDATIONS_MAX {
            return false;
        }
        let key = Bytes::copy_from_slice(key);
        for (lane, by) in readers {
            self.read.push((lane, Invalid::Read { key: key.clone(), by, writer }));
        }
        true
    }

    /// Adds a key for the lanes whose clients track a prefix of it. Returns false if there are too many keys.
    pub fn add_prefixed(
        &mut self,
        database: Database,
        key: &[u8],
        writer: Writer,
        lanes: impl Iterator<Item = LaneId>,
    ) -> bool {
        let mut owned = None;
        for lane in lanes {
            let known = self.prefixed.iter().position(|(other, _)| *other == lane);
            let at = known.unwrap_or_else(|| {
                self.prefixed.push((lane, BTreeMap::new()));
                self.prefixed.len() - 1
            });
            let keys = &mut self.prefixed[at].1;
            if let Some(before) = keys.get_mut(key) {
                *before = (
                    before.0.filter(|it| Some(*it) == writer),
                    before.1.filter(|it| *it == database),
                );
            } else if keys.len() >= INVALIDATIONS_MAX {
                return false;
            } else {
                let owned = owned.get_or_insert_with(|| Bytes::copy_from_slice(key));
                keys.insert(owned.clone(), (writer, Some(database)));
            }
        }
        true
    }

    /// Adds a flush for all clients of a lane.
    pub fn add_flush(&mut self, lane: LaneId, sweep: Option<Sweep>) {
        match self.flushes.iter_mut().find(|(other, _)| *other == lane) {
            // A client skips a sweep that another lane has already reported, so the flush stays a sweep only if nothing
            // else has caused it.
            Some((_, before)) => *before = before.zip(sweep).map(|(one, other)| one.max(other)),
            None => self.flushes.push((lane, sweep)),
        }
    }

    /// Drops the invalidations of single keys, because flushes replace them.
    pub fn clear_keys(&mut self) {
        self.read.clear();
        self.prefixed.clear();
    }

    /// Sends everything, using `local` for this lane. A lane that has fallen behind gets one flush instead of keys.
    pub fn send(
        &mut self,
        local: &mut Queue,
        flow: &mut Flow,
        mailer: &mut Mailer,
        counts: &TrackingCounts,
        relays: &Relays,
    ) {
        let lanes = self.lanes;
        // If clients use REDIRECT, the lane may have to pass invalidations on to a third lane. Push barriers must wait for it.
        let cover_redirects = |lane: LaneId, mailer: &mut Mailer| {
            if lane.index() < lanes && counts.has_redirects() {
                mailer.post_relay(lane, relays);
            }
        };
        // A flush bypasses flow control, because clients that already have their replies rely on it.
        let send_flush = |lane, sweep, mailer: &mut Mailer| {
            if !mailer.ends_with_invalidate_all(lane) {
                mailer.post_note(lane, Note::InvalidateAll(sweep));
                cover_redirects(lane, mailer);
            }
        };
        for (lane, sweep) in take(&mut self.flushes) {
            if lane == self.lane {
                local.push_all(sweep);
            } else {
                send_flush(lane, sweep, mailer);
            }
        }
        let prefixed = take(&mut self.prefixed).into_iter().map(|(lane, keys)| {
            // A peer cannot name the clients of other lanes.
            let is_known = |(of, _): &(LaneId, ConnectionId)| *of == lane || lane.index() < lanes;
            let keys = keys.into_iter().map(|(key, (writer, database))| Changed {
                key,
                writer: writer.filter(is_known),
                database,
            });
            (lane, Invalid::Changed(keys.collect()))
        });
        let mut sent: SmallVec<LaneId, 8> = SmallVec::new();
        let mut behind: SmallVec<LaneId, 8> = SmallVec::new();
        for (lane, invalid) in take(&mut self.read).into_iter().chain(prefixed) {
            if lane == self.lane {
                local.push(invalid);
            } else if lane.index() >= lanes {
                mailer.post_note(lane, Note::Invalidate(invalid));
            } else if !behind.contains(&lane) {
                let cost = invalid.cost();
                let is_sent = flow.try_send(lane, Note::Invalidate(invalid), cost, mailer);
                let list = if is_sent { &mut sent } else { &mut behind };
                if !list.contains(&lane) {
                    list.push(lane);
                }
            }
        }
        for lane in behind {
            send_flush(lane, None, mailer);
            sent.retain(|other| *other != lane);
        }
        for lane in sent {
            cover_redirects(lane, mailer);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering;

    use ringlane_message::flow::IN_TRANSIT_BYTES_MAX;
    use ringlane_message::testing::{bytes, id, notes};

    use super::*;

    const OTHER: LaneId = LaneId(1);

    /// Returns the notes that the other lane gets if so many bytes are already in transit to it.
    fn send(outgoing: &mut Outgoing, in_transit: usize, counts: &TrackingCounts) -> Vec<Note> {
        let (mut flow, mut mailer) = (Flow::new(LaneId(0), 2), Mailer::new(LaneId(0), 2));
        flow.sent(OTHER, in_transit);
        outgoing.send(&mut Queue::default(), &mut flow, &mut mailer, counts, &Relays::default());
        assert!(outgoing.is_empty());
        notes(&mut mailer, OTHER.0)
    }

    #[test]
    fn prefixed_keys_are_sent_once_and_keep_only_a_sole_writer() {
        let mut outgoing = Outgoing::new(LaneId(0), 2);
        let writer = |index| Some((OTHER, id(index)));
        for (key, index) in [(b"b", 1), (b"a", 1), (b"b", 2), (b"a", 1)] {
            assert!(outgoing.add_prefixed(Database(0), key, writer(index), [OTHER].into_iter()));
        }
        let sent = send(&mut outgoing, 0, &TrackingCounts::default());
        let [Note::Invalidate(Invalid::Changed(keys))] = &sent[..] else { panic!() };
        let changed =
            |key, writer| Changed { key: bytes(key), writer, database: Some(Database(0)) };
        assert_eq!(*keys, [changed("a", writer(1)), changed("b", None)]);
    }

    #[test]
    fn a_lane_that_is_behind_gets_one_flush_and_a_relay_for_redirects() {
        let (mut outgoing, counts) = (Outgoing::new(LaneId(0), 2), TrackingCounts::default());
        counts.redirects.store(1, Ordering::Release);
        for key in [b"a", b"b"] {
            assert!(outgoing.add_read(key, SmallVec::from([(OTHER, vec![id(1).into()])]), None));
        }
        let sent = send(&mut outgoing, IN_TRANSIT_BYTES_MAX.get() + 1, &counts);
        assert!(matches!(sent[..], [Note::InvalidateAll(None), Note::Relay(_)]));
    }

    #[test]
    fn flushes_merge_into_a_sweep_only_if_all_are_sweeps() {
        for (first, expected) in [(Some(Sweep(1)), Some(Sweep(2))), (None, None)] {
            let mut outgoing = Outgoing::new(LaneId(0), 2);
            outgoing.add_flush(OTHER, first);
            outgoing.add_flush(OTHER, Some(Sweep(2)));
            let sent = send(&mut outgoing, 0, &TrackingCounts::default());
            assert!(matches!(sent[..], [Note::InvalidateAll(sweep)] if sweep == expected));
        }
    }
}
