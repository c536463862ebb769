//! This module holds the methods of `Store` that run a full sync, and the scan that writes its parts.

use ringlane_compression as compression;
use ringlane_regions as regions;
use std::collections::{BTreeMap, VecDeque};

use ringlane_base::wire::Wire;
use ringlane_base::{Database, Shard, Slot};
use ringlane_entries::Entry;
use ringlane_entries::effects::groups::{GROUP_HEAD_BYTES, begin_group};
use ringlane_entries::effects::{PART_BYTES, write_entry, write_part};
use ringlane_entries::eviction::FRESH;
use ringlane_entries::read_ahead::{READS_AHEAD_MAX, ReadAhead};
use ringlane_entries::rule::{Rule, holds};
use ringlane_entries::table::stored::{COMPRESSED_BLOCK_BYTES, PlainBuffer};
use ringlane_values::types::Changes;

use super::{FullSync, Long, NAME_BYTES, NAMES_BYTES_CROWDED, SyncId, SyncProgress};
use crate::{Effect, Listener, Name, Policy, Removal, Store, Value};

impl Store {
    /// Starts a full sync of a shard, in any role, to a replica that has none of its keys. The replica must also get every
    /// effect that the store records or replays, and must learn when the shard is emptied. If commands change the shard,
    /// `Listener::Replicas` must be listening.
    pub fn begin_sync(&mut self, shard: Shard) -> SyncId {
        self.syncs_begun += 1;
        let id = SyncId(self.syncs_begun);
        let mut sync = FullSync {
            id,
            shard,
            walks: VecDeque::new(),
            keys: BTreeMap::new(),
            ahead: ReadAhead::default(),
            names_bytes: 0,
            long: None,
            delaying_bytes: 0,
            has_clock: false,
            has_vectors: false,
            records: None,
        };
        sync.scan_anew();
        self.entries.log_mut().add_observer(Box::new(sync));
        id
    }

    /// The next part of a full sync, of about `bytes` bytes, encoded as a group like those of `take_groups`. It must be
    /// sent after the groups of all earlier effects, which the caller must have taken.
    pub fn next_sync_part(&mut self, id: SyncId, bytes: usize) -> (SyncProgress, Vec<u8>) {
        debug_assert!(
            !self.has_unread_effects(Listener::Replicas),
            "groups are taken before the next part"
        );
        let mut group = begin_group(self.now().steady);
        let Some(mut sync) = self.entries.log_mut().take_observer::<FullSync>(|sync| sync.id == id)
        else {
            return (SyncProgress::Lost, group);
        };

        if !std::mem::replace(&mut sync.has_clock, true)
            && self.clock().0 > 0
            && holds(Rule::SyncBringsClock)
        {
            Effect::Clock { shard: sync.shard, stamp: self.clock() }.write(&mut group);
        }
        if !std::mem::replace(&mut sync.has_vectors, true) {
            self.regions.progress_effects(sync.shard).for_each(|effect| effect.write(&mut group));
        }
        sync.walks.retain(|walk| self.slot_range().contains(&walk.slot.index()));
        let bytes_max = group.len().saturating_add(sync.part_bytes(bytes));
        let mut how_far = sync.write_next(self, bytes_max, &mut group);
        let was_blocked = sync.needs_fetch(self);
        if how_far != SyncProgress::All && self.has_values_to_fetch() {
            sync.read_ahead(self);
        }
        // A fetch that fails at once evicts its key, and that effect must be taken before the next part.
        let has_progress = group.len() > GROUP_HEAD_BYTES
            || self.has_unread_effects(Listener::Replicas)
            || (was_blocked && !sync.needs_fetch(self));
        if how_far == SyncProgress::Waits && has_progress {
            how_far = SyncProgress::Some;
        }
        self.entries.log_mut().add_observer(sync);
        (how_far, group)
    }

    /// Whether the next part of a full sync waits for a value to be read from the cold file or decompressed.
    pub fn is_sync_fetching(&self, id: SyncId) -> bool {
        self.has_values_to_fetch()
            && self.log().observers::<FullSync>().any(|it| it.id == id && it.ahead.is_waiting(self))
    }

    /// Ends a full sync that is complete or no longer needed.
    pub fn end_sync(&mut self, id: SyncId) {
        if let Some(sync) = self.entries.log_mut().take_observer::<FullSync>(|sync| sync.id == id) {
            sync.ahead.release_all(self);
        }
    }
}

