//! This module implements hashes, which are a packed block while small and a table when large. It decides when to
//! convert, hides expired fields and records changes. A field that has expired at the reader's time is hidden from all
//! reads except `len`, but stays stored until `expire_due` removes it.

use ringlane_base::{Due, Now, Soonest};

use super::hash_block::{self, BlockField, BlockFields};
use super::hash_table::{HashTable, OnPut, PreviousField, Record};
use super::pack::Item;
use super::table::Iter;
use super::{Edit, HashChange, PACKED_BYTES_MAX, Packable, PackableView, Packs, Shared, block};

/// A hash in either its packed or its large representation.
pub type Hash = Packable<HashTable>;

impl Packs for HashTable {
    type View<'a> = HashView<'a>;

    fn view(repr: Repr<'_>, now: Now) -> HashView<'_> {
        HashView { repr, now }
    }

    fn packed_len(block: &[u8]) -> usize {
        block::count(block)
    }

    fn repeat(edit: &mut Edit<'_, Hash>, change: &HashChange<'_>) -> bool {
        match change {
            HashChange::Set { field, value } => {
                edit.put(field, value, OnPut::Clear);
            }
            HashChange::Expire { field, at } => {
                if edit.view().find(field).is_none() {
                    return false;
                }
                edit.put_expiry(field, *at);
            }
            HashChange::Remove { field } => {
                if edit.take(field).is_none() {
                    return false;
                }
            }
        }
        edit.record(|| change.clone());
        true
    }
}

impl Hash {
    pub fn as_view(&self, now: Now) -> HashView<'_> {
        HashView { repr: self.repr(), now }
    }
}

type Repr<'a> = PackableView<'a, HashTable>;

/// A read-only view of a hash at a given time.
#[derive(Clone, Copy, Debug)]
pub struct HashView<'a> {
    repr: Repr<'a>,
    now: Now,
}

/// A field with its value and expiry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HashField<'a> {
    pub field: Item<'a>,
    pub value: Item<'a>,
    pub expiry: Option<Due>,
}

impl<'a> From<BlockField<'a>> for HashField<'a> {
    fn from(BlockField { field, value, expiry, .. }: BlockField<'a>) -> Self {
        Self { field, value, expiry }
    }
}

impl<'a> From<&'a Record> for HashField<'a> {
    fn from(record: &'a Record) -> Self {
        let parts = record.parts();
        Self { field: Item::of(parts.field), value: parts.value, expiry: parts.expiry }
    }
}

impl HashField<'_> {
    fn is_live(&self, now: Now) -> bool {
        is_live(self.expiry, now)
    }
}

#[inline]
fn is_live(expiry: Option<Due>, now: Now) -> bool {
    expiry.is_none_or(|at| !at.is_due(now))
}

impl<'a> HashView<'a> {
    /// Returns the number of stored fields, including expired ones.
    pub fn len(self) -> usize {
        match self.repr {
            Repr::Packed(block) => block::count(block),
            Repr::Large(table) => table.len(),
        }
    }

    /// Returns the memory usage in constant time.
    pub fn bytes(self) -> usize {
        match self.repr {
            Repr::Packed(block) => block.len(),
            Repr::Large(table) => table.bytes(),
        }
    }

    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// Returns whether every field has expired.
    pub fn is_all_due(self) -> bool {
        match self.repr {
            Repr::Packed(_) => self.fields().next().is_none(),
            Repr::Large(table) => table.is_all_due(self.now),
        }
    }

