//! This module is a lane's end of one link. It finds a session for each of the lane's shards, and reports the link's
//! state.
//!
//! A new session is routed by a shard that has none. Its first answer names the sending lane and all shards of that
//! lane. The session takes those that are still wanted, or is closed if another one already leads to the same lane.

mod credit;
mod merging;
mod progress;
mod session;
mod source;
mod subscriptions;

use std::collections::VecDeque;
use std::mem;

use fastrand::Rng;
use ringlane_base::{Millis, Now, Shard, ShardSet};

use crate::failure::{Failure, missing_database};
use crate::forgetting::Report;
use crate::output::{Output, Outputs, SessionId};
use crate::status::{LinkState, LinkStatus};
use crate::turn::Turn;
use progress::Progress;
use session::Session;
use subscriptions::Subscriptions;

/// The most sessions that wait for their first answer.
const OPENING_MAX: usize = 8;
/// The wait after a failure doubles within this range. Up to a quarter is taken off at random.
const BACKOFF_MS_MIN: u64 = 50;
const BACKOFF_MS_MAX: u64 = 2000;
/// The wait starts again at its minimum after this long without a failure.
const CALM_MS: u64 = 5000;

pub struct Link {
    region: String,
    /// The session that was served longest ago comes first.
    sessions: VecDeque<Box<Session>>,
    progress: Progress,
    random: Rng,
    backoff_ms: u64,
    /// No session is opened before this time.
    retry_at: Millis,
    /// The last failure, until every shard has a session again.
    failure: Option<Failure>,
    behind_since: Option<Millis>,
    /// What the session that ended last has measured.
    clock_offset_ms: i64,
    queued_bytes: usize,
}

impl Link {
    pub fn new(region: String, random: Rng, now: Millis) -> Self {
        Self {
            region,
            sessions: VecDeque::new(),
            progress: Progress::default(),
            random,
            backoff_ms: 0,
            retry_at: now,
            failure: None,
            behind_since: Some(now),
            clock_offset_ms: 0,
            queued_bytes: 0,
        }
    }

    pub fn region(&self) -> &str {
        &self.region
    }

    pub fn has(&self, id: SessionId) -> bool {
        self.sessions.iter().any(|session| session.id == id)
    }

    pub fn queued_bytes(&self) -> usize {
        self.queued_bytes
    }

    pub fn is_blocked_on(&self, shard: Shard) -> bool {
        self.sessions.iter().any(|session| session.blocked_on == Some(shard))
    }

