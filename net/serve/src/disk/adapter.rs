//! This file connects a lane to the disk thread: it takes orders, passes changes on, and ends the waits of commands.

use std::sync::atomic::Ordering;

use flume::TryRecvError;
use ringlane_base::Shard;
use ringlane_command::{Reply, table};
use ringlane_io::reply_buffer::ReplyBuffer;
use ringlane_message::ask::Settling;
use ringlane_persistence::{DiskLine, Position, Promise, Settled, Stage};
use ringlane_resp::Version;
use ringlane_session::reply::RespReply;
use ringlane_store::{Store, TaskStatus};

use crate::clients::parked::Reason;
use crate::clients::settling::{self, Progress, Purpose};
use crate::disk::waits::Awaited;
use crate::lane::state::{LaneBudget, LaneCluster, LaneConfig, LaneState, LaneStorage, LaneTasks};
use crate::metrics::stats::LaneStats;
use crate::nodes::replication::Parts;
use crate::shared::state::Shared;

/// A replica wakes the disk thread once for so many bytes or milliseconds. The thread's own tick takes what is left.
const BATCH_BYTES_MAX: usize = 32 << 10;
const BATCH_MS_MAX: u64 = 10;

/// A save fails if a pipelined command runs for this long at its end.
pub const SNAPSHOT_SETTLING_MS_MAX: u64 = 60_000;

fn line(state: &LaneState) -> &DiskLine {
    &state.shared.disk.lines[state.lane.index()]
}

/// Runs first in each turn.
#[inline]
pub fn begin_turn(state: &mut LaneState) {
    let versions = (state.shared.disk.version(), state.config.settings.version());
    if state.storage.disk.versions != Some(versions) {
        state.storage.disk.versions = Some(versions);
        read_orders(state);
    }
    if state.storage.disk.is_active {
        state.storage.disk.answers_loading =
            state.storage.disk.is_loading() && state.shared.cannot_forward();
        state.storage.disk.read_backlog(&state.shared.disk, state.store.now().steady);
    }
}

/// Whether the lane knows the newest orders and settings, and waits for nothing from the disk thread.
#[inline]
pub fn is_steady(state: &LaneState) -> bool {
    let versions = (state.shared.disk.version(), state.config.settings.version());
    state.storage.disk.versions == Some(versions) && !state.storage.disk.is_waiting
}

#[cold]
fn read_orders(state: &mut LaneState) {
    state.refresh_settings();
    let (orders, is_importing) = {
        let status = state.shared.disk.status();
        (status.orders, status.import.is_some())
    };
    let counted =
        state.storage.disk.changes.reset + counted_changes(&state.cluster, &state.metrics.stats);
    let LaneState {
        config: LaneConfig { live, .. },
        tasks: LaneTasks { locks, .. },
        cluster: LaneCluster { stream, nodes, owners, .. },
        storage: LaneStorage { disk, .. },
        store,
        ..
    } = state;
    let before = std::mem::replace(&mut disk.orders, orders);
    (disk.is_active, disk.is_replica) = (true, is_importing || live.replica_of.is_some());
    if before.ending_snapshot != orders.ending_snapshot {
        let settling = Settling::until(store.now().steady.plus(SNAPSHOT_SETTLING_MS_MAX));
        disk.settling = orders.ending_snapshot.map(|_| settling);
        disk.is_settling_due = disk.settling.is_some();
    }
    if before.saved != orders.saved {
        disk.changes.at_save = disk.changes.at_snapshot;
    }
    if before.capture.copy != orders.capture.copy
        && orders.capture.copy.is_some_and(|it| !it.is_for_journal)
    {
        disk.changes.at_snapshot = counted;
    }
    let locked = Shard::all()
        .flat_map(Shard::slots)
        .take_while(|_| locks.any())
        .filter(|slot| locks.holds(*slot));
    stream.apply_disk_orders(
        orders.capture,
        owners,
        locked,
        nodes.as_mut().and_then(|it| it.replicas_mut()),
        store,
    );
    if before.stage == Stage::Loading && orders.stage != Stage::Loading {
        store.end_loading();
    }
    store.set_import_mode(disk.is_replica || live.import_mode || orders.is_replaying_log);
    tick(state);
}

