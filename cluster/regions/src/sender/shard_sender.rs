//! This module turns the writes, scans and version vectors of one shard into items for one receiver.

use std::borrow::Cow;

use ringlane_base::Shard;
use ringlane_base::wire::{Reader, Wire};
use ringlane_store::Store;
use ringlane_store::regions::{
    Content, Dot, Listing, RecentCursor, Rule, Scan, Sent, State, VersionVector, holds,
};

use crate::format::{Item, ScanKind, take_changes};
use crate::turn::Turn;

/// A buffer that a large value has stretched shrinks to this size.
const BUFFER_BYTES_KEPT: usize = 256 << 10;

#[derive(Default)]
pub struct Buffers {
    /// The items of the answer that is being made.
    pub items: Vec<u8>,
    /// The states of the item that is being made.
    states: Vec<u8>,
}

impl Buffers {
    pub fn clear(&mut self) {
        for buffer in [&mut self.items, &mut self.states] {
            buffer.clear();
            buffer.shrink_to(BUFFER_BYTES_KEPT);
        }
    }
}

#[derive(Default)]
pub struct ShardSender {
    pub receiver_seen: VersionVector,
    /// The receiver can read listings.
    pub may_list: bool,
    /// The receiver can read values with flags.
    pub may_send_flags: bool,
    /// This shard's vectors as the receiver knows them.
    seen: VersionVector,
    forgotten: VersionVector,
    has_reported: bool,
    cursor: Option<RecentCursor>,
    /// Covers the flushes that have been sent.
    flushed: VersionVector,
    /// The summaries at the start of the last listing. If their writes were lost with their region, no `seen` will ever
    /// cover them, and the receiver would compare its keys after every scan.
    listed: Option<Revision>,
}

/// The revision of a shard's summaries, and the part of their dots that the shard has applied.
#[derive(PartialEq)]
struct Revision(u64, VersionVector);

impl Revision {
    fn of(store: &Store, shard: Shard) -> Self {
        let summaries = store.regions().summaries(shard);
        Self(summaries.revision(), summaries.dots().meet(store.regions().seen(shard)))
    }
}

enum Position {
    States(Scan),
    Listing(Listing),
}

/// A scan that a receiver has asked for.
pub struct ScanJob {
    pub shard: Shard,
    pub kind: ScanKind,
    position: Position,
    /// Once it has begun, the shard's `seen` at that time.
    seen: Option<VersionVector>,
}

impl ScanJob {
    pub fn new(shard: Shard, kind: ScanKind) -> Self {
        let position = match kind {
            ScanKind::Routine | ScanKind::Missing | ScanKind::Full => {
                Position::States(Scan::new(shard))
            }
            ScanKind::Listing => Position::Listing(Listing::new(shard)),
        };
        Self { shard, kind, position, seen: None }
    }
}

impl ShardSender {
    /// Whether the receiver knows this `seen`.
    pub fn has_reported(&self, seen: &VersionVector) -> bool {
        self.seen == *seen
    }

    /// Sends what the receiver does not know of the shard's vectors.
    pub fn send_vectors(&mut self, shard: Shard, turn: &Turn<'_>, items: &mut Vec<u8>) {
        let seen = take_changes(&mut self.seen, turn.store.regions().seen(shard));
        let forgotten = self.forgotten_of(turn.store, shard);
        let forgotten = take_changes(&mut self.forgotten, &forgotten);
        if !(self.has_reported && seen.is_empty() && forgotten.is_empty()) {
            self.has_reported = true;
            Item::Vectors { shard, seen, forgotten }.write(items);
        }
    }

    /// Sends the shard's own new writes. Other changes of `seen` can wait, but a change of `forgotten` may be a flush.
    pub fn send_writes(
        &mut self,
        shard: Shard,
        turn: &mut Turn<'_>,
        buffers: &mut Buffers,
    ) -> Sent {
        if !self.has_reported {
            self.send_vectors(shard, turn, &mut buffers.items);
        }
        if self.may_list
            && !turn.store.regions().summaries(shard).is_empty()
            && holds(Rule::FlushBeforeWrites)
        {
            self.send_flushes(shard, turn, buffers);
        }
        let sent = self.send_recent(shard, turn, buffers);
        if self.forgotten != *self.forgotten_of(turn.store, shard) {
            self.send_vectors(shard, turn, &mut buffers.items);
        }
        sent
    }

