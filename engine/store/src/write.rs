//! This module is the path of a SET, from top to bottom.
//!
//! 1. `overwrite_in_place` overwrites a string in its cell, if nothing else about the key changes. That skips steps 2
//!    to 4.
//! 2. `plan` gets the expiry, the version and the tags from the caching feature, and the dot from the regions feature.
//! 3. `encode_and_store` compresses the value if its class requires that.
//! 4. `store_encoded` makes room (`evict.rs`), stores the entry, and tells the cold file that it may spill the value.
//! 5. `record_written` voids the key's lease and hot copy, records the effect, and publishes the write to other
//!    regions.
//!
//! Every write records its effect here, so handlers need no code for replication. A write that fails is not published.

use ringlane_base::Due;
use ringlane_caching as caching;
use ringlane_caching::Plan;
use ringlane_compression as compression;
use ringlane_entries::KEY_BYTES_MAX;
use ringlane_entries::memory::slab::Handle;
use ringlane_entries::metadata::Intent;
use ringlane_entries::table::entry::Draft;
use ringlane_entries::table::trailer::Trailer;
use ringlane_entries::{
    Detail, Entry, Expiry, Found, IfFull, Key, NewValue, NoticeClasses, OutOfMemory, Payload,
    Removal, Written,
};
use ringlane_regions as regions;
use ringlane_regions::Publication;
use ringlane_values::TypeName;

use crate::Store;
/// The work that remains after a write's own effect has been recorded.
#[derive(Clone, Copy, Default)]
#[must_use]
pub(crate) struct FollowUp {
    /// The key's metadata has changed, or its expiry in a way that a replica cannot derive.
    pub has_new_metadata: bool,
    /// The change to publish to other regions.
    pub publication: Option<Publication>,
}

impl Store {
    /// Sets the key's value and expiry, replacing any previous value. An expiry in the past removes the key.
    ///
    /// # Errors
    /// Returns `OutOfMemory` if the value does not fit. Nothing has changed, except that keys may have been evicted.
    pub fn set(
        &mut self,
        key: &Key<'_>,
        value: NewValue<'_>,
        expiry: Expiry,
    ) -> Result<(), OutOfMemory> {
        self.put(key, Payload::of(value), expiry)
    }

    /// Like `set`, but `intent` determines the key's metadata.
    pub fn set_with(
        &mut self,
        key: &Key<'_>,
        value: NewValue<'_>,
        expiry: Expiry,
        intent: Intent<'_>,
    ) -> Result<(), OutOfMemory> {
        self.put_with(key, Payload::of(value), expiry, intent)
    }

    #[inline(always)]
    pub(crate) fn put(
        &mut self,
        key: &Key<'_>,
        payload: Payload<'_>,
        expiry: Expiry,
    ) -> Result<(), OutOfMemory> {
        let is_hash = payload.type_name() == TypeName::Hash;
        let (written, follow_up) = self.put_unrecorded(key, payload, expiry, IfFull::Refuse)?;
        if is_hash && written.is_there() {
            self.entries.schedule_fields_of(key);
        }
        self.record_written(key, written, follow_up);
        Ok(())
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
            self.store_with_metadata(key, found, payload, expiry, intent, IfFull::Refuse)?;
        if is_hash && written.is_there() {
            self.entries.schedule_fields_of(key);
        }
        self.record_written(key, written, follow_up);
        Ok(())
    }

    /// Like `put`, but does not record the effect.
    #[inline(always)]
    pub(crate) fn put_unrecorded(
        &mut self,
        key: &Key<'_>,
        payload: Payload<'_>,
        expiry: Expiry,
        if_full: IfFull,
    ) -> Result<(Written, FollowUp), OutOfMemory> {
        let found = self.find_live(key);
        self.store_at(key, found, payload, expiry, if_full)
    }

    /// Like `put_unrecorded`, but `found` is the result of a `find_live` that the caller has just done.
    #[inline(always)]
    pub(crate) fn store_at(
        &mut self,
        key: &Key<'_>,
        found: Option<Found>,
        payload: Payload<'_>,
        expiry: Expiry,
        if_full: IfFull,
    ) -> Result<(Written, FollowUp), OutOfMemory> {
        if let Some(found) = found
            && let Some(follow_up) = self.overwrite_in_place(key, found, &payload, expiry)
        {
            return Ok((Written::At(found), follow_up));
        }
        if self.needs_plan(found) {
            return self.store_with_metadata(key, found, payload, expiry, Intent::PLAIN, if_full);
        }
        Ok((
            self.encode_and_store(key, found, payload, expiry, None, if_full)?,
            FollowUp::default(),
        ))
    }

