//! This module records the effects that need more than the entries: those of encoded values and of scratch stores.

use ringlane_entries::table::entry::Header;
use ringlane_entries::table::stored::PlainBuffer;
use ringlane_entries::{Detail, Found, Removal, Written};
use {ringlane_caching as caching, ringlane_regions as regions};

use crate::{Effect, Effects, Key, Store};

impl Store {
    /// The most that the store or any listener wants to know of changes that are made elsewhere.
    #[inline]
    pub fn listening(&self) -> Detail {
        self.log().detail().max(if self.caching.needs_effects(&self.entries) {
            Detail::Keys
        } else {
            Detail::Nothing
        })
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
            regions::publish_reported(self, &self.key(key.database, key.bytes), change);
        }
        self.mark_unreported(effects);
    }
}

/// How the store's primitives record their changes. Without a listener, each call costs one branch.
impl Store {
    #[inline(never)]
    pub(crate) fn log_written(&mut self, key: &Key<'_>, written: Written, has_new_metadata: bool) {
        if self.log().detail() == Detail::Keys && !matches!(written, Written::Nowhere) {
            return self.entries.log_mut().record(&Effect::Touch { key: (*key).into() });
        }
        let Some(found) = self.place_of(key, written) else { return };
        let header = self.entries.record_value(key, found, None);
        let Some(header) = header.or_else(|| self.log_encoded(key, found)) else {
            return self.evict_unreadable(key);
        };
        if header.has_trailer() || has_new_metadata {
            self.entries.record_metadata(key, found);
        }
    }

    /// Records the plain form of an encoded value, unless that is not readable.
    #[inline(never)]
    fn log_encoded(&mut self, key: &Key<'_>, found: Found) -> Option<Header> {
        let (entry, mut buffer) = (self.entry(found), PlainBuffer::default());
        let mut decoded = self.compression.just_compressed(entry.stored());
        if decoded.is_none() {
            let len = self.value_of(entry, &mut buffer)?.text_len()?;
            decoded = Some(buffer.value(len));
        }
        self.entries.record_value(key, found, decoded)
    }

    /// Records an effect of a command that ran on a scratch store, and does what only the owner of its keys can do.
    pub(crate) fn take_over_effect(&mut self, effect: &Effect<'_>) {
        let is_for_owner = matches!(effect, Effect::Absent { .. } | Effect::Queue { .. });
        if self.is_scratch() && (is_for_owner || matches!(effect, Effect::Slide { .. })) {
            return self.entries.log_mut().record_for_owner(effect);
        }
        if !is_for_owner {
            self.entries.record(effect);
        }
        if let Effect::Absent { key } = *effect {
            let key = self.key(key.database, key.bytes);
            self.caching.note_absent(&mut self.entries, &key);
        } else if let Effect::Queue { key, write } = *effect {
            caching::put_into_outbox(self, &self.key(key.database, key.bytes), write);
        } else if let Effect::Slide { key, .. } = *effect {
            self.slide(&self.key(key.database, key.bytes));
        } else if self.caching.lease_count() > 0
            && !matches!(effect, Effect::Remove { cause: Removal::Expired, .. })
        {
            effect.keys().for_each(|key| {
                self.caching.void_lease(&self.entries, &self.key(key.database, key.bytes));
            });
        }
    }
}
