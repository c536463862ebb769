//! This module reads and changes stored collections. A packed block is changed in a spare buffer and written back, and
//! a large structure is changed in place. Each change is recorded as an effect.

use std::sync::Arc;

use ringlane_base::{Clock, Now, Soonest};
use ringlane_values::types::{
    Body, BodyView, Changes, Collection, CollectionType, Edit, Hash, HashTable, PackLimits,
    Structure,
};

use crate::expiry::wheel::Item;
use crate::expiry::{next_field_expiry, soonest};
use crate::store::{FollowUp, Room, Store, Written};
use crate::table::entry::{self, Entry, Payload};
use crate::table::found::{Found, handle_at};
use crate::{EditError, Expiry, Key, NoticeClasses, OutOfMemory, Removal, TypeName, WrongType};

/// Fields of a hash that go in one step of upkeep when their time has come.
const FIELDS_STEP: usize = 64;

/// Units that such a field counts for: it is looked up, taken out of two structures and freed.
const FIELD_UNITS: usize = 4;

/// Like `next_field_expiry`, but for a large collection.
#[inline]
fn next_field_expiry_in(large: &Collection) -> Soonest {
    HashTable::of(large).map_or_else(Soonest::default, HashTable::next_expiry)
}

#[inline]
fn view_of<T: CollectionType>(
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

/// What an edit began with.
#[derive(Clone, Copy)]
struct Before {
    found: Option<Found>,
    /// What it was charged, if it is large.
    charged: Option<usize>,
    /// When the first fields were due.
    fields: Soonest,
}

/// What an edit has ended with.
struct After {
    /// Where the entry is now, if that is known.
    found: Option<Found>,
    may_be_fielded: bool,
    follow_up: FollowUp,
}

impl Store {
    /// When small collections become large ones.
    pub fn set_pack_limits(&mut self, limits: PackLimits) {
        self.pack_limits = limits;
    }

    pub fn pack_limits(&self) -> &PackLimits {
        &self.pack_limits
    }

    /// A separate random generator for a command that chooses at random.
    pub fn fork_rng(&mut self) -> fastrand::Rng {
        self.rng.fork()
    }

    /// The collection to read, None if there is no such key; a use, counted as a hit or a miss.
    ///
    /// # Errors
    /// The key holds another type.
    #[inline]
    pub fn view<T: CollectionType>(
        &mut self,
        key: &Key<'_>,
    ) -> Result<Option<T::View<'_>>, WrongType> {
        let now = self.expiry_now();
        view_of::<T>(self.find_used(key), now)
    }

    /// The same of one that is about to be changed: a use, but as in Redis no hit and no miss.
    ///
    /// # Errors
    /// The key holds another type.
    pub fn view_to_change<T: CollectionType>(
        &mut self,
        key: &Key<'_>,
    ) -> Result<Option<T::View<'_>>, WrongType> {
        let now = self.expiry_now();
        view_of::<T>(self.find_live(key).map(|found| self.use_entry(found)), now)
    }

    /// The collection, or None if the key does not exist or has expired. This counts no use, hit or miss and removes
    /// nothing, so several collections can be read at once.
    ///
    /// # Errors
    /// The key holds another type.
    pub fn glance<T: CollectionType>(
        &self,
        key: &Key<'_>,
    ) -> Result<Option<T::View<'_>>, WrongType> {
        let entry = self.find_entry(key).map(|(_, entry)| entry);
        view_of::<T>(entry.filter(|it| !self.is_gone(*it)), self.expiry_now())
    }

    /// Takes what an edit has cut off a collection, to be freed in slices (`work`).
    pub fn free_in_slices(&mut self, garbage: Option<Collection>) {
        if let Some(garbage) = garbage {
            self.upkeep.bury_large(Arc::new(garbage));
        }
    }

    /// Changes a collection. A missing key starts as an empty collection, and a collection that ends up empty is
    /// removed. `growth` is an approximate upper bound on the bytes added; 0 never runs out of memory.
    ///
    /// # Errors
    /// `WrongType` and `OutOfMemory`: nothing changed, and `edit` did not run.
    pub fn edit<T: CollectionType, R>(
        &mut self,
        key: &Key<'_>,
        growth: usize,
        edit: impl FnOnce(&mut Edit<'_, T>) -> R,
    ) -> Result<R, EditError> {
        let mut found = self.find_live(key);
        if found.is_some_and(|found| self.entry(found).header().type_name() != T::TYPE) {
            return Err(EditError::WrongType);
        }
        if key.bytes.len() > crate::KEY_BYTES_MAX {
            return Err(EditError::OutOfMemory);
        }
        let comes = usize::from(found.is_none());
        if growth > 0 && !self.has_room(0, growth, comes) {
            self.make_room(0, growth, comes)?;
            // Making room may have evicted this very key.
            found = found.and_then(|_| self.find(key));
        }
        let (mut value, before) = self.take_out::<T>(found);
        let mut changes =
            self.log.changes().or_else(|| self.caching.has_regions().then(Changes::brief));
        let mut editing = Edit {
            value: &mut value,
            limits: &self.pack_limits,
            // A hash compares the time with its fields' expiries, whereas a stream stores it.
            now: if T::TYPE == TypeName::Hash { self.expiry_now() } else { self.now },
            changes: changes.as_mut(),
        };
        let result = edit(&mut editing);
        let is_empty = value.is_empty();
        // An edit that has changed nothing does not travel to other regions.
        let is_quiet = changes.as_ref().is_some_and(Changes::are_quiet);
        let body = value.into_body();
        let After { found, may_be_fielded, follow_up } = self.quietly_if(is_quiet, |store| {
            store.put_edited(key, &before, (T::TYPE, body), is_empty)
        })?;
        if let Some(changes) = changes {
            self.record_edited(key, T::TYPE, changes);
        }
        if is_empty {
            if let Some(found) = found {
                self.quietly_if(is_quiet, |store| store.delete_found(key, found, Removal::Deleted));
            }
        } else if may_be_fielded && let Some(found) = found.or_else(|| self.find(key)) {
            self.schedule_fields(key, found, before.fields);
        }
        self.note_written(key);
        if !is_empty {
            self.follow_up(key, found.map_or(Written::Elsewhere, Written::At), follow_up);
        }
        Ok(result)
    }

    /// The value to change, and what it was.
    #[inline(always)]
    fn take_out<T: CollectionType>(&mut self, found: Option<Found>) -> (T, Before) {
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

    /// The packed block of an entry, or an empty one, in the spare buffer; and when its first fields are due.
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

    /// Puts a structure back into its entry. Returns whether some field of it has an expiry.
    fn put_back(&mut self, before: &Before, large: Arc<Collection>, charged: usize) -> bool {
        let found = before.found.expect("it was taken out of an entry");
        let (new_charge, fielded) = (large.bytes(), !next_field_expiry_in(&large).is_none());
        let handle = handle_at(&mut self.slots, found);
        entry::put_large(&self.slab, handle, large, charged);
        let entry = Entry::of(&self.slab, handle);
        let header = entry.header();
        // A change is a use.
        let clock = self.eviction.used(header.clock(), &mut self.rng);
        entry.set_clock(clock);
        if new_charge != charged {
            let weight = self.weight(found);
            entry::recharge(&self.slab, handle_at(&mut self.slots, found), new_charge);
            self.outside_bytes += new_charge;
            self.outside_bytes -= charged;
            self.reweigh(found, weight);
        }
        self.fields_changed(found.slot(), header.physical(), (!before.fields.is_none(), fielded));

        fielded
    }

    /// Puts a structure into an entry that holds a stand-in of its type.
    pub(crate) fn put_whole(&mut self, found: Found, large: Arc<Collection>) {
        let entry = self.entry(found);
        let (charged, key) = (entry.charged(), entry.key().to_vec());
        let database = self.databases.logical(entry.header().physical());
        let fields = Soonest::default();
        self.put_back(&Before { found: Some(found), charged: None, fields }, large, charged);
        if let Some(database) = database {
            let key = self.key(database, &key);
            self.schedule_fields(&key, found, Soonest::default());
        }
    }

    /// Stores the collection that an edit has left. The caller removes an empty one.
    #[inline]
    fn put_edited(
        &mut self,
        key: &Key<'_>,
        before: &Before,
        (type_name, body): (TypeName, Body),
        is_empty: bool,
    ) -> Result<After, OutOfMemory> {
        let (found, may_be_fielded) = (before.found, type_name == TypeName::Hash);
        if let (Some(at), Some(charged)) = (found, before.charged) {
            if let Body::Large(large) = body {
                let may_be_fielded = self.put_back(before, large, charged);
                return Ok(After {
                    found,
                    may_be_fielded,
                    follow_up: self.renew_metadata(key, at),
                });
            }
            // The collection has become small. The structure that was taken out is still charged to the entry.
            self.recharge(at, charged);
        }
        let mut write = |payload: Payload<'_>| {
            if is_empty {
                return Ok(After { found, may_be_fielded, follow_up: FollowUp::default() });
            }
            let (written, follow_up) =
                self.write_over(key, found, payload, Expiry::Keep, Room::Forced)?;
            let found = match written {
                Written::At(found) => Some(found),
                Written::Nowhere | Written::Elsewhere => None,
            };
            Ok(After { found, may_be_fielded, follow_up })
        };
        match body {
            Body::Large(large) => write(Payload::large(large)),
            Body::Packed(block) => {
                let after = write(Payload::Packed(type_name, &block));
                self.recycle_block(block);
                after
            }
        }
    }

    /// Restores the charge of an entry whose value has been taken out.
    #[inline]
    fn recharge(&mut self, found: Found, charged: usize) {
        entry::recharge(&self.slab, handle_at(&mut self.slots, found), charged);
    }

    /// Keeps the buffer of a packed collection for the next edit.
    #[inline]
    fn recycle_block(&mut self, block: Vec<u8>) {
        self.spare_block = block;
    }

    /// Has the wheels look at the hash when its first fields are due, unless they do so already.
    fn schedule_fields(&mut self, key: &Key<'_>, found: Found, before: Soonest) {
        for at in next_field_expiry(self.entry(found)).each() {
            if !before.on(at.clock()).is_some_and(|before| before.precedes(at)) {
                self.schedule(key, at);
            }
        }
    }

    /// The same after a whole value was written.
    pub(crate) fn schedule_fields_of(&mut self, key: &Key<'_>) {
        if let Some(found) = self.find(key) {
            self.schedule_fields(key, found, Soonest::default());
        }
    }

    /// Removes one batch of a hash's expired fields and returns the units used. The item, which came from this clock's
    /// wheel, is scheduled again while other fields expire on that clock, within the same upkeep if they are due too.
    pub(crate) fn expire_fields(&mut self, found: Found, clock: Clock, item: Item) -> usize {
        let entry = self.entry(found);
        let Some(database) = self.databases.logical(entry.header().physical()) else { return 1 };
        let bytes = entry.key().to_vec();
        let key = self.key(database, &bytes);
        // Each region expires fields by itself.
        let gone = self
            .quietly_if(true, |store| {
                store.edit::<Hash, _>(&key, 0, |hash| hash.expire_due(FIELDS_STEP, &mut |_| {}))
            })
            .expect("a hash that does not grow");
        if gone > 0 {
            self.stats.expired_fields += gone as u64;
            self.notify(NoticeClasses::HASH, "hexpired", &key);
        }
        match self.find(&key).map(|found| soonest(self.entry(found)).on(clock)) {
            Some(Some(at)) if at.is_due(self.now) => self.upkeep.due_fields.push((clock, item)),
            Some(Some(at)) => self.wheels.schedule(at, item),
            None if gone > 0 => self.notify(NoticeClasses::GENERIC, "del", &key),
            Some(None) | None => {}
        }
        gone * FIELD_UNITS + 1
    }
}

