//! This state machine drives a command's lock requests. It knows no particular lanes or slots: it takes each answer and
//! returns the next step. Every request is sent to all of the command's lanes at once.
//!
//! A command with very many slots would stall most others while it queued behind a slow one, so it first waits, without
//! locking, until the slots are free. If the script with the permit needs more slots, a command that waits for that
//! script releases its locks and retries. After `ROUNDS_MAX` such attempts, the command requests the permit for itself,
//! so it cannot starve.

use ringlane_hooks::threshold::Threshold;
use ringlane_message::slots::{Answer, Ask};

const ROUNDS_MAX: Threshold = Threshold::new(4, 2).with_salt(35);

/// A command with at least this many slots waits for them to be free before it queues for them.
const WIDE_SLOTS_MIN: Threshold = Threshold::new(256, 4).with_salt(28);

/// The next step of a command that asks for slots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// Wait for the permit.
    Permit,
    Ask(Ask),
    /// All slots are taken.
    Taken,
}

#[derive(Clone, Copy, Debug)]
pub struct SlotAcquire {
    lanes: usize,
    next: Next,
    /// The number of lanes that have answered in this round.
    answers: usize,
    gives_way: bool,
    rounds: usize,
    has_permit: bool,
}

impl SlotAcquire {
    /// Starts the acquisition for a command that involves `lanes` lanes and locks `slots` whole slots.
    #[inline]
    pub fn new(lanes: usize, slots: usize) -> Self {
        let ask = if slots >= WIDE_SLOTS_MIN.get() { Ask::Look } else { Ask::Take };
        let next = if lanes == 0 { Next::Taken } else { Next::Ask(ask) };
        Self { lanes, next, answers: 0, gives_way: false, rounds: 0, has_permit: false }
    }

    /// Starts the acquisition for a command that must never be made to release its slots and retry, and so needs the
    /// permit first.
    pub fn with_permit(lanes: usize) -> Self {
        Self { next: Next::Permit, ..Self::new(lanes, 0) }
    }

    /// Returns the state of a command that already has the permit and all its slots.
    #[inline]
    pub fn all_taken() -> Self {
        Self { has_permit: true, ..Self::new(0, 0) }
    }

    #[inline]
    pub fn next(&self) -> Next {
        self.next
    }

    /// Records a lane's answer. Returns whether the command must now release all locks that it has been granted.
    pub fn answered(&mut self, answer: Answer) -> bool {
        self.gives_way |= answer == Answer::GaveWay;
        self.answers += 1;
        if self.answers < self.lanes {
            return self.gives_way;
        }
        self.answers = 0;
        self.rounds += usize::from(self.gives_way);
        self.next = if self.gives_way && self.rounds >= ROUNDS_MAX.get() {
            Next::Permit
        } else if self.gives_way || answer == Answer::Free {
            Next::Ask(Ask::Take)
        } else {
            Next::Taken
        };
        std::mem::take(&mut self.gives_way)
    }

    /// Whether some lanes have answered, and others have not.
    pub fn awaits_answers(&self) -> bool {
        self.answers > 0
    }

    /// Records that the command has received the permit.
    pub fn permit(&mut self) {
        debug_assert_eq!(self.next, Next::Permit, "it has waited for it");
        *self = Self { has_permit: true, ..Self::new(self.lanes, 0) };
    }

    pub fn has_permit(&self) -> bool {
        self.has_permit
    }

    /// Records that the command has ended. Returns whether it must release the permit.
    pub fn end_permit(&mut self) -> bool {
        std::mem::take(&mut self.has_permit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_with_very_many_slots_looks_first() {
        let mut command = SlotAcquire::new(2, WIDE_SLOTS_MIN.get());
        for (ask, answer) in [(Ask::Look, Answer::Free), (Ask::Take, Answer::Taken)] {
            assert_eq!(command.next(), Next::Ask(ask));
            assert!(!command.answered(answer) && command.awaits_answers());
            assert!(!command.answered(answer) && !command.awaits_answers());
        }
        assert_eq!(command.next(), Next::Taken);
    }

    #[test]
    fn a_command_that_keeps_giving_way_asks_for_the_permit() {
        let mut command = SlotAcquire::new(3, 3);
        for _ in 0..ROUNDS_MAX.get() {
            assert_eq!(command.next(), Next::Ask(Ask::Take));
            let answers = [Answer::Taken, Answer::GaveWay, Answer::Taken];
            assert_eq!(answers.map(|it| command.answered(it)), [false, true, true]);
        }
        assert_eq!(command.next(), Next::Permit);
        command.permit();
        assert_eq!(command.next(), Next::Ask(Ask::Take));
        assert!(command.end_permit() && !command.end_permit());
    }
}
