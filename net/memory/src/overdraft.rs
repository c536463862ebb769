//! This file decides what the account grants after a measurement. A process that has grown beyond its limit gets no room
//! until evictions have brought it back. That wait is bounded: an excess that stays is tolerated, and only further growth
//! has to wait. The excess may be keys that cannot be evicted, and the server must not stop for them.

use ringlane_base::Millis;

use crate::account::{Grant, Standing};

/// After this long above the limit, long commands that are still arriving are refused.
pub const WAIT_MS_MAX: u64 = 1000;
/// After this long, the excess is tolerated.
const REFUSAL_MS_MAX: u64 = 2 * WAIT_MS_MAX;

/// Between two measurements, the process may grow beyond its limit by one part in this many.
const OVERSHOOT_PART: usize = 128;
/// The keeper measures again when this part of the limit has been reserved, because freed memory stays resident until then.
const MEASURED_PART: usize = 128;
/// The lanes together reserve this part of the limit at a time, within these bounds for each.
const STEP_PART: usize = 256;
const STEP_BYTES_MIN: usize = 16 << 10;
const STEP_BYTES_MAX: usize = 1 << 20;

/// What a measurement has found. Sizes are in bytes.
#[derive(Clone, Copy, Debug)]
pub struct Measured {
    pub limit: usize,
    pub resident: usize,
    pub lanes: usize,
    /// A lane refuses writes, because nothing can be evicted.
    pub is_full: bool,
    /// The limit is so small that it applies only to keys and values.
    pub is_small: bool,
}

#[derive(Debug, Default)]
pub struct Overdraft {
    limit: usize,
    /// The resident bytes that cause no wait. They are never less than the limit.
    tolerated: usize,
    since: Option<Millis>,
}

impl Overdraft {
    pub fn grant(&mut self, measured: Measured, now: Millis) -> Grant {
        let Measured { limit, resident, lanes, is_full, is_small } = measured;
        let overshoot = limit / OVERSHOOT_PART;
        let waited_ms = self.since.map_or(0, |since| now.since(since));
        let is_new_limit = std::mem::replace(&mut self.limit, limit) != limit;
        if is_new_limit || is_small || waited_ms >= REFUSAL_MS_MAX {
            self.tolerated = usize::MAX;
        }
        self.tolerated = self.tolerated.min(resident + overshoot).max(limit);
        self.since = (resident > self.tolerated).then(|| self.since.unwrap_or(now));
        let (standing, ceiling) = if self.since.is_none() {
            let is_above = resident > limit && !is_small;
            (if is_above { Standing::Above } else { Standing::Within }, overshoot)
        } else if is_full || waited_ms >= WAIT_MS_MAX {
            // Refusing a command takes a little memory too.
            (Standing::Exhausted, 2 * overshoot)
        } else {
            (Standing::Overdrawn, 0)
        };
        Grant {
            standing,
            room: self.tolerated.saturating_add(ceiling).saturating_sub(resident),
            measure_after: limit / MEASURED_PART,
            step: (limit / STEP_PART / lanes).clamp(STEP_BYTES_MIN, STEP_BYTES_MAX),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Standing::{Above, Exhausted, Overdrawn, Within};

    /// The overshoot is 100.
    const MEASURED: Measured =
        Measured { limit: 12_800, resident: 0, lanes: 2, is_full: false, is_small: false };

    fn check(measured: Measured, steps: &[(u64, usize, Standing, usize)]) {
        let mut overdraft = Overdraft::default();
        for (now_ms, resident, standing, room) in steps.iter().copied() {
            let grant = overdraft.grant(Measured { resident, ..measured }, Millis(now_ms));
            assert_eq!((grant.standing, grant.room), (standing, room), "{resident} at {now_ms} ms");
        }
    }

    #[test]
    fn growth_beyond_the_limit_waits_then_is_refused_and_then_is_tolerated() {
        check(
            MEASURED,
            &[
                (0, 12_000, Within, 900),
                (10, 12_801, Overdrawn, 0),
                (20, 12_800, Within, 100),
                (30, 12_900, Overdrawn, 0),
                (29 + WAIT_MS_MAX, 12_900, Overdrawn, 0),
                (30 + WAIT_MS_MAX, 12_900, Exhausted, 100),
                (29 + REFUSAL_MS_MAX, 14_000, Exhausted, 0),
                (30 + REFUSAL_MS_MAX, 14_000, Above, 200),
                (5000, 13_000, Above, 200),
                (5010, 13_101, Overdrawn, 0),
                (5020, 12_000, Within, 900),
            ],
        );
    }

    #[test]
    fn nothing_waits_for_a_lowered_or_small_limit_or_for_evictions_that_cannot_come() {
        check(MEASURED, &[(0, 50_000, Above, 200), (9000, 40_000, Above, 200)]);
        let small = Measured { is_small: true, ..MEASURED };
        check(small, &[(0, 12_000, Within, 900), (1, 50_000, Within, 200)]);
        let full = Measured { is_full: true, ..MEASURED };
        check(full, &[(0, 12_000, Within, 900), (1, 12_850, Exhausted, 150)]);
    }
}
