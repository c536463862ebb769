//! This module defines a HOTKEYS session and counts, on one lane, the keys that take the most time and bytes. Its
//! memory is bounded, because the lightest keys are forgotten (after Anderson et al., "A high-performance algorithm for
//! identifying frequent items in data streams", IMC 2017).

use std::collections::HashMap;
use std::sync::Arc;

use ringlane_base::{Now, SLOT_COUNT, Slot};

use crate::process::CpuTime;

/// Keys that a lane counts for each that is wanted; more for less error. Beyond that, the lighter half is dropped, so a
/// key's figure may be too low but never too high.
const KEYS_PER_WANTED: usize = 20;

/// Bytes that the names of a lane's counted keys take at most, for each metric.
const NAMES_BYTES_MAX: usize = 1 << 20;

/// What is counted, from START on.
#[derive(Clone, Debug)]
pub struct Wanted {
    pub cpu: bool,
    pub net: bool,
    /// How many keys GET shows.
    pub keys: usize,
    /// One command in so many is counted by its keys.
    pub sample: u32,
    /// None: keys of all slots.
    pub slots: Option<Arc<[bool; SLOT_COUNT]>>,
    /// When it ends by itself, by the steady clock in milliseconds.
    pub until_ms: Option<u64>,
}

impl Wanted {
    /// Whether it has not ended by itself.
    #[inline]
    pub fn lasts(&self, now: Now) -> bool {
        self.until_ms.is_none_or(|until| now.steady.0 < until)
    }

    fn has(&self, slot: Slot) -> bool {
        self.slots.as_ref().is_none_or(|slots| slots[slot.index()])
    }
}

/// A session of counting, the same for all lanes.
#[derive(Clone, Debug)]
pub struct Session {
    pub wanted: Arc<Wanted>,
    pub started: Now,
    /// CPU time of the process when it began.
    pub cpu: CpuTime,
    /// How long it has lasted, once STOP has ended it.
    pub stopped_after_ms: Option<u64>,
}

impl Session {
    #[inline]
    pub fn is_active(&self, now: Now) -> bool {
        self.stopped_after_ms.is_none() && self.wanted.lasts(now)
    }

    pub fn lasted_ms(&self, now: Now) -> u64 {
        let end = self.wanted.until_ms.map_or(now.steady.0, |until| until.min(now.steady.0));
        self.stopped_after_ms.unwrap_or_else(|| end.saturating_sub(self.started.steady.0))
    }
}

/// What commands took: ticks of the CPU, and bytes of requests and replies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cost {
    pub ticks: u64,
    pub bytes: u64,
}

impl std::ops::AddAssign for Cost {
    fn add_assign(&mut self, other: Self) {
        self.ticks += other.ticks;
        self.bytes += other.bytes;
    }
}

/// What was counted.
#[derive(Clone, Debug, Default)]
pub struct Counted {
    /// Of all commands with keys, of those whose first key is in a slot that is wanted, and of the
    /// sampled ones among these.
    pub all: Cost,
    pub selected: Cost,
    pub sampled: Cost,
    /// Each key with its ticks, and with its bytes.
    pub by_ticks: Vec<(Vec<u8>, u64)>,
    pub by_bytes: Vec<(Vec<u8>, u64)>,
}

impl Counted {
    /// Adds what another lane has counted.
    pub fn add(&mut self, other: Self) {
        self.all += other.all;
        self.selected += other.selected;
        self.sampled += other.sampled;
        self.by_ticks.extend(other.by_ticks);
        self.by_bytes.extend(other.by_bytes);
    }
}

/// The heaviest of these keys, as often as they are named, and their sums.
pub fn heaviest(keys: Vec<(Vec<u8>, u64)>, wanted: usize) -> Vec<(Vec<u8>, u64)> {
    let mut sums: HashMap<Vec<u8>, u64> = HashMap::with_capacity(keys.len());
    for (key, weight) in keys {
        *sums.entry(key).or_default() += weight;
    }
    let mut sums: Vec<_> = sums.into_iter().filter(|(_, weight)| *weight > 0).collect();
    sums.sort_unstable_by(|(key, weight), (other, more)| more.cmp(weight).then(key.cmp(other)));
    sums.truncate(wanted);
    sums
}

/// What one lane counts of a session.
#[derive(Debug)]
pub struct HotKeys {
    wanted: Arc<Wanted>,
    counted: Counted,
    ticks: Heavy,
    bytes: Heavy,
}

impl HotKeys {
    pub fn new(wanted: Arc<Wanted>) -> Self {
        let most = wanted.keys * KEYS_PER_WANTED;
        Self {
            wanted,
            counted: Counted::default(),
            ticks: Heavy::new(most, NAMES_BYTES_MAX),
            bytes: Heavy::new(most, NAMES_BYTES_MAX),
        }
    }

    #[inline]
    pub fn lasts(&self, now: Now) -> bool {
        self.wanted.lasts(now)
    }

