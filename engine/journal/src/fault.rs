//! This module defines why a file of the journal cannot be read.

use std::io;

use ringlane_base::wire::Malformed;

#[derive(Debug)]
pub struct Fault {
    /// The start of the frame, or 0 for the file's header.
    pub offset: u64,
    pub cause: Cause,
}

#[derive(Debug, thiserror::Error)]
pub enum Cause {
    #[error("reading failed: {0}")]
    Io(io::Error),
    #[error("the file has format version {0}, which needs a newer release of Ringlane")]
    UnknownVersion(u8),
    #[error("a frame has the flags {0:#04x}, which need a newer release of Ringlane")]
    UnknownFlags(u8),
    #[error("there is no memory for a frame of {0} bytes")]
    NoMemory(u64),
    #[error("the file does not begin with the signature of a journal")]
    NotAJournal,
    #[error("the file is truncated")]
    Truncated,
    #[error("a header has a wrong checksum or an invalid field")]
    BadHeader,
    #[error("the records of a frame have a wrong checksum")]
    BadRecords,
    #[error("the records of a frame cannot be decompressed")]
    BadCompression,
}

impl Cause {
    /// Whether the bytes are known to be wrong. Otherwise another release or another attempt may be able to read them.
    pub fn is_corruption(&self) -> bool {
        match self {
            Self::Io(_) | Self::UnknownVersion(_) | Self::UnknownFlags(_) | Self::NoMemory(_) => {
                false
            }
            Self::NotAJournal
            | Self::Truncated
            | Self::BadHeader
            | Self::BadRecords
            | Self::BadCompression => true,
        }
    }

    pub fn at(self, offset: u64) -> Fault {
        Fault { offset, cause: self }
    }
}

impl From<io::Error> for Cause {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

impl From<Malformed> for Cause {
    fn from(_: Malformed) -> Self {
        Self::BadHeader
    }
}
