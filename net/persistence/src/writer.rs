//! This file appends to an open journal and to its rewrite, and syncs them as `appendfsync` says.
//!
//! If a write to the current file fails, the writer *stalls*: it keeps the records, and tries again. If it has to drop
//! them, or a sync fails, it gives the file up, and only a rewrite can take its place.

use std::io::{self, ErrorKind};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ringlane_base::{Millis, Share};
use ringlane_cluster_copies::disk::Item;
use ringlane_codec::Compressor;
use ringlane_disk::Host;
use ringlane_disk::journal::{Chain, Journal, RewriteEnd, SyncJob, Target, lacks_space};
use ringlane_journal::compress_records;
use ringlane_settings::Fsync;

use crate::encoding::Unwritten;
use crate::host::Server;
use crate::shared::Position;

/// The intervals of syncs under `everysec` and under `no`. A cluster has to learn what is on disk under `no` too.
const EVERY_SECOND_MS: u64 = 1000;
const RARELY_MS: u64 = 30_000;

/// Under `everysec`, new writes wait once a sync has taken this long.
const LATE_MS: u64 = 2000;

/// While more than this waits for the writer, or writes wait for it, it spends no time on compression.
const LAG_BYTES: usize = 8 << 20;

/// The interval at which a stalled writer tries again. Meanwhile it keeps this part of `maxmemory`, within these bounds.
const STALL_RETRY_MS: u64 = 250;
/// If more changes than this arrive during a stall, only a rewrite makes the journal usable again.
const STALLED_PART: usize = Share::StalledJournal.part();
const STALLED_BYTES: (usize, usize) = (8 << 20, 64 << 20);

/// The buffer for frames is freed when none has been written for this long.
const BUFFER_KEPT_MS: u64 = 1000;

pub struct Writer {
    journal: Journal,
    /// The loaded files, until they have been synced.
    loaded: Option<Rc<Chain>>,
    /// None unless the files and these records together have every change.
    current: Option<Unwritten>,
    stall: Option<Stall>,
    rewrite: Option<(Unwritten, Rewrite)>,
    /// The last failure of the current file, and the end of the last rewrite, until they are taken.
    failure: Option<io::Error>,
    rewrite_result: Option<io::Result<()>>,
    compressor: Compressor,
    /// How far the disk queue has been written.
    written: Position,
    /// Frames were appended after the last sync began.
    is_dirty: bool,
    /// No frame records the last sync yet.
    lacks_mark: bool,
    last_sync: Millis,
    last_write: Millis,
    /// What the sync in progress covers.
    syncing: Option<Position>,
    jobs: flume::Sender<SyncJob>,
    results: flume::Receiver<io::Result<()>>,
}

#[derive(Clone, Copy)]
struct Stall {
    retry_at: Millis,
    lacks_space: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rewrite {
    /// The new file lacks the copy of all keys.
    Copying,
    Copied,
    Completing,
}

impl Writer {
    /// Continues the loaded files if there are any. Otherwise nothing is written before `begin_rewrite`.
    pub fn new(journal: Journal, loaded: Option<Rc<Chain>>, server: &Server) -> io::Result<Self> {
        let ((jobs, queue), (done, results)) = (flume::bounded::<SyncJob>(1), flume::bounded(1));
        let node = Arc::clone(&server.node);
        std::thread::Builder::new().name("journal-sync".to_owned()).spawn(move || {
            while queue.recv().is_ok_and(|job| done.send(job.run()).is_ok()) {
                node.disk().late_from_ms.store(0, Ordering::Relaxed);
                node.disk().wake_thread();
            }
        })?;
        Ok(Self {
            journal,
            current: loaded.is_some().then(|| Unwritten::new(server)),
            loaded,
            stall: None,
            rewrite: None,
            failure: None,
            rewrite_result: None,
            compressor: Compressor::default(),
            written: Position::default(),
            is_dirty: false,
            lacks_mark: false,
            last_sync: server.now().steady,
            last_write: server.now().steady,
            syncing: None,
            jobs,
            results,
        })
    }

    pub fn journal(&self) -> &Journal {
        &self.journal
    }

    /// Whether a start would read what is appended now.
    pub fn counts(&self) -> bool {
        self.current.is_some() && self.stall.is_none()
    }

    pub fn is_stalled(&self) -> bool {
        self.stall.is_some()
    }

    pub fn waits_for_space(&self) -> bool {
        self.stall.is_some_and(|it| it.lacks_space)
    }

    pub fn is_syncing(&self) -> bool {
        self.syncing.is_some()
    }

    pub fn is_rewriting(&self) -> bool {
        self.rewrite.is_some()
    }

    pub fn needs_copy(&self) -> bool {
        matches!(self.rewrite, Some((_, Rewrite::Copying)))
    }

    pub fn take_failure(&mut self) -> Option<io::Error> {
        self.failure.take()
    }

