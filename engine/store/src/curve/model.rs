//! This module keeps one table of the sampled keys, simulates each cache size over it, and counts the hits and misses.
//! The number of keys is bounded: when there are too many, the sampling rate is lowered (fixed-size SHARDS).

use hashbrown::HashTable;
use ringlane_base::{Clock, Due, Now};
use ringlane_entries::table::hashing::Hashing;

use super::cache::{Cache, Keys};
use super::{Act, Curve, MEMORY_FACTORS, PRESENT, SampledReads, Seen};
use crate::{Policy, Reads};

/// Places for keys: one in four stays free, so that a free one is always near. That bounds the sample
/// to 12,288 keys.
const PLACES_MIN: usize = 64;
const PLACES_MAX: usize = 16 << 10;
/// The stores of a node have this many places together, unless that leaves each with fewer than the second number.
const NODE_PLACES_MAX: usize = 32 << 10;
const SHARED_PLACES_MIN: usize = 1 << 10;

/// Of hashes that are sampled, so many quarters are still sampled when there are too many keys.
const QUARTERS_KEPT: u64 = 3;

/// Places that each reference looks at for keys that have expired.
const SWEPT: usize = 4;

/// A sampled key, whichever caches hold it.
#[derive(Clone, Copy)]
struct Known {
    hash: u64,
    due: Option<Due>,
    /// Bytes, as the store counts them; 0: the place is free.
    weight: u32,
    physical: u8,
    /// A read missed the key in the store. The next write is a refill, which would not have happened in a cache that
    /// held the key.
    missed: bool,
}

const FREE: Known = Known { hash: 0, due: None, weight: 0, physical: 0, missed: false };

/// The sampled keys at their places. These are by chance, as in the store's tables, so that hands meet
/// new keys anywhere.
struct Places {
    known: Vec<Known>,
    now: Now,
}

impl Keys for Places {
    fn hash(&self, place: usize) -> u64 {
        let Known { hash, physical, .. } = self.known[place];
        Hashing::placed(ringlane_base::KeyHash(hash), physical)
    }

    fn weight(&self, place: usize) -> usize {
        self.known[place].weight as usize
    }

    fn left_ms(&self, place: usize) -> Option<u64> {
        self.known[place].due.map(|due| due.left_ms(self.now))
    }
}

/// Reads of sampled keys, and for how many of all reads the misses of each simulated cache stand.
#[derive(Clone, Copy, Default)]
struct Tally {
    reads: u64,
    misses: [f64; MEMORY_FACTORS.len()],
}

/// The sampled keys and the caches over them.
pub struct Model {
    /// Places by hash.
    index: HashTable<u32>,
    places: Places,
    places_max: usize,
    caches: [Cache; MEMORY_FACTORS.len()],
    /// Keys with a hash below this are sampled.
    bound: u64,
    /// References of this period and of the one before.
    tallies: [Tally; 2],
    total: SampledReads,
    sweep: usize,
    rng: fastrand::Rng,
}

/// Spreads hashes, whose upper bits say whether a key is sampled.
#[inline]
fn mixed(hash: u64, physical: u8) -> u64 {
    let mixed = (hash ^ u64::from(physical)).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    mixed ^ mixed >> 32
}

impl Model {
    /// The model of one of so many stores.
    pub fn new(seed: u64, stores: usize) -> Self {
        let share = NODE_PLACES_MAX / stores.next_power_of_two();
        let mut model = Self {
            index: HashTable::new(),
            places: Places { known: Vec::new(), now: Now::default() },
            places_max: share.clamp(SHARED_PLACES_MIN, PLACES_MAX),
            caches: std::array::from_fn(|_| Cache::new()),
            bound: u64::MAX,
            tallies: [Tally::default(); 2],
            total: SampledReads::default(),
            sweep: 0,
            rng: fastrand::Rng::with_seed(seed),
        };
        model.resize(PLACES_MIN);
        model
    }

    pub fn keys(&self) -> usize {
        self.index.len()
    }

    pub fn total(&self) -> SampledReads {
        self.total
    }

    pub fn bound(&self) -> u64 {
        self.bound
    }

    /// The share of all keys that is sampled.
    fn rate(&self) -> f64 {
        self.bound as f64 / u64::MAX as f64
    }

    pub fn bytes(&self) -> usize {
        self.index.allocation_size()
            + self.places.known.capacity() * size_of::<Known>()
            + self.caches.iter().map(Cache::bytes).sum::<usize>()
    }

