//! This module empties extents, and write buffers that could not be written, in slices of upkeep.

use bytes::Bytes;
use ringlane_entries::cursor::Cursor;
use ringlane_entries::table::stored::ColdValue;
use ringlane_entries::tickets::FetchTicket;
use ringlane_entries::{Found, Payload};

use super::spill::units_to_move;
use crate::Removal;
use crate::cold::compaction::{Compaction, Stage};
use crate::cold::extents::Source;
use crate::cold::options::BLOCK_BYTES_MAX;
use crate::cold::record::{Parsed, Record, checksum};
use crate::cold::state::record_of;
use crate::cold::writer::Unwritten;
use crate::store::Store;

/// The units of upkeep for parsing a record and looking up its key.
const RECORD_UNITS: usize = 5;

impl Store {
    #[inline]
    pub(crate) fn has_cold_work(&self) -> bool {
        self.cold.is_on() && (self.cold.writer.unwritten().is_some() || self.can_compact())
    }

    /// Returns the units used.
    pub(crate) fn work_on_cold(&mut self, budget: usize) -> usize {
        self.cold.units = 0;
        while self.cold.units < budget {
            if let Some(unwritten) = self.cold.writer.unwritten() {
                self.restore_record(&unwritten);
            } else if self.can_compact() {
                self.step_compaction();
            } else {
                break;
            }
            self.cold.units += RECORD_UNITS;
        }
        self.take_spill_units()
    }

    /// Moves the next value of a buffer that could not be written back to memory, where eviction decides about it.
    fn restore_record(&mut self, unwritten: &Unwritten) {
        let Unwritten { offset, data, rest } = unwritten;
        let (bytes, start) = (&data.bytes()[rest.clone()], offset + rest.start as u64);
        let parsed =
            (!bytes.is_empty()).then(|| Record::parse(bytes, self.cold.extents.place(start)));
        let Some(Parsed::Record(record)) = parsed else {
            self.cold.compactor.note_news();
            return self.cold.writer.remove(*offset, &mut self.cold.extents, &self.cold.options);
        };
        if let Some(found) = self.find_cold_anywhere(record, start + record.value_start() as u64)
            && !self.move_to_memory(found, &bytes[record.value_start()..record.bytes()])
        {
            self.lose_cold(found);
        }
        self.cold.units += units_to_move(record.value_len);
        self.cold.writer.note_failure(*offset, rest.start + record.bytes());
    }

    fn can_compact(&self) -> bool {
        let cold = &self.cold;
        let Some(current) = &cold.compactor.current else { return false };
        let is_ready = match &current.stage {
            Stage::Wants(_) | Stage::Reading => false,
            Stage::Parsing(_) => true,
            Stage::Searching { ticket, .. } => ticket.as_ref().is_none_or(|it| self.is_fetched(it)),
        };
        // Flushed entries keep their records live, but cannot be found.
        is_ready
            && !self.has_detached()
            && !cold.refuses_appends()
            && (!current.needs_buffer || cold.writer.has_room(&cold.options))
    }

    fn step_compaction(&mut self) {
        let Some(mut current) = self.cold.compactor.current.take() else { return };
        current.needs_buffer = false;
        let next = match std::mem::replace(&mut current.stage, Stage::Reading) {
            Stage::Parsing(bytes) => self.compact_record(&mut current, bytes),
            Stage::Searching { place, ticket } => self.search_segment(&mut current, place, ticket),
            stage @ (Stage::Wants(_) | Stage::Reading) => Some(stage),
        };
        // A search holds a ticket only for a value that is still in the extent.
        if let Some(stage) = next.filter(|_| self.cold.extents.get(current.extent).live_bytes > 0) {
            self.cold.compactor.current = Some(Compaction { stage, ..current });
        } else {
            let is_empty = self.cold.compactor.end(&current, &mut self.cold.extents);
            self.entries.stats_mut().cold.compactions += u64::from(is_empty);
            self.entries.set_eviction_stuck(false);
        }
    }

    /// Handles what `bytes`, which are at the cursor, begin with. Returns the next stage, or None at the end.
    fn compact_record(&mut self, current: &mut Compaction, mut bytes: Bytes) -> Option<Stage> {
        let left = (self.cold.extents.end_of(current.extent) - current.cursor) as usize;
        if left == 0 {
            return (!current.is_partial).then(Stage::search);
        }

        let passed = match Record::parse(&bytes, self.cold.extents.place(current.cursor)) {
            Parsed::Padding => BLOCK_BYTES_MAX - (current.cursor % BLOCK_BYTES_MAX as u64) as usize,
            Parsed::Incomplete if bytes.len() < left => return Some(Stage::Wants(0)),
            Parsed::Record(record) if record.bytes() <= left => {
                if let Some(found) =
                    self.find_cold(record, current.cursor + record.value_start() as u64)
                {
                    if !self.discard(current, found) {
                        let Some(value) = bytes.get(record.value_start()..record.bytes()) else {
                            return Some(Stage::Wants(record.bytes()));
                        };
                        self.rewrite_value(current, found, value);
                    }
                    self.entries.tidy(found.slot(), found.piece());
                }
                if current.needs_buffer { 0 } else { record.bytes() }
            }
            Parsed::Record(_) | Parsed::Incomplete | Parsed::Damaged => {
                if !self.cold.extents.get(current.extent).has_failed {
                    self.note_checksum_failure();
                }
                return Some(Stage::search());
            }
        };
        current.cursor += passed as u64;
        Some(Stage::Parsing(bytes.split_off(passed.min(bytes.len()))))
    }

