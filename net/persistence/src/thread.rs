//! The disk thread takes the lanes' items in their order, and passes them to the journal and to a snapshot. It has the
//! lanes make one copy of all keys at a time, for either of the two.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use ringlane_base::ShardSet;
use ringlane_cluster_copies::disk::{CopyEnd, Item};
use ringlane_cluster_copies::stream::{CopyOrder, DiskOrders};
use ringlane_disk::load::LogReplay;
use ringlane_disk::{Host, snapshot};
use ringlane_settings::{LiveSettings, Settings};

use crate::host::{Paths, Server};
use crate::journaling::Journaling;
use crate::node::Node;
use crate::saving::Saving;
use crate::shared::{Orders, Position, Problem, Promise, Stage};
use crate::start::{self, Start};

/// A frame of this size, or of half the backlog, takes no further item.
const FRAME_BYTES_MAX: usize = 1 << 20;

/// The longest sleep while the clock can make something due.
const TICK: Duration = Duration::from_millis(50);

/// Replaces `TICK` while the lanes rest, nothing is in progress, and the last item is so old that its sync has been
/// due.
const REST_TICK: Duration = Duration::from_millis(500);
const QUIET: Duration = Duration::from_secs(2);

/// How often the free space of the directory is measured.
const MEASURE_INTERVAL: Duration = Duration::from_secs(5);

/// How long the last save waits for the commands in progress.
const IDLE_WAIT_MAX: Duration = Duration::from_secs(10);

/// Loads the server's files. Returns None if it was told to stop meanwhile.
///
/// # Errors
/// The server must be stopped, for this reason.
pub fn load(
    node: Arc<dyn Node>,
    settings: Arc<Settings>,
    paths: Paths,
    replay: LogReplay<'_>,
) -> Result<Option<Loaded>, String> {
    let server = Server::new(Arc::clone(&node), Arc::clone(&settings), paths);
    if server.is_cluster() && node.disk().found.get().is_none() {
        start::log_ignored(&Server::as_standalone(node, settings));
    }
    let was_loading = server.disk().is_loading();
    let start = if was_loading { start::load(&server, replay)? } else { Start::default() };
    // Keys that are loaded in part must never be saved. A server without files has been taking writes, so its last
    // save is due even if it has been told to stop.
    Ok((!was_loading || server.node.is_serving()).then_some(Loaded { server, start }))
}

/// A server that has all its keys, so that they may be saved.
pub struct Loaded {
    server: Server,
    start: Start,
}

impl Loaded {
    /// Starts the disk thread, and waits until clients may use the keys. The thread ends with an error if data that the
    /// settings promise to keep may be lost.
    pub fn start_thread(self) -> std::io::Result<JoinHandle<Result<(), String>>> {
        let (serving, is_serving) = flume::bounded(0);
        let thread = std::thread::Builder::new()
            .name("disk".to_owned())
            .spawn(|| Persistence::run(self.server, self.start, serving))?;
        // It fails when the sender has gone.
        let _ = is_serving.recv();
        Ok(thread)
    }
}

/// A copy that the lanes are making.
struct Copy {
    order: CopyOrder,
    /// The lanes that have not ended.
    missing: usize,
}

struct Persistence {
    server: Server,
    stage: Stage,
    journaling: Journaling,
    saving: Saving,
    copy: Option<Copy>,
    last_copy: u64,
    /// How far the disk queue has been taken.
    position: Position,
    items: Vec<Item>,
    /// Once the server is leaving, whether it saves first.
    saves_at_end: Option<bool>,
    measured_at: Option<Instant>,
}

impl Persistence {
    /// Runs until the server is drained. It drops `serving` once clients may use the keys.
    ///
    /// # Errors
    /// Data that the settings promise to keep may be lost.
    fn run(server: Server, start: Start, serving: flume::Sender<()>) -> Result<(), String> {
        server.disk().thread.get_or_init(std::thread::current);
        let flavour = start.flavour.unwrap_or_default();
        let mut this = Self {
            stage: if server.disk().is_loading() { Stage::Preparing } else { Stage::Serving },
            journaling: Journaling::new(start, &server),
            saving: Saving::new(flavour, &server),
            server,
            copy: None,
            last_copy: 0,
            position: Position::default(),
            items: Vec::new(),
            saves_at_end: None,
            measured_at: None,
        };
        this.work_until(|it| !it.journaling.is_beginning());
        this.stage = Stage::Serving;
        this.work_until(|it| it.server.disk().is_applied());
        drop(serving);
        this.work_until(|it| it.server.disk().is_leaving.load(Ordering::SeqCst));
        this.end()
    }

