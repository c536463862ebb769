//! This module records changes in the effect log, and passes them to its listeners.

use ringlane_values::TypeName;
use ringlane_values::types::Changes;

use crate::effects::EffectsIter;
use crate::effects::log::{ListenerState, NOT_LISTENING};
use crate::table::entry::Header;
use crate::table::found::handle_at;
use crate::{Detail, Effect, Effects, Entries, Entry, Found, Key, Listener, Name, Value, Written};

impl Entries {
    /// Sets the detail in which this listener receives changes from now on. It must read at least once a turn, because
    /// unread effects take memory. With no listener, a change costs one predictable branch.
    pub fn listen(&mut self, listener: Listener, detail: Detail) {
        let before = self.log.listeners[listener as usize];
        let read = before.read.min(self.log.effects.bytes());
        let state =
            if detail == Detail::Nothing { NOT_LISTENING } else { ListenerState { detail, read } };
        self.log.set_listener(listener, state);
    }

    /// Whether the log has effects that this listener has not read.
    #[inline]
    pub fn has_unread_effects(&self, listener: Listener) -> bool {
        self.log.has_unread(listener)
    }

    /// Returns the effects that this listener has not read.
    pub fn unread_effects(&self, listener: Listener) -> EffectsIter<'_> {
        self.log
            .effects
            .since(self.log.listeners[listener as usize].read.min(self.log.effects.bytes()))
    }

    /// Notes that a command, or a slice of a transaction, begins.
    #[inline]
    pub fn begin_command(&mut self) {
        self.log.command_start = self.log.effects.bytes();
    }

    /// Passes the encoded effects that the replicas have not read to `read`, unless there are none. With
    /// `leaves_command`, those since `begin_command` stay unread.
    pub fn read_encoded_effects(&mut self, leaves_command: bool, read: impl FnOnce(&[u8])) {
        let state = self.log.listeners[Listener::Replicas as usize];
        let end = if leaves_command { self.log.command_start } else { self.log.effects.bytes() };
        if state.read < end {
            read(&self.log.effects.encoded()[state.read..end]);
            self.log.set_listener(Listener::Replicas, ListenerState { read: end, ..state });
        }
    }

    /// Marks all effects as read by this listener.
    pub fn mark_effects_read(&mut self, listener: Listener) {
        let ListenerState { detail, .. } = self.log.listeners[listener as usize];
        if detail > Detail::Nothing {
            self.log
                .set_listener(listener, ListenerState { detail, read: self.log.effects.bytes() });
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

    /// Takes the effects that the replicas have not read out of the log. There must be no other listener.
    pub fn take_effects(&mut self) -> Effects {
        debug_assert_eq!(self.log.listeners[Listener::Waiters as usize].detail, Detail::Nothing);
        let read = self.log.listeners[Listener::Replicas as usize].read;
        let effects = self.log.effects.split_off(read.min(self.log.effects.bytes()));
        self.mark_effects_read(Listener::Replicas);
        effects
    }

    /// Records the changes of an edit, if there were any.
    #[inline(never)]
    pub fn record_edited(&mut self, key: &Key<'_>, type_name: TypeName, changes: Changes) {
        if !changes.is_empty() {
            let (key, changes) = ((*key).into(), changes.reader());
            self.log.record(&Effect::Edit { key, type_name, changes });
        }
        self.log.put_back(changes);
    }

    #[inline]
    pub fn record(&mut self, effect: &Effect<'_>) {
        if self.log.is_read() {
            self.log.record(effect);
        }
    }

    /// The position of the key after a write, if it exists.
    #[inline(always)]
    pub fn place_of(&self, key: &Key<'_>, written: Written) -> Option<Found> {
        match written {
            Written::Nowhere => None,
            Written::At(found) => Some(found),
            Written::Elsewhere => self.find(key),
        }
    }

    /// Records the value of an entry in the effect log, and returns its header. A compressed or cold value must be
    /// passed in plain form as `decoded`, or else nothing is recorded and the result is None.
    #[inline(always)]
    pub fn record_value(
        &mut self,
        key: &Key<'_>,
        found: Found,
        decoded: Option<Value<'_>>,
    ) -> Option<Header> {
        let entry = Entry::of(&self.slab, handle_at(&mut self.slots, found));
        let value = decoded.or_else(|| entry.plain())?;
        self.log.record_entry((*key).into(), entry, value);
        Some(entry.header())
    }

    pub fn record_spilled(&mut self, found: Found) {
        let entry = Entry::of(&self.slab, handle_at(&mut self.slots, found));
        if let Some(database) = self.databases.logical(entry.header().physical()) {
            self.log.record(&Effect::Spill { key: Name { database, bytes: entry.key() } });
        }
    }
}
