//! What the translator needs to know about the server.

use crate::Statistics;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// A longer value is read and discarded.
    pub item_bytes_max: usize,
    pub keyspace: Keyspace,
    /// The server may refuse a value of this length while it arrives, and then does not see which item is outdated. So
    /// later requests wait for the outcome of such a write.
    pub refusable_bytes_min: usize,
    /// Only `stats settings` uses these three.
    pub connections_max: usize,
    pub memory_bytes_max: u64,
    pub evicts: bool,
    /// Whether a password or a user has been set up. If not, every SASL login is accepted.
    pub has_logins: bool,
    /// Whether all nodes speak node protocol 6. Older ones know neither `short_cas::fit_double` nor `Letter::Outdates`.
    pub is_upgraded: bool,
}

/// What the translation of replies uses.
#[derive(Clone, Copy)]
pub struct Host<'a> {
    pub options: &'a Options,
    pub statistics: &'a Statistics,
    /// The index of the lane that counts.
    pub lane: usize,
    pub unix_seconds: u64,
    /// Whether the client may run `Keyspace::flush_command`.
    pub may_flush: &'a dyn Fn() -> bool,
}

/// The keys of database 0 that memcached's clients see.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Keyspace {
    Whole,
    /// Every key gets this prefix, and `flush_all` invalidates the class.
    Class {
        name: String,
        prefix: Vec<u8>,
    },
    /// Requests for data fail with this message.
    Unavailable(String),
}

impl Keyspace {
    /// The words of the command for `flush_all`, before `rename-command` is applied.
    pub fn flush_command(&self) -> Option<(&'static str, Vec<&[u8]>)> {
        match self {
            Self::Whole => Some(("FLUSHDB", Vec::new())),
            Self::Class { name, .. } => Some(("INVALIDATE", vec![b"CLASS", name.as_bytes()])),
            Self::Unavailable(_) => None,
        }
    }
}
