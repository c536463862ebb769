//! This module checks out values for use elsewhere and takes them back, without copying large ones. A checked-out value
//! leaves a placeholder with its key, expiry and memory charge, so that counts, scans and the memory account do not
//! change. The caller pins the slot and must prevent all access to the value meanwhile.

use ringlane_regions as regions;
use std::sync::Arc;

use ringlane_entries::metadata::Intent;
use ringlane_entries::table::entry::Draft;
use ringlane_entries::table::stored::{PlainBuffer, Stored};
use ringlane_entries::{Found, IfFull, Payload};
use ringlane_values::types::Body;

use crate::store::Store;
use crate::{Exported, Key, OwnedValue, Removal, Value};

impl Store {
    /// Takes out the value and expiry until `give_back`. A small value is copied. A long string or large collection
    /// that is not shared then belongs to the caller alone, which may change it in place.
    pub fn check_out(&mut self, key: &Key<'_>) -> Option<Exported> {
        let found = self.with_hidden_keys(|store| store.find_live(key))?;
        debug_assert!(
            self.is_pinned(found.slot()) || self.is_scratch(),
            "a checked-out slot is pinned"
        );
        let exported = self.exported(key, found)?;
        match &exported.value {
            OwnedValue::Text(_) | OwnedValue::Integer(_) | OwnedValue::Compressed(_) => {}
            OwnedValue::Blob(_) => {
                let header = self.entry(found).header();
                if header.is_spilled() && !header.is_encoded() {
                    // The placeholder keeps the mark, but has no bytes.
                    self.count_marked(found, false);
                }
                self.entries.release_blob(found);
            }
            OwnedValue::Collection(collection) => match collection.body {
                Body::Packed(_) => {}
                Body::Large(_) => self.entries.release_large(found, collection.type_name),
            },
        }
        Some(exported)
    }

    /// Stores the final state of a key that was checked out or created elsewhere; None deletes the key. A large
    /// collection is put back in constant time. This records no effect and no notice, so the caller must pass the
    /// effects to `tell`. It never fails for lack of memory, because the write has already been acknowledged. Evictions
    /// that it causes are recorded as usual, and if the key has expired meanwhile, it is removed like any other expired
    /// key.
    pub fn give_back(&mut self, key: &Key<'_>, state: Option<Exported>) {
        if let Some(state) = &state {
            if !self.stays_encoded(key, state) {
                self.make_room_for(key, state);
            }
        } else if self.regions.is_used()
            && let Some(found) = self.find(key)
        {
            // It may have expired there, which no effect publishes.
            regions::retire_dot(self, found);
            regions::retire_counter(self, found);
        }
        let was_spilled = self.is_spilled(key);
        let was_invalidated = self.replaying(|store| {
            let found = store.find(key);
            let was_invalidated = found.is_some_and(|it| store.is_invalidated(store.entry(it)));
            store.restore(key, found, state);
            was_invalidated
        });
        if was_spilled {
            self.note_returned_spill(key);
        }
        self.note_given_back(key, was_invalidated);
        self.sample_write(key);
        let passes = self.limits().bytes_max.is_some_and(|max| self.used_bytes() > max);
        self.entries.stats_mut().forced += u64::from(passes);
    }

    /// Whether a value that needs a ticket has come back unchanged, and so needs no room.
    fn stays_encoded(&mut self, key: &Key<'_>, state: &Exported) -> bool {
        self.has_values_to_fetch()
            && self.find_entry(key).is_some_and(|(_, entry)| self.needs_ticket(entry))
            && (state.is_stub()
                || self.find(key).is_some_and(|found| self.holds_value(found, &state.value)))
    }

    /// Evicts enough for the value, beyond the memory that its placeholder is already charged.
    fn make_room_for(&mut self, key: &Key<'_>, state: &Exported) {
        let found = self.find(key);
        let kept = found.map_or(0, |found| self.entry(found).charged());
        let payload = if let OwnedValue::Compressed(value) = &state.value {
            Payload::compressed(value.as_stored())
        } else {
            Payload::of(state.value.as_new())
        };
        let draft = Draft {
            physical: self.database_table().physical(key.database),
            key: key.bytes,
            payload,
            expiry: state.expiry,
            trailer: None,
            clock: 0,
            in_wheel: false,
        };
        let (cell, outside) = (draft.bytes(), draft.payload.charged().saturating_sub(kept));
        // If nothing can be evicted, the write exceeds the limit.
        let _ = self.make_room(cell, outside, usize::from(found.is_none()));
    }

