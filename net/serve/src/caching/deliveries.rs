//! This file decides when each write in this lane's outboxes is sent to its origin. The values stay in the store, apart from
//! those in a key's `History`. A key has at most one call in progress.

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ringlane_base::Millis;

use crate::caching::history::History;

/// A write-behind waits this long, so that later writes of its key replace it.
pub const DELAY_MS: u64 = 1000;

/// The pause after a failure doubles from the first value to the second.
const PAUSE_MS_MIN: u64 = 250;
const PAUSE_MS_MAX: u64 = 30_000;

/// The memory of a write besides its key and value, here and in its outbox.
const OVERHEAD_BYTES: usize = 256;

/// The precision of the age of a write.
const AGE_STEP_MS: u64 = 1000;

#[derive(Clone, Copy, Debug)]
pub struct Write {
    /// A position in `Shared::origins`, or their number if this node does not know the origin.
    pub origin: usize,
    pub prefix_bytes: usize,
    pub value_bytes: usize,
}

struct Delivery {
    write: Write,
    /// None while a call is in progress.
    due: Option<Millis>,
    pause_ms: u64,
    /// Since when the origin has been behind, in steps of `AGE_STEP_MS`.
    since: u64,
    history: History,
}

#[derive(Default)]
struct Queue {
    due: BTreeSet<(Millis, Arc<[u8]>)>,
    /// The keys that have a call in progress.
    calls: BTreeSet<Arc<[u8]>>,
    bytes: usize,
}

/// The writes that a flush has dropped, and whose memory is still to be freed.
struct Flushed {
    by_key: BTreeMap<Arc<[u8]>, Delivery>,
    by_origin: BTreeMap<usize, Queue>,
}

/// What follows a call.
#[derive(Clone, Copy, Debug)]
pub enum Then {
    Forget,
    SendAt(Millis),
    /// The origin has taken a write, and a newer one is sent at this time.
    SendNewerAt {
        due: Millis,
        now: Millis,
    },
    PauseFrom(Millis),
}

#[derive(Default)]
pub struct Deliveries {
    by_key: BTreeMap<Arc<[u8]>, Delivery>,
    by_origin: BTreeMap<usize, Queue>,
    by_prefix: BTreeMap<Box<[u8]>, usize>,
    /// The number of writes with each `Delivery::since`.
    by_age: BTreeMap<u64, usize>,
    /// Each new write frees one of these, so flushes do not add to the number of writes in memory.
    flushed: Vec<Flushed>,
    is_hurried: bool,
}

impl Deliveries {
    #[inline]
    pub fn count(&self) -> usize {
        self.by_key.len()
    }

    pub fn count_of(&self, prefix: &str) -> usize {
        self.by_prefix.get(prefix.as_bytes()).copied().unwrap_or(0)
    }

    pub fn bytes_for(&self, origin: usize) -> usize {
        self.by_origin.get(&origin).map_or(0, |queue| queue.bytes)
    }

    /// For how long this lane has had its oldest write.
    pub fn oldest_age_ms(&self, now: Millis) -> u64 {
        let oldest = self.by_age.first_key_value();
        oldest.map_or(0, |(since, _)| (now.0 / AGE_STEP_MS).saturating_sub(*since) * AGE_STEP_MS)
    }

    pub(super) fn history(&self, key: &[u8]) -> Option<&History> {
        self.by_key.get(key).map(|delivery| &delivery.history)
    }

    /// Returns None if the key has no write.
    pub(super) fn edit_history<R>(
        &mut self,
        key: &[u8],
        edit: impl FnOnce(&mut History) -> R,
    ) -> Option<R> {
        let Delivery { write, history, .. } = self.by_key.get_mut(key)?;
        let queue = self.by_origin.get_mut(&write.origin)?;
        queue.bytes -= history.bytes();
        let result = edit(history);
        queue.bytes += history.bytes();
        Some(result)
    }

