//! Defines the reasons why an RDB file cannot be read.

use std::{fmt, io};

#[derive(Debug)]
pub struct ReadError {
    /// The file offset of the item that could not be read.
    pub offset: u64,
    pub cause: Cause,
}

/// The reason for a `ReadError`. The file is corrupt, unless the variant says otherwise.
#[derive(Debug)]
pub enum Cause {
    /// The source has failed, or there is no memory for a value. The file may be intact.
    Io(io::Error),
    NotRdb,
    /// The file is too new, and may be intact.
    UnknownVersion(u16),
    /// A value has an unknown type code, so the file may be intact but too new. A reader from `Reader::of_whole_file`
    /// has also verified the checksum, if the file has one.
    UnknownType(u8),
    Truncated,
    /// The string names the invalid part of the file.
    Invalid(&'static str),
    Checksum,
}

impl fmt::Display for Cause {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Io(error) => error.fmt(formatter),
            Self::NotRdb => formatter.write_str("the signature of an RDB file is missing"),
            Self::UnknownVersion(it) => write!(formatter, "RDB version {it} is not supported"),
            Self::UnknownType(it) => write!(formatter, "a value has the unknown type {it}"),
            Self::Truncated => formatter.write_str("the file ends too early"),
            Self::Invalid(what) => write!(formatter, "{what} is invalid"),
            Self::Checksum => formatter.write_str("the checksum is wrong"),
        }
    }
}

impl fmt::Display for ReadError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} at offset {}", self.cause, self.offset)
    }
}

impl std::error::Error for ReadError {}