    /// The other region's `seen`, if the shard has a session.
    pub fn report(&self, shard: Shard) -> Option<Report<'_>> {
        self.sessions.iter().find_map(|it| {
            Some(Report { seen: it.subscriptions.report(shard)?, heard_at: it.heard_at })
        })
    }

    /// The shards that have a session and have not caught up.
    pub fn syncing(&self) -> ShardSet {
        self.behind_since.map_or_else(ShardSet::default, |_| {
            self.union(Subscriptions::confirmed) - self.union(Subscriptions::current)
        })
    }

    pub fn take_uncovered(&mut self) -> ShardSet {
        mem::take(&mut self.progress.uncovered)
    }

    /// Asks for everything in these shards.
    pub fn refill(&mut self, shards: &ShardSet) {
        if !shards.is_empty() {
            self.progress.unfilled = self.progress.unfilled | *shards;
            self.wake_sessions();
        }
    }

    pub fn lose_shards(&mut self, lost: &ShardSet) {
        for session in &mut self.sessions {
            for shard in (session.subscriptions.shards() & *lost).iter() {
                session.subscriptions.remove(shard, &mut self.progress);
            }
        }
        self.progress.synced = self.progress.synced - *lost;
    }

    pub fn on_answer<T>(
        &mut self,
        id: SessionId,
        payload: Vec<u8>,
        now: Now,
        out: &mut Outputs<T>,
    ) -> Result<(), Failure> {
        self.progress.counts.bytes_received += payload.len() as u64;
        if let Some(session) = self.sessions.iter_mut().find(|session| session.id == id) {
            self.queued_bytes += session.on_answer(payload, now, &mut self.progress, out)?;
        }
        Ok(())
    }

    /// Closes all sessions. The next step opens new ones.
    pub fn restart<T>(&mut self, out: &mut Outputs<T>) {
        while let Some(session) = self.sessions.front() {
            self.close(session.id, out);
        }
        self.retry_at = Millis(0);
    }

    pub fn fail<T>(&mut self, id: SessionId, failure: Failure, now: Millis, out: &mut Outputs<T>) {
        let Some(session) = self.remove(id) else { return };
        if !matches!(failure, Failure::Closed(_)) {
            out.push_back(Output::Close { session: id });
        }
        self.clock_offset_ms = session.credit.clock_offset_ms;
        self.behind_since.get_or_insert(Millis(now.0.saturating_sub(session.lag_ms(now))));
        // Sessions that fail together count as one attempt.
        if now >= self.retry_at {
            let doubled_ms =
                if now.since(self.retry_at) < CALM_MS { 2 * self.backoff_ms } else { 0 };
            self.backoff_ms = doubled_ms.clamp(BACKOFF_MS_MIN, BACKOFF_MS_MAX);
        }
        if failure.state() == LinkState::Refused {
            self.restart(out);
        }
        self.retry_at = now.plus(self.backoff_ms - self.random.u64(..=self.backoff_ms / 4));
        if failure != Failure::Interrupted || self.backoff_ms == BACKOFF_MS_MAX {
            self.progress.counts.failures += 1;
            self.failure = Some(failure);
        }
    }

    pub fn due(&self, primaries: &ShardSet, now: Millis) -> Option<Millis> {
        let opening =
            (self.sessions_wanted(&self.unassigned(primaries)) > 0).then_some(self.retry_at);
        self.sessions.iter().map(|session| session.due(now)).chain(opening).min()
    }

    pub fn step<T>(&mut self, turn: &mut Turn<'_>, out: &mut Outputs<T>) {
        let (conflicts, refilling) = (turn.store.region_stats().conflicts, self.progress.refilling);
        // A steady flow of answers must leave some of the slice for instructions.
        let for_instructions = turn.reserve(4);
        self.apply_answers(turn, out);
        turn.release(for_instructions);
        self.progress.counts.conflicts +=
            turn.store.region_stats().conflicts.saturating_sub(conflicts);
        if refilling != self.progress.refilling {
            self.wake_sessions();
        }
        self.assign_shards(turn, out);
        for session in &mut self.sessions {
            session.request(&mut self.progress, turn, out);
        }
        self.queued_bytes = self.sessions.iter().map(|session| session.queued_bytes()).sum();
        if self.failure.is_some() && self.union(Subscriptions::confirmed) == turn.primaries {
            self.failure = None;
        }
        let is_behind = self.union(Subscriptions::current) != turn.primaries;
        self.behind_since = is_behind.then(|| self.behind_since.unwrap_or(turn.now));
    }

    pub fn status(&self, primaries: &ShardSet, now: Millis) -> LinkStatus {
        let behind = *primaries - self.union(Subscriptions::current);
        let state = match &self.failure {
            Some(failure) => failure.state(),
            None if self.union(Subscriptions::confirmed) != *primaries => LinkState::Connecting,
            None if behind.is_empty() => LinkState::Up,
            None => LinkState::Syncing,
        };
        let established = || self.sessions.iter().filter(|session| session.is_established());
        let behind_ms = self.behind_since.map_or(0, |since| now.since(since));
        let offsets = established().map(|session| session.credit.clock_offset_ms);
        LinkStatus {
            region: self.region.clone(),
            state,
            error: self.error(),
            lag_ms: established().map(|session| session.lag_ms(now)).fold(behind_ms, u64::max),
            round_trip_ms: established().map(|it| it.credit.round_trip_ms).max().unwrap_or(0),
            clock_offset_ms: offsets
                .max_by_key(|it| it.unsigned_abs())
                .unwrap_or(self.clock_offset_ms),
            sessions: established().count() as u64,
            shards: primaries.len() as u64,
            shards_behind: behind.len() as u64,
            shards_unsynced: (*primaries - self.progress.synced).len() as u64,
            counts: self.progress.counts,
        }
    }

    fn error(&self) -> Option<String> {
        let warning =
            || self.progress.missing_database.map(|it| missing_database(&self.region, it));
        self.failure.as_ref().map(|failure| failure.message(&self.region)).or_else(warning)
    }

    fn apply_answers<T>(&mut self, turn: &mut Turn<'_>, out: &mut Outputs<T>) {
        for _ in 0..self.sessions.len() {
            let Some(session) = self.sessions.front_mut().filter(|_| !turn.is_spent()) else {
                return;
            };
            let is_new = !session.is_established();
            let applied = session.apply(&self.region, &mut self.progress, turn);
            let (id, new_lane) = (session.id, session.lane.filter(|_| is_new));
            self.sessions.rotate_left(1);
            if let Err(failure) = applied {
                self.fail(id, failure, turn.now, out);
            } else if new_lane.is_some() {
                let is_duplicate =
                    self.sessions.iter().any(|it| it.id != id && it.lane == new_lane);
                // Lanes that are down must not delay the search for those that answer.
                self.retry_at = turn.now.plus(if is_duplicate { BACKOFF_MS_MIN } else { 0 });
                if is_duplicate {
                    self.close(id, out);
                }
            }
        }
    }

    /// Gives the shards without a session to the sessions that offer them, and opens sessions for the rest.
    fn assign_shards<T>(&mut self, turn: &Turn<'_>, out: &mut Outputs<T>) {
        let (mut unassigned, mut needless) = (self.unassigned(&turn.primaries), Vec::new());
        for session in self.sessions.iter_mut().filter(|session| session.is_established()) {
            session.subscriptions.add(&(unassigned & session.offered));
            unassigned = unassigned - session.offered;
            if session.subscriptions.shards().is_empty() {
                needless.push(session.id);
            }
        }
        for id in needless {
            self.close(id, out);
        }
        if turn.now < self.retry_at {
            return;
        }
        let Some(name) = &turn.description.identity.name else {
            self.retry_at = turn.now.plus(BACKOFF_MS_MAX);
            return;
        };
        for _ in 0..self.sessions_wanted(&unassigned) {
            let route = unassigned
                .iter()
                .nth(self.random.usize(..unassigned.len()))
                .expect("it is within the set");
            unassigned.remove(route);
            let id = SessionId(self.random.u64(..));
            out.push_back(Output::Connect { session: id, region: self.region.clone() });
            self.sessions.push_back(Box::new(Session::open(
                id,
                route,
                name,
                &mut self.progress,
                turn,
                out,
            )));
        }
    }

    /// The more lanes the other region has shown, the more sessions are opened at a time.
    fn sessions_wanted(&self, unassigned: &ShardSet) -> usize {
        let established = self.sessions.iter().filter(|session| session.is_established()).count();
        established
            .clamp(1, OPENING_MAX)
            .min(unassigned.len())
            .saturating_sub(self.sessions.len() - established)
    }

    fn unassigned(&self, primaries: &ShardSet) -> ShardSet {
        *primaries - self.union(Subscriptions::shards)
    }

    fn union(&self, part: impl Fn(&Subscriptions) -> ShardSet) -> ShardSet {
        self.sessions
            .iter()
            .fold(ShardSet::default(), |all, session| all | part(&session.subscriptions))
    }

    fn wake_sessions(&mut self) {
        self.sessions.iter_mut().for_each(|session| session.subscriptions.wake());
    }

    fn close<T>(&mut self, id: SessionId, out: &mut Outputs<T>) {
        self.remove(id);
        out.push_back(Output::Close { session: id });
    }

    fn remove(&mut self, id: SessionId) -> Option<Box<Session>> {
        let mut session = self.sessions.remove(self.sessions.iter().position(|it| it.id == id)?)?;
        for shard in session.subscriptions.shards().iter() {
            session.subscriptions.remove(shard, &mut self.progress);
        }
        Some(session)
    }
}
