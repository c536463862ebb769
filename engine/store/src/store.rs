//! This module defines the `Store` and how it finds, reads, writes and removes one key.

use std::ptr::NonNull;
use std::rc::Rc;

use ringlane_base::{Database, Due, HashSeed, Now, SLOT_COUNT, Slot};
use ringlane_values::types::PackLimits;

use crate::caching::adapter::writes::Plan;
use crate::caching::state::Caching;
use crate::cold::state::Cold;
use crate::compression::state::Compression;
use crate::curve::Sampling;
use crate::databases::Databases;
use crate::eviction::{Eviction, Hands, queue_bits, weight_of};
use crate::expiry::wheel::Item;
use crate::expiry::wheels::Wheels;
use crate::expiry::{has_only_due_fields, is_fielded, soonest};
use crate::loading::Loading;
use crate::maintenance::state::{Defrag, Upkeep};
use crate::memory::slab::{Handle, Slab};
use crate::metadata::Intent;
use crate::notices::{NoticeClasses, Notices};
use crate::pace::Sharing;
use crate::pace::state::Dials;
use crate::regions::Dot;
use crate::regions::rule::{Rule, holds};
use crate::regions::state::{Publication, Regions};
use crate::replication::groups::Groups;
use crate::replication::log::Log;
use crate::replication::shards::{Counted, Shards};
use crate::replication::spills::Spills;
use crate::table::entry::{self, Draft, Entry, Header, Payload};
use crate::table::found::{Found, handle_at};
use crate::table::hashing::Hashing;
use crate::table::segment::TableMemory;
use crate::table::slot_table::{Piece, Rehash, SlotTable};
use crate::table::stored::PlainBuffer;
use crate::table::trailer::Trailer;
use crate::{
    Effect, Expiry, Exported, KEY_BYTES_MAX, Key, Limits, Name, NewValue, Options, OutOfMemory,
    Reads, Removal, Stats, Traces, TypeName, Value, WriteContext,
};

/// One lane's keyspace. Every time is `now`, set once a turn by `begin_turn`.
#[allow(clippy::struct_excessive_bools, reason = "independent facts about it")]
pub struct Store {
    pub(crate) slots: Vec<SlotTable>,
    pub(crate) first_slot: u16,
    pub(crate) slab: Rc<Slab>,
    pub(crate) hashing: Hashing,
    pub(crate) databases: Databases,
    pub(crate) now: Now,
    pub(crate) wheels: Wheels,
    pub(crate) eviction: Eviction,
    pub(crate) hands: Hands,
    pub(crate) dials: Dials,
    /// None while the store keeps to its limit by itself.
    pub(crate) sharing: Option<Sharing>,

    pub(crate) sampling: Sampling,
    pub(crate) upkeep: Upkeep,
    pub(crate) defrag: Defrag,
    pub(crate) limits: Limits,
    /// `set_whole_limit`.
    pub(crate) whole_max: Option<usize>,
    pub(crate) context: WriteContext,
    pub(crate) stats: Stats,
    pub(crate) rng: fastrand::Rng,
    /// A bit for each slot that may have entries of the store's own.
    pub(crate) occupied: Vec<u64>,
    /// Bytes of values outside of the slab.
    pub(crate) outside_bytes: usize,
    /// Bytes of all directories.
    pub(crate) wide_bytes: usize,
    pub(crate) notices: Notices,
    pub(crate) log: Log,
    pub(crate) groups: Groups,
    /// The bits of the effect that was replayed last, if that was an `Effect::Usage`.
    pub(crate) next_usage: Option<u8>,
    pub(crate) shards: Shards,
    pub(crate) spills: Spills,
    pub(crate) loading: Loading,
    pub(crate) pack_limits: PackLimits,
    /// Where packed blocks are changed.
    pub(crate) spare_block: Vec<u8>,
    /// A bit for each pinned slot, whose entries must stay because they are in use elsewhere.
    pub(crate) pinned: Vec<u64>,
    /// `set_excerpt`.
    pub(crate) excerpt: bool,
    /// `set_every_slot`.
    pub(crate) every_slot: bool,

    /// `set_import_mode`.
    pub(crate) import_mode: bool,

    pub(crate) caching: Caching,
    pub(crate) regions: Regions,
    pub(crate) cold: Cold,
    pub(crate) compression: Compression,
    /// The last encoded value that a command has read.
    pub(crate) plain_buffer: PlainBuffer,
}

// SAFETY: the only part that is not `Send` is the shared ownership of the slab, and all its owners
// (the tables) are within this same store, so they move to another thread together.
unsafe impl Send for Store {}

/// What becomes of a write for which nothing can be evicted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Room {
    /// It is refused.
    Asked,
    /// The same, but what the key holds is not evicted for it: the write depends on it.
    Beside,
    /// It is made all the same, since its caller has made room for what it adds. Nor is what the key
    /// holds evicted.
    Forced,
}

/// Where a value is after a write.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Written {
    /// Nowhere: its expiry was past.
    Nowhere,
    At(Found),
    /// Somewhere else than its key was before.
    Elsewhere,
}

impl Written {
    #[inline]
    pub fn is_there(self) -> bool {
        !matches!(self, Self::Nowhere)
    }
}

