//! This module defines the header of a file.

use ringlane_base::wire::{Reader, Wire};
use ringlane_base::{Now, fields};

use crate::Cause;

pub const FILE_HEADER_BYTES: usize = 55;

pub const SIGNATURE: &[u8] = b"RLJOURNL";
/// Version 2 adds compressed frames, and version 3 the flags of keys.
const VERSION: u8 = 3;

/// A random number that tells a file's frames from whatever the disk held before.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FileId(pub u64);

/// The file that another one continues.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Predecessor {
    pub id: FileId,
    /// Its final size, all of which was synced.
    pub bytes: u64,
    /// Whether one process wrote both files, so that they share a steady clock.
    pub is_same_process: bool,
}

fields! {
    FileId { 0 }
    Predecessor { id, bytes, is_same_process }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileHeader {
    pub id: FileId,
    pub created_at: Now,
    pub predecessor: Option<Predecessor>,
}

impl FileHeader {
    pub fn encode(&self) -> Vec<u8> {
        let mut out = SIGNATURE.to_vec();
        VERSION.write(&mut out);
        self.id.write(&mut out);
        (self.created_at.wall, self.created_at.steady).write(&mut out);
        (self.predecessor.is_some(), self.predecessor.unwrap_or_default()).write(&mut out);
        crc32fast::hash(&out).write(&mut out);
        out
    }

    /// Returns the header and its format version.
    pub(crate) fn decode(bytes: &[u8; FILE_HEADER_BYTES]) -> Result<(Self, u8), Cause> {
        let from = &mut Reader::new(bytes.strip_prefix(SIGNATURE).ok_or(Cause::NotAJournal)?);
        // The version is checked first, because a later one may have its checksum elsewhere.
        let version = u8::read(from)?;
        if version > VERSION {
            return Err(Cause::UnknownVersion(version));
        }
        let id = Wire::read(from)?;
        let (wall, steady) = Wire::read(from)?;
        let (continues, predecessor): (bool, _) = Wire::read(from)?;
        let checksum = crc32fast::hash(&bytes[..bytes.len() - from.left()]);
        if version == 0 || u32::read(from)? != checksum {
            return Err(Cause::BadHeader);
        }
        let predecessor = continues.then_some(predecessor);
        Ok((Self { id, created_at: Now { wall, steady }, predecessor }, version))
    }
}
