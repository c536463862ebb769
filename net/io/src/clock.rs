//! This module provides the clocks of a lane. A cheap tick counter measures durations. The wall clock and the steady
//! clock are read once per turn; the steady clock shows what the wall clock would show if it had never been set. Only
//! this module decides what counts as a step of the wall clock (`docs/decisions/expiry-clocks.md`).

#[cfg(feature = "testing")]
pub mod simulated;

use std::sync::OnceLock;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use ringlane_base::{Millis, Now};
use rustix::time::{ClockId, clock_gettime};
use tracing::warn;

/// Reads a counter with a constant rate: the time-stamp counter where there is one.
#[inline]
pub fn ticks() -> u64 {
    #[cfg(feature = "testing")]
    if let Some(ticks) = simulated::ticks() {
        return ticks;
    }
    #[cfg(target_arch = "x86_64")]
    {
        // SAFETY: every x86-64 processor has the instruction, and it touches no memory.
        unsafe { std::arch::x86_64::_rdtsc() }
    }
    #[cfg(not(target_arch = "x86_64"))]
    {
        static START: OnceLock<Instant> = OnceLock::new();
        START.get_or_init(Instant::now).elapsed().as_nanos() as u64
    }
}

/// Returns the ticks per microsecond, measured once against the monotonic clock.
#[inline]
pub fn ticks_per_us() -> u64 {
    static RATE: OnceLock<u64> = OnceLock::new();
    #[cfg(feature = "testing")]
    if simulated::now().is_some() {
        return simulated::TICKS_PER_US;
    }
    *RATE.get_or_init(|| {
        let (start, from) = (Instant::now(), ticks());
        while start.elapsed() < Duration::from_millis(5) {
            std::hint::spin_loop();
        }
        let passed = ticks().wrapping_sub(from);
        (passed / start.elapsed().as_micros().max(1) as u64).max(1)
    })
}

/// The clock behind `ticks`, as Redis names it.
pub fn name() -> String {
    if cfg!(target_arch = "x86_64") {
        format!("X86 TSC @ {} ticks/us", ticks_per_us())
    } else {
        "POSIX clock_gettime".to_owned()
    }
}

/// The microseconds for which a reading of the thread's CPU time is reused.
const CPU_READING_US: u64 = 250;

/// Times a lane's intervals of work. Elapsed time comes from the tick counter. CPU time needs a system call (4% of the
/// cost of an unpipelined request), so it is read at most every `CPU_READING_US`.
pub struct WorkClock {
    ticks_per_us: u64,
    began: u64,
    /// When the CPU time was last read, in ticks, and its value then, in nanoseconds.
    read_at: u64,
    cpu_read: u64,
}

impl Default for WorkClock {
    fn default() -> Self {
        Self::new()
    }
}

impl WorkClock {
    pub fn new() -> Self {
        let now = ticks();
        let cpu_read = thread_cpu_ns();
        Self { ticks_per_us: ticks_per_us(), began: now, read_at: now, cpu_read }
    }

    /// Begins an interval.
    #[inline]
    pub fn begin(&mut self) {
        self.began = ticks();
        if self.began.wrapping_sub(self.read_at) > CPU_READING_US * self.ticks_per_us {
            self.read_at = self.began;
            self.cpu_read = thread_cpu_ns();
        }
    }

    /// Begins an interval on another thread, where `cpu_us` has no meaning.
    #[inline]
    pub fn begin_without_cpu_time(&mut self) {
        self.began = ticks();
    }

    /// Returns the microseconds since the interval began.
    #[inline]
    pub fn wall_us(&self) -> u64 {
        ticks().wrapping_sub(self.began) / self.ticks_per_us
    }

    /// Returns the microseconds of CPU time since the interval began. The result may include up to `CPU_READING_US`
    /// from earlier intervals, but never exceeds `wall_us`.
    pub fn cpu_us(&self) -> u64 {
        ((thread_cpu_ns() - self.cpu_read) / 1000).min(self.wall_us())
    }
}

