//! This module empties extents, and write buffers that could not be written, in slices of upkeep.

use bytes::Bytes;
use ringlane_entries::cursor::Cursor;
use ringlane_entries::table::stored::ColdValue;
use ringlane_entries::tickets::FetchTicket;
use ringlane_entries::{Entries, Found, Payload, Removal};

use super::spill::units_to_move;
use crate::compaction::{Compaction, Stage};
use crate::extents::Source;
use crate::operations::fetch::{find_cold, find_cold_anywhere, free_bytes};
use crate::operations::spill::move_to_memory;
use crate::options::BLOCK_BYTES_MAX;
use crate::record::{Parsed, Record, checksum};
use crate::state::record_of;
use crate::writer::Unwritten;
use crate::{Cold, Host, fetch_cold};

/// The units of upkeep for parsing a record and looking up its key.
const RECORD_UNITS: usize = 5;

impl Cold {
    #[inline]
    pub fn has_cold_work(&self, entries: &Entries) -> bool {
        self.is_on() && (self.writer.unwritten().is_some() || self.can_compact(entries))
    }

    fn can_compact(&self, entries: &Entries) -> bool {
        let Some(current) = &self.compactor.current else { return false };
        let is_ready = match &current.stage {
            Stage::Wants(_) | Stage::Reading => false,
            Stage::Parsing(_) => true,
            Stage::Searching { ticket, .. } => ticket.as_ref().is_none_or(|it| self.is_fetched(it)),
        };
        // Flushed entries keep their records live, but cannot be found.
        is_ready
            && !entries.has_detached()
            && !self.refuses_appends()
            && (!current.needs_buffer || self.writer.has_room(&self.options))
    }

    fn note_checksum_failure(&mut self, entries: &mut Entries) {
        entries.stats_mut().cold.checksum_failures += 1;
        self.note_fault();
    }
}

/// Returns the units used.
#[inline(never)]
pub fn work_on_cold(store: &mut impl Host, budget: usize) -> usize {
    store.cold_mut().units = 0;
    while store.cold().units < budget {
        if let Some(unwritten) = store.cold().writer.unwritten() {
            restore_record(store, &unwritten);
        } else if store.cold().can_compact(store) {
            step_compaction(store);
        } else {
            break;
        }
        store.cold_mut().units += RECORD_UNITS;
    }
    store.cold_mut().take_spill_units()
}

/// Moves the next value of a buffer that could not be written back to memory, where eviction decides about it.
fn restore_record(store: &mut impl Host, unwritten: &Unwritten) {
    let Unwritten { offset, data, rest } = unwritten;
    let (bytes, start) = (&data.bytes()[rest.clone()], offset + rest.start as u64);
    let parsed =
        (!bytes.is_empty()).then(|| Record::parse(bytes, store.cold().extents.place(start)));
    let Some(Parsed::Record(record)) = parsed else {
        let cold = store.cold_mut();
        cold.compactor.note_change();
        return cold.writer.remove(*offset, &mut cold.extents, &cold.options);
    };
    if let Some(found) = find_cold_anywhere(store, record, start + record.value_start() as u64)
        && !move_to_memory(store, found, &bytes[record.value_start()..record.bytes()])
    {
        store.lose_cold(found);
    }
    store.cold_mut().units += units_to_move(record.value_len);
    store.cold_mut().writer.note_failure(*offset, rest.start + record.bytes());
}

fn step_compaction(store: &mut impl Host) {
    let Some(mut current) = store.cold_mut().compactor.current.take() else { return };
    current.needs_buffer = false;
    let next = match std::mem::replace(&mut current.stage, Stage::Reading) {
        Stage::Parsing(bytes) => compact_record(store, &mut current, bytes),
        Stage::Searching { place, ticket } => search_segment(store, &mut current, place, ticket),
        stage @ (Stage::Wants(_) | Stage::Reading) => Some(stage),
    };
    // A search holds a ticket only for a value that is still in the extent.
    if let Some(stage) = next.filter(|_| store.cold().extents.get(current.extent).live_bytes > 0) {
        store.cold_mut().compactor.current = Some(Compaction { stage, ..current });
    } else {
        let cold = store.cold_mut();
        let is_empty = cold.compactor.end(&current, &mut cold.extents);
        store.entries_mut().stats_mut().cold.compactions += u64::from(is_empty);
        store.entries_mut().set_eviction_stuck(false);
    }
}

