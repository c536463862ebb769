//! This module defines a segment's summary: the databases that its entries belong to, and their largest size
//! (*weight*). A walk can thus skip the segment without reading its entries.
//!
//! A summary is an upper bound. Writes widen it, removals leave it alone, and a walk through the whole segment narrows it.

use crate::Entry;
use crate::eviction::weight_of;

/// Physical databases whose numbers differ by a multiple of this share a bit.
pub const DATABASE_BITS: u8 = 16;

/// A weight rank is an entry's size on a logarithmic scale: 2^4 to 2^36 bytes, in four steps for each power of two.
const WEIGHT_LOG_MIN: u32 = 4;
pub const WEIGHT_RANK_MAX: u8 = 127;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    pub(super) databases: u16,
    pub(super) weight_rank: u8,
}

impl Summary {
    #[inline]
    pub fn new(physical: u8, weight: usize) -> Self {
        Self { databases: 1 << (physical % DATABASE_BITS), weight_rank: rank_of(weight) }
    }

    pub fn of(entry: Entry<'_>) -> Self {
        Self::new(entry.header().physical(), weight_of(entry))
    }

    #[inline]
    #[must_use]
    pub fn union(self, other: Self) -> Self {
        Self {
            databases: self.databases | other.databases,
            weight_rank: self.weight_rank.max(other.weight_rank),
        }
    }

    #[inline]
    pub fn may_have(self, physical: u8) -> bool {
        self.databases >> (physical % DATABASE_BITS) & 1 == 1
    }

    /// Whether any entry may exceed this weight. An excess of less than a quarter may not be detected.
    pub fn may_exceed(self, weight: usize) -> bool {
        self.weight_rank > rank_of(weight)
    }

    pub fn weight_max(self) -> usize {
        let (log, quarters) = (u32::from(self.weight_rank / 4), usize::from(self.weight_rank % 4));
        (5 + quarters) << (log + WEIGHT_LOG_MIN - 2)
    }
}

#[inline]
fn rank_of(weight: usize) -> u8 {
    let weight = weight.max(1 << WEIGHT_LOG_MIN);
    let quarters = (weight >> (weight.ilog2() - 2)) as u32 % 4;
    (((weight.ilog2() - WEIGHT_LOG_MIN) * 4 + quarters) as u8).min(WEIGHT_RANK_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_summary_bounds_a_weight_within_a_quarter() {
        for weight in (16..5000).chain((12..36).flat_map(|log| [(1 << log) - 1, 1 << log])) {
            let summary = Summary::new(17, weight);
            assert!((weight..=weight + weight / 4).contains(&summary.weight_max()), "{weight}");
            assert!(summary.may_have(17) && !summary.may_have(0) && !summary.may_exceed(weight));
        }
    }
}
