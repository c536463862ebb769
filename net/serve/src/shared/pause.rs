//! This module holds the node's `CLIENT PAUSE`. Lanes read it with each tick, and when that command asks them to.

use std::sync::{Mutex, MutexGuard, PoisonError};

use ringlane_base::Millis;

/// The commands that a pause holds. The wider mode is the greater one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PauseMode {
    Writes,
    All,
}

#[derive(Default)]
pub struct NodePause(Mutex<State>);

#[derive(Default)]
struct State {
    mode: Option<PauseMode>,
    /// The end of the pause, by the steady clock.
    until: Millis,
    /// The `CLIENT PAUSE` commands that wait for earlier writes. Their timeouts have not begun.
    beginning: usize,
}

impl State {
    fn mode(&self, now: Millis) -> Option<PauseMode> {
        self.mode.filter(|_| self.beginning > 0 || self.until > now)
    }
}

impl NodePause {
    pub fn mode(&self, now: Millis) -> Option<PauseMode> {
        self.lock().mode(now)
    }

    /// Begins a pause, which lasts at least until `set_end` is called. Of two pauses, the wider mode wins.
    pub fn begin(&self, mode: PauseMode, now: Millis) {
        let mut state = self.lock();
        state.mode = state.mode(now).max(Some(mode));
        state.beginning += 1;
    }

    /// Sets the end of a pause that `begin` has begun. Of two pauses, the later end wins.
    pub fn set_end(&self, until: Millis) {
        let mut state = self.lock();
        state.until = state.until.max(until);
        state.beginning -= 1;
    }

    /// Ends all pauses whose commands have been answered.
    pub fn lift(&self) {
        self.lock().until = Millis(0);
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
