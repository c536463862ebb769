//! This module lists all that the crate may ask of the store that holds it.

use std::ops::Deref;

use ringlane_base::Due;
use ringlane_entries::cursor::Cursor;
use ringlane_entries::metadata::{Intent, Stamp};
use ringlane_entries::table::stored::PlainBuffer;
use ringlane_entries::table::trailer::Trailer;
use ringlane_entries::{
    EditError, Entries, Entry, Expiry, Found, Key, NewValue, OutOfMemory, Removal, Value,
    WriteContext,
};
use ringlane_values::types::{CollectionType, Edit};

use crate::Caching;

/// The store. A change that other features must learn of goes through it, and it may call back into this crate meanwhile.
pub trait Host: Deref<Target = Entries> + Sized {
    fn caching(&self) -> &Caching;

    fn parts(&mut self) -> (&mut Caching, &mut Entries);

    /// Gives an entry this expiry and trailer.
    fn rewrite(&mut self, key: &Key<'_>, found: Found, expiry: Option<Due>, trailer: &Trailer);

    /// The key's stamp, if it has one; None if there is no such key.
    fn stamp(&mut self, key: &Key<'_>) -> Option<Option<Stamp>>;

    /// Sets the value, the expiry and the metadata of a key.
    fn set_with(
        &mut self,
        key: &Key<'_>,
        value: NewValue<'_>,
        expiry: Expiry,
        intent: Intent<'_>,
    ) -> Result<(), OutOfMemory>;

    /// Changes a collection.
    fn edit<T: CollectionType, R>(
        &mut self,
        key: &Key<'_>,
        growth: usize,
        edit: impl FnOnce(&mut Edit<'_, T>) -> R,
    ) -> Result<R, EditError>;

    /// Moves the value and expiry of `from` to `to`, replacing what `to` held.
    fn rename(&mut self, from: &Key<'_>, to: &Key<'_>) -> Result<bool, OutOfMemory>;

    /// The plain value of an entry, or None if it is cold and not readable.
    fn value_of<'a>(&self, entry: Entry<'a>, buffer: &'a mut PlainBuffer) -> Option<Value<'a>>;

    /// Keeps the changes from other regions if `is_quiet` is true.
    fn quietly_if<R>(&mut self, is_quiet: bool, change: impl FnOnce(&mut Self) -> R) -> R;

    /// Finds the key. One that has expired or been invalidated is removed instead.
    fn find_live(&mut self, key: &Key<'_>) -> Option<Found>;

    /// Removes the key and returns whether it existed.
    fn remove(&mut self, key: &Key<'_>, cause: Removal) -> bool;

    /// Removes the entry and records that.
    fn take_found(&mut self, found: Found, cause: Removal);

    /// Runs `command` under this context.
    fn with_context<R>(&mut self, context: WriteContext, command: impl FnOnce(&mut Self) -> R)
    -> R;

    /// Visits the entries of one segment, which may be taken out. Returns the next place and the units used.
    fn visit_segment(
        &mut self,
        place: (usize, Cursor),
        visit: impl FnMut(&mut Self, Found),
    ) -> (Option<(usize, Cursor)>, usize);

    #[inline(always)]
    fn caching_mut(&mut self) -> &mut Caching {
        self.parts().0
    }

    #[inline(always)]
    fn entries_mut(&mut self) -> &mut Entries {
        self.parts().1
    }

    #[inline(always)]
    fn with_caching<R>(&mut self, work: impl FnOnce(&mut Caching, &mut Entries) -> R) -> R {
        let (caching, entries) = self.parts();
        work(caching, entries)
    }
}