impl Room {
    fn or(self, refusal: OutOfMemory) -> Result<(), OutOfMemory> {
        match self {
            Self::Asked | Self::Beside => Err(refusal),
            Self::Forced => Ok(()),
        }
    }
}

impl Store {
    /// An empty store. Reserves addresses, but next to no memory, until the first key comes.
    #[allow(clippy::needless_pass_by_value)] // Options are made for one store.
    pub fn new(options: Options) -> Self {
        let slab = Rc::new(Slab::new(options.slots.len()));
        let mut rng = fastrand::Rng::with_seed(options.random_seed);
        Self {
            slots: Self::empty_slots(&slab, options.slots.len()),
            first_slot: options.slots.start,
            hashing: Hashing::new(options.hash_seed, &mut rng),
            databases: Databases::new(options.databases),
            now: Now::default(),
            wheels: Wheels::new(),
            eviction: Eviction::new(),
            hands: Hands::new(options.slots.len()),
            dials: Dials::default(),
            sharing: None,

            sampling: Sampling::default(),
            upkeep: Upkeep::default(),
            defrag: Defrag::default(),
            limits: Limits::default(),
            whole_max: None,
            context: WriteContext::default(),
            stats: Stats::default(),
            rng,
            occupied: vec![0; options.slots.len().div_ceil(64)],
            outside_bytes: 0,
            wide_bytes: 0,
            notices: Notices::default(),
            log: Log::default(),
            groups: Groups::default(),
            next_usage: None,
            shards: Shards::default(),
            spills: Spills::default(),
            loading: Loading::default(),
            pack_limits: PackLimits::default(),
            spare_block: Vec::new(),
            pinned: vec![0; options.slots.len().div_ceil(64)],
            excerpt: false,
            every_slot: options.slots.len() == SLOT_COUNT,

            import_mode: false,

            caching: Caching::default(),
            cold: Cold::default(),
            regions: Regions::new(&options.slots, options.hash_seed),
            compression: Compression::default(),
            plain_buffer: PlainBuffer::default(),
            slab,
        }
    }

    /// An empty store with the same slots, hash seed and packing limits.
    #[must_use]
    pub fn another(&mut self) -> Self {
        let mut other = Self::new(Options {
            hash_seed: self.hash_seed(),
            random_seed: self.rng.u64(..),
            databases: self.databases(),
            slots: self.first_slot..self.first_slot + self.slots.len() as u16,
        });
        other.pack_limits = self.pack_limits;
        other.set_write_policy(self.write_policy().clone());
        other.now = self.now;
        other.import_mode = self.import_mode;
        other
    }

    pub(crate) fn empty_slots(slab: &Rc<Slab>, count: usize) -> Vec<SlotTable> {
        let memory = TableMemory::new(slab);
        (0..count).map(|_| SlotTable::new(&memory)).collect()
    }

    /// Sets the time of everything until the next call. Each clock may jump either way: what goes
    /// by the other does not notice.
    #[inline]
    pub fn begin_turn(&mut self, now: Now) {
        self.now = now;
        self.wheels.advance(now);
        self.compression.begin_turn();
        self.plain_buffer.release();
    }

    #[inline]
    pub fn now(&self) -> Now {
        self.now
    }