/// The lane's write commands since CONFIG RESETSTAT and, on a replica in `single`, the groups that it has received.
pub fn counted_changes(cluster: &LaneCluster, stats: &LaneStats) -> u64 {
    let replicas = cluster
        .nodes
        .as_ref()
        .and_then(|nodes| nodes.replicas())
        .filter(|_| cluster.stream.is_on());
    stats.write_calls() + replicas.map_or(0, |it| it.stats().appended)
}

/// Publishes what the setting `save` goes by.
pub fn tick(state: &mut LaneState) {
    state.storage.disk.waits.outputs.retain(|(id, _)| state.clients.connections.get(*id).is_some());
    state.clients.parked.forget_closed(Reason::Journal, &mut state.clients.connections);
    state.clients.parked.forget_closed(Reason::Loading, &mut state.clients.connections);
    let flushes = table::find(b"flushall").map_or(0, |spec| state.metrics.stats.successes(spec));
    let was_flushed = std::mem::replace(&mut state.storage.disk.changes.flushes, flushes) < flushes;
    if state.storage.disk.orders.counts_changes {
        let counted = counted_changes(&state.cluster, &state.metrics.stats);
        line(state).changes.store(state.storage.disk.changes.reset + counted, Ordering::Relaxed);
        line(state).unsaved.store(state.storage.disk.unsaved(counted), Ordering::Relaxed);
        state.shared.disk.was_flushed.fetch_or(was_flushed, Ordering::Relaxed);
    }
}

/// Whether the disk thread has made the progress that the lane has asked to be woken for.
#[inline]
pub fn has_progressed(state: &LaneState) -> bool {
    state.storage.disk.is_waiting && !line(state).waits.load(Ordering::SeqCst)
}

#[inline]
pub fn is_due(state: &LaneState) -> bool {
    state.storage.disk.is_active
        && (has_progressed(state)
            || state.cluster.stream.is_due(&state.store)
            || state.storage.disk.is_settling_due
            || is_task_due(state))
}

#[inline]
fn is_task_due(state: &LaneState) -> bool {
    match state.storage.disk.task {
        Some(_) => !state.storage.disk.is_task_waiting,
        None => {
            state.storage.disk.orders.stage != Stage::Serving && !line(state).tasks.1.is_empty()
        }
    }
}

/// Passes this turn's changes to the disk thread, before any of its replies or messages leaves.
pub fn pass_changes(state: &mut LaneState) {
    // From here on, no progress goes unnoticed.
    line(state).waits.store(true, Ordering::SeqCst);
    if state.storage.disk.orders.stage != Stage::Serving {
        run_task(state);
    }
    if state.storage.disk.orders.capture.records {
        pass_records(state);
        if state.storage.disk.settling.is_some() {
            settle_for_snapshot(state);
        }
    }
    let version = state.storage.disk.versions.unwrap_or_default().0;
    if line(state).applied_orders.swap(version, Ordering::SeqCst) != version
        || (state.shared.disk.disk_queue.bytes() > 0 && !may_batch(state))
    {
        state.storage.disk.woken_at = state.store.now().steady;
        state.shared.disk.wake_thread();
    }
}

/// Tells the disk thread once the writes that began before `Orders::ending_snapshot` have their places in the stream.
#[cold]
fn settle_for_snapshot(state: &mut LaneState) {
    let disk = &mut state.storage.disk;
    let Some((mut wait, copy)) = disk.settling.take().zip(disk.orders.ending_snapshot) else {
        return;
    };
    let progress = settling::advance(state, &mut wait, Purpose::Snapshot);
    state.storage.disk.is_settling_due = progress == Progress::More;
    if progress == Progress::Done {
        let position = (!wait.has_timed_out).then(|| position(state));
        state.shared.disk.status().settled.push(Settled { copy, position });
        state.shared.disk.wake_thread();
    } else {
        state.storage.disk.settling = Some(wait);
    }
}

