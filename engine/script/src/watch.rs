//! Limits how long a script may run, per slice and in total. The clocks are passed in as arguments.

/// Lua instructions between checks of the time limit, which take about 50 µs to run.
pub const INSTRUCTIONS_PER_TIME_CHECK: i32 = 10_000;
/// Command calls between checks of the time limit.
const CALLS_PER_TIME_CHECK: u32 = 64;

/// The clocks that scripts need.
#[derive(Clone, Copy, Debug)]
pub struct Clocks {
    /// CPU time that this thread has used, in nanoseconds.
    pub cpu_ns: fn() -> u64,
    /// Unix time, in microseconds.
    pub wall_us: fn() -> u64,
    /// A constant-rate counter that is cheap to read, such as the CPU's time-stamp counter. It times slices and
    /// commands.
    pub ticks: fn() -> u64,
    /// Logs a script's message at a Redis log level, from 0 (debug) to 3 (warning).
    pub log: fn(u8, &[u8]),
}

/// The limits on one script. 0 means no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct TimeLimits {
    /// The most CPU time, in nanoseconds, for a script that has not written.
    pub cpu_ns: u64,
    /// The most Lua instructions, checked in steps of `INSTRUCTIONS_PER_TIME_CHECK`.
    pub instructions: u64,
    /// The length of a slice, in units of `Clocks::ticks`. After it, a script is paused so that the lane can serve
    /// other clients.
    pub slice_ticks: u64,
}

/// The most CPU time, in nanoseconds, for work that cannot be paused, such as loading a library.
const UNPAUSED_NS: u64 = 500_000_000;

/// Enforces the time and instruction limits on one script at a time.
#[derive(Clone, Copy, Debug)]
pub struct Watch {
    clocks: Clocks,
    limits: TimeLimits,
    /// The CPU time at the first check in this slice. A script that ends before any check is never timed.
    begun_ns: Option<u64>,
    /// The CPU time of the previous slices.
    used_ns: u64,
    slice_begun: Option<u64>,
    /// Whether the script can be paused.
    pausable: bool,
    /// Whether the script has written, after which the time limit no longer applies.
    wrote: bool,
    instructions: u64,
    /// Native work since the last time check, in equivalent Lua instructions.
    unchecked_work: usize,
    calls: u32,
    abort_reason: Option<AbortReason>,
}

/// Why a script must be aborted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AbortReason {
    Time,
    Instructions,
    /// SCRIPT KILL or FUNCTION KILL.
    Killed,
}

impl Watch {
    pub fn new(clocks: Clocks, limits: TimeLimits) -> Self {
        Self {
            clocks,
            limits,
            begun_ns: None,
            used_ns: 0,
            slice_begun: None,
            pausable: false,
            wrote: false,
            instructions: 0,
            unchecked_work: 0,
            calls: 0,
            abort_reason: None,
        }
    }

    pub fn set_limits(&mut self, limits: TimeLimits) {
        self.limits = limits;
    }

    /// Resets the counters for a new script. Returns whether the previous script was aborted. If so, Lua's hook still
    /// fires at every instruction, and the caller must restore its normal interval.
    pub fn begin(&mut self, pausable: bool) -> bool {
        self.pausable = pausable;
        self.begun_ns = None;
        self.used_ns = 0;
        self.slice_begun = None;
        self.wrote = false;
        self.instructions = 0;
        self.unchecked_work = 0;
        self.calls = 0;
        self.abort_reason.take().is_some()
    }

    /// Counts Lua instructions or equivalent work. Returns the reason to abort the script, if any.
    pub fn after_instructions(&mut self, count: i32) -> Option<AbortReason> {
        self.instructions += u64::from(count.unsigned_abs());
        if self.limits.instructions > 0 && self.instructions > self.limits.instructions {
            self.abort_reason = self.abort_reason.or(Some(AbortReason::Instructions));
        }
        self.check_time()
    }

