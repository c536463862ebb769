//! This module reads and changes the metadata of keys, and installs the classes and the region that decide it.

use ringlane_base::{Due, Millis};
use ringlane_caching as caching;
use ringlane_entries::classes::{ClassUses, Classes};
use ringlane_entries::metadata::{Annotations, Metadata, Stamp};
use ringlane_entries::table::trailer::Trailer;
use ringlane_entries::{Effect, Found, Key, Removal, WritePolicy};
use ringlane_regions as regions;

use crate::Store;

impl Store {
    /// Replaces the classes. Upkeep then gives existing keys their new classes; see `is_marking`.
    pub fn set_classes(&mut self, new: &Classes) {
        if self.classes() == new {
            return;
        }
        let old = self.entries.replace_classes(new);
        self.caching.follow_classes(&self.entries, &old);
        self.compression.update_compressed_classes(&self.entries, &old);
        self.mark_changed_classes(&old);
    }

    /// Takes over the policy of the store that this one works for.
    pub fn set_write_policy(&mut self, policy: WritePolicy) {
        self.set_classes(policy.classes());
        self.entries.adopt_policy(policy);
    }

    /// Moves the hits and misses of classes from a scratch store to this one.
    pub fn take_class_counts(&mut self, scratch: &mut Self) {
        if self.classes().uses(ClassUses::ANY) && self.classes() == scratch.classes() {
            self.caching.add_reads(&scratch.caching);
        }
        scratch.caching.reset_counts();
    }

    /// Sets the name of the region, without which no key travels. Upkeep then gives existing keys their dots.
    pub fn set_region(&mut self, name: Option<&str>) {
        if self.region() != name {
            self.entries.name_region(name);
            self.begin_marking(None);
        }
    }

    /// The key's stamp, if it has one; None if there is no such key.
    pub fn stamp(&mut self, key: &Key<'_>) -> Option<Option<Stamp>> {
        self.find_live(key).map(|found| self.entry(found).stamp())
    }

    /// When the key was last written, if it has a stamp; None if there is no such key.
    pub fn updated(&mut self, key: &Key<'_>) -> Option<Option<Millis>> {
        self.stamp(key).map(|stamp| stamp.map(Stamp::time))
    }

    pub fn metadata(&mut self, key: &Key<'_>) -> Option<Metadata> {
        self.find_live(key).map(|found| self.metadata_of(self.entry(found)))
    }

    /// The key's flags, or 0 if there is no such key.
    #[inline]
    pub fn flags(&mut self, key: &Key<'_>) -> u32 {
        if !self.has_had_flags() {
            return 0;
        }
        self.find_live(key).map_or(0, |found| self.entry(found).extras().flags())
    }

    pub fn set_accepts_flags(&mut self, accepts: bool) {
        self.entries.set_accepts_flags(accepts);
    }

    /// Gives an entry this expiry and trailer. This evicts nothing and records no effect.
    pub(crate) fn rewrite(
        &mut self,
        key: &Key<'_>,
        found: Found,
        expiry: Option<Due>,
        trailer: &Trailer,
    ) {
        let entry = self.entry(found);
        let before = entry.expiry();
        if before == expiry && entry.trailer() == *trailer {
            return;
        }
        self.reshape(found, expiry, trailer);
        if let Some(at) = expiry.filter(|at| !before.is_some_and(|before| before.precedes(*at))) {
            self.entries.schedule(key, at);
        }
    }

    /// Adds tags, flags, a sliding span or a first stamp to a key of any type. Returns how many tags are new.
    pub fn annotate(&mut self, key: &Key<'_>, annotations: Annotations<'_>) -> usize {
        let Some(found) = self.find_live(key) else { return 0 };
        let (expiry, before) = (self.entry(found).expiry(), self.entry(found).trailer());
        let mut trailer = before.clone();
        self.entries.add_annotations(key, &mut trailer, annotations);
        if annotations.is_versioned && trailer.stamp.is_none() {
            trailer.stamp = Some(self.entries.next_stamp(key.slot));
        }
        if trailer != before {
            caching::replace_metadata(self, key, found, expiry, &trailer);
        }
        if trailer.records != before.records || trailer.attributes != before.attributes {
            regions::publish_annotation(self, key);
        }
        trailer.records.len() - before.records.len()
    }

    /// Sets, changes or (None) removes the expiry; whether there was such a key. One that is due
    /// already removes the key.
    pub fn set_expiry(&mut self, key: &Key<'_>, expiry: Option<Due>) -> bool {
        let Some(found) = self.find_live(key) else { return false };
        let entry = self.entry(found);
        let (header, old) = (entry.header(), entry.expiry());

        match (old, expiry) {
            (_, Some(at))
                if at.is_due(self.now()) && !self.context().access_options.is_importing =>
            {
                self.delete_found(key, found, Removal::Deleted);
                self.note_written(key);
                return true;
            }
            (None, None) => return true,
            _ if header.has_extras() && !self.context().is_replaying => {
                caching::set_expiry_with_extras(self, key, found, expiry);
                regions::publish_expiry(self, key, old, expiry);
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
        self.caching.revoke_hot_copy(key);
        self.sample_write(key);
        if self.log().is_read() {
            self.entries.log_mut().record(&Effect::Expire { key: (*key).into(), expiry });
        }
        regions::publish_expiry(self, key, old, expiry);
        true
    }
}
