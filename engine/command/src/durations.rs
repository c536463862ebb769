//! Implements a histogram of command durations in the style of `HdrHistogram` (<https://hdrhistogram.org>). A
//! bucket is at most 1/128 as wide as the durations that it counts. The unit is clock ticks, so that recording,
//! which every command pays for, needs no division or conversion.

/// The base-2 logarithm of the number of buckets between two powers of two.
const BUCKETS_LOG: u32 = 7;
/// The limit to which durations are clamped. It amounts to several minutes.
const TICKS_MAX: u64 = (1 << 40) - 1;

/// Returns the bucket index of a duration.
#[inline]
const fn bucket_of(ticks: u64) -> usize {
    let ticks = if ticks < TICKS_MAX { ticks } else { TICKS_MAX };
    let shift = (ticks | 1 << BUCKETS_LOG).ilog2() - BUCKETS_LOG;
    ((shift as u64) << BUCKETS_LOG) as usize + (ticks >> shift) as usize
}

/// Returns the longest duration in a bucket, in ticks.
fn upper_bound(bucket: usize) -> u64 {
    let shift = (bucket >> BUCKETS_LOG).saturating_sub(1);
    let within = (bucket - (shift << BUCKETS_LOG)) as u64;
    ((within + 1) << shift) - 1
}

/// A histogram of durations.
#[derive(Clone, Debug, Default)]
pub struct Durations {
    /// The bucket index of `counts[0]`. Only the power-of-two ranges from the shortest to the longest recorded duration
    /// are allocated.
    first: usize,
    counts: Vec<u64>,
}

impl Durations {
    /// Records `count` occurrences of a duration.
    #[inline]
    pub fn record(&mut self, ticks: u64, count: u64) {
        let bucket = bucket_of(ticks);
        match self.counts.get_mut(bucket.wrapping_sub(self.first)) {
            Some(counted) => *counted += count,
            None => self.widen(bucket, count),
        }
    }

    /// Grows `counts` to include a new bucket, and sets that bucket's count.
    #[cold]
    fn widen(&mut self, bucket: usize, count: u64) {
        let doubling = bucket >> BUCKETS_LOG << BUCKETS_LOG;
        let old_first = if self.counts.is_empty() { doubling } else { self.first };
        let end = (old_first + self.counts.len()).max(doubling + (1 << BUCKETS_LOG));
        self.first = old_first.min(doubling);
        let mut counts = vec![0; end - self.first];
        counts[old_first - self.first..][..self.counts.len()].copy_from_slice(&self.counts);
        counts[bucket - self.first] = count;
        self.counts = counts;
    }

    /// Removes one occurrence of a duration.
    pub fn take_back(&mut self, ticks: u64) {
        if let Some(count) = self.counts.get_mut(bucket_of(ticks).wrapping_sub(self.first)) {
            *count = count.saturating_sub(1);
        }
    }

    /// Returns the upper bound in ticks and the count of each non-empty bucket, in ascending order.
    pub fn recorded(&self) -> impl Iterator<Item = (u64, u64)> {
        let counted = (self.first..).zip(&self.counts).filter(|(_, count)| **count > 0);
        counted.map(|(bucket, count)| (upper_bound(bucket), *count))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_are_accurate_to_one_percent() {
        let around = |ticks: u64| [ticks - 1, ticks, ticks + 1];
        let mut before = None;
        for ticks in (0..1000).chain((10..40).flat_map(|power| around(1 << power))) {
            let bucket = bucket_of(ticks);
            assert!(before.is_none_or(|before| before <= bucket), "{ticks}");
            before = Some(bucket);
            let last = upper_bound(bucket);
            assert!(last >= ticks && last - ticks <= ticks / 100, "{ticks} counts as {last}");
            assert_eq!(bucket_of(last), bucket, "{ticks}");
            assert_eq!(bucket_of(last + 1), bucket + 1, "{ticks}");
        }
    }

    #[test]
    fn recorded_durations_are_listed_in_order() {
        let mut durations = Durations::default();
        for ticks in [1_000_000, 5, 5, u64::MAX] {
            durations.record(ticks, 1);
        }
        let recorded: Vec<_> = durations.recorded().collect();
        assert_eq!(recorded, [(5, 2), (upper_bound(bucket_of(1_000_000)), 1), (TICKS_MAX, 1)]);
    }
}
