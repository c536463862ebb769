//! This file appends to an open journal, and syncs it as `appendfsync` says.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ringlane_base::Millis;
use ringlane_base::wire::Wire;
use ringlane_cluster_copies::disk::Piece;
use ringlane_codec::Compressor;
use ringlane_disk::Host;
use ringlane_disk::journal::{Journal, SyncJob};
use ringlane_journal::compress_records;
use ringlane_settings::Fsync;

use super::encoding::{Definitions, record_of};
use super::host::Server;
use crate::disk::state::BACKLOG_BYTES_MAX;
use crate::message::disk::Position;

/// The intervals of syncs under `everysec` and under `no`. A cluster has to learn what is on disk under `no` too.
const EVERY_SECOND_MS: u64 = 1000;
const RARELY_MS: u64 = 30_000;

/// Under `everysec`, new writes wait once a sync has taken this long.
const LATE_MS: u64 = 2000;

/// While more than this waits for the writer, it spends no time on compression.
const LAG_BYTES: usize = BACKLOG_BYTES_MAX / 4;

/// A larger buffer is not kept for the next frame.
const BUFFER_BYTES_MAX: usize = 4 << 20;

/// The writer of one file.
pub struct Writer {
    definitions: Definitions,
    buffer: Vec<u8>,
    compressor: Compressor,
    /// Frames were appended after the last sync began.
    is_dirty: bool,
    /// No frame records the last sync yet.
    lacks_mark: bool,
    /// Whether a start would read the file, so that a sync makes its changes durable.
    counts: bool,
    last_sync: Millis,
    syncing: Option<Syncing>,
    jobs: flume::Sender<SyncJob>,
    results: flume::Receiver<io::Result<()>>,
}

#[derive(Clone, Copy)]
struct Syncing {
    position: Position,
    completes: bool,
}

impl Writer {
    /// Begins a new file. `counts` means that it continues one that a start would read.
    pub fn begin(journal: &mut Journal, counts: bool, server: &Server) -> io::Result<Self> {
        let ((jobs, queue), (done, results)) = (flume::bounded::<SyncJob>(1), flume::bounded(1));
        let shared = Arc::clone(&server.shared);
        std::thread::Builder::new().name("journal-sync".to_owned()).spawn(move || {
            while queue.recv().is_ok_and(|job| done.send(job.run()).is_ok()) {
                shared.disk.late_from_ms.store(0, Ordering::Relaxed);
                shared.disk.wake_thread();
            }
        })?;
        journal.begin_file(server.now())?;
        let (definitions, buffer, last_sync) =
            (Definitions::default(), Vec::new(), server.now().steady);
        let mut writer = Self {
            definitions,
            buffer,
            compressor: Compressor::default(),
            is_dirty: false,
            lacks_mark: false,
            counts,
            last_sync,
            syncing: None,
            jobs,
            results,
        };
        writer.append(journal, &[], None, server)?;
        Ok(writer)
    }

    pub fn counts(&self) -> bool {
        self.counts
    }

    pub fn is_syncing(&self) -> bool {
        self.syncing.is_some()
    }

    /// Writes these pieces as one frame, with the slices of this copy.
    pub fn append(
        &mut self,
        journal: &mut Journal,
        pieces: &[Piece],
        copy: Option<u64>,
        server: &Server,
    ) -> io::Result<()> {
        self.definitions.write_changes(server, &mut self.buffer);
        for piece in pieces {
            if let Piece::Records { bytes, .. } = piece {
                self.buffer.extend_from_slice(bytes);
            } else if let Some(record) = record_of(piece, copy, server) {
                record.write(&mut self.buffer);
            }
        }
        if !self.buffer.is_empty() {
            self.write_frame(journal, server)?;
            (self.is_dirty, self.lacks_mark) = (true, true);
            self.buffer.clear();
            self.buffer.shrink_to(BUFFER_BYTES_MAX);
        }
        Ok(())
    }

    fn write_frame(&mut self, journal: &mut Journal, server: &Server) -> io::Result<()> {
        let disk = &server.shared.disk;
        if disk.feed.bytes() <= LAG_BYTES
            && server.settings.live().rdb_compression
            && let Some(content) = compress_records(&self.buffer, &mut self.compressor)
        {
            disk.status().compression.add(self.buffer.len(), content.len());
            journal.append_compressed(&content, server.now())
        } else {
            journal.append(&[&self.buffer], server.now())
        }
    }

    /// Takes the result of the sync in progress, if it has one. Returns true if that has completed the file.
    pub fn poll(&mut self, waits: bool, server: &Server) -> io::Result<bool> {
        let Some(Syncing { position, completes }) = self.syncing else { return Ok(false) };
        let result = if waits { self.results.recv().ok() } else { self.results.try_recv().ok() };
        let Some(result) = result else { return Ok(false) };
        self.syncing = None;
        server.shared.disk.status().late_syncs +=
            u64::from(server.now().steady.since(self.last_sync) > LATE_MS);
        result?;
        self.counts |= completes;
        self.publish(position, server);
        Ok(completes)
    }

    /// Syncs the file, which is written up to this position, if that is due.
    pub fn sync(
        &mut self,
        journal: &mut Journal,
        position: Position,
        policy: Fsync,
        server: &Server,
    ) -> io::Result<()> {
        let (disk, now) = (&server.shared.disk, server.now().steady);
        let interval_ms = if policy == Fsync::No { RARELY_MS } else { EVERY_SECOND_MS };
        if self.is_syncing() {
            return Ok(());
        }
        if self.is_dirty && self.counts && policy == Fsync::Always {
            // All clients wait for it anyway, and their next writes gather meanwhile.
            journal.sync_job().run()?;
            (self.is_dirty, self.last_sync) = (false, now);
        }
        if !self.is_dirty {
            self.publish(position, server);
            // Without a later frame, damage to the last ones would be taken for a torn tail.
            if now.since(self.last_sync) >= EVERY_SECOND_MS && std::mem::take(&mut self.lacks_mark)
            {
                journal.append(&[], server.now())?;
            }
        } else if now.since(self.last_sync) >= interval_ms
            || (self.counts && !disk.synced.get().covers(disk.wanted.get()))
        {
            if policy == Fsync::EverySecond {
                disk.late_from_ms.store(now.0 + LATE_MS, Ordering::Relaxed);
            }
            self.start(journal.sync_job(), Syncing { position, completes: false }, now);
        }
        Ok(())
    }

    /// Begins to make the file the whole journal. No sync may be in progress.
    pub fn complete(&mut self, journal: &mut Journal, position: Position, now: Millis) {
        self.start(journal.completion_job(), Syncing { position, completes: true }, now);
    }

    fn start(&mut self, job: SyncJob, syncing: Syncing, now: Millis) {
        (self.syncing, self.is_dirty, self.last_sync) = (Some(syncing), false, now);
        assert!(self.jobs.send(job).is_ok(), "the thread lives as long as the writer");
    }

    fn publish(&self, position: Position, server: &Server) {
        if self.counts && !server.shared.disk.synced.get().covers(position) {
            server.shared.disk.synced.raise(position);
            server.shared.wake_disk_waiters();
        }
    }

    /// Syncs the file for the last time. An empty frame then records that, so that later damage is not taken for a torn tail.
    pub fn close(mut self, journal: &mut Journal, server: &Server) -> io::Result<()> {
        self.poll(true, server)?;
        journal.sync_job().run()?;
        journal.append(&[], server.now())?;
        journal.sync_job().run()
    }
}
