//! This module reads the frames of one file, and tells a torn tail from damage.
//!
//! A disk may store unsynced pages in any order, so good frames can follow a torn one. A bad frame is therefore damage
//! only if a later frame says that it had been synced.

#[cfg(test)]
mod tests;

use std::io::{BufRead, BufReader, Read, Seek, SeekFrom};

use ringlane_base::Now;
use ringlane_codec::Decompressor;

use crate::compression::decompress_records;
use crate::{Cause, FILE_HEADER_BYTES, FRAME_HEADER_BYTES, Fault, FileHeader, FrameHeader};

/// How much of a file is in memory at a time while it is verified.
const WINDOW_BYTES: usize = 128 << 10;

/// What the verification of a file has found.
#[derive(Debug)]
pub struct Summary {
    pub header: FileHeader,
    pub version: u8,
    /// The end of the last good frame.
    pub end: u64,
    /// How far the frames say that the file was synced.
    pub synced: u64,
    /// The end of the seal, if the file has its whole copy of all keys.
    pub sealed_at: Option<u64>,
    /// The clocks of the last good frame, or else of the header.
    pub written_at: Now,
    /// What is wrong with the bytes after `end`, if there are any.
    pub torn_tail: Option<Cause>,
}

/// Reads a file from its start. It must not be used after an error.
pub struct FileReader<R> {
    input: BufReader<R>,
    header: FileHeader,
    version: u8,
    offset: u64,
    size: u64,
    decompressor: Decompressor,
}

impl<R: Read + Seek> FileReader<R> {
    /// Reads the header. The reader takes the file to end after `size` bytes.
    pub fn new(mut input: R, size: u64) -> Result<Self, Fault> {
        let header = read_array(&mut input, size).and_then(|bytes| FileHeader::decode(&bytes));
        let (header, version) = header.map_err(|cause| cause.at(0))?;
        let input = BufReader::with_capacity(size.min(WINDOW_BYTES as u64) as usize, input);
        Ok(Self {
            input,
            header,
            version,
            offset: FILE_HEADER_BYTES as u64,
            size,
            decompressor: Decompressor::default(),
        })
    }

    pub fn header(&self) -> FileHeader {
        self.header
    }

    /// The start of the next frame.
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// Returns the records of the next frame, or `None` at the end. Every bad frame is an error.
    pub fn next_frame(&mut self) -> Result<Option<Vec<u8>>, Fault> {
        if self.offset == self.size {
            return Ok(None);
        }
        let offset = self.offset;
        self.read_frame().map(Some).map_err(|cause| cause.at(offset))
    }

    /// Checks the checksums of every frame in constant memory.
    pub fn verify(mut self) -> Result<Summary, Fault> {
        let (mut synced, mut sealed_at, mut torn_tail) = (0, None, None);
        let mut written_at = self.header.created_at;
        while self.offset < self.size && torn_tail.is_none() {
            let offset = self.offset;
            match self.skip_frame() {
                Ok(frame) => {
                    (synced, written_at) = (frame.synced, frame.written_at);
                    sealed_at = sealed_at.or(frame.is_seal.then_some(self.offset));
                }
                Err(cause) => {
                    if !cause.is_corruption() || self.was_synced().map_err(|it| it.at(offset))? {
                        return Err(cause.at(offset));
                    }
                    torn_tail = Some(cause);
                }
            }
        }
        Ok(Summary {
            header: self.header,
            version: self.version,
            end: self.offset,
            synced,
            sealed_at,
            written_at,
            torn_tail,
        })
    }

    fn read_frame(&mut self) -> Result<Vec<u8>, Cause> {
        let frame = self.read_frame_header()?;
        let mut records = Vec::new();
        let length = usize::try_from(frame.length).unwrap_or(usize::MAX);
        records.try_reserve_exact(length).map_err(|_| Cause::NoMemory(frame.length))?;
        self.read_records(&frame, |part| records.extend_from_slice(part))?;
        if frame.is_compressed {
            decompress_records(&records, &mut self.decompressor)
        } else {
            Ok(records)
        }
    }

    fn skip_frame(&mut self) -> Result<FrameHeader, Cause> {
        let frame = self.read_frame_header()?;
        self.read_records(&frame, |_| ())?;
        Ok(frame)
    }

    fn read_frame_header(&mut self) -> Result<FrameHeader, Cause> {
        let left = self.size - self.offset;
        let bytes = read_array(&mut self.input, left)?;
        let frame = FrameHeader::decode(&bytes, self.header.id, self.offset)?;
        if frame.length > left - FRAME_HEADER_BYTES as u64 {
            return Err(Cause::Truncated);
        }
        Ok(frame)
    }

    fn read_records(
        &mut self,
        frame: &FrameHeader,
        mut take: impl FnMut(&[u8]),
    ) -> Result<(), Cause> {
        let mut hasher = crc32fast::Hasher::new();
        let mut records = (&mut self.input).take(frame.length);
        while records.limit() > 0 {
            let part = records.fill_buf()?;
            let length = part.len();
            if length == 0 {
                return Err(Cause::Truncated);
            }
            hasher.update(part);
            take(part);
            records.consume(length);
        }
        if hasher.finalize() != frame.checksum {
            return Err(Cause::BadRecords);
        }
        self.offset += FRAME_HEADER_BYTES as u64 + frame.length;
        Ok(())
    }

    /// Whether a later frame says that the current one was synced. No length can be trusted, so it tries each offset.
    fn was_synced(&mut self) -> Result<bool, Cause> {
        let mut window = Vec::new();
        for start in (self.offset..self.size).step_by(WINDOW_BYTES - FRAME_HEADER_BYTES) {
            window.resize((self.size - start).min(WINDOW_BYTES as u64) as usize, 0);
            self.input.seek(SeekFrom::Start(start))?;
            self.input.read_exact(&mut window)?;
            let candidates = window.windows(FRAME_HEADER_BYTES).filter_map(<[u8]>::first_chunk);
            for (bytes, offset) in candidates.zip(start..) {
                match FrameHeader::decode(bytes, self.header.id, offset) {
                    Ok(frame) if frame.synced > self.offset => return Ok(true),
                    Err(cause) if !cause.is_corruption() => return Err(cause),
                    Ok(_) | Err(_) => {}
                }
            }
        }
        Ok(false)
    }
}

fn read_array<const N: usize>(input: &mut impl Read, left: u64) -> Result<[u8; N], Cause> {
    if left < N as u64 {
        return Err(Cause::Truncated);
    }
    let mut bytes = [0; N];
    input.read_exact(&mut bytes)?;
    Ok(bytes)
}
