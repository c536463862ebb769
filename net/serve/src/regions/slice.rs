//! This file adjusts the size of the protocol's steps to the time that they take. The protocol counts units of work,
//! whose cost depends on the machine and on who listens to the changes.

use ringlane_cluster_regions::SLICE_UNITS;

/// The time that a step should take, which leaves half of a turn for requests.
pub const STEP_US: u64 = 250;
/// A step makes at most one answer for each session, so smaller ones would not fill a link.
const UNITS_MIN: usize = SLICE_UNITS / 4;

pub struct SliceSize {
    units: usize,
}

impl Default for SliceSize {
    fn default() -> Self {
        Self { units: SLICE_UNITS }
    }
}

impl SliceSize {
    /// Returns the units for the next step. A short step says nothing unless it has left work undone.
    pub fn adjust(&mut self, step_us: u64, has_more: bool) -> usize {
        if step_us > STEP_US {
            self.units = (self.units - self.units / 8).max(UNITS_MIN);
        } else if has_more {
            self.units = (self.units + self.units / 16).min(SLICE_UNITS);
        }
        self.units
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_steps_shrink_the_slice_and_only_full_ones_grow_it() {
        let mut size = SliceSize::default();
        for (step_us, has_more, expected) in
            [(STEP_US + 1, true, UNITS_MIN), (1, false, UNITS_MIN), (1, true, SLICE_UNITS)]
        {
            for _ in 0..50 {
                size.adjust(step_us, has_more);
            }
            assert_eq!(size.units, expected);
        }
    }
}
