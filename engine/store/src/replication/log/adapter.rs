//! This module holds the methods of `Store` that record changes in the effect log and pass them to its listeners.

use ringlane_values::types::Changes;

use super::{AWAY, Detail, Listener, Reading};
use crate::replication::effect::EffectsIter;
use crate::store::{FollowUp, Written};
use crate::table::entry::Entry;
use crate::table::found::Found;
use crate::table::stored::PlainBuffer;
use crate::{Effect, Effects, Key, Store, TypeName};

impl Store {
    /// Sets the detail in which this listener receives changes from now on. It must read at least once a turn, because
    /// unread effects take memory. With no listener, a change costs one predictable branch.
    pub fn listen(&mut self, listener: Listener, detail: Detail) {
        let before = self.log.places[listener as usize];
        let read = before.read.min(self.log.effects.bytes());
        let place = if detail == Detail::Nothing { AWAY } else { Reading { detail, read } };
        self.log.set_place(listener, place);
    }

    /// The most that the store or any listener wants to know of changes that are made elsewhere.
    #[inline]
    pub fn listening(&self) -> Detail {
        self.log.detail().max(if self.caching.needs_effects() {
            Detail::Keys
        } else {
            Detail::Nothing
        })
    }

    /// Whether the log has effects that this listener has not read.
    #[inline]
    pub fn has_unread_effects(&self, listener: Listener) -> bool {
        self.log.has_unread(listener)
    }

    /// What this listener has not read.
    pub fn unread_effects(&self, listener: Listener) -> EffectsIter<'_> {
        self.log
            .effects
            .since(self.log.places[listener as usize].read.min(self.log.effects.bytes()))
    }

    /// Notes that a command, or a slice of a transaction, begins.
    #[inline]
    pub fn begin_command(&mut self) {
        self.log.command_start = self.log.effects.bytes();
    }

    /// Passes the encoded effects that the replicas have not read to `read`, unless there are none. With
    /// `leaves_command`, those since `begin_command` stay unread.
    pub fn read_encoded_effects(&mut self, leaves_command: bool, read: impl FnOnce(&[u8])) {
        let place = self.log.places[Listener::Replicas as usize];
        let end = if leaves_command { self.log.command_start } else { self.log.effects.bytes() };
        if place.read < end {
            read(&self.log.effects.encoded()[place.read..end]);
            self.log.set_place(Listener::Replicas, Reading { read: end, ..place });
        }
    }

    /// Marks all effects as read by this listener.
    pub fn mark_effects_read(&mut self, listener: Listener) {
        let Reading { detail, .. } = self.log.places[listener as usize];
        if detail > Detail::Nothing {
            self.log.set_place(listener, Reading { detail, read: self.log.effects.bytes() });
        }
    }

    /// Ends the group of the effects since the last call, which belong to one command, transaction or script. A replica
    /// applies the group atomically.
    pub fn end_group(&mut self) {
        if self.log.detail == Detail::Changes && self.log.effects.bytes() > self.log.grouped {
            self.log.record(&Effect::End {});
            self.log.grouped = self.log.effects.bytes();
        }
    }

    /// Records the effects of changes that were made elsewhere and whose results have been given back.
    pub fn record_effects(&mut self, effects: &Effects) {
        if self.is_passive() {
            // Only reads run for a replica. If a key has expired meanwhile, the primary alone may remove it.
            for effect in effects.iter().filter(|it| matches!(it, Effect::Slide { .. })) {
                self.take_over_effect(&effect);
            }
            return;
        }
        if self.spills.has_returned() {
            return self.record_with_whole_values(effects);
        }
        let mut published = Vec::new();
        for effect in effects {
            if let Effect::Published { key, change } = effect {
                published.push((key, change));
            } else {
                self.take_over_effect(&effect);
            }
        }
        // The keys have their final values, so their dots must follow all other effects.
        for (key, change) in published {
            self.publish_reported(&self.key(key.database, key.bytes), change);
        }
        self.mark_unreported(effects);
    }

    /// Takes the effects that the replicas have not read out of the log. There must be no other listener.
    pub fn take_effects(&mut self) -> Effects {
        debug_assert_eq!(self.log.places[Listener::Waiters as usize].detail, Detail::Nothing);
        let read = self.log.places[Listener::Replicas as usize].read;
        let effects = self.log.effects.split_off(read.min(self.log.effects.bytes()));
        self.mark_effects_read(Listener::Replicas);
        effects
    }
}

/// How the store's primitives record their changes. Without a listener, each call costs one branch.
impl Store {
    /// Records the value that has just been written to the key.
    #[inline]
    pub(crate) fn record_written(&mut self, key: &Key<'_>, written: Written, follow_up: FollowUp) {
        self.note_written(key);
        if self.log.is_read() {
            self.log_written(key, written, follow_up.has_new_metadata);
        }
        if let Some(publication) = follow_up.publication {
            self.publish_written(key, written, publication);
        }
    }

    /// Does the same for a value that has come from another region.
    pub(crate) fn record_merged(&mut self, key: &Key<'_>, written: Written) {
        self.record_written(key, written, FollowUp::default());
    }

    #[inline(never)]
    pub(crate) fn log_written(&mut self, key: &Key<'_>, written: Written, has_new_metadata: bool) {
        if self.log.detail() == Detail::Keys && !matches!(written, Written::Nowhere) {
            return self.log.record(&Effect::Touch { key: (*key).into() });
        }
        let Some(found) = self.place_of(key, written) else { return };
        let table = &self.slots[found.slot()].segment(found.piece()).table;
        let handle = table.get_bucket(found.bucket()).expect("it has just been written there");
        let entry = Entry::of(&self.slab, handle);
        let mut buffer = PlainBuffer::default();
        let known = entry.plain().or_else(|| self.compression.just_compressed(entry.stored()));
        let Some(value) = known.or_else(|| self.value_of(entry, &mut buffer)) else {
            return self.evict_unreadable(key);
        };
        self.log.record_entry((*key).into(), entry, value);
        if entry.header().has_trailer() || has_new_metadata {
            self.record_metadata(key, found);
        }
    }

    /// The position of the key after a write, if it exists.
    pub(crate) fn place_of(&self, key: &Key<'_>, written: Written) -> Option<Found> {
        match written {
            Written::Nowhere => None,
            Written::At(found) => Some(found),
            Written::Elsewhere => self.find(key),
        }
    }

    /// Records the changes of an edit, if there were any.
    #[inline(never)]
    pub(crate) fn record_edited(&mut self, key: &Key<'_>, type_name: TypeName, changes: Changes) {
        if !changes.is_empty() {
            let (key, changes) = ((*key).into(), changes.reader());
            self.log.record(&Effect::Edit { key, type_name, changes });
        }
        self.log.put_back(changes);
    }

    #[inline]
    pub(crate) fn record(&mut self, effect: &Effect<'_>) {
        if self.log.is_read() {
            self.log.record(effect);
        }
    }
}
