//! This module decides when the connections of a saturated node spread to further lanes (`docs/decisions/light-load.md`).
//! Each such step is a *trial*: it needs a free core, and it is undone unless it raises the rate of commands. The first lane
//! runs it with each tick.

use crate::shared::consolidation::Load;

/// A core counts as free if this percentage of it is.
const FREE_PERCENT_MIN: u64 = 50;
/// The percentage by which the rate has to rise.
const GAIN_PERCENT_MIN: u64 = 5;
/// The ticks in which the connections move, and those of the first and of each later comparison of the rates.
const SETTLING_TICKS: u64 = 2;
const FIRST_TICKS: u64 = 6;
const LATER_TICKS: u64 = 100;
/// The pause after a trial without gain. It doubles with each further one.
const PAUSE_TICKS_MIN: u64 = 20;
const PAUSE_TICKS_MAX: u64 = 160;

/// The node in one tick.
#[derive(Clone, Copy)]
pub struct Tick {
    pub load: Load,
    /// The idle time of the process's cores, in percent of one.
    pub idle_percent: u64,
    pub lanes_in_use: usize,
    pub lanes: usize,
}

#[derive(Clone, Copy)]
struct Trial {
    lanes_before: usize,
    rate_before: u64,
    /// The lanes in use, and the most for which cores were free.
    lanes: usize,
    lanes_max: usize,
    settling_ticks: u64,
    /// The ticks of the current comparison, and the sum of their rates.
    ticks: u64,
    rates: u64,
    has_gained: bool,
}

#[derive(Default)]
pub struct Widening {
    /// The last trial. It is compared again even after a gain, which a growing load may have caused.
    trial: Option<Trial>,
    last_rate: u64,
    pause_ticks: u64,
    paused_ticks_left: u64,
}

impl Widening {
    /// Returns the number of lanes to use, if it changes.
    pub fn step(&mut self, tick: Tick) -> Option<usize> {
        let Load { commands_per_second: rate, percent: spare_percent, is_saturated } = tick.load;
        let rate_before = rate.midpoint(std::mem::replace(&mut self.last_rate, rate));
        self.paused_ticks_left = self.paused_ticks_left.saturating_sub(1);
        // The number of lanes has changed for another reason.
        self.trial.take_if(|it| it.lanes != tick.lanes_in_use);
        if let Some(trial) = self.trial.as_mut().filter(|it| !it.has_gained) {
            if is_saturated && trial.lanes < trial.lanes_max {
                return Some(trial.double());
            }
        } else if is_saturated && self.paused_ticks_left == 0 {
            // A lane without connections runs requests for the others, and would keep its core.
            let free = (tick.idle_percent + spare_percent + 100 - FREE_PERCENT_MIN) / 100;
            let lanes_max = tick.lanes.min(tick.lanes_in_use.saturating_add(free as usize));
            if lanes_max > tick.lanes_in_use {
                return Some(
                    self.trial
                        .insert(Trial::new(tick.lanes_in_use, lanes_max, rate_before))
                        .double(),
                );
            }
        } else if self.paused_ticks_left == 0 {
            self.pause_ticks = self.pause_ticks.saturating_sub(1);
        }
        self.compare(rate)
    }

    fn compare(&mut self, rate: u64) -> Option<usize> {
        let trial = self.trial.as_mut()?;
        let mean = trial.add(rate)?;
        if mean * 100 > trial.rate_before * (100 + GAIN_PERCENT_MIN) {
            (trial.has_gained, self.pause_ticks) = (true, 0);
            return None;
        }
        if !trial.has_gained {
            self.pause_ticks = (2 * self.pause_ticks).clamp(PAUSE_TICKS_MIN, PAUSE_TICKS_MAX);
        }
        // The rates of the next ticks still belong to the lanes that are given up.
        self.paused_ticks_left = self.pause_ticks.max(2 * SETTLING_TICKS);
        self.trial.take().map(|it| it.lanes_before)
    }
}

