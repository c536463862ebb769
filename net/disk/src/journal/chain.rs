//! This module verifies and reads the files that a start loads.

use std::io::{self, IoSlice, SeekFrom};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, iter};

use ringlane_base::Now;
use ringlane_journal::{Cause, Fault, FileReader, Predecessor, Summary};

use super::directory::{Directory, Kind, exists};
use super::disk::{Disk, Input, parent};

/// How much of an unsynced tail is in memory at a time while it is written again.
const HOT_COPY_BYTES_MAX: usize = 128 << 10;

/// Why a journal cannot be read.
#[derive(Debug)]
pub struct Damage {
    pub path: PathBuf,
    pub offset: u64,
    pub reason: String,
    /// Whether the bytes are known to be wrong. Otherwise another release or another attempt may be able to read them.
    pub is_corruption: bool,
}

impl Damage {
    fn new(path: &Path, offset: u64, reason: impl fmt::Display) -> Self {
        Self { path: path.into(), offset, reason: format!("{reason}"), is_corruption: true }
    }

    fn of(path: &Path, fault: Fault) -> Self {
        let is_corruption = fault.cause.is_corruption();
        Self { is_corruption, ..Self::new(path, fault.offset, fault.cause) }
    }
}

pub struct Frame {
    pub records: Vec<u8>,
    /// False in an incomplete file, whose slices must be skipped.
    pub has_valid_slices: bool,
    /// Adding this to a steady time of the file's writer gives one of this process.
    pub ahead_ms: i64,
    pub path: Arc<Path>,
    pub offset: u64,
    /// The bytes of the chain up to the end of this frame.
    pub bytes_read: u64,
}

struct VerifiedFile {
    path: Arc<Path>,
    summary: Summary,
    is_complete: bool,
}

impl VerifiedFile {
    fn scan(disk: &dyn Disk, path: &Path, is_complete: bool) -> Result<Self, Damage> {
        let summary = open(disk, path, None).and_then(FileReader::verify);
        let summary = summary.map_err(|fault| Damage::of(path, fault))?;
        let file = Self { path: path.into(), summary, is_complete };
        if is_complete && file.summary.sealed_at.is_none() {
            return Err(file.ends_early("before the end of the file's copy of all keys"));
        }
        Ok(file)
    }

    fn ends_early(&self, place: &str) -> Damage {
        let cause = self.summary.torn_tail.as_ref().unwrap_or(&Cause::Truncated);
        Damage::new(&self.path, self.summary.end, format_args!("{cause} {place}"))
    }
}

/// Opens a file up to `end`, or else all of it.
pub(super) fn open(
    disk: &dyn Disk,
    path: &Path,
    end: Option<u64>,
) -> Result<FileReader<Box<dyn Input>>, Fault> {
    let (input, size) = disk.read(path).map_err(|error| Cause::Io(error).at(0))?;
    FileReader::new(input, end.unwrap_or(size))
}

/// The verified files that a start reads: the newest complete one, and those that continue it.
pub struct Chain {
    directory: Directory,
    /// There is at least one.
    files: Vec<VerifiedFile>,
}

impl Chain {
    /// Verifies every frame, and changes nothing. Returns `None` if no file counts.
    pub fn scan(directory: &Path) -> Result<Option<Self>, Damage> {
        if exists(directory) { Self::scan_in(Directory::real(directory)) } else { Ok(None) }
    }

    /// The paths of its files. A server that continues the journal appends to none of them.
    pub fn paths(&self) -> Vec<PathBuf> {
        self.files.iter().map(|file| file.path.to_path_buf()).collect()
    }

    pub(super) fn scan_in(directory: Directory) -> Result<Option<Self>, Damage> {
        let names = directory
            .live_names()
            .map_err(|error| Damage::of(directory.path(), Cause::Io(error).at(0)))?;
        let mut files = Vec::new();
        for name in names {
            let (path, is_complete) = (directory.path_of(name), name.kind == Kind::Complete);
            if !is_complete {
                check_link(directory.disk(), files.last(), &path)?;
            }
            files.push(VerifiedFile::scan(directory.disk(), &path, is_complete)?);
        }
        Ok((!files.is_empty()).then_some(Self { directory, files }))
    }

    /// Scans a single journal file, complete or not.
    pub fn scan_file(path: &Path) -> Result<Self, Damage> {
        let directory = Directory::real(parent(path));
        let mut file = VerifiedFile::scan(directory.disk(), path, is_named_complete(path))?;
        file.is_complete = file.summary.sealed_at.is_some();
        Ok(Self { directory, files: vec![file] })
    }

    fn last(&self) -> &VerifiedFile {
        self.files.last().expect("a chain has a file")
    }

    /// The format version of the last file.
    pub fn version(&self) -> u8 {
        self.last().summary.version
    }

    pub fn bytes(&self) -> u64 {
        self.files.iter().map(|file| file.summary.end).sum()
    }

