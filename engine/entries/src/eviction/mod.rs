//! This module defines the eviction policies. They work with four bits in each entry, two queues that those bits
//! represent, the CLOCK hands, and the ghosts of recently evicted keys.
//!
//! ```text
//! bits: | main 1 | fresh 1 | counter 2 |        adaptive, lru, random
//!       | main 1 | counter 3 |                  lfu, fifo
//! ```
//! The adaptive policy is S3-FIFO (Yang et al., "FIFO queues are all you need for cache eviction", SOSP 2023) in
//! hash-table order: each queue has a hand that walks the tables and looks only at the entries of that queue.

mod aging;
pub mod ghosts;
mod hands;
pub mod victims;

use ghosts::{Ghosts, Origin};

use crate::memory::classes::Class;
use crate::rule::{Rule, holds};
use crate::table::entry::Entry;
use crate::{Policy, Stats};

pub use aging::{Aging, uses_of};
pub use hands::{Hand, HandStep, Tables};

/// Set if the entry is in the main queue, and clear if it is in the probation queue.
pub const MAIN: u8 = 8;
/// Set if no hand has aged the entry since it joined its queue, so that it survives the first pass that does.
pub const FRESH: u8 = 4;
/// Uses since the hand's last pass, saturating.
pub const USES: u8 = 3;
/// The results of `queue_bits` for an entry that is never evicted, without and with an expiry.
const KEPT: u8 = 16;
const KEPT_EXPIRING: u8 = 32;
/// The results of `queue_bits` for a cold entry that may be evicted, without and with an expiry.
const COLD: u8 = 48;
const COLD_EXPIRING: u8 = 64;
/// The mask of the three-bit counter that the LFU and FIFO policies use.
pub const LEVEL: u8 = 7;

/// The initial LFU counter under `volatile-lfu`, where the hand that lowers it might never run, and on a replica, whose
/// keys are used on the primary. Otherwise it starts at 0, so that an entry that is unused until the hand's next pass
/// is evicted first.
const LFU_USED: u8 = 2;
/// The number of passes of the hand that an entry survives under the FIFO policies.
const FIFO_INITIAL: u8 = 4;

/// The initial, minimum and maximum share of the probation queue, in units of 1/65536.
const SHARE_INITIAL: u32 = 65536 / 5;
const SHARE_MIN: u32 = 65536 / 10;
const SHARE_MAX: u32 = 65536 / 2;

/// When a recently evicted key is inserted again, the probation share changes by the equivalent of four entries, but by
/// at most a tenth of the cache. Both constants are scaled by 65536. A key from the main queue counts half as much again,
/// because that queue evicts fewer keys, and so has fewer that can return.
const SHARE_STEP: usize = 4 * 65536;
const SHARE_STEP_MAX: usize = 6554;

/// The totals of one eviction queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Queue {
    pub entries: usize,
    pub bytes: usize,
}

/// Both queues, and the entries that are in neither because they are never evicted or are cold.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Queues {
    pub probation: Queue,
    pub main: Queue,
    pub kept: Queue,
    pub kept_expiring: Queue,
    pub cold_persistent: Queue,
    pub cold_expiring: Queue,
}

impl Queues {
    fn of(&mut self, clock: u8) -> &mut Queue {
        match clock {
            ..MAIN => &mut self.probation,
            MAIN..KEPT => &mut self.main,
            KEPT => &mut self.kept,
            KEPT_EXPIRING => &mut self.kept_expiring,
            COLD => &mut self.cold_persistent,
            _ => &mut self.cold_expiring,
        }
    }

    fn each(&mut self) -> [&mut Queue; 6] {
        [
            &mut self.probation,
            &mut self.main,
            &mut self.kept,
            &mut self.kept_expiring,
            &mut self.cold_persistent,
            &mut self.cold_expiring,
        ]
    }

    #[inline]
    pub fn add_entry(&mut self, clock: u8, weight: usize) {
        let queue = self.of(clock);
        queue.entries += 1;
        queue.bytes += weight;
    }

    #[inline]
    pub fn remove_entry(&mut self, clock: u8, weight: usize) {
        let queue = self.of(clock);
        queue.entries -= 1;
        queue.bytes -= weight;
    }

    pub fn add(&mut self, mut other: Self) {
        for (queue, more) in self.each().into_iter().zip(other.each()) {
            queue.entries += more.entries;
            queue.bytes += more.bytes;
        }
    }

