//! Implements a histogram of command durations in the style of `HdrHistogram` (<https://hdrhistogram.org>). A
//! bucket is at most 1/128 as wide as the durations that it counts. The unit is clock ticks, so that recording,
//! which every command pays for, needs no division or conversion.

/// Steps for each doubling of the duration, as a power of two.
const STEPS_LOG: u32 = 7;
/// Longer durations, beyond some minutes, are counted as this one.
const TICKS_MAX: u64 = (1 << 40) - 1;

/// The step that counts a duration.
#[inline]
const fn step_of(ticks: u64) -> usize {
    let ticks = if ticks < TICKS_MAX { ticks } else { TICKS_MAX };
    let shift = (ticks | 1 << STEPS_LOG).ilog2() - STEPS_LOG;
    ((shift as u64) << STEPS_LOG) as usize + (ticks >> shift) as usize
}

/// The longest duration of a step, in ticks.
fn last_of(step: usize) -> u64 {
    let shift = (step >> STEPS_LOG).saturating_sub(1);
    let within = (step - (shift << STEPS_LOG)) as u64;
    ((within + 1) << shift) - 1
}

/// How often each duration was recorded, by steps.
#[derive(Clone, Debug, Default)]
pub struct Durations {
    /// The step of the first count. There are counts only from the shortest recorded doubling to the longest.
    first: usize,
    counts: Vec<u64>,
}

impl Durations {
    /// Records a duration so many times.
    #[inline]
    pub fn record(&mut self, ticks: u64, count: u64) {
        let step = step_of(ticks);
        match self.counts.get_mut(step.wrapping_sub(self.first)) {
            Some(counted) => *counted += count,
            None => self.widen(step, count),
        }
    }

    /// Records a step that has no count yet.
    #[cold]
    fn widen(&mut self, step: usize, count: u64) {
        let doubling = step >> STEPS_LOG << STEPS_LOG;
        let old_first = if self.counts.is_empty() { doubling } else { self.first };
        let end = (old_first + self.counts.len()).max(doubling + (1 << STEPS_LOG));
        self.first = old_first.min(doubling);
        let mut counts = vec![0; end - self.first];
        counts[old_first - self.first..][..self.counts.len()].copy_from_slice(&self.counts);
        counts[step - self.first] = count;
        self.counts = counts;
    }

    /// Takes back what was recorded of one call.
    pub fn take_back(&mut self, ticks: u64) {
        if let Some(count) = self.counts.get_mut(step_of(ticks).wrapping_sub(self.first)) {
            *count = count.saturating_sub(1);
        }
    }

    /// For each recorded step, ascending: the longest duration that it stands for, in ticks, and
    /// how often.
    pub fn recorded(&self) -> impl Iterator<Item = (u64, u64)> {
        let counted = (self.first..).zip(&self.counts).filter(|(_, count)| **count > 0);
        counted.map(|(step, count)| (last_of(step), *count))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_is_no_longer_than_a_hundredth_of_what_it_counts() {
        let around = |ticks: u64| [ticks - 1, ticks, ticks + 1];
        let mut before = None;
        for ticks in (0..1000).chain((10..40).flat_map(|power| around(1 << power))) {
            let step = step_of(ticks);
            assert!(before.is_none_or(|before| before <= step), "{ticks}");
            before = Some(step);
            let last = last_of(step);
            assert!(last >= ticks && last - ticks <= ticks / 100, "{ticks} counts as {last}");
            assert_eq!(step_of(last), step, "{ticks}");
            assert_eq!(step_of(last + 1), step + 1, "{ticks}");
        }
    }

    #[test]
    fn what_was_recorded_is_told_in_order() {
        let mut durations = Durations::default();
        for ticks in [1_000_000, 5, 5, u64::MAX] {
            durations.record(ticks, 1);
        }
        let recorded: Vec<_> = durations.recorded().collect();
        assert_eq!(recorded, [(5, 2), (last_of(step_of(1_000_000)), 1), (TICKS_MAX, 1)]);
    }
}
