//! This module holds the write buffers. A record gets its place in the file when it is appended, and is read from its
//! buffer until that has been written.

use std::sync::Arc;

use ringlane_entries::table::stored::ColdValue;

use crate::extents::{Extents, Source};
use crate::job::{AlignedBuffer, ColdJob};
use crate::options::{BLOCK_BYTES_MAX, ColdOptions};
use crate::record::Record;

/// The number of write buffers at most, whatever their sizes.
pub const BUFFERS_MAX: usize = 16;

/// A buffer that is not full is written when nothing has been appended for this long.
pub const IDLE_MS: u64 = 50;

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Open,
    Sealed,
    Writing,
    /// The write has failed, and the records before this position have returned to memory.
    Failed(usize),
}

struct Buffer {
    offset: u64,
    len: usize,
    data: Arc<AlignedBuffer>,
    state: State,
}

impl Buffer {
    /// Adds bytes to an open buffer, and returns them.
    fn extend(&mut self, bytes: usize) -> &mut [u8] {
        let data = Arc::get_mut(&mut self.data).expect("no job shares an open buffer");
        self.len += bytes;
        &mut data.bytes_mut()[self.len - bytes..self.len]
    }
}

/// A buffer that could not be written.
pub(crate) struct Unwritten {
    pub offset: u64,
    pub data: Arc<AlignedBuffer>,
    /// The records that have yet to return to memory.
    pub rest: std::ops::Range<usize>,
}

#[derive(Default)]
pub struct Writer {
    /// Only the last can be open. Each holds its extent.
    buffers: Vec<Buffer>,
    /// Buffers of the usual size are reused, because new ones would cause page faults.
    spare: Vec<Arc<AlignedBuffer>>,
    /// The capacity of `buffers`.
    bytes: usize,
    /// None if a record has been appended since the last `advance`.
    idle_ms: Option<u64>,
}

impl Writer {
    /// Whether a buffer is open or another may be begun. The last buffer may exceed the budget by one long record.
    pub fn has_room(&self, options: &ColdOptions) -> bool {
        self.open().is_some()
            || (self.bytes < options.write_bytes_max() && self.buffers.len() < BUFFERS_MAX)
    }

    /// Appends a record, and returns where its value is, without a codec. None: the buffers or the file have no room.
    pub fn append(
        &mut self,
        record: Record<'_>,
        value: &[u8],
        source: Source,
        extents: &mut Extents,
        options: &ColdOptions,
    ) -> Option<ColdValue> {
        let bytes = record.bytes();
        if self
            .open()
            .is_some_and(|open| bytes > (open.data.capacity() - open.len).min(extents.open_bytes()))
        {
            self.seal(extents, false);
        }
        if !extents.has_room(bytes, source) || !self.has_room(options) {
            return None;
        }
        let place = extents.allocate(bytes);
        if self.open().is_none() {
            extents.hold(place.offset);
            self.begin_buffer(place.offset, bytes, options);
        }
        let checksum =
            record.write(value, place, self.buffers.last_mut().expect("one is open").extend(bytes));
        self.idle_ms = None;
        if bytes > options.buffer_bytes() / 2 {
            self.seal(extents, false);
        }
        Some(ColdValue {
            offset: place.offset + record.value_start() as u64,
            len: value.len() as u32,
            checksum,
            codec: None,
        })
    }

    /// Pads the open buffer to a whole block, so that it can be written. Avoidable padding counts as dead.
    pub fn seal(&mut self, extents: &mut Extents, is_avoidable: bool) {
        if let Some(open) = self.buffers.last_mut().filter(|it| it.state == State::Open) {
            let padding = open.len.next_multiple_of(BLOCK_BYTES_MAX) - open.len;
            open.extend(padding).fill(0);
            open.state = State::Sealed;
            extents.pad(padding, is_avoidable);
        }
    }

