//! This module holds the methods of `Store` that run a full sync, and the scan that writes its parts.

use std::collections::{BTreeSet, VecDeque};

use ringlane_base::wire::Wire;
use ringlane_base::{Shard, Slot};

use super::{Copied, FullSync, Long, NAME_BYTES, NAMES_BYTES_CROWDED, SyncId};
use crate::caching::rule::{Rule, holds};
use crate::eviction::FRESH;
use crate::replication::effect::{PART_BYTES, write_entry, write_part};
use crate::replication::groups::{GROUP_HEAD_BYTES, begin_group};
use crate::table::entry::Entry;
use crate::types::Changes;
use crate::{Effect, Listener, Name, Policy, Removal, Store, Value};

/// How far ahead of the scan the memory of entries is prefetched.
const BUCKETS_AHEAD: u32 = 16;

impl Store {
    /// Starts a full sync of a shard, in any role, to a replica that has none of its keys. The replica must also get every
    /// effect that the store records or replays, and must learn when the shard is emptied. If commands change the shard,
    /// `Listener::Replicas` must be listening.
    pub fn begin_sync(&mut self, shard: Shard) -> SyncId {
        let syncs = self.log.syncs();
        syncs.last += 1;
        let id = SyncId(syncs.last);
        let mut sync = FullSync {
            id,
            shard,
            walks: VecDeque::new(),
            keys: BTreeSet::new(),
            names_bytes: 0,
            long: None,
            delaying_bytes: 0,
            has_clock: false,
            has_vectors: false,
            records: None,
        };
        sync.scan_anew();
        syncs.syncs.push(sync);
        id
    }

    /// The next part of a full sync, of about `bytes` bytes, encoded as a group like those of `take_groups`. It must be
    /// sent after the groups of all earlier effects, which the caller must have taken.
    pub fn next_sync_part(&mut self, id: SyncId, bytes: usize) -> (Copied, Vec<u8>) {
        debug_assert!(
            !self.has_unread_effects(Listener::Replicas),
            "groups are taken before the next part"
        );
        let mut group = begin_group(self.now.steady);
        let syncs = &mut self.log.syncs().syncs;
        let Some(at) = syncs.iter().position(|sync| sync.id == id) else {
            return (Copied::Lost, group);
        };
        let mut sync = syncs.swap_remove(at);
        if !std::mem::replace(&mut sync.has_clock, true)
            && self.clock().0 > 0
            && !self.is_legacy()
            && holds(Rule::SyncBringsClock)
        {
            Effect::Clock { shard: sync.shard, stamp: self.clock() }.write(&mut group);
        }
        if !std::mem::replace(&mut sync.has_vectors, true) {
            self.progress_effects(sync.shard).for_each(|effect| effect.write(&mut group));
        }
        sync.walks.retain(|walk| self.slot_range().contains(&walk.slot.index()));
        let bytes_max = group.len().saturating_add(sync.part_bytes(bytes));
        let how_far = match sync.go_on(self, bytes_max, &mut group) {
            Copied::Waits if group.len() > GROUP_HEAD_BYTES => Copied::Some,
            how_far => how_far,
        };
        self.log.syncs().syncs.push(sync);
        (how_far, group)
    }

    /// Ends a full sync that is complete or no longer needed.
    pub fn end_sync(&mut self, id: SyncId) {
        self.log.syncs().syncs.retain(|sync| sync.id != id);
    }
}

impl FullSync {
    fn go_on(&mut self, store: &Store, bytes_max: usize, group: &mut Vec<u8>) -> Copied {
        let is_free = |slot| !store.is_pinned(store.slot_index(slot));
        let mut changes = Changes::default();
        while group.len() < bytes_max {
            // The scan comes first, because renames add no keys once it has ended.
            if !self.is_crowded()
                && let Some(at) = self.walks.iter().position(|it| is_free(it.slot))
            {
                self.walks.swap(0, at);
                if !self.walk(store, bytes_max, &mut changes, group) {
                    self.walks.pop_front();
                }
            } else if let Some(long) = self.long.as_mut().filter(|it| is_free(Slot::of(&it.key))) {
                if long.go_on(store, &mut changes, group) {
                    self.long = None;
                }
            } else if self.long.is_none()
                && let Some(key) = self.keys.iter().find(|it| is_free(Slot::of(&it.1))).cloned()
            {
                self.remove_key(&key);
                self.long = Some(Long::new(key));
            } else if self.long.is_none() && self.keys.is_empty() && self.walks.is_empty() {
                let bytes = bytes_max - group.len();
                self.records =
                    self.records.and_then(|it| store.write_records(self.shard, it, bytes, group));
                if self.records.is_none() {
                    return Copied::All;
                }
            } else {
                return Copied::Waits;
            }
        }
        Copied::Some
    }

