//! Decides when a voter starts a Raft election and when a leader falls silent, which amounts to pre-vote and
//! check-quorum. A voter that returns must not unseat a leader that all others can reach. A leader that can send but
//! not receive must not keep the others from electing a new one.
//!
//! ```text
//! voter:  no leader for 0.5 s plus jitter ─▶ pre-vote              ─▶ a majority has no leader ─▶ start an election
//! leader: no majority for 1 s             ─▶ fall silent, pre-vote ─▶ a majority has no leader ─▶ resume
//! ```
//! Three things stretch both times: a longer `failure-timeout`, ticks that come late because the node is short of
//! CPU, and elections that follow each other quickly because none has time to finish.

use ringlane_base::Millis;

use crate::settings::FailureTimeout;

/// A leader that has been silent for this long counts as lost.
pub const QUIET_MS: u64 = 500;

/// The maximum random jitter, which keeps voters from splitting the vote.
const DRAWN_MS: u64 = 300;

/// How long a leader keeps sending without confirmation from a majority.
const UNCONFIRMED_MS: u64 = 1000;

/// How often `Election::tick` is to be called, and how late a tick counts at most.
pub const TICK_MS: u64 = 50;
const LATE_TICK_MS_MAX: u64 = 4 * TICK_MS;

/// The ticks over which their interval is averaged.
const TICKS_AVERAGED: u64 = 8;

/// A Raft term that ends within this time counts as a failed election.
const SHORT_TERM_MS: u64 = 2 * UNCONFIRMED_MS;

/// Each failed election after the first doubles the waits, up to this many failures.
const FAILURES_MAX: u32 = 4;

/// After this time without an election, one failure is forgotten.
const FORGET_MS: u64 = 10_000;

/// How long a candidate stands back for a voter with a longer log, which needs one election to learn the term and
/// another to win.
const STAND_BACK_MS: u64 = 4 * QUIET_MS;

/// A node's role in Raft.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    Leader,
    Voter,
    Learner,
}

#[derive(Clone, Copy, Debug)]
pub struct Election {
    part: Part,
    /// When the last message from a leader arrived or, on the leader, when a majority last confirmed it.
    heard_at: Option<Millis>,
    /// When this node sent the newest request that a majority has answered.
    confirmed_sent_at: Option<Millis>,
    is_silent: bool,
    asks_at: Millis,
    timeout: FailureTimeout,
    ticked_at: Millis,
    /// The length of `TICKS_AVERAGED` ticks, as a moving average.
    ticks_ms: u64,
    /// The newest Raft term, and when it began. The time is unknown for the first one.
    term: Option<(u64, Option<Millis>)>,
    failures: u32,
    forgets_at: Millis,
    stands_back_until: Millis,
}

impl Election {
    pub fn new(now: Millis) -> Self {
        Self {
            part: Part::Learner,
            heard_at: None,
            confirmed_sent_at: None,
            is_silent: false,
            asks_at: now.plus(QUIET_MS),
            timeout: FailureTimeout::DEFAULT,
            ticked_at: now,
            ticks_ms: TICKS_AVERAGED * TICK_MS,
            term: None,
            failures: 0,
            forgets_at: now,
            stands_back_until: Millis(0),
        }
    }

    pub fn set_timeout(&mut self, timeout: FailureTimeout) {
        self.timeout = timeout;
    }

    /// Takes the Raft term. A new one means that this node or another has stood for leader, and gets time to win.
    pub fn set_term(&mut self, term: u64, now: Millis, rng: u64) {
        let (known, began_at) = *self.term.get_or_insert((term, None));
        if term <= known {
            return;
        }
        if began_at.is_some_and(|at| now.since(at) < self.stretch(SHORT_TERM_MS)) {
            self.failures = FAILURES_MAX.min(self.failures + 1);
        }
        (self.term, self.forgets_at) = (Some((term, Some(now))), now.plus(FORGET_MS));
        self.asks_at = now.plus(self.stretch(QUIET_MS / 2 + rng % DRAWN_MS));
    }

    /// Notes that a voter with a longer log has refused this candidate. That voter does not adopt the candidate's term.
    /// If its vote is needed, it cannot win either while the others keep raising the term. A leader may be stepping down,
    /// so it is waited for only once elections keep failing.
    pub fn met_longer_log(&mut self, of: Part, now: Millis) {
        if of != Part::Leader || self.failures > 1 {
            self.stands_back_until = now.plus(self.stretch(STAND_BACK_MS));
        }
    }

