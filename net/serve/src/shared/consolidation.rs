//! This module decides how many lanes serve the connections of the main port. At light load they are consolidated on
//! the first few, so that the others can sleep (`docs/decisions/light-load.md`).

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use ringlane_base::LaneId;

/// A lane hands over this many connections within a few ticks when load arrives.
pub const CONSOLIDATED_PER_LANE_MAX: usize = 256;

/// Fewer lanes are used if they would have stayed below this percentage of a core each.
pub const CALM_PERCENT: u64 = 60;

/// The load of a lane in its last tick, or the sum of several lanes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Load {
    pub commands_per_second: u64,
    /// The CPU time in percent of one core. A sum has only that of the lanes that take no connections.
    pub percent: u64,
    pub is_saturated: bool,
}

#[derive(Default)]
struct SharedLoad {
    commands_per_second: AtomicU64,
    percent: AtomicU64,
    is_saturated: AtomicBool,
}

/// What the lanes of a node know of each other's load.
#[repr(align(128))]
pub struct Consolidation {
    /// The number of lanes in use besides the first.
    further_lanes: AtomicUsize,
    /// The CPU time of all lanes, and the number of their saturated ticks, since the last review.
    cpu_us: AtomicU64,
    saturations: AtomicU64,
    loads: Box<[SharedLoad]>,
}

impl Consolidation {
    pub fn new(lanes: usize) -> Self {
        let (further_lanes, cpu_us, saturations) = Default::default();
        let loads = std::iter::repeat_with(SharedLoad::default).take(lanes).collect();
        Self { further_lanes, cpu_us, saturations, loads }
    }

    pub fn lanes(&self) -> usize {
        self.further_lanes.load(Ordering::Relaxed) + 1
    }

    /// Takes the load of a lane that has used so much CPU time since its last call.
    pub fn publish(&self, lane: LaneId, load: Load, cpu_us: u64) {
        let shared = &self.loads[lane.index()];
        shared.commands_per_second.store(load.commands_per_second, Ordering::Relaxed);
        shared.percent.store(load.percent, Ordering::Relaxed);
        shared.is_saturated.store(load.is_saturated, Ordering::Relaxed);
        self.cpu_us.fetch_add(cpu_us, Ordering::Relaxed);
        self.saturations.fetch_add(load.is_saturated.into(), Ordering::Relaxed);
    }

    /// The sum of the last loads of all lanes.
    pub fn load(&self) -> Load {
        let (mut sum, in_use) = (Load::default(), self.lanes());
        for (lane, load) in self.loads.iter().enumerate() {
            sum.commands_per_second += load.commands_per_second.load(Ordering::Relaxed);
            sum.percent += if lane < in_use { 0 } else { load.percent.load(Ordering::Relaxed) };
            sum.is_saturated |= load.is_saturated.load(Ordering::Relaxed);
        }
        sum
    }

    /// Uses exactly so many lanes.
    pub fn set_lanes(&self, lanes: usize) {
        self.further_lanes.store(lanes - 1, Ordering::Relaxed);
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
                ((percent / CALM_PERCENT) as usize).max(connections / CONSOLIDATED_PER_LANE_MAX);
            self.further_lanes.fetch_min(further, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_lanes_without_connections_have_time_to_spare() {
        let consolidation = Consolidation::new(3);
        consolidation.set_lanes(2);
        for lane in 0..3 {
            let load = Load { commands_per_second: 10, percent: 40, is_saturated: lane == 1 };
            consolidation.publish(LaneId(lane), load, 0);
        }
        assert_eq!(
            consolidation.load(),
            Load { commands_per_second: 30, percent: 40, is_saturated: true }
        );
    }

    #[test]
    fn lanes_are_given_up_after_a_whole_period_without_saturation() {
        let consolidation = Consolidation::new(8);
        consolidation.widen(8);
        for (percent, connections, lanes) in
            [(0, 0, 8), (900, 0, 8), (200, 0, 4), (10, 600, 3), (60, 9, 2), (59, 255, 1)]
        {
            consolidation.publish(LaneId(0), Load::default(), percent);
            consolidation.review(100, connections);
            assert_eq!(consolidation.lanes(), lanes, "at {percent}%");
        }
    }
}
