//! This module puts writes into the outboxes of their slots, and takes them out when an origin has them or has finally
//! refused them. A key's refused write is always its latest, because a new write removes it.

use ringlane_base::wire::{bytes_of, read_whole};
use ringlane_base::{Database, Due, Shard, Slot};
use ringlane_entries::classes::class::WriteMode;
use ringlane_entries::metadata::{Marks, Stamp};
use ringlane_values::types::{Hash, HashView, Item};

use super::leases::Lookup;
use crate::caching::outbox::{Refused, Undelivered, is_refused_name, outbox_name, refused_name};
use crate::caching::state::Event;
use crate::store::Store;
use crate::{Effect, Expiry, Intent, Key, NewValue, OwnedKey, Removal, WriteContext};
use ringlane_entries::rule::{Rule, holds};

impl Store {
    /// Queues the string that a client has just set, or its deletion of the key, if the key's class writes to an origin.
    #[inline(always)]
    pub fn queue_for_origin(&mut self, key: &Key<'_>, value: Option<NewValue<'_>>) {
        if self.classes().write_mode(key.database, key.bytes) != WriteMode::No {
            self.queue(key, value);
        }
    }

    #[inline(never)]
    fn queue(&mut self, key: &Key<'_>, value: Option<NewValue<'_>>) {
        let stamp = self.stamp(key).flatten().unwrap_or_else(|| self.entries.next_stamp(key.slot));
        let mut digits = itoa::Buffer::new();
        let value = value.map(|value| match value {
            NewValue::Text(text) => text,
            NewValue::Blob(blob) => &blob[..],
            NewValue::Integer(integer) => digits.format(integer).as_bytes(),
            NewValue::Collection(_) => unreachable!("only strings are written to an origin"),
        });
        let Some((_, class)) = self.classes().find(key.bytes) else { return };
        let (origin, prefix_bytes) =
            (class.origin.as_deref().unwrap_or_default(), class.prefix().len() as u16);
        let write = bytes_of(&Undelivered { stamp, prefix_bytes, origin, value });
        if self.is_excerpt() {
            self.entries
                .log_mut()
                .record_for_owner(&Effect::Queue { key: (*key).into(), write: &write });
        } else {
            self.put_into_outbox(key, &write);
        }
    }

