//! This module counts the bytes that buffers on any thread hold together.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Adds to a total for as long as it lives, so that a buffer which is dropped on any path is no longer counted.
#[derive(Debug)]
pub struct Charge {
    total: Arc<AtomicUsize>,
    bytes: usize,
}

impl Charge {
    pub fn new(total: &Arc<AtomicUsize>, bytes: usize) -> Self {
        total.fetch_add(bytes, Ordering::SeqCst);
        Self { total: Arc::clone(total), bytes }
    }

    /// Returns None if `try_add` refuses the bytes.
    pub fn within(total: &Arc<AtomicUsize>, bytes: usize, bytes_max: usize) -> Option<Self> {
        let mut charge = Self { total: Arc::clone(total), bytes: 0 };
        charge.try_add(bytes, bytes_max).then_some(charge)
    }

    /// Returns false if the total would exceed `bytes_max`. A total of 0 has room for anything, so that nothing is refused
    /// for ever.
    pub fn try_add(&mut self, bytes: usize, bytes_max: usize) -> bool {
        let add = |held: usize| Some(held + bytes).filter(|sum| held == 0 || *sum <= bytes_max);
        let fits = self.total.try_update(Ordering::SeqCst, Ordering::SeqCst, add).is_ok();
        self.bytes += if fits { bytes } else { 0 };
        fits
    }

    pub fn set(&mut self, bytes: usize) {
        let before = std::mem::replace(&mut self.bytes, bytes);
        if before != bytes {
            self.total.fetch_add(bytes.wrapping_sub(before), Ordering::SeqCst);
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_charge_may_exceed_the_limit() {
        let total = Arc::default();
        let mut first = Charge::within(&total, 20, 10).unwrap();
        assert!(Charge::within(&total, 1, 10).is_none());
        first.set(4);
        let second = Charge::within(&total, 6, 10).unwrap();
        assert_eq!(total.load(Ordering::SeqCst), 10);
        drop((first, second));
        assert_eq!(total.load(Ordering::SeqCst), 0);
    }
}