/// Whether the queued items can wait for more. No reply depends on a replica's journal unless it is to be synced.
fn may_batch(state: &LaneState) -> bool {
    let disk = &state.storage.disk;
    state.store.is_passive()
        && disk.orders.promise == Promise::Written
        && state.shared.disk.disk_queue.bytes() < BATCH_BYTES_MAX
        && state.store.now().steady.since(disk.woken_at) < BATCH_MS_MAX
}

fn pass_records(state: &mut LaneState) {
    let LaneState {
        config: LaneConfig { settings, .. },
        tasks: LaneTasks { locks, .. },
        cluster: LaneCluster { stream, nodes, .. },
        storage: LaneStorage { disk, .. },
        budget: LaneBudget { pacer, .. },
        store,
        shared,
        ..
    } = state;
    stream.check_locks(|slot| locks.holds(slot));
    if let Some(nodes) = nodes {
        nodes.pass_to_disk(shared.disk.synced.get().disk_queue, Parts { stream, store, pacer });
        if nodes.replicas().is_some_and(|it| stream.has_checkpoints() && it.wants_sync()) {
            shared
                .disk
                .wanted
                .raise(Position { disk_queue: stream.last_records(), ..Position::default() });
            shared.disk.wake_thread();
        }
    } else {
        stream.capture_standalone(store);
    }
    // The disk thread reads classes and libraries itself. This item makes the reply wait for that.
    let definitions = (settings.version(), shared.scripts.libraries_version());
    if std::mem::replace(&mut disk.definitions, definitions) != definitions {
        shared.disk.disk_queue.append(ringlane_cluster_copies::disk::Item::empty());
    }
    state.apply_replication();
}

fn run_task(state: &mut LaneState) {
    let is_idle = !state.tasks.locks.any()
        && state.storage.fetches.is_idle()
        && state.tasks.coordinators.len()
            + state.tasks.bulk_commands.len()
            + state.tasks.offloads.len()
            == 0;
    line(state).is_idle.store(is_idle && state.storage.disk.has_last_write, Ordering::SeqCst);
    // The commands of a loading cluster node use no key of its store, and may never pause.
    let is_forwarding = state.cluster.nodes.is_some() && state.storage.disk.is_loading();
    if (is_idle || is_forwarding)
        && let Some(mut task) =
            state.storage.disk.task.take().or_else(|| line(state).tasks.1.try_recv().ok())
    {
        let status = task(&mut state.store);
        state.storage.disk.task = (status != TaskStatus::Done).then_some(task);
        state.storage.disk.is_task_waiting = status == TaskStatus::Waiting;
        if is_forwarding && state.cluster.nodes.as_ref().is_some_and(|it| it.topology().is_some()) {
            // The task may have set the journal's classes, but commands are checked against those of the cluster.
            state.store.set_classes(&state.storage.caching.catalog().decoded().classes);
        }
    }
}

/// Copies some keys for a snapshot or a rewrite of the journal.
pub fn copy_slice(cluster: &mut LaneCluster, store: &mut Store, shared: &Shared) {
    cluster.stream.copy_slice(cluster.nodes.as_mut().and_then(|it| it.replicas_mut()), store);
    shared.disk.wake_thread();
}

/// A position that covers every change of which this lane knows, once `pass_changes` has run.
#[inline]
pub fn position(state: &LaneState) -> Position {
    Position {
        disk_queue: state.shared.disk.disk_queue.counter().last(),
        stream: state.cluster.stream.last_drawn(),
    }
}

