//! This module logs failures that clients cause, at a limited rate.

use std::fmt::{Arguments, Display};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use tracing::warn;

/// How many lines of one kind are logged in a period.
const LINES_MAX: u32 = 10;
const PERIOD: Duration = Duration::from_secs(60);

/// Logs that a client spoke TLS to a plain port.
pub fn log_tls_at_plain_port(client: &dyn Display) {
    static LOG: LimitedLog = LimitedLog::new();
    LOG.warn(format_args!(
        "the client {client} began a TLS handshake at a port without TLS; connect it to a TLS port, or turn its TLS off"
    ));
}

/// One kind of line. Each kind has its own limit, so that a flood of one does not hide the others.
pub struct LimitedLog(Mutex<Period>);

struct Period {
    began_at: Option<Instant>,
    logged: u32,
    omitted: u64,
}

impl LimitedLog {
    pub const fn new() -> Self {
        Self(Mutex::new(Period { began_at: None, logged: 0, omitted: 0 }))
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
        let mut period = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if period.began_at.is_none_or(|began_at| now >= began_at + PERIOD) {
            (period.began_at, period.logged) = (Some(now), 0);
        }
        if period.logged == LINES_MAX {
            period.omitted += 1;
            return None;
        }
        period.logged += 1;
        Some(std::mem::take(&mut period.omitted))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_above_the_limit_are_counted_in_the_next_one() {
        let (log, now) = (LimitedLog::new(), Instant::now());
        assert_eq!((0..LINES_MAX + 3).filter_map(|_| log.admit(now)).count(), LINES_MAX as usize);
        assert_eq!([log.admit(now + PERIOD), log.admit(now + PERIOD)], [Some(3), Some(0)]);
    }
}
