//! This module reads a string together with what memcached's clients know of it, and marks it as stale.

use ringlane_base::Due;
use ringlane_caching as caching;
use ringlane_entries::Entry;
use ringlane_regions as regions;

use crate::{Key, Marks, Stamp, Store, TypeName, Value};

/// A string and its metadata, found with one lookup.
#[derive(Clone, Copy, Debug)]
pub struct Item<'a> {
    pub value: Value<'a>,
    pub stamp: Option<Stamp>,
    pub flags: u32,
}

impl Store {
    /// Does what `get` does. Returns None also for a key of another type.
    #[inline]
    pub fn get_item(&mut self, key: &Key<'_>) -> Option<Item<'_>> {
        let entry = self.find_used(key).filter(|it| is_string(*it))?;
        let (stamp, flags, place) = (entry.stamp(), entry.extras().flags(), entry.place());
        // SAFETY: it has just been found there.
        let value = unsafe {
            Entry::from_place(place).plain().or_else(|| self.read_encoded_hit(key, place))
        }?;
        Some(Item { value, stamp, flags })
    }

    /// Like `get_item`, but does not record the access.
    pub fn peek_item(&mut self, key: &Key<'_>) -> Option<Item<'_>> {
        let found = self.find_live(key)?;
        let entry = Some(self.entry(found)).filter(|it| is_string(*it))?;
        let (stamp, flags) = (entry.stamp(), entry.extras().flags());
        Some(Item { value: self.read(key, found)?, stamp, flags })
    }

    /// Returns the expiry of a string, and whether it is marked as stale, without recording an access.
    pub fn freshness(&mut self, key: &Key<'_>) -> Option<(Option<Due>, bool)> {
        let entry =
            self.find_live(key).map(|found| self.entry(found)).filter(|it| is_string(*it))?;
        Some((entry.expiry(), entry.extras().marks().contains(Marks::STALE)))
    }

    /// Marks a value as stale until it gets a new expiry or is replaced. Regions that copy the key remove it.
    pub fn mark_stale(&mut self, key: &Key<'_>) {
        let Some(found) = self.find_live(key) else { return };
        let (expiry, mut trailer) = (self.entry(found).expiry(), self.entry(found).trailer());
        trailer.attributes.marks.insert(Marks::STALE);
        caching::replace_metadata(self, key, found, expiry, &trailer);
        regions::publish_annotation(self, key);
    }

    /// Removes that mark before a write that keeps the key's expiry. It is that write which tells other regions.
    pub fn mark_fresh(&mut self, key: &Key<'_>) {
        let Some(found) = self.find_live(key) else { return };
        if self.entry(found).extras().marks().contains(Marks::STALE) {
            let (expiry, mut trailer) = (self.entry(found).expiry(), self.entry(found).trailer());
            trailer.attributes.marks.remove(Marks::STALE);
            caching::replace_metadata(self, key, found, expiry, &trailer);
        }
    }
}

#[inline]
fn is_string(entry: Entry<'_>) -> bool {
    entry.header().type_name() == TypeName::String
}
