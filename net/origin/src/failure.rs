//! This module describes failures for clients, and logs when they begin and end.

use std::cell::{Cell, RefCell};
use std::error::Error;
use std::time::{Duration, Instant};

use ringlane_base::LogLimit;

const REASON_CHARS_MAX: usize = 200;
/// An origin that fails for only some keys must not flood the log.
const WARNING_INTERVAL_MS: u64 = 10_000;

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

pub type WarningLimit = RefCell<LogLimit<Instant, 1, WARNING_INTERVAL_MS>>;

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
        if !self.has_warned.get() && self.limit.borrow_mut().admits(Instant::now()) {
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
}
