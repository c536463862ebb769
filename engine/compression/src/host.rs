//! This module lists all that the crate may ask of the store that holds it.

use std::ops::Deref;

use ringlane_entries::table::stored::PlainBuffer;
use ringlane_entries::{Entries, Entry, Found, OutOfMemory, Payload, Value};

use crate::Compression;

/// The store. A change that other features must learn of goes through it, and it may call back into this crate meanwhile.
pub trait Host: Deref<Target = Entries> + Sized {
    fn compression(&self) -> &Compression;

    fn parts(&mut self) -> (&mut Compression, &mut Entries);

    /// Whether a cell, a value outside the slab and so many more entries fit without eviction.
    fn has_room(&self, cell: usize, outside: usize, entries: usize) -> bool;

    /// Stores an entry's string in another form.
    fn reencode(&mut self, found: Found, payload: Payload<'_>) -> Result<(), OutOfMemory>;

    /// The plain value of an entry, or None if it is cold and not readable.
    fn value_of<'a>(&self, entry: Entry<'a>, buffer: &'a mut PlainBuffer) -> Option<Value<'a>>;

    #[inline(always)]
    fn compression_mut(&mut self) -> &mut Compression {
        self.parts().0
    }

    #[inline(always)]
    fn entries_mut(&mut self) -> &mut Entries {
        self.parts().1
    }

    #[inline(always)]
    fn with_compression<R>(&mut self, work: impl FnOnce(&mut Compression, &mut Entries) -> R) -> R {
        let (compression, entries) = self.parts();
        work(compression, entries)
    }
}
