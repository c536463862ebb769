//! The limits of a connection.

/// A longer key is refused. The prefix of a class does not count.
pub const KEY_BYTES_MAX: usize = 250;
/// A longer line, including its end, closes the connection unless it is a read of many keys.
pub const LINE_BYTES_MAX: usize = 2048;
/// A meta command with more words is refused.
pub const WORDS_MAX: usize = 20;
/// A longer opaque token of a meta command is refused. Its letter counts.
pub const OPAQUE_BYTES_MAX: usize = 32;
/// A longer value in a binary request closes the connection.
pub const VALUE_BYTES_MAX: usize = 1 << 30;
/// A longer value in a text or meta request closes the connection. With its terminator, it must fit a signed 32-bit number.
pub const TEXT_VALUE_BYTES_MAX: usize = i32::MAX as usize - 2;
/// With this many unanswered requests, further input waits. Each key of a read counts as one.
pub const UNANSWERED_MAX: usize = 1024;
/// A login with a longer user name and password is refused.
pub const CREDENTIALS_BYTES_MAX: usize = 16 << 10;
/// One call stops translating requests when it has read or written this much.
pub const CALL_BYTES_MAX: usize = 256 << 10;
/// The rest of a longer error message is dropped.
pub const REPLY_LINE_BYTES_MAX: usize = 1024;
/// `stats` ignores the rest of a longer reply to `INFO`.
pub const INFO_BYTES_MAX: usize = 256 << 10;
/// An empty buffer keeps at most this capacity.
pub const SPARE_BYTES_MAX: usize = 8 << 10;
/// A listing asks for this many keys at a time.
pub const LISTED_KEYS_PER_SCAN: usize = 256;
