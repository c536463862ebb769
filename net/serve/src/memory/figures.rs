//! This module computes the memory figures of the process from the lanes' reports, the allocator's statistics and the
//! kernel's.

use ringlane_memory::controller;
use ringlane_metrics::consumers::{Breakdown, Consumer};
use ringlane_metrics::process::{self, AllocatorUsage, Resident};
use ringlane_metrics::report::LaneReport;
use ringlane_settings::LiveSettings;

use crate::memory::breakdown::{self, Totals};
use crate::shared::state::Shared;

/// The memory of the process as commands show it, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Figures {
    /// Bytes in use: entries and tables in the stores, and everything else that the allocator has
    /// handed out.
    pub used: usize,
    /// The part of `used` that was in use before the first client came.
    pub startup: usize,
    /// The part of `used` for keys and values.
    pub dataset: usize,
    /// The part of `used` for hash tables, ghost entries, the expiry wheel and other metadata of the stores.
    pub tables: usize,
    /// The part of `used` for connections' buffers.
    pub clients: usize,
    pub keys: u64,
    pub resident: Resident,
    pub allocator: AllocatorUsage,
    /// `maxmemory`, 0 without one.
    pub limit: u64,
    pub breakdown: Breakdown,
}

impl Figures {
    pub fn new(shared: &Shared, live: &LiveSettings, reports: &[LaneReport]) -> Self {
        let allocator = process::allocator().map(|allocator| (allocator.usage)());
        let limit = live.maxmemory.unwrap_or(0);
        let startup = shared.startup_bytes();
        let figures = Self::of(reports, allocator, Resident::read(), limit);
        let totals = Totals {
            resident: figures.resident.now,
            files: controller::file_bytes().unwrap_or(0),
            used: figures.used.saturating_sub(breakdown::unused_slot_bytes(reports)),
            unused: figures.allocator.resident.saturating_sub(figures.allocator.allocated),
            in_replies: shared.memory.client_bytes().saturating_sub(figures.clients),
        };
        let breakdown = breakdown::complete(breakdown::reported(shared, reports), totals);
        Self { startup, breakdown, ..figures }
    }

    fn of(
        reports: &[LaneReport],
        allocator: Option<AllocatorUsage>,
        resident: Resident,
        limit: u64,
    ) -> Self {
        let mut figures = Self { resident, limit, ..Self::default() };
        let mut slabs = 0;
        let mut stores = 0;
        for report in reports {
            let memory = &report.memory;
            slabs += memory.slab_live;
            stores += memory.total() + memory.slab_live - memory.slab_resident;
            figures.tables += memory.tables + memory.ghosts + memory.wheel + memory.fixed;
            figures.dataset += memory.slab_live.saturating_sub(memory.tables) + memory.blobs;
            figures.clients += report.breakdown[Consumer::Clients];
            figures.keys += report.keys();
        }
        // The stores map their slabs themselves; all else comes from the allocator.
        figures.used = allocator.map_or(stores, |usage| slabs + usage.allocated);
        figures.allocator = allocator.unwrap_or_default();
        figures
    }

    /// Used bytes other than keys and values.
    pub fn overhead(&self) -> usize {
        self.used.saturating_sub(self.dataset)
    }

    /// Returns the peak resident bytes, or the bytes in use if that is more.
    pub fn peak(&self) -> usize {
        self.resident.peak.max(self.used)
    }

    /// Keys and values as a percentage of the bytes used beyond those of the empty server.
    pub fn dataset_percentage(&self) -> f64 {
        let beyond = self.used.saturating_sub(self.startup).max(self.dataset);
        100.0 * ratio(self.dataset, beyond)
    }

    /// The ratio of resident to used bytes.
    pub fn fragmentation(&self) -> f64 {
        ratio(self.resident.now, self.used)
    }
}

/// Returns `part` divided by `whole`, or 0 if `whole` is 0.
pub fn ratio(part: usize, whole: usize) -> f64 {
    if whole == 0 { 0.0 } else { part as f64 / whole as f64 }
}

#[cfg(test)]
mod tests {
    use ringlane_store::Memory;

    use super::*;

    fn figures() -> Figures {
        let memory = Memory {
            slab_resident: 1000,
            slab_ahead: 100,
            slab_live: 800,
            tables: 100,
            blobs: 300,
            ghosts: 10,
            wheel: 20,
            fixed: 30,
        };
        let reports = [LaneReport { memory, ..LaneReport::default() }];
        let usage = AllocatorUsage { allocated: 500, active: 600, resident: 700, free: 50 };
        let resident = Resident { now: 3000, peak: 4000 };
        assert_eq!(Figures::of(&reports, None, resident, 0).used, memory.total() - 200);
        Figures::of(&reports, Some(usage), resident, 0)
    }

    #[test]
    fn nothing_is_counted_twice() {
        let figures = figures();
        assert_eq!(figures.used, 800 + 500);
        assert_eq!(figures.dataset, 800 - 100 + 300);
        assert_eq!(figures.tables, 160);
        assert_eq!(figures.overhead(), 300);
        let grown = Figures { startup: 100, ..figures };
        assert!((grown.dataset_percentage() - 100.0 * 1000.0 / 1200.0).abs() < 1e-9);
        assert_eq!(figures.peak(), 4000);
        assert!((figures.fragmentation() - 3000.0 / 1300.0).abs() < 1e-9);
    }
}
