//! This file estimates how long an outage the rooms for tombstones would last at the present rate of removals.

use ringlane_base::Millis;
use ringlane_store::regions::RegionStats;

/// The rate is measured over this time.
const PERIOD_MS: u64 = 5000;

#[derive(Default)]
pub struct OutageEstimate {
    period_start: Option<(Millis, RegionStats)>,
    outage_ms_max: Option<u64>,
}

impl OutageEstimate {
    /// Returns the estimate of the last whole period, or None if nothing was removed in it.
    pub fn update(&mut self, stats: &RegionStats, now: Millis) -> Option<u64> {
        let (start, before) = *self.period_start.get_or_insert((now, *stats));
        if now.since(start) >= PERIOD_MS {
            let rooms = [
                (
                    stats.evictable_tombstones_max,
                    stats.evictable_tombstones.saturating_sub(before.evictable_tombstones),
                ),
                (
                    stats.tombstone_bytes_max as u64,
                    stats.protected_bytes.saturating_sub(before.protected_bytes),
                ),
            ];
            let lasts_ms =
                |(room, used): (u64, u64)| room.saturating_mul(now.since(start)).checked_div(used);
            self.outage_ms_max = rooms.into_iter().filter_map(lasts_ms).min();
            self.period_start = Some((now, *stats));
        }
        self.outage_ms_max
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_room_that_fills_first_decides() {
        let mut estimate = OutageEstimate::default();
        let rooms = RegionStats {
            evictable_tombstones_max: 1000,
            tombstone_bytes_max: 600,
            ..RegionStats::default()
        };
        let rows =
            [(0, 0, None), (10, 1, Some(100)), (20, 101, Some(6)), (20, 101, None), (0, 0, None)];
        for ((evictable_tombstones, protected_bytes, periods), number) in rows.into_iter().zip(0..)
        {
            let stats = RegionStats { evictable_tombstones, protected_bytes, ..rooms };
            assert_eq!(
                estimate.update(&stats, Millis(number * PERIOD_MS)),
                periods.map(|it| it * PERIOD_MS)
            );
        }
    }
}
