//! This module simulates a cache of another size, to find which of the sampled keys it would hold. It uses the store's
//! own eviction rules, but its hands walk over an array with one byte per sampled key.
//!
//! ```text
//! clocks: | 0 0 0 held 1 eviction bits 4 | …      a byte for each place
//! ```

use ringlane_entries::eviction::ghosts::Origin;
use ringlane_entries::eviction::{Eviction, LEVEL, MAIN, USES};

use crate::{Policy, Stats};

/// The key of this place is held.
const HELD: u8 = 16;

/// Entries that one choice looks at before it takes the last of them, as in the store.
const VICTIM_CHECKS_MAX: usize = 512;

/// Entries that `volatile-ttl` compares, as in the store.
const SAMPLES: usize = 16;

/// Bytes that the hand passes at once where nothing is held.
const WORD: usize = size_of::<u64>();

/// What the rules ask of a key.
pub trait Keys {
    /// The hash that ghosts are known by.
    fn hash(&self, place: usize) -> u64;
    fn weight(&self, place: usize) -> usize;
    /// Milliseconds until it expires; None if it never does.
    fn left_ms(&self, place: usize) -> Option<u64>;
}

/// One simulated cache.
pub struct Cache {
    clocks: Vec<u8>,
    eviction: Eviction,
    hands: [usize; 2],
    bytes_max: usize,
    /// The eviction rules update these counters, which the simulation ignores.
    stats: Stats,
}

impl Cache {
    pub fn new() -> Self {
        Self {
            clocks: Vec::new(),
            eviction: Eviction::new(),
            hands: [0; 2],
            bytes_max: usize::MAX,
            stats: Stats::default(),
        }
    }

    pub fn bytes(&self) -> usize {
        self.clocks.capacity() + self.eviction.ghosts.bytes()
    }

    /// Sets the policy, whether it weighs sizes, and how many bytes the sampled keys may weigh.
    pub fn set_limits(&mut self, policy: Policy, weighs_sizes: bool, bytes_max: usize) {
        if self.eviction.policy != policy {
            self.eviction.policy = policy;
            self.eviction.ghosts.clear();
        }
        self.eviction.weighs_sizes = weighs_sizes;
        self.bytes_max = bytes_max;
    }

    #[inline]
    pub fn holds(&self, place: usize) -> bool {
        self.clocks[place] != 0
    }

    /// Resizes to `places` places, a multiple of eight. `moved` gives the new place of each held key.
    pub fn resize(&mut self, places: usize, moved: impl Iterator<Item = (usize, usize)>) {
        let mut clocks = vec![0; places.next_multiple_of(WORD)];
        for (from, to) in moved {
            clocks[to] = self.clocks[from];
        }
        self.clocks = clocks;
        self.hands = [0; 2];
    }

    /// The key is used where it is held, or changes its weight from the first to the second.
    pub fn used(
        &mut self,
        place: usize,
        is_use: bool,
        weights: (usize, usize),
        rng: &mut fastrand::Rng,
    ) {
        let before = self.clocks[place] & !HELD;
        let now = if is_use { self.eviction.used(before, rng) } else { before };
        if weights.0 != weights.1 {
            self.eviction.remove_entry(before, weights.0);
            self.eviction.add_entry(now, weights.1);
        }
        self.clocks[place] = now | HELD;
    }

    /// Inserts the key. Returns false if there is no room and nothing can be evicted.
    pub fn come(&mut self, place: usize, keys: &impl Keys, rng: &mut fastrand::Rng) -> bool {
        let weight = keys.weight(place);
        if !self.make_room(weight, keys, rng) {
            return false;
        }
        let clock = self.eviction.initial_bits(keys.hash(place), weight, &mut self.stats);
        self.eviction.add_entry(clock, weight);
        self.clocks[place] = clock | HELD;
        true
    }

    /// Removes the key, because it was deleted, has expired or is no longer sampled.
    pub fn go(&mut self, place: usize, weight: usize) {
        let clock = std::mem::take(&mut self.clocks[place]);
        if clock != 0 {
            self.eviction.remove_entry(clock & !HELD, weight);
        }
    }

    /// Every key goes at once.
    pub fn forget_all(&mut self) {
        self.clocks.fill(0);
        self.eviction.forget_all();
    }

