//! This module decides whether a coordinator asks its lanes at once or one after another. Asking at once saves waiting,
//! but a refusal costs further messages. A lane therefore asks in order while most of its recent attempts were refused.

/// While a lane asks in order, one command in so many still asks at once, to notice when the contention ends.
const TRIAL_INTERVAL: u8 = 16;

#[derive(Default)]
pub struct Contention {
    /// A bit for each of the last attempts, which is set if a lane refused it.
    refusals: u16,
    /// The commands since the last trial.
    in_order: u8,
}

impl Contention {
    /// Whether the next command asks all its lanes at once.
    #[inline]
    pub fn asks_at_once(&mut self) -> bool {
        if self.refusals.count_ones() <= u16::BITS / 2 {
            return true;
        }
        self.in_order = (self.in_order + 1) % TRIAL_INTERVAL;
        self.in_order == 0
    }

    /// Notes the outcome of asking all lanes of a command at once.
    #[inline]
    pub fn note_attempt(&mut self, was_refused: bool) {
        self.refusals = self.refusals << 1 | u16::from(was_refused);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs commands whose attempts all have this outcome, and counts those that ask at once.
    fn attempts(contention: &mut Contention, commands: usize, are_refused: bool) -> usize {
        let asks = |_: &usize| {
            let at_once = contention.asks_at_once();
            if at_once {
                contention.note_attempt(are_refused);
            }
            at_once
        };
        (0..commands).filter(asks).count()
    }

    #[test]
    fn a_lane_asks_in_order_while_most_attempts_are_refused() {
        let mut contention = Contention::default();
        assert_eq!(attempts(&mut contention, 100, false), 100);
        assert_eq!(attempts(&mut contention, 9, true), 9);
        assert_eq!(attempts(&mut contention, 160, true), 10);
        assert_eq!(attempts(&mut contention, 128, false), 8);
        assert_eq!(attempts(&mut contention, 100, false), 100);
    }
}
