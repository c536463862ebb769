//! Buffers the item of an RDB file that is being read, and checksums the consumed bytes. Memory is allocated only for
//! bytes that have arrived, whatever length a file claims.

use std::io::{self, Read};
use std::ops::Range;

use crc::{Digest, Table};

use super::error::Cause;
use crate::dump::checksum::CRC;

/// The size of one read from the source.
const READ_BYTES: usize = 128 << 10;
/// The size to which the buffer shrinks after a longer value.
const KEPT_BYTES_MAX: usize = 8 << 20;
/// The longest encoded key with its value.
const ITEM_BYTES_MAX: u64 = 64 << 30;
/// The longest string, which is the longest listpack of Redis.
const STRING_BYTES_MAX: u64 = 1 << 30;

pub struct Window<R> {
    source: R,
    buffer: Vec<u8>,
    /// In `buffer`: where the current item begins, how far it is consumed, and how far the source has been read.
    start: usize,
    next: usize,
    end: usize,
    /// The number of bytes that have already been dropped from `buffer`, and their running checksum.
    dropped: u64,
    digest: Digest<'static, u64, Table<16>>,
}

impl<R: Read> Window<R> {
    pub fn new(source: R) -> Self {
        let digest = CRC.digest();
        Self { source, buffer: Vec::new(), start: 0, next: 0, end: 0, dropped: 0, digest }
    }

    /// Starts a new item, and releases the consumed bytes. Positions are relative to this point.
    #[inline]
    pub fn begin_item(&mut self) {
        self.start = self.next;
    }

    #[inline]
    pub fn position(&self) -> usize {
        self.next - self.start
    }

    /// Returns the bytes consumed since `begin_item`.
    #[inline]
    pub fn item(&self) -> &[u8] {
        &self.buffer[self.start..self.next]
    }

    #[inline]
    pub fn consumed(&self) -> u64 {
        self.dropped + self.next as u64
    }

    /// Reads a checksum, and compares it with that of the bytes before it.
    pub fn verify(&mut self) -> Result<(), Cause> {
        let mut digest = self.digest.clone();
        digest.update(&self.buffer[..self.next]);
        // Redis writes a zero if checksums are turned off.
        let is_right = [0, digest.finalize()].contains(&u64::from_le_bytes(self.array()?));
        if is_right { Ok(()) } else { Err(Cause::Checksum) }
    }

    /// Reads the source to its end, and checks that its last bytes are the checksum of the others.
    pub fn verify_rest(&mut self) -> Result<(), Cause> {
        const CHECKSUM_BYTES: usize = size_of::<u64>();
        loop {
            self.next = self.next.max(self.end.saturating_sub(CHECKSUM_BYTES));
            self.begin_item();
            match self.fill(CHECKSUM_BYTES + 1) {
                Err(Cause::Truncated) => return self.verify(),
                result => result?,
            }
        }
    }

    pub fn into_rest(self) -> (Vec<u8>, R) {
        (self.buffer[self.next..self.end].to_vec(), self.source)
    }

    /// Reads until `count` unconsumed bytes are buffered, and then stops, because a further read could block on a
    /// socket.
    #[cold]
    fn fill(&mut self, count: usize) -> Result<(), Cause> {
        if self.start > 0 {
            self.digest.update(&self.buffer[..self.start]);
            self.buffer.copy_within(self.start..self.end, 0);
            self.dropped += self.start as u64;
            (self.next, self.end, self.start) = (self.position(), self.end - self.start, 0);
            self.buffer.truncate(self.end.max(KEPT_BYTES_MAX));
            self.buffer.shrink_to(KEPT_BYTES_MAX);
        }
        if self.next as u64 + count as u64 > ITEM_BYTES_MAX {
            return Err(Cause::Invalid("the length of a value"));
        }
        while self.end - self.next < count {
            let limit = self.end + READ_BYTES;
            if let Some(missing) = limit.checked_sub(self.buffer.len()) {
                self.buffer.try_reserve(missing).map_err(|error| Cause::Io(error.into()))?;
                self.buffer.extend_from_slice(&vec![0; missing]);
            }
            match self.source.read(&mut self.buffer[self.end..limit]) {
                Ok(0) => return Err(Cause::Truncated),
                Ok(read) => self.end += read,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(Cause::Io(error)),
            }
        }
        Ok(())
    }

    #[inline]
    pub fn skip(&mut self, count: usize) -> Result<(), Cause> {
        if self.end - self.next < count {
            self.fill(count)?;
        }
        self.next += count;
        Ok(())
    }

    #[inline]
    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], Cause> {
        self.skip(N)?;
        Ok(*self.buffer[..self.next].last_chunk().expect("they have just been consumed"))
    }

    #[inline]
    pub fn byte(&mut self) -> Result<u8, Cause> {
        self.array().map(|[byte]| byte)
    }

    #[inline]
    pub fn length(&mut self) -> Result<u64, Cause> {
        let first = self.byte()?;
        self.length_after(first)
    }

    fn length_after(&mut self, first: u8) -> Result<u64, Cause> {
        match first {
            0..0x40 => Ok(first.into()),
            0x40..0x80 => Ok(u16::from_be_bytes([first & 63, self.byte()?]).into()),
            0x80 => Ok(u32::from_be_bytes(self.array()?).into()),
            0x81 => Ok(u64::from_be_bytes(self.array()?)),
            _ => Err(Cause::Invalid("a length")),
        }
    }

    pub fn skip_lengths(&mut self, count: usize) -> Result<(), Cause> {
        (0..count).try_for_each(|_| self.length().map(drop))
    }

    #[inline]
    pub fn skip_string(&mut self) -> Result<(), Cause> {
        let length = match self.byte()? {
            short @ 0..0x40 => short.into(),
            integer @ 0xC0..=0xC2 => 1 << (integer & 3),
            0xC3 => (self.length()?, self.length()?).0,
            first => self.length_after(first)?,
        };
        if length > STRING_BYTES_MAX {
            return Err(Cause::Invalid("the length of a string"));
        }
        self.skip(length as usize)
    }

    /// Consumes a string, and returns the position of its encoding in `item`.
    #[inline]
    pub fn string(&mut self) -> Result<Range<usize>, Cause> {
        let start = self.position();
        self.skip_string()?;
        Ok(start..self.position())
    }

    /// Reads a count, and calls `one` that many times. Each call must consume at least one byte.
    pub fn each(&mut self, one: impl Fn(&mut Self) -> Result<(), Cause>) -> Result<(), Cause> {
        (0..self.length()?).try_for_each(|_| one(self))
    }
}
