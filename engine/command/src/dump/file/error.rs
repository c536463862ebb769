//! Defines the reasons why an RDB file cannot be read.

use std::io;

#[derive(Debug, thiserror::Error)]
#[error("{} at offset {}", self.cause, self.offset)]
pub struct ReadError {
    /// The file offset of the item that could not be read.
    pub offset: u64,
    pub cause: Cause,
}

/// The reason for a `ReadError`. The file is corrupt, unless the variant says otherwise.
#[derive(Debug, thiserror::Error)]
pub enum Cause {
    /// The source has failed, or there is no memory for a value. The file may be intact.
    #[error("{0}")]
    Io(io::Error),
    #[error("the signature of an RDB file is missing")]
    NotRdb,
    /// The file is too new, and may be intact.
    #[error("RDB version {0} is not supported")]
    UnknownVersion(u16),
    /// A value has an unknown type code, so the file may be intact but too new. A reader from `Reader::of_whole_file`
    /// has also verified the checksum, if the file has one.
    #[error("a value has the unknown type {0}")]
    UnknownType(u8),
    #[error("the file ends too early")]
    Truncated,
    /// The string names the invalid part of the file.
    #[error("{0} is invalid")]
    Invalid(&'static str),
    #[error("the checksum is wrong")]
    Checksum,
}
