//! Puts the changes of a node's lanes into one order. It knows neither replicas nor files.
//!
//! Lanes number their items from one counter. A command that has changed several lanes draws one number, and each of
//! those lanes contributes a part with it. Items leave in the order of their numbers, and only with all their parts,
//! so every prefix of the output is a state that clients could have seen.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};

use ringlane_cluster_core::rules::{Rule, holds};

/// A place in the order. The first item has number 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Number(pub u64);

/// A number, and how many parts will arrive with it. All of them must, even if they are empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StreamTicket {
    number: Number,
    parts: usize,
}

impl StreamTicket {
    pub fn number(self) -> Number {
        self.number
    }
}

/// The counter that the lanes of a node share.
#[derive(Debug, Default)]
#[repr(align(128))]
pub struct Counter(AtomicU64);

impl Counter {
    pub fn draw(&self, parts: usize) -> StreamTicket {
        debug_assert!(parts > 0, "a number without parts would never arrive");
        StreamTicket { number: Number(self.0.fetch_add(1, Ordering::AcqRel) + 1), parts }
    }

    /// The last number that has been drawn.
    pub fn last(&self) -> Number {
        Number(self.0.load(Ordering::Acquire))
    }
}

/// Collects parts that arrive in any order.
pub struct Sequencer<T> {
    /// Every number up to this one has left.
    done: Number,
    /// One entry for each of the following numbers.
    waiting: VecDeque<Waiting<T>>,
}

struct Waiting<T> {
    parts: Vec<T>,
    /// The parts that have not arrived, or `None` before the first.
    missing: Option<usize>,
}

impl<T> Default for Sequencer<T> {
    fn default() -> Self {
        Self { done: Number::default(), waiting: VecDeque::new() }
    }
}

impl<T> Sequencer<T> {
    pub fn push(&mut self, ticket: StreamTicket, part: T) {
        let index = (ticket.number.0 - self.done.0 - 1) as usize;
        if index >= self.waiting.len() {
            self.waiting.resize_with(index + 1, || Waiting { parts: Vec::new(), missing: None });
        }
        let waiting = &mut self.waiting[index];
        waiting.parts.push(part);
        waiting.missing = Some(waiting.missing.unwrap_or(ticket.parts) - 1);
    }

    /// Returns all parts of the next number, if they have arrived.
    pub fn pop(&mut self) -> Option<Vec<T>> {
        if self.waiting.front()?.missing == Some(0) {
            self.done.0 += 1;
            return self.waiting.pop_front().map(|waiting| waiting.parts);
        }
        // With both rules, nothing else may leave.
        let reach = if holds(Rule::OrderOfNumbers) { 1 } else { usize::MAX };
        let mut begun = self.waiting.iter_mut().take(reach).filter(|it| !it.parts.is_empty());
        let early = begun.find(|it| it.missing == Some(0) || !holds(Rule::AllParts))?;
        Some(std::mem::take(&mut early.parts))
    }

    /// Every number up to this one has left.
    pub fn done(&self) -> Number {
        self.done
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_leave_complete_and_in_order_however_they_arrive() {
        for seed in 0..200 {
            let (mut rng, counter) = (fastrand::Rng::with_seed(seed), Counter::default());
            let tickets: Vec<StreamTicket> =
                (0..20).map(|_| counter.draw(rng.usize(1..4))).collect();
            let expected: Vec<Vec<StreamTicket>> =
                tickets.iter().map(|it| vec![*it; it.parts]).collect();
            let mut arrivals = expected.concat();
            rng.shuffle(&mut arrivals);
            let (mut sequencer, mut output) = (Sequencer::default(), Vec::new());
            for ticket in arrivals {
                sequencer.push(ticket, ticket);
                output.extend(std::iter::from_fn(|| sequencer.pop()));
            }
            assert_eq!((output, sequencer.done()), (expected, counter.last()), "seed {seed}");
        }
    }
}
