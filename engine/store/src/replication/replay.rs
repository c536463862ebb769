//! This module applies the effects that another store has recorded. It makes no decisions: neither the clocks nor the
//! limits of this store affect the result.

use ringlane_regions as regions;
use std::ops::Range;

use ringlane_base::wire::Reader;
use ringlane_base::{Database, SLOTS_PER_SHARD, Shard};
use ringlane_entries::Payload;
use ringlane_entries::metadata::{Attributes, Stamp};
use ringlane_regions::Content;
use ringlane_regions::State;
use ringlane_values::types::{CollectionType, Edit, Hash, List, Set, SortedSet, Stream};

use crate::operations::strings::Patch;
use crate::{
    BLOB_BYTES_MIN, Effect, Expiry, Key, Misfit, Name, NewValue, Removal, Store, TypeName,
};

/// No string is longer: the most that `proto-max-bulk-len` may be.
const TEXT_BYTES_MAX: u64 = 512 << 20;

impl Store {
    /// Runs a change that was decided and recorded elsewhere. No key expires during it, because a clock that is
    /// slightly ahead would otherwise remove a key that is still being changed. It evicts nothing, and causes no
    /// effects, notices or statistics.
    pub(crate) fn replaying<R>(&mut self, change: impl FnOnce(&mut Self) -> R) -> R {
        let suspended = self.entries.begin_replay();
        let result = change(self);
        self.entries.end_replay(suspended);
        result
    }

    /// Applies an effect that another store recorded.
    ///
    /// # Errors
    /// The effect does not match this store's data. Any part that does match has been applied.
    pub fn apply(&mut self, effect: &Effect<'_>) -> Result<(), Misfit> {
        self.replaying(|store| store.replay(effect, None, store.slot_range()))
    }

