//! This file divides the resident memory of the process among its consumers. Lanes and threads report what they hold.
//! The allocator's statistics and the kernel's explain the rest.

use std::sync::atomic::Ordering;

use ringlane_base::SLOT_COUNT;
use ringlane_metrics::consumers::{Breakdown, Consumer};
use ringlane_metrics::report::LaneReport;

use crate::offload::helpers::HELPERS_MAX;
use crate::shared::origins::OriginQueue;
use crate::shared::state::Shared;

/// The allocation of a long value is rounded up by at most `1 / ROUNDING_PART`.
const ROUNDING_PART: usize = 5;

/// Every store allocates a cache line for each slot, but only those of the slots that it uses become resident.
const SLOT_ARRAY_BYTES: usize = SLOT_COUNT * 64;

/// What the system and the allocator have measured, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub struct Totals {
    pub resident: usize,
    /// The part of it that is mapped from files, which is mostly code.
    pub files: usize,
    /// The bytes allocated from the stores and the allocator.
    pub used: usize,
    /// The bytes that the allocator retains without having allocated them. Some of these pages may not be resident.
    pub unused: usize,
    /// The bytes of long values and pieces in the clients' replies. Values shared with a store count as keys instead.
    pub in_replies: usize,
}

/// Sums the memory that the lanes and the other threads report.
pub fn reported(shared: &Shared, reports: &[LaneReport]) -> Breakdown {
    let mut bytes = Breakdown::default();
    for report in reports {
        bytes += &report.breakdown;
    }
    bytes[Consumer::Http] += shared.http.held_bytes.load(Ordering::Relaxed);
    bytes[Consumer::Saves] += shared.disk.memory_bytes();
    bytes[Consumer::Outboxes] +=
        shared.origins.iter().map(OriginQueue::memory_bytes).sum::<usize>();
    bytes[Consumer::Regions] += shared.region_sessions.memory().bytes();
    bytes[Consumer::Compression] += shared.dictionaries.sample_bytes();
    bytes
}

/// Returns the bytes allocated for slots that their stores do not use.
pub fn unused_slot_bytes(reports: &[LaneReport]) -> usize {
    let scratch_stores =
        reports.iter().filter(|it| it.has_scratch_store).count() + reports.len().min(HELPERS_MAX);
    let in_lanes = reports.iter().map(|it| SLOT_ARRAY_BYTES.saturating_sub(it.memory.fixed));
    scratch_stores * SLOT_ARRAY_BYTES + in_lanes.sum::<usize>()
}

/// Adds the memory that no consumer has reported.
pub fn complete(mut bytes: Breakdown, totals: Totals) -> Breakdown {
    let Totals { resident, files, used, unused, in_replies } = totals;
    let unreported = used.saturating_sub(bytes.total() - bytes[Consumer::FreeCells]);
    bytes[Consumer::Clients] += unreported.min(in_replies);
    bytes[Consumer::Other] = unreported.saturating_sub(in_replies);
    let (counted, anonymous) = (bytes.total(), resident.saturating_sub(files));
    // The end of a long value's allocation is never written, so it is not resident.
    let untouched = counted.saturating_sub(anonymous).min(bytes[Consumer::Keys] / ROUNDING_PART);
    bytes[Consumer::Keys] -= untouched;
    // The spare capacity of buffers is not resident either.
    let spare = counted.saturating_sub(anonymous + untouched);
    bytes[Consumer::Other] = bytes[Consumer::Other].saturating_sub(spare);
    let rest = anonymous.saturating_sub(counted);
    bytes[Consumer::Allocator] = unused.min(rest);
    bytes[Consumer::Program] = files + rest.saturating_sub(unused);
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;
    use Consumer::{Allocator, Clients, FreeCells, Keys, Other, Program};

    #[test]
    fn the_parts_add_up_to_the_resident_memory() {
        let mut reported = Breakdown::default();
        (reported[Keys], reported[Clients], reported[FreeCells]) = (1000, 100, 50);
        for (resident, expected) in [
            (1500, [1000, 30, 200, 110]),
            (1300, [1000, 30, 30, 80]),
            (1200, [930, 30, 0, 80]),
            (1050, [800, 10, 0, 80]),
        ] {
            let totals = Totals { resident, files: 80, used: 1140, unused: 200, in_replies: 10 };
            let bytes = complete(reported, totals);
            assert_eq!(bytes[Clients], 110);
            assert_eq!([Keys, Other, Allocator, Program].map(|it| bytes[it]), expected);
            assert_eq!(bytes.total(), resident);
        }
    }
}
