//! In this module, a relay is a push that travels through an intermediate lane: the invalidation for a write that its
//! lane has yet to run, a message that a script publishes, or a redirected invalidation. A client's request can wait
//! until the relays that are currently in flight have been forwarded, without waiting for later ones.
//!
//! Time is divided into eras, which use two counters of relays in flight alternately. A new relay increments the
//! counter of the current era, and an era ends once the other counter is zero. After three eras have ended, each
//! counter has been observed at zero, so every earlier relay has been forwarded. Sleepable read-copy-update in Linux
//! uses the same technique.
//!
//! A waiting lane fences before it reads the era, and a lane that ends an era fences between reading the era and the
//! counter. One of them therefore sees the other's action: either the wait begins in the new era, or the counter
//! includes all relays that were in flight.

#[cfg(loom)]
use loom::sync::atomic::{AtomicUsize, Ordering, fence};
#[cfg(not(loom))]
use std::sync::atomic::{AtomicUsize, Ordering, fence};

/// Once this many eras have ended, every earlier relay has been forwarded.
const ERAS: usize = 3;

/// A token for a push that travels through a second lane, which calls `Relays::end` after forwarding it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Relay {
    half: usize,
}

/// The number of relays that a lane has received and not yet forwarded, for each of the two counters.
#[derive(Debug, Default)]
pub struct Taken([usize; 2]);

impl Taken {
    #[inline]
    pub fn add(&mut self, relay: Relay) {
        self.0[relay.half] += 1;
    }
}

/// The era in which a wait began.
#[derive(Clone, Copy, Debug)]
pub struct Era(usize);

/// The shared counters of all relays in flight between lanes.
#[derive(Debug)]
pub struct Relays {
    era: AtomicUsize,
    under_way: [AtomicUsize; 2],
}

impl Default for Relays {
    fn default() -> Self {
        Self { era: AtomicUsize::new(0), under_way: [AtomicUsize::new(0), AtomicUsize::new(0)] }
    }
}

impl Relays {
    /// Registers a new relay. Call this before sending any reply from which a client could learn of the change.
    pub fn begin(&self) -> Relay {
        let half = self.era.load(Ordering::Acquire) % 2;
        self.under_way[half].fetch_add(1, Ordering::AcqRel);
        Relay { half }
    }

    /// Marks these relays as forwarded, and resets `taken`.
    pub fn end(&self, taken: &mut Taken) {
        for (under_way, taken) in self.under_way.iter().zip(&mut taken.0) {
            if *taken > 0 {
                under_way.fetch_sub(std::mem::take(taken), Ordering::AcqRel);
            }
        }
    }

    /// Whether no relay is under way.
    pub fn is_empty(&self) -> bool {
        self.under_way.iter().all(|half| half.load(Ordering::Acquire) == 0)
    }

    #[inline]
    pub fn era(&self) -> Era {
        fence(Ordering::SeqCst);
        Era(self.era.load(Ordering::Acquire))
    }

    /// Returns whether all relays that were in flight at `since` have been forwarded. Advances the era where possible.
    pub fn have_passed(&self, since: Era) -> bool {
        loop {
            let era = self.era.load(Ordering::Acquire);
            if era.wrapping_sub(since.0) >= ERAS {
                return true;
            }
            let next = era.wrapping_add(1);
            fence(Ordering::SeqCst);
            if self.under_way[next % 2].load(Ordering::Acquire) > 0 {
                return false;
            }
            // If the exchange fails, another lane has already ended this era.
            let _ = self.era.compare_exchange(era, next, Ordering::AcqRel, Ordering::Relaxed);
        }
    }
}

#[cfg(all(test, not(loom)))]
mod tests {
    use super::*;

    #[test]
    fn a_wait_covers_only_earlier_relays() {
        let relays = Relays::default();
        assert!(relays.is_empty() && relays.have_passed(relays.era()));
        let (mut first, mut later) = (Taken::default(), Taken::default());
        first.add(relays.begin());
        let since = relays.era();
        assert!(!relays.have_passed(since));
        // At every moment some relay is under way.
        for _ in 0..5 {
            let mut next = Taken::default();
            next.add(relays.begin());
            assert!(!relays.have_passed(since));
            relays.end(&mut std::mem::replace(&mut later, next));
        }
        relays.end(&mut first);
        let mut rounds = 0;
        while !relays.have_passed(since) {
            let mut next = Taken::default();
            next.add(relays.begin());
            relays.end(&mut std::mem::replace(&mut later, next));
            rounds += 1;
            assert!(rounds <= ERAS, "it waits for those after it");
        }
        assert!(!relays.is_empty());
        relays.end(&mut later);
        assert!(relays.is_empty());
    }
}

/// These tests explore the interleavings with few preemptions, and all reorderings that the memory model allows in
/// them.
#[cfg(all(test, loom))]
mod loom_tests {
    use loom::sync::Arc;
    use loom::thread;

    use super::*;

    /// With more preemptions loom takes hours.
    const PREEMPTIONS_MAX: usize = 3;

    #[test]
    fn a_wait_ends_only_after_earlier_relays() {
        let mut model = loom::model::Builder::new();
        model.preemption_bound = Some(PREEMPTIONS_MAX);
        model.check(|| {
            let relays = Arc::new(Relays::default());
            // At stage 1 a client may know of the relay, and at stage 2 it has been forwarded.
            let stage = Arc::new(AtomicUsize::new(0));
            let lane = {
                let (relays, stage) = (Arc::clone(&relays), Arc::clone(&stage));
                thread::spawn(move || {
                    let mut taken = Taken::default();
                    taken.add(relays.begin());
                    stage.store(1, Ordering::Release);
                    stage.store(2, Ordering::Release);
                    relays.end(&mut taken);
                })
            };
            // Another lane ends eras, too.
            let other = {
                let relays = Arc::clone(&relays);
                thread::spawn(move || relays.have_passed(relays.era()))
            };
            let knows = stage.load(Ordering::Acquire) > 0;
            if relays.have_passed(relays.era()) && knows {
                assert_eq!(stage.load(Ordering::Acquire), 2);
            }
            lane.join().unwrap();
            other.join().unwrap();
        });
    }
}
