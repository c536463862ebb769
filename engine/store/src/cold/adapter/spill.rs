//! This module moves one value to the cold file, or back to memory. It never removes a key.

use ringlane_entries::table::stored::{ColdValue, Compressed, StoredBytes};
use ringlane_entries::{Entry, Found, Payload};

use crate::cold::extents::Source;
use crate::cold::state::record_of;
use crate::cold::status::{Spill, SpillRoom};
use crate::store::Store;
use crate::{BLOB_BYTES_MIN, Key, NewValue};

/// Moving a value counts for these units of upkeep, and for one more for each of these many bytes.
const MOVE_UNITS: usize = 3;
const MOVE_BYTES_UNIT: usize = 512;

pub(super) fn units_to_move(bytes: usize) -> usize {
    MOVE_UNITS + bytes / MOVE_BYTES_UNIT
}

impl Store {
    pub fn spill_room(&self) -> SpillRoom {
        if self.cold.is_on() { self.cold.room() } else { SpillRoom::Off }
    }

    /// Whether values can be spilled now or soon.
    pub fn can_spill(&self) -> bool {
        matches!(self.spill_room(), SpillRoom::Ready | SpillRoom::Lagging)
    }

    pub fn is_cold_lagging(&self) -> bool {
        self.spill_room() == SpillRoom::Lagging
    }

    /// Spills the value of a key, whatever the policy and the store's role.
    pub fn spill(&mut self, key: &Key<'_>) -> Spill {
        self.find(key).map_or(Spill::Unfit, |found| self.spill_found(found))
    }

    /// Whether an entry has a value in memory that this store could spill.
    pub(crate) fn is_spillable(&self, entry: Entry<'_>) -> bool {
        self.cold.eligibility().value_of(entry).is_some()
    }

    /// The stored length of a value that is cold or could be spilled.
    pub(crate) fn file_bytes_of(&self, entry: Entry<'_>) -> Option<usize> {
        let in_memory = || self.cold.eligibility().value_of(entry).map(|it| it.0.bytes());
        entry.cold().map(|value| value.len as usize).or_else(in_memory)
    }

    /// Spills the value of an entry. `found` stays valid.
    pub(crate) fn spill_found(&mut self, found: Found) -> Spill {
        if self.entry(found).header().is_cold() {
            return Spill::Done;
        }
        if self.spill_room() == SpillRoom::Off {
            return Spill::NoRoom;
        }
        if self.is_pinned(found.slot()) {
            return Spill::Unfit;
        }
        let (cold, entry) = (&mut self.cold, self.entries.entry(found));
        let Some((stored, codec)) = cold.eligibility().value_of(entry) else { return Spill::Unfit };
        let record = record_of(entry, stored.bytes());
        cold.last_record_bytes = record.bytes();
        if cold.refuses_appends() {
            return self.refuse_spill();
        }
        let Some(value) = cold.writer.append(
            (record, &stored.all()),
            Source::Spill,
            &mut cold.extents,
            &cold.options,
        ) else {
            return self.refuse_spill();
        };
        cold.units += units_to_move(stored.bytes());
        if self.reencode(found, Payload::Cold(ColdValue { codec, ..value })).is_err() {
            return Spill::NoRoom;
        }
        self.entries.stats_mut().cold.spills += 1;
        self.record_spill(found);
        Spill::Done
    }

    /// Notes that a spill has found no room, and returns the reason.
    pub(crate) fn refuse_spill(&mut self) -> Spill {
        self.cold.last_room = Some(self.spill_room());
        if self.is_cold_lagging() { Spill::Lagging } else { Spill::NoRoom }
    }

    /// Moves a readable cold value to memory, even beyond the limit. Returns false if the key's value is still cold.
    pub fn promote(&mut self, key: &Key<'_>) -> bool {
        self.find(key).is_none_or(|found| self.promote_found(found))
    }

    /// Does the same for an entry. `found` stays valid.
    pub(crate) fn promote_found(&mut self, found: Found) -> bool {
        let Some(value) = self.entry(found).cold() else { return true };
        let Some(bytes) = self.cold.get(value).map(<[u8]>::to_vec) else { return false };
        self.move_to_memory(found, &bytes)
    }

    /// Gives a cold entry its stored bytes back. Returns false if the system has no memory for them.
    pub(super) fn move_to_memory(&mut self, found: Found, bytes: &[u8]) -> bool {
        let payload = match self.entry(found).cold().expect("the entry is cold").codec {
            Some(codec) => {
                Payload::compressed(Compressed { codec, blocks: StoredBytes::Whole(bytes) })
            }
            None if bytes.len() < BLOB_BYTES_MIN => Payload::Text(bytes),
            None => Payload::of(NewValue::Text(bytes)),
        };
        let has_new_data = self.cold.has_new_data;
        if self.reencode(found, payload).is_err() {
            return false;
        }
        self.cold.has_new_data = has_new_data;
        self.entries.set_eviction_stuck(false);
        self.entries.stats_mut().cold.promotions += 1;
        true
    }

    /// The units of upkeep that spills and their searches have used since the last call.
    #[inline]
    pub(crate) fn take_spill_units(&mut self) -> usize {
        std::mem::take(&mut self.cold.units)
    }
}