    /// Scans the first slot until the group is large enough or the segment ends. Returns false when the slot is
    /// finished.
    fn walk(
        &mut self,
        store: &Store,
        bytes_max: usize,
        changes: &mut Changes,
        group: &mut Vec<u8>,
    ) -> bool {
        let walk = self.walks.front_mut().expect("the caller has chosen it");
        let table = &store.slots[store.slot_index(walk.slot)];
        let Some(piece) = table.at(walk.position) else { return false };
        let segment = table.segment(piece);
        if walk.position.bucket == 0 || walk.generation != segment.generation {
            // The entries may have changed buckets, so the whole segment is sent, perhaps for a second time.
            (walk.position.bucket, walk.generation) = (0, segment.generation);
        }
        let buckets = segment.table.num_buckets();
        let mut prefetched = walk.position.bucket;
        let (mut long, mut names_bytes) = (Vec::new(), self.names_bytes);
        while (walk.position.bucket as usize) < buckets
            && group.len() < bytes_max
            && names_bytes < NAMES_BYTES_CROWDED
        {
            while prefetched <= walk.position.bucket + BUCKETS_AHEAD {
                prefetched = store.fetch_buckets(segment, prefetched);
            }
            if let Some(handle) = segment.table.get_bucket(walk.position.bucket as usize) {
                let entry = Entry::of(&store.slab, handle);
                let database = store.databases.logical(entry.header().physical());
                match database.map(|database| Name { database, bytes: entry.key() }) {
                    Some(key) if write_if_invalidated(store, key, entry, group) => {}
                    Some(key) if entry.charged() > PART_BYTES => {
                        names_bytes += key.bytes.len() + NAME_BYTES;
                        long.push(key);
                    }
                    Some(key) => {
                        write_usage(store, entry, group);
                        write_entry(key, entry, changes, group);
                        write_metadata(store, key, entry, group);
                    }
                    None => {} // Its database has been flushed.
                }
            }
            walk.position.bucket += 1;
        }
        let next = if (walk.position.bucket as usize) < buckets {
            Some(walk.position)
        } else {
            table.after(piece)
        };
        walk.position = next.unwrap_or_default();
        for key in long {
            self.add_key(key);
        }
        next.is_some()
    }
}

impl Long {
    /// Writes the next part; whether it was the last.
    fn go_on(&mut self, store: &Store, changes: &mut Changes, group: &mut Vec<u8>) -> bool {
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
        write_usage(store, entry, group);
        let (is_first, expiry) = (self.copy.is_beginning(), entry.expiry());
        let is_last = match entry.value() {
            Value::Text(_) | Value::Integer(_) => {
                write_entry(key, entry, changes, group);
                true
            }
            Value::Blob(blob) => {
                let (bytes, offset) = self.copy.next_bytes(blob);
                if is_first {
                    Effect::Text { key, text: bytes, expiry }.write(group);
                } else {
                    Effect::Patch { key, offset: offset as u64, bytes }.write(group);
                }
                offset + bytes.len() == blob.len()
            }
            Value::Collection(view) => {
                let is_last = self.copy.next_changes(view, changes);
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

/// Writes the removal of an invalidated key, of which the replica may have a part without its tags. Returns whether it did.
fn write_if_invalidated(
    store: &Store,
    key: Name<'_>,
    entry: Entry<'_>,
    group: &mut Vec<u8>,
) -> bool {
    let is_invalidated = store.caching.is_invalidated(entry) && holds(Rule::SyncSkipsInvalidated);
    if is_invalidated {
        Effect::Remove { key, cause: Removal::Invalidated }.write(group);
        if let Some(tombstone) = store.tombstone_effect(entry) {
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
        && !matches!(store.limits.policy, AllkeysLru | AllkeysLfu | VolatileLru | VolatileLfu);
    if !is_default && !store.is_legacy() {
        Effect::Usage { bits }.write(group);
    }
}

fn write_metadata(store: &Store, key: Name<'_>, entry: Entry<'_>, group: &mut Vec<u8>) {
    if entry.header().has_trailer() {
        store.metadata_effect(key, entry, &mut Vec::new()).write(group);
    }
}
