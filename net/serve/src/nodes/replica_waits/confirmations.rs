//! This file finds out that the old writes of a lane's connections are replicated, although no client has asked. A
//! failover then does not put them in doubt, and the next WAIT of a pooled connection is not answered with 0 for them.
//!
//! ```text
//! sweep the connections ─▶ pause ─▶ ask the primaries once for all of them ─▶ sweep again, with the answers
//! ```

use std::ops::Range;

use ringlane_base::{Millis, ShardSet};
use ringlane_session::written::Written;

/// The pause between a sweep and its questions. It makes them rare, and keeps young writes out of them.
const PAUSE_MS: u64 = 3000;

/// How long the primaries have to answer. It is far less than a failover takes, so that a sweep comes before that.
pub const ANSWER_MS: u64 = 250;

/// The places of the table of connections that one turn sweeps.
const PLACES_PER_TURN_MAX: usize = 256;

/// What the lane has to do in this turn.
#[derive(Debug, PartialEq, Eq)]
pub enum Due {
    /// Call `sweep` for the connections at these places.
    Sweep(Range<usize>),
    /// Ask the primaries of these shards whether all replicas have their writes so far.
    Ask(ShardSet),
}

#[derive(Clone, Copy)]
enum Stage {
    Sweeps { next: usize },
    Pauses { since: Millis },
    Asks,
}

pub struct Confirmations {
    stage: Stage,
    /// The shards that the next questions are about.
    wanted: ShardSet,
    /// The unanswered questions, by the numbers of their gathers.
    asked: Vec<(u32, ShardSet)>,
    asked_at: Millis,
    confirmed: ShardSet,
}

impl Default for Confirmations {
    fn default() -> Self {
        let (wanted, asked, asked_at, confirmed) = Default::default();
        Self { stage: Stage::Asks, wanted, asked, asked_at, confirmed }
    }
}

impl Confirmations {
    /// `places` is the size of the table of connections.
    #[inline]
    pub fn take_due(&mut self, places: usize, now: Millis) -> Option<Due> {
        let next = match self.stage {
            Stage::Pauses { since } if now.since(since) < PAUSE_MS => return None,
            Stage::Pauses { .. } => {
                (self.stage, self.asked_at) = (Stage::Asks, now);
                self.confirmed = ShardSet::default();
                return Some(Due::Ask(std::mem::take(&mut self.wanted)));
            }
            Stage::Asks if now.since(self.asked_at) < ANSWER_MS => return None,
            Stage::Asks => 0,
            Stage::Sweeps { next } => next,
        };
        self.asked.clear();
        let end = places.min(next + PLACES_PER_TURN_MAX);
        self.stage =
            if end < places { Stage::Sweeps { next: end } } else { Stage::Pauses { since: now } };
        Some(Due::Sweep(next..end))
    }

    /// `is_idle` means that all commands of the connection have run.
    pub fn sweep(&mut self, written: &mut Written, is_idle: bool, now: Millis) {
        written.note_confirmed(self.confirmed, self.asked_at);
        if is_idle {
            written.note_answered(now);
        }
        self.wanted = self.wanted | written.answered();
    }

    pub fn note_asked(&mut self, gather: u32, shards: ShardSet) {
        self.asked.push((gather, shards));
    }

    /// Takes an answer, which may be to a client's question instead.
    pub fn on_answer(&mut self, gather: u32, is_confirmed: bool) {
        let Some(at) = self.asked.iter().position(|(of, _)| *of == gather) else { return };
        let (_, shards) = self.asked.swap_remove(at);
        if is_confirmed {
            self.confirmed = self.confirmed | shards;
        }
    }
}

#[cfg(test)]
mod tests {
    use ringlane_base::Shard;

    use super::*;

    /// Runs a round that begins with a sweep at this time, in which the primary answers as given.
    fn round(it: &mut Confirmations, written: &mut Written, now: u64, answer: Option<bool>) {
        assert_eq!(it.take_due(1, Millis(now)), Some(Due::Sweep(0..1)));
        it.sweep(written, true, Millis(now));
        assert_eq!(it.take_due(1, Millis(now + PAUSE_MS - 1)), None);
        let Some(Due::Ask(shards)) = it.take_due(1, Millis(now + PAUSE_MS)) else { panic!("asks") };
        it.note_asked(now as u32, shards);
        if let Some(is_confirmed) = answer {
            it.on_answer(now as u32, is_confirmed);
        }
    }

    #[test]
    fn a_write_is_confirmed_only_by_a_timely_answer_to_a_later_question() {
        let (mut it, mut written) = (Confirmations::default(), Written::default());
        round(&mut it, &mut written, 10_000, Some(true));
        written.insert(Shard::FIRST);
        round(&mut it, &mut written, 20_000, None);
        round(&mut it, &mut written, 30_000, Some(false));
        it.on_answer(20_000, true);
        round(&mut it, &mut written, 40_000, Some(true));
        assert!(written.unconfirmed().has(Shard::FIRST));
        round(&mut it, &mut written, 50_000, None);
        assert!(written.unconfirmed().is_empty());
    }

    #[test]
    fn a_sweep_takes_several_turns_and_leaves_the_writes_of_busy_connections() {
        let (mut it, mut written) = (Confirmations::default(), Written::default());
        let (places, now) = (PLACES_PER_TURN_MAX + 1, Millis(10_000));
        written.insert(Shard::FIRST);
        assert_eq!(it.take_due(places, now), Some(Due::Sweep(0..PLACES_PER_TURN_MAX)));
        it.sweep(&mut written, false, now);
        assert_eq!(it.take_due(places, now), Some(Due::Sweep(PLACES_PER_TURN_MAX..places)));
        assert_eq!(it.take_due(places, now.plus(PAUSE_MS)), Some(Due::Ask(ShardSet::default())));
    }
}
