//! This module defines the payloads of the effects that replicate a shard's cross-region state.

use ringlane_base::Database;
use ringlane_base::wire::choices;

use crate::metadata::{Dot, Incarnation, Metadata, Stamp};
use crate::{Effect, Name};

/// What a cross-region record (`Effect::Record`), such as a tombstone, is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Subject {
    /// A key of a class with `regions copy`.
    Key,
    /// A key of a class with `regions invalidate`.
    Invalidation,
    /// An invalidated tag, class or pattern.
    Target,
    /// Holds the dot of an incarnation's latest `Target` invalidation. Unlike other tombstones, it is never discarded.
    Marker,
    /// A key of a class with `regions sum`.
    Counter,
}

impl Subject {
    /// Whether a separate tombstone is kept for each incarnation, because the data that they remove has no dot to
    /// compare.
    pub fn is_per_incarnation(self) -> bool {
        match self {
            Self::Invalidation | Self::Target | Self::Marker => true,
            Self::Key | Self::Counter => false,
        }
    }
}

/// What a command has done to a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Change {
    Created,
    Changed,
    /// The command has incremented a key of a class with `regions sum`.
    Counted,
    /// The command has changed the expiry or the tags.
    Annotated,
    /// The command has deleted the key, which need not have existed.
    Deleted,
}

/// A change to a shard's cross-region state, other than to its keys and records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Seen(Dot),
    Forgotten(Dot),
    /// The primary writes in this incarnation, which its successor may continue after a handover.
    Incarnation(Option<Incarnation>),
    /// A reset has begun, which evicts the shared keys that are no newer than `horizon`. `id` is a stamp of the
    /// primary.
    Reset {
        id: Stamp,
        horizon: Stamp,
    },
    ResetEnded {
        id: Stamp,
    },
    /// The counters (`regions sum`) up to this stamp were flushed, in one database or in all.
    Flushed {
        database: Option<Database>,
        stamp: Stamp,
    },
    /// The shard's version vectors, records and summaries were cleared.
    Cleared,
    /// The next primary must issue stamps above this one, so that they exceed those of all invalidations so far.
    ClockFloor(Stamp),
}

choices! {
    Subject { 0 Key 1 Invalidation 2 Target 3 Marker 4 Counter }
    Change { 0 Created 1 Changed 2 Counted 3 Annotated 4 Deleted }
    Step {
        0 Seen(dot) 1 Forgotten(dot) 2 Incarnation(incarnation) 3 Reset { id, horizon } 4 ResetEnded { id }
        5 Flushed { database, stamp } 6 Cleared 7 ClockFloor(stamp)
    }
}

impl Metadata {
    /// Returns the tombstone that replaces a key with this metadata when the key is skipped in saving or loading a
    /// file.
    pub fn tombstone<'a>(&self, key: Name<'a>) -> Option<Effect<'a>> {
        let dot = Dot { stamp: self.stamp?, incarnation: self.attributes.incarnation? };
        Some(Effect::Record { key, subject: Subject::Key, dot, content: &[] })
    }
}
