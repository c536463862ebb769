//! This module holds the methods of `Store` that begin and end loading, and that apply the effects of a journal.

use arrayvec::ArrayVec;
use ringlane_base::wire::{Reader, Wire};
use ringlane_base::{Database, SLOT_COUNT, ShardSet};
use ringlane_entries::metadata::{Marks, Metadata};
use ringlane_entries::table::segment::SEGMENT_ENTRIES_MAX;

use super::Loading;
use super::skipped::is_kept_by_name;
use crate::replication::whole::{EFFECTS_TOGETHER, reader_ahead};
use crate::{Effect, Key, Misfit, Removal, Store, TaskStatus};

/// The bytes of a string, and of the changes of a collection, that count as one unit of work.
const TEXT_BYTES_UNIT: usize = 128;
const CHANGES_BYTES_UNIT: usize = 16;
/// This bounds the waste if keys are spread unevenly, or if a file announces too many.
const GROWTH_FACTOR_MAX: usize = 16;

/// Why a part of a file cannot be loaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unloadable {
    Malformed,
    OutOfMemory,
    /// The store has no database with this number.
    Database(u32),
}

impl Store {
    /// Stops expiry, eviction, the marking of classes and the delivery of outboxes until `end_loading`. `has_edits` means
    /// that the file is a journal.
    pub fn begin_loading(&mut self, has_edits: bool) {
        std::mem::take(&mut self.loading.ahead).release_all(self);
        self.loading = Loading { has_edits, ..Loading::default() };
        self.entries.set_loading(true);
        self.next_usage = None;
    }

    /// Lets upkeep remove what is due, give the keys their present classes, and announce the writes in outboxes. These
    /// changes have effects, so a journal that continues the loaded one must be listening. Does nothing unless the store is
    /// loading.
    pub fn end_loading(&mut self) {
        let loading = std::mem::take(&mut self.loading);
        if self.is_loading() {
            self.entries.set_loading(false);
            loading.ahead.release_all(self);
            self.entries.set_eviction_stuck(false);
            self.note_role(None, true);
        }
    }

    /// Does about `units` of the work that has to be done before further keys are loaded.
    pub fn prepare_load(&mut self, units: usize) -> TaskStatus {
        if self.is_compression_lagging() {
            if self.has_compression_work() { TaskStatus::Busy } else { TaskStatus::Waiting }
        } else if self.cold.is_on() {
            self.spill_if_crowded(units)
        } else {
            TaskStatus::Done
        }
    }

    /// Notes how many keys the file has announced for all lanes together.
    pub fn expect_keys(&mut self, keys: u64) {
        self.loading.slot_keys =
            (keys / SLOT_COUNT as u64).min(SEGMENT_ENTRIES_MAX as u64) as usize;
    }

    /// The capacity to which the full table of a slot may grow at once, which saves hashing its keys again and again. The
    /// slot must have a part of the expected keys already, and the others must be likely to fit in memory.
    pub(crate) fn expected_capacity(&self, len: usize) -> Option<usize> {
        let factor = self.loading.slot_keys.div_ceil(len.max(1));
        let fits = |max| self.used_bytes().saturating_mul(factor) <= max;
        ((3..=GROWTH_FACTOR_MAX).contains(&factor)
            && len > 0
            && self.limits().bytes_max.is_none_or(fits))
        .then_some(self.loading.slot_keys)
    }

    /// Has `build` add to a collection that `restore_collection` has begun, unless the key has been left out since.
    pub fn extend_loaded(
        &mut self,
        key: &Key<'_>,
        eviction_bits: Option<u8>,
        build: impl FnOnce(&mut Self) -> Result<(), Misfit>,
    ) -> Result<(), Misfit> {
        self.replaying(|store| {
            if store.exists(key) {
                build(store)?;
                if let Some(bits) = eviction_bits {
                    store.entries.replay_usage(key, bits);
                }
            }
            Ok(())
        })
    }

    /// Whether a key was left out that must not be evicted, as the journal may reveal only later.
    pub fn lacks_protected_key(&self) -> bool {
        self.loading.lacks_protected_key
    }

