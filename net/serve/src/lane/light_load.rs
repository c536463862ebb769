//! This module measures the load of a lane's thread, and decides from it whether the lane takes part in guest turns and
//! gathers connections (`docs/decisions/light-load.md`). `turn/guests.rs` and `turn/moves.rs` act on that.

use std::collections::VecDeque;

use ringlane_base::LaneId;
use ringlane_io::ring::TICK_MS;
use ringlane_settings::LiveSettings;

use crate::shared::gathering::{CALM_PERCENT, Gathering};

/// The CPU usage at which a thread is saturated. It then counts as busy until its usage falls below `CALM_PERCENT`.
const SATURATED_PERCENT: u64 = 90;

/// The lower saturation threshold of a thread that is already busy. Such a thread wakes other lanes and waits for them,
/// which does not show in its CPU usage.
const BUSY_SATURATED_PERCENT: u64 = 80;

/// A thread also counts as saturated if it spends this percentage of the time in turns that leave requests waiting. Its
/// CPU usage alone may stay low if it shares its core.
const BACKLOG_PERCENT: u64 = 50;

/// The shortest sampling interval. Ticks that other threads trigger come early, and would give unreliable samples.
const SAMPLE_US_MIN: u64 = TICK_MS * 800;

/// How often the first lane checks whether fewer lanes would be enough.
const REVIEW_US: u64 = 5_000_000;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Mode {
    /// The lane has no thread of its own.
    #[default]
    Off,
    ByLoad,
    /// For tests: guest turns run at any load, and connections stay spread over all lanes.
    ForcedGuests,
}

#[derive(Default)]
pub struct LightLoad {
    mode: Mode,
    is_on: bool,
    is_busy: bool,
    /// The sleeping lanes that this lane must still wake, or run as a guest.
    owed: VecDeque<LaneId>,
    /// The time since the machine has booted, and the thread's CPU time, at the last sample.
    sampled_us: (u64, u64),
    /// Whether the last sample reached a saturation threshold. The next field is the number of lanes that took
    /// connections after that sample.
    was_high: bool,
    lanes_in_use: usize,
    backlog_us: u64,
    reviewed_us: u64,
}

impl LightLoad {
    pub fn new(mode: Mode) -> Self {
        Self { mode, ..Self::default() }
    }

    /// Turns light-load mode on or off according to the settings and the layout.
    pub fn configure(&mut self, live: &LiveSettings, is_ordered: bool) {
        self.is_on = live.consolidates_lanes && is_ordered && self.mode != Mode::Off;
    }

    #[inline]
    pub fn is_on(&self) -> bool {
        self.is_on
    }

    #[inline]
    pub fn is_by_load(&self) -> bool {
        self.mode == Mode::ByLoad
    }

    #[inline]
    pub fn gathers(&self) -> bool {
        self.is_on && self.is_by_load()
    }

    /// Whether the lane may be a guest, or have one.
    #[inline]
    pub fn allows_guests(&self) -> bool {
        self.is_on && !self.is_busy
    }

    pub fn is_busy(&self) -> bool {
        self.is_on && self.is_busy
    }

    /// Records that this lane must run or wake `lane`. It has found that lane asleep, so no other thread will wake it.
    #[inline]
    pub fn owe(&mut self, lane: LaneId) {
        self.owed.push_back(lane);
    }

    #[inline]
    pub fn owes(&self) -> bool {
        !self.owed.is_empty()
    }

    #[inline]
    pub fn take_owed(&mut self) -> Option<LaneId> {
        self.owed.pop_front()
    }

    /// Notes a turn that has left requests waiting.
    #[inline]
    pub fn note_backlog(&mut self, turn_us: u64) {
        self.backlog_us += turn_us;
    }

    /// Records a load sample. From the second consecutive sample at a saturation threshold on, each one doubles the
    /// number of lanes that take connections.
    pub fn sample(&mut self, now_us: u64, cpu_us: u64, gathering: &Gathering, lanes: usize) {
        let passed_us = now_us.saturating_sub(self.sampled_us.0);
        if passed_us < SAMPLE_US_MIN {
            return;
        }
        let used_us = cpu_us - std::mem::replace(&mut self.sampled_us, (now_us, cpu_us)).1;
        gathering.add_cpu_time(used_us);
        let [percent, backlog] =
            [used_us, std::mem::take(&mut self.backlog_us)].map(|us| us * 100 / passed_us);
        let high = if self.is_busy { BUSY_SATURATED_PERCENT } else { SATURATED_PERCENT };
        let is_high = percent >= high || backlog >= BACKLOG_PERCENT;
        let is_saturated = std::mem::replace(&mut self.was_high, is_high) && is_high;
        self.is_busy = is_saturated || (self.is_busy && percent >= CALM_PERCENT);
        if is_saturated {
            gathering.widen(lanes.min(2 * self.lanes_in_use));
        }
        self.lanes_in_use = gathering.lanes();
    }

    /// If it is time to check again whether fewer lanes would be enough, returns the microseconds since the last check.
    pub fn take_review(&mut self) -> Option<u64> {
        let now_us = self.sampled_us.0;
        (now_us - self.reviewed_us >= REVIEW_US)
            .then(|| now_us - std::mem::replace(&mut self.reviewed_us, now_us))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lasting_saturation_doubles_the_lanes_with_each_tick() {
        let (mut load, gathering, mut clocks) =
            (LightLoad::new(Mode::ByLoad), Gathering::default(), (0, 0));
        load.is_on = true;
        for (percent, backlog, lanes, is_busy) in [
            (100, 0, 1, false),
            (89, 49, 1, false),
            (90, 0, 1, false),
            (90, 0, 2, true),
            (40, 50, 4, true),
            (80, 0, 6, true),
            (60, 0, 6, true),
            (59, 0, 6, false),
        ] {
            clocks = (clocks.0 + 100_000, clocks.1 + 1000 * percent);
            load.note_backlog(1000 * backlog);
            load.sample(clocks.0, clocks.1, &gathering, 6);
            assert_eq!((gathering.lanes(), load.is_busy()), (lanes, is_busy), "at {clocks:?}");
        }
    }
}
