//! This module lists all that the crate may ask of the store that holds it.

use ringlane_base::{Database, Due, KeyHash, Shard, Slot};
use ringlane_entries::cursor::Cursor;
use ringlane_entries::metadata::Stamp;
use ringlane_entries::read_ahead::Fetcher;
use ringlane_entries::table::stored::PlainBuffer;
use ringlane_entries::table::trailer::Trailer;
use ringlane_entries::tags::Invalidated;
use ringlane_entries::{
    Entries, Entry, Expiry, Found, IfFull, Key, OutOfMemory, Payload, Removal, Value, Written,
};

use crate::Regions;

/// The store. A change that other features must learn of goes through it, and it may call back into this crate meanwhile.
pub trait Host: Fetcher + Sized {
    fn regions(&self) -> &Regions;

    fn parts(&mut self) -> (&mut Regions, &mut Entries);

    /// Makes room for a cell of so many bytes, a value of so many bytes outside, and `entries` more entries.
    fn make_room(&mut self, cell: usize, outside: usize, entries: usize)
    -> Result<(), OutOfMemory>;

    /// Whether the store is above its limit and nothing can be evicted, so that every command that may add memory is refused.
    fn refuses_writes(&mut self) -> bool;

    /// Whether the next SET of the key counts as a fill.
    fn awaits_plain_fill(&self, key: &Key<'_>) -> bool;

    /// Invalidates the copied values that have this tag and a lower version.
    fn invalidate_older(
        &mut self,
        tag: &[u8],
        below: Stamp,
        released: Option<Shard>,
    ) -> Invalidated;

    /// Invalidates the keys with this tag in classes with `regions invalidate`.
    fn invalidate_unversioned(&mut self, tag: &[u8], released: Option<Shard>) -> Invalidated;

    fn void_leases_and_hot_copies(&mut self, shard: Option<Shard>);

    /// Voids the matching ones of up to `count` leases. Returns whether none is left.
    fn void_matching_leases(
        &mut self,
        tokens: &mut (Stamp, Stamp),
        count: usize,
        matches: impl Fn(&Entries, Database, &[u8]) -> bool,
    ) -> bool;

    fn has_cold_file(&self) -> bool;

    fn is_cold_lagging(&self) -> bool;

    fn is_entry_readable(&self, entry: Entry<'_>) -> bool;

    /// Notes that a link works with the present classes.
    fn confirm_classes(&mut self);

    /// Whether some keys may still lack the tag of their class.
    fn is_marking(&self) -> bool;

    /// Gives an entry this expiry and trailer.
    fn rewrite(&mut self, key: &Key<'_>, found: Found, expiry: Option<Due>, trailer: &Trailer);

    /// The key's stamp, if it has one; None if there is no such key.
    fn stamp(&mut self, key: &Key<'_>) -> Option<Option<Stamp>>;

    /// Prefetches all that a search for these keys looks at.
    fn prefetch_keys(&self, places: &[(Slot, KeyHash)]);

    /// The plain value of an entry, or None if it is cold and not readable.
    fn value_of<'a>(&self, entry: Entry<'a>, buffer: &'a mut PlainBuffer) -> Option<Value<'a>>;

    /// Keeps the changes from other regions if `is_quiet` is true.
    fn quietly_if<R>(&mut self, is_quiet: bool, change: impl FnOnce(&mut Self) -> R) -> R;

    /// Records the effect of a value that has come from another region.
    fn record_merged(&mut self, key: &Key<'_>, written: Written);

    /// Finds the key. One that has expired or been invalidated is removed instead.
    fn find_live(&mut self, key: &Key<'_>) -> Option<Found>;

    /// Notes that a command has written a key.
    fn note_written(&mut self, key: &Key<'_>);

    /// Removes the key and returns whether it existed.
    fn remove(&mut self, key: &Key<'_>, cause: Removal) -> bool;

    /// Removes the entry and records that.
    fn take_found(&mut self, found: Found, cause: Removal);

    /// Stores a value with this expiry and trailer, and records no effect.
    fn encode_and_store(
        &mut self,
        key: &Key<'_>,
        found: Option<Found>,
        payload: Payload<'_>,
        expiry: Expiry,
        trailer: Option<&Trailer>,
        if_full: IfFull,
    ) -> Result<Written, OutOfMemory>;

    /// Visits the entries of one segment, which may be taken out. Returns the next place and the units used.
    fn visit_segment(
        &mut self,
        place: (usize, Cursor),
        visit: impl FnMut(&mut Self, Found),
    ) -> (Option<(usize, Cursor)>, usize);

    #[inline(always)]
    fn regions_mut(&mut self) -> &mut Regions {
        self.parts().0
    }

    #[inline(always)]
    fn entries_mut(&mut self) -> &mut Entries {
        self.parts().1
    }

    #[inline(always)]
    fn with_regions<R>(&mut self, work: impl FnOnce(&mut Regions, &mut Entries) -> R) -> R {
        let (regions, entries) = self.parts();
        work(regions, entries)
    }
}
