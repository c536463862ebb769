//! This module moves one value to the cold file, or back to memory. It never removes a key.

use ringlane_entries::table::stored::{ColdValue, Compressed, StoredBytes};
use ringlane_entries::{BLOB_BYTES_MIN, Entry, Found, Key, NewValue, Payload};

use crate::extents::Source;
use crate::state::record_of;
use crate::status::{Spill, SpillRoom};
use crate::{Cold, Host};

/// Moving a value counts for these units of upkeep, and for one more for each of these many bytes.
const MOVE_UNITS: usize = 3;
const MOVE_BYTES_UNIT: usize = 512;

pub(crate) fn units_to_move(bytes: usize) -> usize {
    MOVE_UNITS + bytes / MOVE_BYTES_UNIT
}

impl Cold {
    pub fn spill_room(&self) -> SpillRoom {
        if self.is_on() { self.room() } else { SpillRoom::Off }
    }

    /// Whether values can be spilled now or soon.
    pub fn can_spill(&self) -> bool {
        matches!(self.spill_room(), SpillRoom::Ready | SpillRoom::Lagging)
    }

    pub fn is_lagging(&self) -> bool {
        self.spill_room() == SpillRoom::Lagging
    }

    /// Whether an entry has a value in memory that this store could spill.
    pub fn is_spillable(&self, entry: Entry<'_>) -> bool {
        self.eligibility().value_of(entry).is_some()
    }

    /// The stored length of a value that is cold or could be spilled.
    pub fn file_bytes_of(&self, entry: Entry<'_>) -> Option<usize> {
        let in_memory = || self.eligibility().value_of(entry).map(|it| it.0.bytes());
        entry.cold().map(|value| value.len as usize).or_else(in_memory)
    }

    /// Notes that a spill has found no room, and returns the reason.
    pub fn refuse_spill(&mut self) -> Spill {
        self.last_room = Some(self.spill_room());
        if self.is_lagging() { Spill::Lagging } else { Spill::NoRoom }
    }

    /// The units of upkeep that spills and their searches have used since the last call.
    #[inline]
    pub fn take_spill_units(&mut self) -> usize {
        std::mem::take(&mut self.units)
    }
}

/// Spills the value of a key, whatever the policy and the store's role.
pub fn spill(store: &mut impl Host, key: &Key<'_>) -> Spill {
    store.find(key).map_or(Spill::Unfit, |found| spill_found(store, found))
}

/// Spills the value of an entry. `found` stays valid.
#[inline(never)]
pub fn spill_found(store: &mut impl Host, found: Found) -> Spill {
    if store.entry(found).header().is_cold() {
        return Spill::Done;
    }
    if store.cold().spill_room() == SpillRoom::Off {
        return Spill::NoRoom;
    }
    if store.is_pinned(found.slot()) {
        return Spill::Unfit;
    }
    let (cold, entries) = store.parts();
    let entry = entries.entry(found);
    let Some((stored, codec)) = cold.eligibility().value_of(entry) else { return Spill::Unfit };
    let record = record_of(entry, stored.bytes());
    cold.last_record_bytes = record.bytes();
    if cold.refuses_appends() {
        return store.cold_mut().refuse_spill();
    }
    let Some(value) =
        cold.writer.append(record, &stored.all(), Source::Spill, &mut cold.extents, &cold.options)
    else {
        return store.cold_mut().refuse_spill();
    };
    cold.units += units_to_move(stored.bytes());
    if store.reencode(found, Payload::Cold(ColdValue { codec, ..value })).is_err() {
        return Spill::NoRoom;
    }
    store.entries_mut().stats_mut().cold.spills += 1;
    store.record_spill(found);
    Spill::Done
}

/// Moves a readable cold value to memory, even beyond the limit. Returns false if the key's value is still cold.
pub fn promote(store: &mut impl Host, key: &Key<'_>) -> bool {
    store.find(key).is_none_or(|found| promote_found(store, found))
}

/// Like `promote`, for an entry that has been looked up. `found` stays valid.
#[inline(never)]
pub fn promote_found(store: &mut impl Host, found: Found) -> bool {
    let Some(value) = store.entry(found).cold() else { return true };
    let Some(bytes) = store.cold().get(value).map(<[u8]>::to_vec) else { return false };
    move_to_memory(store, found, &bytes)
}

/// Gives a cold entry its stored bytes back. Returns false if the system has no memory for them.
pub(crate) fn move_to_memory(store: &mut impl Host, found: Found, bytes: &[u8]) -> bool {
    let payload = match store.entry(found).cold().expect("the entry is cold").codec {
        Some(codec) => Payload::compressed(Compressed { codec, blocks: StoredBytes::Whole(bytes) }),
        None if bytes.len() < BLOB_BYTES_MIN => Payload::Text(bytes),
        None => Payload::of(NewValue::Text(bytes)),
    };
    let has_new_data = store.cold().has_new_data;
    if store.reencode(found, payload).is_err() {
        return false;
    }
    store.cold_mut().has_new_data = has_new_data;
    store.entries_mut().set_eviction_stuck(false);
    store.entries_mut().stats_mut().cold.promotions += 1;
    true
}
