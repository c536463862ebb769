//! This module defines why a file of the journal cannot be read.

use std::{fmt, io};

use ringlane_base::wire::Malformed;

#[derive(Debug)]
pub struct Fault {
    /// The start of the frame, or 0 for the file's header.
    pub offset: u64,
    pub cause: Cause,
}

#[derive(Debug)]
pub enum Cause {
    Io(io::Error),
    UnknownVersion(u8),
    UnknownFlags(u8),
    NoMemory(u64),
    NotAJournal,
    Truncated,
    BadHeader,
    BadRecords,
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

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Io(error) => write!(f, "reading failed: {error}"),
            Self::UnknownVersion(version) => {
                write!(
                    f,
                    "the file has format version {version}, which needs a newer release of Ringlane"
                )
            }
            Self::UnknownFlags(flags) => {
                write!(
                    f,
                    "a frame has the flags {flags:#04x}, which need a newer release of Ringlane"
                )
            }
            Self::NoMemory(bytes) => write!(f, "there is no memory for a frame of {bytes} bytes"),
            Self::NotAJournal => {
                f.write_str("the file does not begin with the signature of a journal")
            }
            Self::Truncated => f.write_str("the file is truncated"),
            Self::BadHeader => f.write_str("a header has a wrong checksum or an invalid field"),
            Self::BadRecords => f.write_str("the records of a frame have a wrong checksum"),
            Self::BadCompression => f.write_str("the records of a frame cannot be decompressed"),
        }
    }
}
