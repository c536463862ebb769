//! A cluster node cannot evict the keys of its replicas itself, so room for a burst of buffers comes a round trip late.
//! This file keeps the room that recent bursts have needed free, instead of letting keys fill it in between.

/// The headroom is at most this part of the limit.
const PART_MAX: usize = 8;
/// The next burst may be larger than the last by this part of it.
const GROWTH_PART: usize = 4;
/// The expected growth is at most this part of the limit. A large burst has reached the limits of its buffers, so more room
/// would cost keys and stay unused.
const GROWTH_PART_MAX: usize = 32;
/// Under a small limit, the expected growth may still reach this many bytes.
const GROWTH_BYTES_FLOOR: usize = 6 << 20;
/// Without further bursts, that much is given back to the keys in this time.
const DECAY_MS: usize = 8000;

#[derive(Debug, Default)]
pub struct Headroom {
    /// The most memory that was recently used beside keys, values and the empty process.
    peak: usize,
    at_ms: u64,
}

impl Headroom {
    /// Takes the bytes that are now used beside keys and values, and returns how many more to expect.
    pub fn after(&mut self, bytes: usize, limit: usize, now_ms: u64) -> usize {
        let passed_ms = now_ms.saturating_sub(std::mem::replace(&mut self.at_ms, now_ms));
        let bytes_max = limit / PART_MAX;
        let decay = (bytes_max / DECAY_MS).saturating_mul(passed_ms as usize);
        self.peak = self.peak.saturating_sub(decay).clamp(bytes, bytes + bytes_max);
        let growth_max = (limit / GROWTH_PART_MAX).max(GROWTH_BYTES_FLOOR);
        (self.peak - bytes + (self.peak / GROWTH_PART).min(growth_max)).min(bytes_max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_room_of_a_burst_is_kept_for_a_while() {
        let mut headroom = Headroom::default();
        for (bytes, now_ms, expected) in [
            (4000, 0, 1000),
            (1000, 0, 4000),
            (1000, 1000, 2750),
            (90_000, 1000, 8000),
            (0, 1000, 8000),
            (0, 9000, 0),
        ] {
            assert_eq!(headroom.after(bytes, 64_000, now_ms), expected, "{bytes} at {now_ms}");
        }
    }

    #[test]
    fn a_large_burst_is_not_expected_to_grow_by_a_quarter() {
        for (bytes, limit, expected) in [(16, 100, 4), (40, 100, 6), (100, 320, 10)] {
            assert_eq!(Headroom::default().after(bytes << 20, limit << 20, 0), expected << 20);
        }
    }
}
