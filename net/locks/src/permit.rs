//! The permit allows one command at a time, across all lanes, to keep its slots while it asks for more. A script needs
//! it if it has written and may touch undeclared keys, and so does a command that has repeatedly failed to get its
//! slots. This module grants the permit; the held slots are in `locks`.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use ringlane_base::LaneId;
use ringlane_message::slots::Holder;

/// Identifies a command that has or awaits the permit, by its lane and its id on that lane.
pub type Holding = (LaneId, Holder);

const FREE: u8 = 0;
const TAKEN: u8 = 1;
/// The permit is taken, and another command waits for it.
const WANTED: u8 = 2;

/// All lanes share one permit. Taking it or giving it back is one atomic operation while no command waits for it.
#[derive(Default)]
pub struct Permit {
    /// Changes from and to `WANTED` only under the lock of `waiting`.
    state: AtomicU8,
    /// The waiters in order of arrival. The queue is bounded by the number of commands in progress.
    waiting: Mutex<VecDeque<Holding>>,
}

impl Permit {
    #[inline]
    pub fn is_taken(&self) -> bool {
        self.state.load(Ordering::Relaxed) != FREE
    }

    /// Takes the permit if it is free. Returns whether it succeeded.
    #[inline]
    pub fn try_take(&self) -> bool {
        let taken = self.state.compare_exchange(FREE, TAKEN, Ordering::Acquire, Ordering::Relaxed);
        taken.is_ok()
    }

    /// Takes the permit and returns true, or queues the command. When its turn comes, `give_back` hands it the permit
    /// and returns it.
    pub fn take_or_wait(&self, holding: Holding) -> bool {
        let mut waiting = self.waiting();
        loop {
            if self.try_take() {
                return true;
            }
            let (from, to) = (TAKEN, WANTED);
            let noted = self.state.compare_exchange(from, to, Ordering::Relaxed, Ordering::Relaxed);
            if matches!(noted, Ok(_) | Err(WANTED)) {
                waiting.push_back(holding);
                return false;
            }
        }
    }

    /// Releases the permit. If a command was waiting, returns it as the new holder, which the caller must notify.
    #[inline]
    pub fn give_back(&self) -> Option<Holding> {
        let freed = self.state.compare_exchange(TAKEN, FREE, Ordering::Release, Ordering::Relaxed);
        if freed.is_ok() { None } else { Some(self.hand_over()) }
    }

    #[cold]
    fn hand_over(&self) -> Holding {
        let mut waiting = self.waiting();
        let next = waiting.pop_front().expect("a command waits, or the permit would be free");
        if waiting.is_empty() {
            self.state.store(TAKEN, Ordering::Relaxed);
        }
        next
    }

    fn waiting(&self) -> MutexGuard<'_, VecDeque<Holding>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::UnsafeCell;
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn waiting_commands_get_the_permit_in_order() {
        let permit = Permit::default();
        let holding = |number| (LaneId(number), Holder::Coordinator(u32::from(number)));
        assert!(permit.try_take() && !permit.try_take());
        assert!(!permit.take_or_wait(holding(1)) && !permit.take_or_wait(holding(2)));
        assert_eq!(permit.give_back(), Some(holding(1)));
        assert!(!permit.try_take(), "it was handed over");
        assert!(!permit.take_or_wait(holding(3)));
        assert_eq!([permit.give_back(), permit.give_back()], [Some(holding(2)), Some(holding(3))]);
        assert_eq!(permit.give_back(), None);
        assert!(permit.take_or_wait(holding(4)));
        assert_eq!(permit.give_back(), None);
    }

    /// A number that only the holder of the permit may change.
    struct Guarded(Permit, UnsafeCell<u64>);
    // SAFETY: the permit admits one thread at a time, which is what the test is about.
    unsafe impl Sync for Guarded {}

    #[test]
    fn the_permit_is_exclusive_across_threads() {
        const THREADS: u16 = 4;
        const ROUNDS: u64 = 20_000;
        let guarded = Guarded(Permit::default(), UnsafeCell::new(0));
        let (senders, receivers): (Vec<_>, Vec<_>) = (0..THREADS).map(|_| mpsc::channel()).unzip();
        std::thread::scope(|scope| {
            for (lane, told) in receivers.into_iter().enumerate() {
                let (guarded, senders) = (&guarded, senders.clone());
                scope.spawn(move || {
                    for round in 0..ROUNDS {
                        let holding = (LaneId(lane as u16), Holder::Coordinator(round as u32));
                        if !guarded.0.take_or_wait(holding) {
                            assert_eq!(told.recv(), Ok(holding));
                        }
                        // SAFETY: this thread has the permit.
                        unsafe { *guarded.1.get() += 1 };
                        if let Some(next) = guarded.0.give_back() {
                            senders[next.0.index()].send(next).expect("it waits");
                        }
                    }
                });
            }
        });
        assert_eq!(guarded.1.into_inner(), u64::from(THREADS) * ROUNDS);
        assert!(guarded.0.try_take());
    }
}
