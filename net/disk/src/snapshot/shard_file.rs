//! This module keeps a growing sequence of bytes for each shard in one file. A shard takes the file's space in extents.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;

use ringlane_base::{SHARD_COUNT, Shard};

/// The bounds of a shard's buffer. Between them, the buffers of all shards take at most this part of `maxmemory`.
const TAIL_BYTES_MIN: usize = 1 << 10;
const TAIL_BYTES_MAX: usize = 8 << 10;
const TAILS_PART: u64 = 128;
pub const EXTENT_BYTES: usize = 128 << 10;

#[derive(Default)]
struct Sequence {
    /// The offsets of its extents, and the bytes that they hold.
    extents: Vec<u64>,
    written: usize,
    /// The bytes that follow those.
    tail: Vec<u8>,
}

pub struct ShardFile {
    file: File,
    /// The offset of the next extent.
    end: u64,
    sequences: Vec<Sequence>,
    /// The length at which a tail is written, which is a power of two.
    tail_bytes: usize,
    /// The capacity of all tails.
    buffer_bytes: usize,
}

impl ShardFile {
    pub fn new(file: File, maxmemory: Option<u64>) -> Self {
        let share = maxmemory.unwrap_or(u64::MAX) / TAILS_PART / SHARD_COUNT as u64;
        let tail_bytes = 1 << share.clamp(TAIL_BYTES_MIN as u64, TAIL_BYTES_MAX as u64).ilog2();
        let sequences = Shard::all().map(|_| Sequence::default()).collect();
        Self { file, end: 0, sequences, tail_bytes, buffer_bytes: 0 }
    }

    pub fn is_empty(&self, shard: Shard) -> bool {
        self.len(shard) == 0
    }

    pub fn len(&self, shard: Shard) -> usize {
        let sequence = &self.sequences[shard.index()];
        sequence.written + sequence.tail.len()
    }

    /// The memory that it uses.
    pub fn bytes(&self) -> usize {
        self.buffer_bytes + (self.end / EXTENT_BYTES as u64) as usize * size_of::<u64>()
    }

    #[inline]
    pub fn append(&mut self, shard: Shard, mut bytes: &[u8]) -> io::Result<()> {
        let capacity = self.sequences[shard.index()].tail.capacity();
        if self.sequences[shard.index()].tail.len() + bytes.len() >= self.tail_bytes {
            bytes = self.spill(shard, bytes)?;
        }
        let tail = &mut self.sequences[shard.index()].tail;
        tail.reserve_exact((tail.len() + bytes.len()).next_power_of_two() - tail.len());
        tail.extend_from_slice(bytes);
        self.buffer_bytes += tail.capacity() - capacity;
        Ok(())
    }

    /// Writes the tail and these bytes as far as they fill whole buffers, and returns the rest.
    fn spill<'a>(&mut self, shard: Shard, bytes: &'a [u8]) -> io::Result<&'a [u8]> {
        let mut tail = std::mem::take(&mut self.sequences[shard.index()].tail);
        let (first, rest) = bytes.split_at(self.tail_bytes - tail.len());
        let (whole, rest) = rest.split_at(rest.len() - rest.len() % self.tail_bytes);
        tail.reserve_exact(first.len());
        tail.extend_from_slice(first);
        self.write(shard, &tail)?;
        self.write(shard, whole)?;
        tail.clear();
        self.sequences[shard.index()].tail = tail;
        Ok(rest)
    }

    fn write(&mut self, shard: Shard, mut bytes: &[u8]) -> io::Result<()> {
        let sequence = &mut self.sequences[shard.index()];
        while !bytes.is_empty() {
            if sequence.written.is_multiple_of(EXTENT_BYTES) {
                sequence.extents.push(self.end);
                self.end += EXTENT_BYTES as u64;
            }
            let (offset, room) = sequence.locate(sequence.written);
            let (part, rest) = bytes.split_at(bytes.len().min(room));
            self.file.write_all_at(part, offset)?;
            (sequence.written, bytes) = (sequence.written + part.len(), rest);
        }
        Ok(())
    }

    pub fn reader(&self, shard: Shard) -> impl Read {
        let sequence = &self.sequences[shard.index()];
        Extents { file: &self.file, sequence, position: 0 }.chain(&sequence.tail[..])
    }
}

impl Sequence {
    /// The offset of a position in the file, and the bytes from there to the end of its extent.
    fn locate(&self, position: usize) -> (u64, usize) {
        let within = position % EXTENT_BYTES;
        (self.extents[position / EXTENT_BYTES] + within as u64, EXTENT_BYTES - within)
    }
}

struct Extents<'a> {
    file: &'a File,
    sequence: &'a Sequence,
    position: usize,
}

impl Read for Extents<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let left = self.sequence.written - self.position;
        if left == 0 {
            return Ok(0);
        }
        let (offset, room) = self.sequence.locate(self.position);
        let count = buffer.len().min(left).min(room);
        self.file.read_exact_at(&mut buffer[..count], offset)?;
        self.position += count;
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_get_their_bytes_back_and_memory_stays_bounded() {
        check(None, TAIL_BYTES_MAX);
        check(Some(400 << 20), 2 << 10);
        check(Some(1), TAIL_BYTES_MIN);
    }

    fn check(maxmemory: Option<u64>, tail_bytes: usize) {
        let mut file = ShardFile::new(tempfile::tempfile().unwrap(), maxmemory);
        let (mut random, mut expected) = (fastrand::Rng::with_seed(1), vec![Vec::new(); 3]);
        for _ in 0..400 {
            let (shard, bits) = (Shard::new(random.u16(..3)).unwrap(), random.u32(..20));
            let mut bytes = vec![0; random.usize(..1 << bits)];
            random.fill(&mut bytes);
            file.append(shard, &bytes).unwrap();
            expected[shard.index()].extend(bytes);
        }
        let extents: usize = file.sequences.iter().map(|it| size_of_val(&it.extents[..])).sum();
        assert_eq!(file.bytes(), 3 * tail_bytes + extents);
        for (shard, expected) in Shard::all().zip(expected) {
            let mut bytes = Vec::new();
            file.reader(shard).read_to_end(&mut bytes).unwrap();
            assert!(bytes == expected);
        }
    }
}
