//! This module adds, changes and removes one entry, and keeps the counts of keys and bytes in step with it.

use ringlane_base::{Due, Slot};
use ringlane_values::TypeName;

use crate::eviction::{queue_bits, weight_of};
use crate::expiry::wheel::Item;
use crate::expiry::{has_expiring_fields, soonest};
use crate::memory::slab::Handle;
use crate::metadata::Dot;
use crate::shards::Counted;
use crate::table::entry::{self, Draft, Header};
use crate::table::found::handle_at;
use crate::table::hashing::Hashing;
use crate::table::slot_table::{Rehash, SegmentId};
use crate::table::summary::Summary;
use crate::table::trailer::Trailer;
use crate::{
    Effect, Entries, Entry, Expiry, Found, Key, Name, NoticeClasses, OutOfMemory, Payload, Removal,
};

/// How a write is handled if the store is full and nothing can be evicted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IfFull {
    /// The write is refused.
    Refuse,
    /// Like `Refuse`, but the key's old value is never evicted to make room, because the write depends on it.
    RefuseAndKeepKey,
    /// The write proceeds anyway, because the caller has made room for the bytes that it adds. The key's old value is
    /// not evicted.
    Exceed,
}

/// Where a value is after a write.
#[derive(Clone, Copy, Debug)]
pub enum Written {
    /// The value was not stored, because its expiry was in the past.
    Nowhere,
    At(Found),
    /// The value was stored in a newly inserted entry, whose position the caller has to look up.
    Elsewhere,
}

impl Written {
    #[inline]
    pub fn is_there(self) -> bool {
        !matches!(self, Self::Nowhere)
    }
}

impl IfFull {
    pub fn or(self, refusal: OutOfMemory) -> Result<(), OutOfMemory> {
        match self {
            Self::Refuse | Self::RefuseAndKeepKey => Err(refusal),
            Self::Exceed => Ok(()),
        }
    }
}

