//! This module defines the primitive changes of collections, which replication is built on. A change is absolute and
//! deterministic: applied to equal collections, it gives equal results. Changes are recorded in their wire encoding.

use ringlane_base::Due;
use ringlane_base::wire::{Malformed, Reader, Wire, choices};

use super::{CollectionType, Edit, End, Structure};
use crate::memory::ROOM_BYTES_MAX;

choices! {
    HashChange<'a> {
        /// The field has this value and no expiry.
        0 Set { field: &'a [u8], value: &'a [u8] }
        /// A field that is there has this expiry.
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
        /// So many elements went from this end.
        1 Pop { end: End, count: u32 }
        2 Set { index: u64, element: &'a [u8] }
        /// The element stands at this index now; what stood there and behind moved by one.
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

/// Changes that an edit has made, behind each other.
#[derive(Clone, Debug, Default, Eq)]
pub struct Changes {
    bytes: Vec<u8>,
    some: bool,
    /// Whether some of them concern other regions.
    travels: bool,
    brief: bool,
}

/// Whether changes travel is not recorded, so it is not compared either.
impl PartialEq for Changes {
    fn eq(&self, other: &Self) -> bool {
        (&self.bytes, self.some, self.brief) == (&other.bytes, other.some, other.brief)
    }
}

impl Changes {
    /// Keeps only whether there were any, not what they were.
    pub fn brief() -> Self {
        Self { brief: true, ..Self::default() }
    }

    #[inline]
    pub fn push<'a>(&mut self, change: &impl Wire<'a>) {
        (self.some, self.travels) = (true, true);
        if !self.brief {
            change.write(&mut self.bytes);
        }
    }

    pub fn is_empty(&self) -> bool {
        !self.some
    }

    /// Whether other regions need none of them.
    pub fn are_quiet(&self) -> bool {
        !self.travels
    }

    /// How many bytes they take.
    pub fn bytes(&self) -> usize {
        self.bytes.len()
    }

    /// A reader over the changes, for replay.
    pub fn reader(&self) -> Reader<'_> {
        Reader::new(&self.bytes)
    }

    /// Forgets them, and keeps some of their room.
    pub fn clear(&mut self) {
        self.bytes.clear();
        self.bytes.shrink_to(ROOM_BYTES_MAX);
        (self.some, self.travels) = (false, false);
    }
}

type ChangeOf<'a, T> = <<T as CollectionType>::Structure as Structure>::Change<'a>;

impl<T: CollectionType> Edit<'_, T> {
    /// Records a change that has just been made. The change is built only if there is a listener.
    #[inline]
    pub fn record<'a>(&mut self, change: impl FnOnce() -> ChangeOf<'a, T>) {
        if let Some(changes) = &mut self.changes {
            changes.push(&change());
        }
    }

    /// Does for a part of an edit what `Store::quietly_if` does. The edit still travels if it has other changes.
    #[inline]
    pub fn quietly_if<R>(&mut self, is_quiet: bool, change: impl FnOnce(&mut Self) -> R) -> R {
        let stays_quiet = is_quiet && self.changes.as_deref().is_some_and(Changes::are_quiet);
        let result = change(self);
        if stays_quiet && let Some(changes) = &mut self.changes {
            changes.travels = false;
        }
        result
    }

    /// Replays as many of the recorded changes as apply, and returns whether all did.
    ///
    /// # Errors
    /// From some point on, the bytes are not changes of this type.
    pub fn repeat(&mut self, mut changes: Reader<'_>) -> Result<bool, Malformed> {
        let mut all_fit = true;
        while !changes.is_empty() {
            let change = Wire::read(&mut changes)?;
            all_fit &= T::repeat(self, &change);
        }
        Ok(all_fit)
    }
}
