//! This module puts writes into the outboxes of their slots, and takes them out when an origin has them.

use ringlane_base::wire::{bytes_of, read_whole};
use ringlane_base::{Database, Due, Shard, Slot};

use super::leases::Lookup;
use crate::caching::class::WriteMode;
use crate::caching::outbox::{Undelivered, outbox_name};
use crate::caching::rule::{Rule, holds};
use crate::caching::state::Event;
use crate::metadata::Stamp;
use crate::store::Store;
use crate::types::{Hash, HashView, Item};
use crate::{Effect, Expiry, Intent, Key, NewValue, OwnedKey, Removal};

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
        let stamp = self.stamp(key).flatten().unwrap_or_else(|| self.next_stamp(key.slot));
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
            self.log.record_for_owner(&Effect::Queue { key: (*key).into(), write: &write });
        } else {
            self.put_into_outbox(key, &write);
        }
    }

    /// Stores an encoded `Undelivered`. The client's write has been made, so this may exceed the memory limit.
    pub(super) fn put_into_outbox(&mut self, key: &Key<'_>, write: &[u8]) {
        // A scratch store may have issued the stamp.
        self.raise_clock(read_whole(write).map_or(Stamp(0), |it: Undelivered<'_>| it.stamp));
        let name = outbox_name(key.slot);
        let outbox = self.key(Database(0), &name);
        if self.glance::<Hash>(&outbox).is_err() {
            self.remove(&outbox, Removal::Deleted);
        }
        self.edit::<Hash, _>(&outbox, 0, |hash| hash.set(key.bytes, write))
            .expect("the system is out of memory for a slab cell");
        if !self.exists(key) {
            // No entry carries the stamp of a deletion, and a later primary must not fall behind it.
            self.record(&Effect::Clock { shard: Shard::of(key.slot), stamp: self.clock() });
        }
        self.caching.events.push_back(Event::Queued((*key).into()));
    }

    fn outbox(&self, slot: Slot) -> Option<HashView<'_>> {
        self.glance::<Hash>(&self.key(Database(0), &outbox_name(slot))).ok()?
    }

    /// The key's write that its origin has not taken yet.
    pub fn undelivered(&self, key: &Key<'_>) -> Option<Undelivered<'_>> {
        let Item::Text(write) = self.outbox(key.slot)?.get(key.bytes)? else { return None };
        read_whole(write)
            .ok()
            .filter(|it: &Undelivered<'_>| usize::from(it.prefix_bytes) <= key.bytes.len())
    }

    /// Takes a write out of its outbox, unless a newer one has replaced it. Returns whether it did.
    pub fn clear_undelivered(&mut self, key: &Key<'_>, stamp: Stamp) -> bool {
        self.undelivered(key)
            .is_some_and(|write| write.stamp == stamp || !holds(Rule::ClearSameStamp))
            && self
                .edit::<Hash, _>(&self.key(Database(0), &outbox_name(key.slot)), 0, |hash| {
                    hash.remove(key.bytes)
                })
                .is_ok()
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
        let expiry = Expiry::At(Due::after(1, self.now));
        Some(match self.set_with(key, NewValue::Text(&value), expiry, Intent::Exact(None)) {
            Ok(()) => Lookup::Hit,
            Err(_) => Lookup::Failed("there is no memory for the value".into()),
        })
    }

    /// Reports each write in a slot's outbox to the lane, and returns their number.
    pub(super) fn announce_outbox(&mut self, slot: Slot) -> usize {
        let fields = self.outbox(slot).into_iter().flat_map(HashView::iter);
        let keys = fields
            .map(|(field, _)| self.key(Database(0), field.bytes(&mut itoa::Buffer::new())).into());
        let events: Vec<Event> =
            keys.filter(|key: &OwnedKey| key.slot == slot).map(Event::Queued).collect();
        let count = events.len();
        self.caching.events.extend(events);
        count
    }
}
