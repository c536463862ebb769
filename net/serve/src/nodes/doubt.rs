//! This file tells when a lane is *in doubt*: it has been paused, or its node has been without a lease. Its clients may have
//! given up meanwhile and repeated their writes at other nodes, so the writes of closed connections must not begin.

use ringlane_base::Millis;

/// A lane at rest looks at the clock twice as often as this.
const PAUSE_MS_MIN: u64 = 1000;

/// The time in which a lane reads what has piled up in its sockets.
const DOUBT_MS: u64 = 2000;

#[derive(Default)]
pub struct Doubt {
    has_had_lease: bool,
    until: Millis,
}

impl Doubt {
    /// Takes the lane's last two readings of the clock. Returns whether it is in doubt.
    #[inline]
    pub fn follow(&mut self, has_lease: bool, before: Millis, now: Millis) -> bool {
        if (!has_lease || now >= before.plus(PAUSE_MS_MIN)) && self.has_had_lease {
            self.until = now.plus(DOUBT_MS);
        }
        self.has_had_lease |= has_lease;
        now < self.until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_and_a_lost_lease_cause_doubt_for_a_while() {
        let (mut doubt, mut before) = (Doubt::default(), Millis(0));
        for (ms, has_lease, expected) in [
            (5000, false, false),
            (5500, true, false),
            (6500, true, true),
            (7400, true, true),
            (8300, true, true),
            (8500, true, false),
            (8600, false, true),
        ] {
            let before = std::mem::replace(&mut before, Millis(ms));
            assert_eq!(doubt.follow(has_lease, before, Millis(ms)), expected, "{ms}");
        }
    }
}
