//! This module finds entries, and checks whether they are still valid.

use std::ops::Range;
use std::ptr::NonNull;

use ringlane_base::{Database, Slot};

use crate::eviction::weight_of;
use crate::expiry::has_only_due_fields;
use crate::memory::slab::Handle;
use crate::table::hashing::Hashing;
use crate::table::slot_table::SegmentId;
use crate::{Entries, Entry, Found, Key, Removal};

impl Entries {
    /// Builds a `Key` by computing the slot and hash of `bytes`.
    #[inline]
    pub fn key<'k>(&self, database: Database, bytes: &'k [u8]) -> Key<'k> {
        Key { bytes, slot: Slot::of(bytes), hash: self.hashing.of_key(bytes), database }
    }

    #[inline]
    pub fn slot_index(&self, slot: Slot) -> usize {
        debug_assert!(slot.number() >= self.first_slot, "the slot belongs to another lane");
        slot.index() - usize::from(self.first_slot)
    }

    #[inline]
    pub fn slot_at(&self, index: usize) -> Slot {
        Slot::new(index as u16 + self.first_slot).expect("within this lane's range")
    }

    /// Returns the range of slots for which the store has tables.
    pub fn slot_range(&self) -> Range<usize> {
        let first = usize::from(self.first_slot);
        first..first + self.slots.len()
    }

    #[inline]
    pub fn find(&self, key: &Key<'_>) -> Option<Found> {
        self.find_entry(key).map(|(found, _)| found)
    }

    /// Returns where the key belongs: its physical database, its slot index, its segment, and its hash in that segment.
    #[inline(always)]
    pub fn locate_key(&self, key: &Key<'_>) -> (u8, usize, SegmentId, u64) {
        let physical = self.databases.physical(key.database);
        let slot = self.slot_index(key.slot);
        let hash = Hashing::placed(key.hash, physical);
        let hardened = || self.hashing.hardened(physical, key.bytes);
        let (segment_id, hash) = self.slots[slot].segment_id(hash, hardened);
        (physical, slot, segment_id, hash)
    }

    /// Returns the key's position and entry, even if it has expired. The fast path checks only the first bucket whose
    /// control byte matches, which is nearly always the right one.
    #[inline(always)]
    pub fn find_entry(&self, key: &Key<'_>) -> Option<(Found, Entry<'_>)> {
        let physical = self.databases.physical(key.database);
        let (slot, hash) = (self.slot_index(key.slot), Hashing::placed(key.hash, physical));
        let (segment_id, segment) = self.slots[slot].plain(hash);
        if let Some((bucket, handle)) = segment.likely(hash) {
            let entry = Entry::of(&self.slab, handle);
            if entry.is(physical, key.bytes) {
                return Some((Found::new(slot, segment_id, bucket), entry));
            }
        } else if !segment.is_closed() {
            return None;
        }
        self.search(key)
    }

    /// The slow path of `find_entry`. It checks all buckets whose control bytes match, also in the segments that were
    /// rehashed with `SipHash` after hash flooding.
    #[cold]
    fn search(&self, key: &Key<'_>) -> Option<(Found, Entry<'_>)> {
        let (physical, slot, segment_id, hash) = self.locate_key(key);
        let is_it = |handle: &Handle| Entry::of(&self.slab, handle).is(physical, key.bytes);
        let bucket = self.slots[slot].segment(segment_id).table.find_bucket_index(hash, is_it)?;
        let found = Found::new(slot, segment_id, bucket);
        Some((found, self.entry(found)))
    }

    #[inline(always)]
    pub fn entry(&self, found: Found) -> Entry<'_> {
        let table = &self.slots[found.slot()].segment(found.segment_id()).table;
        let handle = table.get_bucket(found.bucket()).expect("an entry was found there");
        Entry::of(&self.slab, handle)
    }

    /// Whether the key exists, even if it has expired. This has no side effects.
    #[inline]
    pub fn exists(&self, key: &Key<'_>) -> bool {
        self.find(key).is_some()
    }

    /// Whether an entry has expired or has been invalidated. Neither holds while effects are replayed.
    #[inline(always)]
    pub fn is_gone(&self, entry: Entry<'_>) -> bool {
        (entry.is_due(self.now) && !self.context.access_options.is_importing)
            || (self.is_invalidated(entry) && !self.context.is_replaying)
    }

    /// Returns the cause for removing an entry that has expired or been invalidated, or None if it is still valid.
    pub fn why_gone(&self, found: Found) -> Option<Removal> {
        let entry = self.entry(found);
        self.is_gone(entry).then(|| {
            if entry.is_due(self.expiry_now()) { Removal::Expired } else { Removal::Invalidated }
        })
    }

    /// Whether an entry was flushed, has expired or was invalidated. Such entries are evicted first. In import mode, an
    /// expired key is not dead, because it may still get a new expiry.
    pub fn is_dead(&self, entry: Entry<'_>) -> bool {
        self.databases.logical(entry.header().physical()).is_none()
            || (self.is_gone(entry) && !(self.import_mode && entry.is_due(self.now)))
    }

    /// Whether this is a replica and the key is a hash whose fields have all expired. A primary would remove such a
    /// key.
    #[inline]
    pub fn has_emptied_hash(&self, key: &Key<'_>) -> bool {
        !self.shards.is_own(self.slot_index(key.slot))
            && !self.context.is_replaying
            && self
                .find_entry(key)
                .is_some_and(|(_, it)| has_only_due_fields(it, self.expiry_now()))
    }

    /// Marks an entry as used for eviction, unless `AccessOptions::marks_used` is off.
    #[inline]
    pub fn use_entry(&mut self, found: Found) -> Entry<'_> {
        if self.context.access_options.marks_used { self.mark(found) } else { self.entry(found) }
    }

    #[inline]
    pub fn mark(&mut self, found: Found) -> Entry<'_> {
        let place = self.entry(found).place();
        // SAFETY: `place` is the address of the entry that was just looked up.
        unsafe { self.mark_at(place) }
    }

    /// Marks the entry at this address as used for eviction.
    ///
    /// # Safety
    /// `place` must point to a live entry of this store.
    #[inline(always)]
    pub unsafe fn mark_at(&mut self, place: NonNull<u8>) -> Entry<'_> {
        // SAFETY: guaranteed by the caller. Entries do not move while the store is borrowed.
        let entry = unsafe { Entry::from_place(place) };
        let clock = entry.header().clock();
        let used = self.eviction.used(clock, &mut self.rng);
        if used != clock {
            entry.set_clock(used);
        }
        entry
    }

    /// Returns the size of the entry's cell plus the bytes of its value outside the slab.
    #[inline]
    pub fn weight(&self, found: Found) -> usize {
        weight_of(self.entry(found))
    }

    #[inline]
    pub fn unpin(&mut self, slot: Slot) {
        self.set_pinned(self.slot_index(slot), false);
    }

    /// Whether any key of which the store is the primary is outside the pinned slots.
    pub fn has_unpinned_keys(&self) -> bool {
        self.occupied.iter().zip(&self.pinned).any(|(occupied, pinned)| occupied & !pinned != 0)
    }

    pub fn set_pinned(&mut self, slot_index: usize, pinned: bool) {
        let (word, bit) = (&mut self.pinned[slot_index / 64], 1 << (slot_index % 64));
        *word = if pinned { *word | bit } else { *word & !bit };
    }

    #[inline]
    pub fn is_pinned(&self, slot_index: usize) -> bool {
        self.pinned[slot_index / 64] >> (slot_index % 64) & 1 == 1
    }

    #[inline]
    pub fn is_cold(&self, key: &Key<'_>) -> bool {
        self.find_entry(key).is_some_and(|(_, entry)| entry.header().is_cold())
    }

    #[inline(always)]
    pub fn is_invalidated(&self, entry: Entry<'_>) -> bool {
        entry.header().has_extras() && self.has_invalid_tag(entry)
    }

    fn has_invalid_tag(&self, entry: Entry<'_>) -> bool {
        self.tags.is_dead(entry.extras()) || self.tags.is_outdated(entry)
    }

    /// The database of an entry, unless that has been flushed.
    #[inline]
    pub fn database_of(&self, entry: Entry<'_>) -> Option<Database> {
        self.databases.logical(entry.header().physical())
    }
}