    #[inline]
    pub fn entries(&self) -> usize {
        self.resident_entries() + self.cold().entries
    }

    /// Returns the number of entries that are not cold, which a hand visits in one lap.
    #[inline]
    pub fn resident_entries(&self) -> usize {
        self.evictable().entries + self.kept.entries + self.kept_expiring.entries
    }

    /// Returns the total weight of all entries.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.evictable().bytes + self.kept.bytes + self.kept_expiring.bytes + self.cold().bytes
    }

    #[inline]
    pub fn cold(&self) -> Queue {
        Queue {
            entries: self.cold_persistent.entries + self.cold_expiring.entries,
            bytes: self.cold_persistent.bytes + self.cold_expiring.bytes,
        }
    }

    #[inline]
    pub fn evictable(&self) -> Queue {
        Queue {
            entries: self.probation.entries + self.main.entries,
            bytes: self.probation.bytes + self.main.bytes,
        }
    }
}

/// The hands of the two queues. Policies without queues use one of them.
pub struct Hands {
    pub probation: Hand,
    pub main: Hand,
}

impl Hands {
    /// Creates both hands for the given number of slots.
    pub fn new(slots: usize) -> Self {
        Self { probation: Hand::new(slots), main: Hand::new(slots) }
    }
}

/// The eviction rules and their state. They refer to no entry, so both the store and the simulated caches that estimate
/// the miss-ratio curve (`engine/store/src/curve`) can use them.
pub struct Eviction {
    pub policy: Policy,
    queues: Queues,
    pub ghosts: Ghosts,
    /// The target share of the probation queue, in units of 1/65536.
    share: u32,
    /// Whether the limit applies to the number of entries rather than to bytes.
    pub by_entries: bool,
    /// The setting `evict-by-size`.
    pub weighs_sizes: bool,
}

/// Returns the weight of an entry: the size of its cell plus the bytes of its value outside the slab.
#[inline]
pub fn weight_of(entry: Entry<'_>) -> usize {
    let bytes = entry.bytes();
    Class::of_entry(bytes).map_or(bytes, Class::bytes) + entry.charged()
}

/// Returns the bits that select the entry's queue in `Queues`.
#[inline]
pub fn queue_bits(entry: Entry<'_>) -> u8 {
    match (entry.is_kept() && holds(Rule::NeverEvictKept), entry.header().has_expiry()) {
        (false, _) if !entry.header().is_cold() => entry.header().clock(),
        (false, false) => COLD,
        (false, true) => COLD_EXPIRING,
        (true, false) => KEPT,
        (true, true) => KEPT_EXPIRING,
    }
}

impl Eviction {
    pub fn new() -> Self {
        Self {
            policy: Policy::default(),
            queues: Queues::default(),
            ghosts: Ghosts::new(),
            share: SHARE_INITIAL,
            by_entries: false,
            weighs_sizes: true,
        }
    }

    /// Returns an entry's eviction bits after an access.
    #[inline]
    pub fn used(&self, clock: u8, rng: &mut fastrand::Rng) -> u8 {
        match self.policy {
            Policy::Adaptive | Policy::NoEviction => {
                if clock & USES == USES {
                    clock
                } else {
                    clock + 1
                }
            }
            Policy::AllkeysLru | Policy::VolatileLru => clock | USES,
            Policy::AllkeysLfu | Policy::VolatileLfu => lfu_used(clock, rng),
            Policy::AllkeysRandom
            | Policy::AllkeysFifo
            | Policy::VolatileRandom
            | Policy::VolatileFifo
            | Policy::VolatileTtl => clock,
        }
    }

    /// Returns the eviction bits of a new entry with this hash and about this weight.
    #[inline]
    pub fn initial_bits(&mut self, hash: u64, weight: usize, stats: &mut Stats) -> u8 {
        match self.policy {
            Policy::Adaptive => self.initial_adaptive_bits(hash, weight, stats),
            Policy::AllkeysLru | Policy::VolatileLru => FRESH | 1,
            Policy::AllkeysLfu => 0,
            Policy::VolatileLfu => LFU_USED,
            Policy::AllkeysFifo | Policy::VolatileFifo => FIFO_INITIAL,
            Policy::AllkeysRandom
            | Policy::VolatileRandom
            | Policy::VolatileTtl
            | Policy::NoEviction => FRESH,
        }
    }