    /// Returns the name that OBJECT ENCODING reports.
    pub fn encoding(self) -> &'static str {
        match self.repr {
            Repr::Packed(block) if hash_block::is_timed(block) => "listpackex",
            Repr::Packed(_) => "listpack",
            Repr::Large(_) => "hashtable",
        }
    }

    /// Returns the value and expiry of a field, even if it has expired.
    #[inline]
    fn find(self, field: &[u8]) -> Option<(Item<'a>, Option<Due>)> {
        match self.repr {
            Repr::Packed(block) => {
                hash_block::find(block, field).map(|found| (found.value, found.expiry))
            }
            Repr::Large(table) => table.get(field).map(|parts| (parts.value, parts.expiry)),
        }
    }

    #[inline]
    pub fn get(self, field: &[u8]) -> Option<Item<'a>> {
        let (value, expiry) = self.find(field)?;
        is_live(expiry, self.now).then_some(value)
    }

    pub fn contains(self, field: &[u8]) -> bool {
        self.get(field).is_some()
    }

    /// Returns a field's expiry: `None` if the field does not exist, and `Some(None)` if it never expires.
    pub fn expiry(self, field: &[u8]) -> Option<Option<Due>> {
        let (_, expiry) = self.find(field)?;
        is_live(expiry, self.now).then_some(expiry)
    }

    /// Returns the earliest field expiry, separately for the wall clock and the steady clock. It may be in the past.
    pub fn next_expiry(self) -> Soonest {
        match self.repr {
            Repr::Packed(block) if hash_block::is_timed(block) => {
                Soonest::of(hash_block::fields(block).filter_map(|field| field.expiry))
            }
            Repr::Packed(_) => Soonest::default(),
            Repr::Large(table) => table.next_expiry(),
        }
    }

    /// Iterates over the unexpired fields and their values, in no particular order.
    pub fn iter(self) -> impl Iterator<Item = (Item<'a>, Item<'a>)> {
        self.fields().map(|HashField { field, value, .. }| (field, value))
    }

    /// Like `iter`, but also yields each field's expiry.
    pub fn fields(self) -> HashFields<'a> {
        let walk = match self.repr {
            Repr::Packed(block) => Walk::Packed(hash_block::fields(block)),
            Repr::Large(table) => Walk::Large(table.records()),
        };
        HashFields { walk, now: self.now }
    }

    /// Returns a uniformly random field and its value. This takes linear time for a packed hash.
    pub fn random(self, rng: &mut fastrand::Rng) -> Option<(Item<'a>, Item<'a>)> {
        let found = match self.repr {
            Repr::Packed(_) => {
                let live = self.fields().count();
                (live > 0).then(|| self.fields().nth(rng.usize(..live)).expect("as counted"))?
            }
            Repr::Large(table) => {
                let parts = table.random(self.now, rng)?;
                HashField { field: Item::of(parts.field), value: parts.value, expiry: None }
            }
        };
        Some((found.field, found.value))
    }

    /// Visits about `count` fields starting at `cursor`, or all fields of a packed hash, and returns the next cursor. A
    /// scan starts and ends with cursor 0. A field that exists throughout the scan is visited at least once.
    pub fn scan(self, cursor: u64, count: usize, visit: &mut dyn FnMut(Item<'a>, Item<'a>)) -> u64 {
        self.scan_fields(cursor, count, &mut |of| visit(of.field, of.value))
    }

    /// Like `scan`, but also passes each field's expiry.
    pub(super) fn scan_fields(
        self,
        cursor: u64,
        count: usize,
        visit: &mut dyn FnMut(HashField<'a>),
    ) -> u64 {
        match self.repr {
            Repr::Packed(_) => {
                self.fields().for_each(visit);
                0
            }
            Repr::Large(table) => table.scan(cursor, count, |parts| {
                let (field, value, expiry) = (Item::of(parts.field), parts.value, parts.expiry);
                if is_live(expiry, self.now) {
                    visit(HashField { field, value, expiry });
                }
            }),
        }
    }
}

#[derive(Clone)]
enum Walk<'a> {
    Packed(BlockFields<'a>),
    Large(Iter<'a, Record>),
}

/// An iterator over the unexpired fields of a hash.
#[derive(Clone)]
pub struct HashFields<'a> {
    walk: Walk<'a>,
    now: Now,
}

impl<'a> Iterator for HashFields<'a> {
    type Item = HashField<'a>;

    #[inline]
    fn next(&mut self) -> Option<HashField<'a>> {
        loop {
            let field = match &mut self.walk {
                Walk::Packed(fields) => HashField::from(fields.next()?),
                Walk::Large(records) => HashField::from(records.next()?),
            };
            if field.is_live(self.now) {
                return Some(field);
            }
        }
    }
}

/// Builds a table from the fields of a packed block.
fn large_of(block: &[u8]) -> HashTable {
    let mut table = HashTable::with_capacity(block::count(block) + 1);
    let (mut field_buffer, mut value_buffer) = (itoa::Buffer::new(), itoa::Buffer::new());
    for HashField { field, value, expiry } in hash_block::fields(block).map(HashField::from) {
        let field = field.bytes(&mut field_buffer);
        table.put(field, value.bytes(&mut value_buffer), OnPut::Clear);
        if expiry.is_some() {
            table.expire(field, expiry);
        }
    }
    table
}

