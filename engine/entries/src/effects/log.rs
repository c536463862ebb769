//! This module holds a store's effect log and tracks its listeners. The store's lane delivers the effects to them. Each
//! listener reads at its own pace, and the log is cleared when all of them have read it.

mod recording;

use std::any::Any;

use ringlane_base::Shard;
use ringlane_values::types::Changes;

use crate::effects::Changed;
use crate::table::entry::Entry;
use crate::{Effect, Effects, Name, Removal, Value};

/// A reader of the effect log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Listener {
    /// The parts of this lane that react to changed keys, such as WATCH and blocking commands.
    Waiters,
    /// The replicas, which apply the changes elsewhere.
    Replicas,
}

/// How much detail a listener needs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Detail {
    #[default]
    Nothing,
    /// Which keys have changed, and whether they are gone.
    Keys,
    /// Everything that is needed to replay the changes.
    Changes,
}

impl std::ops::BitOrAssign for Detail {
    /// Keeps the higher of the two levels.
    fn bitor_assign(&mut self, other: Self) {
        *self = (*self).max(other);
    }
}

/// Sees each effect exactly once, when it is recorded or replayed.
pub trait Observer: Any + Send {
    fn observe(&mut self, effect: &Effect<'_>);

    /// Notes that a shard, or every shard, has been emptied without an effect.
    fn observe_emptied(&mut self, shard: Option<Shard>);
}

/// A listener's level of detail and read position.
#[derive(Clone, Copy)]
pub struct ListenerState {
    detail: Detail,
    /// The number of bytes of the log that the listener has read, or `usize::MAX` if it is not listening.
    read: usize,
}

const NOT_LISTENING: ListenerState = ListenerState { detail: Detail::Nothing, read: usize::MAX };

/// A log that holds only keys is deduplicated when it reaches this size, so that it stays bounded when a script changes
/// a few keys many times.
const DEDUPLICATE_BYTES_MIN: usize = 64 << 10;

/// The effects that some listener has not read yet.
pub struct Log {
    /// The highest level of detail that any listener needs.
    detail: Detail,
    effects: Effects,
    listeners: [ListenerState; 2],
    /// The length of the log when the last group ended.
    grouped: usize,
    /// The length of the log when the running command, or slice of a transaction, began.
    command_start: usize,
    /// The size at which a log of keys is next deduplicated.
    deduplicate_at: usize,
    /// A reusable buffer in which edits record their changes.
    spare: Changes,
    /// The full syncs in progress, which observe every effect.
    observers: Vec<Box<dyn Observer>>,
}

impl Default for Log {
    fn default() -> Self {
        Self {
            detail: Detail::Nothing,
            effects: Effects::default(),
            listeners: [NOT_LISTENING; 2],
            grouped: 0,
            command_start: 0,
            deduplicate_at: DEDUPLICATE_BYTES_MIN,
            spare: Changes::default(),
            observers: Vec::new(),
        }
    }
}

impl Log {
    #[inline]
    pub fn detail(&self) -> Detail {
        self.detail
    }

    #[inline]
    pub fn is_read(&self) -> bool {
        self.detail != Detail::Nothing
    }

    /// Replaces the level of detail, to suspend or resume recording, and returns the previous level.
    pub fn replace_detail(&mut self, detail: Detail) -> Detail {
        std::mem::replace(&mut self.detail, detail)
    }

    #[inline]
    fn has_unread(&self, listener: Listener) -> bool {
        self.effects.bytes() > self.listeners[listener as usize].read
    }

    fn set_listener(&mut self, listener: Listener, state: ListenerState) {
        self.listeners[listener as usize] = state;
        self.detail = self.listeners.iter().map(|state| state.detail).max().unwrap_or_default();
        let length = self.effects.bytes();
        if self.listeners.iter().all(|state| state.read >= length) {
            self.effects.clear();
            (self.grouped, self.command_start) = (0, 0);
            self.deduplicate_at = DEDUPLICATE_BYTES_MIN;
            for state in self.listeners.iter_mut().filter(|state| state.detail > Detail::Nothing) {
                state.read = 0;
            }
        }
    }

