//! This module holds the counters of a lane. They are plain numbers that only the lane writes; other threads request a
//! report.

use std::collections::BTreeMap;

use ringlane_command::{Access, CommandSpec, CommandStats, ErrorCodes, table};
use ringlane_metrics::latency_events::{Event, LatencyEvents};
use ringlane_metrics::rates::Rates;
use ringlane_metrics::report::{Activity, SliceCounts};
use ringlane_metrics::slot_costs::SlotSampler;
use ringlane_metrics::slowlog::SlowLog;

/// Every error that the layout `single` would have avoided has this text.
const LAYOUT_REMEDY: &[u8] = b"`ringlane cluster layout single`";
/// Only so much of an error is looked at, because a script's may have any length.
const ERROR_BYTES_MAX: usize = 1024;

/// Microseconds of CPU time that no turn should pass. Turns that do are counted.
pub const TURN_US_MAX: u64 = 500;

/// How long a condition that comes and goes has lasted, in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Spell {
    pub all: u64,
    /// Length of the present spell; 0 while there is none.
    pub now: u64,
    seen_ms: Option<u64>,
}

impl Spell {
    /// Notes whether the spell lasts at `now_ms`, by the steady clock.
    pub fn sample(&mut self, now_ms: u64, lasts: bool) {
        match self.seen_ms {
            Some(seen) if lasts => {
                let passed = now_ms.saturating_sub(seen);
                (self.all, self.now) = (self.all + passed, self.now + passed);
            }
            Some(_) | None => self.now = 0,
        }
        self.seen_ms = lasts.then_some(now_ms);
    }
}

/// The plain numbers of a lane, of which reports carry a copy.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counters {
    pub turns: u64,
    /// Microseconds that all turns have taken, by the wall clock.
    pub turns_us: u64,
    /// The longest stretch between two looks at the sockets, in microseconds of CPU time.
    pub longest_turn_us: u64,
    /// The longest turn by the wall clock, waiting for the core included.
    pub longest_turn_wall_us: u64,
    /// Turns that passed `TURN_US_MAX`.
    pub long_turns: u64,
    /// The times that writes began to wait for the replicas of this lane.
    pub lag_waits: u64,
    /// Batches that took so long that the rest of a pipeline waited for the next turn.
    pub batches_cut: u64,
    /// Parcels of other lanes that took so long that the rest of them waited for the next turn.
    pub parcels_cut: u64,
    /// Reads that a copy of a hot key has answered.
    pub hot_copy_hits: u64,
    pub connections_received: u64,
    pub bytes_in: u64,
    /// Connections that were closed because of a TLS error after their handshake.
    pub tls_errors: u64,
    pub memcached_failed_reads: u64,
    pub bytes_out: u64,
    /// Receives that brought bytes, and sends that the kernel has ended.
    pub reads: u64,
    pub writes: u64,
    pub errors: u64,
    pub protocol_errors: u64,
    /// Commands refused before they ran: unknown, or with a wrong number of arguments.
    pub rejected_commands: u64,
    pub moved: u64,
    pub cross_slots: u64,
    pub parcels_received: u64,
    pub requests_received: u64,
    /// Connections closed because their output passed `client-output-buffer-limit`.
    pub output_limit_closed: u64,
    /// Connections closed because all together passed `maxmemory-clients`.
    pub clients_evicted: u64,
    /// Connections closed because an unauthenticated client passed its small bounds.
    pub unauthenticated_closed: u64,
    /// Connections closed because a command passed `client-query-buffer-limit`.
    pub query_limit_closed: u64,
    /// Microseconds of upkeep in which keys have expired.
    pub expiring_us: u64,
    /// How long the store has been full with nothing to evict.
    pub full_ms: Spell,
    pub timeouts: u64,
    pub accept_errors: u64,
    /// Times that all receive buffers were in use.
    pub receive_buffers_exhausted: u64,
    /// Times that large input waited for a look at the process's memory.
    pub looks_awaited: u64,
    /// Connections handed to other lanes.
    pub handed_over: u64,
    /// How often the lane has woken another.
    pub wake_ups: u64,
    /// Its turns that other lanes have run.
    pub guest_turns: u64,
    /// Its visits that have ended in a wake-up, by reason.
    pub guests_not_lent: u64,
    pub guests_without_time: u64,
    pub guests_needing_owner: u64,
    /// EXECs that ran, and those that did not because a watched key was touched.
    pub transactions_executed: u64,
    pub transactions_touched: u64,
    /// Transactions that passed `transaction-commands-max` or `transaction-bytes-max`.
    pub transactions_too_long: u64,
    /// Connections closed because they sent HTTP.
    pub web_requests: u64,
    /// When the log last had a warning about HTTP, in Unix milliseconds.
    pub web_warned_ms: u64,
    /// Commands that were offloaded to a helper thread.
    pub commands_offloaded: u64,
    /// Commands that found the helpers' queue full and waited at their lane first.
    pub offload_waits: u64,
    /// Requests that waited at this lane because their replies exceeded the allowance.
    pub requests_deferred: u64,
    /// Slices of transactions that were too long for one turn.
    pub transaction_slices: u64,
    /// How often a command of very many slots gave back those that it had, since others were not
    /// free.
    pub slots_given_back: u64,
    /// Slices of bulk commands: those of very many keys.
    pub long_slices: u64,
    /// Keyspace notifications and messages of scripts that were dropped because a queue overflowed.
    pub notices_dropped: u64,
    /// Keys that tracking forgot to keep to `tracking-table-max-keys`.
    pub tracking_evicted: u64,
    /// Commands refused since too many jobs waited for the disk.
    pub disk_jobs_refused: u64,
    /// Requests for pages for which the thread that backs them had no room.
    pub page_requests_dropped: u64,
    /// Lines of MONITOR lost because their listeners' lanes had fallen behind.
    pub monitor_lines_dropped: u64,
}