    /// Counts a command with these keys, at least one. Each has its part of the cost.
    pub fn note<'a>(
        &mut self,
        cost: Cost,
        keys: impl ExactSizeIterator<Item = &'a [u8]> + Clone,
        rng: &mut fastrand::Rng,
    ) {
        let Some(first) = keys.clone().next() else { return };
        self.counted.all += cost;
        if !self.wanted.has(Slot::of(first)) {
            return;
        }
        self.counted.selected += cost;
        if self.wanted.sample > 1 && rng.u32(..self.wanted.sample) > 0 {
            return;
        }
        self.counted.sampled += cost;
        let count = keys.len() as u64;
        for key in keys {
            if self.wanted.cpu {
                self.ticks.add(key, cost.ticks / count);
            }
            if self.wanted.net {
                self.bytes.add(key, cost.bytes / count);
            }
        }
    }

    pub fn counted(&self) -> Counted {
        Counted { by_ticks: self.ticks.keys(), by_bytes: self.bytes.keys(), ..self.counted.clone() }
    }
}

/// A key's weight since it was last taken in, and what it may have weighed before at most.
#[derive(Clone, Copy, Debug)]
struct Weight {
    since: u64,
    before: u64,
}

/// The heaviest keys of a stream, in bounded memory.
#[derive(Debug)]
struct Heavy {
    weights: HashMap<Box<[u8]>, Weight>,
    /// The most that a key weighs which is not there.
    floor: u64,
    keys_max: usize,
    names_bytes: usize,
    names_bytes_max: usize,
}

impl Heavy {
    fn new(keys_max: usize, names_bytes_max: usize) -> Self {
        Self { weights: HashMap::new(), floor: 0, keys_max, names_bytes: 0, names_bytes_max }
    }

    fn add(&mut self, key: &[u8], weight: u64) {
        if let Some(known) = self.weights.get_mut(key) {
            known.since += weight;
            return;
        }
        if weight == 0 || key.len() > self.names_bytes_max {
            return;
        }
        while self.weights.len() >= self.keys_max
            || self.names_bytes + key.len() > self.names_bytes_max
        {
            self.drop_light();
        }
        self.names_bytes += key.len();
        self.weights.insert(key.into(), Weight { since: weight, before: self.floor });
    }

    /// Forgets the lighter half: there is one key less at least.
    fn drop_light(&mut self) {
        let mut weights: Vec<u64> =
            self.weights.values().map(|weight| weight.since + weight.before).collect();
        let middle = (weights.len() - 1) / 2;
        let (_, &mut middle, _) = weights.select_nth_unstable(middle);
        self.weights.retain(|_, weight| weight.since + weight.before > middle);
        self.names_bytes = self.weights.keys().map(|key| key.len()).sum();
        self.floor = self.floor.max(middle);
    }

    /// All that are there, each with what it has weighed for certain.
    fn keys(&self) -> Vec<(Vec<u8>, u64)> {
        self.weights.iter().map(|(key, weight)| (key.to_vec(), weight.since)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wanted() -> Wanted {
        Wanted { cpu: true, net: true, keys: 10, sample: 1, slots: None, until_ms: None }
    }

    #[test]
    fn heavy_keys_stay_however_many_light_ones_pass() {
        let mut heavy = Heavy::new(200, NAMES_BYTES_MAX);
        let mut rng = fastrand::Rng::with_seed(1);
        for _ in 0..100_000 {
            let key = if rng.bool() { rng.u32(..10) } else { rng.u32(10..100_000) };
            heavy.add(key.to_string().as_bytes(), 3);
            assert!(heavy.weights.len() <= 200);
        }
        let found = heaviest(heavy.keys(), 10);
        for (key, weight) in found {
            let key: u32 = String::from_utf8(key).expect("digits").parse().expect("a number");
            assert!(key < 10 && (13_000..17_000).contains(&weight), "{key}: {weight}");
        }
    }

    #[test]
    fn long_names_are_bounded_by_their_bytes() {
        let mut heavy = Heavy::new(200, 1000);
        for number in 0..100u8 {
            heavy.add(&[number; 300], 1 + u64::from(number));
            assert!(heavy.names_bytes <= 1000 && !heavy.weights.is_empty());
        }
        heavy.add(&[0; 1001], 1_000_000);
        assert!(heavy.keys().iter().all(|(key, _)| key.len() == 300));
    }

    #[test]
    fn keys_share_the_cost_and_slots_choose() {
        let mut rng = fastrand::Rng::with_seed(1);
        let cost = Cost { ticks: 100, bytes: 50 };
        let mut slots = Box::new([false; SLOT_COUNT]);
        slots[Slot::of(b"a").index()] = true;
        let slots = Some(Arc::from(slots));
        let mut hot = HotKeys::new(Arc::new(Wanted { slots, ..wanted() }));
        hot.note(cost, [&b"a"[..], b"b"].into_iter(), &mut rng);
        hot.note(cost, [&b"b"[..]].into_iter(), &mut rng);
        let counted = hot.counted();
        assert_eq!((counted.all.bytes, counted.selected.bytes), (100, 50));
        assert_eq!(heaviest(counted.by_ticks, 9), [(b"a".to_vec(), 50), (b"b".to_vec(), 50)]);
        assert_eq!(heaviest(counted.by_bytes, 1), [(b"a".to_vec(), 25)]);
    }
}
