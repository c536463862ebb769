//! This file lends memory to scripts that need more than the default limit, because aborting a script that has written
//! would leave its changes half done. All interpreters of a server borrow from one pool, the allowance.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Scripts that have not written get only the allowance divided by this, because they can be aborted safely.
const UNWRITTEN_PART: usize = 4;

/// A loan grows by multiples of this.
const STEP_BYTES: usize = 1 << 20;

#[derive(Debug, Default)]
pub struct Allowance {
    bytes: AtomicUsize,
    lent: AtomicUsize,
}

impl Allowance {
    /// Sets the allowance to half of `bytes`, the memory that the machine would have left without any loan. The other
    /// half is left for what scripts need outside Lua, such as copies of values and replies.
    pub fn set_unused_memory(&self, bytes: usize) {
        self.bytes.store(bytes / 2, Ordering::Relaxed);
    }

    pub fn lent(&self) -> usize {
        self.lent.load(Ordering::Relaxed)
    }
}

/// The memory that one interpreter has borrowed.
pub struct Loan {
    allowance: Arc<Allowance>,
    bytes: usize,
    /// This loan may grow until all loans together have this size.
    ceiling: usize,
}

impl Loan {
    pub fn new(allowance: Arc<Allowance>) -> Self {
        Self { allowance, bytes: 0, ceiling: 0 }
    }

    #[inline]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    #[inline]
    pub fn ceiling(&self) -> usize {
        self.ceiling
    }

    /// Sets the ceiling up to which the running script may borrow. It is higher if the script has written.
    #[inline]
    pub fn open(&mut self, has_written: bool) {
        self.ceiling = self.allowance.bytes.load(Ordering::Relaxed)
            / if has_written { 1 } else { UNWRITTEN_PART };
    }

    #[inline]
    pub fn close(&mut self) {
        self.ceiling = 0;
    }

    /// Returns false if the allowance does not cover a loan of this size.
    #[cold]
    pub fn grow_to(&mut self, bytes: usize) -> bool {
        let Some(more) = (bytes - self.bytes).checked_next_multiple_of(STEP_BYTES) else {
            return false;
        };
        let add = |lent: usize| lent.checked_add(more).filter(|sum| *sum <= self.ceiling);
        let is_covered =
            self.allowance.lent.try_update(Ordering::Relaxed, Ordering::Relaxed, add).is_ok();
        self.bytes += if is_covered { more } else { 0 };
        is_covered
    }

    pub fn shrink_to(&mut self, bytes: usize) {
        if bytes < self.bytes {
            self.allowance
                .lent
                .fetch_sub(std::mem::replace(&mut self.bytes, bytes) - bytes, Ordering::Relaxed);
        }
    }
}

impl Drop for Loan {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loans_share_the_allowance_and_most_of_it_is_for_scripts_that_have_written() {
        let allowance = Arc::new(Allowance::default());
        allowance.set_unused_memory(32 << 20);
        let [mut reader, mut writer] = [false, true].map(|has_written| {
            let mut loan = Loan::new(Arc::clone(&allowance));
            loan.open(has_written);
            loan
        });
        assert!(reader.grow_to(4 << 20) && !reader.grow_to(5 << 20));
        assert!(writer.grow_to(12 << 20) && !writer.grow_to(13 << 20));
        drop(reader);
        assert!(writer.grow_to(16 << 20) && !writer.grow_to(usize::MAX));
        writer.shrink_to(0);
        writer.close();
        assert!(allowance.lent() == 0 && !writer.grow_to(1));
    }
}