impl FullSync {
    fn write_next(
        &mut self,
        store: &mut Store,
        mut bytes_max: usize,
        group: &mut Vec<u8>,
    ) -> SyncProgress {
        let mut changes = Changes::default();
        while group.len() < bytes_max {
            // The scan comes first, because renames add no keys once it has ended.
            if !self.is_crowded()
                && let Some(at) = self.walks.iter().position(|it| is_free(store, it.slot))
            {
                self.walks.swap(0, at);
                if !self.walk(store, &mut bytes_max, &mut changes, group) {
                    self.walks.pop_front();
                }
            } else if self.needs_fetch(store) {
                return SyncProgress::Waits;
            } else if let Some(long) =
                self.long.as_mut().filter(|it| is_free(store, Slot::of(&it.key)))
            {
                if long.write_next(store, &mut changes, group) {
                    self.long = None;
                }
            } else if self.long.is_none()
                && let Some(key) = self.next_key(store)
            {
                self.remove_key(&key);
                self.long = Some(Long::new(key));
            } else if self.long.is_none() && self.keys.is_empty() && self.walks.is_empty() {
                let bytes = bytes_max - group.len();
                self.records = self
                    .records
                    .and_then(|it| store.regions.write_records(self.shard, it, bytes, group));
                if self.records.is_none() {
                    return SyncProgress::All;
                }
            } else {
                return SyncProgress::Waits;
            }
        }
        SyncProgress::Some
    }

    fn needs_fetch(&self, store: &Store) -> bool {
        let long = self.long.as_ref().filter(|it| store.has_values_to_fetch() && !it.is_replaced);
        long.is_some_and(|it| store.needs_fetch(&store.key(it.database, &it.key)))
    }

    /// Chooses the next key to send separately, in the order of the fetches, and releases those that are done.
    fn next_key(&mut self, store: &mut Store) -> Option<(Database, Box<[u8]>)> {
        while let Some(first) = self.ahead.first() {
            let key = (first.database, first.bytes.clone());
            if let Some(is_ahead) = self.keys.get_mut(&key) {
                if is_free(store, first.slot) {
                    return Some(key);
                }
                *is_ahead = false;
            }
            self.ahead.release(store, 0);
        }
        self.keys.keys().find(|it| is_free(store, Slot::of(&it.1))).cloned()
    }

    /// Fetches the value that is being sent, and those that follow it.
    fn read_ahead(&mut self, store: &mut Store) {
        if let Some(long) = self.long.as_ref().filter(|_| self.needs_fetch(store)) {
            let key = store.key(long.database, &long.key);
            if self.ahead.first().is_some_and(|first| first.as_key() != key) {
                // It has been renamed or spilled since its turn came.
                std::mem::take(&mut self.ahead).release_all(store);
                self.keys.values_mut().for_each(|is_ahead| *is_ahead = false);
            }
            self.ahead.require(store, &key);
        }
        for ((database, name), is_ahead) in self.keys.iter_mut().take(READS_AHEAD_MAX) {
            if !self.ahead.has_room(store) {
                break;
            }
            if !*is_ahead && is_free(store, Slot::of(name)) {
                *is_ahead = true;
                self.ahead.push(store, store.key(*database, name).into());
            }
        }
    }

    /// Scans the first slot until the group is large enough or the segment ends. Returns false when the slot is
    /// finished. The names of cold keys are subtracted from `bytes_max`, which bounds the time of a part.
    fn walk(
        &mut self,
        store: &Store,
        bytes_max: &mut usize,
        changes: &mut Changes,
        group: &mut Vec<u8>,
    ) -> bool {
        let walk = self.walks.front_mut().expect("the caller has chosen it");
        let slot = store.slot_index(walk.slot);
        let mut buffer = PlainBuffer::default();

        let (mut long, mut names_bytes) = (Vec::new(), self.names_bytes);
        let mut has_flushed_keys = false;
        while group.len() < *bytes_max
            && names_bytes < NAMES_BYTES_CROWDED
            && let Some(found) = store.pass_entry(slot, &mut walk.cursor)
        {
            let entry = store.entry(found);
            let database = store.database_of(entry);
            match database.map(|database| Name { database, bytes: entry.key() }) {
                Some(key) if write_if_invalidated(store, key, entry, group) => {}
                Some(key) if entry.header().is_cold() && !store.is_entry_readable(entry) => {
                    *bytes_max = bytes_max.saturating_sub(key.bytes.len() + NAME_BYTES);
                    names_bytes += key.bytes.len() + NAME_BYTES;
                    long.push(key);
                }
                Some(key)
                    if entry.charged() > PART_BYTES
                        || store.compression.is_decompressed_in_slices(&store.entries, entry) =>
                {
                    names_bytes += key.bytes.len() + NAME_BYTES;
                    long.push(key);
                }
                Some(key) => {
                    if let Some(value) = store.value_of(entry, &mut buffer) {
                        write_usage(store, entry, group);
                        write_entry(key, entry, value, changes, group);
                        write_metadata(store, key, entry, group);
                    }
                }
                None => has_flushed_keys = true,
            }
        }
        if has_flushed_keys {
            // They take time but no bytes, so nothing else would end the part.
            *bytes_max = 0;
        }
        let next = match store.peek_entry(slot, &mut walk.cursor) {
            Some(_) => Some(walk.cursor),
            None => store.next_segment(slot, walk.cursor),
        };
        walk.cursor = next.unwrap_or_default();
        for key in long {
            self.add_key(key);
        }
        next.is_some()
    }
}