    /// Updates the state, and returns whether to start a pre-vote. `heard_at` is when the last message from a leader
    /// arrived or, on the leader, when it sent the newest request that a majority has answered.
    pub fn tick(&mut self, part: Part, heard_at: Option<Millis>, now: Millis, rng: u64) -> bool {
        let passed_ms = now.since(std::mem::replace(&mut self.ticked_at, now));
        self.ticks_ms -= self.ticks_ms / TICKS_AVERAGED;
        self.ticks_ms += passed_ms.clamp(TICK_MS, LATE_TICK_MS_MAX);
        if now >= self.forgets_at {
            (self.failures, self.forgets_at) =
                (self.failures.saturating_sub(1), now.plus(FORGET_MS));
        }
        if part != self.part {
            (self.part, self.is_silent) = (part, false);
            if part == Part::Leader {
                self.heard_at = Some(now); // A majority has just elected it.
            }
        }
        self.heard_at = self.heard_at.max(heard_at);
        if part == Part::Leader {
            self.note_confirmation(heard_at, now);
            self.is_silent |= !self.has_heard(now, UNCONFIRMED_MS);
        }
        if self.hears_leader(now) {
            self.stands_back_until = Millis(0);
            let quiet_ms = self.stretch(QUIET_MS);
            self.asks_at = self.heard_at.unwrap_or(now).plus(quiet_ms + rng % DRAWN_MS);
            return false;
        }
        let asks = part != Part::Learner && now >= self.asks_at.max(self.stands_back_until);
        if asks {
            self.asks_at = now.plus(self.stretch(QUIET_MS / 2) + rng % DRAWN_MS);
        }
        asks
    }

    /// This node's answer to a pre-vote.
    pub fn hears_leader(&self, now: Millis) -> bool {
        match self.part {
            Part::Leader => !self.is_silent,
            Part::Voter | Part::Learner => self.has_heard(now, QUIET_MS),
        }
    }

    /// Whether this node is the leader and must not send Raft messages.
    pub fn is_silent(&self) -> bool {
        self.is_silent
    }

    /// Handles a successful pre-vote. Returns whether this node should start an election.
    pub fn agreed(&mut self, now: Millis) -> bool {
        let began_at = self.term.and_then(|(_, began_at)| began_at);
        // The voters may have answered before the present election began.
        let is_electing = began_at.is_some_and(|at| now.since(at) < self.stretch(QUIET_MS / 2));
        if self.hears_leader(now) || is_electing {
            return false;
        }
        if self.part == Part::Leader {
            // A leader cannot stand again, and it may be the only node with a complete log.
            (self.is_silent, self.heard_at) = (false, Some(now));
        }
        self.part == Part::Voter
    }

    /// Counts a new confirmation from its arrival. Raft has one request in flight to each voter, so counting from the
    /// request would silence a leader whose round trips take more than half of `UNCONFIRMED_MS`.
    fn note_confirmation(&mut self, sent_at: Option<Millis>, now: Millis) {
        // `sent_at` is accurate only to a tick, so a smaller increase may be the same request again.
        if sent_at > self.confirmed_sent_at.map(|known| known.plus(LATE_TICK_MS_MAX)) {
            self.heard_at = Some(now);
        }
        self.confirmed_sent_at = self.confirmed_sent_at.max(sent_at);
    }

    fn has_heard(&self, now: Millis, within_ms: u64) -> bool {
        self.heard_at.is_some_and(|at| now.since(at) < self.stretch(within_ms))
    }

