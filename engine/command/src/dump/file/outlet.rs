//! Defines the batches in which encoded keys go to a writer, and cuts a long value into batches while it is encoded.

use std::io;

use ringlane_base::Database;

/// The usual size of a batch.
pub const BATCH_BYTES: usize = 256 << 10;

/// A chunk of an RDB file: encoded keys of one database, only AUX fields, or the continuation of a long value.
#[derive(Default)]
pub struct Batch {
    pub(super) database: Database,
    pub(super) keys: u64,
    pub(super) expiring: u64,
    /// The lowest RDB version that can hold these keys.
    pub(super) version: u16,
    pub(super) bytes: Vec<u8>,
    is_continued: bool,
}

impl Batch {
    /// Whether the batch ends within a value, so that the next batch of the same encoder must follow it in the file.
    pub fn is_continued(&self) -> bool {
        self.is_continued
    }
}

pub(super) type Emit<'a> = dyn FnMut(Batch) -> io::Result<()> + 'a;

/// Emits the encoding of one key as a series of batches.
pub(super) struct Outlet<'a> {
    /// The next batch, without its bytes.
    next: Batch,
    bytes_max: usize,
    emit: &'a mut Emit<'a>,
    result: io::Result<()>,
}

impl<'a> Outlet<'a> {
    /// `first` holds the key's encoding up to its value. Returns the outlet, and those bytes as the buffer to which the
    /// caller appends the value.
    pub fn new(mut first: Batch, bytes_max: usize, emit: &'a mut Emit<'a>) -> (Self, Vec<u8>) {
        let out = std::mem::take(&mut first.bytes);
        (Self { next: first, bytes_max, emit, result: Ok(()) }, out)
    }

    /// Emits the buffer as a batch if it is full. `finish` reports any error.
    #[inline]
    pub fn drain(&mut self, out: &mut Vec<u8>) {
        if out.len() >= self.bytes_max {
            self.pass(std::mem::take(out), true);
        }
    }

    pub fn finish(mut self, out: Vec<u8>) -> io::Result<()> {
        self.pass(out, false);
        self.result
    }

    fn pass(&mut self, bytes: Vec<u8>, is_continued: bool) {
        if self.result.is_ok() {
            self.result =
                (self.emit)(Batch { bytes, is_continued, ..std::mem::take(&mut self.next) });
        }
    }
}
