//! This module fetches the values that a load has spilled and that a later effect of the journal patches, renames or
//! copies.

use ringlane_base::wire::{Reader, Wire};
use ringlane_entries::Found;

use crate::{Effect, Key, OwnedKey, Policy, Store, TaskStatus};

/// The most effects that are searched for values to fetch.
const EFFECTS_AHEAD_MAX: usize = 512;

impl Store {
    /// Fetches the value for the first of these encoded effects, at which `load_effects` has stopped, and reads ahead for
    /// the others.
    pub fn fetch_for_effects(&mut self, encoded: &[u8]) -> TaskStatus {
        let mut reader = Reader::new(encoded);
        let mut effects = std::iter::from_fn(|| Effect::read(&mut reader).ok());
        let Some(first) = effects.next().and_then(|it| self.unreadable_source(&it)) else {
            return TaskStatus::Busy;
        };
        let mut ahead = std::mem::take(&mut self.loading.ahead);
        ahead.skip_to(self, first.into());
        let unsearched = if ahead.is_empty() { EFFECTS_AHEAD_MAX } else { 0 };
        ahead.require(self, &first);
        for effect in effects.take(unsearched) {
            if ahead.has_room(self)
                && let Some(key) = self.unreadable_source(&effect)
            {
                ahead.push(self, key.into());
            }
        }
        self.loading.ahead = ahead;
        if self.needs_fetch(&first) { TaskStatus::Waiting } else { TaskStatus::Busy }
    }

    pub(super) fn unreadable_source<'k>(&self, effect: &Effect<'k>) -> Option<Key<'k>> {
        let name = effect.source().filter(|_| self.check_loadable(effect).is_ok())?;
        Some(self.key(name.database, name.bytes)).filter(|key| self.needs_fetch(key))
    }

    /// Notes that an entry is about to be removed because its value cannot be read. A load counts it as left out.
    pub(crate) fn note_lost_in_load(&mut self, found: Found) {
        let entry = self.entry(found);
        let database = self.database_of(entry);
        let Some(database) = database.filter(|_| self.is_loading()) else { return };
        let key = OwnedKey::from(self.key(database, entry.key()));
        self.loading.lacks_protected_key |=
            self.limits().policy == Policy::NoEviction || self.heat_of(found, self.now()).is_none();
        self.loading.skipped_keys += 1;
        self.remember_skipped(&key.as_key());
    }
}
