//! This module holds a lane's two timer wheels, one for each clock, and chooses the wheel for each item. A jump of one
//! clock therefore does not affect deadlines on the other.
//!
//! An expiry that was given as a duration uses the monotonic clock, and one given as a timestamp uses the wall clock
//! (`docs/decisions/expiry-clocks.md`).

use ringlane_base::{Clock, Due, Now, Soonest};

use crate::expiry::wheel::{Item, Wheel};

/// One lane's timers.
pub struct Wheels {
    wall: Wheel,
    steady: Wheel,
}

impl Wheels {
    pub(crate) fn new() -> Self {
        Self { wall: Wheel::new(), steady: Wheel::new() }
    }

    fn of(&self, clock: Clock) -> &Wheel {
        match clock {
            Clock::Wall => &self.wall,
            Clock::Steady => &self.steady,
        }
    }

    /// Returns the wheel for this clock.
    pub fn of_mut(&mut self, clock: Clock) -> &mut Wheel {
        match clock {
            Clock::Wall => &mut self.wall,
            Clock::Steady => &mut self.steady,
        }
    }

    /// Schedules an item in the wheel of the deadline's clock.
    #[inline]
    pub fn schedule(&mut self, due: Due, item: Item) {
        self.of_mut(due.clock()).schedule(due.time(), item);
    }

    /// Schedules an item once for each clock on which `soonest` has a deadline.
    pub fn schedule_each(&mut self, soonest: Soonest, item: Item) {
        for due in soonest.each() {
            self.schedule(due, item);
        }
    }

    /// Advances each wheel to the current time of its clock.
    #[inline]
    pub fn advance(&mut self, now: Now) {
        self.wall.advance(now.wall);
        self.steady.advance(now.steady);
    }

    /// Returns the number of items in both wheels, including stale ones.
    #[inline]
    pub fn items(&self) -> usize {
        self.wall.len() + self.steady.len()
    }

    /// Heap bytes of the items.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.wall.bytes() + self.steady.bytes()
    }

    /// Whether items wait to be popped.
    #[inline]
    pub fn has_pending(&self) -> bool {
        self.wall.has_pending() || self.steady.has_pending()
    }

    /// Returns the milliseconds until the next timer on this clock fires, assuming that the clock does not jump.
    fn left_ms(&self, clock: Clock, now: Now) -> Option<u64> {
        self.of(clock).next_due().map(|at| at.since(now.on(clock)))
    }

    /// Returns the milliseconds until the next timer fires, assuming that the wall clock does not jump.
    #[inline]
    pub fn next_due_ms(&self, now: Now) -> Option<u64> {
        Clock::ALL.into_iter().filter_map(|clock| self.left_ms(clock, now)).min()
    }

    /// Chooses the wheel to `draw` from: with `soonest` the one that fires next, and otherwise a random one, weighted
    /// by its number of items.
    pub fn choose(&self, soonest: bool, now: Now, rng: &mut fastrand::Rng) -> Clock {
        let wall = if self.wall.len() == 0 || self.steady.len() == 0 {
            self.steady.len() == 0
        } else if soonest {
            self.left_ms(Clock::Wall, now) <= self.left_ms(Clock::Steady, now)
        } else {
            rng.usize(..self.items()) < self.wall.len()
        };
        if wall { Clock::Wall } else { Clock::Steady }
    }

    /// Whether items that `clear` has discarded still wait for `free_trash`.
    pub fn has_trash(&self) -> bool {
        self.wall.has_trash() || self.steady.has_trash()
    }

    /// Discards all items. `free_trash` frees their memory in slices.
    pub fn clear(&mut self) {
        self.wall.clear();
        self.steady.clear();
    }

    /// Frees up to `chunks` chunks of discarded items, and returns the number freed.
    pub fn free_trash(&mut self, chunks: usize) -> usize {
        let freed = self.wall.free_trash(chunks);
        freed + self.steady.free_trash(chunks - freed)
    }
}
