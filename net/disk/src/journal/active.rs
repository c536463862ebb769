//! This module appends to the current file of the journal, while another thread syncs it.

use std::io::{self, IoSlice};
use std::iter;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use ringlane_base::Now;
use ringlane_journal::{FileHeader, FrameHeader, Predecessor};

use super::directory::{Directory, Kind, Name};
use super::disk::Output;

pub struct ActiveFile {
    shared: Arc<Shared>,
    header: FileHeader,
    bytes: u64,
    written_at: Now,
}

/// What the appending thread shares with the syncing one.
struct Shared {
    output: Box<dyn Output>,
    directory: Directory,
    partial_name: Name,
    synced: AtomicU64,
    is_complete: AtomicBool,
    failure: OnceLock<(io::ErrorKind, String)>,
}

impl Shared {
    /// Runs an operation unless one has failed before. A failed write leaves a part of a frame, and after a failed sync
    /// Linux treats the pages as clean, so that a second sync would succeed without storing them.
    fn attempt<T>(&self, operation: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        if let Some((kind, text)) = self.failure.get() {
            return Err(io::Error::new(*kind, text.clone()));
        }
        operation().inspect_err(|error| self.fail(error))
    }

    fn fail(&self, error: &io::Error) {
        self.failure.get_or_init(|| (error.kind(), error.to_string()));
    }

    fn sync(&self, bytes: u64) -> io::Result<()> {
        self.attempt(|| {
            if self.synced.load(Ordering::Acquire) < bytes {
                self.output.sync()?;
                self.synced.fetch_max(bytes, Ordering::Release);
            }
            Ok(())
        })
    }

    fn complete(&self) -> io::Result<()> {
        if !self.is_complete.load(Ordering::Acquire) {
            self.attempt(|| self.directory.rename(self.partial_name, Kind::Complete))?;
            self.is_complete.store(true, Ordering::Release);
        }
        if let Err(error) = self.directory.remove_stale() {
            let directory = self.directory.path().display();
            tracing::warn!("cannot remove the old files of the journal in {directory}: {error}");
        }
        Ok(())
    }
}

impl ActiveFile {
    /// Makes an empty file durable with its header.
    pub fn begin(
        output: Box<dyn Output>,
        directory: &Directory,
        partial_name: Name,
        header: FileHeader,
    ) -> io::Result<Self> {
        let bytes = output.write_all(&mut [IoSlice::new(&header.encode())], 0)?;
        output.sync()?;
        directory.sync()?;
        let shared = Arc::new(Shared {
            output,
            directory: directory.clone(),
            partial_name,
            synced: bytes.into(),
            is_complete: false.into(),
            failure: OnceLock::new(),
        });
        Ok(Self { shared, header, bytes, written_at: header.created_at })
    }

    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Whether a start would read this file.
    pub fn counts(&self) -> bool {
        self.header.predecessor.is_some() || self.shared.is_complete.load(Ordering::Acquire)
    }

    /// Syncs the file, and describes it for the header of the next one.
    pub fn finish(&self) -> io::Result<Predecessor> {
        self.shared.sync(self.bytes)?;
        Ok(Predecessor { id: self.header.id, bytes: self.bytes, is_same_process: true })
    }

    /// Makes every later operation fail with this error.
    pub fn fail(&self, error: &io::Error) {
        self.shared.fail(error);
    }

    /// Closes the file, and removes it unless it counts.
    pub fn abandon(self) {
        if !self.counts() {
            // If this fails, the file is removed before the next one is created, and that reports the error.
            let _ = self.shared.directory.remove(self.shared.partial_name);
        }
    }

    pub fn append(&mut self, parts: &[&[u8]], now: Now) -> io::Result<()> {
        self.written_at = now;
        self.write(FrameHeader::new(parts, self.shared.synced.load(Ordering::Acquire), now), parts)
    }

    pub fn append_compressed(&mut self, content: &[u8], now: Now) -> io::Result<()> {
        self.written_at = now;
        let synced = self.shared.synced.load(Ordering::Acquire);
        self.write(FrameHeader::compressed(content, synced, now), &[content])
    }

    fn write(&mut self, frame: FrameHeader, parts: &[&[u8]]) -> io::Result<()> {
        let header = frame.encode(self.header.id, self.bytes);
        let mut slices: Vec<_> =
            iter::once(&header[..]).chain(parts.iter().copied()).map(IoSlice::new).collect();
        self.bytes =
            self.shared.attempt(|| self.shared.output.write_all(&mut slices, self.bytes))?;
        Ok(())
    }

    pub fn sync_job(&self) -> SyncJob {
        SyncJob { file: Ok(Arc::clone(&self.shared)), bytes: self.bytes, completes: false }
    }

    pub fn completion_job(&mut self) -> SyncJob {
        let seal = FrameHeader::seal(self.shared.synced.load(Ordering::Acquire), self.written_at);
        match self.write(seal, &[]) {
            Ok(()) => SyncJob { completes: true, ..self.sync_job() },
            Err(error) => SyncJob::failed(error),
        }
    }
}

/// Work for another thread. Until it has ended, the journal may only be appended to.
pub struct SyncJob {
    file: io::Result<Arc<Shared>>,
    bytes: u64,
    completes: bool,
}

impl SyncJob {
    pub(super) fn failed(error: io::Error) -> Self {
        Self { file: Err(error), bytes: 0, completes: false }
    }

    pub fn run(self) -> io::Result<()> {
        let file = self.file?;
        file.sync(self.bytes)?;
        if self.completes { file.complete() } else { Ok(()) }
    }
}