    /// The file and the offset of a torn tail, which is not read.
    pub fn torn_tail(&self) -> Option<(&Path, u64)> {
        let VerifiedFile { path, summary, .. } = self.last();
        summary.torn_tail.is_some().then_some((path, summary.end))
    }

    /// The clocks of the last frame.
    pub fn written_at(&self) -> Now {
        self.last().summary.written_at
    }

    /// Reads the frames, including empty ones, and checks them again. It ends after an error.
    pub fn frames(&self, now: Now) -> impl Iterator<Item = Result<Frame, Damage>> {
        let mut files = self.files.iter().zip(self.clock_offsets(now)).peekable();
        let (mut current, mut bytes_before) = (None, 0);
        let mut next = move || -> Result<Option<Frame>, Damage> {
            while let Some(&(file, ahead_ms)) = files.peek() {
                let reader = match &mut current {
                    Some(reader) => reader,
                    None => current.insert(self.reopen(file)?),
                };
                let (path, offset) = (Arc::clone(&file.path), reader.offset());
                if let Some(records) = reader.next_frame().map_err(|it| Damage::of(&path, it))? {
                    let bytes_read = bytes_before + reader.offset();
                    let has_valid_slices = file.is_complete;
                    return Ok(Some(Frame {
                        records,
                        has_valid_slices,
                        ahead_ms,
                        path,
                        offset,
                        bytes_read,
                    }));
                }
                (current, bytes_before) = (None, bytes_before + offset);
                files.next();
            }
            Ok(None)
        };
        let mut has_failed = false;
        iter::from_fn(move || {
            if has_failed { None } else { next().inspect_err(|_| has_failed = true).transpose() }
        })
    }

    fn reopen(&self, file: &VerifiedFile) -> Result<FileReader<Box<dyn Input>>, Damage> {
        let reader = open(self.directory.disk(), &file.path, Some(file.summary.end));
        let reader = reader.map_err(|fault| Damage::of(&file.path, fault))?;
        if reader.header() != file.summary.header {
            let reason = "the file was replaced while it was being read";
            return Err(Damage { is_corruption: false, ..Damage::new(&file.path, 0, reason) });
        }
        Ok(reader)
    }

    /// For each file, how far this process's steady clock is ahead of its writer's.
    fn clock_offsets(&self, now: Now) -> Vec<i64> {
        let mut offsets = vec![0; self.files.len()];
        let (mut ahead, mut restart) = (0, Some(now));
        for (offset, file) in offsets.iter_mut().zip(&self.files).rev() {
            let Summary { header, written_at, .. } = file.summary;
            if let Some(restart) = restart {
                let downtime = restart.wall.since(written_at.wall);
                ahead +=
                    i128::from(restart.steady.0) - i128::from(written_at.steady.plus(downtime).0);
            }
            *offset = ahead.clamp(i64::MIN.into(), i64::MAX.into()) as i64;
            restart =
                header.predecessor.filter(|it| !it.is_same_process).map(|_| header.created_at);
        }
        offsets
    }

    /// Cuts off a torn tail and syncs the last file. The others were synced before their successors were created.
    pub(super) fn make_durable(&self) -> io::Result<Predecessor> {
        let VerifiedFile { path, summary, is_complete } = self.last();
        let (mut input, _) = self.directory.disk().read(path)?;
        let output = self.directory.disk().edit(path)?;
        output.truncate(summary.end)?;
        // If a sync of the last process failed, the tail may exist only in pages that Linux treats as clean. Writing
        // it again makes the sync below store it.
        let synced = summary.sealed_at.filter(|_| *is_complete).unwrap_or(0).max(summary.synced);
        input.seek(SeekFrom::Start(synced))?;
        let mut part = Vec::new();
        for offset in (synced..summary.end).step_by(HOT_COPY_BYTES_MAX) {
            part.resize((summary.end - offset).min(HOT_COPY_BYTES_MAX as u64) as usize, 0);
            input.read_exact(&mut part)?;
            output.write_all(&mut [IoSlice::new(&part)], offset)?;
        }
        output.sync()?;
        self.directory.sync()?;
        Ok(Predecessor { id: summary.header.id, bytes: summary.end, is_same_process: false })
    }
}

pub(super) fn is_named_complete(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "journal")
}

/// Checks that the file at `path` begins exactly where the previous one ends.
fn check_link(disk: &dyn Disk, previous: Option<&VerifiedFile>, path: &Path) -> Result<(), Damage> {
    let header = open(disk, path, None).map_err(|fault| Damage::of(path, fault))?.header();
    let link =
        previous.zip(header.predecessor).filter(|(file, named)| file.summary.header.id == named.id);
    match link {
        None => Err(Damage::new(path, 0, "the file that this one continues is missing")),
        Some((file, named)) if file.summary.end < named.bytes => {
            Err(file.ends_early("before the point at which the next file continues"))
        }
        Some((file, named)) if file.summary.end > named.bytes => {
            Err(Damage::new(path, 0, "the file that this one continues has grown since"))
        }
        Some(_) => Ok(()),
    }
}