    fn initial_adaptive_bits(&mut self, hash: u64, weight: usize, stats: &mut Stats) -> u8 {
        let Some(origin) = self.ghosts.take(hash) else { return FRESH };
        stats.ghost_hits += 1;
        let step =
            (SHARE_STEP / self.queues.resident_entries().max(1)).clamp(1, SHARE_STEP_MAX) as u32;
        self.share = match origin {
            Origin::Probation => (self.share + step).min(SHARE_MAX),
            Origin::Main => self.share.saturating_sub(step + step / 2).max(SHARE_MIN),
        };
        // The key has returned soon after its eviction, so it skips probation, unless it is large. It gets a higher use
        // count if it was evicted from the main queue.
        match origin {
            _ if self.aging(weight).is_large() => FRESH,
            Origin::Probation => MAIN | FRESH,
            Origin::Main => MAIN | FRESH | 1,
        }
    }

    /// Returns how much a pass under `adaptive` ages an entry of this weight.
    #[inline]
    pub fn aging(&self, weight: usize) -> Aging {
        if self.weighs_sizes && !self.by_entries {
            Aging::of(weight, self.queues.evictable())
        } else {
            Aging::EVEN
        }
    }

    /// Returns the initial eviction bits of a replica's entry. It starts in the main queue with credit for a use,
    /// because otherwise, once the replica became primary, all its keys would be evicted before the store's other keys.
    pub fn replica_bits(&self) -> u8 {
        MAIN | match self.policy {
            Policy::AllkeysLfu | Policy::VolatileLfu => LFU_USED,
            Policy::AllkeysFifo | Policy::VolatileFifo => FIFO_INITIAL,
            Policy::Adaptive => FRESH,
            Policy::AllkeysLru
            | Policy::AllkeysRandom
            | Policy::VolatileLru
            | Policy::VolatileRandom
            | Policy::VolatileTtl
            | Policy::NoEviction => 1,
        }
    }

    #[inline]
    pub fn entries(&self) -> usize {
        self.queues.entries()
    }

    pub fn queues(&self) -> Queues {
        self.queues
    }

    /// Returns the part of `bytes` that the probation queue should hold.
    #[inline]
    pub fn probation_share_of(&self, bytes: u64) -> u64 {
        ((u128::from(bytes) * u128::from(self.share)) >> 16) as u64
    }

    /// Returns the total weight of all entries.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.queues.bytes()
    }

    #[inline]
    pub fn add_entry(&mut self, clock: u8, weight: usize) {
        self.queues.add_entry(clock, weight);
    }

    #[inline]
    pub fn remove_entry(&mut self, clock: u8, weight: usize) {
        self.queues.remove_entry(clock, weight);
    }

    /// Adds or subtracts many entries at once.
    pub fn adjust_totals(&mut self, entries: &Queues, is_added: bool) {
        let mut entries = *entries;
        for (queue, moved) in self.queues.each().into_iter().zip(entries.each()) {
            if is_added {
                queue.entries += moved.entries;
                queue.bytes += moved.bytes;
            } else {
                queue.entries -= moved.entries;
                queue.bytes -= moved.bytes;
            }
        }
    }

    /// Resets the queue totals after all entries have been detached.
    #[inline]
    pub fn forget_all(&mut self) {
        self.queues = Queues::default();
    }

    /// Whether the probation queue exceeds its target share of both queues, or the main queue is empty.
    pub fn probation_is_over(&self) -> bool {
        let Queues { probation, main, .. } = &self.queues;
        let (probation, main) = if self.by_entries {
            (probation.entries, main.entries)
        } else {
            (probation.bytes, main.bytes)
        };
        if main == 0 {
            return true;
        }
        probation as u128 * 65536 > (probation + main) as u128 * u128::from(self.share)
    }
}

/// Increments the logarithmic LFU counter. The first two increments are certain, and each further one is half as likely
/// as the previous one.
#[inline]
fn lfu_used(clock: u8, rng: &mut fastrand::Rng) -> u8 {
    let level = clock & LEVEL;
    if level == LEVEL || u32::from(rng.u8(..)) >> (9 - level) != 0 {
        return clock;
    }
    clock + 1
}

impl Default for Eviction {
    fn default() -> Self {
        Self::new()
    }
}
