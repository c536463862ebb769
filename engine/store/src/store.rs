//! This module defines the `Store` and how it finds, reads, writes and removes one key.

use std::ops::Deref;

use ringlane_base::{Due, Now, Slot};
use ringlane_caching::Caching;
use ringlane_caching::operations::writes::Plan;
use ringlane_cold::Cold;
use ringlane_compression::Compression;
use ringlane_entries::classes::class::RegionMode;
use ringlane_entries::effects::regions::Change;
use ringlane_entries::memory::slab::Handle;
use ringlane_entries::metadata::Intent;
use ringlane_entries::table::entry::Draft;
use ringlane_entries::table::stored::PlainBuffer;
use ringlane_entries::table::trailer::Trailer;
use ringlane_entries::{Detail, Entries, Entry, Found, IfFull, NoticeClasses, Payload, Written};
use ringlane_regions::Regions;
use ringlane_regions::state::Publication;
use ringlane_regions::{Rule, holds};

use crate::curve::Sampling;
use crate::loading::Loading;
use crate::marking::Marking;
use crate::pace::state::Dials;
use crate::replication::spills::Spills;
use crate::{
    Effect, Expiry, Exported, KEY_BYTES_MAX, Key, NewValue, Options, OutOfMemory, Removal, Stats,
    TypeName, Value, WriteContext,
};

/// One lane's keyspace. Every time is `now`, which `begin_turn` sets once a turn.
///
/// It dereferences to its entries, but only for reading. Every change goes through the store, so that the features learn of it.
pub struct Store {
    pub(crate) entries: Entries,
    pub(crate) marking: Marking,
    /// Upkeep is evicting to restore the reserve for writes.
    pub(crate) is_restoring_reserve: bool,
    pub(crate) syncs_begun: u64,
    pub(crate) dials: Dials,
    pub(crate) sampling: Sampling,
    /// The bits of the effect that was replayed last, if that was an `Effect::Usage`.
    pub(crate) next_usage: Option<u8>,
    pub(crate) spills: Spills,
    pub(crate) loading: Loading,
    pub(crate) caching: Caching,
    pub(crate) regions: Regions,
    pub(crate) cold: Cold,
    pub(crate) compression: Compression,
    /// The last encoded value that a command has read.
    pub(crate) plain_buffer: PlainBuffer,
}

impl Deref for Store {
    type Target = Entries;

    #[inline(always)]
    fn deref(&self) -> &Entries {
        &self.entries
    }
}

impl Store {
    /// An empty store. Reserves addresses, but next to no memory, until the first key comes.
    #[allow(clippy::needless_pass_by_value)] // Options are made for one store.
    pub fn new(options: Options) -> Self {
        Self {
            entries: Entries::new(&options),
            marking: Marking::default(),
            is_restoring_reserve: false,
            syncs_begun: 0,
            dials: Dials::default(),
            sampling: Sampling::default(),
            next_usage: None,
            spills: Spills::default(),
            loading: Loading::default(),
            caching: Caching::default(),
            regions: Regions::new(&options.slots, options.hash_seed),
            cold: Cold::default(),
            compression: Compression::default(),
            plain_buffer: PlainBuffer::default(),
        }
    }

    /// An empty store with the same slots, hash seed and packing limits.
    #[must_use]
    pub fn another(&mut self) -> Self {
        let mut other = Self::new(Options {
            hash_seed: self.hash_seed(),
            random_seed: self.entries.rng().u64(..),
            databases: self.databases(),
            slots: self.first_slot()..self.first_slot() + self.slot_count() as u16,
        });
        other.set_pack_limits(*self.pack_limits());
        other.set_write_policy(self.write_policy().clone());
        other.entries.set_now(self.now());
        other.set_import_mode(self.import_mode());
        other
    }

    /// Sets the time of everything until the next call. Each clock may jump either way: what goes
    /// by the other does not notice.
    #[inline]
    pub fn begin_turn(&mut self, now: Now) {
        self.entries.set_now(now);
        self.compression.begin_turn();
        self.plain_buffer.release();
    }

