//! Expresses a connection's floor as an age, which a replica on another node can compare with its own clock.

use ringlane_base::Millis;

use super::freshness::Moment;

const STEP_MS: u64 = 100;
/// Replicas ask their primaries every 100 ms, so they are often not fresh enough for a younger floor.
const STEPS_MIN: u64 = 2;

/// The least time that has passed since a floor, on any node's clock, in tenths of a second. The default is too young
/// for any other node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FloorAge(pub u8);

impl FloorAge {
    /// Marks a stale read, which has no floor. Any complete replica on its own node may answer it.
    pub const STALE: Self = Self(1);

    /// Converts a time on this node's clock. Another clock may be slower by a tenth, so this leaves out an eighth.
    pub(super) fn of(ms: u64) -> Self {
        let steps = (ms - ms / 8) / STEP_MS;
        Self(if steps < STEPS_MIN { 0 } else { u8::try_from(steps).unwrap_or(u8::MAX) })
    }

    #[inline]
    pub fn allows_other_nodes(self) -> bool {
        u64::from(self.0) >= STEPS_MIN
    }

    /// The floor at the node that has received a read by `now`. The read's time in transit only raises it.
    pub fn floor(self, now: Millis) -> Moment {
        Moment::at(Millis(now.0.saturating_sub(u64::from(self.0) * STEP_MS)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_age_is_never_more_than_a_slower_clock_has_counted() {
        for ms in 0..60_000 {
            assert!(u64::from(FloorAge::of(ms).0) * STEP_MS <= ms * 9 / 10, "{ms}");
        }
        assert_eq!([200, 1000, u64::MAX].map(|ms| FloorAge::of(ms).0), [0, 8, u8::MAX]);
    }
}
