//! Counts the requests of a node's memcached clients by their outcomes.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::replies::Outcome;

/// What `stats` counts a request as.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tally {
    Nothing,
    Get,
    Touch,
    /// As in memcached, a miss of `mg` with `T` counts as that of a read.
    TouchIfFound,
    Store,
    Cas,
    TooLarge,
    Delete,
    Increment,
    Decrement,
    Flush,
    Examine,
    Login,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Counter {
    GetHits,
    GetMisses,
    TouchHits,
    TouchMisses,
    Sets,
    Stored,
    CasHits,
    CasMisses,
    CasBadValues,
    TooLarge,
    NoMemory,
    DeleteHits,
    DeleteMisses,
    IncrementHits,
    IncrementMisses,
    DecrementHits,
    DecrementMisses,
    Flushes,
    Examinations,
    Logins,
    FailedLogins,
}

const COUNTERS: usize = Counter::FailedLogins as usize + 1;

/// The fields of `INFO` that `stats reset` sets to zero for `stats`. `INFO` itself keeps counting.
const RESET_FIELDS: [&str; 6] = [
    "total_connections_received",
    "rejected_connections",
    "total_net_input_bytes",
    "total_net_output_bytes",
    "evicted_keys",
    "expired_keys",
];

/// Only its lane writes these counters, and they share no cache line with those of another.
#[derive(Debug, Default)]
#[repr(align(128))]
struct LaneCounters([AtomicU64; COUNTERS]);

/// The counts at the last reset.
#[derive(Debug, Default)]
struct Baseline {
    counters: [u64; COUNTERS],
    /// The process that `fields` came from. In the layout `single`, the current primary answers `INFO`.
    run_id: String,
    fields: [u64; RESET_FIELDS.len()],
}

/// The counters of one node.
#[derive(Debug)]
pub struct Statistics {
    lanes: Box<[LaneCounters]>,
    baseline: Mutex<Baseline>,
}

impl Statistics {
    pub fn new(lanes: usize) -> Self {
        let lanes = (0..lanes).map(|_| LaneCounters::default()).collect();
        Self { lanes, baseline: Mutex::default() }
    }

    /// Starts again from zero, when the counters of `INFO` do.
    pub fn reset(&self) {
        self.reset_at("", |_| 0);
    }

    /// Starts again from zero, when the fields of `INFO` have these values.
    pub(crate) fn reset_at(&self, run_id: &str, field: impl Fn(&str) -> u64) {
        let counters = std::array::from_fn(|index| self.total(index));
        *self.baseline() =
            Baseline { counters, run_id: run_id.to_owned(), fields: RESET_FIELDS.map(field) };
    }

    pub(crate) fn get(&self, counter: Counter) -> u64 {
        let before = self.baseline().counters[counter as usize];
        self.total(counter as usize).saturating_sub(before)
    }

    /// Returns the part of the value of a field of `INFO` that has been added since the last reset.
    pub(crate) fn since_reset(&self, run_id: &str, field: &str, value: u64) -> u64 {
        let baseline = self.baseline();
        let index = RESET_FIELDS.iter().position(|it| *it == field);
        let before =
            index.filter(|_| baseline.run_id == run_id).map_or(0, |it| baseline.fields[it]);
        value.checked_sub(before).unwrap_or(value)
    }

    #[inline]
    pub(crate) fn count(&self, lane: usize, tally: Tally, outcome: Outcome) {
        let add = |counter: Counter| {
            let cell = &self.lanes[lane].0[counter as usize];
            cell.store(cell.load(Ordering::Relaxed) + 1, Ordering::Relaxed);
        };
        let is_done = outcome == Outcome::Done;
        let add_lookup = |hits, misses| match outcome {
            Outcome::Done => add(hits),
            Outcome::Missing => add(misses),
            _ => {}
        };
        match tally {
            Tally::Nothing => {}
            Tally::Get => add(if is_done { Counter::GetHits } else { Counter::GetMisses }),
            Tally::Touch => add(if is_done { Counter::TouchHits } else { Counter::TouchMisses }),
            Tally::TouchIfFound => {
                add(if is_done { Counter::TouchHits } else { Counter::GetMisses });
            }
            Tally::Store | Tally::Cas if outcome == Outcome::OutOfMemory => add(Counter::NoMemory),
            Tally::Store | Tally::Cas => {
                add(Counter::Sets);
                if is_done {
                    add(Counter::Stored);
                }
                if outcome == Outcome::OtherCas && tally == Tally::Cas {
                    add(Counter::CasBadValues);
                } else if tally == Tally::Cas {
                    add_lookup(Counter::CasHits, Counter::CasMisses);
                }
            }
            Tally::TooLarge => add(Counter::TooLarge),
            Tally::Delete => add_lookup(Counter::DeleteHits, Counter::DeleteMisses),
            Tally::Increment => add_lookup(Counter::IncrementHits, Counter::IncrementMisses),
            Tally::Decrement => add_lookup(Counter::DecrementHits, Counter::DecrementMisses),
            Tally::Flush => add(Counter::Flushes),
            Tally::Examine => add(Counter::Examinations),
            Tally::Login => {
                add(Counter::Logins);
                if !is_done {
                    add(Counter::FailedLogins);
                }
            }
        }
    }

    fn total(&self, index: usize) -> u64 {
        self.lanes.iter().map(|lane| lane.0[index].load(Ordering::Relaxed)).sum()
    }

    fn baseline(&self) -> MutexGuard<'_, Baseline> {
        self.baseline.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
