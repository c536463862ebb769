//! This module defines all that the meaning of a command depends on, besides its arguments and the settings.

/// How the running command reads and writes. It is the default between commands, and `Store::with_context` is the only way
/// to run under another one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[allow(clippy::struct_excessive_bools, reason = "the conditions are independent")]
pub struct WriteContext {
    pub traces: Traces,
    /// The command has been admitted as a whole, so neither the limit nor a class may refuse one of its writes.
    pub is_admitted: bool,
    /// It belongs to a script or transaction that must run to its end. Unlike `is_admitted`, this also postpones eviction.
    pub passes_limit: bool,
    /// Its shard has a replica without free memory, so it is refused as if this store were full.
    pub is_replica_full: bool,
    /// It runs for a second time, and its hits and misses have been counted.
    pub is_repeating: bool,
    /// Its changes do not travel to other regions.
    pub is_quiet: bool,
    /// It repeats a change that was decided and recorded elsewhere. Only `replaying` sets this.
    pub is_replaying: bool,
}

/// The metadata that a client's commands update on the keys that they access.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Traces {
    /// Reads count as a use for eviction.
    pub used: bool,
    /// Written keys store the time of their last write from then on.
    pub updated: bool,
    /// The client imports from another server, so it sees and writes keys and hash fields that are due.
    pub imports: bool,
}

impl Default for Traces {
    fn default() -> Self {
        Self { used: true, updated: false, imports: false }
    }
}