    /// Sets the policy, and the bytes that keys may weigh in each cache, were all of them sampled.
    pub fn set_limits(
        &mut self,
        policy: Policy,
        weighs_sizes: bool,
        bytes_max: [f64; MEMORY_FACTORS.len()],
    ) {
        let rate = self.rate();
        for (cache, bytes) in self.caches.iter_mut().zip(bytes_max) {
            cache.set_limits(policy, weighs_sizes, (bytes * rate) as usize);
        }
    }

    /// Goes on with new counts; those of the period before are forgotten.
    pub fn begin_period(&mut self) {
        self.tallies = [Tally::default(), self.tallies[0]];
    }

    /// Takes up one reference to a sampled key.
    pub fn see(&mut self, seen: &Seen, now: Now) {
        self.places.now = now;
        self.sweep();
        let mut place = self.find(seen);
        if let Some(at) = place
            && self.places.known[at].due.is_some_and(|due| due.is_due(now))
        {
            self.forget(at);
            place = None;
        }
        match (seen.act, place) {
            (Act::Miss, None) => self.count(None),
            (Act::Miss, Some(at)) => {
                self.count(place);
                self.places.known[at].missed = true;
                for cache in self.caches.iter_mut().filter(|cache| cache.holds(at)) {
                    let weight = self.places.weight(at);
                    cache.used(at, true, (weight, weight), &mut self.rng);
                }
            }
            (Act::Hit, Some(_)) => {
                self.count(place);
                self.hold(seen);
            }
            (Act::Write, Some(at)) if seen.weight == 0 => self.forget(at),
            (Act::Write, None) if seen.weight == 0 => {}
            // A hit on a key that predates the sampling is not tallied, because it is unknown which caches would hold
            // it.
            (Act::Hit, None) => {
                let each = self.count_sample();
                self.total.misses[..PRESENT].iter_mut().for_each(|misses| *misses += each);
                self.hold(seen);
            }
            (Act::Write, _) => self.hold(seen),
        }
    }

    /// Counts a read of the key at this place, or of one that no cache holds.
    fn count(&mut self, place: Option<usize>) {
        let each = self.count_sample();
        let tally = &mut self.tallies[0];
        tally.reads += 1;
        for (size, cache) in self.caches.iter().enumerate() {
            if place.is_none_or(|place| !cache.holds(place)) {
                tally.misses[size] += each;
                self.total.misses[size] += each;
            }
        }
    }

    /// Adds a sampled read to the total, and returns how many reads it represents.
    fn count_sample(&mut self) -> f64 {
        let each = 1.0 / self.rate();
        self.total.samples += 1;
        self.total.reads += each;
        each
    }

    /// The key is there, and was used: caches that lack it take it in.
    fn hold(&mut self, seen: &Seen) {
        let Some(place) = self.find(seen).or_else(|| self.add(seen)) else { return };
        let known = &mut self.places.known[place];
        let weights = (known.weight as usize, seen.weight as usize);
        let fills = std::mem::take(&mut known.missed) && seen.act == Act::Write;
        known.weight = seen.weight;
        known.due = seen.due;
        let (places, rng) = (&self.places, &mut self.rng);
        let mut held = false;
        for cache in &mut self.caches {
            if cache.holds(place) {
                cache.used(place, !fills, weights, rng);
                if weights.1 > weights.0 {
                    cache.make_room(0, places, rng);
                }
            } else {
                cache.come(place, places, rng);
            }
            held |= cache.holds(place);
        }
        if !held {
            self.forget(place);
        }
    }

    fn find(&self, seen: &Seen) -> Option<usize> {
        let is_it = |&place: &u32| {
            let known = &self.places.known[place as usize];
            known.hash == seen.hash && known.physical == seen.physical
        };
        self.index.find(mixed(seen.hash, seen.physical), is_it).map(|&place| place as usize)
    }

    /// A place for a new key; None if it is sampled no longer, since there are too many.
    fn add(&mut self, seen: &Seen) -> Option<usize> {
        let places = self.places.known.len();
        if self.index.len() >= places / 4 * 3 {
            self.drop_unheld();
            // A few free places would soon be taken, and each look for others goes through all.
            if self.index.len() >= places / 8 * 5 {
                if places < self.places_max { self.resize(places * 2) } else { self.thin() }
            }
        }
        if seen.hash >= self.bound {
            return None;
        }
        let place = free_place(&self.places.known, &mut self.rng);
        self.places.known[place] =
            Known { hash: seen.hash, physical: seen.physical, weight: seen.weight, ..FREE };
        self.put(place);
        Some(place)
    }