impl Trial {
    fn new(lanes: usize, lanes_max: usize, rate_before: u64) -> Self {
        let (settling_ticks, ticks, rates, has_gained) = Default::default();
        Self {
            lanes_before: lanes,
            rate_before,
            lanes,
            lanes_max,
            settling_ticks,
            ticks,
            rates,
            has_gained,
        }
    }

    fn double(&mut self) -> usize {
        (self.settling_ticks, self.ticks, self.rates) = (SETTLING_TICKS, 0, 0);
        self.lanes = self.lanes_max.min(2 * self.lanes);
        self.lanes
    }

    /// Takes the rate of a tick. Returns the mean rate if that ends a comparison.
    fn add(&mut self, rate: u64) -> Option<u64> {
        if let Some(left) = self.settling_ticks.checked_sub(1) {
            self.settling_ticks = left;
            return None;
        }
        (self.ticks, self.rates) = (self.ticks + 1, self.rates + rate);
        let is_over = self.ticks == if self.has_gained { LATER_TICKS } else { FIRST_TICKS };
        is_over.then(|| std::mem::take(&mut self.rates) / std::mem::take(&mut self.ticks))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LANES: usize = 8;

    /// Returns the lanes in use after each tick. `load` gets the tick and those lanes, and returns the rate and whether a
    /// lane is saturated.
    fn run(
        cores: u64,
        other_percent: u64,
        load: impl Fn(usize, usize) -> (u64, bool),
    ) -> Vec<usize> {
        let (mut widening, mut lanes_in_use) =
            (Widening { last_rate: 1000, ..Widening::default() }, 1);
        let tick = |number| {
            let (commands_per_second, is_saturated) = load(number, lanes_in_use);
            let load = Load { commands_per_second, percent: 0, is_saturated };
            let idle_percent =
                (100 * cores).saturating_sub(100 * lanes_in_use as u64 + other_percent);
            let tick = Tick { load, idle_percent, lanes_in_use, lanes: LANES };
            lanes_in_use = widening.step(tick).unwrap_or(lanes_in_use);
            lanes_in_use
        };
        (0..2000).map(tick).collect()
    }

    #[test]
    fn a_load_that_gains_gets_each_free_core_within_a_few_ticks() {
        for (cores, other_percent, lanes) in
            [(1, 0, 1), (2, 51, 1), (2, 50, 2), (6, 100, 5), (64, 0, LANES)]
        {
            let used = run(cores, other_percent, |_, lanes| (1000 * lanes as u64, true));
            assert!(used[2..].iter().all(|it| *it == lanes), "{cores} cores: {:?}", &used[..20]);
        }
    }

    #[test]
    fn connections_stay_consolidated_while_no_request_waits() {
        assert!(run(64, 0, |_, _| (1000, false)).iter().all(|it| *it == 1));
    }

    #[test]
    fn a_load_that_does_not_gain_is_spread_for_a_twentieth_of_the_time() {
        let used = run(64, 0, |_, lanes| (if lanes == 1 { 1000 } else { 1050 }, lanes == 1));
        assert!(used.iter().all(|it| *it <= 2));
        assert!((50..=100).contains(&used[400..].iter().filter(|it| **it == 2).count()));
    }

    #[test]
    fn a_load_that_begins_to_gain_waits_for_one_pause_at_most() {
        let used =
            run(2, 0, |tick, lanes| (if tick < 1000 { 1000 } else { 1000 * lanes as u64 }, true));
        assert!(used[1010 + PAUSE_TICKS_MAX as usize..].iter().all(|it| *it == 2));
    }

    #[test]
    fn a_gain_that_does_not_last_is_undone() {
        let used =
            run(2, 0, |tick, _| (if (1..10).contains(&tick) { 2000 } else { 1000 }, tick == 0));
        assert_eq!((used[50], used[10 + 2 * LATER_TICKS as usize]), (2, 1));
    }
}