    /// Applies an effect to one shard. An effect on whole databases changes only the keys of that shard.
    pub(crate) fn replay_in<'k>(
        &mut self,
        shard: Shard,
        effect: &Effect<'k>,
        hashed: Option<&Key<'k>>,
    ) -> Result<(), Misfit> {
        match effect {
            Effect::Flush { .. } => {
                self.remove_keys_of(shard);
                Ok(())
            }
            Effect::Swap { .. } => Err(Misfit::Differs),
            effect => {
                let first = shard.index() * SLOTS_PER_SHARD;
                self.replay(effect, hashed, first..first + SLOTS_PER_SHARD)
            }
        }
    }

    /// Applies an effect to the keys of these slots. `hashed` is its first key, if the caller has hashed that already.
    #[inline]
    pub(crate) fn replay<'k>(
        &mut self,
        effect: &Effect<'k>,
        hashed: Option<&Key<'k>>,
        slots: Range<usize>,
    ) -> Result<(), Misfit> {
        if let Effect::Usage { bits } = *effect {
            self.next_usage = Some(bits);
            return Ok(());
        }
        let usage = self.next_usage.take();
        self.entries.log_mut().observe(effect);
        self.replay_change(effect, hashed, slots.clone())?;
        if let Some(bits) = usage
            && let Some(name) = effect.first_key()
        {
            self.entries.replay_usage(&self.checked(name, hashed, &slots)?, bits);
        }
        Ok(())
    }

    fn replay_change<'k>(
        &mut self,
        effect: &Effect<'k>,
        hashed: Option<&Key<'k>>,
        slots: Range<usize>,
    ) -> Result<(), Misfit> {
        let key_of = |store: &Self, name| store.checked(name, hashed, &slots);
        match *effect {
            Effect::Touch { .. }
            | Effect::Absent { .. }
            | Effect::Queue { .. }
            | Effect::Published { .. } => return Err(Misfit::Differs),
            Effect::Text { key, text, expiry } => {
                // Keep the primary's encoding: a patched string is text even if it looks like an integer.
                let payload = if text.len() < BLOB_BYTES_MIN {
                    Payload::Text(text)
                } else {
                    Payload::of(NewValue::Text(text))
                };
                self.put(&key_of(self, key)?, payload, expiry.map_or(Expiry::Never, Expiry::At))?;
            }
            Effect::Integer { key, integer, expiry } => {
                let expiry = expiry.map_or(Expiry::Never, Expiry::At);
                self.put(&key_of(self, key)?, Payload::Integer(integer), expiry)?;
            }
            Effect::Collection { key, type_name, expiry, changes } => {
                let key = key_of(self, key)?;
                self.remove(&key, Removal::Deleted);
                let made = self.replay_changes(&key, type_name, changes);
                if expiry.is_some() {
                    self.set_expiry(&key, expiry);
                }
                made?;
            }
            Effect::Edit { key, type_name, changes } => {
                self.replay_changes(&key_of(self, key)?, type_name, changes)?;
            }
            Effect::Patch { key, offset, bytes } => {
                self.replay_patch(&key_of(self, key)?, offset, bytes)?;
            }
            Effect::Expire { key, expiry } => {
                if !self.set_expiry(&key_of(self, key)?, expiry) {
                    return Err(Misfit::Differs);
                }
            }
            Effect::Updated { key, .. }
            | Effect::Metadata { key, .. }
            | Effect::Slide { key, .. } => self.replay_metadata(&key_of(self, key)?, effect)?,
            Effect::Invalidate { .. }
            | Effect::Cutoff { .. }
            | Effect::Progress { .. }
            | Effect::Summary { .. }
            | Effect::Record { .. } => self.replay_on_shard(effect, &slots)?,
            Effect::Spill { key } => self.replay_spill(&key_of(self, key)?),
            Effect::Clock { stamp, .. } => self.entries.raise_clock(stamp),
            // It may have gone by itself where both are asked for their keys.
            Effect::Remove { key, cause } => {
                self.remove(&key_of(self, key)?, cause);
            }
            Effect::Rename { from, key } | Effect::Copy { from, key } => {
                let moves = matches!(effect, Effect::Rename { .. });
                self.replay_transfer(&key_of(self, from)?, &key_of(self, key)?, moves)?;
            }
            Effect::Flush { database } => {
                database.map_or(Ok(()), |database| self.check_database(database))?;
                self.flush(database);
            }
            Effect::Swap { a, b } => {
                self.check_database(a).and(self.check_database(b))?;
                self.swap(a, b);
            }
            Effect::End {} | Effect::EndOf { .. } | Effect::Usage { .. } => {}
        }
        Ok(())
    }

    /// Applies an effect on what a shard has beside its keys.
    fn replay_on_shard(&mut self, effect: &Effect<'_>, slots: &Range<usize>) -> Result<(), Misfit> {
        let checked = |shard: Shard| {
            slots
                .contains(&(shard.index() * SLOTS_PER_SHARD))
                .then_some(shard)
                .ok_or(Misfit::Differs)
        };
        match *effect {
            Effect::Cutoff { shard, tag, below }
                if slots.contains(&(shard.index() * SLOTS_PER_SHARD)) =>
            {
                self.caching.invalidate_older_in(&mut self.entries, tag, below, shard);
            }
            Effect::Invalidate { shard, tag } => {
                _ = self.caching.invalidate_in(&mut self.entries, tag, checked(shard)?);
            }
            Effect::Progress { shard, step } => {
                self.regions.replay_step(&mut self.entries, checked(shard)?, step);
            }
            Effect::Summary { shard, page } => {
                regions::replay_summary(self, checked(shard)?, page)?;
            }
            Effect::Record { key, subject, dot, content } => {
                let state = State { subject, key, dot, content: Content::of_record(content) };
                regions::replay_record(self, checked(state.shard())?, &state)?;
            }
            _ => return Err(Misfit::Differs),
        }
        Ok(())
    }

    fn replay_metadata(&mut self, key: &Key<'_>, effect: &Effect<'_>) -> Result<(), Misfit> {
        let found = self.find(key).ok_or(Misfit::Differs)?;
        let (expiry, trailer) = match *effect {
            Effect::Metadata { expiry, stamp, attributes, tags, .. } => {
                (expiry, self.entries.trailer_of(key.slot, stamp, attributes, tags))
            }
            Effect::Updated { at, .. } => (
                self.entry(found).expiry(),
                self.entries.trailer_of(key.slot, at.map(Stamp::at), Attributes::default(), b""),
            ),
            Effect::Slide { expiry, .. } => (Some(expiry), self.entry(found).trailer()),
            _ => return Err(Misfit::Differs),
        };
        self.rewrite(key, found, expiry, &trailer);
        Ok(())
    }

    fn replay_transfer(&mut self, from: &Key<'_>, to: &Key<'_>, moves: bool) -> Result<(), Misfit> {
        self.check_source(from)?;
        let is_there =
            from != to && if moves { self.rename(from, to)? } else { self.copy(from, to)? };
        if is_there { Ok(()) } else { Err(Misfit::Differs) }
    }

    fn replay_patch(&mut self, key: &Key<'_>, offset: u64, bytes: &[u8]) -> Result<(), Misfit> {
        self.check_source(key)?;
        let end = offset.checked_add(bytes.len() as u64);
        let is_text = self.peek_shape(key).is_none_or(|it| it.text_len.is_some());
        if !is_text || end.is_none_or(|end| end > TEXT_BYTES_MAX) {
            return Err(Misfit::Differs);
        }
        if !(bytes.is_empty() && self.compression.end_patches(&self.entries, key, offset as usize))
        {
            self.patch(key, Patch { offset: offset as usize, bytes, is_replayed: true })?;
        }
        Ok(())
    }

    /// The key, if it may be changed.
    fn checked<'k>(
        &self,
        name: Name<'k>,
        hashed: Option<&Key<'k>>,
        slots: &Range<usize>,
    ) -> Result<Key<'k>, Misfit> {
        self.check_database(name.database)?;
        let hashed = hashed.filter(|key| std::ptr::eq(key.bytes, name.bytes)).copied();
        let key = hashed.unwrap_or_else(|| self.key(name.database, name.bytes));
        if slots.contains(&key.slot.index()) { Ok(key) } else { Err(Misfit::Differs) }
    }

    fn check_database(&self, database: Database) -> Result<(), Misfit> {
        if database.0 < self.databases() { Ok(()) } else { Err(Misfit::Differs) }
    }

    fn replay_changes(
        &mut self,
        key: &Key<'_>,
        type_name: TypeName,
        changes: Reader<'_>,
    ) -> Result<(), Misfit> {
        match type_name {
            TypeName::String => Err(Misfit::Differs),
            TypeName::List => self.replay_on::<List>(key, changes),
            TypeName::Hash => self.replay_on::<Hash>(key, changes),
            TypeName::Set => self.replay_on::<Set>(key, changes),
            TypeName::SortedSet => self.replay_on::<SortedSet>(key, changes),
            TypeName::Stream => self.replay_on::<Stream>(key, changes),
        }
    }

    fn replay_on<T: CollectionType>(
        &mut self,
        key: &Key<'_>,
        changes: Reader<'_>,
    ) -> Result<(), Misfit> {
        let all_fit = self.edit(key, 0, |value: &mut Edit<'_, T>| value.repeat(changes))??;
        if all_fit { Ok(()) } else { Err(Misfit::Differs) }
    }
}