    /// Overwrites a string in its cell. Returns None without writing if anything else about the key has to change.
    #[inline(always)]
    fn overwrite_in_place(
        &mut self,
        key: &Key<'_>,
        found: Found,
        payload: &Payload<'_>,
        expiry: Expiry,
    ) -> Option<FollowUp> {
        if matches!(expiry, Expiry::At(_)) {
            return None;
        }
        let has_features = self.affects_writes()
            | self.context().access_options.records_write_time
            | self.compression.is_on();
        if has_features {
            if self.compression.is_on()
                && self.compression.is_compressible(&self.entries, key, payload)
            {
                return None;
            }
            if !caching::keeps_trailer(&self.entries, key, found) {
                return self
                    .has_regions()
                    .then(|| self.overwrite_in_place_with_dot(key, found, payload, expiry))?;
            }
        }
        self.entries.overwrite_string(found, payload, expiry, has_features).then(FollowUp::default)
    }

    /// Like `overwrite_in_place`, but for a key that is shared with other regions.
    #[inline(never)]
    fn overwrite_in_place_with_dot(
        &mut self,
        key: &Key<'_>,
        found: Found,
        payload: &Payload<'_>,
        expiry: Expiry,
    ) -> Option<FollowUp> {
        let class = caching::class_that_keeps_layout(&self.entries, key, found)?;
        if !self.entries.overwrite_string(found, payload, expiry, true) {
            return None;
        }
        let publication = regions::plan_publication(self, key, class, true);
        if let Some(dot) = publication.dot() {
            self.entries.set_dot(found, dot);
        }
        Some(FollowUp {
            has_new_metadata: publication.dot().is_some(),
            publication: Some(publication),
        })
    }

    /// Like `store_at`, but always plans the key's metadata, according to `intent`.
    #[inline(never)]
    pub(crate) fn store_with_metadata(
        &mut self,
        key: &Key<'_>,
        found: Option<Found>,
        payload: Payload<'_>,
        expiry: Expiry,
        intent: Intent<'_>,
        if_full: IfFull,
    ) -> Result<(Written, FollowUp), OutOfMemory> {
        let (expiry, trailer, follow_up) = self.plan(key, found, expiry, intent);
        let expiry = expiry.map_or(Expiry::Never, Expiry::At);
        Ok((
            self.encode_and_store(key, found, payload, expiry, Some(&trailer), if_full)?,
            follow_up,
        ))
    }

