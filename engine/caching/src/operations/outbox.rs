//! This module puts writes into the outboxes of their slots, and takes them out when an origin has them or has finally
//! refused them. A key's refused write is always its latest, because a new write removes it.

use ringlane_base::wire::{bytes_of, read_whole};
use ringlane_base::{Database, Due, Shard, Slot};
use ringlane_entries::classes::class::WriteMode;
use ringlane_entries::metadata::{Intent, Marks, Stamp};
use ringlane_entries::rule::{Rule, holds};
use ringlane_entries::{Effect, Entries, Expiry, Key, NewValue, OwnedKey, Removal, WriteContext};
use ringlane_values::types::{Hash, HashView, Item};

use super::leases::Lookup;
use crate::outbox::{Refused, Undelivered, is_refused_name, outbox_name, refused_name};
use crate::state::Event;
use crate::{Caching, Host, invalidate_key, replace_metadata};

impl Caching {
    /// Reports each write in a slot's hash of this name to the lane, and returns their number.
    pub fn announce_outbox(&mut self, entries: &Entries, slot: Slot, name: &[u8]) -> usize {
        let event = if is_refused_name(name) { Event::Refused } else { Event::Queued };
        let hash = entries.peek_collection::<Hash>(&entries.key(Database(0), name)).ok().flatten();
        let keys = hash.into_iter().flat_map(HashView::iter).map(|(field, _)| {
            entries.key(Database(0), field.bytes(&mut itoa::Buffer::new())).into()
        });
        let events: Vec<Event> =
            keys.filter(|key: &OwnedKey| key.slot == slot).map(event).collect();
        let count = events.len();
        self.events.extend(events);
        count
    }
}

/// Queues the string that a client has just set, or its deletion of the key, if the key's class writes to an origin.
#[inline(always)]
pub fn queue_for_origin(store: &mut impl Host, key: &Key<'_>, value: Option<NewValue<'_>>) {
    if store.classes().write_mode(key.database, key.bytes) != WriteMode::No {
        queue(store, key, value);
    }
}

#[inline(never)]
fn queue(store: &mut impl Host, key: &Key<'_>, value: Option<NewValue<'_>>) {
    let stamp =
        store.stamp(key).flatten().unwrap_or_else(|| store.entries_mut().next_stamp(key.slot));
    let mut digits = itoa::Buffer::new();
    let value = value.map(|value| match value {
        NewValue::Text(text) => text,
        NewValue::Blob(blob) => &blob[..],
        NewValue::Integer(integer) => digits.format(integer).as_bytes(),
        NewValue::Collection(_) => unreachable!("only strings are written to an origin"),
    });
    let Some((_, class)) = store.classes().find(key.bytes) else { return };
    let (origin, prefix_bytes) =
        (class.origin.as_deref().unwrap_or_default(), class.prefix().len() as u16);
    let write = bytes_of(&Undelivered { stamp, prefix_bytes, origin, value });
    if store.is_scratch() {
        store
            .entries_mut()
            .log_mut()
            .record_for_owner(&Effect::Queue { key: (*key).into(), write: &write });
    } else {
        put_into_outbox(store, key, &write);
    }
}

