//! This module gives the blocks of all lanes of a node one order (`docs/decisions/order.md`). It imports only
//! `mailbox`, so that `loom/` can build it.
//!
//! ```text
//! sender:  publish the watermarks of all recipients ─▶ draw a sequence number ─▶ push the blocks
//! reader:  load the counter, which is its horizon ─▶ load the watermarks ─▶ take blocks, and run them by number
//! ```
//! A watermark announces how many blocks a sender will push to a mailbox. A reader that has seen a number also sees the
//! watermarks of that number's blocks, so it can tell whether any of them is still missing.

#[cfg(loom)]
use loom::sync::atomic::{AtomicU64, Ordering};
#[cfg(not(loom))]
use std::sync::atomic::{AtomicU64, Ordering};

use crate::mailbox::Receiver;

/// The position, in the node-wide order, of the blocks that one lane has sent in one turn. The first is 1.
pub type SequenceNumber = u64;

/// The last number that a lane of the node has drawn. It has a pair of cache lines to itself.
#[derive(Default)]
#[repr(align(128))]
pub struct Counter(AtomicU64);

impl Counter {
    /// Allocates the next sequence number. The caller must already have published the watermarks of its blocks.
    #[inline]
    pub fn draw(&self) -> SequenceNumber {
        self.0.fetch_add(1, Ordering::Release) + 1
    }

    #[inline]
    pub fn horizon(&self) -> SequenceNumber {
        self.0.load(Ordering::Acquire)
    }
}

/// The number up to which a reader has taken all blocks of one sender.
#[derive(Clone, Copy, Default)]
pub struct Frontier(SequenceNumber);

impl Frontier {
    /// Takes up to `room` blocks and passes them to `keep`, which returns their numbers. Returns the new frontier.
    /// `horizon` is the counter's value, loaded before the call. The frontier stays below it if an announced block is
    /// missing.
    #[inline]
    pub fn advance<T>(
        &mut self,
        receiver: &mut Receiver<T>,
        horizon: SequenceNumber,
        room: usize,
        mut keep: impl FnMut(T) -> SequenceNumber,
    ) -> SequenceNumber {
        let watermark = receiver.watermark();
        for block in std::iter::from_fn(|| receiver.pop()).take(room) {
            // The next block may have the same number, so only the lower numbers are known to be complete.
            self.0 = self.0.max(keep(block) - 1);
        }
        if receiver.has_taken(watermark) {
            self.0 = self.0.max(horizon);
        }
        self.0
    }
}

#[cfg(all(test, loom))]
mod loom_tests {
    use loom::sync::Arc;
    use loom::thread;

    use super::*;
    use crate::mailbox::channel;

    /// Two lanes send a block each, while a third takes all that it can.
    fn exchange(announces_first: bool, loads_counter_first: bool) {
        // Three threads: all interleavings with up to three preemptions.
        let mut model = loom::model::Builder::new();
        model.preemption_bound = Some(3);
        model.check(move || {
            let counter = Arc::new(Counter::default());
            let (senders, mut receivers): (Vec<_>, Vec<_>) = (0..2).map(|_| channel(1)).unzip();
            let shared = Arc::clone(&counter);
            let reader = thread::spawn(move || {
                let (mut taken, early) = (Vec::new(), shared.horizon());
                let mut complete = u64::MAX;
                for receiver in &mut receivers {
                    complete =
                        complete.min(Frontier::default().advance(receiver, early, 1, |number| {
                            taken.push(number);
                            number
                        }));
                }
                if !loads_counter_first && complete == early {
                    complete = shared.horizon();
                }
                (taken, complete)
            });
            let send = |mut sender: crate::mailbox::Sender<u64>| {
                let counter = Arc::clone(&counter);
                thread::spawn(move || {
                    let early = (!announces_first).then(|| counter.draw());
                    sender.watermark(1);
                    sender.push(early.unwrap_or_else(|| counter.draw())).unwrap();
                })
            };
            for thread in senders.into_iter().map(send).collect::<Vec<_>>() {
                thread.join().unwrap();
            }
            let (taken, complete) = reader.join().unwrap();
            drop(counter);
            assert!((1..=complete).all(|number| taken.contains(&number)), "a block was passed");
        });
    }

    #[test]
    fn a_reader_has_every_block_up_to_its_frontiers() {
        exchange(true, true);
    }

    #[test]
    #[should_panic(expected = "a block was passed")]
    fn a_sender_must_announce_before_it_draws() {
        exchange(false, true);
    }

    #[test]
    #[should_panic(expected = "a block was passed")]
    fn a_reader_must_load_the_counter_before_the_watermarks() {
        exchange(true, false);
    }
}
