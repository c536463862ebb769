//! This module shows every key of a store to a snapshot, and restores the keys of a snapshot exactly as they were.

use std::ops::Range;

use ringlane_base::{Database, Due, Now, Shard};
use ringlane_entries::Entry;
use ringlane_entries::eviction::MAIN;
use ringlane_entries::read_ahead::ReadAhead;
use ringlane_entries::table::slot_table::Position;
use ringlane_entries::table::stored::PlainBuffer;
use ringlane_values::memory::prefetch;

use crate::store::Store;
use crate::{
    Expiry, Intent, Key, Metadata, Misfit, NewValue, OwnedKey, Removal, Role, TaskStatus, Value,
};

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

/// The progress of `Store::visit_fetched`.
#[derive(Default)]
pub struct SnapshotWalk {
    next_slot: usize,
    /// The cold keys of the last slot that are not being fetched yet.
    waiting: Vec<OwnedKey>,
    ahead: ReadAhead,
}

impl Store {
    /// Visits the keys of the store's own shards that are alive at `now`, until `visit` fails. No value may be checked out or
    /// cold.
    pub fn visit_live<E>(
        &self,
        now: Now,
        mut visit: impl FnMut(Database, &[u8], Value<'_>, &KeyState) -> Result<(), E>,
    ) -> Result<(), E> {
        debug_assert!(!self.cold.has_values(), "cold values need `visit_fetched`");
        let mut buffer = PlainBuffer::default();
        self.visit_entries(0..self.slot_count(), now, |database, entry| {
            self.show(database, entry, &mut buffer, &mut visit)
        })
    }

    /// Like `visit_live`, for a store with cold values, until it has to wait for the disk. No command may run until the
    /// walk has ended. All slots are pinned meanwhile, so that the only change is the eviction of a value that cannot
    /// be read.
    pub fn visit_fetched<E>(
        &mut self,
        walk: &mut SnapshotWalk,
        now: Now,
        mut visit: impl FnMut(Database, &[u8], Value<'_>, &KeyState) -> Result<(), E>,
    ) -> Result<TaskStatus, E> {
        let (SnapshotWalk { next_slot, waiting, ahead }, mut buffer) =
            (walk, PlainBuffer::default());
        self.entries.pinned_mut().fill(u64::MAX);
        loop {
            let has_room = ahead.is_empty() || ahead.has_room(self);
            if has_room && let Some(key) = waiting.pop() {
                ahead.push(self, key);
            } else if has_room && *next_slot < self.slot_count() {
                *next_slot += 1;
                self.visit_entries(*next_slot - 1..*next_slot, now, |database, entry| {
                    if self.is_entry_readable(entry) {
                        return self.show(database, entry, &mut buffer, &mut visit);
                    }
                    waiting.push(self.key(database, entry.key()).into());
                    Ok(())
                })?;
            } else if let Some(key) = ahead.first() {
                if let Some((_, entry)) = self.find_entry(&key.as_key()) {
                    if !self.is_entry_readable(entry) {
                        return Ok(TaskStatus::Waiting);
                    }
                    self.show(key.database, entry, &mut buffer, &mut visit)?;
                }
                ahead.release(self, 0);
            } else {
                return Ok(TaskStatus::Done);
            }
        }
    }

    /// Ends a walk that is complete or has failed.
    pub fn end_snapshot(&mut self, walk: SnapshotWalk) {
        walk.ahead.release_all(self);
        self.entries.pinned_mut().fill(0);
    }

    #[inline]
    fn show<E>(
        &self,
        database: Database,
        entry: Entry<'_>,
        buffer: &mut PlainBuffer,
        visit: &mut impl FnMut(Database, &[u8], Value<'_>, &KeyState) -> Result<(), E>,
    ) -> Result<(), E> {
        let state = KeyState {
            expiry: entry.expiry(),
            eviction_bits: Some(entry.header().clock()),
            metadata: entry.header().has_trailer().then(|| self.metadata_of(entry)),
        };
        self.value_of(entry, buffer)
            .map_or(Ok(()), |value| visit(database, entry.key(), value, &state))
    }

    /// Visits the entries of these slots that belong in a snapshot.
    fn visit_entries<E>(
        &self,
        slots: Range<usize>,
        now: Now,
        mut visit: impl FnMut(Database, Entry<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut show = |entry: Entry<'_>| {
            let is_alive = !entry.is_due(now) && !self.is_invalidated(entry);
            let database = self.database_of(entry);
            database.filter(|_| is_alive).map_or(Ok(()), |database| visit(database, entry))
        };
        let (mut ahead, mut count) = ([None; ENTRIES_AHEAD], 0);
        for (index, table) in slots.clone().zip(&self.slots()[slots]) {
            let is_own = self.role(Shard::of(self.slot_at(index))) == Role::Own;
            let mut position = is_own.then(Position::default);
            while let Some(segment_id) = position.and_then(|position| table.at(position)) {
                for handle in &table.segment(segment_id).table {
                    let entry = Entry::of(self.entries.slab(), handle);
                    entry.lines().into_iter().for_each(prefetch);
                    if let Some(loaded) = ahead[count % ENTRIES_AHEAD].replace(entry) {
                        show(loaded)?;
                    }
                    count += 1;
                }
                position = table.after(segment_id);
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

    /// Like `restore_text`, for the collection that `build` creates at the key. After an error the key does not exist.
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
                let trailer = metadata.map(|it| {
                    store.entries.trailer_of(key.slot, it.stamp, it.attributes, &it.tags)
                });
                store.rewrite(key, found, state.expiry, &trailer.unwrap_or_default());
            }
            store.restore_bits_of(key, state);
            Ok(())
        })
    }

    fn restore_bits_of(&mut self, key: &Key<'_>, state: &KeyState) {
        if let Some(bits) = state.eviction_bits {
            self.entries.replay_usage(key, bits);
        }
    }
}
