//! This module checks `cold-dir` and `cold-size`, and creates a file for direct I/O for each lane. The files have no
//! names, so the kernel frees them however the process ends.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use ringlane_store::{COLD_FILE_BYTES_MAX, COLD_FILE_BYTES_MIN};
use rustix::fs::{AtFlags, FallocateFlags, StatxFlags};
use rustix::io::Errno;
use rustix::process::{Resource, getrlimit};
use tracing::warn;

use super::error::{Cause, OpenError};

/// The two alignments that a store can work with.
const SECTOR_BYTES: usize = 512;
const PAGE_BYTES: usize = 4096;
/// The magic numbers of tmpfs and ramfs in statfs(2).
const MEMORY_FILE_SYSTEMS: [u32; 2] = [0x0102_1994, 0x8584_58f6];

/// Which files to open.
#[derive(Clone, Copy, Debug)]
pub struct Options<'a> {
    pub directory: &'a Path,
    /// The size of all files together.
    pub bytes: u64,
    pub lanes: usize,
    /// Under the test switch many servers share a disk, so their space is neither checked nor reserved.
    pub is_sparse: bool,
}

/// The open files of all lanes.
#[derive(Debug)]
pub struct Files {
    pub(super) by_lane: Vec<File>,
    pub(super) directory: PathBuf,
    pub(super) bytes_each: u64,
    pub(super) alignment: usize,
}

impl Files {
    /// Creates the files. A disk that is merely full causes a warning, so that it does not prevent a restart.
    pub fn open(options: Options<'_>) -> Result<Self, OpenError> {
        Self::try_open(options)
            .map_err(|cause| OpenError { directory: options.directory.to_owned(), cause })
    }

    fn try_open(options: Options<'_>) -> Result<Self, Cause> {
        let Options { directory, bytes, lanes, is_sparse } = options;
        let bytes_each = file_bytes(options)?;
        let free_bytes = if is_sparse { None } else { check_file_system(options)? };
        let by_lane = (0..lanes).map(|_| create(directory)).collect::<io::Result<Vec<File>>>()?;
        let alignment = alignment(&by_lane[0])?;
        probe(&by_lane[0], alignment)?;
        let reserved = match free_bytes {
            None => Ok(()),
            Some(free_bytes) if free_bytes < bytes => Err(Errno::NOSPC),
            Some(_) => by_lane.iter().try_for_each(|file| reserve(file, bytes_each)),
        };
        for file in &by_lane {
            if reserved.is_err() {
                // A partial reservation would leave the last lanes without any space.
                file.set_len(0)?;
            }
            file.set_len(bytes_each)?;
        }
        if let Err(error) = reserved {
            warn!(
                "Could not reserve cold-size in cold-dir {}: {error}. Cold values may fill that disk, \
                 and keys are then evicted. Free some space or lower cold-size.",
                directory.display()
            );
        }
        Ok(Self { by_lane, directory: directory.to_owned(), bytes_each, alignment })
    }
}

/// Returns the size of one lane's file.
fn file_bytes(options: Options<'_>) -> Result<u64, Cause> {
    let lanes = options.lanes as u64;
    let bytes_each = options.bytes / lanes / PAGE_BYTES as u64 * PAGE_BYTES as u64;
    if !(COLD_FILE_BYTES_MIN..=COLD_FILE_BYTES_MAX).contains(&bytes_each) {
        return Err(Cause::SizeOutOfRange { lanes });
    }
    match getrlimit(Resource::Fsize).current {
        Some(bytes) if bytes < bytes_each => Err(Cause::FileSizeLimit { bytes }),
        _ => Ok(bytes_each),
    }
}

/// Returns the free bytes, unless the file system reports no size.
fn check_file_system(options: Options<'_>) -> Result<Option<u64>, Cause> {
    let status = rustix::fs::statfs(options.directory).map_err(io::Error::from)?;
    if MEMORY_FILE_SYSTEMS.contains(&(status.f_type as u32)) {
        return Err(Cause::InMemory);
    }
    let bytes_of = |blocks: u64| blocks.saturating_mul(status.f_frsize as u64);
    match bytes_of(status.f_blocks) {
        0 => Ok(None),
        bytes if bytes < options.bytes => Err(Cause::LargerThanFileSystem { bytes }),
        _ => Ok(Some(bytes_of(status.f_bavail))),
    }
}

fn create(directory: &Path) -> io::Result<File> {
    let mut options = File::options();
    options.read(true).write(true).mode(0o600);
    match options.custom_flags(libc::O_DIRECT | libc::O_TMPFILE).open(directory) {
        // The file system or the kernel lacks `O_TMPFILE`.
        Err(error) if matches!(error.raw_os_error(), Some(libc::EOPNOTSUPP | libc::EISDIR)) => {
            let path = directory.join(format!(".ringlane-cold-{:032x}", fastrand::u128(..)));
            let file = options.custom_flags(libc::O_DIRECT).create_new(true).open(&path);
            // Linux creates the file even if it then refuses `O_DIRECT`.
            let removed = fs::remove_file(&path);
            file.and_then(|file| removed.map(|()| file))
        }
        result => result,
    }
}

/// Asks the kernel how direct I/O must be aligned. A trial would not tell, because some file systems silently use the
/// page cache for what they cannot do directly.
fn alignment(file: &File) -> Result<usize, Cause> {
    let status = rustix::fs::statx(file, "", AtFlags::EMPTY_PATH, StatxFlags::DIOALIGN).ok();
    let known = status.filter(|it| it.stx_mask & StatxFlags::DIOALIGN.bits() != 0);
    match known.map(|it| it.stx_dio_offset_align.max(it.stx_dio_mem_align) as usize) {
        Some(bytes) if bytes == 0 || bytes > PAGE_BYTES => Err(Cause::NoDirectIo),
        Some(..=SECTOR_BYTES) => Ok(SECTOR_BYTES),
        _ => Ok(PAGE_BYTES),
    }
}

/// Writes and reads once, because some file systems accept `O_DIRECT` and then refuse each transfer.
fn probe(file: &File, alignment: usize) -> io::Result<()> {
    #[repr(align(4096))]
    struct Page([u8; PAGE_BYTES]);

    let (mut page, start) = (Page([0; PAGE_BYTES]), PAGE_BYTES - alignment);
    match file.write_all_at(&page.0, 0) {
        Ok(()) => file.read_exact_at(&mut page.0[start..], start as u64),
        Err(error) if matches!(error.raw_os_error(), Some(libc::ENOSPC | libc::EDQUOT)) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Allocates the blocks of a file without writing them. On ext4, a write that has to allocate blocks or to extend the
/// file takes the inode's lock exclusively, so that all reads wait for it.
fn reserve(file: &File, bytes: u64) -> Result<(), Errno> {
    match rustix::io::retry_on_intr(|| {
        rustix::fs::fallocate(file, FallocateFlags::empty(), 0, bytes)
    }) {
        Err(Errno::OPNOTSUPP | Errno::NOSYS) => Ok(()),
        result => result,
    }
}
