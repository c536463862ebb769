//! This module tracks the copies of hot keys that a store has lent to other lanes. A reader tests a copy's flag at each
//! use, so the store revokes a copy without a message and no write waits.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use ringlane_base::{Database, Millis, SLOT_COUNT, Slot};
use ringlane_entries::classes::ClassIndex;
use ringlane_entries::{Key, OwnedKey};

/// The most copies that a lane lends or holds, and the bytes of their keys and values. Beyond that, the key's own lane
/// answers.
pub const HOT_COPIES_MAX: usize = 1024;
pub const HOT_COPIES_BYTES_MAX: usize = 4 << 20;
/// The longest value, and the longest key, that is copied.
pub const HOT_COPY_BYTES_MAX: usize = 64 << 10;
/// A copy ends after this time, so that the owner sees that its key is in use.
pub const HOT_COPY_MS: u64 = 1000;

#[derive(Debug)]
pub struct HotCopy {
    pub key: OwnedKey,
    pub value: Bytes,
    pub class: Option<ClassIndex>,
    pub(crate) has_tags: bool,
    /// On the steady clock.
    pub(crate) end: Millis,
    pub(crate) is_revoked: AtomicBool,
}

impl HotCopy {
    #[inline]
    pub fn is_valid(&self, now: Millis) -> bool {
        now < self.end && !self.is_revoked.load(Ordering::SeqCst)
    }

    pub fn bytes(&self) -> usize {
        self.key.bytes.len() + self.value.len()
    }
}

#[derive(Default)]
pub struct HotCopies {
    copies: BTreeMap<(Slot, u64, Database), Arc<HotCopy>>,
    /// A bit for each slot that may have a copy.
    slots: Vec<u64>,
    bytes: usize,
}

impl HotCopies {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.copies.is_empty()
    }

    #[inline]
    pub fn may_have(&self, slot: Slot) -> bool {
        self.slots.get(slot.index() / 64).is_some_and(|bits| bits >> (slot.index() % 64) & 1 == 1)
    }

    pub fn get(&self, key: &Key<'_>) -> Option<&Arc<HotCopy>> {
        self.copies
            .get(&(key.slot, key.hash.0, key.database))
            .filter(|copy| *copy.key.bytes == *key.bytes)
    }

    /// Adds a copy in place of the key's previous one, unless there are too many.
    pub fn add(&mut self, copy: HotCopy) -> Option<Arc<HotCopy>> {
        self.revoke(&copy.key.as_key());
        if self.copies.len() >= HOT_COPIES_MAX || self.bytes + copy.bytes() > HOT_COPIES_BYTES_MAX {
            return None;
        }
        let OwnedKey { slot, hash, database, .. } = copy.key;
        self.slots.resize(SLOT_COUNT / 64, 0);
        self.slots[slot.index() / 64] |= 1 << (slot.index() % 64);
        self.bytes += copy.bytes();
        Some(Arc::clone(self.copies.entry((slot, hash.0, database)).or_insert(Arc::new(copy))))
    }

    #[inline]
    pub fn revoke(&mut self, key: &Key<'_>) {
        if self.may_have(key.slot) {
            self.revoke_at((key.slot, key.hash.0, key.database));
        }
    }

    fn revoke_at(&mut self, place: (Slot, u64, Database)) {
        let Some(copy) = self.copies.remove(&place) else { return };
        copy.is_revoked.store(true, Ordering::SeqCst);
        self.bytes -= copy.bytes();
        if self.first_in(place.0).is_none() {
            self.slots[place.0.index() / 64] &= !(1 << (place.0.index() % 64));
        }
    }

    fn first_in(&self, slot: Slot) -> Option<(Slot, u64, Database)> {
        self.copies
            .range((slot, 0, Database(0))..)
            .next()
            .map(|it| *it.0)
            .filter(|place| place.0 == slot)
    }

    #[inline]
    pub fn revoke_in(&mut self, slot: Slot) {
        while self.may_have(slot)
            && let Some(place) = self.first_in(slot)
        {
            self.revoke_at(place);
        }
    }

    pub fn revoke_if(&mut self, test: impl Fn(&HotCopy) -> bool) {
        let places: Vec<_> =
            self.copies.iter().filter(|(_, copy)| test(copy)).map(|(place, _)| *place).collect();
        for place in places {
            self.revoke_at(place);
        }
    }
}
