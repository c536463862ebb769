//! This module defines the client's errors.

use std::{fmt, io};

use ringlane_resp::MalformedReply;

/// The reason why a command has no usable reply.
#[derive(Debug)]
pub enum Error {
    /// The server replied with this error, which begins with its code. The connection remains usable.
    Refused(String),
    /// The reply has the wrong type for the command. The connection remains usable.
    Unexpected,
    /// The server sent bytes that are not RESP. The connection must be dropped.
    Malformed,
    /// The server is unreachable, closed the connection, or timed out. The connection must be dropped.
    Io(io::Error),
}

impl Error {
    /// The first word of an error reply, such as `NOAUTH`.
    pub fn code(&self) -> Option<&str> {
        let Self::Refused(text) = self else { return None };
        text.split(' ').next()
    }

    /// The cause, if TLS has failed.
    #[cfg(feature = "tls")]
    pub fn tls_cause(&self) -> Option<&ringlane_tls::rustls::Error> {
        let Self::Io(error) = self else { return None };
        Some(&error.get_ref()?.downcast_ref::<crate::tls::TlsFailure>()?.0)
    }

    pub fn is_timeout(&self) -> bool {
        let Self::Io(error) = self else { return false };
        matches!(error.kind(), io::ErrorKind::TimedOut | io::ErrorKind::WouldBlock)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            // Callers may continue the sentence.
            Self::Refused(text) => formatter.write_str(text.trim_end_matches('.')),
            Self::Unexpected => formatter.write_str("the server sent an unexpected reply"),
            Self::Malformed => formatter.write_str("the server does not speak the Redis protocol"),
            Self::Io(_) if self.is_timeout() => {
                formatter.write_str("the server did not reply in time")
            }
            Self::Io(error) => error.fmt(formatter),
        }
    }
}

impl std::error::Error for Error {}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

impl From<MalformedReply> for Error {
    fn from(_: MalformedReply) -> Self {
        Self::Malformed
    }
}
