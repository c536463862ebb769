//! This module defines the primitive changes of collections, which replication is built on. A change is absolute and
//! deterministic: applied to equal collections, it gives equal results. Changes are recorded in their wire encoding.

use ringlane_base::Due;
use ringlane_base::wire::{Malformed, Reader, Wire, choices};

use super::{CollectionType, Edit, End, Structure};
use crate::memory::RETAINED_BYTES_MAX;

choices! {
    HashChange<'a> {
        /// Sets a field's value and clears its expiry.
        0 Set { field: &'a [u8], value: &'a [u8] }
        /// Sets or clears the expiry of an existing field.
        1 Expire { field: &'a [u8], at: Option<Due> }
        2 Remove { field: &'a [u8] }
    }
}

choices! {
    SetChange<'a> {
        0 Add { member: &'a [u8] }
        1 Remove { member: &'a [u8] }
    }
}

choices! {
    ListChange<'a> {
        0 Push { end: End, element: &'a [u8] }
        /// Removes `count` elements from one end.
        1 Pop { end: End, count: u32 }
        2 Set { index: u64, element: &'a [u8] }
        /// Inserts an element at `index`, and shifts the following elements by one.
        3 Insert { index: u64, element: &'a [u8] }
        4 Remove { index: u64, count: u64 }
    }
}

choices! {
    SortedChange<'a> {
        0 Put { member: &'a [u8], score: f64 }
        1 Remove { member: &'a [u8] }
    }
}

choices! { End { 0 Front 1 Back } }

/// The encoded changes of an edit, in order.
#[derive(Clone, Debug, Default, Eq)]
pub struct Changes {
    bytes: Vec<u8>,
    has_any: bool,
    /// Whether any of the changes must be sent to other regions.
    affects_regions: bool,
    brief: bool,
}

/// `affects_regions` is not part of the encoding, so equality ignores it.
impl PartialEq for Changes {
    fn eq(&self, other: &Self) -> bool {
        (&self.bytes, self.has_any, self.brief) == (&other.bytes, other.has_any, other.brief)
    }
}

impl Changes {
    /// Creates a recorder that only notes whether anything changed, without encoding the changes.
    pub fn brief() -> Self {
        Self { brief: true, ..Self::default() }
    }

    #[inline]
    pub fn push<'a>(&mut self, change: &impl Wire<'a>) {
        (self.has_any, self.affects_regions) = (true, true);
        if !self.brief {
            change.write(&mut self.bytes);
        }
    }

    pub fn is_empty(&self) -> bool {
        !self.has_any
    }

    /// Returns true if none of the changes has to be sent to other regions.
    pub fn are_quiet(&self) -> bool {
        !self.affects_regions
    }

    /// Returns the size of the encoded changes.
    pub fn bytes(&self) -> usize {
        self.bytes.len()
    }

    /// A reader over the changes, for replay.
    pub fn reader(&self) -> Reader<'_> {
        Reader::new(&self.bytes)
    }

    /// Discards the changes, and keeps at most `RETAINED_BYTES_MAX` of capacity.
    pub fn clear(&mut self) {
        self.bytes.clear();
        self.bytes.shrink_to(RETAINED_BYTES_MAX);
        (self.has_any, self.affects_regions) = (false, false);
    }
}

type ChangeOf<'a, T> = <<T as CollectionType>::Structure as Structure>::Change<'a>;

impl<T: CollectionType> Edit<'_, T> {
    /// Records a change that has just been made. `change` is called only if this edit has a log of changes.
    #[inline]
    pub fn record<'a>(&mut self, change: impl FnOnce() -> ChangeOf<'a, T>) {
        if let Some(changes) = &mut self.changes {
            changes.push(&change());
        }
    }

    /// Runs `change`. If `is_quiet`, the changes that it makes are recorded, but do not by themselves cause the key to
    /// be sent to other regions. `Store::quietly_if` does this for whole writes.
    #[inline]
    pub fn quietly_if<R>(&mut self, is_quiet: bool, change: impl FnOnce(&mut Self) -> R) -> R {
        let stays_quiet = is_quiet && self.changes.as_deref().is_some_and(Changes::are_quiet);
        let result = change(self);
        if stays_quiet && let Some(changes) = &mut self.changes {
            changes.affects_regions = false;
        }
        result
    }

    /// Replays recorded changes, skipping any that do not apply, such as the removal of a missing member. Returns true
    /// if none was skipped.
    ///
    /// # Errors
    /// Fails at the first bytes that do not decode as a change of this type.
    pub fn repeat(&mut self, mut changes: Reader<'_>) -> Result<bool, Malformed> {
        let mut all_fit = true;
        while !changes.is_empty() {
            let change = Wire::read(&mut changes)?;
            all_fit &= T::repeat(self, &change);
        }
        Ok(all_fit)
    }
}
