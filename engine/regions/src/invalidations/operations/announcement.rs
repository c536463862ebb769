//! This module writes the tombstones of a client's invalidation.
//!
//! Their versions must be above those of all earlier writes in the region, and below those of all later ones, although each
//! lane has its own clock. So one round collects the clocks first, and the command ends when another has raised them.

use ringlane_base::Database;
use ringlane_entries::Entries;
use ringlane_entries::classes::class::RegionMode;
use ringlane_entries::effects::regions::Subject;

use crate::format::Content;
use crate::invalidations::broadcast::Position;
use crate::invalidations::operations::first_shard::{broadcast_of, queue_invalidation};
use crate::invalidations::round::JobProgress;
use crate::invalidations::target::{Target, first_shard};
use crate::rule::{Rule, holds};
use crate::{Host, Regions, publish};

/// The part of an `INVALIDATE` that the primary of the first shard does for other regions.
pub struct Announcement {
    targets: Vec<Target>,
    /// The broadcast that it has begun with, and when it has asked for the clocks.
    broadcast: Option<u32>,
    asked_at: u64,
    published: usize,
    end: Position,
}

impl Announcement {
    /// Does a bounded step, which may write to the first slot.
    pub fn step(&mut self, store: &mut impl Host) -> JobProgress {
        if store.region().is_none() {
            return JobProgress::Done;
        }
        let Some(broadcast) = broadcast_of(store) else {
            return JobProgress::Waits;
        };
        if self.broadcast.replace(broadcast.id()) != Some(broadcast.id()) {
            (self.asked_at, self.published) = (broadcast.hurry(), 0);
        }
        let Some(target) = self.targets.get(self.published) else {
            return if broadcast.has_delivered(self.end) {
                JobProgress::Done
            } else {
                JobProgress::Waits
            };
        };
        let lacks_clocks = !broadcast.has_clocks(self.asked_at) && holds(Rule::CollectClocks);
        if lacks_clocks || broadcast.is_full() {
            return JobProgress::Waits;
        }
        let name = target.name();
        if let Some(dot) =
            publish(store, Subject::Target, &store.key(Database(0), &name), Content::Tombstone)
        {
            self.end = queue_invalidation(store, target.clone(), dot, false);
        }
        self.published += 1;
        JobProgress::More
    }
}

impl Regions {
    /// Returns what this store has to do for other regions when a client invalidates these targets.
    pub fn announcement(
        &self,
        entries: &Entries,
        targets: impl IntoIterator<Item = Target>,
    ) -> Option<Announcement> {
        if !entries.has_regions() || !self.owns_region_state(entries, first_shard()) {
            return None;
        }
        let targets: Vec<_> =
            targets.into_iter().filter(|it| reaches_other_regions(entries, it)).collect();
        (!targets.is_empty()).then(|| Announcement {
            targets,
            broadcast: None,
            asked_at: 0,
            published: 0,
            end: Position::default(),
        })
    }
}

/// Whether the target needs a tombstone, because it may apply to keys in other regions.
pub fn reaches_other_regions(entries: &Entries, target: &Target) -> bool {
    entries.has_regions()
        && entries.classes().all().iter().any(|class| {
            matches!(class.regions, RegionMode::Invalidate | RegionMode::Copy)
                && target.may_concern(class)
        })
}