/// All numbers of one lane but those of its store. The fields of `Counters` can be used directly.
pub struct LaneStats {
    /// By position in the command table.
    pub(super) commands: Vec<CommandStats>,
    pub(super) counters: Counters,
    pub(super) error_codes: ErrorCodes,
    pub(super) slowlog: SlowLog,
    pub(super) events: LatencyEvents,
    pub(super) rates: Rates,
    pub(super) slot_sampler: SlotSampler,
    /// Background work that has had slices, by name.
    pub(super) activities: BTreeMap<&'static str, SliceCounts>,
    /// The number of errors since the last tick that the layout `single` would have avoided, and the first of them.
    pub(super) layout_refusals: Option<(u64, Vec<u8>)>,
}

impl std::ops::Deref for LaneStats {
    type Target = Counters;

    #[inline]
    fn deref(&self) -> &Counters {
        &self.counters
    }
}

impl std::ops::DerefMut for LaneStats {
    #[inline]
    fn deref_mut(&mut self) -> &mut Counters {
        &mut self.counters
    }
}

impl LaneStats {
    pub fn new() -> Self {
        Self {
            commands: vec![CommandStats::default(); table::ID_COUNT],
            counters: Counters::default(),
            error_codes: ErrorCodes::default(),
            slowlog: SlowLog::default(),
            events: LatencyEvents::default(),
            rates: Rates::default(),
            slot_sampler: SlotSampler::default(),
            activities: BTreeMap::new(),
            layout_refusals: None,
        }
    }

    /// The calls of a command that have not failed.
    pub fn successes(&self, spec: &CommandSpec) -> u64 {
        let counts = &self.commands[usize::from(spec.id)].counts;
        counts.calls.saturating_sub(counts.failed)
    }

    /// The successful write commands, including those that scripts have called.
    pub fn write_calls(&self) -> u64 {
        let writes = ringlane_command::table::all_with_subcommands()
            .filter(|row| row.access == Access::Write && !row.runs_script());
        writes.map(|row| self.successes(row)).sum()
    }

    #[inline]
    pub fn slot_sampler(&mut self) -> &mut SlotSampler {
        &mut self.slot_sampler
    }

    pub fn slowlog(&self) -> &SlowLog {
        &self.slowlog
    }

    pub fn clear_slowlog(&mut self) {
        self.slowlog.clear();
    }

    pub fn events(&self) -> &LatencyEvents {
        &self.events
    }

    /// Forgets events of these kinds, and returns all events there were.
    pub fn reset_events(&mut self, kinds: &[Event]) -> LatencyEvents {
        let before = self.events.clone();
        self.events.reset(kinds);
        before
    }

    /// Notes a slice of background work that took so many microseconds.
    pub fn note_slice(&mut self, activity: &Activity, us: u64) {
        let counts =
            self.activities.entry(activity.name).or_insert_with(|| SliceCounts::new(*activity));
        counts.slices += 1;
        counts.us += us;
        counts.longest_us = counts.longest_us.max(us);
    }

    /// Counts commands of one row, at least one, that have together run for so many ticks.
    #[inline]
    pub fn count(&mut self, spec: &CommandSpec, count: u64, ticks: u64, keeps_latency: bool) {
        self.commands[usize::from(spec.id)].count(count, ticks, keeps_latency);
    }

    /// Takes back the call of a command that will run again.
    #[cold]
    pub fn uncount(&mut self, spec: &CommandSpec) {
        self.commands[usize::from(spec.id)].counts.calls -= 1;
    }

    /// Adds time that a command has taken which is counted elsewhere.
    #[inline]
    pub fn add_time(&mut self, spec: &CommandSpec, ticks: u64) {
        self.commands[usize::from(spec.id)].counts.ticks += ticks;
    }

    /// Counts a command that was answered with an error: this reply, or text.
    #[cold]
    pub fn failed(&mut self, command: u16, reply: &[u8]) {
        self.note_failed(command);
        self.note_error(reply);
    }

    /// Counts a command that was answered with an error. The error itself is noted by `note_error`.
    #[cold]
    pub fn note_failed(&mut self, command: u16) {
        self.commands[usize::from(command)].counts.failed += 1;
    }

    /// Counts a command that was refused before it ran. The error itself is noted by `note_error`.
    #[cold]
    pub fn rejected(&mut self, command: u16) {
        self.commands[usize::from(command)].counts.rejected += 1;
    }

    /// Counts an error by its code: the first word of this reply, or text.
    #[cold]
    pub fn note_error(&mut self, reply: &[u8]) {
        self.errors += 1;
        self.error_codes.note(reply);
        let start = &reply[..reply.len().min(ERROR_BYTES_MAX)];
        if start.windows(LAYOUT_REMEDY.len()).any(|it| it == LAYOUT_REMEDY) {
            self.layout_refusals.get_or_insert_with(|| (0, start.to_vec())).0 += 1;
        }
    }
}

impl Default for LaneStats {
    fn default() -> Self {
        Self::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_spell_is_as_long_as_it_was_seen() {
        let mut spell = Spell::default();
        for (now, lasts, expected) in [
            (1000, false, (0, 0)),
            (1100, true, (0, 0)),
            (1200, true, (100, 100)),
            (1300, true, (200, 200)),
            (1400, false, (200, 0)),
            (1500, true, (200, 0)),
            (1600, true, (300, 100)),
        ] {
            spell.sample(now, lasts);
            assert_eq!((spell.all, spell.now), expected, "{now}");
        }
    }
}
