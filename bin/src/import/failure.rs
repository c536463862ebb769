//! This module classifies failures by what it takes to continue after them.

use std::{fmt, io};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The source cannot be read for now. The import can resume where it was.
    Source(String),
    /// The connection to the target broke, so it is unknown which commands have run. Only a full copy repairs that.
    Target(String),
    /// The target was briefly unable to run a command, or cannot say whether it has. Later commands may have run, and a
    /// failover may have undone earlier ones, so only a full copy repairs that. The connection remains usable.
    Unconfirmed(String),
    /// Another attempt would fail in the same way.
    Permanent(String),
}

impl Failure {
    /// Classifies an error in reading the source.
    #[allow(clippy::needless_pass_by_value, reason = "it is given to `map_err`")]
    pub fn reading(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::InvalidData {
            Self::Permanent(format!("the source sent malformed data: {error}"))
        } else {
            Self::Source(error.to_string())
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Source(text)
        | Self::Target(text)
        | Self::Unconfirmed(text)
        | Self::Permanent(text)) = self;
        formatter.write_str(text)
    }
}

impl From<Failure> for String {
    fn from(failure: Failure) -> Self {
        failure.to_string()
    }
}
