//! This module produces the full sync of a shard that is in use. The sync is sent in parts, between the effect groups
//! that continue to be sent. The replica starts empty and applies each group as far as it can. A change that it cannot
//! apply concerns a key that has not arrived yet, and will be included in that key's value. The sync holds no reference
//! to a value between two parts, and it waits for pinned slots, whose values may be checked out.
//!
//! Short values are sent as their slots are scanned. Long values follow, each in parts (`PartialSend`), and so do the
//! targets of renames and copies whose sources the replica may have lacked. Cold values follow too, and are fetched ahead
//! across the slots of the shard.

mod adapter;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};

use ringlane_base::{Database, Shard, Slot};
use ringlane_entries::cursor::Cursor;
use ringlane_entries::effects::PART_BYTES;
use ringlane_entries::effects::log::Observer;
use ringlane_entries::read_ahead::ReadAhead;
use ringlane_regions::RecordCursor;
use ringlane_values::types::rebuild::PartialSend;

use crate::{Effect, KEY_BYTES_MAX, Name, TypeName};

/// The scan pauses while the names of the keys that wait to be sent separately take this many bytes.
const NAMES_BYTES_CROWDED: usize = if cfg!(test) { 1 << 10 } else { 1 << 20 };
/// If renames bring the names beyond this limit, they are dropped and the scan starts over. The longest key fits.
const NAMES_BYTES_MAX: usize = if cfg!(test) { 8 << 10 } else { 2 * KEY_BYTES_MAX };
/// The overhead of the set for each name.
const NAME_BYTES: usize = 64;

/// Identifies one full sync of one shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SyncId(u64);

/// The progress of a full sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncProgress {
    /// There is more.
    Some,
    /// This part is empty, because all remaining slots are pinned or the next value is being fetched.
    Waits,
    All,
    /// The store does not know the full sync, which must restart.
    Lost,
}

struct FullSync {
    id: SyncId,
    shard: Shard,
    /// The slots that remain to be scanned, each with its position.
    walks: VecDeque<Walk>,
    /// The keys whose values wait to be sent separately, and whether each has been added to `ahead`.
    keys: BTreeMap<(Database, Box<[u8]>), bool>,
    /// The fetch for `long`, and those for the keys that are sent next.
    ahead: ReadAhead,
    names_bytes: usize,
    long: Option<Long>,
    /// The bytes of all names with which renames and copies have held up the sync. Its parts grow with them, so that
    /// it ends under any load.
    delaying_bytes: usize,
    /// The first part, which carries the store's clock, has been sent.
    has_clock: bool,
    /// The shard's version vectors have been sent.
    has_vectors: bool,
    /// The cursor in the shard's records for other regions, which follow its keys. It is None after the last.
    records: Option<RecordCursor>,
}

struct Walk {
    slot: Slot,
    cursor: Cursor,
}

/// A value that is being sent in parts.
struct Long {
    database: Database,
    key: Box<[u8]>,
    sent: PartialSend,
    /// Its type, once the first part has been sent.
    begun: Option<TypeName>,
    /// An effect has replaced or removed it. That effect may be held back for as long as the slot is pinned.
    is_replaced: bool,
}

impl Observer for FullSync {
    /// Checks whether an effect changes a value that is being sent, or creates one from a key that the replica may lack.
    fn observe(&mut self, effect: &Effect<'_>) {
        if let Some(long) = &mut self.long {
            long.observe(effect);
        }
        if let Effect::Rename { from, key } | Effect::Copy { from, key } = *effect {
            self.observe_transfer(from, key, matches!(effect, Effect::Rename { .. }));
        } else if let Effect::Swap { a, b } = *effect {
            self.swap(a, b);
        }
    }

    fn observe_emptied(&mut self, shard: Option<Shard>) {
        if shard.is_none_or(|it| it == self.shard) {
            self.scan_anew();
        }
    }
}

