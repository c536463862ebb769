//! This file holds classes to their shares of memory and outboxes to their limit, and records the region in the catalog.

use std::sync::PoisonError;
use std::sync::atomic::Ordering;

use ringlane_base::Share;
use ringlane_cluster_core::interface::Report;
use ringlane_settings::{Catalog, LiveSettings};
use ringlane_store::{Class, ClassSet, ClassUses, WriteMode};

use crate::documents::catalog::replacement;
use crate::lane::state::LaneState;
use crate::shared::state::Shared;

/// Without `outbox-max`, outboxes may take this part of `maxmemory`, or this many bytes if there is none.
const OUTBOX_PART: u64 = Share::Outboxes.part() as u64;
const OUTBOX_BYTES: u64 = 256 << 20;

/// Notes that a region with keys of its own is not new, and proposes what the cluster has not recorded about its region.
/// No client waits for that, so each tick simply proposes it again.
pub(super) fn record_region(state: &mut LaneState) {
    let (status, logged) = (&state.shared.region_status, &state.storage.caching.catalog);
    if !status.is_established()
        && state.config.live.regions.links().is_empty()
        && state.shared.lines[state.lane.index()].keys.load(Ordering::Relaxed) > 0
    {
        status.establish();
    }
    // The control plane offers the first version of the catalog.
    if state.lane.index() > 0 || logged.version() == 0 {
        return;
    }
    let (recorded, configured) =
        (&logged.decoded().regions, state.config.settings.configured_regions());
    let regions = match recorded.name() {
        None if configured.name().is_some() => configured.clone(),
        Some(_) if status.is_established() && !recorded.is_established() => {
            let mut established = recorded.clone();
            established.establish();
            established
        }
        None | Some(_) => return,
    };
    let catalog = Catalog { classes: logged.decoded().classes.clone(), regions };
    if let Some(cluster_state) = &state.shared.cluster_state {
        cluster_state.report(replacement(logged.version(), &catalog).map(Report::Propose));
    }
}

/// Finds the classes that are over their shares on this node. The node's demands for memory name them to the primaries.
pub(super) fn compare_shares(state: &mut LaneState) {
    let classes = state.store.classes();
    let over_share = match state.config.live.maxmemory.filter(|_| classes.uses(ClassUses::SHARES)) {
        None => ClassSet(0),
        Some(limit) => {
            let mut lanes = state.shared.class_bytes.lock().unwrap_or_else(PoisonError::into_inner);
            let own = (0..classes.all().len())
                .map(|class| state.store.class_bytes(class) as u64)
                .collect();
            lanes[state.lane.index()] = (classes.clone(), own);
            let current: Vec<_> = lanes.iter().filter(|it| it.0 == *classes).collect();
            classes.select(|index, class| {
                class.share_percent > 0
                    && current.iter().map(|it| it.1[index]).sum::<u64>()
                        > limit / 100 * u64::from(class.share_percent)
            })
        }
    };
    if state.storage.caching.shares.set_own(over_share) {
        state
            .shared
            .ledger
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .set_over_share(over_share);
        state.budget.pacer.request_settling();
    }
    apply_limits(state);
}

/// The lane's part of `outbox-max`.
pub(super) fn outbox_bytes_max(live: &LiveSettings, shared: &Shared) -> usize {
    let bytes = live.outbox_bytes_max.or(live.maxmemory.map(|it| it / OUTBOX_PART));
    bytes.unwrap_or(OUTBOX_BYTES) as usize / shared.lanes()
}

/// Tells the store which classes to evict first, and in which to refuse writes.
pub(super) fn apply_limits(state: &mut LaneState) {
    let (classes, shared) = (state.store.classes(), &state.shared);
    if !classes.uses(ClassUses::SHARES | ClassUses::ORIGIN_WRITES) {
        return;
    }
    let bytes_max =
        outbox_bytes_max(&state.config.live, &state.shared) / shared.origins.len().max(1);
    let over_share = state.storage.caching.shares.over(
        classes,
        state.budget.pacer.over_share(),
        state.store.now().steady,
    );
    let is_over = |index, class: &Class| class.share_percent > 0 && over_share.has(index);
    let has_full_outbox = |class: &Class| {
        class.write != WriteMode::No
            && class.origin.as_ref().is_some_and(|name| {
                state.storage.caching.deliveries.bytes_for(shared.origin_position(name)) > bytes_max
            })
    };
    let evicted = classes.select(|index, class| is_over(index, class) && !class.is_kept);
    let full = classes
        .select(|index, class| (is_over(index, class) && class.is_kept) || has_full_outbox(class));
    state.store.set_class_limits(evicted, full);
    shared.lines[state.lane.index()].full_classes.store(full.0, Ordering::Relaxed);
}