    /// Applies the first of these encoded effects until `units` are used up, and returns their length in bytes. Adding
    /// `ahead_ms` to their steady times gives times of this store. An effect that does not fit its key is no error, because
    /// a later slice has that key. If effects and units are left, the next effect needs `fetch_for_effects`.
    pub fn load_effects(
        &mut self,
        encoded: &[u8],
        ahead_ms: i64,
        units: &mut usize,
    ) -> Result<usize, Unloadable> {
        let (mut reader, mut effects) = (reader_ahead(encoded, ahead_ms), ArrayVec::new());
        while !reader.is_empty() && *units > 0 {
            let (before, units_before) = (reader, *units);
            read_batch(&mut reader, units, self.cold.is_on(), &mut effects)?;
            if self.cold.has_values()
                && let Some(first) = effects.first()
                && let Some(source) = first.source()
            {
                if self.unreadable_source(first).is_some() {
                    (reader, *units) = (before, units_before);
                    break;
                }
                self.check_loadable(first)?;
                let entry = self.find_entry(&self.key(source.database, source.bytes));
                let bytes = entry
                    .filter(|it| it.1.header().is_cold())
                    .and_then(|it| it.1.stored().text_len());
                *units = units.saturating_sub(bytes.unwrap_or(0) / TEXT_BYTES_UNIT);
            }
            let mut keys = self.prefetch_effects(&effects);
            self.replaying(|store| {
                let mut keys = keys.iter();
                effects.iter().try_for_each(|it| {
                    store.load_effect(it, it.first_key().and_then(|_| keys.next()))
                })
            })?;
            // A tombstone may name a database that the store lacks.
            keys.retain(|key| key.database.0 < self.databases());
            self.note_loaded(&keys);
            if self.cold.is_on()
                && let Some(Effect::Rename { key, .. }) = effects.first()
            {
                self.count_spillable(&[self.key(key.database, key.bytes)]);
            }
            effects.clear();
        }
        Ok(encoded.len() - reader.left())
    }

    #[inline]
    fn load_effect<'k>(
        &mut self,
        effect: &Effect<'k>,
        key: Option<&Key<'k>>,
    ) -> Result<(), Unloadable> {
        if self.loading.skipped.is_some() && !matches!(effect, Effect::Record { .. }) {
            self.check_loadable(effect)?;
            if self.concerns_skipped(effect, key) {
                self.next_usage = None;
                return Ok(());
            }
        }
        match self.replay(effect, key, self.slot_range()) {
            Ok(()) => Ok(()),
            Err(Misfit::Differs) => {
                // The key may have been left out, but clients have seen its version.
                if let Effect::Metadata { key, stamp: Some(stamp), attributes, .. } = *effect {
                    self.entries.raise_clock(stamp);
                    let metadata = Metadata { stamp: Some(stamp), attributes, tags: Vec::new() };
                    if let Some(tombstone) =
                        metadata.tombstone(key).filter(|_| self.loading.skipped.is_some())
                    {
                        self.load_effect(&tombstone, None)?;
                    }
                }
                self.check_loadable(effect)
            }
            Err(Misfit::Malformed) => Err(Unloadable::Malformed),
            Err(Misfit::OutOfMemory) => Err(Unloadable::OutOfMemory),
        }
    }

    /// Checks that the store has the databases and the slots that an effect names.
    pub(super) fn check_loadable(&self, effect: &Effect<'_>) -> Result<(), Unloadable> {
        let (mut names, mut greatest) = ([effect.first_key(), None], Database(0));
        if let Effect::Rename { from, key } | Effect::Copy { from, key } = *effect {
            names = [Some(from), Some(key)];
        } else if let Effect::Flush { database: Some(database) } = *effect {
            greatest = database;
        } else if let Effect::Swap { a, b } = *effect {
            greatest = a.max(b);
        }
        for name in names.into_iter().flatten() {
            greatest = greatest.max(name.database);
            if !self.slot_range().contains(&ringlane_base::Slot::of(name.bytes).index()) {
                return Err(Unloadable::Malformed);
            }
        }
        if greatest.0 < self.databases() {
            Ok(())
        } else {
            Err(Unloadable::Database(greatest.0.into()))
        }
    }

    /// Follows the keys that were left out, and returns whether the effect needs the value of one.
    fn concerns_skipped(&mut self, effect: &Effect<'_>, key: Option<&Key<'_>>) -> bool {
        let Some(key) = key else {
            self.follow_databases(effect, &ShardSet::ALL);
            return false;
        };
        if let Effect::Rename { from, key } | Effect::Copy { from, key } = *effect {
            let [from, to] = [from, key].map(|it| self.key(it.database, it.bytes));
            let lacks_source = self.is_skipped(&from);
            self.forget_skipped(&to);
            if matches!(effect, Effect::Rename { .. }) {
                self.forget_skipped(&from);
            }
            if lacks_source {
                self.loading.lacks_protected_key |= is_kept_by_name(self.classes(), to.bytes);
                self.remove(&to, Removal::Evicted);
                self.remember_skipped(&to);
            }
            return lacks_source;
        }
        if matches!(
            effect,
            Effect::Text { .. }
                | Effect::Integer { .. }
                | Effect::Collection { .. }
                | Effect::Remove { .. }
        ) {
            self.forget_skipped(key);
        }
        let is_lasting = matches!(
            effect,
            Effect::Expire { expiry: None, .. } | Effect::Metadata { expiry: None, .. }
        );
        let is_kept = matches!(effect, Effect::Metadata { attributes, .. } if attributes.marks.contains(Marks::KEPT));
        if (is_kept || (is_lasting && self.limits().policy.is_volatile())) && self.is_skipped(key) {
            self.loading.lacks_protected_key = true;
        }
        matches!(effect, Effect::Edit { .. } | Effect::Patch { .. }) && self.is_skipped(key)
    }

    /// Applies a flush or a swap in these shards to the keys that were left out.
    pub(super) fn follow_databases(&mut self, effect: &Effect<'_>, shards: &ShardSet) {
        let Some(skipped) = &mut self.loading.skipped else { return };
        if let Effect::Flush { database } = *effect {
            skipped.flush(database, shards);
        } else if let Effect::Swap { a, b } = *effect {
            skipped.swap(a, b, shards);
        }
    }

    fn is_skipped(&self, key: &Key<'_>) -> bool {
        !self.exists(key) && self.loading.skipped.as_ref().is_some_and(|it| it.may_have(key))
    }

    fn forget_skipped(&mut self, key: &Key<'_>) {
        if let Some(skipped) = &mut self.loading.skipped {
            skipped.remove(key);
        }
    }
}

