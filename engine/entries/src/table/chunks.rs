//! This module keeps a compressed value outside the slab. The allocator would round a single allocation up by as much
//! as a quarter, and the slab's largest cells would waste even more. The value is therefore cut into equal chunks, of
//! which only the last is rounded up.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

use ringlane_values::memory::account::size_class;

/// Two pages, which the allocator does not share with any other allocation.
pub const CHUNK_BYTES: usize = 8 << 10;

/// An immutable, reference-counted byte string that is stored in chunks.
#[derive(Clone, Debug)]
pub struct Chunks(Arc<[Box<[u8]>]>);

impl Chunks {
    #[inline]
    pub fn of(bytes: &[u8]) -> Self {
        Self(bytes.chunks(CHUNK_BYTES).map(Box::from).collect())
    }

    #[inline]
    pub fn bytes(&self) -> usize {
        self.0.split_last().map_or(0, |(last, full)| full.len() * CHUNK_BYTES + last.len())
    }

    /// Returns the memory usage, including the allocator's rounding.
    #[inline]
    pub fn charged(&self) -> usize {
        Self::charge_of(self.bytes())
    }

    /// Returns the memory usage of `Chunks` of this length.
    pub fn charge_of(bytes: usize) -> usize {
        let list = 2 * size_of::<usize>() + bytes.div_ceil(CHUNK_BYTES) * size_of::<Box<[u8]>>();
        size_class(list) + bytes / CHUNK_BYTES * CHUNK_BYTES + size_class(bytes % CHUNK_BYTES)
    }

    /// Returns the address of the allocation, which identifies this value and its clones while any of them exists.
    #[inline]
    pub fn address(&self) -> usize {
        Arc::as_ptr(&self.0).addr()
    }

    /// Returns None if the range reaches beyond the end. The bytes are copied if they lie in several chunks.
    pub fn get(&self, range: Range<usize>) -> Option<Cow<'_, [u8]>> {
        if range.end > self.bytes() {
            return None;
        }
        let (index, offset, length) =
            (range.start / CHUNK_BYTES, range.start % CHUNK_BYTES, range.len());
        let first = self.0.get(index).map_or(&[][..], |it| &it[offset..]);
        if let Some(bytes) = first.get(..length) {
            return Some(Cow::Borrowed(bytes));
        }
        let mut bytes = Vec::with_capacity(length);
        bytes.extend_from_slice(first);
        for chunk in &self.0[index + 1..range.end.div_ceil(CHUNK_BYTES)] {
            bytes.extend_from_slice(&chunk[..chunk.len().min(length - bytes.len())]);
        }
        Some(Cow::Owned(bytes))
    }
}

/// Builds `Chunks` incrementally.
#[derive(Default)]
pub struct ChunkWriter {
    full: Vec<Box<[u8]>>,
    last: Vec<u8>,
}

impl ChunkWriter {
    pub fn extend(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            if self.last.len() == CHUNK_BYTES {
                self.full.push(std::mem::take(&mut self.last).into());
            }
            let room = CHUNK_BYTES - self.last.len();
            let (fitting, rest) = bytes.split_at(bytes.len().min(room));
            self.last.reserve_exact(room);
            self.last.extend_from_slice(fitting);
            bytes = rest;
        }
    }

    #[inline]
    pub fn bytes(&self) -> usize {
        self.full.len() * CHUNK_BYTES + self.last.len()
    }

    pub fn finish(mut self) -> Chunks {
        self.full.push(self.last.into());
        Chunks(self.full.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_range_is_read_back() {
        let edges = [0, 1, CHUNK_BYTES - 1, CHUNK_BYTES, CHUNK_BYTES + 1, 3 * CHUNK_BYTES];
        for length in edges {
            let (mut bytes, mut writer) = (vec![0; length], ChunkWriter::default());
            fastrand::Rng::with_seed(1).fill(&mut bytes);
            bytes.chunks(3000).for_each(|it| writer.extend(it));
            for chunks in [Chunks::of(&bytes), writer.finish()] {
                assert_eq!(chunks.bytes(), length);
                for (start, end) in edges.into_iter().flat_map(|it| edges.map(|end| (it, end))) {
                    if start <= end {
                        assert_eq!(chunks.get(start..end).as_deref(), bytes.get(start..end));
                    }
                }
            }
        }
    }
}