/// Stores an encoded `Undelivered` as the key's latest write.
#[inline(never)]
pub fn put_into_outbox(store: &mut impl Host, key: &Key<'_>, write: &[u8]) {
    let stamp = read_whole(write).map_or(Stamp(0), |it: Undelivered<'_>| it.stamp);
    // A scratch store may have issued the stamp.
    store.entries_mut().raise_clock(stamp);
    let name = outbox_name(key.slot);
    let refused = refused(store, key).map(|it| it.write);
    let has_refused = refused.is_some();
    // If this write is refused too, the one that it takes off the list must not be lost.
    let unlisted = refused.filter(|it| it.stamp < stamp).map(|it| bytes_of(&it).into());
    let replaced = outbox_field(store, &name, key).map(Box::from);
    set_outbox_field(store, &name, key, write);
    if has_refused {
        discard_refused(store, key);
    }
    if !store.exists(key) {
        // No entry carries the stamp of a deletion, and a later primary must not fall behind it.
        let effect = Effect::Clock { shard: Shard::of(key.slot), stamp: store.clock() };
        store.entries_mut().record(&effect);
    }
    store.caching_mut().events.push_back(Event::Written {
        key: (*key).into(),
        stamp,
        replaced,
        unlisted,
    });
}

/// Puts an encoded `Undelivered` back into the outbox, because the write that replaced it has been refused.
pub fn restore_undelivered(store: &mut impl Host, key: &Key<'_>, write: &[u8]) {
    set_outbox_field(store, &outbox_name(key.slot), key, write);
    store.caching_mut().events.push_back(Event::Queued((*key).into()));
}

/// The key's write that its origin has not taken yet.
pub fn undelivered<'s>(entries: &'s Entries, key: &Key<'_>) -> Option<Undelivered<'s>> {
    let field = outbox_field(entries, &outbox_name(key.slot), key)?;
    read_whole(field).ok().filter(|write| fits(write, key))
}

/// Takes a write out of its outbox, unless a newer one has replaced it. Returns whether it did.
pub fn clear_undelivered(store: &mut impl Host, key: &Key<'_>, stamp: Stamp) -> bool {
    undelivered(store, key)
        .is_some_and(|write| write.stamp == stamp || !holds(Rule::ClearSameStamp))
        && remove_outbox_field(store, &outbox_name(key.slot), key)
}

/// The key's write that its origin has finally refused.
pub fn refused<'s>(entries: &'s Entries, key: &Key<'_>) -> Option<Refused<'s>> {
    let field = outbox_field(entries, &refused_name(key.slot), key)?;
    read_whole(field).ok().filter(|it: &Refused<'_>| fits(&it.write, key))
}

/// Copies the key's undelivered write to the refused ones.
pub fn add_refused(store: &mut impl Host, key: &Key<'_>, reason: &str) {
    let Some(write) = undelivered(store, key) else { return };
    let field = bytes_of(&Refused { at: store.now().wall, reason, write });
    set_outbox_field(store, &refused_name(key.slot), key, &field);
    store.caching_mut().events.push_back(Event::Refused((*key).into()));
}

/// Moves the key's refused write back to the outbox, with its old stamp. Returns false if there is none.
pub fn retry_refused(store: &mut impl Host, key: &Key<'_>) -> bool {
    let Some(write) = refused(store, key).map(|it| bytes_of(&it.write)) else { return false };
    // The cache may have loaded the origin's older value since.
    invalidate_key(store, key);
    put_into_outbox(store, key, &write);
    true
}

/// Removes the key's refused write. Returns false if there is none.
pub fn discard_refused(store: &mut impl Host, key: &Key<'_>) -> bool {
    let is_removed = remove_outbox_field(store, &refused_name(key.slot), key);
    store.caching_mut().events.extend(is_removed.then(|| Event::Refused((*key).into())));
    is_removed
}

/// Moves the outboxes back to database 0, after that has been swapped with another.
pub fn return_outboxes(store: &mut impl Host, from: Database) {
    let admitted = WriteContext { is_admitted: true, ..store.context() };
    for index in 0..store.slot_count() {
        if store.database_table().outboxes(from) == 0 {
            break;
        }
        let slot = (!store.slots()[index].is_empty()).then_some(store.slot_at(index));
        for name in slot.into_iter().flat_map(|it| [outbox_name(it), refused_name(it)]) {
            let hash = store.key(Database(0), &name);
            let moved =
                store.with_context(admitted, |store| store.rename(&store.key(from, &name), &hash));
            if moved.is_ok_and(|is_moved| is_moved) {
                mark_internal(store, &hash);
            }
        }
    }
}

/// Answers a read from the outbox, which is newer than the origin.
pub(crate) fn look_into_outbox(
    store: &mut impl Host,
    key: &Key<'_>,
    is_cached: bool,
) -> Option<Lookup> {
    store
        .classes()
        .find(key.bytes)
        .filter(|(_, class)| class.origin.is_some() && key.database == Database(0))?;
    let Some(value) = undelivered(store, key)?.value else { return Some(Lookup::Absent) };
    if is_cached {
        return Some(Lookup::Hit);
    }
    let value = value.to_vec();
    // The outbox knows neither the tags nor the expiry of the write, so the value serves only the present reads.
    let expiry = Expiry::At(Due::after(1, store.now()));
    Some(match store.set_with(key, NewValue::Text(&value), expiry, Intent::Exact(None)) {
        Ok(()) => Lookup::Hit,
        Err(_) => Lookup::Failed("there is no memory for the value".into()),
    })
}

fn outbox_field<'s>(entries: &'s Entries, name: &[u8], key: &Key<'_>) -> Option<&'s [u8]> {
    let hash = entries.peek_collection::<Hash>(&entries.key(Database(0), name)).ok()??;
    let Item::Text(field) = hash.get(key.bytes)? else { return None };
    Some(field)
}

/// The client's write has been made, so this may exceed the memory limit.
fn set_outbox_field(store: &mut impl Host, name: &[u8], key: &Key<'_>, field: &[u8]) {
    let hash = store.key(Database(0), name);
    if store.peek_collection::<Hash>(&hash).is_err() {
        store.remove(&hash, Removal::Deleted);
    }
    store
        .edit::<Hash, _>(&hash, 0, |hash| hash.set(key.bytes, field))
        .expect("the system is out of memory for a slab cell");
    if !store.affects_writes() {
        mark_internal(store, &hash);
    }
}

fn remove_outbox_field(store: &mut impl Host, name: &[u8], key: &Key<'_>) -> bool {
    let hash = store.key(Database(0), name);
    outbox_field(store, name, key).is_some()
        && store.edit::<Hash, _>(&hash, 0, |hash| hash.remove(key.bytes)).is_ok()
}

/// Protects a hash from eviction. Its write does that only while there are classes.
fn mark_internal(store: &mut impl Host, hash: &Key<'_>) {
    if let Some(found) = store.find(hash).filter(|it| !store.entry(*it).is_kept()) {
        let mut trailer = store.entry(found).trailer();
        trailer.attributes.marks.insert(Marks::INTERNAL);
        replace_metadata(store, hash, found, None, &trailer);
    }
}

fn fits(write: &Undelivered<'_>, key: &Key<'_>) -> bool {
    usize::from(write.prefix_bytes) <= key.bytes.len()
}
