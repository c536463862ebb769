//! This module lists all that the crate may ask of the store that holds it.

use std::ops::Deref;

use ringlane_entries::cursor::Cursor;
use ringlane_entries::{Entries, Found, OutOfMemory, Payload, Removal};

use crate::Cold;

/// The store. A change that other features must learn of goes through it, and it may call back into this crate meanwhile.
pub trait Host: Deref<Target = Entries> + Sized {
    fn cold(&self) -> &Cold;

    fn parts(&mut self) -> (&mut Cold, &mut Entries);

    /// Removes an entry whose value cannot be read.
    fn lose_cold(&mut self, found: Found);

    fn evict(&mut self, found: Found);

    /// Bytes that count against the limit.
    fn used_bytes(&self) -> usize;

    /// Stores an entry's string in another form.
    fn reencode(&mut self, found: Found, payload: Payload<'_>) -> Result<(), OutOfMemory>;

    /// Tells the replicas that a value has been spilled.
    fn record_spill(&mut self, found: Found);

    /// Removes the entry and records that.
    fn take_found(&mut self, found: Found, cause: Removal);

    /// The part of `used_bytes` that is overhead.
    fn fixed_bytes(&self) -> usize;

    /// Visits the entries of one segment, which may be taken out. Returns the next place and the units used.
    fn visit_segment(
        &mut self,
        place: (usize, Cursor),
        visit: impl FnMut(&mut Self, Found),
    ) -> (Option<(usize, Cursor)>, usize);

    #[inline(always)]
    fn cold_mut(&mut self) -> &mut Cold {
        self.parts().0
    }

    #[inline(always)]
    fn entries_mut(&mut self) -> &mut Entries {
        self.parts().1
    }

    #[inline(always)]
    fn with_cold<R>(&mut self, work: impl FnOnce(&mut Cold, &mut Entries) -> R) -> R {
        let (cold, entries) = self.parts();
        work(cold, entries)
    }
}
