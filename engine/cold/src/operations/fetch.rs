//! This module makes cold values readable through tickets, decodes them, and promotes those that clients have read.
//! The same tickets make long compressed values readable, whether they are cold or not.

use ringlane_base::{Database, ShardSet, Slot};
use ringlane_entries::memory::classes::PAGE_BYTES;
use ringlane_entries::table::hashing::Hashing;
use ringlane_entries::tickets::{FetchFor, FetchId, FetchTicket, TicketId};
use ringlane_entries::{Entries, Entry, Found, Key};

use super::spill::units_to_move;
use crate::compaction::GAIN_PART_MIN;
use crate::extents::Source;
use crate::operations::spill::move_to_memory;
use crate::record::Record;
use crate::state::record_of;
use crate::status::{Spill, SpillRoom};
use crate::{Cold, Host, spill_any};

/// While this part of the memory is free, a promotion causes no spill and needs no budget.
const AMPLE_PART: usize = 8;
/// The release of a ticket begins no further promotion after this many units of work.
const PROMOTION_UNITS_MAX: usize = 1000;
/// The number of values that are spilled at most to make room for one promotion.
const DISPLACED_MAX: usize = 64;

impl Cold {
    /// Counts a hit as cold if the key's value is on disk. This is for commands that read it without `Store::get`.
    pub fn count_hit_if_cold(&mut self, entries: &mut Entries, key: &Key<'_>) {
        if self.has_values() {
            let value = entries.find_entry(key).and_then(|(_, entry)| entry.cold());
            entries.stats_mut().cold.hits += u64::from(value.is_some_and(|it| self.is_on_disk(it)));
        }
    }

    pub fn open_ticket(&mut self, purpose: FetchFor) -> FetchTicket {
        self.fetches.open(Some(purpose))
    }

    /// Whether none of the ticket's reads is outstanding.
    pub fn is_fetched(&self, ticket: &FetchTicket) -> bool {
        self.fetches.is_fetched(ticket)
    }

    /// Whether `next_fetched` has a ticket.
    #[inline]
    pub fn has_fetched(&self) -> bool {
        self.fetches.has_announced()
    }

    /// An open ticket that has become fetched. A command or upkeep can cause that too, by removing a key.
    pub fn next_fetched(&mut self) -> Option<TicketId> {
        self.fetches.take_announced()
    }

    #[inline]
    pub fn has_lost_shards(&self) -> bool {
        self.lost_shards.is_some()
    }

    /// The shards whose replicas have lost a cold value since the last call, and need a full sync.
    pub fn take_lost_shards(&mut self) -> ShardSet {
        self.lost_shards.take().unwrap_or_default()
    }
}

/// Adds an entry's value to the ticket if it is cold. Returns false if the entry has been evicted instead.
#[inline(never)]
pub fn fetch_cold(store: &mut impl Host, ticket: &FetchTicket, found: Found) -> bool {
    let (cold, entries) = store.parts();
    let entry = entries.entry(found);
    let Some(value) = entry.cold() else { return true };
    if cold.in_flight.are_reads_stalled()
        && cold.get(value).is_none()
        && (cold.fetches.is_for_client(ticket) || !cold.is_stall_short())
    {
        store.entries_mut().stats_mut().cold.timeouts += 1;
        store.lose_cold(found);
        return false;
    }
    let id = cold.fetches.add(ticket, record_of(entry, value.len as usize), value);
    if let Some(bytes) = cold.writer.get(value).filter(|_| cold.reads_buffers()) {
        cold.fetches.deliver_copy(id, bytes);
    }
    true
}

/// Releases the values that a ticket holds, and promotes some of those that a client has read.
#[inline(never)]
pub fn release_fetches(store: &mut impl Host, ticket: FetchTicket) {
    let released = store.cold_mut().fetches.release(ticket);
    if store.cold().overdraft.bytes() > 0 {
        store.cold_mut().count_overdraft();
    }
    if store.cold().options.spills_all {
        return;
    }
    store.cold_mut().units = 0;
    for (target, bytes) in &released {
        store.cold_mut().units += 1;
        if store.cold().units > PROMOTION_UNITS_MAX {
            break;
        }
        if let Some(found) = find_cold(store, target.record(), target.value.offset) {
            consider_promotion(store, found, bytes);
        }
    }
}

