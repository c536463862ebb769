//! This module appends to a file of the journal, while another thread syncs it.

use std::io::{self, IoSlice};
use std::iter;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use ringlane_base::Now;
use ringlane_journal::{FileHeader, FrameHeader, Predecessor};

use super::directory::{Directory, Kind, Name};
use super::disk::Output;

/// A rewrite leaves this part of its own size free on the disk, up to the limit, for the journal and for other files.
const RESERVE_PART: u64 = 8;
const RESERVE_BYTES_MAX: u64 = 64 << 20;

pub struct ActiveFile {
    shared: Arc<Shared>,
    header: FileHeader,
    bytes: u64,
    written_at: Now,
    /// A failed write may have left a part of a frame after `bytes`.
    is_torn: bool,
}

/// What the appending thread shares with the syncing one.
struct Shared {
    output: Box<dyn Output>,
    directory: Directory,
    partial_name: Name,
    synced: AtomicU64,
    /// The file is synced with its seal, so that its renaming has begun.
    is_sealed: AtomicBool,
    is_complete: AtomicBool,
    failure: OnceLock<(io::ErrorKind, String)>,
}

impl Shared {
    /// Runs an operation whose failure is final. After a failed sync, Linux treats the pages as clean, so that a second
    /// sync would succeed without storing them.
    fn attempt<T>(&self, operation: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        self.check()?;
        operation().inspect_err(|error| self.fail(error))
    }

    fn check(&self) -> io::Result<()> {
        self.failure.get().map_or(Ok(()), |(kind, text)| Err(io::Error::new(*kind, text.clone())))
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
            self.is_sealed.store(true, Ordering::Release);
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
            is_sealed: false.into(),
            is_complete: false.into(),
            failure: OnceLock::new(),
        });
        Ok(Self { shared, header, bytes, written_at: header.created_at, is_torn: false })
    }

    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Whether a start would read this file.
    pub fn counts(&self) -> bool {
        self.header.predecessor.is_some() || self.shared.is_complete.load(Ordering::Acquire)
    }

    pub fn unsynced_bytes(&self) -> u64 {
        self.bytes - self.shared.synced.load(Ordering::Acquire)
    }

    pub fn has_failed(&self) -> bool {
        self.shared.failure.get().is_some()
    }

    /// Whether the file may have been renamed as complete, even if that has ended in an error.
    pub fn may_be_complete(&self) -> bool {
        let Shared { directory, partial_name, is_sealed, .. } = &*self.shared;
        is_sealed.load(Ordering::Acquire)
            && !directory.names().is_ok_and(|names| names.contains(partial_name))
    }

    /// Fails if a frame of this size would take the space that a rewrite has to leave free.
    pub fn check_space(&self, frame_bytes: u64) -> io::Result<()> {
        let reserve = ((self.bytes + frame_bytes) / RESERVE_PART).min(RESERVE_BYTES_MAX);
        if self.shared.output.free_bytes().is_some_and(|free| free < frame_bytes + reserve) {
            let text = "the disk has too little free space for a new file";
            return Err(io::Error::new(io::ErrorKind::StorageFull, text));
        }
        Ok(())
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
        // If this fails, the file is removed before the next one is created, and that reports the error.
        if !self.counts() && self.shared.directory.remove(self.shared.partial_name).is_ok() {
            // The next write may need the space, while other threads still have the file open.
            let _ = self.shared.output.truncate(0);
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
        let output = &self.shared.output;
        self.shared.check()?;
        if self.is_torn {
            output.truncate(self.bytes)?;
        }
        let written = output.write_all(&mut slices, self.bytes);
        self.is_torn = written.is_err() && output.truncate(self.bytes).is_err();
        self.bytes = written?;
        Ok(())
    }

    pub fn sync_job(&self) -> SyncJob {
        let file = Ok(Arc::clone(&self.shared));
        SyncJob { file, bytes: self.bytes, completes: false, rewrite: None }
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
    rewrite: Option<Box<SyncJob>>,
}

impl SyncJob {
    pub(super) fn failed(error: io::Error) -> Self {
        Self { file: Err(error), bytes: 0, completes: false, rewrite: None }
    }

    pub(super) fn along_with(self, rewrite: Option<Self>) -> Self {
        Self { rewrite: rewrite.map(Box::new), ..self }
    }

    pub fn run(self) -> io::Result<()> {
        let file = self.file?;
        file.sync(self.bytes)?;
        if let Some(rewrite) = self.rewrite {
            // Its failure does not concern this file, and fails the next operation on its own.
            let _ = rewrite.run();
        }
        if self.completes { file.complete() } else { Ok(()) }
    }
}