    /// Notes a write, which replaces the key's previous one and is sent no later than that.
    pub fn add(&mut self, key: &[u8], write: Write, due: Millis, now: Millis) {
        self.free_one();
        let delivery = match self.remove(key) {
            None => {
                let (since, history) = (now.0 / AGE_STEP_MS, History::default());
                Delivery { write, due: Some(due), pause_ms: 0, since, history }
            }
            Some(old) => Delivery { write, due: old.due.map(|it| it.min(due)), ..old },
        };
        self.insert(key, delivery);
    }

    /// Begins a call for a key that is due. `end_call` must follow.
    pub fn begin_call(
        &mut self,
        origin: usize,
        calls_max: usize,
        now: Millis,
    ) -> Option<Arc<[u8]>> {
        let queue = self.by_origin.get_mut(&origin).filter(|it| it.calls.len() < calls_max)?;
        queue.due.first().filter(|(due, _)| *due <= now)?;
        let (_, key) = queue.due.pop_first()?;
        self.by_key.get_mut(&key)?.due = None;
        queue.calls.insert(Arc::clone(&key));
        Some(key)
    }

    pub fn end_call(&mut self, key: &[u8], then: Then) {
        let Some(old) = self.remove(key) else { return };
        let pause_ms = (2 * old.pause_ms).clamp(PAUSE_MS_MIN, PAUSE_MS_MAX);
        match then {
            Then::Forget => {}
            Then::SendAt(due) => self.insert(key, Delivery { due: Some(due), pause_ms: 0, ..old }),
            Then::SendNewerAt { due, now } => {
                let since = now.0 / AGE_STEP_MS;
                self.insert(key, Delivery { due: Some(due), pause_ms: 0, since, ..old });
            }
            Then::PauseFrom(now) => {
                self.insert(key, Delivery { due: Some(now.plus(pause_ms)), pause_ms, ..old });
            }
        }
    }

    /// Makes all writes due, once, because the server is stopping.
    pub fn hurry(&mut self) {
        if !std::mem::replace(&mut self.is_hurried, true) {
            for key in self.waiting() {
                self.end_call(&key, Then::SendAt(Millis(0)));
            }
        }
    }

    /// Forgets the writes that have no call in progress. Their memory is left to `free_one`.
    pub fn clear(&mut self) {
        let Self { mut by_key, by_origin, flushed, .. } = std::mem::take(self);
        self.flushed = flushed;
        for key in by_origin.values().flat_map(|queue| &queue.calls) {
            if let Some(delivery) = by_key.remove(key) {
                self.insert(key, delivery);
            }
        }
        if !by_key.is_empty() {
            self.flushed.push(Flushed { by_key, by_origin });
        }
    }

    /// Frees one write that `clear` has forgotten. Returns false if there is none.
    pub fn free_one(&mut self) -> bool {
        let Some(Flushed { by_key, by_origin }) = self.flushed.last_mut() else { return false };
        if let Some((_, delivery)) = by_key.pop_first()
            && let Some(queue) = by_origin.get_mut(&delivery.write.origin)
        {
            queue.due.pop_first();
        }
        if by_key.is_empty() {
            self.flushed.pop();
        }
        true
    }

    fn waiting(&self) -> Vec<Arc<[u8]>> {
        self.by_origin
            .values()
            .flat_map(|queue| &queue.due)
            .map(|(_, key)| Arc::clone(key))
            .collect()
    }

    fn insert(&mut self, key: &[u8], delivery: Delivery) {
        let (key, write): (Arc<[u8]>, _) = (key.into(), delivery.write);
        let queue = self.by_origin.entry(write.origin).or_default();
        queue.bytes += bytes_of(&key, &delivery);
        *self.by_age.entry(delivery.since).or_default() += 1;
        queue.calls.extend(delivery.due.is_none().then(|| Arc::clone(&key)));
        queue.due.extend(delivery.due.map(|due| (due, Arc::clone(&key))));
        *self.by_prefix.entry(key[..write.prefix_bytes].into()).or_default() += 1;
        self.by_key.insert(key, delivery);
    }

