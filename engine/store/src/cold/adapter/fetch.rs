//! This module makes cold values readable through tickets, decodes them, and promotes those that clients have read.
//! The same tickets make long compressed values readable, whether they are cold or not.

use ringlane_base::{Database, Shard, ShardSet, Slot};
use ringlane_entries::memory::classes::PAGE_BYTES;
use ringlane_entries::table::hashing::Hashing;
use ringlane_entries::table::stored::{ColdValue, Compressed, PlainBuffer, StoredBytes};
use ringlane_entries::tickets::{FetchFor, FetchId, FetchTicket, TicketId};
use ringlane_entries::{Entry, Found};

use super::spill::units_to_move;
use crate::cold::compaction::GAIN_PART_MIN;
use crate::cold::extents::Source;
use crate::cold::record::Record;
use crate::cold::state::record_of;
use crate::cold::status::{Spill, SpillRoom};
use crate::store::Store;
use crate::{BLOB_BYTES_MIN, Key, Removal, Value};

/// While this part of the memory is free, a promotion causes no spill and needs no budget.
const AMPLE_PART: usize = 8;
/// The release of a ticket begins no further promotion after this many units of work.
const PROMOTION_UNITS_MAX: usize = 1000;
/// The number of values that are spilled at most to make room for one promotion.
const DISPLACED_MAX: usize = 64;

impl Store {
    /// Whether the accessors work on this key now. A value that no ticket holds stays readable only until the next
    /// call of `finish_cold_job`.
    pub fn is_readable(&self, key: &Key<'_>) -> bool {
        self.find_entry(key)
            .is_none_or(|(_, entry)| self.is_entry_readable(entry) || self.is_gone(entry))
    }

    #[inline]
    pub(crate) fn is_entry_readable(&self, entry: Entry<'_>) -> bool {
        if self.is_decompressed_in_slices(entry) {
            return self.decompressed(entry.stored()).is_some();
        }
        entry.cold().is_none_or(|value| self.cold.is_readable(value))
    }

    /// Whether an entry's value is cold, or long and compressed.
    #[inline]
    pub(crate) fn needs_ticket(&self, entry: Entry<'_>) -> bool {
        entry.header().is_cold() || self.is_decompressed_in_slices(entry)
    }

    /// Counts a hit as cold if the key's value is on disk. This is for commands that read it without `Store::get`.
    pub fn count_hit_if_cold(&mut self, key: &Key<'_>) {
        if self.has_cold_values() {
            let value = self.find_entry(key).and_then(|(_, entry)| entry.cold());
            self.entries.stats_mut().cold.hits +=
                u64::from(value.is_some_and(|it| self.cold.is_on_disk(it)));
        }
    }

    /// Counts hits of a scratch store whose values were cold.
    #[inline]
    pub fn add_cold_hits(&mut self, hits: u64) {
        self.entries.stats_mut().cold.hits += hits;
    }

    pub fn open_ticket(&mut self, purpose: FetchFor) -> FetchTicket {
        self.cold.fetches.open(Some(purpose))
    }

    /// Adds the key's value to the ticket if it needs one, and returns whether the key is readable now. A ticket holds
    /// values and not keys, so call this again for all keys once it is fetched. While the disk is stalled, a key
    /// that a client would have to wait for is evicted.
    pub fn fetch(&mut self, ticket: &FetchTicket, key: &Key<'_>) -> bool {
        match self.find_entry(key) {
            Some((found, entry)) if self.needs_ticket(entry) && !self.is_gone(entry) => {
                let is_readable = self.fetch_found(ticket, found);
                if self.cold.in_flight.are_reads_stalled() {
                    self.entries.tidy(found.slot(), found.piece());
                }
                is_readable
            }
            Some(_) | None => true,
        }
    }

    /// Does the same for an entry. The table's layout stays the same, even if the entry is removed.
    pub(crate) fn fetch_found(&mut self, ticket: &FetchTicket, found: Found) -> bool {
        if !self.fetch_cold(ticket, found) {
            return true;
        }
        if self.cold.fetches.has_purpose(ticket) {
            self.decompress_for(ticket.id(), found);
        }
        self.is_entry_readable(self.entry(found))
    }

