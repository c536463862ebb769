//! A throttle holds back all requests of a lane, including those of other lanes and nodes. The lane still
//! gets a turn at intervals, so that reads and replies keep moving.

use ringlane_base::Millis;

/// Why requests wait. Whoever finds the reason also bounds how long it lasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// Replicas have yet to acknowledge everything in a full backlog.
    Replicas,
    /// The node's account is overdrawn.
    Memory,
}

impl Reason {
    fn interval_ms(self) -> u64 {
        match self {
            Self::Replicas => 25,
            Self::Memory => 100,
        }
    }
}

#[derive(Debug, Default)]
pub struct Throttle {
    since: Option<Millis>,
}

impl Throttle {
    /// Returns whether requests wait in the next turn.
    #[inline]
    pub fn holds(&mut self, reason: Option<Reason>, now: Millis) -> bool {
        let since = self.since.unwrap_or(now);
        self.since = reason.filter(|it| now.since(since) < it.interval_ms()).map(|_| since);
        self.since.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lane_gets_one_turn_after_each_interval() {
        let mut throttle = Throttle::default();
        let holds =
            [0, 24, 25, 26, 50, 51].map(|ms| throttle.holds(Some(Reason::Replicas), Millis(ms)));
        assert_eq!(holds, [true, true, false, true, true, false]);
        assert!(
            throttle.holds(Some(Reason::Memory), Millis(60)) && !throttle.holds(None, Millis(61))
        );
    }
}