    fn remove(&mut self, key: &[u8]) -> Option<Delivery> {
        let (shared, delivery) = self.by_key.remove_entry(key)?;
        let queue = self.by_origin.get_mut(&delivery.write.origin)?;
        queue.bytes -= bytes_of(key, &delivery);
        if let Some(due) = delivery.due {
            queue.due.remove(&(due, shared));
        } else {
            queue.calls.remove(key);
        }
        count_down(&mut self.by_prefix, &key[..delivery.write.prefix_bytes]);
        count_down(&mut self.by_age, &delivery.since);
        Some(delivery)
    }
}

fn count_down<K: Ord + Borrow<Q>, Q: Ord + ?Sized>(counts: &mut BTreeMap<K, usize>, key: &Q) {
    match counts.get_mut(key) {
        Some(count @ 2..) => *count -= 1,
        Some(_) | None => _ = counts.remove(key),
    }
}

fn bytes_of(key: &[u8], delivery: &Delivery) -> usize {
    2 * key.len() + delivery.write.value_bytes + delivery.history.bytes() + OVERHEAD_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;

    const WRITE: Write = Write { origin: 0, prefix_bytes: 1, value_bytes: 10 };

    #[test]
    fn a_key_has_one_call_at_a_time_and_an_origin_a_limited_number() {
        let mut deliveries = Deliveries::default();
        deliveries.add(b"ka", WRITE, Millis(5), Millis(0));
        assert!(deliveries.begin_call(0, 2, Millis(4)).is_none());
        assert!(deliveries.begin_call(0, 2, Millis(5)).is_some());
        deliveries.add(b"ka", WRITE, Millis(0), Millis(0));
        assert!(deliveries.begin_call(0, 2, Millis(5)).is_none());
        deliveries.add(b"kb", WRITE, Millis(0), Millis(0));
        assert!(deliveries.begin_call(0, 1, Millis(5)).is_none());
        assert_eq!(deliveries.count_of("k"), 2);
        deliveries.clear();
        assert_eq!(deliveries.count(), 1);
        deliveries.end_call(b"ka", Then::Forget);
        assert_eq!((deliveries.count_of("k"), deliveries.bytes_for(0)), (0, 0));
    }

    #[test]
    fn flushed_writes_are_freed_one_at_a_time_and_do_not_pile_up() {
        let mut deliveries = Deliveries::default();
        for _ in 0..3 {
            (0..100)
                .for_each(|number| deliveries.add(&[b'k', number], WRITE, Millis(0), Millis(0)));
            deliveries.clear();
            assert_eq!((deliveries.count(), deliveries.bytes_for(0)), (0, 0));
            assert!(deliveries.begin_call(0, 1, Millis(0)).is_none());
        }
        for left in (1..=100).rev() {
            assert_eq!(deliveries.flushed[0].by_origin[&0].due.len(), left);
            assert!(deliveries.free_one());
        }
        assert!(!deliveries.free_one());
    }

    #[test]
    fn the_age_counts_from_the_first_write_that_the_origin_lacks() {
        let mut deliveries = Deliveries::default();
        deliveries.add(b"k", WRITE, Millis(0), Millis(1000));
        deliveries.add(b"k", WRITE, Millis(0), Millis(4000));
        assert_eq!(deliveries.oldest_age_ms(Millis(9000)), 8000);
        deliveries.end_call(b"k", Then::SendNewerAt { due: Millis(0), now: Millis(7000) });
        assert_eq!(deliveries.oldest_age_ms(Millis(9000)), 2000);
        deliveries.end_call(b"k", Then::Forget);
        assert_eq!(deliveries.oldest_age_ms(Millis(9000)), 0);
    }

    #[test]
    fn pauses_double_up_to_their_limit() {
        let (mut deliveries, mut now) = (Deliveries::default(), Millis(0));
        deliveries.add(b"k", WRITE, now, Millis(0));
        for pause in [250, 500, 1000, 2000, 4000, 8000, 16_000, 30_000, 30_000] {
            assert!(deliveries.begin_call(0, 1, now).is_some());
            deliveries.end_call(b"k", Then::PauseFrom(now));
            assert!(deliveries.begin_call(0, 1, now.plus(pause - 1)).is_none());
            now = now.plus(pause);
        }
    }
}