impl Long {
    /// Writes the next part; whether it was the last.
    fn write_next(&mut self, store: &Store, changes: &mut Changes, group: &mut Vec<u8>) -> bool {
        let Some(found) = store.find(&store.key(self.database, &self.key)) else { return true };
        let entry = store.entry(found);
        let type_name = entry.header().type_name();
        if self.is_replaced || *self.begun.get_or_insert(type_name) != type_name {
            // The replica has received the new value in an effect.
            return true;
        }
        let key = Name { database: self.database, bytes: &self.key };
        if write_if_invalidated(store, key, entry, group) {
            return true;
        }
        let mut buffer = PlainBuffer::default();
        let Some(value) = store.value_of(entry, &mut buffer) else { return true };
        write_usage(store, entry, group);
        let (is_first, expiry) = (self.sent.is_beginning(), entry.expiry());
        let is_last = match value {
            Value::Blob(blob) if is_for_compression(store, entry) => {
                // The replica would compress a first part that came as a value. The empty patch tells it when to begin.
                let (bytes, offset) = self.sent.next_bytes(blob);
                if is_first {
                    Effect::Text { key, text: b"", expiry }.write(group);
                }
                Effect::Patch { key, offset: offset as u64, bytes }.write(group);
                let is_last = offset + bytes.len() == blob.len();
                if is_last {
                    Effect::Patch { key, offset: blob.len() as u64, bytes: b"" }.write(group);
                }
                is_last
            }
            // Any other encoded value is sent at once, because each part would have to decode all of it.
            Value::Blob(blob) if !entry.header().is_encoded() => {
                let (bytes, offset) = self.sent.next_bytes(blob);
                if is_first {
                    Effect::Text { key, text: bytes, expiry }.write(group);
                } else {
                    Effect::Patch { key, offset: offset as u64, bytes }.write(group);
                }
                offset + bytes.len() == blob.len()
            }
            Value::Text(_) | Value::Integer(_) | Value::Blob(_) => {
                write_entry(key, entry, value, changes, group);
                true
            }
            Value::Collection(view) => {
                let is_last = self.sent.next_changes(view, changes);
                write_part(key, entry, is_first, changes, group);
                if is_last && !is_first && expiry.is_some() {
                    // If every element that the replica had was removed meanwhile, it lost the key and its expiry.
                    Effect::Expire { key, expiry }.write(group);
                }
                is_last
            }
        };
        if is_last {
            write_metadata(store, key, entry, group);
        }
        is_last
    }
}

/// Whether an entry has a long string that is compressed, or that is plain in memory and in a class that compresses.
fn is_for_compression(store: &Store, entry: Entry<'_>) -> bool {
    let is_compressible = |bytes: usize| {
        bytes > COMPRESSED_BLOCK_BYTES
            && compression::compressing_class(&store.entries, entry.key(), bytes).is_some()
    };
    store.compression.is_decompressed_in_slices(&store.entries, entry)
        || entry.plain().and_then(|it| it.text_len()).is_some_and(is_compressible)
}

fn is_free(store: &Store, slot: Slot) -> bool {
    !store.is_pinned(store.slot_index(slot))
}

/// Writes the removal of an invalidated key, of which the replica may have a part without its tags. Returns whether it did.
fn write_if_invalidated(
    store: &Store,
    key: Name<'_>,
    entry: Entry<'_>,
    group: &mut Vec<u8>,
) -> bool {
    let is_invalidated = store.is_invalidated(entry) && holds(Rule::SyncSkipsInvalidated);
    if is_invalidated {
        Effect::Remove { key, cause: Removal::Invalidated }.write(group);
        if let Some(tombstone) = regions::tombstone_effect(&store.entries, entry) {
            tombstone.write(group);
        }
    }
    is_invalidated
}

/// Writes the entry's eviction bits, unless they are those of a new key under both this policy and the default one.
fn write_usage(store: &Store, entry: Entry<'_>, group: &mut Vec<u8>) {
    use Policy::{AllkeysLfu, AllkeysLru, VolatileLfu, VolatileLru};
    let bits = entry.header().clock();
    let is_default = bits == FRESH
        && !matches!(store.limits().policy, AllkeysLru | AllkeysLfu | VolatileLru | VolatileLfu);
    if !is_default {
        Effect::Usage { bits }.write(group);
    }
}

fn write_metadata(store: &Store, key: Name<'_>, entry: Entry<'_>, group: &mut Vec<u8>) {
    if entry.header().has_trailer() {
        store.metadata_effect(key, entry, &mut Vec::new()).write(group);
    }
    if entry.header().is_spilled() {
        Effect::Spill { key }.write(group);
    }
}
