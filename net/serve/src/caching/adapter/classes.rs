//! This file changes the catalog, and holds classes to their shares of memory and outboxes to their limit.

use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};

use ringlane_base::Share;
use ringlane_cluster_core::interface::Report;
use ringlane_command::{CommandError, Reply, table};
use ringlane_resp::Version;
use ringlane_store::{Class, ClassSet, ClassUses, WriteMode};

use super::jobs;
use crate::caching::class_changes::{Change, Next, Pending, refusal};
use crate::io::reply::RespReply;
use crate::io::reply_buffer::ReplyBuffer;
use crate::lane::state::LaneState;
use crate::message::exec_options::ExecOptions;
use crate::message::gather::{Recipient, Spread};

/// Without `outbox-max`, outboxes may take this part of `maxmemory`, or this many bytes if there is none.
const OUTBOX_PART: u64 = Share::Outboxes.part() as u64;
const OUTBOX_BYTES: u64 = 256 << 20;

/// Makes a change, and answers once it applies to all keys.
pub fn change(state: &mut LaneState, change: Change, to: Recipient, protocol: Version) {
    let deadline =
        state.store.now().steady.plus(state.nodes.as_ref().map_or(0, |nodes| nodes.wait_ms_max()));
    state.caching.class_changes.pending.push(Pending::new(change, to, protocol, deadline));
    state.caching.is_due = true;
}

/// Notes that a region with keys of its own is not new, and proposes what the cluster has not recorded about its region.
pub(super) fn record_region(state: &mut LaneState) {
    let (status, changes) = (&state.shared.region_status, &state.caching.class_changes);
    if !status.is_established()
        && state.live.regions.links().is_empty()
        && state.shared.lines[state.lane.index()].keys.load(Ordering::Relaxed) > 0
    {
        status.establish();
    }
    // The control plane offers the first version of the catalog.
    if state.lane.index() > 0 || changes.version() == 0 || !changes.is_empty() {
        return;
    }
    let (recorded, configured) = (&changes.catalog().regions, state.settings.configured_regions());
    let missing = match recorded.name() {
        None if configured.name().is_some() => Change::OfferRegions(configured.clone()),
        Some(_) if status.is_established() && !recorded.is_established() => Change::EstablishRegion,
        None | Some(_) => return,
    };
    change(state, missing, Recipient::Nobody, Version::Resp2);
}

pub(super) fn propose_changes(state: &mut LaneState) {
    for mut pending in std::mem::take(&mut state.caching.class_changes.pending) {
        let Some(cluster_state) = &state.shared.cluster_state else {
            let result = state.settings.update_catalog(|catalog| pending.apply(catalog));
            finish(state, &pending, result.map_err(|reason| refusal(&reason)));
            continue;
        };
        let based_on = state.caching.class_changes.version();
        match pending.next(
            based_on,
            state.caching.class_changes.catalog(),
            state.store.now().steady,
        ) {
            Next::Wait => {}
            Next::Propose(catalog) => cluster_state
                .report([Report::SetClasses { based_on, classes: Arc::from(catalog.encode()) }]),
            Next::Finish(result) => {
                finish(state, &pending, result);
                continue;
            }
        }
        state.caching.class_changes.pending.push(pending);
    }
}

fn finish(state: &mut LaneState, pending: &Pending, result: Result<(), CommandError>) {
    let Pending { to, protocol, count, .. } = *pending;
    if matches!(to, Recipient::Nobody) {
        return;
    }
    let mut reply = ReplyBuffer::default();
    if let Err(error) = result {
        RespReply::new(&mut reply, protocol).error_line(&error);
        state.stats.note_error(&error.text());
        return state.fill(to, &reply, reply.whole());
    }
    // CONFIG SET is not relayed to the primary of the layout `single`, and the other nodes run no jobs.
    if matches!(pending.change, Change::NameRegion(_)) && !state.gate.is_open() {
        RespReply::new(&mut reply, protocol).simple("OK");
        return state.fill(to, &reply, reply.whole());
    }
    let spec = table::find(b"class|wait").expect("it is in the table");
    let words =
        ["class".to_owned(), "wait".to_owned(), state.caching.class_changes.version().to_string()];
    let args: Vec<Vec<u8>> =
        words.into_iter().chain(count.map(|it| it.to_string())).map(String::into_bytes).collect();
    let options = ExecOptions { version: protocol, ..ExecOptions::default() };
    jobs::start(state, Spread { to, spec, options, args, since: None });
}

/// Finds the classes that are over their shares on this node. The node's demands for memory name them to the primaries.
pub(super) fn compare_shares(state: &mut LaneState) {
    let classes = state.store.classes();
    let over_share = match state.live.maxmemory.filter(|_| classes.uses(ClassUses::SHARES)) {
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
    if state.caching.shares.set_own(over_share) {
        state
            .shared
            .ledger
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .set_over_share(over_share);
        state.pacer.note_news();
    }
    apply_limits(state);
}

/// The lane's part of `outbox-max`.
pub(super) fn outbox_bytes_max(state: &LaneState) -> usize {
    let bytes = state.live.outbox_bytes_max.or(state.live.maxmemory.map(|it| it / OUTBOX_PART));
    bytes.unwrap_or(OUTBOX_BYTES) as usize / state.shared.lanes()
}

/// Tells the store which classes to evict first, and in which to refuse writes.
pub(super) fn apply_limits(state: &mut LaneState) {
    let (classes, shared) = (state.store.classes(), &state.shared);
    if !classes.uses(ClassUses::SHARES | ClassUses::ORIGIN_WRITES) {
        return;
    }
    let bytes_max = outbox_bytes_max(state) / shared.origins.len().max(1);
    let over_share =
        state.caching.shares.over(classes, state.pacer.over_share(), state.store.now().steady);
    let is_over = |index, class: &Class| class.share_percent > 0 && over_share.has(index);
    let has_full_outbox = |class: &Class| {
        class.write != WriteMode::No
            && class.origin.as_ref().is_some_and(|name| {
                state.caching.deliveries.bytes_for(shared.origin_position(name)) > bytes_max
            })
    };
    let evicted = classes.select(|index, class| is_over(index, class) && !class.is_kept);
    let full = classes
        .select(|index, class| (is_over(index, class) && class.is_kept) || has_full_outbox(class));
    state.store.set_class_limits(evicted, full);
    shared.lines[state.lane.index()].full_classes.store(full.0, Ordering::Relaxed);
}
