//! The node's account says how much more memory its threads may take. The keeper thread (`controller.rs`) sets the
//! room with each measurement of the process, and threads reserve from it as they allocate. The account does not ask what
//! the memory is for, so no consumer can bypass it.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicUsize, Ordering, fence};
use std::thread::Thread;

/// The room of a node without `maxmemory`.
const AMPLE_BYTES: usize = usize::MAX / 4;

/// How the last measurement compares with `maxmemory`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Standing {
    #[default]
    Within,
    /// The process is above the limit, but is not growing. That follows when the limit is lowered, for example.
    Above,
    /// The process has grown beyond the limit. Work that needs memory waits for evictions.
    Overdrawn,
    /// Evictions cannot make room, or have not done so in time. Long commands that are still arriving get OOM.
    Exhausted,
}

/// What a measurement allows until the next one. Sizes are in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Grant {
    pub standing: Standing,
    pub room: usize,
    /// The keeper measures again once this much has been reserved.
    pub measure_after: usize,
    /// How much a lane reserves at a time.
    pub step: usize,
}

impl Grant {
    pub const UNLIMITED: Self = Self {
        standing: Standing::Within,
        room: AMPLE_BYTES,
        measure_after: AMPLE_BYTES,
        step: 1 << 20,
    };
}

/// It has cache lines of its own, because all lanes write it.
#[derive(Default)]
#[repr(align(128))]
struct Reserved(AtomicUsize);

pub struct Account {
    /// The bytes that have ever been reserved. It wraps.
    reserved: Reserved,
    /// The values of `reserved` at which the room is used up, and at which the keeper is woken.
    ceiling: AtomicUsize,
    alarm: AtomicUsize,
    step: AtomicUsize,
    standing: AtomicU8,
    /// The number of finished measurements. It wraps.
    measurements: AtomicUsize,
    keeper: OnceLock<Thread>,
    /// The keeper has been woken, and has not begun its measurement yet.
    is_keeper_woken: AtomicBool,
}

/// What had been reserved when a measurement began. Later reservations may be missing in it.
#[derive(Clone, Copy)]
pub struct Measurement(usize);

impl Default for Account {
    fn default() -> Self {
        Self {
            reserved: Reserved::default(),
            ceiling: AMPLE_BYTES.into(),
            alarm: AMPLE_BYTES.into(),
            step: Grant::UNLIMITED.step.into(),
            standing: AtomicU8::default(),
            measurements: AtomicUsize::default(),
            keeper: OnceLock::new(),
            is_keeper_woken: AtomicBool::default(),
        }
    }
}

/// Whether a count that wraps has reached a mark.
fn has_reached(count: usize, mark: &AtomicUsize) -> bool {
    count.wrapping_sub(mark.load(Ordering::Relaxed)) as isize >= 0
}

impl Account {
    /// Reserves memory, and returns whether it fits. It counts in either case, because the caller may hold it already.
    /// If it does not fit, the caller takes no more until the account has room.
    pub fn reserve(&self, bytes: usize) -> bool {
        let reserved = self.reserved.0.fetch_add(bytes, Ordering::Relaxed).wrapping_add(bytes);
        if has_reached(reserved, &self.alarm) {
            self.wake_keeper();
        }
        !has_reached(reserved, &self.ceiling)
    }

    pub fn has_room(&self) -> bool {
        !has_reached(self.reserved.0.load(Ordering::Relaxed), &self.ceiling)
    }

    #[inline]
    pub fn standing(&self) -> Standing {
        use Standing::{Above, Exhausted, Overdrawn, Within};
        [Within, Above, Overdrawn, Exhausted][usize::from(self.standing.load(Ordering::Relaxed))]
    }

    pub(crate) fn step(&self) -> usize {
        self.step.load(Ordering::Relaxed)
    }

    #[inline]
    pub(crate) fn measurements(&self) -> usize {
        self.measurements.load(Ordering::Acquire)
    }

    pub(crate) fn set_keeper(&self, keeper: Thread) {
        // There is only one.
        let _ = self.keeper.set(keeper);
    }

    /// Has the process measured now.
    pub fn wake_keeper(&self) {
        if let Some(keeper) = self.keeper.get()
            && !self.is_keeper_woken.swap(true, Ordering::AcqRel)
        {
            keeper.unpark();
        }
    }

    pub fn begin_measurement(&self) -> Measurement {
        self.is_keeper_woken.store(false, Ordering::Release);
        Measurement(self.reserved.0.load(Ordering::Relaxed))
    }

    /// Publishes the result of a measurement. The caller then wakes the lanes that wait for it.
    pub(crate) fn grant(&self, Measurement(reserved): Measurement, grant: Grant) {
        let Grant { standing, room, measure_after, step } = grant;
        self.ceiling.store(reserved.wrapping_add(room), Ordering::Relaxed);
        // Without room the keeper measures at short intervals anyway.
        let alarm = if room == 0 { measure_after } else { measure_after.min(room) };
        self.alarm.store(reserved.wrapping_add(alarm), Ordering::Relaxed);
        self.step.store(step, Ordering::Relaxed);
        self.standing.store(standing as u8, Ordering::Relaxed);
        self.measurements.fetch_add(1, Ordering::Release);
        fence(Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_room_counts_from_the_start_of_its_measurement() {
        let account = Account::default();
        account.set_keeper(std::thread::current());
        let is_woken = || account.is_keeper_woken.load(Ordering::Relaxed);
        assert!(account.reserve(1 << 40) && !is_woken(), "there is no limit");
        // The count wraps.
        account.reserved.0.store(usize::MAX - 50, Ordering::Relaxed);
        let measurement = account.begin_measurement();
        account.reserved.0.fetch_add(60, Ordering::Relaxed);
        account.grant(measurement, Grant { room: 200, measure_after: 100, ..Grant::UNLIMITED });
        assert!(account.reserve(39) && !is_woken());
        assert!(account.reserve(100) && is_woken() && account.has_room());
        assert!(!account.reserve(1) && !account.has_room());
    }
}
