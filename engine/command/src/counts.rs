//! Defines the per-command statistics: how often a command has run, and how long it took.

use crate::durations::Durations;

/// The counters of one command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CommandCounts {
    pub calls: u64,
    /// The total execution time, in clock ticks.
    pub ticks: u64,
    /// The calls that ran and returned an error.
    pub failed: u64,
    /// The calls that were rejected before they ran.
    pub rejected: u64,
}

impl std::ops::AddAssign for CommandCounts {
    fn add_assign(&mut self, other: Self) {
        self.calls += other.calls;
        self.ticks += other.ticks;
        self.failed += other.failed;
        self.rejected += other.rejected;
    }
}

/// The statistics of one command.
#[derive(Clone, Debug, Default)]
pub struct CommandStats {
    pub counts: CommandCounts,
    /// Latencies of calls made with `latency-tracking` on.
    pub latency: Option<Durations>,
}

impl CommandStats {
    /// Records `calls` calls that took `ticks` in total. `calls` must not be 0.
    #[inline]
    pub fn count(&mut self, calls: u64, ticks: u64, keeps_latency: bool) {
        self.counts.calls += calls;
        self.counts.ticks += ticks;
        if keeps_latency {
            self.latency.get_or_insert_default().record(ticks / calls, calls);
        }
    }

    /// Removes a call that was recorded with this duration but did not run after all.
    pub fn take_back(&mut self, ticks: u64) {
        // The counters may have been reset in the meantime.
        self.counts.calls = self.counts.calls.saturating_sub(1);
        self.counts.ticks = self.counts.ticks.saturating_sub(ticks);
        if let Some(latency) = &mut self.latency {
            latency.take_back(ticks);
        }
    }
}