    fn stretch(&self, ms: u64) -> u64 {
        let slowed_ms = ms * self.ticks_ms / (TICKS_AVERAGED * TICK_MS);
        self.timeout.stretch(slowed_ms).max(ms << self.failures.saturating_sub(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lets time pass, with or without contact with a leader. Returns the times of the pre-votes.
    fn pass(election: &mut Election, part: Part, hears: bool, from: u64, until: u64) -> Vec<u64> {
        let asks = |now: &u64| {
            let now = Millis(*now);
            election.tick(part, hears.then_some(now), now, now.0)
        };
        (from..until).step_by(50).filter(asks).collect()
    }

    #[test]
    fn a_candidate_stands_back_for_a_longer_log() {
        for (of, terms, waits_ms) in [
            (Part::Voter, 2, STAND_BACK_MS),
            (Part::Leader, 2, QUIET_MS / 2),
            (Part::Leader, 4, 2 * STAND_BACK_MS),
        ] {
            let mut election = Election::new(Millis(0));
            (0..terms).for_each(|term| election.set_term(term, Millis(0), 0));
            election.met_longer_log(of, Millis(0));
            assert_eq!(pass(&mut election, Part::Voter, false, 0, 5000)[0], waits_ms);
        }
    }

    #[test]
    fn a_voter_elects_only_when_others_hear_no_leader_either() {
        let mut election = Election::new(Millis(0));
        assert_eq!(pass(&mut election, Part::Voter, true, 0, 2000), []);
        assert!(election.hears_leader(Millis(2000)) && !election.agreed(Millis(2000)));
        let asked = pass(&mut election, Part::Voter, false, 2000, 4000);
        assert!((2450..2800).contains(&asked[0]) && asked.len() >= 3, "{asked:?}");
        assert!(election.agreed(Millis(4000)));
        assert_eq!(pass(&mut election, Part::Learner, false, 4000, 9000), []);
        assert!(!election.agreed(Millis(9000)), "who does not vote is not elected");
    }

    #[test]
    fn a_voter_that_is_short_of_cpu_waits_longer_for_the_leader() {
        let mut election = Election::new(Millis(0));
        let mut asks = |now: u64| {
            election.tick(Part::Voter, Some(Millis(now.min(9000))), Millis(now), 0).then_some(now)
        };
        let first = (0..20_000).step_by(3 * TICK_MS as usize).find_map(&mut asks).unwrap();
        assert!((10_400..10_800).contains(&first), "{first}");
    }

    #[test]
    fn elections_that_follow_each_other_get_more_time_until_a_leader_lasts() {
        let (mut election, mut now) = (Election::new(Millis(0)), 0);
        election.set_term(1, Millis(0), 0);
        let mut wait_after = |term, leader_lasts_ms| {
            pass(&mut election, Part::Voter, true, now, now + leader_lasts_ms);
            now += leader_lasts_ms;
            election.set_term(term, Millis(now), 0);
            assert!(!election.agreed(Millis(now)));
            let mut times = (now..).step_by(50);
            let asked = times.find(|at| election.tick(Part::Voter, None, Millis(*at), 0)).unwrap();
            asked - std::mem::replace(&mut now, asked)
        };
        let waits: Vec<u64> = (2..8).map(|term| wait_after(term, 0)).collect();
        assert_eq!(waits, [250, 250, 500, 1000, 2000, 2000]);
        assert_eq!(wait_after(8, 4 * FORGET_MS), 450, "the leader was heard 50 ms ago");
    }

    #[test]
    fn a_leader_with_slow_voters_falls_silent_only_once_their_answers_stop() {
        for round_trip_ms in [300_u64, 600, 950] {
            let (mut election, last_answer_ms) = (Election::new(Millis(0)), 10 * round_trip_ms);
            let silent_at = (0..).step_by(TICK_MS as usize).find(|now_ms| {
                let answered = (last_answer_ms.min(*now_ms) / round_trip_ms).checked_sub(1);
                let error_ms = now_ms / TICK_MS % TICK_MS;
                let sent_at = answered.map(|request| Millis(request * round_trip_ms + error_ms));
                election.tick(Part::Leader, sent_at, Millis(*now_ms), 0);
                election.is_silent()
            });
            assert_eq!(silent_at, Some(last_answer_ms + UNCONFIRMED_MS), "{round_trip_ms}");
        }
    }

    #[test]
    fn a_leader_without_a_majority_falls_silent_until_others_have_none_either() {
        let mut election = Election::new(Millis(0));
        assert_eq!(pass(&mut election, Part::Leader, true, 0, 2000), []);
        pass(&mut election, Part::Leader, false, 2000, 2900);
        assert!(!election.is_silent() && election.hears_leader(Millis(2900)));
        let asked = pass(&mut election, Part::Leader, false, 2900, 4000);
        assert!(election.is_silent() && !election.hears_leader(Millis(4000)) && !asked.is_empty());
        assert!(!election.agreed(Millis(4000)), "it leads already");
        assert!(!election.is_silent());
        // Another was elected meanwhile.
        pass(&mut election, Part::Leader, false, 4000, 6000);
        pass(&mut election, Part::Voter, true, 6000, 7000);
        assert!(!election.is_silent() && election.hears_leader(Millis(7000)));
    }
}