/// Handles what `bytes`, which are at the cursor, begin with. Returns the next stage, or None at the end.
fn compact_record(
    store: &mut impl Host,
    current: &mut Compaction,
    mut bytes: Bytes,
) -> Option<Stage> {
    let left = (store.cold().extents.end_of(current.extent) - current.cursor) as usize;
    if left == 0 {
        return (!current.is_partial).then(Stage::search);
    }

    let passed = match Record::parse(&bytes, store.cold().extents.place(current.cursor)) {
        Parsed::Padding => BLOCK_BYTES_MAX - (current.cursor % BLOCK_BYTES_MAX as u64) as usize,
        Parsed::Incomplete if bytes.len() < left => return Some(Stage::Wants(0)),
        Parsed::Record(record) if record.bytes() <= left => {
            if let Some(found) =
                find_cold(store, record, current.cursor + record.value_start() as u64)
            {
                if !discard(store, current, found) {
                    let Some(value) = bytes.get(record.value_start()..record.bytes()) else {
                        return Some(Stage::Wants(record.bytes()));
                    };
                    rewrite_value(store, current, found, value);
                }
                store.entries_mut().shrink_if_sparse(found.slot(), found.segment_id());
            }
            if current.needs_buffer { 0 } else { record.bytes() }
        }
        Parsed::Record(_) | Parsed::Incomplete | Parsed::Damaged => {
            if !store.cold().extents.get(current.extent).has_failed {
                let (cold, entries) = store.parts();
                cold.note_checksum_failure(entries);
            }
            return Some(Stage::search());
        }
    };
    current.cursor += passed as u64;
    Some(Stage::Parsing(bytes.split_off(passed.min(bytes.len()))))
}

/// Handles the entries of one segment that point into the extent. Those that stay are fetched one at a time.
fn search_segment(
    store: &mut impl Host,
    current: &mut Compaction,
    place: (usize, Cursor),
    held: Option<FetchTicket>,
) -> Option<Stage> {
    let mut ticket = None;
    let (next, units) = store.visit_segment(place, |store, found| {
        let Some(value) = store.entry(found).cold() else { return };
        if store.cold().extents.index_of(value.offset) != current.extent
            || discard(store, current, found)
        {
            return;
        }
        if let Some(bytes) = store.cold().fetches.get(value).cloned() {
            rewrite_value(store, current, found, &bytes);
        } else if ticket.is_none() && !current.is_partial {
            let opened = store.cold_mut().fetches.open(None);
            fetch_cold(store, ticket.insert(opened), found);
        }
    });
    store.cold_mut().units += units;
    if let Some(held) = held {
        store.cold_mut().fetches.release(held);
    }
    if ticket.is_some() || current.needs_buffer {
        return Some(Stage::Searching { place, ticket });
    }
    let (slot, position) = next?;
    let skipped =
        store.cold_counts(slot..store.slot_count()).iter().position(|count| *count > 0)?;
    let position = if skipped == 0 { position } else { Cursor::default() };
    Some(Stage::Searching { place: (slot + skipped, position), ticket })
}

/// Removes a cold entry if it is dead, or if this compaction may evict it. The table's layout stays the same.
fn discard(store: &mut impl Host, current: &mut Compaction, found: Found) -> bool {
    let entry = store.entry(found);
    let value = entry.cold().expect("the entry is cold");
    if !store.is_own(found.slot()) || store.is_pinned(found.slot()) || store.holds_keys() {
        return false;
    }
    let is_dead = store.is_dead(entry);
    let is_evicted = current.evicts
        && store.may_evict()
        && !store.is_protected(entry)
        && !store.cold().fetches.is_wanted(value);
    if is_dead || is_evicted {
        current.gained_bytes += record_of(entry, value.len as usize).bytes();
        store.entries_mut().stats_mut().cold.evicted_for_space += u64::from(!is_dead);
        store.take_found(found, store.why_gone(found).unwrap_or(Removal::Evicted));
    }
    is_dead || is_evicted
}

/// Verifies the bytes of a cold entry and moves them out of the extent. The table's layout stays the same.
fn rewrite_value(store: &mut impl Host, current: &mut Compaction, found: Found, bytes: &[u8]) {
    let (cold, entries) = store.parts();
    let entry = entries.entry(found);
    let (old, record) = (entry.cold().expect("the entry is cold"), record_of(entry, bytes.len()));
    cold.units += units_to_move(bytes.len());
    // A value that a ticket holds has been verified, and must stay whatever the disk returns now.
    let held = cold.fetches.get(old).cloned();
    if held.is_none() && checksum(cold.seed(record, old), bytes) != old.checksum {
        let (cold, entries) = store.parts();
        cold.note_checksum_failure(entries);
        return store.lose_cold(found);
    }
    let bytes = held.as_deref().unwrap_or(bytes);
    if let Some(new) =
        cold.writer.append(record, bytes, Source::Compaction, &mut cold.extents, &cold.options)
    {
        let new = ColdValue { codec: old.codec, ..new };
        cold.fetches.relocate(old.offset, new, bytes);
        store.entries_mut().stats_mut().cold.rewritten_bytes += bytes.len() as u64;
        if store.reencode(found, Payload::Cold(new)).is_err() {
            store.cold_mut().fetches.relocate(new.offset, old, bytes);
            current.is_partial = true;
        }
    } else if cold.extents.has_room(record.bytes(), Source::Compaction) {
        current.needs_buffer = true;
    } else {
        // Write errors or padding have used up the reserve. Only the way through memory can free an extent now.
        let bytes_max =
            free_bytes(store).max(store.cold().options.write_bytes_max()).max(2 * bytes.len());
        let fits = store.cold().extents.get(current.extent).live_bytes <= bytes_max;
        current.is_partial |= !(fits && move_to_memory(store, found, bytes));
    }
}