    /// Records the effect in as much detail as any listener needs.
    pub fn record(&mut self, effect: &Effect<'_>) {
        match self.detail {
            Detail::Nothing => return,
            Detail::Keys => {}
            Detail::Changes => {
                self.observe(effect);
                return self.effects.push(effect);
            }
        }
        match effect.changed() {
            Changed::Key { key, is_there: true } => self.record_touched(key),
            Changed::Renamed { from, key } => {
                self.effects.push(&Effect::Remove { key: from, cause: Removal::Deleted });
                self.record_touched(key);
            }
            Changed::Key { is_there: false, .. } | Changed::Flushed(_) | Changed::Swapped(..) => {
                self.effects.push(effect);
            }
            Changed::Nothing => {}
        }
    }

    /// Records an effect in full, even at `Detail::Keys`. A scratch store uses this for effects that the key's own lane
    /// must act on.
    pub fn record_for_owner(&mut self, effect: &Effect<'_>) {
        if self.is_read() {
            self.effects.push(effect);
        }
    }

    /// Records only that the key has changed.
    fn record_touched(&mut self, key: Name<'_>) {
        self.effects.push(&Effect::Touch { key });
        if self.effects.bytes() >= self.deduplicate_at {
            self.deduplicate();
        }
    }

    #[cold]
    fn deduplicate(&mut self) {
        // Deduplicating moves effects, so skip it if a listener is partway through the log and would lose its position.
        if self.listeners.iter().all(|state| state.read == 0 || state.detail == Detail::Nothing) {
            self.effects.deduplicate();
        }
        self.deduplicate_at = DEDUPLICATE_BYTES_MIN.max(2 * self.effects.bytes());
    }

    /// Records the key's current value.
    #[inline]
    pub fn record_entry(&mut self, key: Name<'_>, entry: Entry<'_>, value: Value<'_>) {
        if self.detail == Detail::Keys {
            return self.record_touched(key);
        }
        if !self.observers.is_empty() {
            // The observers are full syncs, which only need to know that the old value is gone.
            self.observe(&Effect::Remove { key, cause: Removal::Deleted });
        }
        self.effects.push_entry(key, entry, value, &mut self.spare);
    }

    /// Passes an effect to all observers.
    #[inline]
    pub fn observe(&mut self, effect: &Effect<'_>) {
        for observer in &mut self.observers {
            observer.observe(effect);
        }
    }

    pub fn observe_emptied(&mut self, shard: Option<Shard>) {
        for observer in &mut self.observers {
            observer.observe_emptied(shard);
        }
    }

    #[inline]
    pub fn add_observer(&mut self, observer: Box<dyn Observer>) {
        self.observers.push(observer);
    }

    pub fn observers<T: Observer>(&self) -> impl Iterator<Item = &T> {
        self.observers.iter().filter_map(|it| <dyn Any>::downcast_ref(&**it))
    }

    pub fn take_observer<T: Observer>(&mut self, is_wanted: impl Fn(&T) -> bool) -> Option<Box<T>> {
        let at = self
            .observers
            .iter()
            .position(|it| <dyn Any>::downcast_ref(&**it).is_some_and(&is_wanted))?;
        Box::<dyn Any>::downcast(self.observers.swap_remove(at)).ok()
    }

    /// A buffer in which an edit records its changes, or None if there is no listener.
    #[inline]
    pub fn changes(&mut self) -> Option<Changes> {
        match self.detail {
            Detail::Nothing => None,
            Detail::Keys => Some(Changes::brief()),
            Detail::Changes => Some(std::mem::take(&mut self.spare)),
        }
    }

    /// Takes back the buffer after its changes have been recorded.
    pub fn put_back(&mut self, mut changes: Changes) {
        if self.detail == Detail::Changes {
            changes.clear();
            self.spare = changes;
        }
    }
}
