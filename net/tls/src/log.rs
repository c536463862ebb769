//! This module logs failures that clients cause, at a limited rate.

use std::fmt::{Arguments, Display};
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use ringlane_base::LogLimit;
use tracing::warn;

/// How many lines of one kind are logged in a period. Further ones are only counted.
const LINES_MAX: usize = 10;
const PERIOD_MS: u64 = 60_000;

/// Logs that a client spoke TLS to a plain port.
pub fn log_tls_at_plain_port(client: &dyn Display) {
    static LOG: LimitedLog = LimitedLog::new();
    LOG.warn(format_args!(
        "the client {client} began a TLS handshake at a port without TLS; connect it to a TLS port, or turn its TLS off"
    ));
}

/// One kind of line. Each kind has its own limit, so that a flood of one does not hide the others.
pub struct LimitedLog(Mutex<State>);

struct State {
    limit: LogLimit<Instant, LINES_MAX, PERIOD_MS>,
    omitted: u64,
}

impl LimitedLog {
    pub const fn new() -> Self {
        Self(Mutex::new(State { limit: LogLimit::new(), omitted: 0 }))
    }

    pub fn warn(&self, line: Arguments<'_>) {
        match self.admit(Instant::now()) {
            Some(0) => warn!("{line}"),
            Some(omitted) => warn!("{line} ({omitted} similar lines were omitted)"),
            None => {}
        }
    }

    /// If a line may be logged, returns how many were omitted before it.
    fn admit(&self, now: Instant) -> Option<u64> {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if !state.limit.admits(now) {
            state.omitted += 1;
            return None;
        }
        Some(std::mem::take(&mut state.omitted))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_above_the_limit_are_counted_in_the_next_one() {
        let (log, now) = (LimitedLog::new(), Instant::now());
        assert_eq!((0..LINES_MAX + 3).filter_map(|_| log.admit(now)).count(), LINES_MAX);
        let later = now + std::time::Duration::from_millis(PERIOD_MS);
        assert_eq!([log.admit(later), log.admit(later)], [Some(3), Some(0)]);
    }
}
