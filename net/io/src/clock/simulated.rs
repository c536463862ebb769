//! These are the clocks of the lane simulator, which replace the real ones on its thread. `perf/instructions` uses
//! them too, and sets them itself.

use std::cell::{Cell, RefCell};

use fastrand::Rng;
use ringlane_base::{Millis, Now};

pub const TICKS_PER_US: u64 = 1000;
/// Longer than any slice of work may take.
const LEAP_US: u64 = 250;
const START: Millis = Millis(1_800_000_000_000);

struct Clocks {
    now: Millis,
    ticks: u64,
    /// The ticks between two readings without a leap.
    pace: u64,
    /// The chance that the tick counter leaps between two readings.
    leap_chance: f32,
    random: Rng,
}

thread_local! {
    static CLOCKS: RefCell<Option<Clocks>> = const { RefCell::new(None) };
    /// This is apart from `CLOCKS`, so that a reading takes about as many instructions as one of the real counter.
    static STOPPED_TICKS: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Simulates the clocks from a seed, or restores the real ones. The seed decides how often a slice of
/// work runs out of time.
pub fn from_seed(seed: Option<u64>) {
    CLOCKS.set(seed.map(Rng::with_seed).map(|mut random| {
        let leap_chance = [0.0, 0.01, 0.1, 0.4][random.usize(..4)];
        Clocks { now: START, ticks: 0, pace: 1, leap_chance, random }
    }));
}

/// Simulates the clocks without leaps. Each reading of the tick counter advances it by `reading_us`.
pub fn at_even_pace(reading_us: u64) {
    from_seed(Some(0));
    let pace = reading_us * TICKS_PER_US;
    CLOCKS.set(CLOCKS.take().map(|clocks| Clocks { pace, leap_chance: 0.0, ..clocks }));
}

/// Moves the time of day forward. Nothing else does.
pub fn pass(milliseconds: u64) {
    CLOCKS.with_borrow_mut(|clocks| {
        let clocks = clocks.as_mut().expect("the clocks are simulated");
        clocks.now = clocks.now.plus(milliseconds);
    });
}

/// Sets the clocks to this many microseconds after their start, where they stay until the next call.
pub fn stop_at(elapsed_us: u64) {
    STOPPED_TICKS.set(Some(elapsed_us * TICKS_PER_US));
}

#[inline]
pub(super) fn ticks() -> Option<u64> {
    STOPPED_TICKS.get().or_else(seeded_ticks)
}

#[cold]
fn seeded_ticks() -> Option<u64> {
    CLOCKS.with_borrow_mut(|clocks| {
        let clocks = clocks.as_mut()?;
        let leaps = clocks.random.f32() < clocks.leap_chance;
        clocks.ticks += if leaps { LEAP_US * TICKS_PER_US } else { clocks.pace };
        Some(clocks.ticks)
    })
}

pub(super) fn now() -> Option<Now> {
    let now = match STOPPED_TICKS.get() {
        Some(ticks) => START.plus(ticks / TICKS_PER_US / 1000),
        None => CLOCKS.with_borrow(|clocks| clocks.as_ref().map(|it| it.now))?,
    };
    Some(Now { wall: now, steady: now })
}