fn consider_promotion(store: &mut impl Host, found: Found, bytes: &[u8]) {
    if !store.is_own(found.slot())
        || store.is_pinned(found.slot())
        || store.is_dead(store.entry(found))
    {
        return;
    }
    let hash = store.hashing().of_entry(store.entry(found));
    let is_repeated = store.cold_mut().promotions.note_fetch(hash);
    let is_ample = bytes_for_promotions(store)
        >= bytes.len() + store.limits().bytes_max.unwrap_or(0) / AMPLE_PART;
    if (is_ample || make_room_to_promote(store, found, bytes.len(), is_repeated))
        && move_to_memory(store, found, bytes)
    {
        let bits = if is_repeated {
            store.eviction().replica_bits()
        } else {
            store.entries_mut().new_entry_bits(hash, bytes.len())
        };
        store.entries_mut().set_clock(found, bits);
        store.cold_mut().units += units_to_move(bytes.len());
    }
}

/// Returns whether a value should return to a full memory, and that costs no key.
fn make_room_to_promote(
    store: &mut impl Host,
    found: Found,
    bytes: usize,
    is_repeated: bool,
) -> bool {
    let is_ready = store.cold().spill_room() == SpillRoom::Ready;
    let has_space = store
        .cold()
        .extents
        .has_room(bytes + store.cold().extents.extent_bytes() / 2, Source::Spill);
    // In a crowded file, compaction writes a multiple of what is spilled.
    let cost = if store.cold().extents.is_crowded() { bytes * GAIN_PART_MIN } else { bytes };
    if !(has_space
        && store.cold().can_spill()
        && (is_repeated || (is_ready && store.cold_mut().promotions.spend(cost))))
    {
        return false;
    }
    // Eviction can make up for a value that it may spill again.
    let is_reversible = !store.is_protected(store.entry(found));
    let has_slack = is_ready && !store.cold().extents.is_short();
    if is_reversible && has_slack && bytes_for_promotions(store) >= bytes + PAGE_BYTES {
        return true;
    }
    let enough = store.occupied_bytes().saturating_sub(bytes);
    for _ in 0..DISPLACED_MAX {
        if spill_any(store) != Some(Spill::Done) {
            break;
        }
        if store.occupied_bytes() <= enough {
            return true;
        }
    }
    // If memory has no other spillable values, a hot one must still be able to displace unused small keys.
    is_reversible && is_repeated && is_ready && store.cold().is_written() && store.may_evict()
}

/// A nearly full node has none, because it would make up for them on all lanes, also on those whose files are full.
fn bytes_for_promotions(store: &impl Host) -> usize {
    let is_node_crowded = store.shared_limit().is_some_and(|it| it.free_bytes_max < usize::MAX);
    if is_node_crowded { 0 } else { free_bytes(store) }
}

/// The bytes that are left below the store's limit.
pub fn free_bytes(store: &impl Host) -> usize {
    let free =
        store.limits().bytes_max.map_or(usize::MAX, |max| max.saturating_sub(store.used_bytes()));
    store.shared_limit().map_or(free, |sharing| free.min(sharing.room))
}

/// The entry that a record names, if its value is still the one at this offset.
pub(crate) fn find_cold(entries: &Entries, record: Record<'_>, value_offset: u64) -> Option<Found> {
    let Record { physical, key, .. } = record;
    let slot = Slot::of(key).index().checked_sub(usize::from(entries.first_slot()))?;
    let table = entries.slots().get(slot)?;
    let hash = Hashing::placed(entries.hashing().of_key(key), physical);
    let (segment_id, hash) = table.segment_id(hash, || entries.hashing().hardened(physical, key));
    let bucket = table.segment(segment_id).table.find_bucket_index(hash, |handle| {
        Entry::of(entries.slab(), handle).cold().is_some_and(|value| value.offset == value_offset)
    })?;
    Some(Found::new(slot, segment_id, bucket))
}

/// Like `find_cold`, but searches all databases, because loading a journal can move entries between them.
pub(crate) fn find_cold_anywhere(
    entries: &Entries,
    record: Record<'_>,
    value_offset: u64,
) -> Option<Found> {
    let others = (0..entries.databases()).map(|it| entries.database_table().physical(Database(it)));
    std::iter::once(record.physical)
        .chain(others)
        .find_map(|physical| find_cold(entries, Record { physical, ..record }, value_offset))
}

pub(crate) fn fail_fetch(store: &mut impl Host, id: FetchId) {
    let Some(target) = store.cold().fetches.pending(id) else { return };
    let value = target.value;
    if let Some(found) = find_cold_anywhere(store, target.record(), value.offset) {
        store.lose_cold(found);
        store.entries_mut().shrink_if_sparse(found.slot(), found.segment_id());
    } else {
        // The entry has been flushed, and is not freed yet.
        store.cold_mut().fetches.forget(value);
    }
}
