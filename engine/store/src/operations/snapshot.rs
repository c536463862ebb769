//! This module shows every key of a store to a snapshot, and restores the keys of a snapshot exactly as they were.

use ringlane_base::{Database, Due, Now, Shard};

use crate::eviction::MAIN;
use crate::memory::prefetch;
use crate::store::Store;
use crate::table::entry::Entry;
use crate::table::slot_table::Position;
use crate::{Expiry, Intent, Key, Metadata, Misfit, NewValue, Removal, Role, Value};

/// The number of entries whose memory is being loaded while one is visited.
const ENTRIES_AHEAD: usize = 16;

/// What a snapshot keeps of a key besides its name and its value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyState {
    pub expiry: Option<Due>,
    /// A key without them is treated like a new one.
    pub eviction_bits: Option<u8>,
    pub metadata: Option<Metadata>,
}

impl KeyState {
    /// The eviction bits of a key from another server, whose `heat` goes from 0 for unused to 4 for the most used.
    pub fn eviction_bits_of(heat: u8) -> u8 {
        heat.min(4).checked_sub(1).map_or(0, |uses| MAIN | uses)
    }
}

impl Store {
    /// Visits the keys of the store's own shards that are alive at `now`, until `visit` fails. No slot may be pinned.
    pub fn visit_live<E>(
        &self,
        now: Now,
        mut visit: impl FnMut(Database, &[u8], Value<'_>, &KeyState) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut show = |entry: Entry<'_>| {
            let header = entry.header();
            let Some(database) = self.databases.logical(header.physical()) else { return Ok(()) };
            if entry.is_due(now) || self.caching.is_invalidated(entry) {
                return Ok(());
            }
            let state = KeyState {
                expiry: entry.expiry(),
                eviction_bits: Some(header.clock()),
                metadata: header.has_trailer().then(|| self.metadata_of(entry)),
            };
            visit(database, entry.key(), entry.value(), &state)
        };
        let (mut ahead, mut count) = ([None; ENTRIES_AHEAD], 0);
        for (index, table) in self.slots.iter().enumerate() {
            let is_own = self.role(Shard::of(self.slot_at(index))) == Role::Own;
            let mut position = is_own.then(Position::default);
            while let Some(piece) = position.and_then(|position| table.at(position)) {
                for handle in &table.segment(piece).table {
                    let entry = Entry::of(&self.slab, handle);
                    entry.lines().into_iter().for_each(prefetch);
                    if let Some(loaded) = ahead[count % ENTRIES_AHEAD].replace(entry) {
                        show(loaded)?;
                    }
                    count += 1;
                }
                position = table.after(piece);
            }
        }
        ahead.into_iter().flatten().try_for_each(show)
    }

    /// Frees what has been flushed or removed, for a scratch store that does no upkeep.
    pub fn free_removed(&mut self) {
        self.drain(usize::MAX);
    }

    /// Restores a string. Nothing expires or is evicted, no class applies, and there is no effect or notification.
    #[inline]
    pub fn restore_text(
        &mut self,
        key: &Key<'_>,
        value: NewValue<'_>,
        state: &KeyState,
    ) -> Result<(), Misfit> {
        let expiry = state.expiry.map_or(Expiry::Never, Expiry::At);
        self.replaying(|store| match &state.metadata {
            None => store.set(key, value, expiry),
            Some(metadata) => store.set_with(key, value, expiry, Intent::Exact(Some(metadata))),
        })?;
        self.restore_bits_of(key, state);
        Ok(())
    }

    /// Does the same for the collection that `build` makes at the key. After an error the key does not exist.
    pub fn restore_collection(
        &mut self,
        key: &Key<'_>,
        state: &KeyState,
        build: impl FnOnce(&mut Self) -> Result<(), Misfit>,
    ) -> Result<(), Misfit> {
        self.replaying(|store| {
            store.remove(key, Removal::Deleted);
            if let Err(misfit) = build(store) {
                store.remove(key, Removal::Deleted);
                return Err(misfit);
            }
            if let Some(found) = store.find(key) {
                let metadata = state.metadata.as_ref();
                let trailer = metadata
                    .map(|it| store.trailer_of(key.slot, it.stamp, it.attributes, &it.tags));
                store.rewrite(key, found, state.expiry, &trailer.unwrap_or_default());
            }
            store.restore_bits_of(key, state);
            Ok(())
        })
    }

    fn restore_bits_of(&mut self, key: &Key<'_>, state: &KeyState) {
        if let Some(bits) = state.eviction_bits {
            self.replay_usage(key, bits);
        }
    }
}