    /// Adds an entry's value to the ticket if it is cold. Returns false if the entry has been evicted instead.
    fn fetch_cold(&mut self, ticket: &FetchTicket, found: Found) -> bool {
        let (cold, entry) = (&mut self.cold, self.entries.entry(found));
        let Some(value) = entry.cold() else { return true };
        if cold.in_flight.are_reads_stalled()
            && cold.get(value).is_none()
            && (cold.fetches.is_for_client(ticket) || !cold.is_stall_short())
        {
            self.entries.stats_mut().cold.timeouts += 1;
            self.lose_cold(found);
            return false;
        }
        let id = cold.fetches.add(ticket, record_of(entry, value.len as usize), value);
        if let Some(bytes) = cold.writer.get(value).filter(|_| cold.reads_buffers()) {
            cold.fetches.deliver_copy(id, bytes);
        }
        true
    }

    /// Whether none of the ticket's reads is outstanding.
    pub fn is_fetched(&self, ticket: &FetchTicket) -> bool {
        self.cold.fetches.is_fetched(ticket)
    }

    /// Whether `next_fetched` has a ticket.
    #[inline]
    pub fn has_fetched(&self) -> bool {
        self.cold.fetches.has_announced()
    }

    /// An open ticket that has become fetched. A command or upkeep can cause that too, by removing a key.
    pub fn next_fetched(&mut self) -> Option<TicketId> {
        self.cold.fetches.take_announced()
    }

    /// Whether there is memory for reading ahead, and the disk answers.
    pub fn has_fetch_room(&self) -> bool {
        self.has_fetch_room_in(1)
    }

    /// The same for a reader that may use only one of this many parts of that memory.
    pub(crate) fn has_fetch_room_in(&self, parts: usize) -> bool {
        self.cold.fetch_bytes() + self.cold.fetches.queued_bytes()
            < self.cold.options.fetch_bytes_max() / parts
            && !self.cold.in_flight.are_reads_stalled()
            && self.may_decompress_ahead(parts)
    }

    /// Ends a ticket, whether it is fetched or not. This may promote and spill values, but removes no key.
    pub fn release_ticket(&mut self, ticket: FetchTicket) {
        self.release_decompressed(ticket.id());
        let released = self.cold.fetches.release(ticket);
        if self.cold.overdraft.bytes() > 0 {
            self.cold.count_overdraft();
        }
        if self.cold.options.spills_all {
            return;
        }
        self.cold.units = 0;
        for (target, bytes) in &released {
            self.cold.units += 1;
            if self.cold.units > PROMOTION_UNITS_MAX {
                break;
            }
            if let Some(found) = self.find_cold(target.record(), target.value.offset) {
                self.consider_promotion(found, bytes);
            }
        }
    }

    fn consider_promotion(&mut self, found: Found, bytes: &[u8]) {
        if !self.is_own(found.slot())
            || self.is_pinned(found.slot())
            || self.is_dead(self.entry(found))
        {
            return;
        }
        let hash = self.hashing().of_entry(self.entry(found));
        let is_repeated = self.cold.promotions.note_fetch(hash);
        let is_ample = self.bytes_for_promotions()
            >= bytes.len() + self.limits().bytes_max.unwrap_or(0) / AMPLE_PART;
        if (is_ample || self.make_room_to_promote(found, bytes.len(), is_repeated))
            && self.move_to_memory(found, bytes)
        {
            let bits = if is_repeated {
                self.eviction().replica_bits()
            } else {
                self.entries.newborn_bits(hash)
            };
            self.entries.set_clock(found, bits);
            self.cold.units += units_to_move(bytes.len());
        }
    }

    /// Returns whether a value should return to a full memory, and that costs no key.
    fn make_room_to_promote(&mut self, found: Found, bytes: usize, is_repeated: bool) -> bool {
        let is_ready = self.spill_room() == SpillRoom::Ready;
        let has_space =
            self.cold.extents.has_room(bytes + self.cold.extents.extent_bytes() / 2, Source::Spill);
        // In a crowded file, compaction writes a multiple of what is spilled.
        let cost = if self.cold.extents.is_crowded() { bytes * GAIN_PART_MIN } else { bytes };
        if !(has_space
            && self.can_spill()
            && (is_repeated || (is_ready && self.cold.promotions.spend(cost))))
        {
            return false;
        }
        // Eviction can make up for a value that it may spill again.
        let is_reversible = !self.is_protected(self.entry(found));
        let has_slack = is_ready && !self.cold.extents.is_short();
        if is_reversible && has_slack && self.bytes_for_promotions() >= bytes + PAGE_BYTES {
            return true;
        }
        let enough = self.occupied_bytes().saturating_sub(bytes);
        for _ in 0..DISPLACED_MAX {
            if self.spill_any() != Some(Spill::Done) {
                break;
            }
            if self.occupied_bytes() <= enough {
                return true;
            }
        }
        // If memory has no other spillable values, a hot one must still be able to displace unused small keys.
        is_reversible && is_repeated && is_ready && self.cold.is_written() && self.may_evict()
    }