/// The wall clock counts as having been set if it moves this many milliseconds against the time since boot. The steady
/// clock follows smaller differences, such as those of a slewed clock or of two readings a millisecond apart.
const STEP_MS_MIN: u64 = 500;

/// Two clock readings count as simultaneous if they are at most this many milliseconds apart.
const MOMENT_MS_MAX: i64 = 50;

/// The maximum number of attempts to read both clocks simultaneously. If the thread is preempted during each of them,
/// the last reading is used.
const LOOKS_MAX: u32 = 8;

/// The sum of the wall clock's steps since the process began, in milliseconds, shared by all lanes. The steady clock is
/// the wall clock minus this value.
static SET_MS: AtomicI64 = AtomicI64::new(0);

/// Both clocks at one moment, in milliseconds.
#[derive(Clone, Copy)]
struct Reading {
    /// The wall clock, since the Unix epoch.
    wall: i64,
    /// Time since the machine was started, suspended or not.
    boot: i64,
}

impl Reading {
    #[inline]
    fn take() -> Self {
        let boot = boot_us() / 1000;
        Self { wall: wall_us() as i64 / 1000, boot: boot as i64 }
    }

    /// Reads both clocks at one moment, even if the thread has to wait for its core in between.
    fn careful() -> Self {
        let mut reading = Self::take();
        for _ in 0..LOOKS_MAX {
            if boot_us() as i64 / 1000 - reading.boot <= MOMENT_MS_MAX {
                break;
            }
            reading = Self::take();
        }
        reading
    }

    /// The step by which the wall clock has been set, given that it was `ahead` of the boot clock before. None if it
    /// has not been set.
    #[inline]
    fn step(self, ahead: i64) -> Option<i64> {
        let step = self.wall - self.boot - ahead;
        (step.unsigned_abs() >= STEP_MS_MIN).then_some(step)
    }
}

/// How far the wall clock was ahead of the time since the machine's start when this function was
/// first called.
#[inline]
fn ahead_at_start() -> i64 {
    static AHEAD: OnceLock<i64> = OnceLock::new();
    *AHEAD.get_or_init(|| {
        let reading = Reading::careful();
        reading.wall - reading.boot
    })
}

/// The time since boot, including suspension. Leases use this clock.
#[inline]
pub fn since_boot() -> Millis {
    #[cfg(feature = "testing")]
    return simulated::now()
        .map_or_else(|| Millis(boot_us() / 1000 + PASSED_MS.get()), |now| now.steady);
    #[cfg(not(feature = "testing"))]
    Millis(boot_us() / 1000)
}

#[cfg(feature = "testing")]
thread_local! {
    static PASSED_MS: std::cell::Cell<u64> = const { std::cell::Cell::new(0) };
}

/// Advances `since_boot` by `time` for the lanes of this thread.
#[cfg(feature = "testing")]
pub fn pass(time: Duration) {
    PASSED_MS.set(PASSED_MS.get() + time.as_millis() as u64);
}

/// Returns the time by both clocks. Lanes that call this at the same moment get the same result.
#[inline]
pub fn now() -> Now {
    #[cfg(feature = "testing")]
    if let Some(now) = simulated::now() {
        return now;
    }
    let ahead = ahead_at_start();
    let mut set = SET_MS.load(Ordering::Acquire);
    let mut reading = Reading::take();
    if reading.step(ahead + set).is_some() {
        (reading, set) = look_again(ahead);
    }
    Now { wall: Millis(reading.wall as u64), steady: Millis((reading.wall - set).max(0) as u64) }
}

