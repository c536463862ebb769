//! This file decides whose subscriptions change next. Connections take turns, and share one budget in each turn.

use std::collections::VecDeque;

use ringlane_hooks::threshold::Threshold;
use ringlane_io::ring::ConnectionId;

use crate::confirmations::Departure;

/// How many subscriptions a lane adds or removes in one turn. Each takes about a microsecond on each lane concerned.
pub const CHANGES_PER_TURN: Threshold = Threshold::new(128, 3);

/// The connections whose next slice has yet to begin. Each is listed at most once for its commands, and once for leaving.
#[derive(Default)]
pub struct Agenda {
    due: VecDeque<(ConnectionId, Option<Departure>)>,
    /// These wait for their clients to read, or for memory.
    paused: Vec<ConnectionId>,
    /// The part of this turn's budget that has been used.
    spent: usize,
}

impl Agenda {
    #[inline]
    pub fn is_idle(&self) -> bool {
        self.due.len() | self.paused.len() | self.spent == 0
    }

    #[inline]
    pub fn is_due(&self, must_wait: impl Fn(ConnectionId) -> bool) -> bool {
        !self.due.is_empty() || self.paused.iter().any(|id| !must_wait(*id))
    }

    pub fn push(&mut self, id: ConnectionId, departure: Option<Departure>) {
        self.due.push_back((id, departure));
    }

    pub fn pause(&mut self, id: ConnectionId) {
        self.paused.push(id);
    }

    /// Renews the budget, and resumes the connections that need not wait any longer.
    pub fn begin_turn(&mut self, must_wait: impl Fn(ConnectionId) -> bool) {
        self.spent = 0;
        self.due.extend(self.paused.extract_if(.., |id| !must_wait(*id)).map(|id| (id, None)));
    }

    /// Returns the next connection, unless the budget is used up.
    pub fn pop(&mut self) -> Option<(ConnectionId, Option<Departure>)> {
        if self.has_budget() { self.due.pop_front() } else { None }
    }

    pub fn has_budget(&self) -> bool {
        self.spent < CHANGES_PER_TURN.get()
    }

    /// Gives `work` the budget of one slice, and counts what it takes against that of the turn.
    pub(crate) fn spend<T>(&mut self, work: impl FnOnce(&mut usize) -> T) -> T {
        let mut budget = CHANGES_PER_TURN.get();
        let result = work(&mut budget);
        self.spent += 1 + CHANGES_PER_TURN.get() - budget;
        result
    }
}
