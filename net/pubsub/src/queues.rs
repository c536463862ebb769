//! Counts the bytes of messages that are on their way to each lane, until it has written them to its connections. Each
//! `Source` has a count of its own, called its queue, so that one source's burst does not hold up the others.
//!
//! A message is never held back, because it would lose its place in the order. Instead, whoever would cause the next
//! one waits while a queue is *full*. If the queue *overflows* all the same, messages are dropped, and their lane is
//! told to disconnect those who miss them (`docs/decisions/message-queues.md`).

use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicIsize, AtomicUsize};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ringlane_base::LaneId;
use ringlane_hooks::threshold::Threshold;
use ringlane_message::notes::{Channels, Source};

use crate::channel_set::ChannelSet;

/// A queue with more bytes than this is full.
pub const FULL_BYTES: Threshold = Threshold::new(1 << 20, 300).with_salt(28);
/// A queue overflows at `maxmemory` divided by this, within the next two bounds.
const OVERFLOW_DIVISOR: u64 = 8;
const OVERFLOW_BYTES_MIN: u64 = 16 << 20;
const OVERFLOW_BYTES_MAX: u64 = 256 << 20;

/// The queues of all lanes of a node.
pub struct SharedQueues {
    totals: Totals,
    inboxes: Box<[Inbox]>,
    queues: Box<[LaneQueues]>,
}

/// Every lane reads this in each turn, and it rarely changes.
#[derive(Default)]
#[repr(align(128))]
struct Totals {
    /// The number of full queues. It is briefly negative if a queue is emptied before its filling has been counted.
    full: AtomicIsize,
    /// How often a full queue has had room again.
    openings: AtomicUsize,
}

#[derive(Default)]
#[repr(align(128))]
struct LaneQueues([Queue; Source::COUNT]);

#[derive(Default)]
struct Queue {
    bytes: AtomicUsize,
    openings: AtomicUsize,
}

#[derive(Default)]
struct Inbox {
    awaits_opening: AtomicBool,
    has_losses: AtomicBool,
    losses: Mutex<Losses>,
}

/// What a lane's connections have missed.
#[derive(Default)]
pub struct Losses {
    pub channels: ChannelSet,
    pub has_monitor_lines: bool,
}

/// A wait for one queue. It is over once the queue has had room, even if another lane has filled it again.
#[derive(Clone, Copy, Debug)]
pub struct QueueWait {
    lane: LaneId,
    source: Source,
    openings: usize,
}

impl SharedQueues {
    pub fn new(lanes: usize) -> Arc<Self> {
        Arc::new(Self {
            totals: Totals::default(),
            inboxes: (0..lanes).map(|_| Inbox::default()).collect(),
            queues: (0..lanes).map(|_| LaneQueues::default()).collect(),
        })
    }
}

/// One lane's access to the queues.
pub struct Queues {
    lane: LaneId,
    shared: Arc<SharedQueues>,
    overflow_bytes: usize,
    /// This lane has made room or recorded a loss, and has yet to wake the lanes that must see it.
    has_news: bool,
}

/// Counting.
impl Queues {
    pub fn new(lane: LaneId, shared: Arc<SharedQueues>) -> Self {
        Self { lane, shared, overflow_bytes: OVERFLOW_BYTES_MAX as usize, has_news: false }
    }

    pub fn set_maxmemory(&mut self, maxmemory: Option<u64>) {
        let share = maxmemory.unwrap_or(u64::MAX) / OVERFLOW_DIVISOR;
        self.overflow_bytes = share.clamp(OVERFLOW_BYTES_MIN, OVERFLOW_BYTES_MAX) as usize;
    }

    pub fn lanes(&self) -> impl ExactSizeIterator<Item = LaneId> + use<> {
        (0..self.shared.queues.len() as u16).map(LaneId)
    }

    /// Returns the bytes that are on their way to this lane.
    pub fn bytes(&self) -> usize {
        let queues = &self.shared.queues[self.lane.index()].0;
        queues[..Source::Links as usize].iter().map(|it| it.bytes.load(SeqCst)).sum()
    }

    /// Whether a message is dropped if so many bytes are ahead of it. A client's never is, because each has waited.
    pub fn is_overflow(&self, source: Source, bytes: usize) -> bool {
        source != Source::Clients && bytes > self.overflow_bytes
    }

    pub fn overflows(&self, to: LaneId, source: Source) -> bool {
        self.is_overflow(source, self.queue(to, source).bytes.load(SeqCst))
    }

    pub fn add(&self, to: LaneId, source: Source, bytes: usize) {
        let before = self.queue(to, source).bytes.fetch_add(bytes, SeqCst);
        if (before..before + bytes).contains(&FULL_BYTES.get()) {
            self.shared.totals.full.fetch_add(1, SeqCst);
        }
    }

    /// Takes bytes out of one of this lane's queues.
    pub fn remove(&mut self, source: Source, bytes: usize) {
        let queue = self.queue(self.lane, source);
        let before = queue.bytes.fetch_sub(bytes, SeqCst);
        if (before - bytes..before).contains(&FULL_BYTES.get()) {
            queue.openings.fetch_add(1, SeqCst);
            self.shared.totals.full.fetch_sub(1, SeqCst);
            self.shared.totals.openings.fetch_add(1, SeqCst);
            self.has_news = true;
        }
    }

