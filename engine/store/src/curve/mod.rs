//! This module estimates the hit ratio at other memory sizes. It samples the keys whose hash is below a bound
//! (Waldspurger et al., "Efficient MRC construction with SHARDS", FAST 2015) and simulates proportionally smaller
//! caches (Waldspurger et al., "Cache modeling and optimization using miniature simulations", ATC 2017). Each key
//! access costs one comparison. Sampled accesses wait in a buffer until `learn` is called.

mod adapter;
mod cache;
mod model;

use model::Model;
use ringlane_base::Due;
use ringlane_entries::memory::classes::{CLASS_COUNT, PAGE_BYTES};

use crate::Reads;

/// The sizes of memory that are simulated, as multiples of what the store may take.
pub const MEMORY_FACTORS: [f64; 5] = [0.25, 0.5, 1.0, 2.0, 4.0];

/// The index of the actual memory size in `MEMORY_FACTORS`.
pub const PRESENT: usize = 2;
const _: () = assert!(MEMORY_FACTORS[PRESENT] == 1.0);

/// No estimate is reported before this many reads of sampled keys.
const READS_MIN: u64 = 1000;

/// References that wait to be taken up. Later ones are lost, and fewer keys are sampled from then on.
const SEEN_MAX: usize = 1024;

/// Free bytes in the last page of each size of cells: about an eighth of it is backed and unused.
const PARTLY_FILLED_BYTES: usize = CLASS_COUNT * PAGE_BYTES / 8;

/// What was done with a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Act {
    Hit,
    Miss,
    /// It was written, or deleted.
    Write,
}

/// A reference to a sampled key.
struct Seen {
    hash: u64,
    physical: u8,
    act: Act,
    /// What the key weighs now; 0: it is not there.
    weight: u32,
    due: Option<Due>,
}

/// What is known of other sizes of memory, of one store or of several.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Curve {
    /// The number of sampled keys, and the estimated number of all keys.
    pub keys: usize,
    pub keys_meant: f64,
    /// Reads of sampled keys.
    pub sampled: u64,
    /// All reads of one period or two, and how many of them missed.
    pub reads: Reads,
    /// How many of those would have missed with so many times the memory (`MEMORY_FACTORS`).
    pub misses: [f64; MEMORY_FACTORS.len()],
}

impl Curve {
    /// The share of keys that is sampled.
    pub fn rate(&self) -> f64 {
        if self.keys == 0 { 1.0 } else { self.keys as f64 / self.keys_meant }
    }

    /// The share of reads that would hit with each of `MEMORY_FACTORS`; None while too little is known.
    pub fn hit_ratios(&self) -> Option<[f64; MEMORY_FACTORS.len()]> {
        let reads = (self.reads.hits + self.reads.misses) as f64;
        (self.sampled >= READS_MIN && reads > 0.0)
            .then(|| self.misses.map(|misses| (1.0 - misses / reads).clamp(0.0, 1.0)))
    }
}

impl std::ops::AddAssign for Curve {
    fn add_assign(&mut self, other: Self) {
        self.keys += other.keys;
        self.keys_meant += other.keys_meant;
        self.sampled += other.sampled;
        self.reads.hits += other.reads.hits;
        self.reads.misses += other.reads.misses;
        for (misses, more) in self.misses.iter_mut().zip(other.misses) {
            *misses += more;
        }
    }
}

/// The reads of sampled keys since the sampling began. The difference of two counts gives the curve of any interval.
#[derive(Clone, Copy, Debug, Default)]
pub struct SampledReads {
    pub samples: u64,
    /// How many reads the samples represent, and how many of those would have missed at each of `MEMORY_FACTORS`. A hit
    /// on a key that is new to the sample counts as a miss at the smaller sizes, so that these never look too good.
    pub reads: f64,
    pub misses: [f64; MEMORY_FACTORS.len()],
}

/// The reads that a store has counted while it samples, in this period and in the one before.
#[derive(Default)]
pub(crate) struct Counted {
    periods: [Reads; 2],
    /// The store's own count when it was last looked at.
    seen: Reads,
}

impl Counted {
    /// The store's count is this now.
    fn look(&mut self, reads: Reads) {
        let now = &mut self.periods[0];
        now.hits += reads.hits.saturating_sub(self.seen.hits);
        now.misses += reads.misses.saturating_sub(self.seen.misses);
        self.seen = reads;
    }
}

/// The sampling of one store.
#[derive(Default)]
pub(crate) struct Sampling {
    /// Keys with a hash below this are sampled: none, while it is off.
    bound: u64,
    seen: Vec<Seen>,
    /// References that found the buffer full.
    lost: u64,
    model: Option<Box<Model>>,
    counted: Counted,
    /// `Store::share_sampling`, or 0.
    pub(crate) stores: usize,
}