    fn restore(&mut self, key: &Key<'_>, found: Option<Found>, state: Option<Exported>) {
        let (found, Exported { mut value, expiry, metadata }) = match (found, state) {
            (None, None) => return,
            (Some(found), None) => return self.remove_found(found, Removal::Deleted),
            (_, Some(state)) if state.is_stub() && self.may_fetch() => {
                return self.restore_stub(key, &state);
            }
            (found, Some(state)) => (found, state),
        };
        let (to, intent) = (
            expiry.map_or(crate::Expiry::Never, crate::Expiry::At),
            Intent::Exact(metadata.as_deref()),
        );
        if let Some(found) = found
            && self.holds_value(found, &value)
        {
            let (expiry, trailer, _) = self.plan(key, Some(found), to, intent);
            return self.rewrite(key, found, expiry, &trailer);
        }
        let patched = self.patched_payload(&mut value);
        let written = self.with_payload(&value, |store, payload| {
            let payload = patched.unwrap_or(payload);
            if metadata.is_some() || store.needs_plan(found) {
                store.store_with_metadata(key, found, payload, to, intent, IfFull::Exceed)
            } else {
                store.store_at(key, found, payload, to, IfFull::Exceed)
            }
        });
        if written.expect("the system is out of memory for a slab cell").0.is_there() {
            self.entries.schedule_fields_of(key);
        }
    }

    /// Whether the entry holds this value, or does now: a large collection takes its old place.
    fn holds_value(&mut self, found: Found, value: &OwnedValue) -> bool {
        let entry = self.entry(found);
        if let (Some(_), OwnedValue::Blob(blob)) = (entry.stored().long_codec(), value) {
            let text = self.decompressed(entry.stored());
            return text.is_some_and(|it| std::ptr::eq(&raw const **it, &raw const **blob));
        }
        if let Stored::Compressed(stored) = entry.stored() {
            return matches!(value, OwnedValue::Compressed(it) if self.compression.is_export_of(stored, it));
        }
        if entry.stored().long_codec().is_some() {
            return false;
        }
        let mut buffer = PlainBuffer::default();
        let Some(old) = self.value_of(entry, &mut buffer) else { return false };
        match (old, value) {
            (Value::Collection(stand_in), OwnedValue::Collection(collection)) => {
                let (Some(_), Body::Large(large)) = (stand_in.large, &collection.body) else {
                    return old == value.as_value();
                };
                if stand_in.type_name != collection.type_name {
                    return false;
                }
                self.put_whole(found, Arc::clone(large));
                true
            }
            (old, new) => old == new.as_value(),
        }
    }
}

#[cfg(test)]
mod tests {
    use ringlane_base::{Database, Due, Millis, Now};
    use ringlane_values::types::Collection;

    use super::*;
    use crate::tests::small_store as store;
    use crate::{Budget, Detail, Effect, Effects, End, Expiry, Listener, NewValue};
    use ringlane_values::types::{Hash, List, Set, SortedSet};

