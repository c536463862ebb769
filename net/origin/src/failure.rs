//! This module describes failures for clients, and logs when they begin and end.

use std::cell::Cell;
use std::error::Error;
use std::time::{Duration, Instant};

const REASON_CHARS_MAX: usize = 200;
/// An origin that fails for only some keys must not flood the log.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// Makes text from an origin fit for an error reply or the log.
pub fn one_line(text: &str) -> String {
    text.chars().take(REASON_CHARS_MAX).map(|it| if it.is_control() { ' ' } else { it }).collect()
}

/// Describes the innermost cause, since the outer errors only name the layers that it has passed.
pub fn root_cause(mut error: &(dyn Error + 'static)) -> String {
    // The `source` of an I/O error skips the error that it wraps.
    while let Some(source) = match error.downcast_ref::<std::io::Error>() {
        Some(error) => error.get_ref().map(|inner| inner as &(dyn Error + 'static)),
        None => error.source(),
    } {
        error = source;
    }
    one_line(&error.downcast_ref().map_or_else(|| error.to_string(), ringlane_tls::explain))
}

pub fn too_large(bytes_max: usize) -> String {
    format!("the answer is larger than value-max ({bytes_max} bytes)")
}

pub fn timed_out(timeout: Duration) -> String {
    format!("no complete answer within the timeout of {} ms", timeout.as_millis())
}

/// Allows one warning in each `WARNING_INTERVAL`.
#[derive(Default)]
pub struct WarningLimit(Cell<Option<Instant>>);

impl WarningLimit {
    pub fn allows(&self, now: Instant) -> bool {
        let is_due = self.0.get().is_none_or(|last| now >= last + WARNING_INTERVAL);
        if is_due {
            self.0.set(Some(now));
        }
        is_due
    }
}

pub struct FailureLog {
    subject: String,
    has_warned: Cell<bool>,
    limit: WarningLimit,
}

impl FailureLog {
    pub fn new(subject: String) -> Self {
        Self { subject, has_warned: Cell::new(false), limit: WarningLimit::default() }
    }

    pub fn failed(&self, reason: &str) {
        if !self.has_warned.get() && self.limit.allows(Instant::now()) {
            self.has_warned.set(true);
            tracing::warn!("{} is failing: {reason}", self.subject);
        }
    }

    pub fn succeeded(&self) {
        if self.has_warned.replace(false) {
            tracing::info!("{} has recovered", self.subject);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_is_one_short_line() {
        assert_eq!(one_line("bad\r\n+OK"), "bad  +OK");
        assert_eq!(one_line(&"é".repeat(1000)), "é".repeat(REASON_CHARS_MAX));
    }

    #[test]
    fn warnings_are_spaced_out() {
        let (limit, now) = (WarningLimit::default(), Instant::now());
        assert!(limit.allows(now));
        assert!(!limit.allows(now + WARNING_INTERVAL / 2));
        assert!(limit.allows(now + WARNING_INTERVAL));
    }
}