impl FullSync {
    fn scan_anew(&mut self) {
        let walk = |slot| Walk { slot, cursor: Cursor::default() };
        self.walks = self.shard.slots().map(walk).collect();
        (self.keys, self.names_bytes, self.long) = Default::default();
        (self.has_vectors, self.records) = (false, Some(RecordCursor::FIRST));
    }

    /// Makes sure that the target of a rename or copy is sent, unless the replica has all of its source.
    fn observe_transfer(&mut self, from: Name<'_>, to: Name<'_>, is_rename: bool) {
        let slot = Slot::of(to.bytes);
        if Shard::of(slot) != self.shard {
            return;
        }
        let source = (from.database, from.bytes.into());
        let mut is_incomplete =
            if is_rename { self.remove_key(&source) } else { self.keys.contains_key(&source) };
        is_incomplete |= self.walks.iter().any(|it| it.slot == slot && !it.cursor.is_at_start());
        match self.long.as_mut().filter(|long| long.is(from)) {
            Some(long) if is_rename => long.rename(to),
            Some(_) => is_incomplete = true,
            None => {}
        }
        if !is_incomplete {
            return;
        }
        if self.is_crowded() || !is_rename {
            self.delaying_bytes += to.bytes.len() + NAME_BYTES;
        }
        self.add_key(to);
        if self.names_bytes > NAMES_BYTES_MAX {
            self.scan_anew();
        }
    }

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
        let keys = std::mem::take(&mut self.keys).into_keys();
        self.keys = keys.map(|(database, key)| ((swapped(database), key), false)).collect();
        if let Some(long) = &mut self.long {
            long.database = swapped(long.database);
        }
    }

    fn is_crowded(&self) -> bool {
        self.names_bytes >= NAMES_BYTES_CROWDED
    }

    /// The size of a part for which the caller has asked with `bytes`.
    fn part_bytes(&self, bytes: usize) -> usize {
        bytes.saturating_mul(1 + self.delaying_bytes / NAMES_BYTES_CROWDED)
    }

    fn add_key(&mut self, key: Name<'_>) {
        if self.keys.insert((key.database, key.bytes.into()), false).is_none() {
            self.names_bytes += key.bytes.len() + NAME_BYTES;
        }
    }

    fn remove_key(&mut self, key: &(Database, Box<[u8]>)) -> bool {
        let was_waiting = self.keys.remove(key).is_some();
        self.names_bytes -= usize::from(was_waiting) * (key.1.len() + NAME_BYTES);
        was_waiting
    }
}

impl Long {
    fn new((database, key): (Database, Box<[u8]>)) -> Self {
        Self { database, key, sent: PartialSend::new(PART_BYTES), begun: None, is_replaced: false }
    }

    fn is(&self, name: Name<'_>) -> bool {
        !self.is_replaced && name.database == self.database && *name.bytes == *self.key
    }

    fn observe(&mut self, effect: &Effect<'_>) {
        if let Effect::Flush { database } = *effect {
            self.is_replaced |= database.is_none_or(|it| it == self.database);
        }
        if matches!(*effect, Effect::Spill { key } if self.is(key)) {
            // The replica spills the portion that it has, and cannot patch it then.
            self.sent.restart();
        }
        // The last key of a rename is its target.
        if !effect.keys().last().is_some_and(|key| self.is(key)) {
            return;
        }
        if let Effect::Edit { type_name, changes, .. } = *effect {
            self.sent.observe_edit(type_name, changes);
        } else if let Effect::Patch { bytes, .. } = *effect {
            self.sent.observe_patch(bytes.len());
        } else if let Effect::Touch { .. } = effect {
            self.sent.restart();
        } else {
            self.is_replaced = !matches!(effect, Effect::Expire { .. });
        }
    }

    /// The replica renames the portion that it has. If edits have left it nothing, it keeps the target's old value.
    fn rename(&mut self, to: Name<'_>) {
        (self.database, self.key) = (to.database, to.bytes.into());
        if self.sent.is_edited() && !matches!(self.begun, Some(TypeName::List | TypeName::Stream)) {
            self.sent.restart();
        }
    }
}