#[cfg(test)]
mod tests {
    use ringlane_base::{Database, Due, Millis, Now};

    use super::*;
    use crate::tests::small_store as store;
    use crate::{Budget, Detail, Effect, Listener, NewValue, Value};
    use ringlane_values::types::{Changes, End, List, ListChange};

    fn elements(store: &mut Store, name: &[u8]) -> Vec<Vec<u8>> {
        let key = store.key(Database(0), name);
        let view = store.view::<List>(&key).expect("a list");
        view.map_or(Vec::new(), |list| list.iter().map(|item| item.to_vec()).collect())
    }

    #[test]
    fn list_effects_replay_growth_shrinking_and_removal() {
        let (mut store, mut replica) = (store(), store());
        store.listen(Listener::Replicas, Detail::Changes);
        let key = store.key(Database(0), b"list");
        let mut model = std::collections::VecDeque::new();
        let mut rng = fastrand::Rng::with_seed(7);
        for round in 0..20_000u32 {
            let element = format!("element {round} {}", "x".repeat(rng.usize(..40)));
            let growing = round % 8000 < 4000;
            store
                .edit::<List, _>(&key, element.len(), |list| {
                    if rng.u8(..10) < if growing { 8 } else { 2 } {
                        list.push(End::Back, element.as_bytes());
                        model.push_back(element.clone().into_bytes());
                    } else {
                        assert_eq!(list.pop(End::Front), model.pop_front());
                    }
                })
                .expect("no limit");
            assert_eq!(store.peek(&key).is_some(), !model.is_empty());
            if round % 997 == 0 {
                for effect in &store.take_effects() {
                    replica.apply(&effect).expect("it fits");
                }
                let expected: Vec<_> = model.iter().cloned().collect();
                assert_eq!(elements(&mut store, b"list"), expected);
                assert_eq!(elements(&mut replica, b"list"), expected);
            }
        }
        store.remove(&key, Removal::Deleted);
        while store.work(Budget { units: 10 }).more {}
        assert_eq!(store.memory().blobs, 0, "what was outside has been freed");
    }

