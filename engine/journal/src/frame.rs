//! This module defines the header of a frame.

use crc32fast::Hasher;
use ringlane_base::Now;
use ringlane_base::wire::{Reader, Wire};

use crate::{Cause, FileId};

pub const FRAME_HEADER_BYTES: usize = 49;

/// The part of the header that precedes its own checksum.
const CHECKED_BYTES: usize = FRAME_HEADER_BYTES - 4;

const COMPRESSED: u8 = 1;
/// The flag of the frame that follows the last slice.
const SEAL: u8 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FrameHeader {
    pub(crate) length: u64,
    pub(crate) synced: u64,
    pub(crate) written_at: Now,
    pub(crate) checksum: u32,
    pub(crate) is_seal: bool,
    pub(crate) is_compressed: bool,
}

impl FrameHeader {
    /// Describes a frame of the concatenated parts, in a file whose first `synced` bytes are durable.
    pub fn new(parts: &[&[u8]], synced: u64, written_at: Now) -> Self {
        let (mut hasher, mut length) = (Hasher::new(), 0);
        for part in parts {
            hasher.update(part);
            length += part.len() as u64;
        }
        Self {
            length,
            synced,
            written_at,
            checksum: hasher.finalize(),
            is_seal: false,
            is_compressed: false,
        }
    }

    /// Describes a frame whose content `compress_records` has made.
    pub fn compressed(content: &[u8], synced: u64, written_at: Now) -> Self {
        Self { is_compressed: true, ..Self::new(&[content], synced, written_at) }
    }

    /// Describes the empty frame that marks the end of a file's copy of all keys.
    pub fn seal(synced: u64, written_at: Now) -> Self {
        Self { is_seal: true, ..Self::new(&[], synced, written_at) }
    }

    /// Encodes the header, which is valid only at this offset of this file.
    pub fn encode(&self, file: FileId, offset: u64) -> [u8; FRAME_HEADER_BYTES] {
        let mut out = [0; FRAME_HEADER_BYTES];
        let Now { wall, steady } = self.written_at;
        let words = [file.0, self.length, self.synced, wall.0, steady.0];
        out[..40].copy_from_slice(words.map(u64::to_le_bytes).as_flattened());
        out[40] = u8::from(self.is_seal) * SEAL + u8::from(self.is_compressed) * COMPRESSED;
        out[41..CHECKED_BYTES].copy_from_slice(&self.checksum.to_le_bytes());
        let checksum = header_checksum(&out, offset);
        out[CHECKED_BYTES..].copy_from_slice(&checksum);
        out
    }

    #[inline]
    pub(crate) fn decode(
        bytes: &[u8; FRAME_HEADER_BYTES],
        file: FileId,
        offset: u64,
    ) -> Result<Self, Cause> {
        let from = &mut Reader::new(bytes);
        if FileId::read(from)? != file || bytes[CHECKED_BYTES..] != header_checksum(bytes, offset) {
            return Err(Cause::BadHeader);
        }
        let (length, synced) = Wire::read(from)?;
        let (wall, steady) = Wire::read(from)?;
        let (flags, checksum): (u8, _) = Wire::read(from)?;
        if ![0, COMPRESSED, SEAL].contains(&flags) {
            return Err(Cause::UnknownFlags(flags));
        }
        if synced > offset {
            return Err(Cause::BadHeader);
        }
        Ok(Self {
            length,
            synced,
            written_at: Now { wall, steady },
            checksum,
            is_seal: flags == SEAL,
            is_compressed: flags == COMPRESSED,
        })
    }
}

/// The checksum includes the offset, so that a frame is never accepted in another place, such as inside a value.
fn header_checksum(header: &[u8; FRAME_HEADER_BYTES], offset: u64) -> [u8; 4] {
    let mut hasher = Hasher::new();
    hasher.update(&header[..CHECKED_BYTES]);
    hasher.update(&offset.to_le_bytes());
    hasher.finalize().to_le_bytes()
}
