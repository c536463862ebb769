//! This module measures the load of a lane's thread, and decides from it whether the lane takes part in guest turns and
//! consolidates connections (`docs/decisions/light-load.md`). `turn/guests.rs` and `turn/moves.rs` act on that.

use std::collections::VecDeque;

use ringlane_base::LaneId;
use ringlane_io::ring::TICK_MS;
use ringlane_settings::LiveSettings;

use crate::lane::widening::{Tick, Widening};
use crate::shared::consolidation::{CALM_PERCENT, Consolidation, Load};

/// The CPU usage at which a thread is saturated, if requests wait for its turns. While connections are spread, it then
/// counts as busy until its usage falls below `CALM_PERCENT`.
const SATURATED_PERCENT: u64 = 90;

/// Requests count as waiting if a turn takes this much CPU time on average, including its system call. One for a single
/// simple request takes a fraction of that.
const LONG_TURN_US: u64 = 25;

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

/// The totals of a lane since its start.
#[derive(Clone, Copy, Default)]
pub struct Totals {
    /// The time since the machine has booted.
    pub now_us: u64,
    /// The CPU time of the lane's thread, and the turns that this thread has run for it.
    pub cpu_us: u64,
    pub turns: u64,
    pub commands: u64,
}

#[allow(clippy::struct_excessive_bools, reason = "the flags are independent")]
#[derive(Default)]
pub struct LightLoad {
    mode: Mode,
    is_on: bool,
    is_busy: bool,
    /// The sleeping lanes that this lane must still wake, or run as a guest.
    owed: VecDeque<LaneId>,
    sampled: Totals,
    /// Whether the last sample reached a saturation threshold.
    is_high: bool,
    was_saturated: bool,
    backlog_us: u64,
    /// Only the first lane uses these two.
    reviewed_us: u64,
    widening: Widening,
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
    pub fn consolidates(&self) -> bool {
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

    /// Records a sample of the lane's load, and returns true, unless the last one is too recent. The lane is saturated from
    /// the second consecutive sample at a threshold on.
    pub fn sample(&mut self, lane: LaneId, totals: Totals, consolidation: &Consolidation) -> bool {
        let passed_us = totals.now_us.saturating_sub(self.sampled.now_us);
        if passed_us < SAMPLE_US_MIN {
            return false;
        }
        let before = std::mem::replace(&mut self.sampled, totals);
        let used_us = totals.cpu_us - before.cpu_us;
        // CONFIG RESETSTAT lowers the counts.
        let turns = totals.turns.saturating_sub(before.turns);
        let commands = totals.commands.saturating_sub(before.commands);
        let [percent, backlog] =
            [used_us, std::mem::take(&mut self.backlog_us)].map(|us| us * 100 / passed_us);
        let high = if self.is_busy { BUSY_SATURATED_PERCENT } else { SATURATED_PERCENT };
        let is_high =
            (percent >= high && used_us >= turns * LONG_TURN_US) || backlog >= BACKLOG_PERCENT;
        let is_saturated = std::mem::replace(&mut self.is_high, is_high) && is_high;
        let load =
            Load { commands_per_second: commands * 1_000_000 / passed_us, percent, is_saturated };
        consolidation.publish(lane, load, used_us);
        self.is_busy = consolidation.lanes() > 1
            && (is_saturated || ((self.is_busy || self.was_saturated) && percent >= CALM_PERCENT));
        self.was_saturated = is_saturated;
        true
    }

    /// Whether the lane may be saturated at its next sample.
    pub fn is_high(&self) -> bool {
        self.is_high
    }

    /// Changes the number of lanes in use if a trial begins or fails. The first lane calls this after each sample.
    pub fn try_lanes(&mut self, consolidation: &Consolidation, idle_percent: u64, lanes: usize) {
        let tick = Tick {
            load: consolidation.load(),
            idle_percent,
            lanes_in_use: consolidation.lanes(),
            lanes,
        };
        if let Some(lanes_in_use) = self.widening.step(tick) {
            consolidation.set_lanes(lanes_in_use);
        }
    }

    /// If it is time to check again whether fewer lanes would be enough, returns the microseconds since the last check.
    pub fn take_review(&mut self) -> Option<u64> {
        let now_us = self.sampled.now_us;
        (now_us - self.reviewed_us >= REVIEW_US)
            .then(|| now_us - std::mem::replace(&mut self.reviewed_us, now_us))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lane_is_saturated_once_requests_keep_waiting_and_busy_only_beside_other_lanes() {
        let (mut load, consolidation, mut totals) =
            (LightLoad::new(Mode::ByLoad), Consolidation::new(6), Totals::default());
        load.is_on = true;
        for (percent, turn_us, backlog, lanes, is_saturated, is_busy) in [
            (100, 100, 0, 1, false, false),
            (89, 100, 49, 1, false, false),
            (100, 20, 0, 1, false, false),
            (100, 20, 0, 1, false, false),
            (90, 25, 0, 1, false, false),
            (90, 25, 0, 1, true, false),
            (70, 25, 0, 2, false, true),
            (40, 10, 50, 2, false, false),
            (40, 10, 50, 2, true, true),
            (80, 25, 0, 4, true, true),
            (60, 25, 0, 4, false, true),
            (59, 25, 0, 4, false, false),
            (90, 25, 0, 4, false, false),
            (90, 25, 0, 4, true, true),
            (90, 25, 0, 1, true, false),
        ] {
            totals.now_us += 100_000;
            totals.cpu_us += 1000 * percent;
            totals.turns += 1000 * percent / turn_us;
            totals.commands += 7;
            load.note_backlog(1000 * backlog);
            consolidation.set_lanes(lanes);
            assert!(load.sample(LaneId(0), totals, &consolidation));
            let expected = Load { commands_per_second: 70, percent: 0, is_saturated };
            assert_eq!(
                (consolidation.load(), load.is_busy()),
                (expected, is_busy),
                "at {}",
                totals.now_us
            );
        }
    }

    #[test]
    fn lasting_saturation_doubles_the_lanes_with_each_tick_once_cores_are_free() {
        let (mut load, consolidation) = (LightLoad::new(Mode::ByLoad), Consolidation::new(6));
        let saturated = Load { commands_per_second: 1000, percent: 100, is_saturated: true };
        consolidation.publish(LaneId(0), saturated, 0);
        for (idle_percent, lanes) in [(0, 1), (49, 1), (500, 2), (500, 4), (500, 6), (500, 6)] {
            load.try_lanes(&consolidation, idle_percent, 6);
            assert_eq!(consolidation.lanes(), lanes, "with {idle_percent}% idle");
        }
    }
}
