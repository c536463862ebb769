//! This module makes room for the reads of clients, which may hold much more than the budget for fetches. Memory beyond that
//! budget is counted before its read begins, and reads slow down while the node has yet to make room.

/// While memory is short, a store reads this part of its share of `maxmemory` in a millisecond, or these bytes if they are
/// more. That is slower than a disk spills, and the longest value waits for half a second at most.
const RATE_PART: usize = 8192;
const RATE_BYTES_MIN: usize = 2 << 10;

#[derive(Default)]
pub(crate) struct Overdraft {
    /// The bytes that are counted beyond the budget.
    bytes: usize,
    /// While memory is short, the bytes that may be read without a further wait.
    allowance: Option<usize>,
    bytes_per_ms: usize,
}

impl Overdraft {
    #[inline]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn set_bytes(&mut self, bytes: usize) {
        self.bytes = bytes;
    }

    pub fn set_memory(&mut self, memory_bytes: usize) {
        self.bytes_per_ms = (memory_bytes / RATE_PART).max(RATE_BYTES_MIN);
    }

    pub fn set_short(&mut self, is_short: bool) {
        self.allowance = is_short.then(|| self.allowance.unwrap_or(0));
    }

    /// Lets time pass while values of this length wait to be read.
    pub fn advance(&mut self, elapsed_ms: u64, queued_bytes: usize) {
        if let Some(allowance) = &mut self.allowance {
            let earned = self.bytes_per_ms.saturating_mul(elapsed_ms as usize);
            *allowance = allowance.saturating_add(earned).min(queued_bytes.max(self.bytes_per_ms));
        }
    }

    /// How long a value of this length has to wait.
    pub fn wait_ms(&self, bytes: usize) -> u64 {
        self.allowance.map_or(0, |it| bytes.saturating_sub(it).div_ceil(self.bytes_per_ms) as u64)
    }

    pub fn note_read(&mut self, bytes: usize) {
        self.allowance = self.allowance.map(|it| it.saturating_sub(bytes));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_wait_only_while_memory_is_short_and_for_a_bounded_time() {
        let mut overdraft = Overdraft::default();
        overdraft.set_memory(1);
        assert_eq!(overdraft.wait_ms(1 << 20), 0);
        overdraft.set_short(true);
        // Time in which nothing waits earns no burst.
        overdraft.advance(10_000, 0);
        assert_eq!(overdraft.wait_ms(1 << 20), 511);
        overdraft.advance(511, 1 << 20);
        assert_eq!(overdraft.wait_ms(1 << 20), 0);
        overdraft.note_read(1 << 20);
        assert_eq!(overdraft.wait_ms(1 << 20), 512);
        overdraft.set_short(false);
        assert_eq!(overdraft.wait_ms(1 << 20), 0);
    }
}