    /// The key with its slot and hash.
    #[inline]
    pub fn key<'k>(&self, database: Database, bytes: &'k [u8]) -> Key<'k> {
        Key { bytes, slot: Slot::of(bytes), hash: self.hashing.of_key(bytes), database }
    }

    pub fn hash_seed(&self) -> HashSeed {
        self.hashing.seed()
    }

    #[inline]
    pub(crate) fn slot_index(&self, slot: Slot) -> usize {
        debug_assert!(slot.number() >= self.first_slot, "the slot belongs to another lane");
        slot.index() - usize::from(self.first_slot)
    }

    /// Pins the slot, because its values are in use elsewhere and their changes are still to come. Until `unpin`, none
    /// of its entries is evicted, and an expired one is removed only when it is accessed.
    pub fn pin(&mut self, slot: Slot) {
        self.revoke_copies_in(slot);
        self.set_pinned(self.slot_index(slot), true);
    }

    pub fn unpin(&mut self, slot: Slot) {
        self.set_pinned(self.slot_index(slot), false);
    }

    /// Runs `work` as if these slots were pinned too. It must not pin or unpin any itself.
    pub fn with_pinned(&mut self, slots: impl Iterator<Item = Slot>, work: impl FnOnce(&mut Self)) {
        let before = self.pinned.clone();
        slots.for_each(|slot| self.set_pinned(self.slot_index(slot), true));
        work(self);
        self.pinned = before;
    }

    pub(crate) fn set_pinned(&mut self, slot_index: usize, pinned: bool) {
        let (word, bit) = (&mut self.pinned[slot_index / 64], 1 << (slot_index % 64));
        *word = if pinned { *word | bit } else { *word & !bit };
    }

    #[inline]
    pub(crate) fn is_pinned(&self, slot_index: usize) -> bool {
        self.pinned[slot_index / 64] >> (slot_index % 64) & 1 == 1
    }

    #[inline]
    pub(crate) fn slot_at(&self, index: usize) -> Slot {
        Slot::new(index as u16 + self.first_slot).expect("within this lane's range")
    }

    pub(crate) fn find(&self, key: &Key<'_>) -> Option<Found> {
        self.find_entry(key).map(|(found, _)| found)
    }

    /// Where the key would be: its physical database, the index of its slot, the segment, and the hash that finds it there.
    fn sought(&self, key: &Key<'_>) -> (u8, usize, Piece, u64) {
        let physical = self.databases.physical(key.database);
        let slot = self.slot_index(key.slot);
        let hash = Hashing::placed(key.hash, physical);
        let hardened = || self.hashing.hardened(physical, key.bytes);
        let (piece, hash) = self.slots[slot].piece(hash, hardened);
        (physical, slot, piece, hash)
    }

    /// The key's entry and its place, be its time past or not. Nearly always it is the first whose tag matches.
    #[inline(always)]
    pub(crate) fn find_entry(&self, key: &Key<'_>) -> Option<(Found, Entry<'_>)> {
        let physical = self.databases.physical(key.database);
        let (slot, hash) = (self.slot_index(key.slot), Hashing::placed(key.hash, physical));
        let (piece, segment) = self.slots[slot].plain(hash);
        if let Some((bucket, handle)) = segment.likely(hash) {
            let entry = Entry::of(&self.slab, handle);
            if entry.is(physical, key.bytes) {
                return Some((Found::new(slot, piece, bucket), entry));
            }
        } else if !segment.closed {
            return None;
        }
        self.search(key)
    }

    /// The same among all entries whose tags match, in whichever directory.
    #[cold]
    fn search(&self, key: &Key<'_>) -> Option<(Found, Entry<'_>)> {
        let (physical, slot, piece, hash) = self.sought(key);
        let is_it = |handle: &Handle| Entry::of(&self.slab, handle).is(physical, key.bytes);
        let bucket = self.slots[slot].segment(piece).table.find_bucket_index(hash, is_it)?;
        let found = Found::new(slot, piece, bucket);
        Some((found, self.entry(found)))
    }

    #[inline(always)]
    pub(crate) fn entry(&self, found: Found) -> Entry<'_> {
        let table = &self.slots[found.slot()].segment(found.piece()).table;
        let handle = table.get_bucket(found.bucket()).expect("an entry was found there");
        Entry::of(&self.slab, handle)
    }

    /// Whether an entry has expired or has been invalidated. Neither holds while effects are replayed.
    #[inline(always)]
    pub(crate) fn is_gone(&self, entry: Entry<'_>) -> bool {
        (entry.is_due(self.now) && !self.context.traces.imports)
            || (self.caching.is_invalidated(entry) && !self.context.is_replaying)
    }

    /// Why an entry is gone, if it is.
    pub(crate) fn why_gone(&self, found: Found) -> Option<Removal> {
        let entry = self.entry(found);
        self.is_gone(entry).then(|| {
            if entry.is_due(self.expiry_now()) { Removal::Expired } else { Removal::Invalidated }
        })
    }

    /// Finds the key. An expired or invalidated key is removed and not found.
    pub(crate) fn find_live(&mut self, key: &Key<'_>) -> Option<Found> {
        let (found, entry) = self.find_entry(key)?;
        if self.is_gone(entry) {
            self.meet_due(found);
            return None;
        }
        Some(found)
    }

    /// Whether a replica has a hash under this key that its primary would have removed with its last field.
    #[inline]
    pub(crate) fn has_emptied_hash(&self, key: &Key<'_>) -> bool {
        !self.shards.is_own(self.slot_index(key.slot))
            && !self.context.is_replaying
            && self
                .find_entry(key)
                .is_some_and(|(_, it)| has_only_due_fields(it, self.expiry_now()))
    }

    /// Removes an entry that is gone. On a replica or in import mode it is only hidden until the primary removes it.
    #[cold]
    fn meet_due(&mut self, found: Found) {
        if self.shards.is_own(found.slot())
            && let Some(cause) = self.why_gone(found)
            && !(self.import_mode && cause == Removal::Expired)
        {
            self.remove_found(found, cause);
        }
    }

    #[inline]
    fn set_header(&mut self, found: Found, header: Header) {
        entry::set_header(&self.slab, handle_at(&mut self.slots, found), header);
    }

    /// Finds the key, marks that it was used, counts the hit or miss.
    #[inline(always)]
    pub(crate) fn find_used(&mut self, key: &Key<'_>) -> Option<Entry<'_>> {
        let place = match self.find_entry(key) {
            Some((_, entry)) if !entry.header().has_extras() && !entry.is_due(self.now) => {
                entry.place()
            }
            Some((_, entry)) if !self.is_gone(entry) => {
                let place = entry.place();
                // SAFETY: it has just been found there.
                unsafe { self.note_hit(key, place) };
                place
            }
            other => {
                self.miss(key, other.map(|(due, _)| due));
                return None;
            }
        };
        self.looked_up(key, true);
        // SAFETY: it has just been found there.
        Some(unsafe {
            if self.context.traces.used { self.mark_at(place) } else { Entry::again(place) }
        })
    }

    /// Counts a miss, and removes the key's expired entry if there is one.
    fn miss(&mut self, key: &Key<'_>, due: Option<Found>) {
        if let Some(found) = due {
            self.meet_due(found);
        }
        self.count_miss(key);
    }

    /// Counts a hit or a miss, of a command that has asked for the key without using its value.
    #[inline]
    pub fn looked_up(&mut self, key: &Key<'_>, found: bool) {
        self.sample_read(key, found);
        if found {
            self.stats.reads.hits += 1;
        } else {
            self.stats.reads.misses += 1;
            self.notify(NoticeClasses::KEY_MISS, "keymiss", key);
        }
    }

    /// Sets which metadata commands update from now on. Hits and misses are always counted, and `touch` is always a
    /// use.
    #[inline]
    pub fn set_traces(&mut self, traces: Traces) {
        self.context.traces = traces;
    }

    /// Runs `command` under this context.
    #[inline(always)]
    pub fn with_context<R>(
        &mut self,
        context: WriteContext,
        command: impl FnOnce(&mut Self) -> R,
    ) -> R {
        let outer = self.replace_context(context);
        let result = command(self);
        self.replace_context(outer);
        result
    }

    #[inline(always)]
    pub(crate) fn replace_context(&mut self, context: WriteContext) -> WriteContext {
        std::mem::replace(&mut self.context, context)
    }

    /// Marks that an entry was used, unless reads leave no trace.
    #[inline]
    pub(crate) fn use_entry(&mut self, found: Found) -> Entry<'_> {
        if self.context.traces.used { self.mark(found) } else { self.entry(found) }
    }

    #[inline]
    pub(crate) fn mark(&mut self, found: Found) -> Entry<'_> {
        let place = self.entry(found).place();
        // SAFETY: it stands there.
        unsafe { self.mark_at(place) }
    }

    /// Marks that the entry at a place was used.
    ///
    /// # Safety
    /// An entry of this store stands there.
    #[inline(always)]
    unsafe fn mark_at(&mut self, place: NonNull<u8>) -> Entry<'_> {
        // SAFETY: the caller's word; entries stay where they are while the store is borrowed.
        let entry = unsafe { Entry::again(place) };
        let clock = entry.header().clock();
        let used = self.eviction.used(clock, &mut self.rng);
        if used != clock {
            entry.set_clock(used);
        }
        entry
    }

    /// The value; a use, counted as a hit or a miss.
    #[inline]
    pub fn get(&mut self, key: &Key<'_>) -> Option<Value<'_>> {
        let place = self.find_used(key)?.place();
        // SAFETY: it has just been found there.
        unsafe { Entry::again(place).plain().or_else(|| self.read_encoded_hit(key, place)) }
    }

    /// The value that is about to be changed; a use, but as in Redis no hit and no miss.
    #[inline]
    pub fn get_to_change(&mut self, key: &Key<'_>) -> Option<Value<'_>> {
        let found = self.find_live(key)?;
        let place = self.use_entry(found).place();
        // SAFETY: it has just been found there.
        unsafe { self.read_at(key, place) }
    }

    /// The value, leaving no trace.
    #[inline]
    pub fn peek(&mut self, key: &Key<'_>) -> Option<Value<'_>> {
        let found = self.find_live(key)?;
        self.read(key, found)
    }

    /// Whether the key exists; a use, counted as a hit or a miss.
    #[inline]
    pub fn contains(&mut self, key: &Key<'_>) -> bool {
        self.find_used(key).is_some() && !self.has_emptied_hash(key)
    }

    /// Marks a use; whether the key exists.
    pub fn touch(&mut self, key: &Key<'_>) -> bool {
        let Some(found) = self.find_live(key) else { return false };
        if self.mark(found).header().has_extras() {
            self.slide(key);
        }
        true
    }

    /// The key's expiry, if it has one; None if there is no such key.
    pub fn expiry(&mut self, key: &Key<'_>) -> Option<Option<Due>> {
        let found = self.find_live(key).filter(|_| !self.has_emptied_hash(key))?;
        Some(self.entry(found).expiry())
    }

    /// Sets value and expiry, whatever was there. An expiry that is due already removes the key.
    ///
    /// # Errors
    /// `OutOfMemory`: nothing changed, but for evictions that did not suffice.
    pub fn set(
        &mut self,
        key: &Key<'_>,
        value: NewValue<'_>,
        expiry: Expiry,
    ) -> Result<(), OutOfMemory> {
        self.put(key, Payload::of(value), expiry)
    }

    #[inline(always)]
    pub(crate) fn put(
        &mut self,
        key: &Key<'_>,
        payload: Payload<'_>,
        expiry: Expiry,
    ) -> Result<(), OutOfMemory> {
        let is_hash = payload.type_name() == TypeName::Hash;
        let (written, follow_up) = self.write(key, payload, expiry, Room::Asked)?;
        if is_hash && written.is_there() {
            self.schedule_fields_of(key);
        }
        self.record_written(key, written, follow_up);
        Ok(())
    }

    /// `put` without its effect.
    #[inline(always)]
    pub(crate) fn write(
        &mut self,
        key: &Key<'_>,
        payload: Payload<'_>,
        expiry: Expiry,
        room: Room,
    ) -> Result<(Written, FollowUp), OutOfMemory> {
        let found = self.find_live(key);
        self.write_over(key, found, payload, expiry, room)
    }

    /// `write` to where the key has just been found alive, or not at all.
    #[inline(always)]
    pub(crate) fn write_over(
        &mut self,
        key: &Key<'_>,
        found: Option<Found>,
        payload: Payload<'_>,
        expiry: Expiry,
        room: Room,
    ) -> Result<(Written, FollowUp), OutOfMemory> {
        if let Some(found) = found
            && let Some(follow_up) = self.write_value_alone(key, found, &payload, expiry)
        {
            return Ok((Written::At(found), follow_up));
        }
        if self.needs_plan(found) {
            return self.write_with(key, found, payload, (expiry, Intent::PLAIN), room);
        }
        Ok((self.write_entry(key, found, payload, (expiry, None), room)?, FollowUp::default()))
    }

    /// `write_over` with metadata.
    #[inline(never)]
    pub(crate) fn write_with(
        &mut self,
        key: &Key<'_>,
        found: Option<Found>,
        payload: Payload<'_>,
        (expiry, intent): (Expiry, Intent<'_>),
        room: Room,
    ) -> Result<(Written, FollowUp), OutOfMemory> {
        let (expiry, trailer, follow_up) = self.plan(key, found, expiry, intent);
        let expiry = expiry.map_or(Expiry::Never, Expiry::At);
        Ok((self.write_entry(key, found, payload, (expiry, Some(&trailer)), room)?, follow_up))
    }

    /// Returns the expiry and the trailer of a write. The trailer must be stored before the next one is made.
    pub(crate) fn plan(
        &mut self,
        key: &Key<'_>,
        found: Option<Found>,
        expiry: Expiry,
        intent: Intent<'_>,
    ) -> (Option<Due>, Trailer, FollowUp) {
        let old = found.map(|found| self.entry(found).trailer()).unwrap_or_default();
        if let (Intent::RateLimit, Some(found)) = (intent, found) {
            self.retire_dot(found);
        }
        let Plan { expiry, mut trailer, is_new, shared_class } =
            self.plan_metadata(key, (found, &old), expiry, intent);
        let mut follow_up = FollowUp { has_new_metadata: is_new, publication: None };
        if let Some(class) = shared_class {
            follow_up.publication =
                self.plan_for_regions(key, class, found.map(|_| &old), &mut trailer);
            follow_up.has_new_metadata |= trailer != old;
        }
        (expiry, trailer, follow_up)
    }

    /// Writes a string over another in its cell. Returns None instead if anything else about the key has to change.
    #[inline(always)]
    fn write_value_alone(
        &mut self,
        key: &Key<'_>,
        found: Found,
        payload: &Payload<'_>,
        expiry: Expiry,
    ) -> Option<FollowUp> {
        if self.entry(found).header().has_trailer()
            | self.caching.affects_writes()
            | self.context.traces.updated
            | self.compression.is_on()
        {
            if self.compression.is_on() && self.is_compressible(key, payload) {
                return None;
            }
            if !self.keeps_trailer(key, found) {
                return self
                    .caching
                    .has_regions()
                    .then(|| self.write_value_and_dot(key, found, payload, expiry))?;
            }
        }
        self.overwrite_string(found, payload, expiry).then(FollowUp::default)
    }

    /// Writes a string over another, if it fits into the cell and the expiry stays. Returns whether it did.
    #[inline(always)]
    pub(crate) fn overwrite_string(
        &mut self,
        found: Found,
        payload: &Payload<'_>,
        expiry: Expiry,
    ) -> bool {
        let handle = handle_at(&mut self.slots, found);
        let used = |clock| self.eviction.used(clock, &mut self.rng);
        keeps_expiry(Entry::of(&self.slab, handle).header(), expiry)
            && entry::overwrite_string(&self.slab, handle, payload, used)
    }

    /// Replaces the dot of an entry that has one.
    #[inline]
    pub(crate) fn set_dot(&mut self, found: Found, dot: Dot) {
        entry::set_dot(&self.slab, handle_at(&mut self.slots, found), dot);
    }

    /// The same for a key that travels to other regions.
    #[inline(never)]
    fn write_value_and_dot(
        &mut self,
        key: &Key<'_>,
        found: Found,
        payload: &Payload<'_>,
        expiry: Expiry,
    ) -> Option<FollowUp> {
        let class = self.class_that_keeps_layout(key, found)?;
        if !self.overwrite_string(found, payload, expiry) {
            return None;
        }
        let publication = self.plan_publication(key, class, true);
        if let Some(dot) = publication.dot() {
            self.set_dot(found, dot);
        }
        Some(FollowUp {
            has_new_metadata: publication.dot().is_some(),
            publication: Some(publication),
        })
    }

    /// `write_over` of any value with any times.
    #[inline(always)]
    pub(crate) fn write_entry(
        &mut self,
        key: &Key<'_>,
        found: Option<Found>,
        payload: Payload<'_>,
        metadata: (Expiry, Option<&Trailer>),
        room: Room,
    ) -> Result<Written, OutOfMemory> {
        if self.compression.is_on() {
            return self.write_compressed(key, found, payload, metadata, room);
        }
        self.write_payload(key, found, payload, metadata, room)
    }

    /// `write_entry` of a value in the form in which it is stored.
    pub(crate) fn write_payload(
        &mut self,
        key: &Key<'_>,
        found: Option<Found>,
        payload: Payload<'_>,
        (expiry, trailer): (Expiry, Option<&Trailer>),
        room: Room,
    ) -> Result<Written, OutOfMemory> {
        let old = found.map(|found| self.entry(found));
        let old_expiry = old.and_then(Entry::expiry);
        let expiry = expiry.or_kept(old_expiry);
        if expiry.is_some_and(|at| at.is_due(self.now)) && !self.context.traces.imports {
            if let Some(found) = found {
                self.remove_found(found, Removal::Deleted);
            }
            return Ok(Written::Nowhere);
        }
        let physical = self.databases.physical(key.database);
        let (Some(found), Some(old)) = (found, old) else {
            self.insert(key, payload, (expiry, trailer), room)?;
            return Ok(Written::Elsewhere);
        };
        let (fielded, header) = (is_fielded(old), old.header());
        let scheduled = header.in_wheel()
            && expiry.is_some_and(|at| old_expiry.is_some_and(|before| before.precedes(at)));
        let is_hash = payload.type_name() == TypeName::Hash;
        let draft = Draft {
            physical,
            key: key.bytes,
            payload,
            expiry,
            trailer,
            clock: self.eviction.used(header.clock(), &mut self.rng),
            in_wheel: expiry.is_some(),
        };
        let handle = handle_at(&mut self.slots, found);
        match entry::overwrite(&self.slab, handle, draft) {
            Ok(()) => {
                self.cold.entry_came(found.slot(), Entry::of(&self.slab, handle));
                self.expiry_changed(found.slot(), physical, (old_expiry, expiry));
                if let (Some(at), false) = (expiry, scheduled) {
                    self.schedule(key, at);
                }
                let now_fielded = is_hash && is_fielded(self.entry(found));
                self.fields_changed(found.slot(), physical, (fielded, now_fielded));
                Ok(Written::At(found))
            }
            Err(draft) => self.replace(key, found, draft, scheduled, room),
        }
    }

    /// Writes an existing key into a cell of another class.
    fn replace(
        &mut self,
        key: &Key<'_>,
        found: Found,
        draft: Draft<'_>,
        scheduled: bool,
        room: Room,
    ) -> Result<Written, OutOfMemory> {
        if key.bytes.len() > KEY_BYTES_MAX {
            return Err(OutOfMemory);
        }
        let (bytes, charged) = (draft.bytes(), draft.payload.charged());
        let found = if self.has_room(bytes, charged, 0) {
            Some(found)
        } else {
            let made = match room {
                Room::Beside | Room::Forced => self.make_room_beside(found.slot(), bytes, charged),
                Room::Asked => self.make_room(bytes, charged, 0),
            };
            made.or_else(|refusal| room.or(refusal))?;
            // Making room may have evicted this very key.
            self.find(key)
        };
        let expiry = draft.expiry;
        let scheduled = scheduled && found.is_some();
        let handle = draft.place(&self.slab).map_err(|_| OutOfMemory)?;
        self.count_encoded(&handle, 1);
        if let Some(found) = found {
            self.replace_entry(found, handle);
        } else {
            self.add(key, handle);
        }
        if let (Some(at), false) = (expiry, scheduled) {
            self.schedule(key, at);
        }
        Ok(found.map_or(Written::Elsewhere, Written::At))
    }

    fn insert(
        &mut self,
        key: &Key<'_>,
        payload: Payload<'_>,
        (expiry, trailer): (Option<Due>, Option<&Trailer>),
        room: Room,
    ) -> Result<(), OutOfMemory> {
        if key.bytes.len() > KEY_BYTES_MAX {
            return Err(OutOfMemory);
        }
        if self.import_mode {
            self.remove_hidden(key);
        }
        let physical = self.databases.physical(key.database);
        let clock = if self.shards.is_own(self.slot_index(key.slot)) {
            self.eviction.newborn(Hashing::placed(key.hash, physical), &mut self.stats)
        } else {
            self.eviction.replica_bits()
        };
        let draft = Draft {
            physical,
            key: key.bytes,
            payload,
            expiry,
            trailer,
            clock,
            in_wheel: expiry.is_some(),
        };
        self.make_room(draft.bytes(), draft.payload.charged(), 1)
            .or_else(|refusal| room.or(refusal))?;
        let handle = draft.place(&self.slab).map_err(|_| OutOfMemory)?;
        self.count_encoded(&handle, 1);
        self.add(key, handle);
        self.notify(NoticeClasses::NEW, "new", key);
        if let Some(at) = expiry {
            self.schedule(key, at);
        }
        Ok(())
    }

    /// Puts a new entry into the table and into all accounts.
    pub(crate) fn add(&mut self, key: &Key<'_>, handle: Handle) {
        let entry = Entry::of(&self.slab, &handle);
        let counted = Counted::of(entry);
        self.caching.count(entry, 1, || weight_of(entry) as isize);
        let physical = self.databases.physical(key.database);
        let hash = Hashing::placed(key.hash, physical);
        let slot = self.slot_index(key.slot);
        self.cold.entry_came(slot, entry);
        let is_own = self.count_in(slot, counted);
        self.occupied[slot / 64] |= u64::from(is_own) << (slot % 64);
        self.upkeep.stuck = false;
        loop {
            let hardened = || self.hashing.hardened(physical, key.bytes);
            let (piece, placed) = self.slots[slot].piece(hash, hardened);
            if !self.slots[slot].segment(piece).is_full() {
                self.slots[slot].segment_mut(piece).insert(placed, handle);
                return;
            }
            // Once as a rule; again if a split left this half full.
            self.grow(slot, piece);
        }
    }

    #[cold]
    fn grow(&mut self, slot: usize, piece: Piece) {
        let expected = self.expected_capacity(self.slots[slot].segment(piece).table.len());
        let table = &mut self.slots[slot];
        let before = table.wide_bytes();
        let rehash = Rehash { slab: &self.slab, hashing: &self.hashing };
        if let (Piece::First, Some(capacity)) = (piece, expected) {
            return table.grow_first(capacity, rehash);
        }
        let number = Slot::new(slot as u16 + self.first_slot).expect("within this lane's range");
        let wheels = &mut self.wheels;
        table.grow(piece, rehash, &mut |handle, hash| {
            // Its timers can no longer find it by the old hash.
            wheels.schedule_each(soonest(Entry::of(&self.slab, handle)), Item::new(number, hash));
        });
        self.wide_bytes += table.wide_bytes();
        self.wide_bytes -= before;
    }

    /// Makes a segment smaller that has become sparse.
    #[inline]
    pub(crate) fn tidy(&mut self, slot: usize, piece: Piece) {
        let segment = self.slots[slot].segment(piece);
        let empty = segment.table.is_empty();
        if empty || segment.is_sparse() {
            self.shrink(slot, piece);
        }
        if empty && self.slots[slot].len() == 0 {
            self.occupied[slot / 64] &= !(1 << (slot % 64));
        }
    }

    #[cold]
    fn shrink(&mut self, slot: usize, piece: Piece) {
        let table = &mut self.slots[slot];
        let before = table.wide_bytes();
        table.shrink(piece, Rehash { slab: &self.slab, hashing: &self.hashing });
        self.wide_bytes += table.wide_bytes();
        self.wide_bytes -= before;
    }

    /// Puts an item for this key into the wheel of the clock that it is due by.
    pub(crate) fn schedule(&mut self, key: &Key<'_>, at: Due) {
        let (_, slot, _, hash) = self.sought(key);
        if !self.shards.is_own(slot) {
            // A replica expires nothing until it is promoted.
            return;
        }
        self.upkeep.stuck = false;
        self.wheels.schedule(at, Item::new(key.slot, hash));
    }

    /// What the entry counts for: its cell and its value outside.
    pub(crate) fn weight(&self, found: Found) -> usize {
        weight_of(self.entry(found))
    }

    /// Takes an entry out of every account but the table.
    pub(crate) fn forget(&mut self, found: Found) {
        let entry = Entry::of(&self.slab, handle_at(&mut self.slots, found));
        self.caching.count(entry, -1, || -(weight_of(entry) as isize));
        let counted = Counted::of(entry);
        self.cold.entry_went(found.slot(), entry);
        if entry.header().is_spilled() {
            self.count_marked(found, false);
        }
        self.count_out(found.slot(), counted);
    }

    /// Undoes `forget` for an entry that has been replaced or reshaped.
    pub(crate) fn remember(&mut self, found: Found) {
        let entry = Entry::of(&self.slab, handle_at(&mut self.slots, found));
        self.caching.count(entry, 1, || weight_of(entry) as isize);
        let counted = Counted::of(entry);
        self.cold.entry_came(found.slot(), entry);
        if entry.header().is_spilled() {
            self.count_marked(found, true);
        }
        self.count_in(found.slot(), counted);
    }

    /// Updates the accounts of an entry whose value has changed in place, and whose weight was `before`.
    pub(crate) fn reweigh(&mut self, found: Found, before: usize) {
        let entry = Entry::of(&self.slab, handle_at(&mut self.slots, found));
        let (bits, weight) = (queue_bits(entry), weight_of(entry));
        self.caching.count(entry, 0, || weight as isize - before as isize);
        self.cold.entry_came(found.slot(), entry);
        self.weight_changed(found.slot(), (bits, before), (bits, weight));
    }

    /// Removes the entry, records that, and shrinks its segment if few entries are left.
    #[inline]
    pub(crate) fn remove_found(&mut self, found: Found, cause: Removal) {
        self.take_found(found, cause);
        self.tidy(found.slot(), found.piece());
    }

    /// Removes the entry and records that. The table's layout stays the same, so a scan can continue.
    pub(crate) fn take_found(&mut self, found: Found, cause: Removal) {
        self.note_removal(found, cause);
        self.note_region_removal(found, cause);
        self.forget(found);
        let table = &mut self.slots[found.slot()].segment_mut(found.piece()).table;
        let Ok(occupied) = table.get_bucket_entry(found.bucket()) else {
            unreachable!("an entry was found there");
        };
        let (handle, _) = occupied.remove();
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
        self.free_entry(handle);
    }

    /// Sets, changes or (None) removes the expiry; whether there was such a key. One that is due
    /// already removes the key.
    pub fn set_expiry(&mut self, key: &Key<'_>, expiry: Option<Due>) -> bool {
        let Some(found) = self.find_live(key) else { return false };
        let entry = self.entry(found);
        let (header, old) = (entry.header(), entry.expiry());
        let physical = header.physical();
        match (old, expiry) {
            (_, Some(at)) if at.is_due(self.now) && !self.context.traces.imports => {
                self.delete_found(key, found, Removal::Deleted);
                self.note_written(key);
                return true;
            }
            (None, None) => return true,
            _ if header.has_extras() && !self.context.is_replaying => {
                self.set_expiry_with_extras(key, found, expiry);
                self.publish_expiry(key, (old, expiry));
                self.sample_write(key);
                return true;
            }
            (Some(before), Some(at)) => {
                let handle = handle_at(&mut self.slots, found);
                entry::set_expiry(&self.slab, handle, at);
                self.expiry_changed(found.slot(), physical, (old, expiry));
                if !header.in_wheel() || !before.precedes(at) {
                    self.set_header(found, header.with_in_wheel(true));
                    self.schedule(key, at);
                }
            }
            (Some(_), None) => self.reshape(found, None, &entry.trailer()),
            (None, Some(at)) => {
                let bytes = entry.bytes() + size_of::<u64>();
                // The key is smaller than the limit. If nothing can be evicted, it may exceed the limit by these few
                // bytes.
                let _ = self.make_room(bytes, 0, 0);
                // Making room may have evicted this very key, which is already recorded.
                let Some(found) = self.find(key) else { return true };
                self.reshape(found, expiry, &self.entry(found).trailer());
                self.schedule(key, at);
            }
        }
        self.revoke_copy(key);
        self.sample_write(key);
        if self.log.is_read() {
            self.log.record(&Effect::Expire { key: (*key).into(), expiry });
        }
        self.publish_expiry(key, (old, expiry));
        true
    }

    /// Gives the entry this expiry and trailer: in another cell, unless they fit.
    pub(crate) fn reshape(&mut self, found: Found, expiry: Option<Due>, trailer: &Trailer) {
        self.forget(found);
        entry::reshape(&self.slab, handle_at(&mut self.slots, found), expiry, trailer);
        self.remember(found);
    }

    /// Removes the key and returns whether it existed. `cause` appears in the effect and the statistics.
    #[inline]
    pub fn remove(&mut self, key: &Key<'_>, cause: Removal) -> bool {
        let is_by_client = matches!(cause, Removal::Deleted | Removal::Invalidated);
        let Some(found) = (if is_by_client { self.find_live(key) } else { self.find(key) }) else {
            if is_by_client {
                self.note_absent(key);
                if holds(Rule::AbsentDeleteLeavesTombstone) {
                    self.publish_deletion(key);
                }
            }
            return false;
        };
        if is_by_client {
            self.delete_found(key, found, cause);
            self.note_written(key);
        } else {
            self.remove_found(found, cause);
            self.sample_write(key);
        }
        true
    }

    /// A copy of value and times; a blob is shared.
    pub fn export(&mut self, key: &Key<'_>) -> Option<Exported> {
        let found = self.find_live(key)?;
        self.exported(key, found)
    }

    /// Sets value and times to those of `exported`, whatever was there.
    pub fn import(&mut self, key: &Key<'_>, exported: &Exported) -> Result<(), OutOfMemory> {
        let expiry = exported.expiry.map_or(Expiry::Never, Expiry::At);
        let intent = Intent::Exact(exported.metadata.as_deref());
        self.with_hidden_keys(|store| {
            store.with_payload(&exported.value, |store, payload| {
                store.put_with(key, payload, expiry, intent)
            })
        })
    }

    pub fn stats(&self) -> &Stats {
        &self.stats
    }

    /// Hits and misses so far.
    #[inline]
    pub fn reads(&self) -> Reads {
        self.stats.reads
    }

    /// Resets the hit and miss counters to these values, because a command will run again and count its reads again.
    pub fn set_reads(&mut self, reads: Reads) {
        self.stats.reads = reads;
    }

    /// So many more, which another store has counted for this one.
    pub fn add_reads(&mut self, reads: Reads) {
        self.stats.reads.hits += reads.hits;
        self.stats.reads.misses += reads.misses;
    }

    pub fn reset_stats(&mut self) {
        self.restart_counted();
        self.caching.reset_counts();
        self.regions.reset_counts();
        self.stats = Stats::default();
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

impl Drop for Store {
    fn drop(&mut self) {
        // Entries in the slab go with it; values outside must be dropped one by one.
        if self.outside_bytes > 0 || self.upkeep.has_deferred_free() {
            self.free_everything();
        }
    }
}

/// What a write has left to be done once its own effect has been recorded.
#[derive(Clone, Copy, Default)]
#[must_use]
pub(crate) struct FollowUp {
    /// The key's metadata has changed, or its expiry in a way that a replica cannot derive.
    pub has_new_metadata: bool,
    /// What other regions must be told.
    pub publication: Option<Publication>,
}
