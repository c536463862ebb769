//! Times the control plane's periodic checks. Ticks fall on multiples of `TICK_MS` by the wall clock, so nodes whose clocks
//! agree renew their leases together, and the Raft leader confirms them in one round. Nothing else depends on that clock.
//!
//! The timer is a timerfd, because tokio's timers wake the thread a second time whenever they cross a multiple of 64 ms.

use std::io;
use std::os::fd::OwnedFd;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use ringlane_cluster_core::election::TICK_MS;
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
    timerfd_settime,
};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

const TICK_NS: u128 = TICK_MS as u128 * 1_000_000;

pub struct Ticks {
    timer: AsyncFd<OwnedFd>,
    last_ms: u64,
}

/// The time between the previous tick and this one, in milliseconds of the wall clock.
#[derive(Clone, Copy)]
pub struct Tick {
    from_ms: u64,
    to_ms: u64,
}

impl Tick {
    /// Whether this tick is the first of a period, whose length is rounded up to whole ticks.
    pub fn begins(self, period_ms: u64) -> bool {
        let period_ms = period_ms.next_multiple_of(TICK_MS);
        self.from_ms / period_ms != self.to_ms / period_ms
    }
}

impl Ticks {
    /// The first tick comes at once.
    pub fn start() -> io::Result<Self> {
        let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
        let timer = timerfd_create(TimerfdClockId::Monotonic, flags)?;
        // SAFETY: the `AsyncFd` owns the descriptor, and nothing replaces or closes it.
        let timer = unsafe { AsyncFd::register_with_interest(timer, Interest::READABLE) }?;
        let ticks = Self { timer, last_ms: 0 };
        ticks.set(1)?;
        Ok(ticks)
    }

    /// Waits for the next tick. No tick is lost if the future is dropped, and missed ones are not made up for.
    pub async fn next(&mut self) -> io::Result<Tick> {
        self.timer.readable().await?.clear_ready();
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO);
        self.set(TICK_NS - now.as_nanos() % TICK_NS)?;
        let to_ms = now.as_millis() as u64;
        Ok(Tick { from_ms: std::mem::replace(&mut self.last_ms, to_ms), to_ms })
    }

    /// Setting the timer also discards its last expiry, so it is never read.
    fn set(&self, after_ns: u128) -> io::Result<()> {
        let it_value = Timespec { tv_sec: 0, tv_nsec: (after_ns as u32).into() };
        let once = Itimerspec { it_interval: Timespec::default(), it_value };
        timerfd_settime(self.timer.get_ref(), TimerfdTimerFlags::empty(), &once)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_period_begins_once_even_if_ticks_are_late_or_the_clock_is_set() {
        for (from_ms, to_ms, period_ms, begins) in [
            (950, 1000, 250, true),
            (1000, 1050, 250, false),
            (900, 1149, 250, true),
            (1100, 400, 250, true),
            (100, 149, 123, false),
            (100, 150, 123, true),
        ] {
            assert_eq!(Tick { from_ms, to_ms }.begins(period_ms), begins, "{from_ms} {to_ms}");
        }
    }
}