    /// Pins the slot, because its values are in use elsewhere and their changes are still to come. Until `unpin`, none
    /// of its entries is evicted, and an expired one is removed only when it is accessed.
    pub fn pin(&mut self, slot: Slot) {
        self.revoke_copies_in(slot);
        self.entries.set_pinned(self.slot_index(slot), true);
    }

    /// Runs `work` as if these slots were pinned too. It must not pin or unpin any itself.
    pub fn with_pinned(&mut self, slots: impl Iterator<Item = Slot>, work: impl FnOnce(&mut Self)) {
        let before = self.pinned().to_vec();
        slots.for_each(|slot| self.entries.set_pinned(self.slot_index(slot), true));
        work(self);
        self.entries.pinned_mut().copy_from_slice(&before);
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

    /// Removes an entry that is gone. On a replica or in import mode it is only hidden until the primary removes it.
    #[cold]
    fn meet_due(&mut self, found: Found) {
        if self.is_own(found.slot())
            && let Some(cause) = self.why_gone(found)
            && !(self.import_mode() && cause == Removal::Expired)
        {
            self.remove_found(found, cause);
        }
    }

    /// Finds the key, marks that it was used, counts the hit or miss.
    #[inline(always)]
    pub(crate) fn find_used(&mut self, key: &Key<'_>) -> Option<Entry<'_>> {
        let place = match self.find_entry(key) {
            Some((_, entry)) if !entry.header().has_extras() && !entry.is_due(self.now()) => {
                entry.place()
            }
            Some((_, entry)) if !self.is_gone(entry) => {
                let place = entry.place();
                // SAFETY: it has just been found there, and a new expiry does not move it.
                if self.count_hit(unsafe { Entry::again(place) }) {
                    self.slide(key);
                }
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
            if self.context().traces.used {
                self.entries.mark_at(place)
            } else {
                Entry::again(place)
            }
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
            self.entries.stats_mut().reads.hits += 1;
        } else {
            self.entries.stats_mut().reads.misses += 1;
            self.entries.notify(NoticeClasses::KEY_MISS, "keymiss", key);
        }
    }

    /// Runs `command` under this context.
    #[inline(always)]
    pub fn with_context<R>(
        &mut self,
        context: WriteContext,
        command: impl FnOnce(&mut Self) -> R,
    ) -> R {
        let outer = self.entries.replace_context(context);
        let result = command(self);
        self.entries.replace_context(outer);
        result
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
        let place = self.entries.use_entry(found).place();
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
        if self.entries.mark(found).header().has_extras() {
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
        let (written, follow_up) = self.write(key, payload, expiry, IfFull::Asked)?;
        if is_hash && written.is_there() {
            self.entries.schedule_fields_of(key);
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
        room: IfFull,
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
        room: IfFull,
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
        room: IfFull,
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
            | self.affects_writes()
            | self.context().traces.updated
            | self.compression.is_on()
        {
            if self.compression.is_on() && self.is_compressible(key, payload) {
                return None;
            }
            if !self.keeps_trailer(key, found) {
                return self
                    .has_regions()
                    .then(|| self.write_value_and_dot(key, found, payload, expiry))?;
            }
        }
        self.entries.overwrite_string(found, payload, expiry).then(FollowUp::default)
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
        if !self.entries.overwrite_string(found, payload, expiry) {
            return None;
        }
        let publication = self.plan_publication(key, class, true);
        if let Some(dot) = publication.dot() {
            self.entries.set_dot(found, dot);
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
        room: IfFull,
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
        room: IfFull,
    ) -> Result<Written, OutOfMemory> {
        let expiry = expiry.or_kept(found.and_then(|found| self.entry(found).expiry()));
        if expiry.is_some_and(|at| at.is_due(self.now())) && !self.context().traces.imports {
            if let Some(found) = found {
                self.remove_found(found, Removal::Deleted);
            }
            return Ok(Written::Nowhere);
        }
        let Some(found) = found else {
            self.insert(key, payload, (expiry, trailer), room)?;
            return Ok(Written::Elsewhere);
        };
        match self.entries.overwrite(key, found, payload, (expiry, trailer)) {
            Ok(()) => {
                self.note_new_value(found);
                Ok(Written::At(found))
            }
            Err((draft, scheduled)) => self.replace(key, found, draft, scheduled, room),
        }
    }

    /// Writes an existing key into a cell of another class.
    fn replace(
        &mut self,
        key: &Key<'_>,
        found: Found,
        draft: Draft<'_>,
        scheduled: bool,
        room: IfFull,
    ) -> Result<Written, OutOfMemory> {
        if key.bytes.len() > KEY_BYTES_MAX {
            return Err(OutOfMemory);
        }
        let (bytes, charged) = (draft.bytes(), draft.payload.charged());
        let found = if self.has_room(bytes, charged, 0) {
            Some(found)
        } else {
            let made = match room {
                IfFull::Beside | IfFull::Forced => {
                    self.make_room_beside(found.slot(), bytes, charged)
                }
                IfFull::Asked => self.make_room(bytes, charged, 0),
            };
            made.or_else(|refusal| room.or(refusal))?;
            // Making room may have evicted this very key.
            self.find(key)
        };
        let expiry = draft.expiry;
        let scheduled = scheduled && found.is_some();
        let handle = draft.place(self.entries.slab()).map_err(|_| OutOfMemory)?;
        self.count_encoded(&handle, 1);
        if let Some(found) = found {
            self.replace_entry(found, handle);
        } else {
            self.add(key, handle);
        }
        if let (Some(at), false) = (expiry, scheduled) {
            self.entries.schedule(key, at);
        }
        Ok(found.map_or(Written::Elsewhere, Written::At))
    }

    fn insert(
        &mut self,
        key: &Key<'_>,
        payload: Payload<'_>,
        (expiry, trailer): (Option<Due>, Option<&Trailer>),
        room: IfFull,
    ) -> Result<(), OutOfMemory> {
        if key.bytes.len() > KEY_BYTES_MAX {
            return Err(OutOfMemory);
        }
        if self.import_mode() {
            self.remove_hidden(key);
        }
        let draft = self.entries.draft_new(key, payload, (expiry, trailer));
        self.make_room(draft.bytes(), draft.payload.charged(), 1)
            .or_else(|refusal| room.or(refusal))?;
        let handle = draft.place(self.entries.slab()).map_err(|_| OutOfMemory)?;
        self.count_encoded(&handle, 1);
        self.add(key, handle);
        self.entries.notify(NoticeClasses::NEW, "new", key);
        if let Some(at) = expiry {
            self.entries.schedule(key, at);
        }
        Ok(())
    }

    /// Puts a new entry into the table and into all accounts.
    pub(crate) fn add(&mut self, key: &Key<'_>, mut handle: Handle) {
        if self.cold.is_on() {
            self.cold.note_entry(
                self.entries.slot_index(key.slot),
                Entry::of(self.entries.slab(), &handle),
            );
        }
        // The table grows once as a rule, and again if a split has left this half full.
        while let Err(returned) = self.entries.insert(key, handle) {
            handle = returned;
            self.grow(key);
        }
    }

    #[cold]
    fn grow(&mut self, key: &Key<'_>) {
        self.entries.grow_segment(key, self.expected_capacity(self.segment_len(key)));
    }

    /// Takes an entry out of the account of spilled values, before it is replaced, reshaped or removed.
    #[inline]
    pub(crate) fn before_change(&mut self, found: Found) {
        if self.spills.is_used() && self.entry(found).header().is_spilled() {
            self.count_marked(found, false);
        }
    }

    /// Undoes `before_change`.
    #[inline]
    pub(crate) fn after_change(&mut self, found: Found) {
        self.note_new_value(found);
        if self.spills.is_used() && self.entry(found).header().is_spilled() {
            self.count_marked(found, true);
        }
    }

    /// Tells the cold file that an entry may have a value to spill.
    #[inline]
    pub(crate) fn note_new_value(&mut self, found: Found) {
        if self.cold.is_on() {
            self.cold.note_entry(found.slot(), self.entries.entry(found));
        }
    }

    /// Removes the entry, records that, and shrinks its segment if few entries are left.
    #[inline]
    pub(crate) fn remove_found(&mut self, found: Found, cause: Removal) {
        self.take_found(found, cause);
        self.entries.tidy(found.slot(), found.piece());
    }

    /// Removes the entry and records that. The table's layout stays the same, so a scan can continue.
    pub(crate) fn take_found(&mut self, found: Found, cause: Removal) {
        self.note_removal(found, cause);
        self.note_region_removal(found, cause);
        self.before_change(found);
        let handle = self.entries.take(found, cause);
        self.free_entry(handle);
    }

    /// Sets, changes or (None) removes the expiry; whether there was such a key. One that is due
    /// already removes the key.
    pub fn set_expiry(&mut self, key: &Key<'_>, expiry: Option<Due>) -> bool {
        let Some(found) = self.find_live(key) else { return false };
        let entry = self.entry(found);
        let (header, old) = (entry.header(), entry.expiry());

        match (old, expiry) {
            (_, Some(at)) if at.is_due(self.now()) && !self.context().traces.imports => {
                self.delete_found(key, found, Removal::Deleted);
                self.note_written(key);
                return true;
            }
            (None, None) => return true,
            _ if header.has_extras() && !self.context().is_replaying => {
                self.set_expiry_with_extras(key, found, expiry);
                self.publish_expiry(key, (old, expiry));
                self.sample_write(key);
                return true;
            }
            (Some(_), Some(at)) => self.entries.move_expiry(key, found, at),
            (Some(_), None) => self.reshape(found, None, &entry.trailer()),
            (None, Some(at)) => {
                let bytes = entry.bytes() + size_of::<u64>();
                // The key is smaller than the limit. If nothing can be evicted, it may exceed the limit by these few
                // bytes.
                let _ = self.make_room(bytes, 0, 0);
                // Making room may have evicted this very key, which is already recorded.
                let Some(found) = self.find(key) else { return true };
                self.reshape(found, expiry, &self.entry(found).trailer());
                self.entries.schedule(key, at);
            }
        }
        self.revoke_copy(key);
        self.sample_write(key);
        if self.log().is_read() {
            self.entries.log_mut().record(&Effect::Expire { key: (*key).into(), expiry });
        }
        self.publish_expiry(key, (old, expiry));
        true
    }

    /// Gives the entry this expiry and trailer: in another cell, unless they fit.
    pub(crate) fn reshape(&mut self, found: Found, expiry: Option<Due>, trailer: &Trailer) {
        self.before_change(found);
        self.entries.reshape(found, expiry, trailer);
        self.after_change(found);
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

    pub fn reset_stats(&mut self) {
        self.restart_counted();
        self.caching.reset_counts();
        self.regions.reset_counts();
        *self.entries.stats_mut() = Stats::default();
    }

    /// Does what `write_payload` does, and compresses the value if its class says so.
    #[inline(never)]
    pub(crate) fn write_compressed(
        &mut self,
        key: &Key<'_>,
        found: Option<Found>,
        payload: Payload<'_>,
        metadata: (Expiry, Option<&Trailer>),
        room: IfFull,
    ) -> Result<Written, OutOfMemory> {
        // A write that depends on the old value is a patch, and more of them are likely to follow.
        let codec = (room != IfFull::Beside).then(|| self.compress_written(key, &payload));
        let Some(codec) = codec.flatten() else {
            return self.write_payload(key, found, payload, metadata, room);
        };
        self.with_block(codec, |store, payload| {
            store.write_payload(key, found, payload, metadata, room)
        })
    }

    /// Runs a command again whose hits and misses have been counted.
    pub fn repeating<R>(&mut self, run: impl FnOnce(&mut Self) -> R) -> R {
        let reads = self.reads();
        let result = self.with_context(WriteContext { is_repeating: true, ..self.context() }, run);
        self.entries.set_reads(reads);
        result
    }

    /// Extends the expiry of a key that slides.
    #[cold]
    pub fn slide(&mut self, key: &Key<'_>) {
        if self.extend_expiry(key)
            && self.is_counter(key.bytes)
            && self.classes().find(key.bytes).is_some_and(|it| self.foreign_home(it.1).is_none())
        {
            // Otherwise its expiry in another region would delete it here.
            self.publish_annotation(key);
        }
    }

    /// Notes that a command has written a key.
    #[inline(always)]
    pub(crate) fn note_written(&mut self, key: &Key<'_>) {
        self.sample_write(key);
        self.note_write(key);
    }

    /// Counts a miss of a command that waits, or that hides a stale value.
    pub fn count_miss(&mut self, key: &Key<'_>) {
        self.note_miss(key);
        self.looked_up(key, false);
    }

    /// Ends a write whose own effect has been recorded, and does not carry the key's metadata.
    #[inline]
    pub(crate) fn follow_up(&mut self, key: &Key<'_>, written: Written, follow_up: FollowUp) {
        if follow_up.has_new_metadata
            && self.log().detail() == Detail::Changes
            && let Some(found) = self.place_of(key, written)
        {
            self.entries.record_metadata(key, found);
        }
        if let Some(publication) = follow_up.publication {
            self.publish_written(key, written, publication);
        }
    }

    /// Does what `set` does, with metadata.
    pub fn set_with(
        &mut self,
        key: &Key<'_>,
        value: NewValue<'_>,
        expiry: Expiry,
        intent: Intent<'_>,
    ) -> Result<(), OutOfMemory> {
        self.put_with(key, Payload::of(value), expiry, intent)
    }

    pub(crate) fn put_with(
        &mut self,
        key: &Key<'_>,
        payload: Payload<'_>,
        expiry: Expiry,
        intent: Intent<'_>,
    ) -> Result<(), OutOfMemory> {
        let found = self.find_live(key);
        let is_hash = payload.type_name() == TypeName::Hash;
        let (written, follow_up) =
            self.write_with(key, found, payload, (expiry, intent), IfFull::Asked)?;
        if is_hash && written.is_there() {
            self.entries.schedule_fields_of(key);
        }
        self.record_written(key, written, follow_up);
        Ok(())
    }

    /// Renews the metadata of a key whose value has been changed in place.
    #[inline]
    pub(crate) fn renew_metadata(&mut self, key: &Key<'_>, found: Found) -> FollowUp {
        if !self.needs_plan(Some(found)) || self.context().is_replaying {
            return FollowUp::default();
        }
        let (expiry, trailer, follow_up) = self.plan(key, Some(found), Expiry::Keep, Intent::PLAIN);
        self.rewrite(key, found, expiry, &trailer);
        follow_up
    }

    /// Keeps the changes from other regions if `is_quiet` is true. They must then leave copied values and counters equal.
    ///
    /// This suits a write that derives the same value from the old one. An assignment must travel even if it changes
    /// nothing here, because it has to replace the concurrent writes of other regions.
    #[inline]
    pub fn quietly_if<R>(&mut self, is_quiet: bool, change: impl FnOnce(&mut Self) -> R) -> R {
        self.with_context(
            WriteContext { is_quiet: is_quiet | self.context().is_quiet, ..self.context() },
            change,
        )
    }

    /// Removes an entry for a command, and publishes that.
    #[inline]
    pub(crate) fn delete_found(&mut self, key: &Key<'_>, found: Found, cause: Removal) {
        let mode = if self.publishes() {
            self.region_mode_of(self.entry(found))
        } else {
            RegionMode::Local
        };
        self.remove_found(found, cause);
        if mode != RegionMode::Local {
            self.publish_in(mode, key, Change::Deleted);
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
