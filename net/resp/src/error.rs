//! Defines the protocol errors of requests. The messages are those that Redis sends after `ERR Protocol error: `,
//! because users search for them.

/// A malformed request. The parser has dropped the current command. The caller replies `-ERR Protocol error: <this>`
/// and closes the connection, because the start of the next command is unknown. The exception is `TooManyArguments`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProtocolError {
    /// The count after `*` is not a number, or exceeds `Limits::args_max`.
    #[error("invalid multibulk length")]
    InvalidMultibulkLength,
    /// The count exceeds `ARGS_MAX`, although the command could be within the limit on bytes. The caller may go on with
    /// the same input, and the parser then skips the command.
    #[error("too many arguments: a command may have {}", crate::limits::ARGS_MAX)]
    TooManyArguments,
    /// The length after `$` is not a number, is negative, or exceeds `Limits::bulk_bytes_max`.
    #[error("invalid bulk length")]
    InvalidBulkLength,
    /// An argument does not begin with `$` but with this byte.
    #[error("expected '$', got '{}'", printable(*.0))]
    ExpectedDollar(u8),
    /// No line break within `Limits::inline_bytes_max`.
    #[error("too big inline request")]
    TooBigInline,
    /// No line break within `COUNT_LINE_BYTES_MAX` after `*`.
    #[error("too big mbulk count string")]
    TooBigMultibulkCount,
    /// No line break within `COUNT_LINE_BYTES_MAX` after `$`.
    #[error("too big bulk count string")]
    TooBigBulkCount,
    /// An unclosed quote, or a closing quote followed by something other than a space.
    #[error("unbalanced quotes in request")]
    UnbalancedQuotes,
    /// More arguments than a client that has not authenticated may send.
    #[error("unauthenticated multibulk length")]
    UnauthenticatedMultibulkLength,
    /// A longer argument than a client that has not authenticated may send.
    #[error("unauthenticated bulk length")]
    UnauthenticatedBulkLength,
    /// An argument is not followed by CR LF. Redis does not check this.
    #[error("expected CRLF after the argument")]
    ExpectedLineEnd,
    /// The command exceeds `Limits::command_bytes_max`.
    #[error("too big request")]
    TooBigCommand,
    /// There was no memory for an argument that had begun to arrive.
    #[error("no memory for the request")]
    OutOfMemory,
}

/// Replaces a byte that would break the line of a reply or of the log.
fn printable(byte: u8) -> char {
    if (b' '..=b'~').contains(&byte) { char::from(byte) } else { '?' }
}