/// Ends the waits of commands that can end, and decides whether the disk thread has to wake the lane.
pub fn end_turn(state: &mut LaneState) {
    state.storage.disk.read_backlog(&state.shared.disk, state.store.now().steady);
    if !state.storage.disk.is_congested() {
        resume_writes(state);
    }
    if !state.storage.disk.answers_loading {
        state.unpark_all(Reason::Loading);
    }
    answer_commands(state);
    send_downloads(state);
    let disk = &mut state.storage.disk;
    if state.store.is_passive()
        && !disk.waits.is_empty()
        && state.shared.disk.disk_queue.bytes() > 0
    {
        state.shared.disk.wake_thread();
    }
    disk.is_waiting = !disk.waits.is_empty()
        || disk.is_congested()
        || state.clients.parked.count(Reason::Journal) > 0
        || disk.orders.stage != Stage::Serving
        || disk.orders.capture.copy.is_some()
        || (disk.orders.capture.records && state.cluster.stream.has_checkpoints());
    disk.is_active = disk.is_waiting || disk.orders.capture.records;
    if !disk.is_waiting {
        line(state).waits.store(false, Ordering::Relaxed);
    }
}

/// Resumes as many writes as fit into the lane's part of the disk queue. The others follow in later turns, because the
/// queue is checked only once in each, and the copies of all their values together could exceed `maxmemory`.
#[inline]
fn resume_writes(state: &mut LaneState) {
    let is_copying = state.storage.disk.orders.capture.copy.is_some();
    let mut bytes = 0;
    while let Some((id, _)) =
        state.clients.parked.unpark_next(Reason::Journal, &mut state.clients.connections)
    {
        bytes += state.clients.connections.get(id).map_or(0, |it| it.input.unexecuted_bytes());
        state.mark_ready(id);
        state.clients.resume.push(id);
        if bytes >= state.shared.disk.backlog_bytes_max(is_copying) / state.shared.lanes() {
            break;
        }
    }
}

fn answer_commands(state: &mut LaneState) {
    for command in std::mem::take(&mut state.storage.disk.waits.commands) {
        let is_over = command.deadline.is_some_and(|it| state.store.now().steady >= it);
        let mut out = ReplyBuffer::default();
        let mut reply = RespReply::new(&mut out, Version::Resp2);
        match command.awaited {
            Awaited::Sync(position) => {
                let is_synced = state.shared.disk.synced.get().covers(position);
                if is_synced || is_over || state.storage.disk.is_broken() || !state.config.live.append_only {
                    reply.array(2);
                    reply.integer(is_synced.into());
                    reply.integer(0);
                }
            }
            Awaited::EndOfImport if !state.storage.disk.is_replica || state.config.live.replica_of.is_some() => reply.simple("OK"),
            Awaited::EndOfImport if is_over => reply.error_line(&ringlane_command::CommandError::Fixed(
                "UNBLOCKED The commands that have arrived from the primary are still being applied",
            )),
            Awaited::EndOfImport => {}
        }
        if out.is_empty() {
            state.storage.disk.waits.commands.push(command);
        } else {
            state.fill_place(command.connection, command.sequence, &out, out.whole());
            state.lift_barrier(command.connection);
        }
    }
}

/// Gives each client of SYNC the next part of its reply once the previous one has left, and closes it after the last.
fn send_downloads(state: &mut LaneState) {
    for (id, parts) in std::mem::take(&mut state.storage.disk.waits.downloads) {
        let Some(connection) = state.clients.connections.get(id) else { continue };
        match if connection.output_len() == 0 { parts.try_recv() } else { Err(TryRecvError::Empty) }
        {
            Ok(part) => {
                let mut out = ReplyBuffer::default();
                out.push_blob(part);
                connection.push(&out);
                connection.mark_dirty(&mut state.clients.dirty);
            }
            Err(TryRecvError::Empty) => {}
            Err(TryRecvError::Disconnected) => {
                state.drain(id);
                continue;
            }
        }
        state.storage.disk.waits.downloads.push((id, parts));
    }
}
