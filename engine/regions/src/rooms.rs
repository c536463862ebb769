//! This module divides the memory for tombstones and summaries into rooms, so that evictions cannot displace the
//! tombstones of sessions, counters or tags.

use std::ops::{AddAssign, Index, IndexMut, SubAssign};

use ringlane_base::wire::choices;
use ringlane_entries::classes::Classes;
use ringlane_entries::effects::regions::Subject;

use super::format::State;
use super::invalidations::Target;
use super::rule::{Rule, holds};
use super::summaries::{BLOCK_BYTES, SUMMARY_BYTES};

/// The sixteenths of a room that its open summaries take.
const OPEN_SIXTEENTHS: usize = 13;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Room {
    /// It is for the classes whose keys may be evicted, and for all closed summaries.
    #[default]
    Evictable,
    /// It is for the classes with `evict no` or `regions sum`.
    Protected,
    /// It is for invalidated tags, and takes its memory from `Protected`.
    Tags,
    /// It is for invalidated classes and patterns, and takes its memory from `Tags`.
    Patterns,
}

choices! { Room { 0 Evictable 1 Protected 2 Tags 3 Patterns } }

impl Room {
    pub const ALL: [Self; 4] = [Self::Patterns, Self::Tags, Self::Protected, Self::Evictable];

    #[inline]
    pub fn of(state: &State<'_>, classes: &Classes) -> Self {
        match state.subject {
            _ if !holds(Rule::ProtectedRoom) => Self::Evictable,
            Subject::Key | Subject::Invalidation => Self::of_key(state.key.bytes, classes),
            Subject::Counter => Self::Protected,
            Subject::Target
                if Target::from_name(state.key.bytes).is_some_and(|it| it.is_plain_tag()) =>
            {
                Self::Tags
            }
            Subject::Target | Subject::Marker => Self::Patterns,
        }
    }

    #[inline]
    pub fn of_key(key: &[u8], classes: &Classes) -> Self {
        if classes.find(key).is_some_and(|it| it.1.is_kept) {
            Self::Protected
        } else {
            Self::Evictable
        }
    }
}

/// A number for each room.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ByRoom([usize; Room::ALL.len()]);

impl ByRoom {
    pub fn total(&self) -> usize {
        self.0.iter().sum()
    }
}

impl Index<Room> for ByRoom {
    type Output = usize;

    #[inline]
    fn index(&self, room: Room) -> &usize {
        &self.0[room as usize]
    }
}

impl IndexMut<Room> for ByRoom {
    #[inline]
    fn index_mut(&mut self, room: Room) -> &mut usize {
        &mut self.0[room as usize]
    }
}

/// The totals of some records and summaries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sizes {
    pub tombstones: usize,
    /// Those of flushes are not counted.
    pub summaries: usize,
    /// What the tombstones and the summaries count for against their limits.
    pub tombstone_bytes: ByRoom,
    pub summary_bytes: ByRoom,
    /// The memory that they all take.
    pub bytes: usize,
}

impl Sizes {
    #[inline]
    pub fn used(&self, room: Room) -> usize {
        self.tombstone_bytes[room] + self.summary_bytes[room]
    }

    #[inline]
    pub fn used_in_all_rooms(&self) -> usize {
        self.tombstone_bytes.total() + self.summary_bytes.total()
    }

    #[inline]
    fn combine(&mut self, other: &Self, operation: impl Fn(&mut usize, usize)) {
        operation(&mut self.tombstones, other.tombstones);
        operation(&mut self.summaries, other.summaries);
        operation(&mut self.bytes, other.bytes);
        for room in Room::ALL {
            operation(&mut self.tombstone_bytes[room], other.tombstone_bytes[room]);
            operation(&mut self.summary_bytes[room], other.summary_bytes[room]);
        }
    }
}

impl AddAssign for Sizes {
    #[inline]
    fn add_assign(&mut self, other: Self) {
        self.combine(&other, usize::add_assign);
    }
}

impl SubAssign for Sizes {
    #[inline]
    fn sub_assign(&mut self, other: Self) {
        self.combine(&other, usize::sub_assign);
    }
}

/// The limits of a lane's rooms. Together they take at most twice `bytes`.
#[derive(Clone, Copy)]
pub struct Rooms {
    /// The size of one room.
    pub bytes: usize,
    /// Catching up causes evictions and brings summaries, so `Evictable` then borrows what the others leave.
    pub is_syncing: bool,
}

impl Rooms {
    pub fn limit(self, room: Room, sizes: &Sizes) -> usize {
        let beside_patterns = self.bytes.saturating_sub(sizes.used(Room::Patterns));
        let beside_targets = beside_patterns.saturating_sub(sizes.used(Room::Tags));
        match room {
            Room::Evictable if self.is_syncing && holds(Rule::RoomWhileSyncing) => {
                self.bytes + beside_targets.saturating_sub(sizes.used(Room::Protected))
            }
            Room::Evictable | Room::Patterns => self.bytes,
            Room::Tags => beside_patterns.max(self.margin()),
            Room::Protected => beside_targets.max(self.margin()),
        }
    }

    /// The bytes of a room that summaries must leave to tombstones.
    pub fn margin(self) -> usize {
        self.bytes / 16
    }

    /// The bytes of a room's open summaries.
    pub fn open_bytes(self) -> usize {
        OPEN_SIXTEENTHS * self.margin()
    }

    /// The blocks of an open summary, on a lane with this many shards.
    pub fn open_blocks(self, shards: usize) -> usize {
        ((self.open_bytes() / shards.max(1)).saturating_sub(SUMMARY_BYTES) / BLOCK_BYTES).max(1)
    }
}
