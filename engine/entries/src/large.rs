//! This module takes collections and long strings out of their entries to be changed, and puts them back.

use std::sync::Arc;

use bytes::Bytes;
use ringlane_base::{Now, Soonest};
use ringlane_values::TypeName;
use ringlane_values::types::{BodyView, Collection, CollectionType, HashTable, Structure};

use crate::expiry::{has_expiring_fields, next_field_expiry};
use crate::table::entry;
use crate::table::found::handle_at;
use crate::{Entries, Entry, Found, Key, WrongType};

/// The state of a collection before an edit.
#[derive(Clone, Copy)]
pub struct Before {
    pub found: Option<Found>,
    /// The bytes counted for the collection in the store's memory usage, or None if it is packed into its entry.
    pub charged: Option<usize>,
    /// The earliest expiry of its fields.
    pub fields: Soonest,
}

impl Entries {
    /// The collection, or None if the key does not exist or has expired. It does not mark the key as used, count a hit
    /// or miss, or remove anything, so several collections can be borrowed at once.
    ///
    /// # Errors
    /// The key holds another type.
    pub fn peek_collection<T: CollectionType>(
        &self,
        key: &Key<'_>,
    ) -> Result<Option<T::View<'_>>, WrongType> {
        let entry = self.find_entry(key).map(|(_, entry)| entry);
        view_of::<T>(entry.filter(|it| !self.is_gone(*it)), self.expiry_now())
    }

    /// Takes a large collection out of its entry for editing, or copies a packed one. Also returns the state before the
    /// edit.
    #[inline(always)]
    pub fn take_out<T: CollectionType>(&mut self, found: Option<Found>) -> (T, Before) {
        if let Some(at) = found
            && let Some((large, charged)) =
                entry::take_large(&self.slab, handle_at(&mut self.slots, at))
        {
            let fields = next_field_expiry_in(&large);
            return (T::from_large(large), Before { found, charged: Some(charged), fields });
        }
        let (block, fields) = self.copy_block(found);
        (T::from_packed(block), Before { found, charged: None, fields })
    }

    /// Copies the packed block of an entry into the spare buffer, which is empty if there is no entry. Also returns the
    /// earliest field expiry.
    fn copy_block(&mut self, found: Option<Found>) -> (Vec<u8>, Soonest) {
        let mut bytes = std::mem::take(&mut self.spare_block);
        bytes.clear();
        let Some(entry) = found.map(|at| self.entry(at)) else {
            return (bytes, Soonest::default());
        };
        let BodyView::Packed(block) = entry.collection().body else {
            unreachable!("a structure is taken out")
        };
        bytes.extend_from_slice(block);
        (bytes, next_field_expiry(entry))
    }

    /// Puts a large collection back into its entry. Returns whether any of its fields has an expiry.
    pub fn put_back(&mut self, before: &Before, large: Arc<Collection>, charged: usize) -> bool {
        let found = before.found.expect("it was taken out of an entry");
        let (new_charge, fielded) = (large.bytes(), !next_field_expiry_in(&large).is_none());
        let handle = handle_at(&mut self.slots, found);
        entry::put_large(&self.slab, handle, large, charged);
        let entry = Entry::of(&self.slab, handle);
        let header = entry.header();
        // An edit counts as an access for eviction.
        let clock = self.eviction.used(header.clock(), &mut self.rng);
        entry.set_clock(clock);
        if new_charge != charged {
            let weight = self.weight(found);
            entry::recharge(&self.slab, handle_at(&mut self.slots, found), new_charge);
            self.outside_bytes += new_charge;
            self.outside_bytes -= charged;
            self.reweigh(found, weight);
        }
        self.fields_changed(found.slot(), header.physical(), !before.fields.is_none(), fielded);

        fielded
    }

    /// Restores the byte count that `take_out` cleared in an entry, so that replacing the entry subtracts those bytes.
    #[inline]
    pub fn recharge(&mut self, found: Found, charged: usize) {
        entry::recharge(&self.slab, handle_at(&mut self.slots, found), charged);
    }

    /// Keeps the buffer of a packed collection for the next edit.
    #[inline]
    pub fn recycle_block(&mut self, block: Vec<u8>) {
        self.spare_block = block;
    }

    /// Queues the elements that an edit has removed from a collection, so that `Store::work` frees them in slices.
    pub fn free_in_slices(&mut self, garbage: Option<Collection>) {
        if let Some(garbage) = garbage {
            self.upkeep.defer_free_large(Arc::new(garbage));
        }
    }

    /// Lets `change` replace a string outside the slab, and the bytes of memory counted for it. Returns the new length.
    pub fn change_blob(
        &mut self,
        found: Found,
        change: impl FnOnce(Bytes, usize) -> (Vec<u8>, usize),
    ) -> usize {
        let weight = self.weight(found);
        let handle = handle_at(&mut self.slots, found);
        let (bytes, old_charge) = entry::take_outside(&self.slab, handle).expect("it is outside");
        let (text, charged) = change(bytes, old_charge);
        let len = text.len();
        entry::put_outside(&self.slab, handle, Bytes::from(text), charged);
        self.outside_bytes = self.outside_bytes + charged - old_charge;
        self.reweigh(found, weight);
        len
    }

    /// Drops an entry's reference to a checked-out string, but still counts its memory. A compressed or cold string is
    /// left unchanged, because it was checked out as a copy.
    pub fn release_blob(&mut self, found: Found) {
        let handle = handle_at(&mut self.slots, found);
        if let Some((_, charged)) = entry::take_outside(&self.slab, handle) {
            entry::recharge(&self.slab, handle, charged);
        }
    }

    /// Like `release_blob`, but for a large collection.
    pub fn release_large(&mut self, found: Found, type_name: TypeName) {
        let entry = self.entry(found);
        let (physical, fielded) = (entry.header().physical(), has_expiring_fields(entry));
        self.fields_changed(found.slot(), physical, fielded, false);
        let handle = handle_at(&mut self.slots, found);
        let (_, charged) = entry::take_large(&self.slab, handle).expect("it is large");
        let stand_in = Arc::new(Collection::empty(type_name));
        entry::put_large(&self.slab, handle, stand_in, charged);
    }
}

/// Like `next_field_expiry`, but for a large collection.
#[inline]
fn next_field_expiry_in(large: &Collection) -> Soonest {
    HashTable::of(large).map_or_else(Soonest::default, HashTable::next_expiry)
}

#[inline]
pub fn view_of<T: CollectionType>(
    entry: Option<Entry<'_>>,
    now: Now,
) -> Result<Option<T::View<'_>>, WrongType> {
    match entry {
        None => Ok(None),
        Some(entry) if entry.header().type_name() == T::TYPE => {
            Ok(Some(T::view(entry.collection().body, now)))
        }
        Some(_) => Err(WrongType),
    }
}
