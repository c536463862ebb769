//! This module holds the lag and the progress of the target, and prints them. Only the line that the target is in step
//! goes to standard output.

use std::fmt::{self, Write as _};
use std::io::Write as _;
use std::time::{Duration, Instant};

use super::Shared;
use crate::import::lock;

/// The target comes into step once it is at most this far behind.
const LAG_MAX: Duration = Duration::from_secs(1);
/// It stays in step until it is this far behind, so that a lag near `LAG_MAX` does not fill the log.
const LAG_TOLERATED: Duration = Duration::from_secs(3);
/// How often the status is printed while the target is not in step, and while it is.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);
const REPORT_INTERVAL_IN_STEP: Duration = Duration::from_secs(30);

#[derive(Default)]
pub struct Status {
    /// The target has every write that the source had acknowledged at this time.
    pub synced_at: Option<Instant>,
    /// When a signal asked for the end. The copier returns once the target has everything up to then.
    pub goal: Option<Instant>,
    pub progressed_at: Option<Instant>,
    /// The full comparison that is under way.
    pub comparison: Option<Comparison>,
    /// How many have begun, and why the latest did.
    pub comparisons: u64,
    pub comparison_reason: &'static str,
    /// The changed keys that the copier has taken and not yet copied.
    pub taken: usize,
    /// The keys that the target has evicted since the last comparison began.
    pub evicted: u64,
    pub counts: Counts,
    pub listener_failure: Option<String>,
    pub copier_failure: Option<String>,
}

pub struct Comparison {
    pub seen: u64,
    pub total: u64,
}

/// What has been written. A key counts each time.
#[derive(Clone, Copy, Default)]
pub struct Counts {
    pub copied: u64,
    /// Those of the copied keys whose metadata the target could not take.
    pub stripped: u64,
    /// Those of the copied keys whose expiry slides.
    pub sliding: u64,
    pub removed: u64,
    pub skipped: u64,
}

/// Remembers what has been printed.
pub struct Reporter {
    is_in_step: bool,
    reported_at: Instant,
    failure: Option<String>,
    comparisons: u64,
    /// The reason for a comparison that was printed last, and when.
    reason: Option<(&'static str, Instant)>,
}

impl Status {
    pub fn add(&mut self, more: Counts) {
        let Counts { copied, stripped, sliding, removed, skipped } = more;
        self.counts.copied += copied;
        self.counts.stripped += stripped;
        self.counts.sliding += sliding;
        self.counts.removed += removed;
        self.counts.skipped += skipped;
        self.progressed_at = Some(Instant::now());
        self.copier_failure.take_if(|_| copied > 0);
    }

    pub fn failure(&self) -> Option<&str> {
        self.listener_failure.as_deref().or(self.copier_failure.as_deref())
    }

    /// Says that the target has evicted keys, if it has.
    pub fn evictions(&self) -> Option<String> {
        (self.evicted > 0).then(|| {
            format!(
                "the target has evicted {} keys and is incomplete (raise its maxmemory, and start again with --flush)",
                self.evicted
            )
        })
    }

    /// Says what the target may lack.
    pub fn missing(&self) -> String {
        match self.synced_at {
            Some(at) if self.comparison.is_none() => format!(
                "the target may lack the writes of the last {:.1} seconds",
                at.elapsed().as_secs_f64()
            ),
            Some(_) | None => "the target is incomplete".to_owned(),
        }
    }

    fn is_within(&self, lag_max: Duration) -> bool {
        self.synced_at.is_some_and(|at| at.elapsed() <= lag_max)
            && self.failure().is_none()
            && self.evicted == 0
    }

    fn line(&self, waiting: Option<usize>) -> String {
        let mut line = self.synced_at.map_or("the first copy is incomplete".to_owned(), |at| {
            format!("the lag is {:.1} seconds", at.elapsed().as_secs_f64())
        });
        let comparison = self.comparison.as_ref();
        let parts = [
            comparison.map(|it| format!("{} of {} keys compared", it.seen.min(it.total), it.total)),
            Some(waiting.map_or(
                "too many changed keys wait, so all keys will be compared".to_owned(),
                |count| format!("{} changed keys wait", count + self.taken),
            )),
            Some(self.counts.to_string()),
            self.failure().map(str::to_owned),
            self.evictions(),
        ];
        for part in parts.into_iter().flatten() {
            write!(line, "; {part}").expect("a string takes it");
        }
        line
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} copies of keys, {} removals", self.copied, self.removed)?;
        for (count, what) in [
            (
                self.stripped,
                "lost tags, flags, a sliding expiry or a version that the target does not support",
            ),
            (self.skipped, "were skipped because the target lacks their type"),
        ] {
            if count > 0 {
                write!(formatter, ", {count} copies {what}")?;
            }
        }
        Ok(())
    }
}

impl Reporter {
    pub fn new() -> Self {
        Self {
            is_in_step: false,
            reported_at: Instant::now(),
            failure: None,
            comparisons: 0,
            reason: None,
        }
    }

    /// Prints what has changed, and the status if that is due.
    pub fn report(&mut self, shared: &Shared) {
        let waiting = lock(&shared.changes).waiting();
        let (status, mut lines) = (lock(&shared.status), Vec::new());
        if self.failure.as_deref() != status.failure() {
            self.failure = status.failure().map(str::to_owned);
            lines.extend(self.failure.iter().map(|reason| format!("{reason}; reconnecting")));
        }
        let reason = status.comparison_reason;
        let is_repeated =
            self.reason.is_some_and(|(last, at)| last == reason && at.elapsed() < REPORT_INTERVAL);
        if std::mem::replace(&mut self.comparisons, status.comparisons) < status.comparisons
            && !is_repeated
        {
            lines.push(format!("comparing all keys, because {reason}"));
            self.reason = Some((reason, Instant::now()));
        }
        let was_in_step = self.is_in_step;
        self.is_in_step = if was_in_step {
            status.is_within(LAG_TOLERATED)
        } else {
            status.is_within(LAG_MAX) && status.comparison.is_none()
        };
        let interval = if self.is_in_step { REPORT_INTERVAL_IN_STEP } else { REPORT_INTERVAL };
        if self.is_in_step != was_in_step || self.reported_at.elapsed() >= interval {
            let change =
                if was_in_step && !self.is_in_step { "the target has fallen behind: " } else { "" };
            lines.push(format!("{change}{}", status.line(waiting)));
            self.reported_at = Instant::now();
        }
        let announces = self.is_in_step && !was_in_step && status.goal.is_none();
        drop(status);
        // The import continues even if nobody reads its output.
        for line in lines {
            let _ = writeln!(std::io::stderr(), "ringlane: {line}");
        }
        if announces {
            let _ = writeln!(
                std::io::stdout(),
                "in step with the source; to finish, stop the writes to it and press Ctrl-C"
            );
        }
    }
}
