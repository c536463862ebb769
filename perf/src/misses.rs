//! This module counts the misses of a replayed trace, by requests and by bytes.

use crate::trace::Request;

#[derive(Clone, Copy, Debug, Default)]
pub struct Misses {
    gets: u64,
    missed: u64,
    bytes: u64,
    missed_bytes: u64,
}

impl Misses {
    /// Counts a request, unless it is a set. An unknown size counts as one byte.
    pub fn count(&mut self, request: &Request, is_hit: bool) {
        if request.is_set {
            return;
        }
        let bytes = u64::from(request.bytes.max(1));
        self.gets += 1;
        self.bytes += bytes;
        if !is_hit {
            self.missed += 1;
            self.missed_bytes += bytes;
        }
    }

    pub fn gets(&self) -> u64 {
        self.gets
    }

    pub fn ratio(&self) -> f64 {
        self.missed as f64 / self.gets.max(1) as f64
    }

    pub fn byte_ratio(&self) -> f64 {
        self.missed_bytes as f64 / self.bytes.max(1) as f64
    }
}
