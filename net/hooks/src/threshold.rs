//! A threshold is a size or count at which a lane changes its way of working, such as the number of keys from which a
//! transaction runs in slices. No reply may depend on a threshold.
//!
//! In a server each is a constant. The lane simulator gives them tiny values, so that the rare
//! paths behind them become the usual ones.

use std::panic::Location;

/// A constant that the lane simulator may replace with a tiny value.
#[derive(Clone, Copy)]
#[cfg_attr(
    not(feature = "testing"),
    allow(dead_code, reason = "only the simulator reads more than the value")
)]
pub struct Threshold {
    usual: usize,
    tiny_max: usize,
    /// It tells thresholds with the same values apart, so that they vary independently.
    salt: usize,
}

impl Threshold {
    /// A server uses `usual`. The simulator uses that too, or a value from 1 to `tiny_max`.
    #[track_caller]
    pub const fn new(usual: usize, tiny_max: usize) -> Self {
        // The line is left out, so that an edit elsewhere in a file does not change what a seed means.
        Self { usual, tiny_max, salt: Location::caller().file().len() }
    }

    /// Replaces the salt, which is otherwise the length of the file's path. Tests replay seeds that once failed, and those
    /// keep their meaning only if a threshold keeps its salt when it moves.
    #[must_use]
    pub const fn with_salt(self, salt: usize) -> Self {
        Self { salt, ..self }
    }

    /// The value in a server, for constant expressions.
    pub const fn usual(self) -> usize {
        self.usual
    }

    #[inline(always)]
    pub fn get(self) -> usize {
        #[cfg(feature = "testing")]
        if let Some(value) = drawn::value(self) {
            return value;
        }
        self.usual
    }
}

#[cfg(feature = "testing")]
pub mod drawn {
    use std::cell::Cell;

    use super::Threshold;

    thread_local! {
        static SEED: Cell<Option<u64>> = const { Cell::new(None) };
    }

    /// Derives all thresholds of this thread from a seed, or restores their usual values.
    pub fn from_seed(seed: Option<u64>) {
        SEED.set(seed);
    }

    /// One threshold in four keeps its usual value, since a tiny one can hide another.
    pub(super) fn value(threshold: Threshold) -> Option<usize> {
        let Threshold { usual, tiny_max, salt } = threshold;
        let identity = usual ^ tiny_max << 32 ^ salt << 48;
        let mut random = fastrand::Rng::with_seed(SEED.get()? ^ identity as u64);
        (random.u8(..4) > 0).then(|| random.usize(1..=tiny_max))
    }
}