    #[test]
    fn another_type_is_refused_and_left_alone() {
        let mut store = store();
        let key = store.key(Database(0), b"k");
        store.set(&key, NewValue::Text(b"text"), Expiry::Never).expect("no limit");
        let edited = store.edit::<List, _>(&key, 1, |list| list.push(End::Back, b"x"));
        assert_eq!(edited, Err(EditError::WrongType));
        assert!(store.view::<List>(&key).is_err());
        assert_eq!(store.peek(&key), Some(Value::Text(b"text")));
    }

    #[test]
    fn a_copy_shares_the_structure_until_one_of_the_two_changes() {
        let mut store = store();
        let (a, b) = (store.key(Database(0), b"a"), store.key(Database(0), b"b"));
        for _ in 0..10_000 {
            store.edit::<List, _>(&a, 8, |list| list.push(End::Back, b"element")).expect("fits");
        }
        let exported = store.export(&a).expect("it is there");
        store.import(&b, &exported).expect("it fits");
        drop(exported);
        store.edit::<List, _>(&b, 8, |list| list.pop(End::Back)).expect("it shrinks");
        assert_eq!(elements(&mut store, b"a").len(), 10_000);
        assert_eq!(elements(&mut store, b"b").len(), 9_999);
    }

    #[test]
    fn what_is_pinned_stays_and_changes_come_to_what_they_were_made_on() {
        let mut store = store();
        let key = store.key(Database(0), b"list");
        store.edit::<List, _>(&key, 8, |list| list.push(End::Back, b"a")).expect("it fits");
        store.set_expiry(&key, Some(Due::at(Millis(2000))));
        store.pin(key.slot);
        store.begin_turn(Now::both(Millis(3000)));
        while store.work(Budget { units: 100 }).more {
            if store.find(&key).is_none() {
                break;
            }
            let next = store.now().steady.0 + 20;
            store.begin_turn(Now::both(Millis(next)));
            if next > 4000 {
                break;
            }
        }
        assert!(store.find(&key).is_some(), "due, but pinned");
        // The primary saw that the key had not expired, so the change applies to what is still stored.
        let mut push = Changes::default();
        push.push(&ListChange::Push { end: End::Back, element: b"b" });
        let (type_name, changes) = (TypeName::List, push.reader());
        store.apply(&Effect::Edit { key: key.into(), type_name, changes }).expect("it fits");
        let expiry = Some(Due::at(Millis(5000)));
        store.apply(&Effect::Expire { key: key.into(), expiry }).expect("it fits");
        assert_eq!(elements(&mut store, b"list"), [b"a", b"b"]);
        store.unpin(key.slot);
    }
}
