//! Defines what a node measures for the gauge `cluster_nodes_wanted`.

use std::ops::Add;

use crate::wire::fields;

/// Counts of a node's work, since its start or over an interval.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Work {
    pub seconds: f64,
    pub cpu_seconds: f64,
    pub reads: f64,
    pub misses: f64,
    /// The reads that the miss-ratio curve has sampled, and how many reads they represent.
    pub samples: f64,
    pub represented_reads: f64,
    /// How many of the represented reads missed in simulated caches of these multiples of the present size.
    pub misses_at_quarter: f64,
    pub misses_at_half: f64,
    pub misses_at_present: f64,
    pub misses_at_fourfold: f64,
}

impl Work {
    /// The work since an earlier count. Returns None if a counter was reset in between.
    pub fn since(self, earlier: Self) -> Option<Self> {
        let work = self.zip(earlier, |now, then| now - then);
        (work == work.zip(Self::default(), f64::max)).then_some(work)
    }

    fn zip(self, other: Self, with: fn(f64, f64) -> f64) -> Self {
        Self {
            seconds: with(self.seconds, other.seconds),
            cpu_seconds: with(self.cpu_seconds, other.cpu_seconds),
            reads: with(self.reads, other.reads),
            misses: with(self.misses, other.misses),
            samples: with(self.samples, other.samples),
            represented_reads: with(self.represented_reads, other.represented_reads),
            misses_at_quarter: with(self.misses_at_quarter, other.misses_at_quarter),
            misses_at_half: with(self.misses_at_half, other.misses_at_half),
            misses_at_present: with(self.misses_at_present, other.misses_at_present),
            misses_at_fourfold: with(self.misses_at_fourfold, other.misses_at_fourfold),
        }
    }
}

impl Add for Work {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        self.zip(other, f64::add)
    }
}

/// The work and the memory of one node.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Load {
    pub work: Work,
    /// The bytes that the keys of its primaries and replicas take, and may take.
    pub data: u64,
    pub data_max: u64,
    /// The bytes of its primaries' keys, and of those that its policy may not evict.
    pub primary_bytes: u64,
    pub unevictable_bytes: u64,
}

/// What a node tells the Raft leader about the time since its last report.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct LoadReport {
    pub load: Load,
    pub lanes: u16,
    /// The cores that its lanes can use. A CPU quota can make this a fraction.
    pub cores: f64,
    /// The gauge as the node knows it, or 0. A new leader continues from there.
    pub nodes_wanted: u16,
}

fields! {
    Work {
        seconds, cpu_seconds, reads, misses, samples, represented_reads, misses_at_quarter, misses_at_half,
        misses_at_present, misses_at_fourfold
    }
    Load { work, data, data_max, primary_bytes, unevictable_bytes }
    LoadReport { load, lanes, cores, nodes_wanted }
}