impl Edit<'_, Hash> {
    /// Sets a field and clears its expiry. Returns true if the field was missing or had expired.
    pub fn set(&mut self, field: &[u8], value: &[u8]) -> bool {
        let before = self.put(field, value, OnPut::Clear);
        self.record(|| HashChange::Set { field, value });
        before.is_none_or(|before| !is_live(before.expiry, self.now))
    }

    /// Sets a field and keeps its expiry. Returns true if the field was missing or had expired, in which case it now
    /// has no expiry.
    pub fn set_keeping_expiry(&mut self, field: &[u8], value: &[u8]) -> bool {
        let expiry = self.view().expiry(field);
        let on_put = if expiry.is_some() { OnPut::Keep } else { OnPut::Clear };
        self.put(field, value, on_put);
        self.record(|| HashChange::Set { field, value });
        if let Some(at @ Some(_)) = expiry {
            self.record(|| HashChange::Expire { field, at });
        }
        expiry.is_none()
    }

    /// Removes a field, even an expired one. Returns true only if it existed and had not expired.
    pub fn remove(&mut self, field: &[u8]) -> bool {
        let Some(before) = self.take(field) else { return false };
        let was_live = is_live(before.expiry, self.now);
        // The removal of an expired field need not be sent to other regions, because each expires the field by itself.
        self.quietly_if(!was_live, |hash| hash.record(|| HashChange::Remove { field }));
        was_live
    }

    /// Sets or clears a field's expiry, which may be in the past. Returns false if the field does not exist.
    pub fn expire(&mut self, field: &[u8], at: Option<Due>) -> bool {
        if !self.view().contains(field) {
            return false;
        }
        self.put_expiry(field, at);
        self.record(|| HashChange::Expire { field, at });
        true
    }

    /// Removes up to `max` expired fields, calls `removed` for each, and returns their number.
    pub fn expire_due(&mut self, max: usize, removed: &mut dyn FnMut(&[u8])) -> usize {
        let now = self.now;
        let changes = &mut self.changes;
        let mut gone = |field: &[u8]| {
            if let Some(changes) = changes {
                changes.push(&HashChange::Remove { field });
            }
            removed(field);
        };
        match self.value {
            Hash::Large(large) => {
                // Avoid copying a shared structure when there is nothing to do.
                if !large.next_expiry().is_due(now) {
                    return 0;
                }
                large.make_mut().remove_due(now, max, gone)
            }
            Hash::Packed(block) => {
                let mut count = 0;
                while count < max {
                    let due = hash_block::fields(block).find(|of| !is_live(of.expiry, now));
                    let Some(due) = due else { break };
                    gone(due.field.bytes(&mut itoa::Buffer::new()));
                    let place = due.place();
                    hash_block::remove(block, &place);
                    count += 1;
                }
                count
            }
        }
    }

    /// Returns the table for modification, converting a packed hash first.
    fn large(&mut self) -> &mut HashTable {
        if let Hash::Packed(block) = self.value {
            *self.value = Hash::Large(Shared::new(large_of(block)));
        }
        match self.value {
            Hash::Large(large) => large.make_mut(),
            Hash::Packed(_) => unreachable!("it has just become large"),
        }
    }

    /// Sets a field, and returns its previous state even if it had expired.
    fn put(&mut self, field: &[u8], value: &[u8], on_put: OnPut) -> Option<PreviousField> {
        let Hash::Packed(block) = self.value else {
            return self.large().put(field, value, on_put);
        };
        let old = hash_block::find(block, field);
        let before = old.map(|old| PreviousField { expiry: old.expiry });
        let expiry = match on_put {
            OnPut::Clear => None,
            OnPut::Keep => old.and_then(|old| old.expiry),
        };
        let longest = field.len().max(value.len());
        let entries = block::count(block) + usize::from(old.is_none());
        if longest > self.limits.hash_max_listpack_value
            || entries > self.limits.hash_max_listpack_entries
            || hash_block::len_after_put(block, old, field, value, expiry) > PACKED_BYTES_MAX
        {
            return self.large().put(field, value, on_put);
        }
        match old.map(|old| old.place()) {
            Some(place) => hash_block::put_at(block, &place, value, expiry),
            None => hash_block::push(block, field, value),
        }
        before
    }

    /// Changes the expiry of a stored field, even an expired one. Ignores a missing field.
    fn put_expiry(&mut self, field: &[u8], at: Option<Due>) {
        let Hash::Packed(block) = self.value else {
            self.large().expire(field, at);
            return;
        };
        let Some(found) = hash_block::find(block, field) else { return };
        let mut place = found.place();
        if !hash_block::is_timed(block) {
            if at.is_none() {
                return;
            }
            *block = hash_block::with_times(block);
            place = hash_block::find(block, field).expect("it is there").place();
        }
        hash_block::set_expiry(block, &place, at);
        if block.len() > PACKED_BYTES_MAX {
            self.large();
        }
    }

    /// Removes a field, and returns its previous state even if it had expired.
    fn take(&mut self, field: &[u8]) -> Option<PreviousField> {
        match self.value {
            Hash::Large(large) => {
                if large.is_shared() {
                    // Avoid copying a shared structure when there is nothing to do.
                    large.get(field)?;
                }
                large.make_mut().remove(field)
            }
            Hash::Packed(block) => {
                let found = hash_block::find(block, field)?;
                let (before, place) = (PreviousField { expiry: found.expiry }, found.place());
                hash_block::remove(block, &place);
                Some(before)
            }
        }
    }
}

#[cfg(test)]
#[path = "hash_tests.rs"]
mod tests;
