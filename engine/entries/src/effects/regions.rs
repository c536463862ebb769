//! This module defines the contents of the effects that replicate what a shard knows of other regions.

use ringlane_base::Database;
use ringlane_base::wire::choices;

use crate::metadata::{Dot, Incarnation, Metadata, Stamp};
use crate::{Effect, Name};

/// What a state is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Subject {
    /// A key of a class with `regions copy`.
    Key,
    /// A key of a class with `regions invalidate`.
    Invalidation,
    /// An invalidated tag, class or pattern.
    Target,
    /// The latest of an incarnation's targets. It is never forgotten.
    Marker,
    /// A key of a class with `regions sum`.
    Counter,
}

impl Subject {
    /// Whether tombstones of different incarnations stay side by side, because what they remove has no dot to compare.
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
    /// It has added to a key of a class with `regions sum`.
    Counted,
    /// It has changed the expiry or the tags.
    Annotated,
    /// It has deleted the key, which need not have existed.
    Deleted,
}

/// A change of what a shard has besides its keys and records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Seen(Dot),
    Forgotten(Dot),
    /// The primary writes in this incarnation, which its successor may continue after a handover.
    Incarnation(Option<Incarnation>),
    /// A reset has begun. Its id is a stamp of the primary.
    Reset {
        id: Stamp,
        horizon: Stamp,
    },
    ResetEnded {
        id: Stamp,
    },
    /// The counters up to this stamp are gone, in one database or in all.
    Flushed {
        database: Option<Database>,
        stamp: Stamp,
    },
    /// The shard has lost its vectors, records and summaries.
    Cleared,
    /// The next primary must write with greater stamps, which are above those of all invalidations so far.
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
    /// The effect that stands for a key with this metadata which a file or its loader leaves out.
    pub fn tombstone<'a>(&self, key: Name<'a>) -> Option<Effect<'a>> {
        let dot = Dot { stamp: self.stamp?, incarnation: self.attributes.incarnation? };
        Some(Effect::Record { key, subject: Subject::Key, dot, content: &[] })
    }
}
