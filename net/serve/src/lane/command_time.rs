//! This module keeps the time that a lane's commands see. The commands of a block see the time at which the block got
//! its sequence number, not the time at which they run, so keys with one deadline expire together on all lanes.

use ringlane_base::{Millis, Now};

/// The latest time that a command has seen on this lane, by the steady clock.
#[derive(Default)]
pub struct CommandTime(Millis);

impl CommandTime {
    /// Ensures that later commands see no time earlier than `to`.
    #[inline]
    pub fn advance(&mut self, to: Millis) {
        self.0 = self.0.max(to);
    }

    /// Lowers the command time to `to` if it is later, which happens when the clock has stepped back.
    #[inline]
    pub fn limit(&mut self, to: Millis) {
        self.0 = self.0.min(to);
    }

    /// Returns the command time on both the wall clock and the steady clock, using their offset at `present`.
    #[inline]
    pub fn get(&self, present: Now) -> Now {
        let wall = (present.wall.0 + self.0.0).saturating_sub(present.steady.0);
        Now { wall: Millis(wall), steady: self.0 }
    }
}