    /// Evicts until `bytes` more fit. Returns false if that is impossible.
    pub fn make_room(&mut self, bytes: usize, keys: &impl Keys, rng: &mut fastrand::Rng) -> bool {
        while self.eviction.bytes() + bytes > self.bytes_max {
            let Some(place) = self.victim(keys, rng) else {
                // A key that is larger than a small sample's share of the memory may come all the same.
                return self.eviction.bytes() == 0;
            };
            let clock = self.clocks[place] & !HELD;
            if self.eviction.policy == Policy::Adaptive {
                let origin = if clock & MAIN == 0 { Origin::Probation } else { Origin::Main };
                self.eviction.ghosts.fit(self.eviction.entries());
                self.eviction.ghosts.put(keys.hash(place), origin);
            }
            self.go(place, keys.weight(place));
        }
        true
    }

    /// The next held key that a hand meets whose byte is `wanted` under the mask; None if it has been
    /// everywhere.
    #[inline]
    fn next(&mut self, hand: usize, mask: u8, wanted: u8) -> Option<usize> {
        let mut at = self.hands[hand];
        for _ in 0..=self.clocks.len() {
            if at >= self.clocks.len() {
                at = 0;
            }
            if at.is_multiple_of(WORD) && self.clocks[at..at + WORD] == [0; WORD] {
                at += WORD;
                continue;
            }
            at += 1;
            if self.clocks[at - 1] & (mask | HELD) == wanted | HELD {
                self.hands[hand] = at;
                return Some(at - 1);
            }
        }
        None
    }

    fn victim(&mut self, keys: &impl Keys, rng: &mut fastrand::Rng) -> Option<usize> {
        if self.eviction.entries() == 0 {
            return None;
        }
        match self.eviction.policy {
            Policy::NoEviction => None,
            Policy::Adaptive => self.adaptive_victim(keys, rng),
            Policy::AllkeysRandom => {
                self.hands[0] = rng.usize(..self.clocks.len());
                self.next(0, 0, 0)
            }
            Policy::AllkeysLru => self.aged_victim(USES, |_| true),
            Policy::AllkeysLfu | Policy::AllkeysFifo => self.aged_victim(LEVEL, |_| true),
            Policy::VolatileLru => self.aged_victim(USES, |place| keys.left_ms(place).is_some()),
            Policy::VolatileLfu | Policy::VolatileFifo => {
                self.aged_victim(LEVEL, |place| keys.left_ms(place).is_some())
            }
            Policy::VolatileRandom => self.volatile_victim(1, keys, rng),
            Policy::VolatileTtl => self.volatile_victim(SAMPLES, keys, rng),
        }
    }

    fn adaptive_victim(&mut self, keys: &impl Keys, rng: &mut fastrand::Rng) -> Option<usize> {
        let mut last = None;
        for _ in 0..VICTIM_CHECKS_MAX {
            let main = !self.eviction.probation_is_over();
            let place = self.next(usize::from(main), MAIN, if main { MAIN } else { 0 })?;
            let clock = self.clocks[place] & !HELD;
            let aging = self.eviction.aging(keys.weight(place));
            let Some(next) = aging.after_pass(clock, rng) else { return Some(place) };
            if (clock ^ next) & MAIN != 0 {
                self.eviction.remove_entry(clock, keys.weight(place));
                self.eviction.add_entry(next, keys.weight(place));
            }
            self.clocks[place] = next | HELD;
            last = Some(place);
        }
        last
    }

    /// Lowers the counter of every key the hand meets until one is at zero.
    fn aged_victim(&mut self, counter: u8, may_go: impl Fn(usize) -> bool) -> Option<usize> {
        let mut least: Option<(u8, usize)> = None;
        for _ in 0..VICTIM_CHECKS_MAX {
            let place = self.next(0, 0, 0)?;
            if !may_go(place) {
                continue;
            }
            let level = self.clocks[place] & counter;
            if level == 0 {
                return Some(place);
            }
            if least.is_none_or(|(lowest, _)| level <= lowest) {
                least = Some((level, place));
            }
            self.clocks[place] -= 1;
        }
        least.map(|(_, place)| place)
    }

    /// The key that expires first among a sample of keys with an expiry, starting from a random place.
    fn volatile_victim(
        &mut self,
        samples: usize,
        keys: &impl Keys,
        rng: &mut fastrand::Rng,
    ) -> Option<usize> {
        self.hands[0] = rng.usize(..self.clocks.len());
        let mut best: Option<(u64, usize)> = None;
        let mut left = samples;
        for _ in 0..VICTIM_CHECKS_MAX {
            let place = self.next(0, 0, 0)?;
            let Some(left_ms) = keys.left_ms(place) else { continue };
            if best.is_none_or(|(least, _)| left_ms < least) {
                best = Some((left_ms, place));
            }
            left -= 1;
            if left == 0 {
                break;
            }
        }
        best.map(|(_, place)| place)
    }
}
