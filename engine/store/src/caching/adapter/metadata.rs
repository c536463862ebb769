//! This module reads, replaces and replicates the metadata of a key, and keeps the store's clock.

use ringlane_base::{Due, Millis};
use ringlane_entries::metadata::{Metadata, Stamp};
use ringlane_entries::table::stored::Stored;
use ringlane_entries::table::trailer::Trailer;
use ringlane_entries::{Found, Written};

use crate::store::{FollowUp, Store};
use crate::{Detail, Exported, Key, OwnedValue};

impl Store {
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

    pub(crate) fn exported(&mut self, key: &Key<'_>, found: Found) -> Option<Exported> {
        let value = match self.entry(found).stored() {
            Stored::Plain(value) => value.into(),
            stored @ Stored::Compressed(value) => match self.decompressed(stored) {
                Some(text) => OwnedValue::Blob(text.clone()),
                None => OwnedValue::Compressed(Box::new(self.export_compressed(value))),
            },
            Stored::Cold(_) => self.read(key, found)?.into(),
        };
        let entry = self.entry(found);
        let metadata = entry.header().has_trailer().then(|| Box::new(self.metadata_of(entry)));
        Some(Exported { value, expiry: entry.expiry(), metadata })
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
}