    /// Stores an encoded `Undelivered` as the key's latest write.
    pub(super) fn put_into_outbox(&mut self, key: &Key<'_>, write: &[u8]) {
        let stamp = read_whole(write).map_or(Stamp(0), |it: Undelivered<'_>| it.stamp);
        // A scratch store may have issued the stamp.
        self.entries.raise_clock(stamp);
        let name = outbox_name(key.slot);
        let refused = self.refused(key).map(|it| it.write);
        let has_refused = refused.is_some();
        // If this write is refused too, the one that it takes off the list must not be lost.
        let unlisted = refused.filter(|it| it.stamp < stamp).map(|it| bytes_of(&it).into());
        let replaced = self.outbox_field(&name, key).map(Box::from);
        self.set_outbox_field(&name, key, write);
        if has_refused {
            self.discard_refused(key);
        }
        if !self.exists(key) {
            // No entry carries the stamp of a deletion, and a later primary must not fall behind it.
            self.entries.record(&Effect::Clock { shard: Shard::of(key.slot), stamp: self.clock() });
        }
        self.caching.events.push_back(Event::Written {
            key: (*key).into(),
            stamp,
            replaced,
            unlisted,
        });
    }

    /// Puts an encoded `Undelivered` back into the outbox, because the write that replaced it has been refused.
    pub fn restore_undelivered(&mut self, key: &Key<'_>, write: &[u8]) {
        self.set_outbox_field(&outbox_name(key.slot), key, write);
        self.caching.events.push_back(Event::Queued((*key).into()));
    }

    /// The key's write that its origin has not taken yet.
    pub fn undelivered(&self, key: &Key<'_>) -> Option<Undelivered<'_>> {
        let field = self.outbox_field(&outbox_name(key.slot), key)?;
        read_whole(field).ok().filter(|write| fits(write, key))
    }

    /// Takes a write out of its outbox, unless a newer one has replaced it. Returns whether it did.
    pub fn clear_undelivered(&mut self, key: &Key<'_>, stamp: Stamp) -> bool {
        self.undelivered(key)
            .is_some_and(|write| write.stamp == stamp || !holds(Rule::ClearSameStamp))
            && self.remove_outbox_field(&outbox_name(key.slot), key)
    }

    /// The key's write that its origin has finally refused.
    pub fn refused(&self, key: &Key<'_>) -> Option<Refused<'_>> {
        let field = self.outbox_field(&refused_name(key.slot), key)?;
        read_whole(field).ok().filter(|it: &Refused<'_>| fits(&it.write, key))
    }

    /// Copies the key's undelivered write to the refused ones.
    pub fn add_refused(&mut self, key: &Key<'_>, reason: &str) {
        let Some(write) = self.undelivered(key) else { return };
        let field = bytes_of(&Refused { at: self.now().wall, reason, write });
        self.set_outbox_field(&refused_name(key.slot), key, &field);
        self.caching.events.push_back(Event::Refused((*key).into()));
    }

    /// Moves the key's refused write back to the outbox, with its old stamp. Returns false if there is none.
    pub fn retry_refused(&mut self, key: &Key<'_>) -> bool {
        let Some(write) = self.refused(key).map(|it| bytes_of(&it.write)) else { return false };
        // The cache may have loaded the origin's older value since.
        self.invalidate_key(key);
        self.put_into_outbox(key, &write);
        true
    }

    /// Removes the key's refused write. Returns false if there is none.
    pub fn discard_refused(&mut self, key: &Key<'_>) -> bool {
        let is_removed = self.remove_outbox_field(&refused_name(key.slot), key);
        self.caching.events.extend(is_removed.then(|| Event::Refused((*key).into())));
        is_removed
    }

    /// Moves the outboxes back to database 0, after that has been swapped with another.
    pub fn return_outboxes(&mut self, from: Database) {
        let admitted = WriteContext { is_admitted: true, ..self.context() };
        for index in 0..self.slot_count() {
            if self.database_table().outboxes(from) == 0 {
                break;
            }
            let slot = Some(self.slot_at(index)).filter(|_| self.slots()[index].len() > 0);
            for name in slot.into_iter().flat_map(|it| [outbox_name(it), refused_name(it)]) {
                let hash = self.key(Database(0), &name);
                let moved = self
                    .with_context(admitted, |store| store.rename(&store.key(from, &name), &hash));
                if moved.is_ok_and(|is_moved| is_moved) {
                    self.mark_internal(&hash);
                }
            }
        }
    }

    /// Answers a read from the outbox, which is newer than the origin.
    pub(super) fn look_into_outbox(&mut self, key: &Key<'_>, is_cached: bool) -> Option<Lookup> {
        self.classes()
            .find(key.bytes)
            .filter(|(_, class)| class.origin.is_some() && key.database == Database(0))?;
        let Some(value) = self.undelivered(key)?.value else { return Some(Lookup::Absent) };
        if is_cached {
            return Some(Lookup::Hit);
        }
        let value = value.to_vec();
        // The outbox knows neither the tags nor the expiry of the write, so the value serves only the present reads.
        let expiry = Expiry::At(Due::after(1, self.now()));
        Some(match self.set_with(key, NewValue::Text(&value), expiry, Intent::Exact(None)) {
            Ok(()) => Lookup::Hit,
            Err(_) => Lookup::Failed("there is no memory for the value".into()),
        })
    }

    /// Reports each write in a slot's hash of this name to the lane, and returns their number.
    pub(crate) fn announce_outbox(&mut self, slot: Slot, name: &[u8]) -> usize {
        let event = if is_refused_name(name) { Event::Refused } else { Event::Queued };
        let hash = self.glance::<Hash>(&self.key(Database(0), name)).ok().flatten();
        let keys = hash
            .into_iter()
            .flat_map(HashView::iter)
            .map(|(field, _)| self.key(Database(0), field.bytes(&mut itoa::Buffer::new())).into());
        let events: Vec<Event> =
            keys.filter(|key: &OwnedKey| key.slot == slot).map(event).collect();
        let count = events.len();
        self.caching.events.extend(events);
        count
    }

    fn outbox_field(&self, name: &[u8], key: &Key<'_>) -> Option<&[u8]> {
        let hash = self.glance::<Hash>(&self.key(Database(0), name)).ok()??;
        let Item::Text(field) = hash.get(key.bytes)? else { return None };
        Some(field)
    }

    /// The client's write has been made, so this may exceed the memory limit.
    fn set_outbox_field(&mut self, name: &[u8], key: &Key<'_>, field: &[u8]) {
        let hash = self.key(Database(0), name);
        if self.glance::<Hash>(&hash).is_err() {
            self.remove(&hash, Removal::Deleted);
        }
        self.edit::<Hash, _>(&hash, 0, |hash| hash.set(key.bytes, field))
            .expect("the system is out of memory for a slab cell");
        if !self.affects_writes() {
            self.mark_internal(&hash);
        }
    }

    fn remove_outbox_field(&mut self, name: &[u8], key: &Key<'_>) -> bool {
        let hash = self.key(Database(0), name);
        self.outbox_field(name, key).is_some()
            && self.edit::<Hash, _>(&hash, 0, |hash| hash.remove(key.bytes)).is_ok()
    }

    /// Protects a hash from eviction. Its write does that only while there are classes.
    fn mark_internal(&mut self, hash: &Key<'_>) {
        if let Some(found) = self.find(hash).filter(|it| !self.entry(*it).is_kept()) {
            let mut trailer = self.entry(found).trailer();
            trailer.attributes.marks.insert(Marks::INTERNAL);
            self.replace_metadata(hash, found, None, &trailer);
        }
    }
}

fn fits(write: &Undelivered<'_>, key: &Key<'_>) -> bool {
    usize::from(write.prefix_bytes) <= key.bytes.len()
}
