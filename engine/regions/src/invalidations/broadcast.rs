//! This module decides which rounds the primary of the first shard sends, and when that shard's `seen` may rise.
//!
//! Nothing here is durable. A new primary sends all stored tombstones again, and those that `seen` does not cover count as new.

use std::collections::VecDeque;

use ringlane_base::Millis;
use ringlane_entries::metadata::Dot;

use super::round::{Header, Item, ROUND_ITEMS_MAX, Round, RoundReply};
use super::target::Target;
use crate::vector::VersionVector;

/// While the queues hold this much, further invalidations wait.
pub const QUEUED_BYTES_MAX: usize = 1 << 20;
/// A round takes no more items once it has this many bytes.
const ROUND_BYTES: usize = 64 << 10;
/// The most patterns that one scan compares each key with.
const SCAN_ITEMS_MAX: usize = 16;
/// An empty round is sent this often. It renews the vectors, and finds lanes that have missed a round.
const HEARTBEAT_MS: u64 = 1000;
const RETRY_MS: u64 = 50;

/// Says which round a reply belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RoundId {
    broadcast: u32,
    is_scan: bool,
}

/// The number of items that had been queued at some moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position(u64);

/// The items for one kind of round.
#[derive(Default)]
struct Queue {
    items: VecDeque<(Position, Item)>,
    /// The length of the unconfirmed round. A retry has the same items.
    sent: Option<usize>,
    is_under_way: bool,
    retry_at: Millis,
}

fn item_bytes(item: &Item) -> usize {
    size_of::<(Position, Item)>() + item.target.bytes()
}

impl Queue {
    fn may_send(&self, now: Millis) -> bool {
        !self.is_under_way && now >= self.retry_at
    }

    fn send(&mut self, most: usize) -> Vec<Item> {
        let (mut items, mut bytes) = (Vec::new(), 0);
        for (_, item) in self.items.iter().take(self.sent.unwrap_or(most)) {
            items.push(item.clone());
            bytes += item_bytes(item);
            if bytes >= ROUND_BYTES {
                break;
            }
        }
        (self.sent, self.is_under_way) = (Some(items.len()), true);
        items
    }

    fn has_passed(&self, position: Position) -> bool {
        self.items.front().is_none_or(|it| it.0 >= position)
    }
}

/// How far a series has come in queueing the stored tombstones.
enum Reload {
    From(u64),
    EndedAt(Position),
}

pub struct Broadcast {
    id: u32,
    series: u64,
    number: u64,
    reload: Reload,
    /// Every item passes through this queue, and those that need a scan then through the next.
    numbered: Queue,
    scans: Queue,
    end: Position,
    bytes: usize,
    heartbeat_at: Millis,
    /// The count of numbered rounds that were sent, and what it was for the last one that returned all clocks.
    rounds_sent: u64,
    clocks_round: u64,
    /// What `seen` would cover if nothing had to be applied first.
    claimed: VersionVector,
    /// This vector is applied once both queues have passed the position.
    awaited: Option<(Position, VersionVector)>,
    applied: VersionVector,
    /// A round has ended since the last call of `settle`.
    has_changes: bool,
    /// The invalidations for which `Target::Everything` and `Target::Tagged` have been queued.
    replaced: VersionVector,
    replaced_tags: VersionVector,
}

impl Broadcast {
    /// `applied` is the shard's `seen`.
    pub fn new(random: u64, applied: VersionVector) -> Self {
        Self {
            id: random as u32,
            series: random,
            number: 0,
            reload: Reload::From(0),
            numbered: Queue::default(),
            scans: Queue::default(),
            end: Position(0),
            bytes: 0,
            heartbeat_at: Millis(0),
            rounds_sent: 0,
            clocks_round: 0,
            claimed: VersionVector::default(),
            awaited: None,
            applied,
            has_changes: false,
            replaced: VersionVector::default(),
            replaced_tags: VersionVector::default(),
        }
    }

    pub fn id(&self) -> u32 {
        self.id
    }

    pub fn is_full(&self) -> bool {
        self.bytes >= QUEUED_BYTES_MAX
    }

    /// Queues an item, and returns the position after it.
    pub fn push(&mut self, item: Item) -> Position {
        self.bytes += item_bytes(&item);
        self.numbered.items.push_back((self.end, item));
        self.end.0 += 1;
        self.end
    }

    /// Whether all lanes know the items before this position.
    pub fn has_delivered(&self, position: Position) -> bool {
        self.numbered.has_passed(position)
    }

    /// Queues a substitute if some invalidations were forgotten or folded before the region saw them.
    pub fn replace_missed(&mut self, target: Target, gone: &VersionVector, seen: &VersionVector) {
        let replaced =
            if target == Target::Tagged { &mut self.replaced_tags } else { &mut self.replaced };
        if let Some(dot) = gone.iter().filter(|it| !seen.covers(*it) && !replaced.covers(*it)).max()
        {
            replaced.join(gone);
            self.push(Item { target, dot, is_new: true });
        }
    }