    /// Counts native work, measured in Lua instructions. Returns the reason to abort the script, if any.
    #[inline]
    pub fn after_work(&mut self, instructions: usize) -> Option<AbortReason> {
        self.unchecked_work += instructions;
        if self.unchecked_work < INSTRUCTIONS_PER_TIME_CHECK as usize {
            return self.abort_reason;
        }
        let done = std::mem::take(&mut self.unchecked_work).min(i32::MAX as usize);
        self.after_instructions(done as i32)
    }

    /// Like `wants_pause`, but reads the clock only if `after_work` has just checked the limits.
    #[inline]
    pub fn wants_pause_after_work(&mut self) -> bool {
        self.unchecked_work == 0 && self.wants_pause()
    }

    /// Counts a command call. Returns the reason to abort the script, if any.
    #[inline]
    pub fn before_call(&mut self) -> Option<AbortReason> {
        self.calls += 1;
        if self.calls.is_multiple_of(CALLS_PER_TIME_CHECK) {
            self.check_time()
        } else {
            self.abort_reason
        }
    }

    /// Returns whether the script should pause before a command. It never pauses for its first two commands.
    #[inline]
    pub fn wants_pause_before_call(&mut self) -> bool {
        self.calls > 1 && self.wants_pause()
    }

    /// Like `wants_pause`, for a script that is still getting its inputs. Its CPU time so far is not counted.
    pub fn wants_pause_before_start(&mut self) -> bool {
        self.begun_ns = None;
        self.wants_pause()
    }

    /// Returns whether the script has used up its slice, and should pause for other clients.
    pub fn wants_pause(&mut self) -> bool {
        if !self.pausable || self.limits.slice_ticks == 0 {
            return false;
        }
        let now = (self.clocks.ticks)();
        now.wrapping_sub(*self.slice_begun.get_or_insert(now)) > self.limits.slice_ticks
    }

    /// Stops counting CPU time when the script pauses.
    pub fn pause(&mut self) {
        let Some(begun) = self.begun_ns.take() else { return };
        self.used_ns += (self.clocks.cpu_ns)().saturating_sub(begun);
    }

    /// Starts a new slice when the script resumes.
    pub fn resume(&mut self) {
        // Reading the CPU clock costs a system call. Skip it for a script that has written, which has no time limit.
        self.begun_ns = (!self.wrote).then(self.clocks.cpu_ns);
        self.slice_begun = Some((self.clocks.ticks)());
    }

    /// Records that the script has written.
    pub fn note_written(&mut self) {
        self.wrote = true;
    }

    /// Aborts the script when it resumes.
    pub fn kill(&mut self) {
        self.abort_reason = self.abort_reason.or(Some(AbortReason::Killed));
    }

    /// Checks the time limit. Returns the reason to abort the script, if any.
    pub fn check_time(&mut self) -> Option<AbortReason> {
        let limit = match self.limits.cpu_ns {
            0 if self.pausable => return self.abort_reason,
            0 => UNPAUSED_NS,
            limit if self.pausable => limit,
            limit => limit.min(UNPAUSED_NS),
        };
        if self.abort_reason.is_none() && !self.wrote {
            let now = (self.clocks.cpu_ns)();
            let begun = *self.begun_ns.get_or_insert(now);
            if self.used_ns + now.saturating_sub(begun) > limit {
                self.abort_reason = Some(AbortReason::Time);
            }
        }
        self.abort_reason
    }

    pub fn is_pausable(&self) -> bool {
        self.pausable
    }

    pub fn is_aborted(&self) -> bool {
        self.abort_reason.is_some()
    }

    /// Returns the reason to abort the script, if one has been found.
    pub fn abort_reason(&self) -> Option<AbortReason> {
        self.abort_reason
    }

    /// Returns the error message for an aborted script.
    pub fn error_message(&self, why: AbortReason) -> &'static str {
        match why {
            AbortReason::Time => "ERR Script interrupted: it ran for longer than script-time-limit",
            AbortReason::Instructions => {
                "ERR Script interrupted: it ran more instructions than script-instruction-limit"
            }
            AbortReason::Killed => "ERR Script killed by user with SCRIPT KILL...",
        }
    }

    pub fn clocks(&self) -> Clocks {
        self.clocks
    }
}
