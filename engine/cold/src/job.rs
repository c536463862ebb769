//! This module defines the reads and writes that a store hands out, and their buffers, which suit direct I/O.

use std::io::{self, ErrorKind};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ringlane_entries::tickets::FetchId;

use crate::record::checksum;

/// A read or write of a cold file. Every job must be returned to `Store::finish_cold_job`, however late.
pub struct ColdJob {
    offset: u64,
    pub(crate) transfer: Transfer,
    pub(crate) result: Result<(), Failure>,
}

/// The buffer of a job. All of it has to be read or written.
pub enum ColdIo<'a> {
    Read(&'a mut [u8]),
    Write(&'a [u8]),
}

pub(crate) enum Transfer {
    Read(Read),
    /// The store shares the buffer, so that its values stay readable.
    Write {
        buffer: Arc<AlignedBuffer>,
        len: usize,
    },
}

pub struct Read {
    pub number: u64,
    pub reader: Reader,
    buffer: AlignedBuffer,
    /// The part of the buffer that was asked for.
    wanted: Range<usize>,
}

/// What a read is for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Reader {
    Fetch {
        id: FetchId,
        seed: u32,
        expected: u32,
    },
    Compaction,
    /// It only shows whether a stalled disk answers again.
    Probe,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    Io,
    OutOfSpace,
    Checksum,
}

impl ColdJob {
    /// A read of the blocks that contain a range of the file.
    pub fn read(number: u64, reader: Reader, range: Range<u64>, block_bytes: usize) -> Self {
        let offset = range.start - range.start % block_bytes as u64;
        let wanted = (range.start - offset) as usize..(range.end - offset) as usize;
        let buffer = AlignedBuffer::new(wanted.end, block_bytes);
        Self {
            offset,
            transfer: Transfer::Read(Read { number, reader, buffer, wanted }),
            result: Err(Failure::Io),
        }
    }

    pub(crate) fn write(offset: u64, buffer: Arc<AlignedBuffer>, len: usize) -> Self {
        Self { offset, transfer: Transfer::Write { buffer, len }, result: Err(Failure::Io) }
    }

    pub fn is_write(&self) -> bool {
        matches!(self.transfer, Transfer::Write { .. })
    }

    /// Whether it reads one value for a ticket.
    pub fn is_fetch(&self) -> bool {
        matches!(self.transfer, Transfer::Read(Read { reader: Reader::Fetch { .. }, .. }))
    }

    pub fn offset(&self) -> u64 {
        self.offset
    }

    pub fn bytes(&self) -> usize {
        match &self.transfer {
            Transfer::Read(read) => read.buffer.capacity(),
            Transfer::Write { len, .. } => *len,
        }
    }

    /// Calls `transfer` with the offset and the buffer, keeps its result, and verifies a fetched value. A job that is
    /// never run has failed.
    pub fn run(&mut self, transfer: impl FnOnce(u64, ColdIo<'_>) -> io::Result<()>) {
        self.result = match &mut self.transfer {
            Transfer::Read(read) => transfer(self.offset, ColdIo::Read(read.buffer.bytes_mut()))
                .map_err(|_| Failure::Io)
                .and_then(|()| read.verify()),
            Transfer::Write { buffer, len } => {
                transfer(self.offset, ColdIo::Write(&buffer.bytes()[..*len])).map_err(|error| {
                    match error.kind() {
                        ErrorKind::StorageFull
                        | ErrorKind::QuotaExceeded
                        | ErrorKind::FileTooLarge => Failure::OutOfSpace,
                        _ => Failure::Io,
                    }
                })
            }
        };
    }

    /// Whether the job only tests that a stalled disk answers again.
    pub fn is_probe(&self) -> bool {
        matches!(&self.transfer, Transfer::Read(read) if read.reader == Reader::Probe)
    }
}

/// The buffer is left out, because it holds clients' data.
impl std::fmt::Debug for ColdJob {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let kind = if self.is_write() { "write" } else { "read" };
        write!(formatter, "{kind} of {} bytes at {}", self.bytes(), self.offset)
    }
}

impl Read {
    fn verify(&self) -> Result<(), Failure> {
        let Reader::Fetch { seed, expected, .. } = self.reader else { return Ok(()) };
        let is_intact = checksum(seed, &self.buffer.bytes()[self.wanted.clone()]) == expected;
        is_intact.then_some(()).ok_or(Failure::Checksum)
    }

    pub fn memory_bytes(&self) -> usize {
        self.buffer.memory.len()
    }

    /// The bytes that were asked for. They are not copied.
    pub fn into_bytes(self) -> Bytes {
        let start = self.buffer.aligned.start;
        Bytes::from(self.buffer.memory).slice(start + self.wanted.start..start + self.wanted.end)
    }
}

/// Memory whose address and length are multiples of a block.
pub(crate) struct AlignedBuffer {
    memory: Box<[u8]>,
    aligned: Range<usize>,
}

impl AlignedBuffer {
    pub fn new(bytes_min: usize, block_bytes: usize) -> Self {
        let len = bytes_min.next_multiple_of(block_bytes);
        let memory = vec![0; len + block_bytes].into_boxed_slice();
        let start = memory.as_ptr().addr().wrapping_neg() % block_bytes;
        Self { memory, aligned: start..start + len }
    }

    pub fn capacity(&self) -> usize {
        self.aligned.len()
    }

    pub fn bytes(&self) -> &[u8] {
        &self.memory[self.aligned.clone()]
    }

    pub fn bytes_mut(&mut self) -> &mut [u8] {
        &mut self.memory[self.aligned.clone()]
    }
}