    /// Covers the tombstones that this receiver cannot get in any form.
    fn forgotten_of<'a>(&self, store: &'a Store, shard: Shard) -> Cow<'a, VersionVector> {
        if self.may_list {
            Cow::Borrowed(store.regions().forgotten(shard))
        } else {
            Cow::Owned(store.regions().forgotten_or_summarized(shard))
        }
    }

    fn send_flushes(&mut self, shard: Shard, turn: &mut Turn<'_>, buffers: &mut Buffers) {
        let Some(incarnation) = turn.store.regions().incarnation(shard) else { return };
        let stamp = self.flushed.get(incarnation).max(self.receiver_seen.get(incarnation));
        buffers.states.clear();
        Listing::write_flushes(turn.store, shard, Dot { stamp, incarnation }, &mut buffers.states);
        if !buffers.states.is_empty() {
            self.flushed.raise(Dot {
                stamp: turn.store.regions().seen(shard).get(incarnation),
                incarnation,
            });
            Item::Flushes { shard, listing: &buffers.states }.write(&mut buffers.items);
            turn.allowance.bytes = turn.allowance.bytes.saturating_sub(buffers.states.len());
        }
    }

    fn send_recent(&mut self, shard: Shard, turn: &mut Turn<'_>, buffers: &mut Buffers) -> Sent {
        let Some(incarnation) = turn.store.regions().incarnation(shard) else { return Sent::All };
        let last_in = |seen: &VersionVector| Dot { stamp: seen.get(incarnation), incarnation };
        let newest = last_in(turn.store.regions().seen(shard));
        let current = self.cursor.filter(|cursor| cursor.dot().incarnation == incarnation);
        let mut cursor =
            current.unwrap_or_else(|| RecentCursor::after(last_in(&self.receiver_seen)));
        let start = cursor.dot();
        if start >= newest {
            return Sent::All;
        }
        buffers.states.clear();
        let sent =
            turn.store.send_recent(shard, &mut cursor, &mut turn.allowance, &mut buffers.states);
        self.withhold_flagged_values(&mut buffers.states);
        // If the list does not reach back, newer writes still flow. The receiver sees the gap and asks for a scan.
        let (after, cursor) = if sent.is_some() {
            (start.stamp, cursor)
        } else {
            (newest.stamp, RecentCursor::after(newest))
        };
        self.cursor = Some(cursor);
        let until = cursor.dot();
        if until != start || !buffers.states.is_empty() {
            self.seen.raise(until);
            self.send_vectors(shard, turn, &mut buffers.items);
            Item::Writes { shard, after, until, states: &buffers.states }.write(&mut buffers.items);
        }
        sent.unwrap_or(Sent::All)
    }

    /// Replaces each value with flags by a tombstone for an older receiver, whose clients would misread the bare value.
    fn withhold_flagged_values(&self, states: &mut Vec<u8>) {
        if self.may_send_flags {
            return;
        }
        let (mut reader, mut rewritten) = (Reader::new(states), Vec::new());
        let (mut rewritten_until, mut start) = (0, 0);
        while let Ok(state) = State::read(&mut reader) {
            let end = states.len() - reader.left();
            if matches!(state.content, Content::Value(value) if value.flags != 0) {
                rewritten.extend_from_slice(&states[rewritten_until..start]);
                State { content: Content::Tombstone, ..state }.write(&mut rewritten);
                rewritten_until = end;
            }
            start = end;
        }
        states.splice(..rewritten_until, rewritten);
    }

    /// Sends the next slice of a scan.
    pub fn send_scan(
        &mut self,
        job: &mut ScanJob,
        turn: &mut Turn<'_>,
        buffers: &mut Buffers,
    ) -> Sent {
        let (shard, is_full) = (job.shard, job.kind == ScanKind::Full);
        if job.seen.is_none() && job.kind == ScanKind::Listing {
            self.listed = Some(Revision::of(turn.store, shard));
        }
        let seen = job.seen.get_or_insert_with(|| turn.store.regions().seen(shard).clone());
        // A scan carries the writes of all regions, because their origin may be cut off or gone.
        let own = turn.store.regions().incarnation(shard);
        let is_sent = |dot: Dot| holds(Rule::ScanRelays) || Some(dot.incarnation) == own;
        let wants = |dot| is_sent(dot) && (is_full || !self.receiver_seen.covers(dot));
        buffers.states.clear();
        let (allowance, out) = (&mut turn.allowance, &mut buffers.states);
        let (sent, part) = match &mut job.position {
            Position::States(scan) => {
                let sent = turn.store.send_scan(scan, wants, allowance, out);
                self.withhold_flagged_values(out);
                (sent, Item::ScanPart { shard, states: &buffers.states })
            }
            Position::Listing(listing) => (
                listing.write(turn.store, &self.receiver_seen, allowance, out),
                Item::ListingPart { shard, listing: &buffers.states },
            ),
        };
        if !buffers.states.is_empty() {
            self.send_vectors(shard, turn, &mut buffers.items);
            part.write(&mut buffers.items);
        }
        if sent == Sent::All {
            self.send_vectors(shard, turn, &mut buffers.items);
            let dots = turn.store.regions().summaries(shard).dots();
            if self.may_list
                && job.kind != ScanKind::Listing
                && !self.receiver_seen.covers_all(&dots)
                && self.listed != Some(Revision::of(turn.store, shard))
            {
                Item::Summarized { shard, dots }.write(&mut buffers.items);
            }
            Item::ScanEnd { shard, seen: seen.iter().filter(|dot| is_sent(*dot)).collect() }
                .write(&mut buffers.items);
        }
        sent
    }
}