    pub fn take_rewrite_result(&mut self) -> Option<io::Result<()>> {
        self.rewrite_result.take()
    }

    pub fn begin_rewrite(&mut self, server: &Server) -> io::Result<()> {
        self.journal.begin_rewrite(server.now())?;
        let mut unwritten = Unwritten::new(server);
        unwritten.push(&[], None, server);
        self.rewrite = Some((unwritten, Rewrite::Copying));
        Ok(())
    }

    pub fn note_copied(&mut self) {
        if let Some((_, stage @ Rewrite::Copying)) = &mut self.rewrite {
            *stage = Rewrite::Copied;
        }
    }

    /// Writes these items as one frame. Only the rewrite gets the slices of this copy.
    pub fn append(&mut self, items: &[Item], copy: Option<u64>, server: &Server) {
        if let Some(unwritten) = &mut self.current {
            unwritten.push(items, None, server);
        }
        if let Some((unwritten, _)) = &mut self.rewrite {
            unwritten.push(items, copy, server);
            if let Err(error) = self.write(Target::Rewrite, server) {
                self.abandon_rewrite(error, server);
            }
        }
        if self.stall.is_none_or(|it| server.now().steady >= it.retry_at) {
            self.flush(server);
        }
        let bytes_max = server.disk().disk_queue.memory_part(STALLED_PART, STALLED_BYTES);
        if self.current.as_ref().is_some_and(|it| it.bytes().len() > bytes_max) {
            self.give_up_current();
        }
    }

    /// Releases the replies that wait for the disk queue to be written up to this position.
    pub fn note_written(&mut self, position: Position, server: &Server) {
        self.written = position;
        server.disk().written.raise(position);
    }

    fn flush(&mut self, server: &Server) {
        // No file can be begun behind a rewrite.
        if self.is_stalled() && self.is_rewriting() && !self.journal.has_current_file() {
            return;
        }
        let mut result =
            self.open_current(server).and_then(|()| self.write(Target::Current, server));
        // The rewrite may have taken the space.
        if let Err(error) = &result
            && lacks_space(error)
            && self.is_rewriting()
            && self.stall.is_none()
        {
            self.abandon_rewrite(io::Error::new(error.kind(), error.to_string()), server);
            result = self.write(Target::Current, server);
        }
        let Err(error) = result else { return self.stall = None };
        // After any other error, the loaded files may no longer read as they did when they were verified.
        let is_refusal = lacks_space(&error)
            || matches!(error.kind(), ErrorKind::ReadOnlyFilesystem | ErrorKind::PermissionDenied);
        let may_retry =
            if self.loaded.is_some() { is_refusal } else { self.journal.can_continue() };
        if may_retry {
            let retry_at = server.now().steady.plus(STALL_RETRY_MS);
            self.stall = Some(Stall { retry_at, lacks_space: lacks_space(&error) });
        } else {
            self.give_up_current();
        }
        self.failure = Some(error);
    }

    /// Begins the file that continues the loaded ones, unless that has been done.
    fn open_current(&mut self, server: &Server) -> io::Result<()> {
        if let Some(chain) = &self.loaded {
            self.journal.resume(chain)?;
            self.loaded = None;
        }
        if self.current.is_none() || self.journal.has_current_file() {
            return Ok(());
        }
        if self.journal.can_continue() {
            self.journal.begin_file(server.now())?;
        }
        // The directory may have been deleted.
        if self.journal.can_continue() { Ok(()) } else { Err(ErrorKind::NotFound.into()) }
    }

    fn write(&mut self, target: Target, server: &Server) -> io::Result<()> {
        let unwritten = match target {
            Target::Current => self.current.as_mut(),
            Target::Rewrite => self.rewrite.as_mut().map(|it| &mut it.0),
        };
        let Some(unwritten) = unwritten.filter(|it| !it.bytes().is_empty()) else { return Ok(()) };
        let (disk, records) = (server.disk(), unwritten.bytes());
        if disk.disk_queue.bytes() <= LAG_BYTES.min(disk.backlog_bytes_max(false))
            && server.settings.live().rdb_compression
            && let Some(content) = compress_records(records, &mut self.compressor)
        {
            self.journal.append_compressed(target, &content, server.now())?;
            disk.status().compression.add(records.len(), content.len());
        } else {
            self.journal.append_to(target, records, server.now())?;
        }
        unwritten.clear();
        (self.is_dirty, self.lacks_mark, self.last_write) = (true, true, server.now().steady);
        Ok(())
    }

    /// Stops using the current file, which stays on the disk.
    pub fn give_up_current(&mut self) {
        (self.loaded, self.current, self.stall) = (None, None, None);
        self.journal.give_up();
    }

