//! This module holds what each lane last reported about the links to other regions, and adds such reports up.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use ringlane_base::LaneId;
use ringlane_base::wire::{Malformed, Reader, Wire, write_list};
use ringlane_cluster_regions::LinkStatus;
use ringlane_settings::{REGIONS_MAX, Regions};

/// An estimate of the longest outage ends at a week.
const OUTAGE_SECONDS_MAX: u64 = 7 * 86_400;

/// The numbers of one lane, or the sum of several.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LaneStatus {
    pub tombstones: u64,
    pub tombstone_bytes: u64,
    pub tombstone_bytes_max: u64,
    /// The tombstones that were folded or forgotten for lack of room, since the start.
    pub tombstones_dropped: u64,
    pub links: Vec<LinkStatus>,
    /// The summaries that some region has yet to confirm. This field and the next are not part of the `Wire` encoding.
    pub summaries: u64,
    /// How long an outage the rooms would last, if any key is being removed.
    pub outage_ms_max: Option<u64>,
}

impl LaneStatus {
    /// Adds up lanes, which may be those of other nodes. The sum has exactly the links of `regions`, in their order.
    pub fn sum(regions: &Regions, lanes: impl IntoIterator<Item = Self>) -> Self {
        let names = regions.links().iter().map(|link| link.name.to_string());
        let links = names.map(|region| LinkStatus { region, ..LinkStatus::default() }).collect();
        let mut sum = Self { links, ..Self::default() };
        for lane in lanes {
            for (sum, part) in [
                (&mut sum.tombstones, lane.tombstones),
                (&mut sum.tombstone_bytes, lane.tombstone_bytes),
                (&mut sum.tombstone_bytes_max, lane.tombstone_bytes_max),
                (&mut sum.tombstones_dropped, lane.tombstones_dropped),
                (&mut sum.summaries, lane.summaries),
            ] {
                *sum = sum.saturating_add(part);
            }
            sum.outage_ms_max = sum.outage_ms_max.into_iter().chain(lane.outage_ms_max).min();
            for link in &mut sum.links {
                if let Some(part) = lane.link(&link.region) {
                    link.merge(part);
                }
            }
        }
        sum
    }

    pub fn outage_seconds_max(&self) -> u64 {
        self.outage_ms_max.map_or(u64::MAX, |ms| ms / 1000).min(OUTAGE_SECONDS_MAX)
    }

    fn link(&self, region: &str) -> Option<&LinkStatus> {
        self.links.iter().find(|link| link.region == region)
    }
}

impl Wire<'_> for LaneStatus {
    fn write(&self, out: &mut Vec<u8>) {
        self.tombstones.write(out);
        self.tombstone_bytes.write(out);
        self.tombstone_bytes_max.write(out);
        self.tombstones_dropped.write(out);
        write_list(&self.links, out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(Self {
            tombstones: Wire::read(from)?,
            tombstone_bytes: Wire::read(from)?,
            tombstone_bytes_max: Wire::read(from)?,
            tombstones_dropped: Wire::read(from)?,
            links: from.list(REGIONS_MAX)?,
            ..Self::default()
        })
    }
}

#[derive(Default)]
pub struct SharedRegionStatus {
    lanes: Vec<Mutex<LaneStatus>>,
    /// These totals do not fall when a link is removed.
    conflicts: AtomicU64,
    resets: AtomicU64,
    is_established: AtomicBool,
}

fn lock(lane: &Mutex<LaneStatus>) -> MutexGuard<'_, LaneStatus> {
    lane.lock().unwrap_or_else(PoisonError::into_inner)
}

impl SharedRegionStatus {
    pub fn new(lanes: usize) -> Self {
        Self { lanes: (0..lanes).map(|_| Mutex::default()).collect(), ..Self::default() }
    }

    pub fn report(&self, lane: LaneId, status: LaneStatus) {
        let mut last = lock(&self.lanes[lane.index()]);
        for LinkStatus { region, counts, .. } in &status.links {
            let before = last.link(region).map_or_default(|link| link.counts);
            self.conflicts
                .fetch_add(counts.conflicts.saturating_sub(before.conflicts), Ordering::Relaxed);
            self.resets.fetch_add(counts.resets.saturating_sub(before.resets), Ordering::Relaxed);
        }
        *last = status;
    }

    pub fn of_lane(&self, lane: LaneId) -> LaneStatus {
        lock(&self.lanes[lane.index()]).clone()
    }

    pub fn of_node(&self, regions: &Regions) -> LaneStatus {
        LaneStatus::sum(regions, self.lanes.iter().map(|lane| lock(lane).clone()))
    }

    pub fn conflicts(&self) -> u64 {
        self.conflicts.load(Ordering::Relaxed)
    }

    pub fn resets(&self) -> u64 {
        self.resets.load(Ordering::Relaxed)
    }

    /// The part of their room that tombstones fill on the fullest lane. Without links, no region waits for them.
    pub fn tombstone_ratio(&self) -> f64 {
        let linked = self.lanes.iter().map(lock).filter(|lane| !lane.links.is_empty());
        let ratios =
            linked.map(|it| it.tombstone_bytes as f64 / it.tombstone_bytes_max.max(1) as f64);
        ratios.fold(0.0, f64::max)
    }

    /// Notes that this region is not new, because it has held keys before its first link or has ended its first sync.
    pub fn establish(&self) {
        self.is_established.store(true, Ordering::Relaxed);
    }

    pub fn is_established(&self) -> bool {
        self.is_established.load(Ordering::Relaxed)
    }

    pub fn awaits_first_sync(&self, regions: &Regions) -> bool {
        !regions.links().is_empty() && !regions.is_established() && !self.is_established()
    }
}
