//! This module defines the context that affects a command's behaviour, besides its arguments and the settings.

use ringlane_base::Now;

use crate::{Detail, Entries, NoticeClasses};

/// The modes in which the running command reads and writes. Between commands, the context has its default value.
/// `Store::with_context` runs a closure under another context. The setters are for callers that need to borrow more
/// than the store, and that restore the context themselves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[allow(clippy::struct_excessive_bools, reason = "the conditions are independent")]
pub struct WriteContext {
    pub access_options: AccessOptions,
    /// The whole command has already been accepted, so neither the memory limit nor a class may refuse any of its
    /// writes.
    pub is_admitted: bool,
    /// The command belongs to a script or transaction that must run to completion. Its writes may therefore exceed the
    /// memory limit. Unlike `is_admitted`, this also postpones eviction.
    pub passes_limit: bool,
    /// The command's shard has a replica without free memory, so it is refused as if this store were full.
    pub is_replica_full: bool,
    /// The command is being run again, and its hits and misses have already been counted.
    pub is_repeating: bool,
    /// The command's changes are not published to other regions.
    pub is_quiet: bool,
    /// The command replays a change that was decided and recorded elsewhere. Only `Store::replaying` sets this.
    pub is_replaying: bool,
}

/// The metadata that a client's commands update on the keys that they access.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AccessOptions {
    /// Reads count as a use for eviction.
    pub marks_used: bool,
    /// Written keys store the time of their last write from then on.
    pub records_write_time: bool,
    /// The client imports from another server, so it can read and write expired keys and hash fields.
    pub is_importing: bool,
}

impl Default for AccessOptions {
    fn default() -> Self {
        Self { marks_used: true, records_write_time: false, is_importing: false }
    }
}

/// The state that `begin_replay` saves and `end_replay` restores.
#[derive(Clone, Copy)]
#[must_use]
pub struct Suspended {
    now: Now,
    detail: Detail,
    notices: NoticeClasses,
    was_replaying: bool,
}

impl Entries {
    #[inline(always)]
    pub fn replace_context(&mut self, context: WriteContext) -> WriteContext {
        std::mem::replace(&mut self.context, context)
    }

    /// Sets which metadata commands update from now on. Regardless of this, hits and misses are counted, and
    /// `Store::touch` marks its key as used.
    #[inline]
    pub fn set_access_options(&mut self, access_options: AccessOptions) {
        self.context.access_options = access_options;
    }

    /// Sets whether writes may exceed the limit when nothing can be evicted, because they belong to a script or
    /// transaction that must run to its end.
    pub fn set_passes_limit(&mut self, passes: bool) {
        self.context.passes_limit = passes;
    }

    /// The value last given to `set_passes_limit`.
    pub fn passes_limit(&self) -> bool {
        self.context.passes_limit
    }

    /// Sets whether the whole command has already been accepted, so that neither the memory limit nor a class may
    /// refuse any of its writes. Unlike `set_passes_limit`, this does not postpone eviction.
    #[inline]
    pub fn set_admitted(&mut self, is_admitted: bool) {
        self.context.is_admitted = is_admitted;
    }

    /// The value last given to `set_admitted`.
    #[inline]
    pub fn is_admitted(&self) -> bool {
        self.context.is_admitted
    }

    /// Sets whether the current command is on a shard that has a replica without free memory. If so, the command is
    /// refused as if this store were full.
    #[inline]
    pub fn set_replica_full(&mut self, is_full: bool) {
        self.context.is_replica_full = is_full;
    }

    /// Whether the current command comes from a client that imports keys from another server.
    #[inline]
    pub fn serves_importer(&self) -> bool {
        self.context.access_options.is_importing
    }

    /// Returns the time against which the current command checks expiries. For a client that imports from another
    /// server it is zero, so nothing has expired.
    #[inline]
    pub fn expiry_now(&self) -> Now {
        if self.context.access_options.is_importing { Now::default() } else { self.now }
    }

    /// Suspends expiry, the effect log and keyspace notifications until `end_replay`.
    #[inline]
    pub fn begin_replay(&mut self) -> Suspended {
        Suspended {
            now: std::mem::take(&mut self.now),
            detail: self.log.replace_detail(Detail::Nothing),
            notices: self.replace_notices(NoticeClasses::empty()),
            was_replaying: std::mem::replace(&mut self.context.is_replaying, true),
        }
    }

    #[inline]
    pub fn end_replay(&mut self, suspended: Suspended) {
        (self.now, self.context.is_replaying) = (suspended.now, suspended.was_replaying);
        self.replace_notices(suspended.notices);
        self.log.replace_detail(suspended.detail);
    }
}