    fn put(&mut self, place: usize) {
        let hash_at = |known: &[Known], place: u32| {
            let known = &known[place as usize];
            mixed(known.hash, known.physical)
        };
        let known = &self.places.known;
        let hash = hash_at(known, place as u32);
        self.index.insert_unique(hash, place as u32, |&place| hash_at(known, place));
    }

    /// Forgets a key everywhere.
    fn forget(&mut self, place: usize) {
        let known = std::mem::replace(&mut self.places.known[place], FREE);
        for cache in &mut self.caches {
            cache.go(place, known.weight as usize);
        }
        let hash = mixed(known.hash, known.physical);
        if let Ok(entry) = self.index.find_entry(hash, |&at| at as usize == place) {
            entry.remove();
        }
    }

    fn forget_if(&mut self, goes: impl Fn(&Known, &[Cache], usize) -> bool) {
        for place in 0..self.places.known.len() {
            let known = &self.places.known[place];
            if known.weight > 0 && goes(known, &self.caches, place) {
                self.forget(place);
            }
        }
    }

    /// Forgets keys that no cache holds any more.
    fn drop_unheld(&mut self) {
        self.forget_if(|_, caches, place| !caches.iter().any(|cache| cache.holds(place)));
    }

    /// Handles a flush of one physical database or of all. Forgetting thousands of keys one by one would stall the
    /// lane, so a full flush empties the containers, and the keys of one database are removed like expired keys.
    pub fn flush(&mut self, physical: Option<u8>) {
        let goes = |known: &Known| physical.is_none_or(|physical| known.physical == physical);
        if self.places.known.iter().all(|known| known.weight == 0 || goes(known)) {
            self.index.clear();
            self.places.known.fill(FREE);
            self.caches.iter_mut().for_each(Cache::forget_all);
            return;
        }
        for known in self.places.known.iter_mut().filter(|known| known.weight > 0 && goes(known)) {
            known.due = Some(Due::earliest(Clock::Wall));
        }
    }

    /// From now on a quarter fewer keys are sampled.
    pub fn thin(&mut self) {
        let bound = self.bound / 4 * QUARTERS_KEPT;
        self.bound = bound;
        self.forget_if(|known, _, _| known.hash >= bound);
    }

    /// Forgets some keys that have expired.
    fn sweep(&mut self) {
        for _ in 0..SWEPT {
            self.sweep = (self.sweep + 1) % self.places.known.len();
            let known = &self.places.known[self.sweep];
            if known.due.is_some_and(|due| due.is_due(self.places.now)) {
                self.forget(self.sweep);
            }
        }
    }

    /// Makes so many places.
    fn resize(&mut self, places: usize) {
        let mut known = vec![FREE; places];
        let mut moved = Vec::with_capacity(self.index.len());
        for (from, old) in self.places.known.iter().enumerate().filter(|(_, old)| old.weight > 0) {
            let to = free_place(&known, &mut self.rng);
            known[to] = *old;
            moved.push((from, to));
        }
        self.places.known = known;
        for cache in &mut self.caches {
            cache.resize(places, moved.iter().copied());
        }
        self.index.clear();
        for (_, place) in moved {
            self.put(place);
        }
    }

    /// The curve, calibrated to the store's real reads and misses. The sample only gives the difference between other
    /// sizes and the present one, so a few hot keys more or less in the sample matter little.
    pub fn curve(&self, reads: Reads) -> Curve {
        let [now, before] = &self.tallies;
        let simulated: [f64; MEMORY_FACTORS.len()] =
            std::array::from_fn(|size| now.misses[size] + before.misses[size]);
        let (real, present) = (reads.misses as f64, simulated[PRESENT]);
        let misses = simulated.map(|size| {
            if size >= present { real + (size - present) } else { real * size / present }
        });
        Curve {
            keys: self.keys(),
            keys_meant: self.keys() as f64 / self.rate(),
            sampled: now.reads + before.reads,
            reads,
            misses,
        }
    }
}

fn free_place(known: &[Known], rng: &mut fastrand::Rng) -> usize {
    let mut place = rng.usize(..known.len());
    while known[place].weight > 0 {
        place = (place + 1) % known.len();
    }
    place
}
