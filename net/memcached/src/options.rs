//! The settings that the translator obeys.

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// A longer value is read and discarded.
    pub item_bytes_max: usize,
    pub keyspace: Keyspace,
    /// Only `stats settings` uses this.
    pub connections_max: usize,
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