    fn end(&mut self) -> Result<(), String> {
        let node = Arc::clone(&self.server.node);
        let (disk, is_cluster) = (node.disk(), self.server.is_cluster());
        let saves = disk.saves_at_end(&self.server.settings.live());
        self.saves_at_end = Some(saves);
        self.saving.cancel(&self.server);
        self.copy = None;
        let mut outcome = Ok(());
        if is_cluster && saves {
            disk.status().ask_for_save(None, self.server.now().steady);
            self.work_until(|_| disk.status().saves.since.is_none());
            outcome = disk.status().problems.get(&Problem::Save).cloned().map_or(Ok(()), Err);
        }
        disk.has_left.store(true, Ordering::SeqCst);
        self.work_until(|it| {
            disk.is_drained.load(Ordering::SeqCst) && (is_cluster || !it.journaling.is_beginning())
        });
        self.saving.cancel(&self.server);
        self.stage = Stage::Ending;
        self.work_until(|_| disk.is_applied());
        if !is_cluster && saves {
            let (since, is_idle) =
                (Instant::now(), || disk.lines.iter().all(|it| it.is_idle.load(Ordering::SeqCst)));
            self.work_until(|_| is_idle() || since.elapsed() > IDLE_WAIT_MAX);
            outcome = if is_idle() {
                self.saving.save_stores(&self.server)
            } else {
                Err("the keys were not saved, because a script or command has not ended".to_owned())
            };
        }
        if let Err(reason) = &outcome
            && self.saving.lacks_disk()
        {
            // A server that has never had a disk stops as one without `save` does.
            tracing::warn!("{reason}");
            outcome = Ok(());
        }
        let (since, last) = (Instant::now(), disk.disk_queue.counter().last());
        self.work_until(|it| it.position.disk_queue >= last || since.elapsed() > IDLE_WAIT_MAX);
        let closed = self.journaling.close(&self.server);
        self.journaling.failure().map_or(closed.and(outcome), |reason| Err(reason.to_owned()))
    }

    fn work_until(&mut self, is_done: impl Fn(&Self) -> bool) {
        let mut taken_at = Instant::now();
        loop {
            let (has_more, live) = (self.take_items(), self.server.settings.live());
            self.server.disk().disk_queue.set_memory(live.maxmemory);
            self.end_snapshot();
            self.tend(&live);
            self.measure_free_space(&live);
            let orders = self.give_orders(&live);
            if is_done(self) {
                return;
            }
            if has_more {
                taken_at = Instant::now();
            } else if live.append_only || orders.counts_changes || self.saves_at_end.is_some() {
                let rests = taken_at.elapsed() >= QUIET && self.is_calm();
                std::thread::park_timeout(if rests { REST_TICK } else { TICK });
            } else {
                std::thread::park();
            }
        }
    }

    fn measure_free_space(&mut self, live: &LiveSettings) {
        if !live.append_only && live.save_points.is_empty() {
            if self.measured_at.take().is_some() {
                self.server.disk().status().free_bytes = None;
            }
        } else if self.measured_at.is_none_or(|at| at.elapsed() >= MEASURE_INTERVAL) {
            self.measured_at = Some(Instant::now());
            // Lanes take the lock of the status, so it must not wait for the file system.
            let free_bytes = ringlane_disk::journal::free_bytes(&self.server.paths.directory);
            self.server.disk().status().free_bytes = free_bytes;
        }
    }

    fn is_calm(&self) -> bool {
        self.server.node.is_at_rest()
            && self.saves_at_end.is_none()
            && self.copy.is_none()
            && self.saving.is_calm()
            && self.journaling.is_calm()
    }

    /// Writes one frame. Returns false if there was nothing to take.
    fn take_items(&mut self) -> bool {
        let mut items = std::mem::take(&mut self.items);
        let disk = self.server.disk();
        let frame_bytes = FRAME_BYTES_MAX.min(disk.backlog_bytes_max(self.copy.is_some()) / 2);
        self.position.disk_queue = disk.disk_queue.take(frame_bytes, &mut items);
        let has_items = !items.is_empty();
        let order = self.copy.as_ref().map(|copy| copy.order);
        let copy_for = |journal| order.filter(|it| it.is_for_journal == journal).map(|it| it.id);
        for item in &items {
            if !self.saving.push(item, copy_for(false), &self.server) {
                self.copy.take_if(|copy| !copy.order.is_for_journal);
            }
            match item {
                Item::Records { stream, .. } => {
                    self.position.stream = self.position.stream.max(*stream);
                }
                Item::Slice(slice) => {
                    slice.end.into_iter().for_each(|end| self.on_lane_copied(slice.copy, end));
                }
                Item::Changes { .. } => {}
            }
        }
        self.journaling.append(&items, copy_for(true), self.position, &self.server);
        let node = &self.server.node;
        node.disk().disk_queue.release(&mut items);
        self.items = items;
        // Under `always`, the sync that follows wakes them.
        if has_items && (order.is_some() || node.disk().status().orders.promise != Promise::Synced)
        {
            node.wake_disk_waiters();
        }
        has_items
    }

