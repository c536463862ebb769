//! This module decides which values are worth compressing, and watches how well the values of a class compress.

use std::ops::RangeInclusive;

use ringlane_entries::CompressedSizes;
use ringlane_entries::table::stored::{COMPRESSED_VALUE_BYTES_MAX, Codec};

/// The lengths of the strings that are compressed.
pub const VALUE_BYTES: RangeInclusive<usize> = 64..=COMPRESSED_VALUE_BYTES_MAX;
/// A value stays compressed if that saves this fraction of it.
const SAVING_PART: usize = 8;
/// The ratio is measured over this many writes or bytes, whichever comes first.
const WINDOW_VALUES: u64 = 2000;
const WINDOW_BYTES: u64 = 4 << 20;
/// A class needs a new dictionary when its ratio has fallen by a fifth.
const FALLEN: f64 = 0.8;
/// A dictionary with a lower ratio is useless. Its ratio cannot fall, however the values change.
const USEFUL_RATIO_MIN: f64 = 1.25;
/// After this many incompressible values in a row, only one in `PROBE_INTERVAL` is tried, until one compresses.
const FAILURES_MAX: u64 = 64;
const PROBE_INTERVAL: u64 = 31;

/// The bytes that a value takes if compression makes a block of this length, and None if it should stay plain.
pub fn stored_bytes(plain_bytes: usize, block_bytes: usize) -> Option<usize> {
    Some(Codec::BYTES + block_bytes)
        .filter(|it| *it <= plain_bytes - plain_bytes.div_ceil(SAVING_PART))
}

/// The stored length of a string that compresses by this ratio, and None if a store would leave it plain.
pub fn compressed_bytes(plain_bytes: usize, ratio: f64) -> Option<usize> {
    let block_bytes = ((plain_bytes as f64 / ratio).ceil() as usize).saturating_sub(Codec::BYTES);
    VALUE_BYTES.contains(&plain_bytes).then(|| stored_bytes(plain_bytes, block_bytes))?
}

/// How well one lane's writes to a class have compressed since its last training.
#[derive(Default)]
pub(crate) struct Monitor {
    trained_ratio: f64,
    best_ratio: f64,
    window: CompressedSizes,
    failures: u64,
}

impl Monitor {
    pub fn new(trained_ratio: f64) -> Self {
        Self { trained_ratio, best_ratio: trained_ratio, ..Self::default() }
    }

    /// Whether the next value should be stored without trying to compress it.
    #[inline]
    pub fn skips(&self) -> bool {
        self.failures >= FAILURES_MAX && !self.failures.is_multiple_of(PROBE_INTERVAL)
    }

    /// Notes a write, and returns whether the class should be trained again.
    #[inline]
    pub fn note(&mut self, plain_bytes: usize, stored_bytes: Option<usize>) -> bool {
        self.failures = if stored_bytes.is_some() { 0 } else { self.failures + 1 };
        self.window.add(plain_bytes, stored_bytes);
        if self.window.keys < WINDOW_VALUES && self.window.plain_bytes < WINDOW_BYTES {
            return false;
        }
        let ratio = std::mem::take(&mut self.window).ratio();
        self.best_ratio = self.best_ratio.max(ratio);
        ratio <= self.best_ratio * FALLEN || self.trained_ratio < USEFUL_RATIO_MIN
    }
}
