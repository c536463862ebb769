//! This module produces the full sync of a shard that is in use. The sync is sent in parts, between the effect groups
//! that continue to be sent. The replica starts empty and applies each group as far as it can. A change that it cannot
//! apply concerns a key that has not arrived yet, and will be included in that key's value. The sync holds no reference
//! to a value between two parts, and it waits for pinned slots, whose values may be checked out.
//!
//! Short values are sent as their slots are scanned. A long value is sent separately, in parts. A list, stream or
//! string that changes meanwhile is restarted with larger parts each time, so that the sync eventually ends.

mod adapter;

use std::collections::{BTreeSet, VecDeque};

use ringlane_base::{Database, Shard, Slot};

use crate::table::slot_table::Position;
use crate::types::rebuild::Progress;
use crate::{Effect, KEY_BYTES_MAX, Name, TypeName};

/// The limit on the names of keys that wait to be sent separately, in bytes, including the set's overhead per name. The
/// longest key fits.
const NAMES_BYTES_MAX: usize = 2 * KEY_BYTES_MAX;
const NAME_BYTES: usize = 64;
/// How many times larger parts become when a value has changed between two of them.
const PART_GROWTH: usize = 8;

/// Identifies one full sync of one shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SyncId(u64);

/// The progress of a full sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Copied {
    /// There is more.
    Some,
    /// This part is empty, because all remaining slots are pinned.
    Waits,
    All,
    /// Too many keys were waiting to be sent, so the full sync must restart.
    Lost,
}

struct FullSync {
    id: SyncId,
    shard: Shard,
    /// The slots that remain to be scanned, each with its position.
    walks: VecDeque<Walk>,
    /// Keys whose values are sent separately: long ones, and targets of a rename or copy, whose source may not have
    /// reached the replica when it applied that effect.
    keys: BTreeSet<(Database, Box<[u8]>)>,
    names_bytes: usize,
    long: Option<Long>,
    /// More keys were waiting than `NAMES_BYTES_MAX` allows.
    lost: bool,
    /// The first part, which carries the store's clock, has been sent.
    has_clock: bool,
}

struct Walk {
    /// Index in `Store::slots`.
    slot: usize,
    position: Position,
    /// The generation of the segment at `position` when it was last scanned.
    generation: u16,
}

/// A long value that is being sent in parts.
struct Long {
    database: Database,
    key: Box<[u8]>,
    progress: Progress,
    /// Its type, once the first part has been sent.
    begun: Option<TypeName>,
    /// It has changed since the last part.
    changed: bool,
    part_bytes: usize,
}

/// All full syncs in progress.
#[derive(Default)]
pub(crate) struct Syncs {
    syncs: Vec<FullSync>,
    last: u64,
}

impl Syncs {
    #[inline]
    pub fn any(&self) -> bool {
        !self.syncs.is_empty()
    }

    /// Checks whether an effect changes a value that is being sent, or creates one from a key that the replica may
    /// lack.
    #[cold]
    pub fn observe(&mut self, effect: &Effect<'_>) {
        for sync in &mut self.syncs {
            if let Some(long) = &mut sync.long {
                long.changed |= effect.keys().any(|key| *key.bytes == *long.key);
            }
            if let Effect::Rename { key, .. } | Effect::Copy { key, .. } = effect
                && Shard::of(Slot::of(key.bytes)) == sync.shard
            {
                sync.add_key(*key);
            }
            if let Effect::Swap { a, b } = *effect {
                sync.swap(a, b);
            }
        }
    }
}

impl FullSync {
    /// Follows the keys that wait to be sent into their new databases.
    fn swap(&mut self, a: Database, b: Database) {
        let swapped = |database| {
            if database == a {
                b
            } else if database == b {
                a
            } else {
                database
            }
        };
        let keys = std::mem::take(&mut self.keys).into_iter();
        self.keys = keys.map(|(database, key)| (swapped(database), key)).collect();
        if let Some(long) = &mut self.long {
            long.database = swapped(long.database);
        }
    }

    fn add_key(&mut self, key: Name<'_>) {
        if self.keys.insert((key.database, key.bytes.into())) {
            self.names_bytes += key.bytes.len() + NAME_BYTES;
        }
        if self.names_bytes > NAMES_BYTES_MAX {
            self.lost = true;
            self.keys.clear();
        }
    }
}