    /// A large collection of each type, and a long string.
    fn fill(store: &mut Store) -> Vec<&'static [u8]> {
        let key = |name| store_key(name);
        for number in 0..2000 {
            let name = format!("member {number}");
            let name = name.as_bytes();
            store.edit::<Set, _>(&key(b"set"), 64, |set| set.insert(name)).expect("fits");
            store.edit::<Hash, _>(&key(b"hash"), 64, |hash| hash.set(name, name)).expect("fits");
            store
                .edit::<List, _>(&key(b"list"), 64, |list| list.push(End::Back, name))
                .expect("fits");
            let rank = f64::from(number);
            store
                .edit::<SortedSet, _>(&key(b"sorted"), 64, |set| set.put(name, rank))
                .expect("fits");
        }
        store
            .set(&key(b"text"), NewValue::Text(&vec![b'x'; 100_000]), Expiry::Never)
            .expect("fits");
        vec![b"set", b"hash", b"list", b"sorted", b"text"]
    }

    fn store_key(name: &'static [u8]) -> Key<'static> {
        store().key(Database(0), name)
    }

    fn large(exported: &Exported) -> Option<&Arc<Collection>> {
        let OwnedValue::Collection(collection) = &exported.value else { return None };
        let Body::Large(large) = &collection.body else { return None };
        Some(large)
    }

    #[test]
    fn a_checked_out_value_is_unshared_and_stays_in_the_memory_account() {
        let mut store = store();
        let names = fill(&mut store);
        let before = store.memory();
        for name in names {
            let key = store_key(name);
            store.pin(key.slot);
            let checked_out = store.check_out(&key).expect("it is there");
            assert_eq!(store.memory().blobs, before.blobs, "{name:?}");
            assert_eq!(store.len(Database(0)), 5);
            if let Some(large) = large(&checked_out) {
                assert_eq!(Arc::strong_count(large), 1);
                assert_eq!(large.len(), 2000);
            }
            let copy = checked_out.clone();
            drop(copy);
            let address = large(&checked_out).map(Arc::as_ptr);
            store.give_back(&key, Some(checked_out));
            assert_eq!(store.memory().blobs, before.blobs, "{name:?}");
            let back = store.export(&key).expect("it is there");
            assert_eq!(large(&back).map(Arc::as_ptr), address);
            store.unpin(key.slot);
        }
        for name in [&b"set"[..], b"text"] {
            store.remove(&store_key(name), Removal::Deleted);
        }
        for name in [&b"hash"[..], b"list", b"sorted"] {
            store.remove(&store_key(name), Removal::Deleted);
        }
        while store.work(Budget { units: 1000 }).more {}
        assert_eq!(store.memory().blobs, 0);
    }

    #[test]
    fn giving_back_stores_a_changed_replaced_or_deleted_value() {
        let mut store = store();
        fill(&mut store);
        let mut scratch = self::store();
        scratch.set_scratch(true);
        for name in [&b"set"[..], b"hash", b"list"] {
            store.pin(store_key(name).slot);
        }
        let check_out = |store: &mut Store, scratch: &mut Store, name| {
            let checked_out = store.check_out(&store_key(name)).expect("it is there");
            scratch.import(&store_key(name), &checked_out).expect("no limit");
        };
        // Changed, in place.
        check_out(&mut store, &mut scratch, b"set");
        let key = store_key(b"set");
        scratch.edit::<Set, _>(&key, 8, |set| set.insert(b"new")).expect("fits");
        store.give_back(&key, scratch.check_out(&key));
        assert_eq!(store.view::<Set>(&key).expect("a set").expect("there").len(), 2001);
        // Replaced by another type, with an expiry.
        check_out(&mut store, &mut scratch, b"hash");
        let key = store_key(b"hash");
        scratch
            .set(&key, NewValue::Text(b"now a text"), Expiry::At(Due::at(Millis(5000))))
            .expect("fits");
        store.give_back(&key, scratch.check_out(&key));
        assert_eq!(store.peek(&key), Some(Value::Text(b"now a text")));
        assert_eq!(store.expiry(&key), Some(Some(Due::at(Millis(5000)))));
        // Gone.
        check_out(&mut store, &mut scratch, b"list");
        let key = store_key(b"list");
        scratch.remove(&key, Removal::Deleted);
        store.give_back(&key, scratch.check_out(&key));
        assert_eq!(store.peek(&key), None);
        // Made elsewhere.
        let key = store_key(b"another");
        scratch.edit::<List, _>(&key, 8, |list| list.push(End::Back, b"x")).expect("fits");
        store.give_back(&key, scratch.check_out(&key));
        assert_eq!(store.view::<List>(&key).expect("a list").expect("there").len(), 1);
        assert_eq!(store.len(Database(0)), 5);
    }

    #[test]
    fn fields_are_due_again_after_a_hash_has_come_back() {
        let mut store = store();
        fill(&mut store);
        let key = store_key(b"hash");
        let expire = |hash: &mut crate::types::Edit<'_, Hash>| {
            hash.expire(b"member 7", Some(Due::at(Millis(2000))));
        };
        store.edit::<Hash, _>(&key, 0, expire).expect("fits");
        store.pin(key.slot);
        let checked_out = store.check_out(&key);
        // The wheel comes by while it is away.
        for now in (2000..2200).step_by(20) {
            store.begin_turn(Now::both(Millis(now)));
            store.work(Budget { units: 1000 });
        }
        store.give_back(&key, checked_out);
        store.unpin(key.slot);
        for now in (2200..2600).step_by(20) {
            store.begin_turn(Now::both(Millis(now)));
            while store.work(Budget { units: 1000 }).used > 1 {}
        }
        let hash = store.view::<Hash>(&key).expect("a hash").expect("there");
        assert_eq!(hash.len(), 1999);
        assert_eq!(store.stats().expired_fields, 1);
    }

    #[test]
    fn an_entry_whose_time_came_while_it_was_away_goes_when_it_is_back() {
        let mut store = store();
        fill(&mut store);
        let key = store_key(b"set");
        store.set_expiry(&key, Some(Due::at(Millis(2000))));
        store.pin(key.slot);
        let checked_out = store.check_out(&key);
        store.begin_turn(Now::both(Millis(3000)));
        store.give_back(&key, checked_out);
        store.unpin(key.slot);
        assert_eq!(store.peek(&key), None);
        while store.work(Budget { units: 1000 }).more {}
    }

    #[test]
    fn giving_back_records_only_the_effects_passed_in() {
        let mut store = store();
        fill(&mut store);
        store.listen(Listener::Replicas, Detail::Changes);
        let key = store_key(b"set");
        store.pin(key.slot);
        let checked_out = store.check_out(&key);
        store.give_back(&key, checked_out);
        assert!(!store.has_unread_effects(Listener::Replicas));
        let mut told = Effects::default();
        told.push(&Effect::Remove { key: store_key(b"list").into(), cause: Removal::Deleted });
        told.push(&Effect::Expire { key: key.into(), expiry: None });
        store.record_effects(&told);
        assert_eq!(store.take_effects(), told);
        assert!(!store.has_unread_effects(Listener::Replicas));
    }
}
