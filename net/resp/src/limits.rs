//! Defines the limits on what one connection may send. Every length or count in a request is checked against one of
//! them.

/// The most arguments of a command. A lane lists all of them in one turn, which must be over before a lease is.
pub const ARGS_MAX: usize = 1 << 24;
/// The most arguments that Redis before 7 and node protocols before 6 support.
pub const LEGACY_ARGS_MAX: usize = 1 << 20;
/// Redis's `PROTO_INLINE_MAX_SIZE`.
pub const INLINE_BYTES_MAX: usize = 64 << 10;
/// Redis's `client-query-buffer-limit`, by default.
pub const COMMAND_BYTES_MAX: usize = 1 << 30;

/// An argument of at least this many bytes gets an allocation of its own (a blob).
pub const BLOB_BYTES_MIN: usize = 16 << 10;
/// The default initial capacity of a blob, which saves reallocations as it grows.
pub const BLOB_RESERVE_BYTES: usize = 64 << 10;

/// The limits on what one connection may send. They may change between calls, because AUTH raises them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Arguments of one command, its name included.
    pub args_max: usize,
    /// Bytes of one argument (`proto-max-bulk-len`).
    pub bulk_bytes_max: usize,
    /// Bytes of an inline command's line, without its end.
    pub inline_bytes_max: usize,
    /// The total bytes of one command, headers included (`client-query-buffer-limit`). It must be below 4 GiB, because
    /// positions are `u32`.
    pub command_bytes_max: usize,
    /// An argument of at least this many bytes is a blob.
    pub blob_bytes_min: usize,
    /// The initial capacity for a large argument, unless the argument is shorter or more of it has already arrived.
    pub blob_reserve_bytes: usize,
    /// Whether the client has authenticated. This only selects the error message.
    pub authenticated: bool,
}

impl Limits {
    /// Returns the limits before authentication, which are just enough for HELLO and AUTH.
    pub const fn unauthenticated() -> Self {
        Self {
            args_max: 10,
            bulk_bytes_max: 16 << 10,
            inline_bytes_max: 16 << 10,
            command_bytes_max: 1 << 20,
            blob_bytes_min: BLOB_BYTES_MIN,
            blob_reserve_bytes: BLOB_BYTES_MIN,
            authenticated: false,
        }
    }

    /// Returns Redis's default limits, with `bulk_bytes_max` as `proto-max-bulk-len`.
    pub fn authenticated(bulk_bytes_max: usize) -> Self {
        Self {
            args_max: ARGS_MAX,
            bulk_bytes_max,
            inline_bytes_max: INLINE_BYTES_MAX,
            command_bytes_max: COMMAND_BYTES_MAX,
            blob_bytes_min: BLOB_BYTES_MIN,
            blob_reserve_bytes: BLOB_RESERVE_BYTES,
            authenticated: true,
        }
    }
}
