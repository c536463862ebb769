//! This module decides how many lanes serve the connections of the main port. At light load they gather on the first
//! few, so that the others can sleep (`docs/decisions/light-load.md`).

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

/// A lane hands over this many connections within a few ticks when load arrives.
pub const GATHERED_PER_LANE_MAX: usize = 256;

/// Fewer lanes are used if they would have stayed below this percentage of a core each.
pub const CALM_PERCENT: u64 = 60;

/// What the lanes of a node know of each other's load.
#[derive(Default)]
#[repr(align(128))]
pub struct Gathering {
    /// The number of lanes in use besides the first.
    further_lanes: AtomicUsize,
    /// The CPU time of all lanes, and the number of their saturated ticks, since the last review.
    cpu_us: AtomicU64,
    saturations: AtomicU64,
}

impl Gathering {
    pub fn lanes(&self) -> usize {
        self.further_lanes.load(Ordering::Relaxed) + 1
    }

    pub fn add_cpu_time(&self, cpu_us: u64) {
        self.cpu_us.fetch_add(cpu_us, Ordering::Relaxed);
    }

    /// Uses at least so many lanes, until a whole period has passed without another call.
    pub fn widen(&self, lanes: usize) {
        self.saturations.fetch_add(1, Ordering::Relaxed);
        self.further_lanes.fetch_max(lanes - 1, Ordering::Relaxed);
    }

    /// Ends a period, and gives up the lanes that it has not needed.
    pub fn review(&self, period_us: u64, connections: usize) {
        let percent = self.cpu_us.swap(0, Ordering::Relaxed) * 100 / period_us.max(1);
        if self.saturations.swap(0, Ordering::Relaxed) == 0 {
            let further =
                ((percent / CALM_PERCENT) as usize).max(connections / GATHERED_PER_LANE_MAX);
            self.further_lanes.fetch_min(further, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lanes_are_given_up_after_a_whole_period_without_saturation() {
        let gathering = Gathering::default();
        gathering.widen(8);
        for (percent, connections, lanes) in
            [(0, 0, 8), (900, 0, 8), (200, 0, 4), (10, 600, 3), (60, 9, 2), (59, 255, 1)]
        {
            gathering.add_cpu_time(percent);
            gathering.review(100, connections);
            assert_eq!(gathering.lanes(), lanes, "at {percent}%");
        }
    }
}