    /// Where to read more stored tombstones, if that is due. They have room of their own, so new ones cannot starve them.
    pub fn reload_cursor(&self) -> Option<u64> {
        match self.reload {
            Reload::From(cursor) => (self.bytes < 2 * QUEUED_BYTES_MAX).then_some(cursor),
            Reload::EndedAt(_) => None,
        }
    }

    pub fn advance_reload(&mut self, next: Option<u64>) {
        self.reload = next.map_or(Reload::EndedAt(self.end), Reload::From);
        self.hurry();
    }

    /// Makes a round due, and returns the argument for `has_clocks`.
    pub fn hurry(&mut self) -> u64 {
        self.heartbeat_at = Millis(0);
        self.rounds_sent
    }

    /// Whether all lanes have reported their clocks since that call of `hurry`.
    pub fn has_clocks(&self, since: u64) -> bool {
        self.clocks_round > since
    }

    /// Notes that the shard has all tombstones up to this dot.
    pub fn claim(&mut self, dot: Dot) {
        self.claimed.raise(dot);
    }

    /// Returns what `seen` may cover now.
    pub fn settle(&mut self, seen: &VersionVector) -> &VersionVector {
        self.has_changes = false;
        self.finish_awaited();
        if self.awaited.is_none() && matches!(self.reload, Reload::EndedAt(_)) {
            self.claimed.join(seen);
            self.awaited = Some((self.end, self.claimed.clone()));
            self.finish_awaited();
        }
        &self.applied
    }

    fn finish_awaited(&mut self) {
        let is_done = |at| self.numbered.has_passed(at) && self.scans.has_passed(at);
        if let Some((_, vector)) = self.awaited.take_if(|it| is_done(it.0)) {
            self.applied = vector;
        }
    }

    #[inline]
    pub fn is_due(&self, now: Millis) -> bool {
        self.has_changes
            || self.is_numbered_due(now)
            || self.is_scan_due(now)
            || self.reload_cursor().is_some()
    }

    fn is_numbered_due(&self, now: Millis) -> bool {
        self.numbered.may_send(now) && (!self.numbered.items.is_empty() || now >= self.heartbeat_at)
    }

    fn is_scan_due(&self, now: Millis) -> bool {
        !self.scans.items.is_empty() && self.scans.may_send(now)
    }

    pub fn next_round(
        &mut self,
        forgotten: VersionVector,
        folded: VersionVector,
        now: Millis,
    ) -> Option<(RoundId, Round)> {
        let is_scan = self.is_scan_due(now);
        let round = if is_scan {
            Round { header: None, items: self.scans.send(SCAN_ITEMS_MAX), folded }
        } else if self.is_numbered_due(now) {
            let items = self.numbered.send(ROUND_ITEMS_MAX);
            let next = self.numbered.items.get(items.len()).map_or(self.end, |it| it.0);
            self.rounds_sent += 1;
            self.heartbeat_at = now.plus(HEARTBEAT_MS);
            let header = Header {
                series: self.series,
                number: self.number,
                is_complete: matches!(self.reload, Reload::EndedAt(end) if end <= next),
                applied: self.applied.clone(),
                forgotten,
            };
            Round { header: Some(header), items, folded }
        } else {
            return None;
        };
        Some((RoundId { broadcast: self.id, is_scan }, round))
    }

    /// Takes the reply of all lanes, or None if the round has failed.
    pub fn on_reply(&mut self, id: RoundId, reply: Option<RoundReply>, now: Millis) {
        let queue = if id.is_scan { &mut self.scans } else { &mut self.numbered };
        if id.broadcast != self.id || !std::mem::take(&mut queue.is_under_way) {
            return;
        }
        if reply.is_none() {
            queue.retry_at = now.plus(RETRY_MS);
            self.hurry();
            return;
        }
        self.has_changes = true;
        let done: Vec<_> = queue.items.drain(..queue.sent.take().unwrap_or(0)).collect();
        for (position, item) in done {
            if item.target.needs_scan() && !id.is_scan {
                self.scans.items.push_back((position, item));
            } else {
                self.bytes -= item_bytes(&item);
            }
        }
        if id.is_scan {
            // The lanes should learn soon that these patterns are applied.
            self.hurry();
        } else if reply == Some(RoundReply::GAP) {
            (self.series, self.number) = (self.series.wrapping_add(1), 0);
            self.advance_reload(Some(0));
        } else {
            (self.number, self.clocks_round) = (self.number + 1, self.rounds_sent);
        }
    }
}
