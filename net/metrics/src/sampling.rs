//! This module bounds the cost of sampling keys on a lane, and holds the result for `MRC`.

use ringlane_store::Curve;

/// Sampling may take one part in this many of the lane's working time; beyond that, fewer keys are sampled. Recording
/// the references, which is not timed, takes about as long again.
const WORK_PART: u64 = 250;

/// Microseconds of the sampling after which its part is looked at.
const LOOKED_AFTER_US: u64 = 1000;

/// Milliseconds after which reads are counted anew. The curve tells of one such period and of the one
/// that is running.
const PERIOD_MS: u64 = 10 * 60 * 1000;

/// What a lane has learned.
#[derive(Clone, Copy, Debug)]
pub struct LaneCurve {
    /// None: it does not sample.
    pub curve: Option<Curve>,
    /// Bytes that its store takes.
    pub bytes: usize,
}

/// Holds the sampling of a lane to its part of the time. Knows no clock: times are arguments.
#[derive(Debug, Default)]
pub struct Sampler {
    taken_us: u64,
    /// Microseconds that the lane had worked when the part was last looked at.
    worked_us: u64,
    /// When the period began, by the steady clock.
    period_ms: u64,
}

impl Sampler {
    /// A slice has taken so long, of all that the lane has worked. True: fewer keys are to be sampled.
    pub fn took(&mut self, us: u64, worked_us: u64) -> bool {
        self.taken_us += us;
        if self.taken_us < LOOKED_AFTER_US {
            return false;
        }
        let worked = worked_us.saturating_sub(self.worked_us);
        let passed = self.taken_us * WORK_PART > worked;
        (self.taken_us, self.worked_us) = (0, worked_us);
        passed
    }

    /// True once a period is over.
    pub fn is_over(&mut self, now_ms: u64) -> bool {
        if self.period_ms == 0 {
            self.period_ms = now_ms;
        }
        let over = now_ms.saturating_sub(self.period_ms) >= PERIOD_MS;
        if over {
            self.period_ms = now_ms;
        }
        over
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sampling_that_takes_too_long_is_cut_down() {
        let mut sampler = Sampler::default();
        assert!(!sampler.took(999, 1000), "too early to tell");
        assert!(sampler.took(1, 1000));
        assert!(!sampler.took(1000, 1000 + 1000 * WORK_PART));
        assert!(sampler.took(1001, 1000 + 2000 * WORK_PART));
    }

    #[test]
    fn a_period_lasts_ten_minutes() {
        let mut sampler = Sampler::default();
        assert!(!sampler.is_over(5000));
        assert!(!sampler.is_over(5000 + PERIOD_MS - 1));
        assert!(sampler.is_over(5000 + PERIOD_MS));
        assert!(!sampler.is_over(5001 + PERIOD_MS));
    }
}