    fn on_lane_copied(&mut self, id: u64, end: CopyEnd) {
        let Some(copy) = self.copy.as_mut().filter(|copy| copy.order.id == id) else { return };
        copy.missing -= 1;
        let (is_last, is_for_journal) =
            (copy.missing == 0 || end == CopyEnd::Nothing, copy.order.is_for_journal);
        match end {
            CopyEnd::Lost => return self.copy = None,
            CopyEnd::Stalled => {
                self.saving.fail(snapshot::stalled_error(), &self.server);
                return self.copy = None;
            }
            CopyEnd::Shards(shards) => self.saving.freeze(shards),
            // `end_snapshot` chooses the instant.
            CopyEnd::Whole if is_last && !is_for_journal => return,
            CopyEnd::Whole | CopyEnd::Nothing => {}
        }
        if is_last {
            self.copy = None;
            if is_for_journal {
                self.journaling.note_copied();
            } else {
                self.saving.note_copied(id, &self.server);
            }
        }
    }

    fn ending_snapshot(&self) -> Option<u64> {
        self.copy.as_ref().filter(|copy| copy.missing == 0).map(|copy| copy.order.id)
    }

    /// Ends the first pass of a snapshot once it has all writes that began before `Orders::ending_snapshot`.
    fn end_snapshot(&mut self) {
        let Some(copy) = self.ending_snapshot() else { return };
        let positions: Option<Vec<Position>> = {
            let settled = &mut self.server.disk().status().settled;
            settled.retain(|it| it.copy == copy);
            settled.iter().map(|it| it.position).collect()
        };
        let Some(positions) = positions else {
            self.copy = None;
            let error = std::io::Error::other("a script or command has not ended");
            return self.saving.fail(error, &self.server);
        };
        if positions.iter().filter(|it| self.position.covers(**it)).count()
            == self.server.node.lanes()
        {
            self.copy = None;
            self.saving.freeze(ShardSet::ALL);
            self.saving.note_copied(copy, &self.server);
        }
    }

    fn tend(&mut self, live: &LiveSettings) {
        let Self { server, journaling, saving, .. } = self;
        let (disk, is_leaving) = (server.disk(), self.saves_at_end.is_some());
        let (given, is_applied) = (disk.status().orders.capture, disk.is_applied());
        // Items of an earlier recording must not reach a new file, which would lack the changes after them.
        let is_settled = is_applied
            && (given.records || self.position.disk_queue == disk.disk_queue.counter().last());
        let may_begin = is_settled && self.copy.is_none() && self.stage == Stage::Serving;
        if !is_leaving && self.stage == Stage::Serving {
            saving.schedule(live, server);
        }
        saving.tend(may_begin, server);
        journaling.tend(may_begin && !is_leaving && !saving.needs_copy(), live, server);
        if journaling.failure().is_some() && server.node.is_serving() {
            server.node.begin_shutdown();
        }
        let rewrites = journaling.needs_copy() && (!is_leaving || journaling.is_beginning());
        self.copy
            .take_if(|it| !if it.order.is_for_journal { rewrites } else { saving.needs_copy() });
        let is_recorded =
            is_applied && given.records && given.durability == journaling.promise(live).1;
        if self.copy.is_none() && is_recorded && (rewrites || saving.needs_copy()) {
            self.last_copy += 1;
            let order = CopyOrder { id: self.last_copy, is_for_journal: !saving.needs_copy() };
            self.copy = Some(Copy { order, missing: server.node.lanes() });
        }
    }

    fn give_orders(&self, live: &LiveSettings) -> Orders {
        let (node, (promise, durability)) = (&self.server.node, self.journaling.promise(live));
        let (records, copy) = (
            self.journaling.records(live) || self.saving.needs_copy(),
            self.copy.as_ref().map(|it| it.order),
        );
        let mut status = node.disk().status();
        status.has_journal = self.journaling.is_binding();
        let saves = !live.save_points.is_empty();
        let orders = Orders {
            stage: self.stage,
            is_replaying_log: false,
            capture: DiskOrders { records, durability, copy },
            promise,
            refuses_writes: saves
                && live.stops_writes_on_save_error
                && status.saves.count > 0
                && status.saves.consecutive_failures > 0,
            counts_changes: saves || self.journaling.is_stale(),
            saved: self.saving.saved_copy(),
            ending_snapshot: self.ending_snapshot(),
        };
        if std::mem::replace(&mut status.orders, orders) != orders {
            node.disk().raise_version();
            drop(status);
            node.ring_doorbells();
        }
        orders
    }
}