    /// A nearly full node has none, because it would make up for them on all lanes, also on those whose files are full.
    fn bytes_for_promotions(&self) -> usize {
        let is_node_crowded = self.shared_limit().is_some_and(|it| it.free_bytes_max < usize::MAX);
        if is_node_crowded { 0 } else { self.free_bytes() }
    }

    /// The bytes that are left below the store's limit.
    pub(super) fn free_bytes(&self) -> usize {
        let free =
            self.limits().bytes_max.map_or(usize::MAX, |max| max.saturating_sub(self.used_bytes()));
        self.shared_limit().map_or(free, |sharing| free.min(sharing.room))
    }

    /// Puts the plain form of a cold value into the buffer, if it is readable.
    pub(crate) fn decode_cold<'a>(
        &self,
        value: ColdValue,
        buffer: &'a mut PlainBuffer,
    ) -> Option<Value<'a>> {
        if let Some(codec) = value.codec {
            let blocks = StoredBytes::Whole(self.cold.get(value)?);
            return self.compression.decompress(Compressed { codec, blocks }, buffer);
        }
        Some(match self.cold.fetches.get(value) {
            Some(bytes) if bytes.len() >= BLOB_BYTES_MIN => buffer.share(bytes),
            Some(bytes) => buffer.hold(bytes),
            None => buffer.hold(self.cold.writer.get(value)?),
        })
    }

    /// The entry that a record names, if its value is still the one at this offset.
    pub(super) fn find_cold(&self, record: Record<'_>, value_offset: u64) -> Option<Found> {
        let Record { physical, key, .. } = record;
        let slot = Slot::of(key).index().checked_sub(usize::from(self.first_slot()))?;
        let table = self.slots().get(slot)?;
        let hash = Hashing::placed(self.hashing().of_key(key), physical);
        let (piece, hash) = table.piece(hash, || self.hashing().hardened(physical, key));
        let bucket = table.segment(piece).table.find_bucket_index(hash, |handle| {
            Entry::of(self.entries.slab(), handle)
                .cold()
                .is_some_and(|value| value.offset == value_offset)
        })?;
        Some(Found::new(slot, piece, bucket))
    }

    /// Does the same in all databases, because loading a journal can move entries between them.
    pub(super) fn find_cold_anywhere(
        &self,
        record: Record<'_>,
        value_offset: u64,
    ) -> Option<Found> {
        let others = (0..self.databases()).map(|it| self.database_table().physical(Database(it)));
        std::iter::once(record.physical)
            .chain(others)
            .find_map(|physical| self.find_cold(Record { physical, ..record }, value_offset))
    }

    pub(super) fn fail_fetch(&mut self, id: FetchId) {
        let Some(target) = self.cold.fetches.pending(id) else { return };
        let value = target.value;
        if let Some(found) = self.find_cold_anywhere(target.record(), value.offset) {
            self.lose_cold(found);
            self.entries.tidy(found.slot(), found.piece());
        } else {
            // The entry has been flushed, and is not freed yet.
            self.cold.fetches.forget(value);
        }
    }

    /// Removes an entry whose value cannot be read. The table's layout stays the same.
    pub(crate) fn lose_cold(&mut self, found: Found) {
        self.entries.stats_mut().cold.lost += 1;
        self.note_lost_in_load(found);
        if self.is_own(found.slot()) {
            self.take_found(found, Removal::Evicted);
        } else {
            let shard = Shard::of(self.slot_at(found.slot()));
            self.cold.lost_shards.get_or_insert_default().insert(shard);
            self.replaying(|store| store.take_found(found, Removal::Evicted));
        }
    }

    #[inline]
    pub fn has_lost_shards(&self) -> bool {
        self.cold.lost_shards.is_some()
    }

    /// The shards whose replicas have lost a cold value since the last call, and need a full sync.
    pub fn take_lost_shards(&mut self) -> ShardSet {
        self.cold.lost_shards.take().unwrap_or_default()
    }
}
