//! This module reads and changes stored collections. A packed block is changed in a spare buffer and written back, and
//! a large structure is changed in place. Each change is recorded as an effect.

use std::sync::Arc;

use ringlane_base::{Clock, Soonest};
use ringlane_entries::expiry::soonest;
use ringlane_entries::expiry::wheel::Item;
use ringlane_entries::large::{Before, view_of};
use ringlane_entries::{Found, IfFull, Payload, Written};
use ringlane_values::types::{Body, Changes, Collection, CollectionType, Edit, Hash};

use crate::store::Store;
use crate::write::FollowUp;
use crate::{EditError, Expiry, Key, NoticeClasses, OutOfMemory, Removal, TypeName, WrongType};

/// Fields of a hash that go in one step of upkeep when their time has come.
const FIELDS_STEP: usize = 64;

/// Units that such a field counts for: it is looked up, taken out of two structures and freed.
const FIELD_UNITS: usize = 4;

/// What an edit has ended with.
struct After {
    /// Where the entry is now, if that is known.
    found: Option<Found>,
    may_be_fielded: bool,
    follow_up: FollowUp,
}

impl Store {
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

    /// Like `view`, for a collection that is about to be changed. It marks the key as used but, as in Redis, counts
    /// neither a hit nor a miss.
    ///
    /// # Errors
    /// The key holds another type.
    pub fn view_to_change<T: CollectionType>(
        &mut self,
        key: &Key<'_>,
    ) -> Result<Option<T::View<'_>>, WrongType> {
        let now = self.expiry_now();
        view_of::<T>(self.find_live(key).map(|found| self.entries.use_entry(found)), now)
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
        let (mut value, before) = self.entries.take_out::<T>(found);
        let mut changes =
            self.entries.log_mut().changes().or_else(|| self.has_regions().then(Changes::brief));
        let mut editing = Edit {
            value: &mut value,
            limits: self.entries.pack_limits(),
            // A hash compares the time with its fields' expiries, whereas a stream stores it.
            now: if T::TYPE == TypeName::Hash { self.expiry_now() } else { self.now() },
            changes: changes.as_mut(),
        };
        let result = edit(&mut editing);
        let is_empty = value.is_empty();
        // An edit that has changed nothing does not travel to other regions.
        let is_quiet = changes.as_ref().is_some_and(Changes::are_quiet);
        let body = value.into_body();
        let After { found, may_be_fielded, follow_up } = self.quietly_if(is_quiet, |store| {
            store.put_edited(key, &before, T::TYPE, body, is_empty)
        })?;
        if let Some(changes) = changes {
            self.entries.record_edited(key, T::TYPE, changes);
        }
        if is_empty {
            if let Some(found) = found {
                self.quietly_if(is_quiet, |store| store.delete_found(key, found, Removal::Deleted));
            }
        } else if may_be_fielded && let Some(found) = found.or_else(|| self.find(key)) {
            self.entries.schedule_fields(key, found, before.fields);
        }
        self.note_written(key);
        if !is_empty {
            self.follow_up(key, found.map_or(Written::Elsewhere, Written::At), follow_up);
        }
        Ok(result)
    }

    /// Puts a structure back into its entry. Returns whether some field of it has an expiry.
    #[inline]
    fn put_large(&mut self, before: &Before, large: Arc<Collection>, charged: usize) -> bool {
        let is_resized = self.cold.is_on() && large.bytes() != charged;
        let has_expiring_fields = self.entries.put_back(before, large, charged);
        if let Some(found) = before.found.filter(|_| is_resized) {
            self.note_new_value(found);
        }
        has_expiring_fields
    }

    /// Puts a structure into an entry that holds a stand-in of its type.
    pub(crate) fn put_whole(&mut self, found: Found, large: Arc<Collection>) {
        let entry = self.entry(found);
        let (charged, key) = (entry.charged(), entry.key().to_vec());
        let database = self.database_of(entry);
        let fields = Soonest::default();
        self.put_large(&Before { found: Some(found), charged: None, fields }, large, charged);
        if let Some(database) = database {
            let key = self.key(database, &key);
            self.entries.schedule_fields(&key, found, Soonest::default());
        }
    }

    /// Stores the collection that an edit has left. The caller removes an empty one.
    fn put_edited(
        &mut self,
        key: &Key<'_>,
        before: &Before,
        type_name: TypeName,
        body: Body,
        is_empty: bool,
    ) -> Result<After, OutOfMemory> {
        let (found, may_be_fielded) = (before.found, type_name == TypeName::Hash);
        if let (Some(at), Some(charged)) = (found, before.charged) {
            if let Body::Large(large) = body {
                let may_be_fielded = self.put_large(before, large, charged);
                return Ok(After {
                    found,
                    may_be_fielded,
                    follow_up: self.renew_metadata(key, at),
                });
            }
            // The collection has become small. The structure that was taken out is still charged to the entry.
            self.entries.recharge(at, charged);
        }
        let mut block = None;
        let payload = match body {
            Body::Large(large) => Payload::large(large),
            Body::Packed(packed) => Payload::Packed(type_name, block.insert(packed)),
        };
        let written =
            (!is_empty).then(|| self.store_at(key, found, payload, Expiry::Keep, IfFull::Exceed));
        if let Some(block) = block {
            self.entries.recycle_block(block);
        }
        let (found, follow_up) = match written.transpose()? {
            None => (found, FollowUp::default()),
            Some((Written::At(found), follow_up)) => (Some(found), follow_up),
            Some((Written::Nowhere | Written::Elsewhere, follow_up)) => (None, follow_up),
        };
        Ok(After { found, may_be_fielded, follow_up })
    }

    /// Removes one batch of a hash's expired fields and returns the units used. The item, which came from this clock's
    /// wheel, is scheduled again while other fields expire on that clock, within the same upkeep if they are due too.
    pub(crate) fn expire_fields(&mut self, found: Found, clock: Clock, item: Item) -> usize {
        let entry = self.entry(found);
        let Some(database) = self.database_of(entry) else { return 1 };
        let bytes = entry.key().to_vec();
        let key = self.key(database, &bytes);
        // Each region expires fields by itself.
        let gone = self
            .quietly_if(true, |store| {
                store.edit::<Hash, _>(&key, 0, |hash| hash.expire_due(FIELDS_STEP, &mut |_| {}))
            })
            .expect("a hash that does not grow");
        if gone > 0 {
            self.entries.stats_mut().expired_fields += gone as u64;
            self.entries.notify(NoticeClasses::HASH, "hexpired", &key);
        }
        match self.find(&key).map(|found| soonest(self.entry(found)).on(clock)) {
            Some(Some(at)) if at.is_due(self.now()) => self.entries.push_due_fields(clock, item),
            Some(Some(at)) => self.entries.reschedule(at, item),
            None if gone > 0 => self.entries.notify(NoticeClasses::GENERIC, "del", &key),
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