    pub fn advance(&mut self, elapsed_ms: u64) {
        self.idle_ms = Some(self.idle_ms.map_or(0, |ms| ms.saturating_add(elapsed_ms)));
    }

    /// The time until the open buffer counts as idle, if there is one.
    pub fn idle_in_ms(&self) -> Option<u64> {
        self.open().map(|_| IDLE_MS.saturating_sub(self.idle_ms.unwrap_or(0)))
    }

    /// The bytes of a value, if it is still in a buffer.
    pub fn get(&self, value: ColdValue) -> Option<&[u8]> {
        let buffer = self
            .buffers
            .iter()
            .find(|it| (it.offset..it.offset + it.len as u64).contains(&value.offset))?;
        Some(&buffer.data.bytes()[(value.offset - buffer.offset) as usize..][..value.len as usize])
    }

    /// The offsets of all buffers in the file.
    pub fn offsets(&self) -> impl Iterator<Item = u64> {
        self.buffers.iter().map(|it| it.offset)
    }

    pub fn has_job(&self) -> bool {
        self.buffers.iter().any(|it| it.state == State::Sealed)
    }

    pub fn next_job(&mut self) -> Option<ColdJob> {
        let buffer = self.buffers.iter_mut().find(|it| it.state == State::Sealed)?;
        buffer.state = State::Writing;
        Some(ColdJob::write(buffer.offset, Arc::clone(&buffer.data), buffer.len))
    }

    /// Notes that a buffer could not be written, and how many of its bytes have returned to memory.
    pub fn note_failure(&mut self, offset: u64, restored_bytes: usize) {
        let index = self.index_of(offset);
        self.buffers[index].state = State::Failed(restored_bytes);
    }

    pub(crate) fn unwritten(&self) -> Option<Unwritten> {
        self.buffers.iter().find_map(|buffer| {
            let State::Failed(start) = buffer.state else { return None };
            Some(Unwritten {
                offset: buffer.offset,
                data: Arc::clone(&buffer.data),
                rest: start..buffer.len,
            })
        })
    }

    /// Frees a buffer whose records are no longer read from it.
    pub fn remove(&mut self, offset: u64, extents: &mut Extents, options: &ColdOptions) {
        let Buffer { data, .. } = self.buffers.remove(self.index_of(offset));
        self.bytes -= data.capacity();
        if data.capacity() == options.buffer_bytes() && Arc::strong_count(&data) == 1 {
            self.spare.push(data);
        }
        extents.release(offset);
    }

    /// The memory of all buffers, including the spare ones.
    pub fn allocated_bytes(&self) -> usize {
        self.bytes + self.spare.iter().map(|it| it.capacity()).sum::<usize>()
    }

    /// Whether nothing has been appended for this long.
    pub fn has_been_idle_for(&self, ms: u64) -> bool {
        self.idle_ms.is_some_and(|idle_ms| idle_ms >= ms)
    }

    pub fn free_spare_buffers(&mut self) {
        self.spare.clear();
    }

    fn open(&self) -> Option<&Buffer> {
        self.buffers.last().filter(|it| it.state == State::Open)
    }

    fn index_of(&self, offset: u64) -> usize {
        self.buffers
            .iter()
            .position(|it| it.offset == offset)
            .expect("a buffer stays until its job is back")
    }

    fn begin_buffer(&mut self, offset: u64, bytes_min: usize, options: &ColdOptions) {
        let usual = options.buffer_bytes();
        let spare = self.spare.pop_if(|_| bytes_min <= usual);
        let data = spare
            .unwrap_or_else(|| Arc::new(AlignedBuffer::new(bytes_min.max(usual), BLOCK_BYTES_MAX)));
        self.bytes += data.capacity();
        self.spare.truncate(options.write_bytes_max().saturating_sub(self.bytes).div_ceil(usual));
        self.buffers.push(Buffer { offset, len: 0, data, state: State::Open });
    }
}
