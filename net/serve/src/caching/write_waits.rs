//! This file holds the replies to write-throughs until their origins have answered. Each has a reserved place in its
//! connection, which bounds their number.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use ringlane_base::{LaneId, Millis};
use ringlane_cluster_copies::PendingAck;
use ringlane_message::parcel::Parcel;
use ringlane_store::Stamp;

/// The writes of one key get a call each until the oldest has waited for this part of its timeout.
const TURNS_PART: u64 = 4;

/// A reply, and the lane that waits for it.
type HeldReply = (LaneId, Box<Parcel>);

/// The key and the stamp of a write.
type Write = (Arc<[u8]>, Stamp);

pub struct WriteWait {
    reply: HeldReply,
    /// In the layout `spread`, this tells a former primary whether it has handed the write over.
    ack: Option<PendingAck>,
    late_from: Millis,
    deadline: Millis,
}

impl WriteWait {
    pub fn new(reply: HeldReply, ack: Option<PendingAck>, now: Millis, timeout_ms: u64) -> Self {
        let (late_from, deadline) = (now.plus(timeout_ms / TURNS_PART), now.plus(timeout_ms));
        Self { reply, ack, late_from, deadline }
    }
}

#[derive(Default)]
pub struct WriteWaits {
    by_key: BTreeMap<Write, WriteWait>,
    by_deadline: BTreeMap<(Millis, Stamp), Arc<[u8]>>,
}

impl WriteWaits {
    pub fn add(&mut self, key: &[u8], stamp: Stamp, wait: WriteWait) {
        let key: Arc<[u8]> = key.into();
        self.by_deadline.insert((wait.deadline, stamp), Arc::clone(&key));
        self.by_key.insert((key, stamp), wait);
    }

    pub fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    /// Whether a client waits for the write with this stamp.
    pub(super) fn has(&self, key: &[u8], stamp: Stamp) -> bool {
        !self.is_empty() && self.by_key.contains_key(&(key.into(), stamp))
    }

    pub(super) fn ack(&self, key: &[u8], stamp: Stamp) -> Option<PendingAck> {
        self.by_key.get(&(key.into(), stamp))?.ack
    }

    /// Whether clients wait for writes of this key, and all of them have the time for a call of their own.
    pub(super) fn can_take_turns(&self, key: &[u8], now: Millis) -> bool {
        self.first(key, Stamp(0), Stamp(u64::MAX)).is_some_and(|(_, wait)| now < wait.late_from)
    }

    /// Takes a reply to a write whose stamp is above `after` and at most `last`.
    pub(super) fn take(&mut self, key: &[u8], after: Stamp, last: Stamp) -> Option<HeldReply> {
        let first = self.first(key, after, last)?.0.clone();
        let wait = self.by_key.remove(&first)?;
        self.by_deadline.remove(&(wait.deadline, first.1));
        Some(wait.reply)
    }

    pub(super) fn take_overdue(&mut self, now: Millis) -> Option<HeldReply> {
        let ((_, stamp), key) =
            self.by_deadline.first_entry().filter(|it| it.key().0 <= now)?.remove_entry();
        Some(self.by_key.remove(&(key, stamp))?.reply)
    }

    fn first(&self, key: &[u8], after: Stamp, last: Stamp) -> Option<(&Write, &WriteWait)> {
        let key: Arc<[u8]> = (!self.is_empty()).then(|| key.into())?;
        let from = Bound::Excluded((Arc::clone(&key), after));
        self.by_key.range((from, Bound::Included((key, last)))).next()
    }
}
