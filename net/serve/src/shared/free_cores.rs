//! This module measures how much of the process's cores is idle. A lane asks for that while it is saturated, and the keeper
//! thread reads it from the kernel, so that no lane waits for a file.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

/// The kernel counts in hundredths of a second, so a shorter period would be too coarse.
const PERIOD_US_MIN: u64 = 100_000;
/// The measurements go on for this long after a lane has asked.
const WANTED_US: u64 = 200_000;

#[derive(Default)]
pub struct FreeCores {
    wanted_until_us: AtomicU64,
    percent: AtomicU64,
    /// The last reading, and its time. Only the keeper takes this lock.
    reading: Mutex<Option<(Times, u64)>>,
}

/// The times of some cores since the machine has booted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Times {
    cores: u64,
    all: u64,
    /// The cores were idle, or ran processes that yield to others.
    free: u64,
}

impl FreeCores {
    /// Asks for measurements. Returns true if the keeper has to be woken for the first.
    pub fn request(&self, now_us: u64) -> bool {
        self.wanted_until_us.swap(now_us + WANTED_US, Ordering::Relaxed) < now_us
    }

    /// The free time in the last period, in percent of one core. It is 0 until a period has passed.
    pub fn percent(&self) -> u64 {
        self.percent.load(Ordering::Relaxed)
    }

    /// Reads the kernel's statistics if they are wanted and a period has passed.
    pub fn measure(&self, now_us: u64) {
        self.measure_with(now_us, || {
            let cores = core_affinity::get_core_ids().unwrap_or_default();
            let text = std::fs::read_to_string("/proc/stat").unwrap_or_default();
            Times::parse(&text, |id| cores.iter().any(|core| core.id == id))
        });
    }

    fn measure_with(&self, now_us: u64, read: impl FnOnce() -> Times) {
        let mut reading = self.reading.lock().unwrap_or_else(PoisonError::into_inner);
        if now_us > self.wanted_until_us.load(Ordering::Relaxed) {
            *reading = None;
            self.percent.store(0, Ordering::Relaxed);
        } else if reading.is_none_or(|(_, at_us)| now_us >= at_us + PERIOD_US_MIN) {
            let times = read();
            if let Some((before, _)) = reading.replace((times, now_us)) {
                self.percent.store(times.free_percent_since(before), Ordering::Relaxed);
            }
        }
    }
}

impl Times {
    /// Adds up the lines of these cores in the text of `/proc/stat`; see `proc_stat(5)`.
    fn parse(text: &str, is_allowed: impl Fn(usize) -> bool) -> Self {
        let mut times = Self::default();
        for line in text.lines() {
            let mut words = line.split_ascii_whitespace();
            let id = words.next().and_then(|name| name.strip_prefix("cpu")?.parse().ok());
            if id.is_some_and(&is_allowed) {
                // The first eight are user, nice, system, idle, iowait, irq, softirq and steal.
                let fields =
                    [(); 8].map(|()| words.next().and_then(|it| it.parse().ok()).unwrap_or(0));
                times.cores += 1;
                times.all += fields.iter().sum::<u64>();
                times.free += fields[1] + fields[3] + fields[4];
            }
        }
        times
    }

    /// Where the statistics are missing or stand still, as in some sandboxes, all cores count as free.
    fn free_percent_since(self, before: Self) -> u64 {
        let free = 100 * self.cores * self.free.saturating_sub(before.free);
        free.checked_div(self.all.saturating_sub(before.all)).unwrap_or(u32::MAX.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_allowed_cores_count() {
        let text = "cpu  9 9 9 9 9 9 9 9 9 9\ncpu0 1 2 3 4 5 6 7 8 9 10\ncpu1 9 9 9 9 9 9 9 9 9 9\ncpu12 10 0 0 20\nintr 5\n";
        assert_eq!(Times::parse(text, |id| id != 1), Times { cores: 2, all: 66, free: 31 });
        assert_eq!(
            Times::parse("", |_| true).free_percent_since(Times::default()),
            u32::MAX.into()
        );
    }

    #[test]
    fn the_kernel_is_asked_only_while_a_lane_wants_to_know() {
        let cores = FreeCores::default();
        let measure = |ms: u64, all, free| {
            cores.measure_with(ms * 1000, || Times { cores: 2, all, free });
            cores.percent()
        };
        cores.measure_with(1000, || unreachable!());
        assert!(cores.request(1_000_000) && !cores.request(1_050_000));
        assert_eq!([measure(1050, 0, 0), measure(1100, 10, 5), measure(1150, 20, 7)], [0, 0, 70]);
        assert_eq!(measure(1300, 50, 30), 0);
    }
}
