//! This module holds the methods of `Store` that mark spilled values, and send whole values in place of changes to them.

use std::collections::BTreeSet;

use ringlane_base::SLOTS_PER_SHARD;
use ringlane_entries::{Found, Written};

use super::{Marked, OwnedName};
use crate::{Detail, Effect, Effects, Key, Name, Removal, Store, TypeName};

impl Store {
    /// Tells the replicas that a value has been spilled.
    pub(crate) fn record_spill(&mut self, found: Found) {
        if self.first_shard().is_none() {
            return;
        }
        self.set_spilled(found, true);
        if self.is_own(found.slot()) {
            self.entries.record_spilled(found);
        }
    }

    /// Whether replicas may hold the key's value on their disks.
    #[inline]
    pub(crate) fn is_spilled(&self, key: &Key<'_>) -> bool {
        self.spills.is_used()
            && self.find_entry(key).is_some_and(|(_, it)| it.header().is_spilled())
    }

    pub(crate) fn set_spilled(&mut self, found: Found, is_spilled: bool) {
        let header = self.entry(found).header();
        if header.is_spilled() != is_spilled && header.type_name() == TypeName::String {
            self.spills
                .shards
                .resize(self.slot_count().div_ceil(SLOTS_PER_SHARD), Marked::default());
            self.count_marked(found, is_spilled);
            self.entries.mark_spilled(found, is_spilled);
        }
    }

    /// Counts a marked entry that has come or is about to go.
    #[cold]
    pub(crate) fn count_marked(&mut self, found: Found, has_come: bool) {
        let entry = self.entry(found);
        let is_cold = entry.header().is_cold();
        // A replica may have compressed the value so well that it stays in memory.
        if let Some(bytes) = self.cold.file_bytes_of(entry) {
            self.spills.count(found.slot(), is_cold, bytes, has_come);
            self.spills.may_have_backlog |= !is_cold && !self.is_own(found.slot());
        }
    }

    /// Restores the mark of a key that has been given back, until its effects show whether it has changed.
    #[cold]
    pub(crate) fn note_returned_spill(&mut self, key: &Key<'_>) {
        if let Some(found) = self.find(key) {
            self.set_spilled(found, true);
        }
        self.spills.returned.insert((key.database, key.bytes.into()));
    }

    /// Records the effects of a scratch store that has given back marked keys. Only the final values are known here, so
    /// an empty string stands for each earlier result in the same group.
    #[cold]
    pub(crate) fn record_with_whole_values(&mut self, effects: &Effects) {
        let owned = |name: Name<'_>| -> OwnedName { (name.database, name.bytes.into()) };
        // The values that replicas may be unable to read, and the keys that have got new values.
        let (mut unknown, mut changed) =
            (std::mem::take(&mut self.spills.returned), BTreeSet::new());
        let mut replaced = Effects::default();
        for effect in effects {
            match (effect.source(), effect.keys().last()) {
                (Some(from), Some(key)) if unknown.contains(&owned(from)) => {
                    if matches!(effect, Effect::Rename { .. }) {
                        replaced.push(&Effect::Remove { key: from, cause: Removal::Deleted });
                    }
                    replaced.push(&Effect::Text { key, text: b"", expiry: None });
                    unknown.insert(owned(key));
                    changed.insert(owned(key));
                }
                (_, Some(key)) if !matches!(effect, Effect::Expire { .. }) => {
                    if unknown.remove(&owned(key)) {
                        changed.insert(owned(key));
                    }
                    replaced.push(&effect);
                }
                _ => replaced.push(&effect),
            }
            if let Effect::Swap { a, b } = effect {
                let other = |it| {
                    if it == a {
                        b
                    } else if it == b {
                        a
                    } else {
                        it
                    }
                };
                for names in [&mut unknown, &mut changed] {
                    *names = std::mem::take(names)
                        .into_iter()
                        .map(|(it, key)| (other(it), key))
                        .collect();
                }
            }
        }
        self.record_effects(&replaced);
        for name in changed {
            let key = self.key(name.0, &name.1);
            let Some(found) = self.find(&key) else { continue };
            if unknown.contains(&name) && self.log().detail() == Detail::Changes {
                self.log_written(&key, Written::At(found), false);
            }
            match self.find(&key) {
                // The new value equals the old one, so the entry has stayed.
                Some(found) if self.entry(found).header().is_cold() => self.record_spill(found),
                Some(found) => self.set_spilled(found, false),
                None => {}
            }
        }
    }
}