impl Entries {
    /// Overwrites an entry in its current cell.
    ///
    /// # Errors
    /// The entry cannot be overwritten in place. Returns the contents for a new entry, and whether an existing timer
    /// fires early enough for the new expiry.
    #[inline(always)]
    pub fn overwrite<'d>(
        &mut self,
        key: &Key<'d>,
        found: Found,
        payload: Payload<'d>,
        expiry: Option<Due>,
        trailer: Option<&'d Trailer>,
    ) -> Result<(), (Draft<'d>, bool)> {
        let (old, physical) = (self.entry(found), self.databases.physical(key.database));
        let (old_expiry, fielded, header) = (old.expiry(), has_expiring_fields(old), old.header());
        let scheduled = header.in_wheel()
            && expiry.is_some_and(|at| old_expiry.is_some_and(|before| before.precedes(at)));
        let is_hash = payload.type_name() == TypeName::Hash;
        let clock = self.eviction.used(header.clock(), &mut self.rng);
        let draft = Draft {
            physical,
            key: key.bytes,
            payload,
            expiry,
            trailer,
            clock,
            in_wheel: expiry.is_some(),
        };
        entry::overwrite(&self.slab, handle_at(&mut self.slots, found), draft)
            .map_err(|draft| (draft, scheduled))?;
        self.expiry_changed(found.slot(), physical, old_expiry, expiry);
        if let (Some(at), false) = (expiry, scheduled) {
            self.schedule(key, at);
        }
        let has_expiring_fields_now = is_hash && has_expiring_fields(self.entry(found));
        self.fields_changed(found.slot(), physical, fielded, has_expiring_fields_now);
        Ok(())
    }

    /// Prepares the contents of the entry for a new key, without allocating or inserting it.
    #[inline(always)]
    pub fn draft_new<'d>(
        &mut self,
        key: &Key<'d>,
        payload: Payload<'d>,
        expiry: Option<Due>,
        trailer: Option<&'d Trailer>,
    ) -> Draft<'d> {
        let physical = self.databases.physical(key.database);
        let clock = if self.shards.is_own(self.slot_index(key.slot)) {
            let weight = key.bytes.len() + payload.inline_len() + payload.charged();
            self.new_entry_bits(Hashing::placed(key.hash, physical), weight)
        } else {
            self.eviction.replica_bits()
        };
        Draft {
            physical,
            key: key.bytes,
            payload,
            expiry,
            trailer,
            clock,
            in_wheel: expiry.is_some(),
        }
    }

    /// The eviction bits of a new entry with this hash and about this weight.
    #[inline]
    pub fn new_entry_bits(&mut self, hash: u64, weight: usize) -> u8 {
        self.eviction.initial_bits(hash, weight, &mut self.stats)
    }

    /// Inserts a new entry into its table, and adds it to the counts of keys and bytes.
    ///
    /// # Errors
    /// Its segment is full, and needs `grow_segment`. Nothing changed.
    #[inline]
    pub fn insert(&mut self, key: &Key<'_>, handle: Handle) -> Result<(), Handle> {
        let (_, slot, segment_id, hash) = self.locate_key(key);
        if self.slots[slot].segment(segment_id).is_full() {
            return Err(handle);
        }
        let entry = Entry::of(&self.slab, &handle);
        self.tags.count_entry(entry, 1, || weight_of(entry) as isize);
        let counted = Counted::of(entry);
        let segment = self.slots[slot].segment_mut(segment_id);
        segment.insert(hash, handle);
        segment.widen_summary(counted.summary());
        let is_own = self.count_in(slot, counted);
        self.occupied[slot / 64] |= u64::from(is_own) << (slot % 64);
        self.upkeep.stuck = false;
        Ok(())
    }

    /// Returns the number of entries in the key's segment.
    pub fn segment_len(&self, key: &Key<'_>) -> usize {
        let (_, slot, segment_id, _) = self.locate_key(key);
        self.slots[slot].segment(segment_id).table.len()
    }

    /// Makes room in the key's segment. A slot's only segment grows to the `expected` capacity at once.
    #[cold]
    pub fn grow_segment(&mut self, key: &Key<'_>, expected: Option<usize>) {
        let (_, slot, segment_id, _) = self.locate_key(key);
        let table = &mut self.slots[slot];
        let before = table.wide_bytes();
        let rehash = Rehash { slab: &self.slab, hashing: &self.hashing };
        if let (SegmentId::First, Some(capacity)) = (segment_id, expected) {
            return table.grow_first(capacity, rehash);
        }
        let number = Slot::new(slot as u16 + self.first_slot).expect("within this lane's range");
        let wheels = &mut self.wheels;
        table.grow(segment_id, rehash, &mut |handle, hash| {
            // The entry has been rehashed with SipHash. Timers find entries by hash, so it needs new ones.
            wheels.schedule_each(soonest(Entry::of(&self.slab, handle)), Item::new(number, hash));
        });
        self.wide_bytes += table.wide_bytes();
        self.wide_bytes -= before;
    }

    /// Replaces an entry with a new one for the same key, and returns the old entry.
    #[inline]
    pub fn exchange(&mut self, found: Found, handle: Handle) -> Handle {
        self.uncount(found);
        let old = std::mem::replace(handle_at(&mut self.slots, found), handle);
        self.count(found);
        old
    }

    /// Sets the expiry and trailer of an entry, and moves it to another cell if its size class changes.
    pub fn reshape(&mut self, found: Found, expiry: Option<Due>, trailer: &Trailer) {
        self.uncount(found);
        entry::reshape(&self.slab, handle_at(&mut self.slots, found), expiry, trailer);
        self.count(found);
    }

    /// Changes the expiry of an entry that has one.
    pub fn move_expiry(&mut self, key: &Key<'_>, found: Found, at: Due) {
        let (header, before) = (self.entry(found).header(), self.entry(found).expiry());
        entry::set_expiry(&self.slab, handle_at(&mut self.slots, found), at);
        self.expiry_changed(found.slot(), header.physical(), before, Some(at));
        if !(header.in_wheel() && before.is_some_and(|it| it.precedes(at))) {
            entry::set_header(
                &self.slab,
                handle_at(&mut self.slots, found),
                header.with_in_wheel(true),
            );
            self.schedule(key, at);
        }
    }

    pub fn mark_spilled(&mut self, found: Found, is_spilled: bool) {
        let header = self.entry(found).header().with_spilled(is_spilled);
        entry::set_header(&self.slab, handle_at(&mut self.slots, found), header);
    }

    /// Removes an entry from its table and from all counts, without freeing it or shrinking the table.
    #[inline]
    pub fn detach(&mut self, found: Found) -> Handle {
        self.uncount(found);
        let table = &mut self.slots[found.slot()].segment_mut(found.segment_id()).table;
        let Ok(occupied) = table.get_bucket_entry(found.bucket()) else {
            unreachable!("an entry was found there");
        };
        occupied.remove().0
    }

    /// Detaches an entry, and records its removal in the statistics, keyspace notifications and effect log.
    #[inline]
    pub fn take(&mut self, found: Found, cause: Removal) -> Handle {
        let handle = self.detach(found);
        let entry = Entry::of(&self.slab, &handle);
        if let Some(database) = self.databases.logical(entry.header().physical()) {
            match cause {
                Removal::Deleted => {}
                Removal::Invalidated => {
                    self.stats.invalidated += u64::from(!self.context.is_replaying);
                    self.notices.record(
                        NoticeClasses::EXPIRED,
                        "invalidated",
                        entry.key(),
                        database,
                    );
                }
                Removal::Expired => {
                    self.stats.expired += u64::from(!self.context.is_replaying);
                    self.notices.record(NoticeClasses::EXPIRED, "expired", entry.key(), database);
                }
                Removal::Evicted => {
                    self.stats.evicted += u64::from(!self.context.is_replaying);
                    self.notices.record(NoticeClasses::EVICTED, "evicted", entry.key(), database);
                }
            }
            if self.log.is_read() {
                self.log
                    .record(&Effect::Remove { key: Name { database, bytes: entry.key() }, cause });
            }
        }
        handle
    }

    /// Frees an entry that is in no table.
    #[inline(always)]
    pub fn free(&mut self, handle: Handle) {
        if let Some(large) = entry::free(&self.slab, handle) {
            self.upkeep.defer_free_large(large);
        }
    }

    fn count(&mut self, found: Found) {
        let entry = Entry::of(&self.slab, handle_at(&mut self.slots, found));
        self.tags.count_entry(entry, 1, || weight_of(entry) as isize);
        let counted = Counted::of(entry);
        self.widen_summary(found, counted.summary());
        self.count_in(found.slot(), counted);
    }

    #[inline]
    fn widen_summary(&mut self, found: Found, more: Summary) {
        self.slots[found.slot()].segment_mut(found.segment_id()).widen_summary(more);
    }

    /// Recomputes a segment's `Summary` (its databases and largest entry size) from all its entries. The segment must
    /// not be empty.
    pub fn narrow_summary(&mut self, slot: usize, segment_id: SegmentId) {
        let segment = self.slots[slot].segment_mut(segment_id);
        let summaries = segment.table.iter().map(|it| Summary::of(Entry::of(&self.slab, it)));
        segment.set_summary(summaries.fold(Summary::default(), Summary::union));
    }

    fn uncount(&mut self, found: Found) {
        let entry = Entry::of(&self.slab, handle_at(&mut self.slots, found));
        self.tags.count_entry(entry, -1, || -(weight_of(entry) as isize));
        let counted = Counted::of(entry);
        self.count_out(found.slot(), counted);
    }

    /// Overwrites a string in place, if the new value fits into the cell and the expiry is unchanged. An entry with a
    /// trailer is only overwritten if `keeps_trailer` is set. Returns whether the value was written.
    #[inline(always)]
    pub fn overwrite_string(
        &mut self,
        found: Found,
        payload: &Payload<'_>,
        expiry: Expiry,
        keeps_trailer: bool,
    ) -> bool {
        let handle = handle_at(&mut self.slots, found);
        let used = |clock| self.eviction.used(clock, &mut self.rng);
        let header = Entry::of(&self.slab, handle).header();
        (keeps_trailer || !header.has_trailer())
            && keeps_expiry(header, expiry)
            && entry::overwrite_string(&self.slab, handle, payload, used)
    }

    /// Replaces the dot of an entry that has one.
    #[inline]
    pub fn set_dot(&mut self, found: Found, dot: Dot) {
        entry::set_dot(&self.slab, handle_at(&mut self.slots, found), dot);
    }

    /// Shrinks a segment if it has become sparse or empty.
    #[inline]
    pub fn shrink_if_sparse(&mut self, slot: usize, segment_id: SegmentId) {
        let segment = self.slots[slot].segment(segment_id);
        let empty = segment.table.is_empty();
        if empty || segment.is_sparse() {
            self.shrink(slot, segment_id);
        }
        if empty && self.slots[slot].is_empty() {
            self.occupied[slot / 64] &= !(1 << (slot % 64));
        }
    }

    #[cold]
    fn shrink(&mut self, slot: usize, segment_id: SegmentId) {
        let table = &mut self.slots[slot];
        let before = table.wide_bytes();
        table.shrink(segment_id, Rehash { slab: &self.slab, hashing: &self.hashing });
        self.wide_bytes += table.wide_bytes();
        self.wide_bytes -= before;
    }

    /// Updates the byte counts after an entry's value has changed in place. `before` is its previous `weight_of`.
    pub(crate) fn reweigh(&mut self, found: Found, before: usize) {
        let entry = Entry::of(&self.slab, handle_at(&mut self.slots, found));
        let (bits, weight) = (queue_bits(entry), weight_of(entry));
        self.tags.count_entry(entry, 0, || weight as isize - before as isize);
        let summary = Summary::new(entry.header().physical(), weight);
        self.widen_summary(found, summary);
        self.weight_changed(found.slot(), (bits, before), (bits, weight));
    }
}

/// Whether a write leaves the expiry of an entry, and its timer, as they are.
#[inline(always)]
fn keeps_expiry(header: Header, expiry: Expiry) -> bool {
    match expiry {
        Expiry::Keep => header.has_expiry() == header.in_wheel(),
        Expiry::Never => !header.has_expiry(),
        Expiry::At(_) => false,
    }
}
