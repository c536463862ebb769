//! Collects warnings, each a single line. A warning is logged when it first occurs and periodically while it lasts, and
//! `ringlane cluster status` shows it.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};

use ringlane_base::{LogLimit, Millis};

use crate::clock;

/// Lines that are remembered.
const LINES_MAX: usize = 32;

/// How soon the same line is logged again.
const AGAIN_MS: u64 = 60_000;

/// The maximum number of lines logged in that time, because unauthenticated peers can cause any number of warnings.
const LOGGED_MAX: usize = 100;

/// How long a warning stays in the status after it was last raised.
const LASTS_MS: u64 = 15_000;

#[derive(Debug, Default)]
pub struct Warnings(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    lines: VecDeque<Line>,
    limit: LogLimit<Millis, LOGGED_MAX, AGAIN_MS>,
}

#[derive(Debug)]
struct Line {
    text: String,
    logged_at: Option<Millis>,
    raised_at: Millis,
}

impl Warnings {
    /// Raises a warning. Call it each time the problem is noticed.
    pub fn raise(&self, text: &str) {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if state.take(text, clock::now()) {
            tracing::warn!("{text}");
        }
    }

    /// The current warnings.
    pub fn recent(&self) -> Vec<String> {
        let now = clock::now();
        let state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let recent = state.lines.iter().filter(|line| now.since(line.raised_at) < LASTS_MS);
        let mut recent: Vec<String> = recent.map(|line| line.text.clone()).collect();
        recent.sort();
        recent
    }
}

impl State {
    /// Remembers a line. Returns whether it is to be logged.
    fn take(&mut self, text: &str, now: Millis) -> bool {
        let known = self.lines.iter().position(|line| line.text == text);
        let mut line = known.and_then(|at| self.lines.remove(at)).unwrap_or_else(|| Line {
            text: text.to_owned(),
            logged_at: None,
            raised_at: now,
        });
        line.raised_at = now;
        let is_due = line.logged_at.is_none_or(|at| now.since(at) >= AGAIN_MS);
        let logs = is_due && self.limit.admits(now);
        if logs {
            line.logged_at = Some(now);
        }
        // Evict the warning that was raised least recently.
        if self.lines.len() >= LINES_MAX {
            self.lines.pop_front();
        }
        self.lines.push_back(line);
        logs
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_logged_once_a_minute_and_strangers_do_not_fill_the_log() {
        let mut state = State::default();
        let mut logged = |text: &str, now: u64| state.take(text, Millis(now));
        assert!(logged("the disk is full", 100_000));
        assert!(!logged("the disk is full", 159_999));
        assert!(logged("the disk is full", 160_000));
        let made_up = (0..10_000).filter(|number| logged(&format!("stranger {number}"), 160_001));
        assert_eq!(made_up.count(), LOGGED_MAX - 1);
        assert!(!logged("the disk fails", 160_002));
        assert!(logged("the disk fails", 220_000), "it is said again, and then there is room");
        assert_eq!(state.lines.len(), LINES_MAX);
    }
}