    /// Returns the expiry and the trailer of a write. The trailer must be stored before the next one is made.
    pub(crate) fn plan(
        &mut self,
        key: &Key<'_>,
        found: Option<Found>,
        expiry: Expiry,
        intent: Intent<'_>,
    ) -> (Option<Due>, Trailer, FollowUp) {
        let old = found.map_or_default(|found| self.entry(found).trailer());
        if let (Intent::RateLimit, Some(found)) = (intent, found) {
            regions::retire_dot(self, found);
        }
        let Plan { expiry, mut trailer, is_new, shared_class } =
            self.caching.plan_metadata(&mut self.entries, key, found, &old, expiry, intent);
        let mut follow_up = FollowUp { has_new_metadata: is_new, publication: None };
        if let Some(class) = shared_class {
            follow_up.publication =
                regions::plan_for_regions(self, key, class, found.map(|_| &old), &mut trailer);
            follow_up.has_new_metadata |= trailer != old;
        }
        (expiry, trailer, follow_up)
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

    /// Stores a value with this expiry and trailer, and compresses it if its class enables compression.
    #[inline(always)]
    pub(crate) fn encode_and_store(
        &mut self,
        key: &Key<'_>,
        found: Option<Found>,
        payload: Payload<'_>,
        expiry: Expiry,
        trailer: Option<&Trailer>,
        if_full: IfFull,
    ) -> Result<Written, OutOfMemory> {
        if self.compression.is_on() {
            return self.compress_and_store(key, found, payload, expiry, trailer, if_full);
        }
        self.store_encoded(key, found, payload, expiry, trailer, if_full)
    }

    /// The slow path of `encode_and_store`, for a store in which compression is enabled.
    #[inline(never)]
    pub(crate) fn compress_and_store(
        &mut self,
        key: &Key<'_>,
        found: Option<Found>,
        payload: Payload<'_>,
        expiry: Expiry,
        trailer: Option<&Trailer>,
        if_full: IfFull,
    ) -> Result<Written, OutOfMemory> {
        // A write that depends on the old value is a patch. It is not compressed, because more patches are likely to
        // follow.
        let codec = (if_full != IfFull::RefuseAndKeepKey)
            .then(|| self.compression.compress_written(&self.entries, key, &payload));
        let Some(codec) = codec.flatten() else {
            return self.store_encoded(key, found, payload, expiry, trailer, if_full);
        };
        compression::with_block(self, codec, |store, payload| {
            store.store_encoded(key, found, payload, expiry, trailer, if_full)
        })
    }

    /// Stores a payload that is already in its final encoding.
    pub(crate) fn store_encoded(
        &mut self,
        key: &Key<'_>,
        found: Option<Found>,
        payload: Payload<'_>,
        expiry: Expiry,
        trailer: Option<&Trailer>,
        if_full: IfFull,
    ) -> Result<Written, OutOfMemory> {
        let kept = found.filter(|_| expiry == Expiry::Keep);
        let expiry = expiry.or_kept(kept.and_then(|found| self.entry(found).expiry()));
        if expiry.is_some_and(|at| at.is_due(self.now()))
            && !self.context().access_options.is_importing
        {
            if let Some(found) = found {
                self.remove_found(found, Removal::Deleted);
            }
            return Ok(Written::Nowhere);
        }
        let Some(found) = found else {
            self.insert(key, payload, expiry, trailer, if_full)?;
            return Ok(Written::Elsewhere);
        };
        match self.entries.overwrite(key, found, payload, expiry, trailer) {
            Ok(()) => {
                self.note_new_value(found);
                Ok(Written::At(found))
            }
            Err((draft, scheduled)) => self.replace(key, found, draft, scheduled, if_full),
        }
    }

    /// Replaces the entry of an existing key with one in a new cell.
    fn replace(
        &mut self,
        key: &Key<'_>,
        found: Found,
        draft: Draft<'_>,
        scheduled: bool,
        if_full: IfFull,
    ) -> Result<Written, OutOfMemory> {
        if key.bytes.len() > KEY_BYTES_MAX {
            return Err(OutOfMemory);
        }
        let (bytes, charged) = (draft.bytes(), draft.payload.charged());
        let found = if self.has_room(bytes, charged, 0) {
            Some(found)
        } else {
            let made = match if_full {
                IfFull::RefuseAndKeepKey | IfFull::Exceed => {
                    self.make_room_beside(found.slot(), bytes, charged)
                }
                IfFull::Refuse => self.make_room(bytes, charged, 0),
            };
            made.or_else(|refusal| if_full.or(refusal))?;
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
        expiry: Option<Due>,
        trailer: Option<&Trailer>,
        if_full: IfFull,
    ) -> Result<(), OutOfMemory> {
        if key.bytes.len() > KEY_BYTES_MAX {
            return Err(OutOfMemory);
        }
        if self.import_mode() {
            self.remove_hidden(key);
        }
        let draft = self.entries.draft_new(key, payload, expiry, trailer);
        self.make_room(draft.bytes(), draft.payload.charged(), 1)
            .or_else(|refusal| if_full.or(refusal))?;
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
        // Growing once is usually enough, but a split can leave the key's new segment full.
        while let Err(returned) = self.entries.insert(key, handle) {
            handle = returned;
            self.grow(key);
        }
    }

    #[cold]
    fn grow(&mut self, key: &Key<'_>) {
        self.entries.grow_segment(key, self.expected_capacity(self.segment_len(key)));
    }

    /// Records the value that has just been written to the key.
    #[inline]
    pub(crate) fn record_written(&mut self, key: &Key<'_>, written: Written, follow_up: FollowUp) {
        self.note_written(key);
        if self.log().is_read() {
            self.log_written(key, written, follow_up.has_new_metadata);
        }
        if let Some(publication) = follow_up.publication {
            regions::publish_written(self, key, written, publication);
        }
    }

    /// Like `record_written`, but for a value from another region, which is not published again.
    pub(crate) fn record_merged(&mut self, key: &Key<'_>, written: Written) {
        self.record_written(key, written, FollowUp::default());
    }

    /// Notes that a command has written a key.
    #[inline(always)]
    pub(crate) fn note_written(&mut self, key: &Key<'_>) {
        self.sample_write(key);
        self.caching.note_write(&self.entries, key);
    }

    /// Records the new metadata of a write and publishes it to other regions. The write's own effect, which carries no
    /// metadata, must already be recorded.
    #[inline]
    pub(crate) fn follow_up(&mut self, key: &Key<'_>, written: Written, follow_up: FollowUp) {
        if follow_up.has_new_metadata
            && self.log().detail() == Detail::Changes
            && let Some(found) = self.place_of(key, written)
        {
            self.entries.record_metadata(key, found);
        }
        if let Some(publication) = follow_up.publication {
            regions::publish_written(self, key, written, publication);
        }
    }
}
