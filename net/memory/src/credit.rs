//! A lane's credit is the memory that it has reserved from the node's account and has not allocated yet. The allocator
//! counts what the lane takes, whatever it is for. While a reservation does not fit, the credit is closed and the lane's
//! clients' commands wait. Replies, evictions, replication and heartbeats never wait for it.

use std::sync::atomic::{Ordering, fence};

use crate::account::{Account, Standing};
use crate::shared::LaneMemory;

#[derive(Debug, Default)]
pub struct Credit {
    /// `thread_allocated` when the credit was last charged.
    taken: usize,
    left: usize,
    /// The number of the last measurement that the lane has seen.
    measurement: usize,
    is_closed: bool,
    /// What short commands may still allocate while the credit is closed.
    left_for_short: usize,
}

impl Credit {
    /// Whether pipelines and long commands must wait.
    #[inline]
    pub fn is_closed(&self) -> bool {
        self.is_closed
    }

    /// Whether short commands must wait too, because they have turned out to need memory.
    #[inline]
    pub fn stops_short_commands(&self) -> bool {
        self.is_closed && self.left_for_short == 0
    }

    /// Notes what commands have allocated while the credit is closed.
    pub fn note_short_commands(&mut self, bytes: usize) {
        self.left_for_short = self.left_for_short.saturating_sub(bytes);
    }

    /// Goes on from the total of the thread that now runs the lane. Returns the last total that was charged.
    #[inline]
    pub fn replace_reading(&mut self, taken: usize) -> usize {
        std::mem::replace(&mut self.taken, taken)
    }

    /// Leaves out bytes that this thread has allocated on the credit of another lane.
    #[inline]
    pub fn exempt(&mut self, bytes: usize) {
        self.taken = self.taken.wrapping_add(bytes);
    }

    /// Charges what the lane has allocated since the last call; `taken` is its total. Returns true if that closes the
    /// credit. The keeper then wakes the lane after its next measurement.
    #[inline]
    pub fn charge(&mut self, taken: usize, account: &Account, lane: &LaneMemory) -> bool {
        let bytes = taken.wrapping_sub(std::mem::replace(&mut self.taken, taken));
        if bytes <= self.left && account.standing() < Standing::Overdrawn {
            self.left -= bytes;
            return false;
        }
        self.reserve(bytes, account, lane)
    }

    #[cold]
    fn reserve(&mut self, bytes: usize, account: &Account, lane: &LaneMemory) -> bool {
        let fits = if let Some(left) = self.left.checked_sub(bytes) {
            self.left = left;
            account.has_room()
        } else {
            let step = account.step();
            account.reserve(bytes - std::mem::replace(&mut self.left, step) + step)
        };
        if fits || self.is_closed {
            return false;
        }
        if account.standing() < Standing::Overdrawn {
            account.wake_keeper();
        }
        self.left_for_short = account.step();
        self.is_closed = keeps_waiting(account, lane);
        self.is_closed
    }

    /// Returns the standing of the account if there has been a measurement since the last call. The credit opens if that
    /// has found room.
    #[inline]
    pub fn follow(&mut self, account: &Account, lane: &LaneMemory) -> Option<Standing> {
        let measurement = account.measurements();
        if std::mem::replace(&mut self.measurement, measurement) == measurement {
            return None;
        }
        self.is_closed = self.is_closed && keeps_waiting(account, lane);
        Some(account.standing())
    }
}

/// Asks to be woken, and returns whether the account still has no room.
fn keeps_waiting(account: &Account, lane: &LaneMemory) -> bool {
    if account.has_room() {
        return false;
    }
    lane.waits_for_memory.store(true, Ordering::Relaxed);
    // The keeper grants, fences, and then reads which lanes wait, so at least one side sees the other.
    fence(Ordering::SeqCst);
    !account.has_room()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::account::Grant;

    #[test]
    fn the_credit_is_closed_from_a_reservation_that_does_not_fit_until_there_is_room() {
        let (account, lane, mut credit) =
            (Account::default(), LaneMemory::default(), Credit::default());
        let grant = |standing, room| {
            let grant = Grant { standing, room, measure_after: 500, step: 100 };
            account.grant(account.begin_measurement(), grant);
        };
        grant(Standing::Within, 1000);
        assert_eq!(credit.follow(&account, &lane), Some(Standing::Within));
        assert!(!credit.charge(800, &account, &lane) && !credit.charge(900, &account, &lane));
        assert!(
            credit.charge(901, &account, &lane)
                && lane.waits_for_memory.swap(false, Ordering::Relaxed)
        );
        credit.note_short_commands(99);
        assert!(!credit.stops_short_commands());
        credit.note_short_commands(1);
        assert!(credit.stops_short_commands());

        grant(Standing::Overdrawn, 0);
        assert_eq!(credit.follow(&account, &lane), Some(Standing::Overdrawn));
        assert!(credit.stops_short_commands() && lane.waits_for_memory.load(Ordering::Relaxed));
        assert_eq!(credit.follow(&account, &lane), None);
        grant(Standing::Within, 1000);
        credit.follow(&account, &lane);
        assert!(!credit.is_closed() && !credit.stops_short_commands());

        // A lane that has allocated nothing waits too, because its commands may make others allocate.
        grant(Standing::Overdrawn, 0);
        assert!(credit.charge(901, &account, &lane));
    }
}