/// Reads the effects that are prefetched together. A value stays with its metadata, which may forbid its eviction. With
/// `may_be_cold`, only the first effect may depend on a string.
#[inline]
fn read_batch<'a>(
    reader: &mut Reader<'a>,
    units: &mut usize,
    may_be_cold: bool,
    effects: &mut ArrayVec<Effect<'a>, EFFECTS_TOGETHER>,
) -> Result<(), Unloadable> {
    while !reader.is_empty() && !effects.is_full() {
        let before = *reader;
        let effect = Effect::read(reader).map_err(|_| Unloadable::Malformed)?;
        let must_lead = may_be_cold && !effects.is_empty() && effect.source().is_some();
        if (*units == 0 || effects.remaining_capacity() == 1 || must_lead)
            && !matches!(effect, Effect::Metadata { .. })
        {
            *reader = before;
            break;
        }
        let bytes = before.left() - reader.left();
        let has_changes = matches!(effect, Effect::Collection { .. } | Effect::Edit { .. });
        *units = units.saturating_sub(
            1 + if has_changes { bytes / CHANGES_BYTES_UNIT } else { bytes / TEXT_BYTES_UNIT },
        );
        effects.push(effect);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use ringlane_base::HashSeed;

    use super::*;
    use crate::{Expiry, Limits, NewValue, Options, Policy};

    #[test]
    fn a_store_that_is_loading_does_not_count_as_full() {
        let mut store = Store::new(Options {
            hash_seed: HashSeed(1),
            random_seed: 1,
            databases: 1,
            slots: 0..SLOT_COUNT as u16,
        });
        let key = store.key(Database(0), b"large");
        store.set(&key, NewValue::Text(&vec![7; 2 << 20]), Expiry::Never).unwrap();
        let bytes_max = Some(store.fixed_bytes() + (1 << 20));
        store.set_limits(Limits { bytes_max, entries_max: None, policy: Policy::VolatileLru });
        store.begin_loading(true);
        assert!(!store.refuses_writes());
        store.end_loading();
        assert!(store.refuses_writes());
    }
}