/// Reads the clocks again after an apparent step. Returns the reading and the total by which the wall clock has been
/// set.
#[cold]
fn look_again(ahead: i64) -> (Reading, i64) {
    // The loop repeats only if another lane has recorded a step meanwhile.
    loop {
        // This is loaded before the clocks are read, so that the loop repeats if another lane records the step in
        // between.
        let set = SET_MS.load(Ordering::Acquire);
        let reading = Reading::careful();
        let Some(step_ms) = reading.step(ahead + set) else { return (reading, set) };
        let noted =
            SET_MS.compare_exchange(set, set + step_ms, Ordering::AcqRel, Ordering::Acquire);
        if noted.is_ok() {
            warn!(step_ms, "The system clock was changed. Relative expiry times are not affected.");
            return (reading, set + step_ms);
        }
    }
}

/// Now by the wall clock, in Unix microseconds.
#[inline]
pub fn wall_us() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_micros() as u64
}

/// Microseconds since boot. This clock is the same for all threads and cannot be set.
#[inline]
pub fn boot_us() -> u64 {
    let time = clock_gettime(ClockId::Boottime);
    time.tv_sec as u64 * 1_000_000 + time.tv_nsec as u64 / 1000
}

/// CPU time that this thread has used, in nanoseconds.
pub fn thread_cpu_ns() -> u64 {
    #[cfg(feature = "testing")]
    if let Some(ticks) = simulated::ticks() {
        return ticks * 1000 / simulated::TICKS_PER_US;
    }
    let time = clock_gettime(ClockId::ThreadCPUTime);
    time.tv_sec as u64 * 1_000_000_000 + time.tv_nsec as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the steady clock after each reading. The first reading is from the start of the process.
    fn steady(readings: &[(i64, i64)]) -> Vec<i64> {
        let ahead = readings[0].0 - readings[0].1;
        let mut set = 0;
        let told = readings.iter().map(|&(wall, boot)| {
            set += Reading { wall, boot }.step(ahead + set).unwrap_or(0);
            wall - set
        });
        told.collect()
    }

    #[test]
    fn the_steady_clock_ignores_steps_and_follows_slewing() {
        const HOUR: i64 = 3_600_000;
        // Without a step it equals the wall clock, although the boot clock is read slightly later.
        assert_eq!(steady(&[(5000, 20), (6000, 1021), (7000, 2020)]), [5000, 6000, 7000]);
        // The wall clock is set forward, back, to the right time, and to the Unix epoch.
        let set = [(5000, 0), (6000 + HOUR, 1000), (7000 - HOUR, 2000), (8000, 3000), (0, 4000)];
        assert_eq!(steady(&set), [5000, 6000, 7000, 8000, 9000]);
        // Small differences are followed until they add up to a step, which undoes all of them.
        let followed = [(5000, 0), (5300, 100), (5599, 200), (5899, 300), (5999, 400)];
        assert_eq!(steady(&followed), [5000, 5300, 5599, 5300, 5400]);
        // A leap second is a step. A suspension is not, because time has really passed.
        assert_eq!(steady(&[(5000, 0), (5500, 1500)]), [5000, 6500]);
        assert_eq!(steady(&[(5000, 0), (5000 + HOUR, HOUR)]), [5000, 5000 + HOUR]);
    }

    #[test]
    fn both_clocks_agree_while_the_wall_clock_is_not_set() {
        let before = wall_us() / 1000;
        let now = now();
        assert_eq!(now.wall, now.steady);
        assert!((before..=wall_us() / 1000).contains(&now.wall.0), "{now:?}");
    }

    #[test]
    fn a_stretch_is_timed_by_the_wall_and_by_its_own_work() {
        let mut clock = WorkClock::new();
        clock.begin();
        std::thread::sleep(Duration::from_millis(50));
        let cpu_us = clock.cpu_us();
        assert!(clock.wall_us() >= 49_000, "{}", clock.wall_us());
        assert!(cpu_us < 40_000, "asleep it does not work: {cpu_us}");

        clock.begin();
        let until = thread_cpu_ns() + 5_000_000;
        while thread_cpu_ns() < until {
            std::hint::spin_loop();
        }
        let (cpu_us, wall_us) = (clock.cpu_us(), clock.wall_us());
        assert!(cpu_us >= 4_900 && cpu_us <= wall_us, "{cpu_us} of {wall_us}");
    }
}