    /// Ends the rewrite with this error. If it is being completed, that decides instead.
    pub fn abandon_rewrite(&mut self, error: io::Error, server: &Server) {
        if matches!(self.rewrite, Some((_, Rewrite::Completing))) {
            self.poll(true, server);
        } else {
            self.end_rewrite(Err(error));
        }
    }

    fn end_rewrite(&mut self, result: io::Result<()>) {
        let Some((unwritten, _)) = self.rewrite.take() else { return };
        match self.journal.end_rewrite() {
            RewriteEnd::Completed => {
                (self.loaded, self.current) = (None, Some(unwritten));
                (self.stall, self.failure) = (None, None);
            }
            RewriteEnd::Abandoned => {}
            RewriteEnd::Uncertain => self.give_up_current(),
        }
        self.rewrite_result = Some(result);
    }

    /// Takes the result of the sync in progress, if it has one.
    fn poll(&mut self, waits: bool, server: &Server) {
        let Some(position) = self.syncing else { return };
        let result = if waits { self.results.recv().ok() } else { self.results.try_recv().ok() };
        let Some(result) = result else { return };
        self.syncing = None;
        server.disk().status().late_syncs +=
            u64::from(server.now().steady.since(self.last_sync) > LATE_MS);
        let has_succeeded = result.is_ok();
        if matches!(self.rewrite, Some((_, Rewrite::Completing))) {
            // The completion has not synced the file that stays if it has failed.
            self.is_dirty |= !has_succeeded;
            self.end_rewrite(result);
        } else {
            self.check_sync(result);
        }
        if has_succeeded {
            self.publish(position, server);
        }
    }

    /// A sync without a current file is that of the rewrite, whose next write reports the failure.
    fn check_sync(&mut self, result: io::Result<()>) {
        if let Err(error) = result
            && self.journal.has_current_file()
        {
            self.give_up_current();
            self.failure = Some(error);
        }
    }

    /// Syncs the current file or completes the rewrite, if that is due.
    pub fn tend(&mut self, policy: Fsync, server: &Server) {
        self.poll(false, server);
        if !self.is_stalled() && server.now().steady.since(self.last_write) >= BUFFER_KEPT_MS {
            self.current.iter_mut().for_each(Unwritten::shrink);
        }
        if self.is_syncing() {
            return;
        }
        if let Some((_, stage @ Rewrite::Copied)) = &mut self.rewrite {
            *stage = Rewrite::Completing;
            let job = self.journal.completion_job();
            self.start(job, server);
        } else if self.journal.has_current_file() || self.is_rewriting() {
            self.sync(policy, server);
        }
    }

    fn sync(&mut self, policy: Fsync, server: &Server) {
        let (disk, now) = (server.disk(), server.now().steady);
        let interval_ms = if policy == Fsync::No { RARELY_MS } else { EVERY_SECOND_MS };
        if self.is_dirty && self.counts() && policy == Fsync::Always {
            // All clients wait for it anyway, and their next writes gather meanwhile.
            self.check_sync(self.journal.sync_job().run());
            (self.is_dirty, self.last_sync) = (false, now);
        }
        if !self.is_dirty {
            self.publish(self.written, server);
            // Without a later frame, damage to the last ones would be taken for a torn tail.
            if now.since(self.last_sync) >= EVERY_SECOND_MS && std::mem::take(&mut self.lacks_mark)
            {
                // No write depends on it, and the next one finds out if the disk has failed.
                let _ = self.journal.append(&[], server.now());
            }
        } else if now.since(self.last_sync) >= interval_ms
            || (self.counts() && !disk.synced.get().covers(disk.wanted.get()))
        {
            if policy == Fsync::EverySecond {
                disk.late_from_ms.store(now.0 + LATE_MS, Ordering::Relaxed);
            }
            self.start(self.journal.sync_job(), server);
        }
    }

    fn start(&mut self, job: SyncJob, server: &Server) {
        (self.syncing, self.is_dirty) = (Some(self.written), false);
        self.last_sync = server.now().steady;
        assert!(self.jobs.send(job).is_ok(), "the thread lives as long as the writer");
    }

    fn publish(&self, position: Position, server: &Server) {
        if self.current.is_some() && !server.disk().synced.get().covers(position) {
            server.disk().synced.raise(position);
            server.node.wake_disk_waiters();
        }
    }

    /// Syncs the file for the last time. An empty frame then records that, so that later damage is not taken for a torn tail.
    pub fn close(mut self, server: &Server) -> (Journal, io::Result<()>) {
        self.failure = None;
        self.poll(true, server);
        self.end_rewrite(Err(ErrorKind::Interrupted.into()));
        let mut result = self.failure.map_or(Ok(()), Err);
        if self.journal.has_current_file() {
            result = self.journal.sync_job().run();
            if self.journal.append(&[], server.now()).is_ok() {
                result = self.journal.sync_job().run();
            }
        }
        (self.journal, result)
    }
}