    /// Handles the entries of one segment that point into the extent. Those that stay are fetched one at a time.
    fn search_segment(
        &mut self,
        current: &mut Compaction,
        place: (usize, Cursor),
        held: Option<FetchTicket>,
    ) -> Option<Stage> {
        let mut ticket = None;
        let (next, units) = self.visit_segment(place, |store, found| {
            let Some(value) = store.entry(found).cold() else { return };
            if store.cold.extents.index_of(value.offset) != current.extent
                || store.discard(current, found)
            {
                return;
            }
            if let Some(bytes) = store.cold.fetches.get(value).cloned() {
                store.rewrite_value(current, found, &bytes);
            } else if ticket.is_none() && !current.is_partial {
                let opened = store.cold.fetches.open(None);
                store.fetch_found(ticket.insert(opened), found);
            }
        });
        self.cold.units += units;
        if let Some(held) = held {
            self.cold.fetches.release(held);
        }
        if ticket.is_some() || current.needs_buffer {
            return Some(Stage::Searching { place, ticket });
        }
        let (slot, position) = next?;
        let skipped =
            self.cold_counts(slot..self.slot_count()).iter().position(|count| *count > 0)?;
        let position = if skipped == 0 { position } else { Cursor::default() };
        Some(Stage::Searching { place: (slot + skipped, position), ticket })
    }

    /// Removes a cold entry if it is dead, or if this compaction may evict it. The table's layout stays the same.
    fn discard(&mut self, current: &mut Compaction, found: Found) -> bool {
        let entry = self.entry(found);
        let value = entry.cold().expect("the entry is cold");
        if !self.is_own(found.slot()) || self.is_pinned(found.slot()) || self.holds_keys() {
            return false;
        }
        let is_dead = self.is_dead(entry);
        let is_evicted = current.evicts
            && self.may_evict()
            && !self.is_protected(entry)
            && !self.cold.fetches.is_wanted(value);
        if is_dead || is_evicted {
            current.gained_bytes += record_of(entry, value.len as usize).bytes();
            self.entries.stats_mut().cold.evicted_for_space += u64::from(!is_dead);
            self.take_found(found, self.why_gone(found).unwrap_or(Removal::Evicted));
        }
        is_dead || is_evicted
    }

    /// Verifies the bytes of a cold entry and moves them out of the extent. The table's layout stays the same.
    fn rewrite_value(&mut self, current: &mut Compaction, found: Found, bytes: &[u8]) {
        let (cold, entry) = (&mut self.cold, self.entries.entry(found));
        let (old, record) =
            (entry.cold().expect("the entry is cold"), record_of(entry, bytes.len()));
        cold.units += units_to_move(bytes.len());
        // A value that a ticket holds has been verified, and must stay whatever the disk returns now.
        let held = cold.fetches.get(old).cloned();
        if held.is_none() && checksum(cold.seed(record, old), bytes) != old.checksum {
            self.note_checksum_failure();
            return self.lose_cold(found);
        }
        let bytes = held.as_deref().unwrap_or(bytes);
        if let Some(new) = cold.writer.append(
            (record, bytes),
            Source::Compaction,
            &mut cold.extents,
            &cold.options,
        ) {
            let new = ColdValue { codec: old.codec, ..new };
            cold.fetches.relocate(old.offset, new, bytes);
            self.entries.stats_mut().cold.rewritten_bytes += bytes.len() as u64;
            if self.reencode(found, Payload::Cold(new)).is_err() {
                self.cold.fetches.relocate(new.offset, old, bytes);
                current.is_partial = true;
            }
        } else if cold.extents.has_room(record.bytes(), Source::Compaction) {
            current.needs_buffer = true;
        } else {
            // Write errors or padding have used up the reserve. Only the way through memory can free an extent now.
            let bytes_max =
                self.free_bytes().max(self.cold.options.write_bytes_max()).max(2 * bytes.len());
            let fits = self.cold.extents.get(current.extent).live_bytes <= bytes_max;
            current.is_partial |= !(fits && self.move_to_memory(found, bytes));
        }
    }

    fn note_checksum_failure(&mut self) {
        self.entries.stats_mut().cold.checksum_failures += 1;
        self.cold.note_fault();
    }
}
