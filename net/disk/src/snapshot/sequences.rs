//! This module keeps many growing sequences of bytes in one file. A sequence takes the file's space in extents.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;

/// The bounds of a sequence's buffer.
const TAIL_BYTES_MIN: usize = 64;
const TAIL_BYTES_MAX: usize = 8 << 10;
const EXTENT_BYTES: usize = 128 << 10;

#[derive(Default)]
struct Sequence {
    /// The offsets of its extents, and the bytes that they hold.
    extents: Vec<u64>,
    written: usize,
    /// The bytes that follow those.
    tail: Vec<u8>,
}

pub struct SequenceFile {
    file: File,
    /// The offset of the next extent.
    end: u64,
    sequences: Vec<Sequence>,
    /// The length at which a tail is written, which is a power of two.
    tail_bytes: usize,
    /// The capacity of all tails.
    buffer_bytes: usize,
}

impl SequenceFile {
    /// The buffers of this many sequences take at most `buffer_bytes`. Any further sequence can be used too.
    pub fn new(file: File, count: usize, buffer_bytes: usize) -> Self {
        let tail_bytes = 1 << (buffer_bytes / count).clamp(TAIL_BYTES_MIN, TAIL_BYTES_MAX).ilog2();
        Self { file, end: 0, sequences: Vec::new(), tail_bytes, buffer_bytes: 0 }
    }

    pub fn len(&self, index: usize) -> usize {
        self.sequences.get(index).map_or(0, |it| it.written + it.tail.len())
    }

    /// The memory that it uses.
    pub fn bytes(&self) -> usize {
        self.buffer_bytes + (self.end / EXTENT_BYTES as u64) as usize * size_of::<u64>()
    }

    #[inline]
    pub fn append(&mut self, index: usize, mut bytes: &[u8]) -> io::Result<()> {
        if index >= self.sequences.len() {
            self.sequences.resize_with(index + 1, Sequence::default);
        }
        let capacity = self.sequences[index].tail.capacity();
        if self.sequences[index].tail.len() + bytes.len() >= self.tail_bytes {
            bytes = self.spill(index, bytes)?;
        }
        let tail = &mut self.sequences[index].tail;
        tail.reserve_exact((tail.len() + bytes.len()).next_power_of_two() - tail.len());
        tail.extend_from_slice(bytes);
        self.buffer_bytes += tail.capacity() - capacity;
        Ok(())
    }

    /// Writes the tail and these bytes as far as they fill whole buffers, and returns the rest.
    fn spill<'a>(&mut self, index: usize, bytes: &'a [u8]) -> io::Result<&'a [u8]> {
        let mut tail = std::mem::take(&mut self.sequences[index].tail);
        let (first, rest) = bytes.split_at(self.tail_bytes - tail.len());
        let (whole, rest) = rest.split_at(rest.len() - rest.len() % self.tail_bytes);
        tail.reserve_exact(first.len());
        tail.extend_from_slice(first);
        self.write(index, &tail)?;
        self.write(index, whole)?;
        tail.clear();
        self.sequences[index].tail = tail;
        Ok(rest)
    }

    fn write(&mut self, index: usize, mut bytes: &[u8]) -> io::Result<()> {
        let sequence = &mut self.sequences[index];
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

    /// Writes the buffer of a sequence, and frees it.
    pub fn flush(&mut self, index: usize) -> io::Result<()> {
        let Some(sequence) = self.sequences.get_mut(index) else { return Ok(()) };
        let tail = std::mem::take(&mut sequence.tail);
        self.buffer_bytes -= tail.capacity();
        self.write(index, &tail)
    }

    /// Reads a sequence that has bytes and has been flushed.
    pub fn reader(&self, index: usize, position: usize) -> impl Read {
        Extents { file: &self.file, sequence: &self.sequences[index], position }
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
    fn sequences_get_their_bytes_back_and_memory_stays_bounded() {
        check(usize::MAX, TAIL_BYTES_MAX);
        check(7000, 2 << 10);
        check(1, TAIL_BYTES_MIN);
    }

    fn check(buffer_bytes: usize, tail_bytes: usize) {
        let mut file = SequenceFile::new(tempfile::tempfile().unwrap(), 3, buffer_bytes);
        let (mut random, mut expected) = (fastrand::Rng::with_seed(1), vec![Vec::new(); 3]);
        for round in 0..400 {
            let (index, bits) = (random.usize(..3), random.u32(..20));
            let mut bytes = vec![0; random.usize(..1 << bits)];
            random.fill(&mut bytes);
            file.append(index, &bytes).unwrap();
            expected[index].extend(bytes);
            if round == 100 {
                file.flush(index).unwrap();
            }
        }
        let extents: usize = file.sequences.iter().map(|it| size_of_val(&it.extents[..])).sum();
        assert_eq!(file.bytes(), 3 * tail_bytes + extents);
        for (index, expected) in expected.iter().enumerate() {
            let mut bytes = Vec::new();
            file.flush(index).unwrap();
            file.reader(index, 5).read_to_end(&mut bytes).unwrap();
            assert!(bytes == expected[5..]);
        }
        assert_eq!(file.buffer_bytes, 0);
    }
}
