//! This module decides which fetched values return to a full memory. Each promotion causes a spill, so values that
//! are read only once share a budget. A value that was fetched shortly before is always worth it.

/// The budget grows by this many bytes each millisecond, up to the maximum. While it is used up, only values that are
/// read repeatedly are promoted.
const BYTES_PER_MS: u64 = 2 << 10;
pub const BUDGET_BYTES_MAX: u64 = 2 << 20;

/// One fetch is remembered for this many bytes of memory, within these bounds.
const MEMORY_BYTES_PER_FETCH: usize = 16 << 10;
const RECENT_MIN: usize = 256;
const RECENT_MAX: usize = 1 << 20;

#[derive(Default)]
pub struct Promotions {
    spent_bytes: u64,
    /// The fingerprints of recently fetched keys. Each replaces the one at its index.
    recent: Vec<u16>,
}

impl Promotions {
    pub fn new(memory_bytes: usize) -> Self {
        Self {
            spent_bytes: 0,
            recent: vec![0; (memory_bytes / MEMORY_BYTES_PER_FETCH).clamp(RECENT_MIN, RECENT_MAX)],
        }
    }

    pub fn memory_bytes(&self) -> usize {
        size_of_val(self.recent.as_slice())
    }

    pub fn advance(&mut self, elapsed_ms: u64) {
        self.spent_bytes = self.spent_bytes.saturating_sub(elapsed_ms.saturating_mul(BYTES_PER_MS));
    }

    /// Notes a fetch of the key with this hash, and returns whether it repeats a recent one.
    pub fn note_fetch(&mut self, hash: u64) -> bool {
        let (index, fingerprint) =
            (hash as u32 as usize % self.recent.len(), ((hash >> 48) as u16).max(1));
        std::mem::replace(&mut self.recent[index], fingerprint) == fingerprint
    }

    /// Takes bytes from the budget if it has them.
    pub fn spend(&mut self, bytes: usize) -> bool {
        let fits = self.spent_bytes + bytes as u64 <= BUDGET_BYTES_MAX;
        self.spent_bytes += if fits { bytes as u64 } else { 0 };
        fits
    }
}
