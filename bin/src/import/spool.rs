//! This module queues the bytes that a source has sent and the target has not taken yet. Redis disconnects a replica
//! that reads too slowly, so what does not fit in memory goes into a nameless file, which is used as a ring.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use ringlane_disk::snapshot::nameless_file;

const MEMORY_BYTES_MAX: usize = 4 << 20;
const FILE_BYTES_MAX: u64 = 8 << 30;

/// A bounded queue of bytes. Those in memory are older than those in the file.
pub struct Spool {
    memory: VecDeque<u8>,
    memory_bytes_max: usize,
    directory: PathBuf,
    /// The file exists only while it is needed.
    file: Option<File>,
    file_bytes_max: u64,
    /// The numbers of bytes that have been read from the file and written to it.
    read: u64,
    written: u64,
}

impl Spool {
    pub fn new(directory: PathBuf) -> Self {
        Self {
            memory: VecDeque::new(),
            memory_bytes_max: MEMORY_BYTES_MAX,
            directory,
            file: None,
            file_bytes_max: FILE_BYTES_MAX,
            read: 0,
            written: 0,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.memory.is_empty() && self.read == self.written
    }

    /// Appends as many bytes as fit, and returns their number. After an error, the spool is unchanged.
    pub fn push(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let room = self.memory_bytes_max - self.memory.len();
        if room > 0 && self.read == self.written {
            let length = room.min(bytes.len());
            self.memory.extend(&bytes[..length]);
            return Ok(length);
        }
        let room = self.file_bytes_max - (self.written - self.read);
        let (position, length) = self.span(self.written, room.min(bytes.len() as u64));
        let file = match &self.file {
            Some(file) => file,
            None => self.file.insert(nameless_file(&self.directory)?),
        };
        file.write_all_at(&bytes[..length], position)?;
        self.written += length as u64;
        Ok(length)
    }

    /// Removes the oldest bytes, and returns their number.
    pub fn pop(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(file) = self.file.as_ref().filter(|_| self.memory.is_empty()) else {
            return self.memory.read(buffer);
        };
        let (position, length) =
            self.span(self.read, (self.written - self.read).min(buffer.len() as u64));
        file.read_exact_at(&mut buffer[..length], position)?;
        self.read += length as u64;
        if self.read == self.written {
            (self.file, self.read, self.written) = (None, 0, 0);
        }
        Ok(length)
    }

    /// The position of a byte in the file, and how many of `length` bytes lie between it and the end of the ring.
    fn span(&self, byte: u64, length: u64) -> (u64, usize) {
        let position = byte % self.file_bytes_max;
        (position, length.min(self.file_bytes_max - position) as usize)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_keep_their_order_and_their_limit_with_or_without_a_file() {
        for (directory, limit) in [(std::env::temp_dir(), 110), ("/dev/null/none".into(), 10)] {
            let mut spool =
                Spool { memory_bytes_max: 10, file_bytes_max: 100, ..Spool::new(directory) };
            let (mut random, mut model) = (fastrand::Rng::with_seed(1), Vec::new());
            while spool.push(b"x").unwrap_or(0) == 1 {
                model.push(b'x');
            }
            assert_eq!(model.len(), limit);
            for _ in 0..2000 {
                let mut bytes: Vec<u8> = (0..random.usize(1..40)).map(|_| random.u8(..)).collect();
                if random.bool() {
                    model.extend(&bytes[..spool.push(&bytes).unwrap_or(0)]);
                } else {
                    let length = spool.pop(&mut bytes).unwrap();
                    assert_eq!(length == 0, model.is_empty());
                    assert_eq!(&bytes[..length], model.drain(..length).as_slice());
                }
                assert_eq!(spool.is_empty(), model.is_empty());
            }
        }
    }
}
