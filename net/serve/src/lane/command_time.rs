//! This module keeps the time that a lane's commands see in step with their order. A block runs at the time at which
//! its sequence number was drawn, so keys with one deadline expire together on all lanes.

use ringlane_base::{Millis, Now};

/// The latest time that a command has seen on this lane, by the steady clock.
#[derive(Default)]
pub struct CommandTime(Millis);

impl CommandTime {
    /// Later commands see no earlier time than this.
    #[inline]
    pub fn advance(&mut self, to: Millis) {
        self.0 = self.0.max(to);
    }

    /// Follows the clock if it has stepped back.
    #[inline]
    pub fn limit(&mut self, to: Millis) {
        self.0 = self.0.min(to);
    }

    /// That time on both clocks, which are as far apart as at `present`.
    #[inline]
    pub fn get(&self, present: Now) -> Now {
        let wall = (present.wall.0 + self.0.0).saturating_sub(present.steady.0);
        Now { wall: Millis(wall), steady: self.0 }
    }
}
