//! This module samples hits, misses and evictions, and sums them by pattern. One that is not sampled costs a subtraction.

use ringlane_base::Database;

use super::shape::{Shape, shape_of};
use super::table::{Figures, PatternTable};

/// The mean distance between samples grows by one with each so many occurrences, which keeps the relative error level.
const OCCURRENCES_PER_STEP: u64 = 32_768;
const DISTANCE_MAX: u64 = 2048;
/// So many samples wait before they enter the table, because a command that runs again takes its reads back.
const PENDING_MAX: usize = 64;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Occurrence {
    Hit,
    Miss,
    Eviction,
}

#[derive(Default)]
struct Sampler {
    /// The occurrences before the next sample.
    skipped: u64,
    /// The estimated number of all occurrences.
    total: u64,
}

impl Sampler {
    fn distance(&self) -> u64 {
        (1 + self.total / OCCURRENCES_PER_STEP).min(DISTANCE_MAX)
    }
}

struct Sample {
    /// The store's count of reads after this one, or 0 for an eviction.
    reads: u64,
    database: Database,
    shape: Shape,
    figures: Figures,
}

pub(crate) struct Traffic {
    samplers: [Sampler; 3],
    pending: Vec<Sample>,
    table: PatternTable,
    rng: fastrand::Rng,
}

impl Traffic {
    pub fn new(seed: u64) -> Self {
        Self {
            samplers: Default::default(),
            pending: Vec::new(),
            table: PatternTable::default(),
            rng: fastrand::Rng::with_seed(seed),
        }
    }

    pub fn reset(&mut self) {
        *self = Self::new(self.rng.u64(..));
    }

    /// Counts an occurrence. If this returns true, the caller must `record` it.
    #[inline(always)]
    pub fn is_sampled(&mut self, occurrence: Occurrence) -> bool {
        let skipped = &mut self.samplers[occurrence as usize].skipped;
        std::mem::replace(skipped, skipped.wrapping_sub(1)) == 0
    }

    #[cold]
    #[inline(never)]
    pub fn record(&mut self, occurrence: Occurrence, database: Database, key: &[u8], reads: u64) {
        let sampler = &mut self.samplers[occurrence as usize];
        let (weight, mut figures) = (sampler.distance(), Figures::default());
        sampler.total += weight;
        // Geometric distances cannot fall into step with a client's loop.
        let chance = 1.0 / sampler.distance() as f64;
        sampler.skipped = ((1.0 - self.rng.f64()).ln() / (1.0 - chance).ln()) as u64;
        match occurrence {
            Occurrence::Hit => figures.hits = weight,
            Occurrence::Miss => figures.misses = weight,
            Occurrence::Eviction => figures.evictions = weight,
        }
        if self.pending.len() >= PENDING_MAX {
            self.settle(PENDING_MAX / 2);
        }
        self.pending.push(Sample { reads, database, shape: shape_of(key), figures });
    }

    /// Drops the samples that were taken since the store had counted so many reads.
    pub fn take_back(&mut self, reads: u64) {
        self.pending.retain(|it| it.reads <= reads);
    }

    fn settle(&mut self, count: usize) {
        for sample in self.pending.drain(..count) {
            self.table.add(sample.database, &sample.shape, sample.figures);
        }
    }

    pub fn table(&mut self) -> &mut PatternTable {
        self.settle(self.pending.len());
        &mut self.table
    }

    pub fn add(&mut self, table: &PatternTable) {
        self.table.add_all(table);
    }
}