    /// Sets how many bytes of this lane's messages the slowest other node has yet to take.
    pub fn set_link_bytes(&mut self, bytes: usize) {
        let before = self.queue(self.lane, Source::Links).bytes.load(SeqCst);
        if bytes > before {
            self.add(self.lane, Source::Links, bytes - before);
        } else if bytes < before {
            self.remove(Source::Links, before - bytes);
        }
    }

    fn queue(&self, lane: LaneId, source: Source) -> &Queue {
        &self.shared.queues[lane.index()].0[source as usize]
    }
}

/// Waiting.
impl Queues {
    #[inline]
    pub fn is_any_full(&self) -> bool {
        self.shared.totals.full.load(SeqCst) > 0
    }

    /// Begins a wait if a source's queue to one of these lanes is full.
    pub fn wait_at(
        &self,
        lanes: impl IntoIterator<Item = LaneId>,
        source: Source,
    ) -> Option<QueueWait> {
        lanes.into_iter().find_map(|lane| {
            // This is read first, so that the opening which ends the wait is not among them.
            let openings = self.queue(lane, source).openings.load(SeqCst);
            let is_full = self.queue(lane, source).bytes.load(SeqCst) > FULL_BYTES.get();
            is_full.then_some(QueueWait { lane, source, openings })
        })
    }

    /// Begins a wait if any queue of these sources is full.
    pub fn wait_for(&self, sources: &[Source]) -> Option<QueueWait> {
        sources.iter().find_map(|source| self.wait_at(self.lanes(), *source))
    }

    pub fn is_over(&self, wait: QueueWait) -> bool {
        self.queue(wait.lane, wait.source).openings.load(SeqCst) != wait.openings
    }

    /// Returns a number that changes whenever a wait may have ended.
    #[inline]
    pub fn openings(&self) -> usize {
        self.shared.totals.openings.load(SeqCst)
    }

    /// Asks for this lane to be woken after the next change of `openings`.
    pub fn await_opening(&self) {
        self.inbox(self.lane).awaits_opening.store(true, SeqCst);
    }

    /// Whether `take_lanes_to_wake` or `take_losses` has work.
    #[inline]
    pub fn has_news(&self) -> bool {
        self.has_news || self.inbox(self.lane).has_losses.load(SeqCst)
    }

    pub fn take_lanes_to_wake(&mut self) -> impl Iterator<Item = LaneId> {
        let lanes = std::mem::take(&mut self.has_news).then(|| self.lanes());
        lanes.into_iter().flatten().filter(|lane| {
            let inbox = self.inbox(*lane);
            *lane != self.lane
                && (inbox.awaits_opening.swap(false, SeqCst) || inbox.has_losses.load(SeqCst))
        })
    }

    #[inline]
    fn inbox(&self, lane: LaneId) -> &Inbox {
        &self.shared.inboxes[lane.index()]
    }
}

/// Losses. They bypass the mailboxes, so that they take bounded memory however long their lane is stalled.
impl Queues {
    pub fn lose(&mut self, at: LaneId, channels: Channels) {
        self.losses_of(at).channels.insert(channels);
    }

    pub fn lose_everywhere(&mut self, channels: &Channels) {
        self.lanes().for_each(|lane| self.lose(lane, channels.clone()));
    }

    pub fn lose_monitor_line(&mut self, at: LaneId) {
        self.losses_of(at).has_monitor_lines = true;
    }

    #[inline]
    pub fn take_losses(&self) -> Option<Losses> {
        let inbox = self.inbox(self.lane);
        inbox.has_losses.load(SeqCst).then(|| {
            let mut losses = inbox.losses.lock().unwrap_or_else(PoisonError::into_inner);
            inbox.has_losses.store(false, SeqCst);
            std::mem::take(&mut *losses)
        })
    }

    fn losses_of(&mut self, lane: LaneId) -> MutexGuard<'_, Losses> {
        let inbox = &self.shared.inboxes[lane.index()];
        let losses = inbox.losses.lock().unwrap_or_else(PoisonError::into_inner);
        self.has_news |= !inbox.has_losses.swap(true, SeqCst);
        losses
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_begins_above_the_limit_and_ends_although_the_queue_is_filled_again() {
        let shared = SharedQueues::new(2);
        let [sender, mut receiver] = [0, 1].map(|it| Queues::new(LaneId(it), Arc::clone(&shared)));
        sender.add(LaneId(1), Source::Scripts, FULL_BYTES.get());
        assert!(!sender.is_any_full() && sender.wait_for(&[Source::Scripts]).is_none());
        sender.add(LaneId(1), Source::Scripts, 2);
        assert!(sender.is_any_full() && sender.wait_for(&[Source::Clients]).is_none());
        let wait = sender.wait_for(&[Source::Scripts]).unwrap();
        sender.await_opening();
        receiver.remove(Source::Scripts, 1);
        assert!(!sender.is_over(wait) && !receiver.has_news());
        receiver.remove(Source::Scripts, 1);
        assert!(!sender.is_any_full() && receiver.take_lanes_to_wake().eq([LaneId(0)]));
        sender.add(LaneId(1), Source::Scripts, 1);
        assert!(sender.is_over(wait));
    }
}
