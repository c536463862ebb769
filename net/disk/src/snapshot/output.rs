//! This module defines what a snapshot has besides keys, and puts its bytes into a file.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, MetadataExt};

use ringlane_base::{Now, ShardSet};
use ringlane_command::dump::file::{Encoder, Flavour, Preface, Target, Writer};
use ringlane_store::Classes;

use super::shards::format_shards;

/// The names of the AUX fields with `Options::lineage`, `Options::capacity_bytes`, and the shards of which the file has
/// all keys.
pub const LINEAGE_FIELD: &[u8] = b"ringlane-lineage";
pub const CAPACITY_FIELD: &[u8] = b"ringlane-capacity";
pub const SHARDS_FIELD: &[u8] = b"ringlane-shards";

/// The kernel is told to start writing after every so many bytes, so that the final sync has little left to do.
const WRITEBACK_BYTES: u64 = 4 << 20;

/// What a file has besides keys, and how it is encoded.
#[derive(Clone)]
pub struct Options {
    pub flavour: Flavour,
    pub compresses: bool,
    /// The sources of the function libraries.
    pub libraries: Vec<Vec<u8>>,
    pub classes: Classes,
    /// The snapshot's instant.
    pub now: Now,
    /// Names the history of the data. A snapshot supersedes an earlier one with the same lineage.
    pub lineage: String,
    /// The room that the server has for keys. One with less must not take the keys that it leaves out for evicted.
    pub capacity_bytes: u64,
}

impl Options {
    pub(super) fn encoder(&self) -> Encoder {
        Encoder::new(self.flavour, self.compresses, self.now)
    }

    /// Begins to write an empty file, whose cursor stays at its start.
    pub(super) fn begin<'a>(
        &self,
        file: &'a File,
        shards: ShardSet,
    ) -> io::Result<Writer<Output<'a>>> {
        let output = Output { file, has_name: file.metadata()?.nlink() > 0, written_back: 0 };
        let Self { flavour, classes, libraries, now, .. } = self;
        let preface = Preface { flavour: *flavour, created: now.wall, classes, libraries };
        let mut writer = Writer::begin(output, &preface)?;
        writer.add_aux(LINEAGE_FIELD, self.lineage.as_bytes())?;
        writer.add_aux(CAPACITY_FIELD, self.capacity_bytes.to_string().as_bytes())?;
        writer.add_aux(SHARDS_FIELD, format_shards(shards).as_bytes())?;
        Ok(writer)
    }
}

pub(super) struct Output<'a> {
    file: &'a File,
    /// A file without a name need never reach the disk.
    has_name: bool,
    written_back: u64,
}

impl Target for Output<'_> {
    fn write_at(&mut self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.file.write_all_at(bytes, offset)?;
        let end = (offset + bytes.len() as u64) / WRITEBACK_BYTES * WRITEBACK_BYTES;
        if self.has_name && end > self.written_back {
            let start = std::mem::replace(&mut self.written_back, end);
            let (start, length) = (start as i64, (end - start) as i64);
            // SAFETY: the call takes no pointer. It is only a hint, and the final sync reports any error of the disk.
            unsafe {
                libc::sync_file_range(
                    self.file.as_raw_fd(),
                    start,
                    length,
                    libc::SYNC_FILE_RANGE_WRITE,
                )
            };
        }
        Ok(())
    }
}
