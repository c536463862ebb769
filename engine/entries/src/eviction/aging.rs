//! This module decides what a hand's pass does to an entry under the adaptive policy
//! (`docs/decisions/weighted-eviction.md`). A pass ages an entry in proportion to its size, because one large value takes
//! the room of many small ones.

use super::{FRESH, MAIN, Queue, USES};

/// The number of steps by which one pass ages an entry, on average.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Aging(f32);

impl Aging {
    /// The aging of an entry of the mean size.
    pub const EVEN: Self = Self(1.0);

    const STEPS_MIN: f32 = 0.25;
    const STEPS_MAX: f32 = 4.0;

    /// An entry is small if it is at most the mean divided by this, and large from the mean multiplied by this.
    const SIZE_FACTOR: f32 = 2.0;

    /// Returns the aging of an entry of this weight among these entries.
    #[inline]
    pub fn of(weight: usize, all: Queue) -> Self {
        let steps = weight as f32 * all.entries as f32 / all.bytes.max(1) as f32;
        Self(steps.clamp(Self::STEPS_MIN, Self::STEPS_MAX))
    }

    #[inline]
    pub(super) fn is_large(self) -> bool {
        self.0 >= Self::SIZE_FACTOR
    }

    /// Returns an entry's bits after the hand of its queue has passed it, or None if it is to be evicted.
    #[inline]
    pub fn after_pass(self, clock: u8, rng: &mut fastrand::Rng) -> Option<u8> {
        if clock & MAIN == 0 && clock & USES != 0 {
            return Some(self.promoted(clock & USES));
        }
        // Rounding at random keeps the fraction of a step without storing it.
        let steps = if self == Self::EVEN { 1 } else { (self.0 + rng.f32()) as u8 };
        if steps == 0 {
            return Some(clock);
        }
        let level = level_of(clock);
        // No size is enough to evict a new entry before it can be read, or one that is read often.
        let stays = steps <= level || clock & FRESH != 0 || level == USES;
        stays.then_some(clock & MAIN | level.saturating_sub(steps))
    }

    /// Returns the bits of an entry that moves to the main queue, whose hand may be about to pass it. One more pass is
    /// granted where it costs little memory, or where a single read would not save an entry that is read often.
    fn promoted(self, uses: u8) -> u8 {
        let is_small = self.0 <= 1.0 / Self::SIZE_FACTOR;
        if is_small || (self.is_large() && uses == USES) { MAIN | FRESH } else { MAIN }
    }
}

/// Returns the number of steps by which an entry can age without being evicted from its queue.
#[inline]
pub fn level_of(clock: u8) -> u8 {
    ((clock & USES) + u8::from(clock & FRESH != 0)).min(USES)
}

/// Returns the uses that an entry has to its credit. In the main queue, `FRESH` stands for one.
#[inline]
pub fn uses_of(clock: u8) -> u8 {
    if clock & MAIN == 0 { clock & USES } else { level_of(clock) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: Queue = Queue { entries: 10, bytes: 10_000 };

    #[test]
    fn a_pass_ages_an_entry_by_its_size_and_spares_new_and_hot_ones() {
        let rng = &mut fastrand::Rng::with_seed(1);
        for (weight, clock, after) in [
            (1000, FRESH, Some(0)),
            (1000, 0, None),
            (1000, FRESH | 3, Some(MAIN)),
            (1000, MAIN | 2, Some(MAIN | 1)),
            (1000, MAIN | FRESH | 1, Some(MAIN | 1)),
            (1000, MAIN | FRESH | 3, Some(MAIN | 2)),
            (1000, MAIN, None),
            (2000, MAIN | 2, Some(MAIN)),
            (2000, MAIN | 1, None),
            (2000, 2, Some(MAIN)),
            (500, 1, Some(MAIN | FRESH)),
            (usize::MAX, FRESH, Some(0)),
            (usize::MAX, 3, Some(MAIN | FRESH)),
            (usize::MAX, MAIN | FRESH, Some(MAIN)),
            (usize::MAX, MAIN | 3, Some(MAIN)),
            (usize::MAX, MAIN | 2, None),
        ] {
            assert_eq!(Aging::of(weight, ALL).after_pass(clock, rng), after, "{weight} {clock:b}");
        }
    }

    #[test]
    fn a_small_entry_ages_in_that_share_of_the_passes_but_in_at_least_a_quarter() {
        let rng = &mut fastrand::Rng::with_seed(1);
        for (weight, expected) in [(1, 2500), (250, 2500), (600, 6000)] {
            let evicted =
                (0..10_000).filter(|_| Aging::of(weight, ALL).after_pass(0, rng).is_none());
            assert!(evicted.count().abs_diff(expected) < 200, "{weight}");
        }
    }
}
